//! Drops the state of a key by an order. It is recorded like a skipped record, so each attempt of
//! the batch drops it.

use std::any::Any;
use std::sync::{Arc, PoisonError};

use millpond_connector::codec;
use millpond_connector::error::Result;
use millpond_state::{Operator, hash};
use serde_json::Value as Json;

use super::keyed::AnyKeyed;
use super::{Opened, PageTable, Timeline, TimerRow, Trees};
use crate::compute::exec::Effect;
use crate::compute::rdd::{Key, RddEnv, Skipped, Value};
use crate::graph::Graph;
use crate::operators::calls::{CallBook, ToSkip, each_batch, json, letter};
use crate::operators::stale_keys::{IsSpent, Schedule, never_spent};

/// Follows the name of an operator where the answers of a batch record a dropped state.
pub(crate) const FORGOTTEN: &str = "/forgotten";

/// Shows a state as JSON.
type ShowState = fn(&dyn Any) -> Option<Vec<u8>>;

/// Shows an encoded key as an order names it.
pub(crate) type ShowKey = dyn Fn(&[u8]) -> Result<Option<Json>> + Send + Sync;

/// Gets an encoded key and a way to show its state, and says whether to drop that.
pub(crate) type IsDropped<'a> = &'a mut dyn FnMut(&[u8], &dyn Fn() -> Option<Vec<u8>>) -> Result<bool>;

/// Asks about each key of a partition, and drops its state as a task of its own.
type Sweep = Box<dyn Fn(&RddEnv, usize, IsDropped<'_>) -> Result<()> + Send + Sync>;

/// Makes an operator obey these orders.
pub(crate) fn forgets<K: Key>(graph: &Graph<'_>, name: &str, sweep: Sweep) {
    obey(graph, &name.into(), show_key::<K>, sweep);
}

/// Like [`forgets`], for one state and its timers over batch time.
pub(super) fn obey_orders<K: Key, S: Value>(graph: &Graph<'_>, name: &str, keyed: Arc<AnyKeyed>) {
    sweep_times(graph, keyed.clone());
    forgets::<K>(graph, name, of_states(keyed, |state| json(state.downcast_ref::<S>()?)));
}

/// Lets `erase_within` take removed keys out of the timeouts and the timers of an operator.
fn sweep_times(graph: &Graph<'_>, keyed: Arc<AnyKeyed>) {
    let of_timeouts = keyed.clone();
    graph.sweep_schedule(Box::new(move || {
        let Opened { states, timeout_ms, times, .. } = of_timeouts.opened()?;
        Ok(timeout_ms.and(times).map(|entries| Schedule { entries, owners: vec![(states, never_spent())] }))
    }));
    graph.sweep_schedule(Box::new(move || {
        let Opened { timers, timer_times, .. } = keyed.opened()?;
        let has_none: IsSpent = Arc::new(|row| row.downcast_ref::<TimerRow>().is_some_and(|row| row.at_ms.is_empty()));
        Ok(timer_times
            .zip(timers)
            .map(|(entries, timers)| Schedule { entries, owners: vec![(timers.erased(), has_none)] }))
    }));
}

/// Drops the whole row of a key, with the trees that it has in `pages`.
pub(crate) fn whole_rows(keyed: Arc<AnyKeyed>, pages: Vec<Arc<dyn Trees>>) -> Sweep {
    Box::new(move |env, partition, is_dropped| {
        keyed.opened()?.states.remove_where(partition, &mut |key, _| {
            let is_dropped = is_dropped(key, &|| None)?;
            pages.iter().filter(|_| is_dropped).try_for_each(|pages| pages.clear(partition, env.batch, key))?;
            Ok(is_dropped)
        })
    })
}

fn of_states(keyed: Arc<AnyKeyed>, show_state: ShowState) -> Sweep {
    Box::new(move |env, partition, is_dropped| {
        let opened = keyed.opened()?;
        opened.states.remove_where(partition, &mut |key, row| {
            let is_dropped = is_dropped(key, &|| row.and_then(keyed.rows().1).and_then(show_state))?;
            if let Some(timers) = opened.timers.as_ref().filter(|_| is_dropped) {
                drop_timers(timers, &keyed.timer_pages, env, partition, key)?;
                keyed
                    .beside
                    .get()
                    .into_iter()
                    .flatten()
                    .try_for_each(|trees| trees.clear(partition, env.batch, key))?;
            }
            Ok(is_dropped)
        })
    })
}

fn show_key<K: Key>(key: &[u8]) -> Result<Option<Json>> {
    Ok(serde_json::to_value(codec::decode::<K>(key)?).ok())
}

fn obey(graph: &Graph<'_>, name: &Arc<str>, show_key: fn(&[u8]) -> Result<Option<Json>>, sweep: Sweep) {
    let (outside, part, operator) = (graph.outside(), format!("{name}{FORGOTTEN}"), name.clone());
    let written = outside.written_keys.lock().unwrap_or_else(PoisonError::into_inner).remove(&**name);
    let show_key = written.unwrap_or_else(|| Arc::new(show_key));
    graph.obey(
        &part.clone(),
        each_batch(name, move |run| {
            let (env, orders) = (&*run.env, outside.take_orders(&part)?);
            let recorded = Vec::from_iter(
                outside.skipped(&part)?.iter().filter(|one| one.strand.1 == env.batch).map(|one| one.index),
            );
            for partition in (0..env.partitions).filter(|_| !orders.is_empty() || !recorded.is_empty()) {
                sweep(env, partition, &mut |key, state| {
                    let shown = show_key(key)?;
                    let order =
                        shown.as_ref().and_then(|shown| orders.iter().find(|order| names(&order.origins[0], shown)));
                    order.map_or(Ok(()), |order| {
                        record(&outside, order, &operator, env, key, [json(&shown), state()])
                    })?;
                    Ok(order.is_some() || recorded.contains(&hash::key_hash(key)))
                })?;
            }
            Ok(())
        }),
    );
}

fn names(given: &str, key: &Json) -> bool {
    *key == serde_json::from_str::<Json>(given).unwrap_or_else(|_| given.into())
}

fn record(
    outside: &CallBook,
    order: &ToSkip,
    operator: &Arc<str>,
    env: &RddEnv,
    key: &[u8],
    shown: [Option<Vec<u8>>; 2],
) -> Result<()> {
    let (index, record) =
        (hash::key_hash(key), letter(operator, "the state of a key", env.executor.reports.hides(operator), shown));
    outside.skip(order, Skipped { strand: (order.source.clone(), env.batch, 0), index, record, order: None })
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
