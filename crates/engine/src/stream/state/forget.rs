//! Drops the state of a key by an order. It is recorded like a skipped record, so a replay drops it in the same batch.

use std::sync::Arc;

use millpond_connector::codec;
use millpond_connector::error::{Error, Result};
use millpond_connector::source::MalformedRecord;
use millpond_state::{Operator, hash};
use serde_json::Value as Json;

use super::{Held, KeyedState, PageTable, Timeline, TimerRow};
use crate::exec::Effect;
use crate::rdd::{Key, RddEnv, Skipped, Value};
use crate::stream::outside::{each_batch, json};
use crate::stream::{Graph, Outside, ToSkip};

/// Follows the name of an operator where the answers of a batch record a dropped state.
pub(crate) const FORGOTTEN: &str = "/forgotten";

/// Gets an encoded key and a way to show its state. Returns whether to drop it.
type Judge<'a> = &'a mut dyn FnMut(&[u8], &dyn Fn() -> Option<Vec<u8>>) -> Result<bool>;

pub(super) fn obey_orders<K: Key, S: Value>(graph: &Graph<'_>, name: &Arc<str>, keyed: Arc<KeyedState<K, S>>) {
    let (outside, part, operator) = (graph.outside(), format!("{name}{FORGOTTEN}"), name.clone());
    graph.obey(
        &part.clone(),
        each_batch(name, move |run| {
            let (env, orders) = (&*run.env, outside.take_orders(&part)?);
            let recorded = Vec::from_iter(
                outside.skipped(&part)?.iter().filter(|one| one.strand.1 == env.batch).map(|one| one.index),
            );
            for partition in (0..env.partitions).filter(|_| !orders.is_empty() || !recorded.is_empty()) {
                let opened = keyed.opened()?;
                let judge: Judge<'_> = &mut |key, state| {
                    let shown = serde_json::to_value(codec::decode::<K>(key)?).ok();
                    let order =
                        shown.as_ref().and_then(|shown| orders.iter().find(|order| names(&order.origins[0], shown)));
                    order.map_or(Ok(()), |order| {
                        record(&outside, order, &operator, env, key, [json(&shown), state()])
                    })?;
                    let is_dropped = order.is_some() || recorded.contains(&hash::key_hash(key));
                    if let Some(timers) = opened.timers.as_ref().filter(|_| is_dropped) {
                        drop_timers(timers, &keyed.timer_pages, env, partition, key)?;
                    }
                    Ok(is_dropped)
                };
                match &opened.held {
                    Held::Plain(states) => drop_states(states, partition, judge)?,
                    Held::Timed(states, _) => drop_states(states, partition, judge)?,
                }
            }
            Ok(())
        }),
    );
}

fn names(given: &str, key: &Json) -> bool {
    *key == serde_json::from_str::<Json>(given).unwrap_or_else(|_| given.into())
}

fn record(
    outside: &Outside,
    order: &ToSkip,
    operator: &Arc<str>,
    env: &RddEnv,
    key: &[u8],
    shown: [Option<Vec<u8>>; 2],
) -> Result<()> {
    let (index, origin) = (hash::key_hash(key), format!("operator `{operator}`, the state of a key"));
    let [key, value] = if env.executor.reports.hides(operator) { [None, None] } else { shown };
    let record = MalformedRecord { origin, reason: String::new(), key, value, headers: Vec::new() };
    outside.skip(order, Skipped { strand: (order.source.clone(), env.batch, 0), index, record, order: None })
}

/// Visits all keys, because their JSON does not say how they are encoded.
fn drop_states<S: Value>(states: &Operator<S>, partition: usize, judge: Judge<'_>) -> Result<()> {
    let mut states = states.partition(partition);
    states.visit_all(|row| {
        if judge(row.key(), &|| json(&row.get()))? {
            row.put(None);
        }
        Ok::<_, Error>(())
    })?;
    Ok(states.commit_task()?)
}

fn drop_timers(
    timers: &Operator<TimerRow>,
    pages: &PageTable<u64>,
    env: &RddEnv,
    partition: usize,
    key: &[u8],
) -> Result<()> {
    let (mut rows, mut pages) = (timers.partition(partition), pages.lock(partition, env.batch).ok());
    let slot = rows.slot(hash::key_hash(key), key);
    rows.load_misses()?;
    pages.iter_mut().for_each(|pages| pages.select(key));
    if let Some(row) = rows.get_mut(slot) {
        Timeline::new(&mut row.at_ms, &mut pages).drain(|_| true, drop);
    }
    pages.map_or(Ok(()), |pages| Box::new(pages).keep())?;
    Ok(rows.commit_task()?)
}
