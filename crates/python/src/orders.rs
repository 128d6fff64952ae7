//! Gives and lists orders for `python -m millpond`.

use std::collections::BTreeMap;

use millpond::orders::{self, Order};
use millpond::{Cluster, Error};
use pyo3::prelude::*;

use crate::function::detached;

/// Gives an order, which comes as JSON, or else lists those on record. With `brokers`, `place` is the id of an application.
#[pyfunction]
pub(crate) fn order(
    py: Python<'_>,
    place: &str,
    brokers: Option<&str>,
    settings: BTreeMap<String, String>,
    task: Option<u32>,
    order: Option<&str>,
) -> PyResult<Vec<String>> {
    detached(py, || {
        let order = order.map(serde_json::from_str::<Order>).transpose();
        let order = order.map_err(|error| Error::configuration(format!("the order is invalid: {error}")))?;
        let cluster = brokers.map(|brokers| Cluster::on(brokers).broker_timeout(millpond::seconds(10)));
        let cluster = cluster
            .map(|cluster| settings.into_iter().fold(cluster, |cluster, (key, value)| cluster.setting(key, value)));
        let orders = match (cluster, task, order) {
            (None, None, Some(order)) => vec![order.give(place)?],
            (None, None, None) => orders::list(place)?,
            (Some(cluster), Some(task), Some(order)) => vec![cluster.give(place, task, order)?],
            (Some(cluster), _, None) => cluster.orders(place)?,
            _ => {
                return Err(Error::configuration("an order for a cluster needs both HOST:PORT/APPLICATION and --task"));
            }
        };
        let orders = orders.iter().filter(|order| task.is_none() || order.task == task);
        Ok(orders.map(|order| millpond_connector::printable::lines(order).to_string()).collect())
    })
}
