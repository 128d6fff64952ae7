//! What the command does with a cluster, which it finds at `BROKERS/APPLICATION`: read its status, and `millpond unpark`.

use std::process::ExitCode;

use millpond::{Error, Result};

pub(crate) use self::kafka::{give, orders, status};
use crate::output::print;

/// Returns the brokers and the application.
pub(crate) fn split(place: &str) -> Option<(&str, &str)> {
    let has_port = |brokers: &str| brokers.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    place.split_once('/').filter(|(brokers, _)| has_port(brokers))
}

pub(crate) fn unpark(place: &str, task: u32, settings: &[String]) -> Result<ExitCode> {
    let (brokers, application) = split(place)
        .ok_or_else(|| Error::configuration("unpark needs HOST:PORT/APPLICATION, for example kafka:9092/word-count"))?;
    if !kafka::unpark(brokers, application, task, settings)? {
        let what = format!("task {task} of `{application}` is not parked. `millpond inspect {place}` shows the tasks");
        return Err(Error::configuration(what));
    }
    print(&format!("Task {task} of `{application}` is tried again.\n"))?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(feature = "kafka")]
mod kafka {
    use millpond::orders::{GivenOrder, Order};
    use millpond::{Cluster, ClusterStatus, Error, Result};

    pub(crate) fn status(brokers: &str, application: &str, settings: &[String]) -> Result<ClusterStatus> {
        cluster(brokers, settings)?.inspect(application)
    }

    pub(super) fn unpark(brokers: &str, application: &str, task: u32, settings: &[String]) -> Result<bool> {
        cluster(brokers, settings)?.unpark(application, task)
    }

    pub(crate) fn give(
        brokers: &str,
        application: &str,
        task: u32,
        order: Order,
        settings: &[String],
    ) -> Result<GivenOrder> {
        cluster(brokers, settings)?.give(application, task, order)
    }

    pub(crate) fn orders(brokers: &str, application: &str, settings: &[String]) -> Result<Vec<GivenOrder>> {
        cluster(brokers, settings)?.orders(application)
    }

    fn cluster(brokers: &str, settings: &[String]) -> Result<Cluster> {
        settings.iter().try_fold(Cluster::on(brokers).broker_timeout(millpond::seconds(10)), |cluster, setting| {
            let (key, value) =
                setting.split_once('=').ok_or_else(|| Error::configuration("--setting needs KEY=VALUE"))?;
            Ok(cluster.setting(key, value))
        })
    }
}

#[cfg(not(feature = "kafka"))]
mod kafka {
    use millpond::orders::{GivenOrder, Order};
    use millpond::{ClusterStatus, Error, Result};

    pub(crate) fn status(brokers: &str, _: &str, _: &[String]) -> Result<ClusterStatus> {
        Err(missing(brokers))
    }

    pub(super) fn unpark(brokers: &str, _: &str, _: u32, _: &[String]) -> Result<bool> {
        Err(missing(brokers))
    }

    pub(crate) fn give(brokers: &str, _: &str, _: u32, _: Order, _: &[String]) -> Result<GivenOrder> {
        Err(missing(brokers))
    }

    pub(crate) fn orders(brokers: &str, _: &str, _: &[String]) -> Result<Vec<GivenOrder>> {
        Err(missing(brokers))
    }

    fn missing(brokers: &str) -> Error {
        Error::configuration(format!("cannot ask Kafka at {brokers}: build this command with its feature `kafka`"))
    }
}
