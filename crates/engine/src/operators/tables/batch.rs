//! One batch of a table. A first stage collects its edits, and the state changes only after all outputs have run.
//!
//! A partition that has spilled its changes cannot be read until the next batch. Writing last lets any number of joins read
//! the table, even one after the other.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hashbrown::HashTable;
use millpond_state::{KeyBytes, Operator, Partition, Slot, hash};
use serde::{Deserialize, Serialize};

use super::edits::Stamped;
use super::times::{FoundTruncations, Rank, Removals, Times, Truncations, Version, truncated_ms};
use crate::compute::exec::{Stage, Task, run_stages};
use crate::compute::rdd::{Bucket, Key, Keyed, KeyedExchange, Value, filled, shuffle};
use crate::graph::key_forms::KeyForms;
use crate::graph::output::{BatchOutputs, Output};
use crate::graph::run::BatchRun;
use crate::graph::stream::Node;
use crate::operators::event_time::TimeUnit;
use crate::operators::state::{ComputeOnce, StagedState, Stateful, look_up_encoded};
use millpond_connector::codec;
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use millpond_connector::source::{RowEdit, Stamp, TableEdit};

/// A row in the state.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Stored<R> {
    pub(super) row: R,
    /// A table that is ordered by stamps has no generations, and keeps the [`Rank`] of the row here.
    pub(super) generation: u64,
}

/// With the generation of its row.
type Edit<R> = (u64, RowEdit<R>, Stamp);
pub(super) type Patch<R> = fn(Option<&R>, &[u8]) -> Result<Option<R>, BoxError>;

/// What the batches of a table share.
pub(super) struct TableOperator<K, R> {
    pub(super) name: Arc<str>,
    /// The label of the pass before the shuffle, which counts the edits.
    pub(super) first_pass: Arc<str>,
    pub(super) edits: Node<Stamped<K, R>>,
    pub(super) patch: Patch<R>,
    pub(super) state: Arc<Stateful<Stored<R>>>,
    pub(super) memo: usize,
    pub(super) times: Arc<Times<R>>,
    pub(super) forms: KeyForms,
}

impl<K: Key, R: Value> TableOperator<K, R> {
    /// Returns the stage that collects the edits. All readers of a batch get the same one.
    pub(super) fn batch(&self, run: &Arc<BatchRun>) -> Result<Arc<TableBatch<K, R>>> {
        run.once(self.memo, || {
            let truncations = Arc::<FoundTruncations>::default();
            let (found, forms, state) = (truncations.clone(), self.forms.clone(), self.state.operator()?);
            let outdated = Arc::<Mutex<Outdated>>::default();
            let found_parts = outdated.clone();
            forms.see_stored(state.stored_key_forms());
            let rows = self.edits.rdd(run)?.narrow(&self.first_pass, move |chunk, out| {
                let mut rows = Vec::with_capacity(chunk.len());
                for (stamp, edit) in chunk {
                    match edit {
                        TableEdit::Row { key, generation, edit } => {
                            forms.see(&key);
                            rows.push((key, (generation, edit, stamp)));
                        }
                        // Generations never decrease, so the place of this edit within the batch does not matter.
                        TableEdit::RemoveOlder(generation) => found.add(generation, stamp.time_ms.unwrap_or(0)),
                        TableEdit::RemoveOlderOf(part, generation) => {
                            let prefix = KeyBytes::encode(&part)?;
                            found_parts.lock().unwrap_or_else(PoisonError::into_inner).parts.push((prefix, generation));
                        }
                    }
                }
                out(rows)
            });
            Ok(Arc::new(TableBatch {
                name: self.name.clone(),
                exchange: shuffle(rows, &self.name, Some(self.state.key_codec())),
                patch: self.patch,
                state,
                truncations,
                outdated,
                times: self.times.clone(),
                edited: filled(run.env.partitions, || Mutex::new(Edited::new())),
                done: AtomicBool::new(false),
            }))
        })
    }
}

/// The upkeep: writes the edits of the batch to the state.
impl<K: Key, R: Value> Output for Arc<TableOperator<K, R>> {
    fn name(&self) -> &str {
        &self.name
    }

    fn run(&self, run: &Arc<BatchRun>, _: &BatchOutputs) -> Result<()> {
        let write = Write { table: self.batch(run)?, interval_ms: run.env.interval_ms, done: AtomicBool::new(false) };
        run_stages(&run.env.executor, run.env.batch, vec![Arc::new(write)])
    }
}

/// The rows of one partition that a batch has edited, in the order of their first edit. `None` is a removed row.
pub(super) struct Edited<R> {
    pub(super) rows: Vec<(KeyBytes, Option<Stored<R>>)>,
    index: HashTable<usize>,
    /// In a versioned table: every version that the batch has brought, with its time.
    pub(super) versions: Vec<(u64, KeyBytes, Version<R>)>,
    removals: Removals,
}

/// Keys of one partition share the high bits of their hash, which the index would use as tags.
fn index_hash(key: &[u8]) -> u64 {
    hash::key_hash(key).rotate_left(32)
}

impl<R: Value> Edited<R> {
    fn new() -> Self {
        Edited { rows: Vec::new(), index: HashTable::new(), versions: Vec::new(), removals: Removals::default() }
    }

    fn find(&self, key: &[u8]) -> Option<usize> {
        // Most batches do not change a table that is looked up.
        if self.rows.is_empty() {
            return None;
        }
        self.index.find(index_hash(key), |at| self.rows[*at].0.as_bytes() == key).copied()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    /// Returns the row of a loaded slot after the edits.
    pub(super) fn newest<'a>(&'a self, state: &'a Partition<Stored<R>>, slot: Slot) -> Option<&'a Stored<R>> {
        self.find(state.key(slot)).map_or_else(|| state.get(slot), |at| self.rows[at].1.as_ref())
    }

    fn set(&mut self, key: KeyBytes, row: Option<Stored<R>>) {
        if let Some(at) = self.find(key.as_bytes()) {
            self.rows[at].1 = row;
            return;
        }
        let rehash = |at: &usize| index_hash(self.rows[*at].0.as_bytes());
        self.index.insert_unique(index_hash(key.as_bytes()), self.rows.len(), rehash);
        self.rows.push((key, row));
    }

    /// Loads the stored versions of the rows, and returns their slots in order.
    pub(super) fn look_up(&self, state: &mut Partition<Stored<R>>) -> Result<Vec<Slot>> {
        look_up_encoded(state, self.rows.iter().map(|(key, _)| key.as_bytes()))
    }
}

/// The rows that a batch removes for their generation.
#[derive(Clone, Default)]
pub(super) struct Outdated {
    oldest: u64,
    /// The lowest generation that survives among the keys with each beginning.
    parts: Vec<(KeyBytes, u64)>,
}

impl Outdated {
    pub(super) fn has_any(&self) -> bool {
        self.oldest > 0 || !self.parts.is_empty()
    }

    pub(super) fn has(&self, key: &[u8], generation: u64) -> bool {
        generation < self.oldest
            || self.parts.iter().any(|(prefix, oldest)| generation < *oldest && key.starts_with(prefix.as_bytes()))
    }
}

/// The stage that collects the edits of a batch. It does not change the state.
pub(super) struct TableBatch<K, R> {
    pub(super) name: Arc<str>,
    exchange: KeyedExchange<K, Edit<R>>,
    patch: Patch<R>,
    state: Operator<Stored<R>>,
    truncations: Arc<FoundTruncations>,
    outdated: Arc<Mutex<Outdated>>,
    pub(super) times: Arc<Times<R>>,
    edited: Vec<Mutex<Edited<R>>>,
    done: AtomicBool,
}

impl<K, R: Value> TableBatch<K, R> {
    /// Locks the edits of a partition, and its state before the batch.
    pub(super) fn lock(&self, partition: usize) -> (MutexGuard<'_, Edited<R>>, Partition<Stored<R>>) {
        (self.edited[partition].lock().unwrap_or_else(PoisonError::into_inner), self.state.partition(partition))
    }

    /// Returns the lowest generation that survives the batch; 0 if all do.
    pub(super) fn oldest(&self) -> u64 {
        self.truncations.highest_generation()
    }

    pub(super) fn outdated(&self) -> Outdated {
        Outdated { oldest: self.oldest(), ..self.outdated.lock().unwrap_or_else(PoisonError::into_inner).clone() }
    }

    pub(super) fn truncations(&self) -> Truncations {
        self.truncations.all()
    }
}

impl<K: Key, R: Value> Stage for TableBatch<K, R> {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.exchange.stages()
    }

    fn tasks(&self) -> usize {
        self.edited.len()
    }

    fn run(&self, task: &Task) -> Result<()> {
        let buckets = self.exchange.take(task.partition, task)?;
        task.enter(&self.name);
        let (mut edited, mut state) = self.lock(task.partition);
        // A failed attempt may have left edits.
        *edited = Edited::new();
        let (is_ranked, is_versioned) = (self.times.is_ranked(&task.legacy), self.times.versioning.get().is_some());
        let needs_row = |edit: &RowEdit<R>| is_ranked || is_versioned || matches!(edit, RowEdit::Patch(_));
        let mut keys = Vec::new();
        for bucket in &buckets {
            for piece in bucket.pieces() {
                for record in piece {
                    if needs_row(&record.value.1) {
                        keys.push(KeyBytes::encode_with(state.key_codec(), &record.key)?);
                    }
                }
            }
        }
        let mut slots = look_up_encoded(&mut state, keys.iter().map(KeyBytes::as_bytes))?.into_iter();
        let removed = self.times.removals.get().map(|stored| stored.removals_of(task.partition, &keys)).transpose()?;
        let (removed, truncations) = (removed.unwrap_or_default(), self.truncations());
        // Only the first rows show the unit. A later one with a strange time must not stop the pipeline.
        let checks_unit = self.times.valid_from.get().is_some() && self.state.keys() == 0 && !task.legacy.is_committed;
        let (rows, mut unit) = (codec::Codec::new(), TimeUnit::Unknown);
        let bytes_of = |row: &R| {
            let mut bytes = Vec::new();
            rows.encode_stable(row, &mut bytes).map(|()| bytes)
        };
        for Keyed { key, value: (mut generation, edit, stamp), .. } in Bucket::all_pieces(buckets).into_iter().flatten()
        {
            let key = KeyBytes::encode_with(state.key_codec(), &key)?;
            let before =
                if needs_row(&edit) { slots.next().and_then(|slot| edited.newest(&state, slot)) } else { None };
            let row = match edit {
                RowEdit::Put(row) => Some(row),
                RowEdit::Remove => None,
                RowEdit::Patch(patch) => (self.patch)(before.map(|before| &before.row), &patch).map_err(|error| {
                    Error::new(ErrorKind::Program, "an update does not fit the type of the rows").with_source(error)
                })?,
            };
            let gone_ms = before.and_then(|before| truncated_ms(&truncations, before.generation));
            let gone_ms = gone_ms.filter(|gone_ms| stamp.time_ms.is_none_or(|time_ms| *gone_ms <= time_ms));
            let is_known = match before.zip(row.as_ref()).filter(|_| stamp.is_copy && gone_ms.is_none()) {
                Some((before, row)) => bytes_of(&before.row)? == bytes_of(row)?,
                None => false,
            };
            let stamp = self.times.stamp(stamp, before, row.as_ref(), &task.legacy)?;
            if let Some(time_ms) = stamp.time_ms.filter(|_| checks_unit && row.is_some()) {
                unit = unit.max(TimeUnit::of(time_ms, task.batch.as_ms()));
            }
            let ranked = before.filter(|_| is_ranked).map(|before| self.times.rank_of(before, &task.legacy));
            if let Some(time_ms) = stamp.time_ms.filter(|_| is_versioned && !is_known) {
                edited.versions.extend(gone_ms.map(|gone_ms| (gone_ms, key.clone(), Version::REMOVED)));
                edited.versions.push((time_ms, key.clone(), Version { row: row.clone(), is_copy: stamp.is_copy }));
            }
            if let Some(rank) = Rank::of(stamp).filter(|_| is_ranked) {
                let newest = ranked.or_else(|| edited.removals.get(&key).or(removed.get(&key)));
                if newest.is_some_and(|newest| newest.overrules(rank, is_versioned)) {
                    continue;
                }
                if row.is_none() {
                    edited.removals.insert(&key, rank);
                }
                generation = rank.0;
            }
            edited.set(key, row.map(|row| Stored { row, generation }));
        }
        unit.check("valid_from", &self.name)?;
        let (Edited { rows, versions, .. }, outdated) = (&mut *edited, self.outdated());
        for (key, row) in rows {
            if let Some(gone_ms) = row.as_ref().and_then(|row| truncated_ms(&truncations, row.generation)) {
                *row = None;
                versions.extend(is_versioned.then(|| (gone_ms, key.clone(), Version::REMOVED)));
            }
            row.take_if(|row| outdated.has(key.as_bytes(), row.generation));
        }
        Ok(())
    }

    fn can_retry(&self) -> bool {
        self.exchange.repeatable()
    }

    fn done(&self) -> &AtomicBool {
        &self.done
    }
}

/// The stage that moves the collected edits into the state.
struct Write<K, R> {
    table: Arc<TableBatch<K, R>>,
    interval_ms: u64,
    done: AtomicBool,
}

impl<K: Key, R: Value> Stage for Write<K, R> {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.table.clone()]
    }

    fn tasks(&self) -> usize {
        self.table.tasks()
    }

    fn run(&self, task: &Task) -> Result<()> {
        let once = ComputeOnce::begin(&Arc::default(), &self.table.name)?;
        task.enter(&self.table.name);
        let (mut edited, mut state) = self.table.lock(task.partition);
        let edited = std::mem::replace(&mut *edited, Edited::new());
        if let Some(stored) = self.table.times.removals.get() {
            stored.keep_removals(task, &edited.removals, self.interval_ms)?;
        }
        for (slot, (_, row)) in edited.look_up(&mut state)?.into_iter().zip(edited.rows) {
            state.put(slot, row);
        }
        let outdated = self.table.outdated();
        if outdated.has_any() {
            state.visit_all(|visited| {
                if visited.get().is_some_and(|stored| outdated.has(visited.key(), stored.generation)) {
                    visited.put(None);
                }
                Ok::<_, Error>(())
            })?;
        }
        task.stage(StagedState { state, times: None, once });
        Ok(())
    }

    /// An attempt consumes the edits.
    fn can_retry(&self) -> bool {
        false
    }

    fn done(&self) -> &AtomicBool {
        &self.done
    }
}
