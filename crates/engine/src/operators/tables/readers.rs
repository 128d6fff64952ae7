//! What reads a table in a batch: its differences, its versions, and joins. All see the state before the batch and the batch's edits.

use std::sync::Arc;

use super::Difference;
use super::batch::TableBatch;
use super::skips::Skips;
use super::times::{Version, truncated_ms};
use crate::compute::exec::{Stage, Task};
use crate::compute::rdd::{Bucket, Compute, Feed, Key, KeyedExchange, Out, RddEnv, Value, in_chunks};
use crate::operators::state::look_up;
use millpond_connector::codec;
use millpond_connector::error::{Error, Result};
use millpond_connector::incidents::{Incident, Incidents};
use millpond_connector::source::chunk_len;
use millpond_state::prefetch_heap;

/// How many edits ahead a row is prefetched.
const ROWS_AHEAD: usize = 4;

pub(super) struct Differences<K, R> {
    pub(super) table: Arc<TableBatch<K, R>>,
    /// The table counts as empty before the batch.
    pub(super) wants_all: bool,
    pub(super) skips: Option<(Arc<Skips>, Arc<RddEnv>)>,
}

impl<K: Key, R: Value> Compute<(K, Difference<R>)> for Differences<K, R> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.table.tasks())
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.table.clone()]
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, Difference<R>)>) -> Result<()> {
        task.enter(&self.table.name);
        let (edited, mut state) = self.table.lock(partition);
        let mut chunk = Vec::new();
        let mut screen = self.skips.as_ref().map_or(Ok(None), |(skips, env)| skips.begin::<R>(env, partition))?;
        let mut emit = |key: &[u8], before: Option<&R>, after: Option<&R>| -> Result<()> {
            let passed = screen.as_mut().map(|screen| screen.pass(key, before, after)).transpose()?;
            let Some(before) = passed.unwrap_or_else(|| Some(before.cloned())) else { return Ok(()) };
            chunk.push((codec::decode(key)?, Difference { before, after: after.cloned() }));
            if chunk.len() == chunk_len::<(K, Difference<R>)>() {
                out(std::mem::take(&mut chunk))?;
                task.enter(&self.table.name);
            }
            Ok(())
        };
        let (rows, mut bytes) = (codec::Codec::new(), Vec::new());
        let slots = edited.look_up(&mut state)?;
        for (position, (&slot, (key, after))) in slots.iter().zip(&edited.rows).enumerate() {
            state.prefetch_after(&slots, position);
            edited.rows.get(position + ROWS_AHEAD).into_iter().for_each(prefetch_heap);
            let [before, after] = [state.get(slot).filter(|_| !self.wants_all), after.as_ref()]
                .map(|stored| stored.map(|stored| &stored.row));
            bytes.clear();
            before.iter().try_for_each(|row| rows.encode_stable(*row, &mut bytes))?;
            let middle = bytes.len();
            after.iter().try_for_each(|row| rows.encode_stable(*row, &mut bytes))?;
            if before.is_some() != after.is_some() || bytes[..middle] != bytes[middle..] {
                emit(key.as_bytes(), before, after)?;
            }
        }
        let outdated = self.table.outdated();
        if outdated.has_any() || self.wants_all {
            state.visit_all(|visited| match visited.get().filter(|_| !edited.contains(visited.key())) {
                Some(stored) if outdated.has(visited.key(), stored.generation) => match self.wants_all {
                    true => Ok(()),
                    false => emit(visited.key(), Some(&stored.row), None),
                },
                Some(stored) if self.wants_all => emit(visited.key(), None, Some(&stored.row)),
                _ => Ok(()),
            })?;
        }
        screen.map_or(Ok(()), |screen| screen.finish(partition, task))?;
        if chunk.is_empty() { Ok(()) } else { out(chunk) }
    }

    fn repeatable(&self) -> bool {
        false
    }
}

/// With the flag, the rows from before the batch come first.
pub(super) struct Versions<K, R>(pub(super) Arc<TableBatch<K, R>>, pub(super) bool);

impl<K: Key, R: Value> Compute<(u64, (K, Version<R>))> for Versions<K, R> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.0.tasks())
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.0.clone()]
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (u64, (K, Version<R>))>) -> Result<()> {
        task.enter(&self.0.name);
        let ((edited, mut state), truncations, mut versions) =
            (self.0.lock(partition), self.0.truncations(), Vec::new());
        let mut add =
            |time_ms, key: &[u8], version| codec::decode(key).map(|key| versions.push((time_ms, (key, version))));
        if self.1 || !truncations.is_empty() {
            state.visit_all(|visited| {
                let Some(stored) = visited.get() else { return Ok::<_, Error>(()) };
                if self.1 {
                    let version = Version { row: Some(stored.row.clone()), is_copy: false };
                    add(self.0.times.rank_of(stored, &task.legacy).time_ms(), visited.key(), version)?;
                }
                let gone_ms = truncated_ms(&truncations, stored.generation).filter(|_| !edited.contains(visited.key()));
                gone_ms.map_or(Ok(()), |gone_ms| add(gone_ms, visited.key(), Version::REMOVED))
            })?;
        }
        edited
            .versions
            .iter()
            .try_for_each(|(time_ms, key, version)| add(*time_ms, key.as_bytes(), version.clone()))?;
        in_chunks(versions, out)
    }

    fn repeatable(&self) -> bool {
        false
    }
}

pub(crate) fn count_unmatched(table: &Arc<str>, count: u64) {
    Incidents::here().at(table.clone()).note(
        Incident::UnmatchedRecords,
        count,
        "join_table drops records whose keys have no row",
    );
}

pub(super) struct Joined<K, V, R> {
    pub(super) table: Arc<TableBatch<K, R>>,
    pub(super) records: KeyedExchange<K, V>,
    pub(super) label: Arc<str>,
    /// The name of the table, if the records without a row are dropped next.
    pub(super) drops_at: Option<Arc<str>>,
}

impl<K: Key, V: Send + 'static, R: Value> Compute<(K, (V, Option<R>))> for Joined<K, V, R> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.records.readers())
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.table.clone(), self.records.clone()]
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, (V, Option<R>))>) -> Result<()> {
        let buckets = self.records.take(partition, task)?;
        task.enter(&self.label);
        let (edited, mut state) = self.table.lock(partition);
        let (slots, oldest) = (look_up(&mut state, &buckets)?, self.table.oldest());
        let mut unmatched = 0;
        let joined = Bucket::all_pieces(buckets).into_iter().flatten().enumerate().map(|(position, record)| {
            state.prefetch_after(&slots, position);
            let stored = edited.newest(&state, slots[position]).filter(|stored| stored.generation >= oldest);
            unmatched += u64::from(stored.is_none());
            (record.key, (record.value, stored.map(|stored| stored.row.clone())))
        });
        in_chunks(joined, &mut |chunk| out(chunk).map(|()| task.enter(&self.label)))?;
        if let Some(table) = &self.drops_at {
            task.unmatched(&self.label, unmatched);
            count_unmatched(table, unmatched);
        }
        Ok(())
    }

    fn retryable(&self) -> bool {
        self.records.repeatable()
    }

    fn repeatable(&self) -> bool {
        false
    }
}
