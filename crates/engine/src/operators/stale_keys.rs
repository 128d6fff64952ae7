//! Takes removed keys out of the schedules of timers, timeouts and expiry.
//!
//! A key's entry in a schedule stays until its time has come, which may be years after the key was removed. Finding it at the removal
//! would cost each batch a bucket for each such key. With `erase_within`, the batch before a rewrite looks for all of them at once.

use std::any::Any;
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::error::Result;
use millpond_state::{AnyOperator, Operator, StateStore, hash};

use super::state::{Row, keys, push_key};
use crate::graph::Graph;
use crate::threads::aside::on_threads;

/// A schedule in an open store.
pub(crate) struct Schedule {
    pub(crate) entries: Operator<Row>,
    /// An entry is needed if one of these tables has a row for its key.
    pub(crate) owners: Vec<Owner>,
}

/// A table, and a function that says whether a row is only there to remember the entries of its key.
pub(crate) type Owner = (Arc<AnyOperator>, IsSpent);
pub(crate) type IsSpent = Arc<dyn Fn(&dyn Any) -> bool + Send + Sync>;

/// Returns the schedule of an operator, if it has one.
pub(crate) type OpenSchedule = Box<dyn Fn() -> Result<Option<Schedule>> + Send + Sync>;

/// For a table whose rows go with their keys.
pub(crate) fn never_spent() -> IsSpent {
    Arc::new(|_| false)
}

impl Graph<'_> {
    /// Registers a schedule that can name removed keys.
    pub(crate) fn sweep_schedule(&self, open: OpenSchedule) {
        self.with_program(|program| program.state.schedules.push(open));
    }
}

/// What a partition of a schedule has too much.
#[derive(Default)]
struct Stale {
    /// For each owner, the keys of its spent rows.
    spent: Vec<Vec<Vec<u8>>>,
    /// The keys of the chunks that have stale entries, with their other entries. An empty chunk stays, because they are numbered.
    chunks: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Schedule {
    fn find_stale(&self, partition: usize) -> Result<Stale> {
        // Hashes take little memory. An equal one would only keep an entry.
        let (mut stale, mut needed) = (Stale::default(), Vec::new());
        for (rows, is_spent) in &self.owners {
            let mut spent = Vec::new();
            rows.each_row(partition, &mut |key, row| match is_spent(row) {
                true => spent.push(key.to_vec()),
                false => needed.push(hash::key_hash(key)),
            })?;
            stale.spent.push(spent);
        }
        needed.sort_unstable();
        self.entries.partition(partition).visit_all(|row| {
            let Some(Row::Chunk(chunk)) = row.get() else { return Ok::<_, millpond_state::Error>(()) };
            let mut kept = Vec::new();
            let is_needed = |key: &&[u8]| needed.binary_search(&hash::key_hash(key)).is_ok();
            keys(&chunk.keys).filter(is_needed).for_each(|key| push_key(&mut kept, key));
            stale.chunks.extend((kept.len() < chunk.keys.len()).then(|| (row.key().to_vec(), kept)));
            Ok(())
        })?;
        Ok(stale)
    }

    fn remove(&self, partition: usize, stale: Stale) -> Result<()> {
        let spent = self.owners.iter().zip(&stale.spent);
        spent.filter(|(_, keys)| !keys.is_empty()).try_for_each(|((rows, _), keys)| rows.remove(partition, keys))?;
        if stale.chunks.is_empty() {
            return Ok(());
        }
        let mut rows = self.entries.partition(partition);
        let slots = Vec::from_iter(stale.chunks.iter().map(|(key, _)| rows.slot(hash::key_hash(key), key)));
        rows.load_misses()?;
        for (slot, (_, kept)) in slots.into_iter().zip(stale.chunks) {
            if let Some(Row::Chunk(chunk)) = rows.get_mut(slot) {
                chunk.keys = kept;
            }
        }
        Ok(rows.commit_task()?)
    }
}

/// Sweeps all schedules, before the first task of a batch.
pub(crate) fn sweep(schedules: &[OpenSchedule], store: &StateStore, threads: usize) -> Result<()> {
    let partitions = store.options().partitions;
    for schedule in schedules.iter().filter_map(|open| open().transpose()) {
        let (schedule, found) = (schedule?, Mutex::new(Vec::new()));
        store.hold_changes(false);
        on_threads(threads, partitions, &|partition| {
            let stale = schedule.find_stale(partition);
            found.lock().unwrap_or_else(PoisonError::into_inner).push((partition, stale));
        });
        // The batch could not read a partition whose changes have been spilled.
        store.hold_changes(true);
        let mut found = found.into_inner().unwrap_or_else(PoisonError::into_inner);
        found.sort_by_key(|(partition, _)| *partition);
        found.into_iter().try_for_each(|(partition, stale)| schedule.remove(partition, stale?))?;
    }
    Ok(())
}
