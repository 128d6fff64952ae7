//! One batch of a table. A first stage collects its edits, and the state changes only after all outputs have run.
//!
//! A partition that has spilled its changes cannot be read until the next batch. Writing last lets any number of joins read
//! the table, even one after the other.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hashbrown::HashTable;
use millpond_state::{KeyBytes, Operator, PartitionGuard, Slot, hash};
use serde::{Deserialize, Serialize};

use crate::exec::{Stage, Task, run_stages};
use crate::rdd::{Bucket, Key, Keyed, KeyedExchange, Value, shuffle};
use crate::stream::state::{ComputeOnce, StagedState, Stateful, look_up_encoded};
use crate::stream::{BatchOutputs, BatchRun, Node, Output};
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use millpond_connector::source::{RowEdit, TableEdit};

/// A row in the state.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Stored<R> {
    pub(super) row: R,
    pub(super) generation: u64,
}

pub(super) type Patch<R> = fn(Option<&R>, &[u8]) -> Result<Option<R>, BoxError>;

/// What the batches of a table share.
pub(super) struct TableOperator<K, R> {
    pub(super) name: Arc<str>,
    pub(super) edits: Arc<dyn Node<TableEdit<K, R>>>,
    pub(super) patch: Patch<R>,
    pub(super) state: Arc<Stateful<Stored<R>>>,
    pub(super) memo: usize,
}

impl<K: Key, R: Value> TableOperator<K, R> {
    /// Returns the stage that collects the edits. All readers of a batch get the same one.
    pub(super) fn batch(&self, run: &Arc<BatchRun>) -> Result<Arc<TableBatch<K, R>>> {
        run.once(self.memo, || {
            let oldest = Arc::new(AtomicU64::new(0));
            let raised = oldest.clone();
            let rows = self.edits.rdd(run)?.narrow(&self.name, move |chunk, out| {
                let mut rows = Vec::with_capacity(chunk.len());
                for edit in chunk {
                    match edit {
                        TableEdit::Row { key, generation, edit } => rows.push((key, (generation, edit))),
                        // Generations never decrease, so the place of this edit within the batch does not matter.
                        TableEdit::RemoveOlder(generation) => _ = raised.fetch_max(generation, Ordering::AcqRel),
                    }
                }
                out(rows)
            });
            Ok(Arc::new(TableBatch {
                name: self.name.clone(),
                exchange: shuffle(rows, &self.name, Some(self.state.key_codec())),
                patch: self.patch,
                state: self.state.operator()?,
                oldest,
                edited: (0..run.env.partitions).map(|_| Mutex::new(Edited::new())).collect(),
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
        let write = Write { table: self.batch(run)?, done: AtomicBool::new(false) };
        run_stages(&run.env.executor, run.env.batch, vec![Arc::new(write)])
    }
}

/// The rows of one partition that a batch has edited, in the order of their first edit. `None` is a removed row.
pub(super) struct Edited<R> {
    pub(super) rows: Vec<(KeyBytes, Option<Stored<R>>)>,
    index: HashTable<usize>,
}

/// Keys of one partition share the high bits of their hash, which the index would use as tags.
fn index_hash(key: &[u8]) -> u64 {
    hash::key_hash(key).rotate_left(32)
}

impl<R: Value> Edited<R> {
    fn new() -> Self {
        Edited { rows: Vec::new(), index: HashTable::new() }
    }

    fn find(&self, key: &[u8]) -> Option<usize> {
        self.index.find(index_hash(key), |at| self.rows[*at].0.as_bytes() == key).copied()
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.find(key).is_some()
    }

    /// Returns the row of a loaded slot after the edits.
    pub(super) fn newest<'a>(&'a self, state: &'a PartitionGuard<Stored<R>>, slot: Slot) -> Option<&'a Stored<R>> {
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
    pub(super) fn look_up(&self, state: &mut PartitionGuard<Stored<R>>) -> Result<Vec<Slot>> {
        look_up_encoded(state, self.rows.iter().map(|(key, _)| key.as_bytes()))
    }
}

/// The stage that collects the edits of a batch. It does not change the state.
pub(super) struct TableBatch<K, R> {
    pub(super) name: Arc<str>,
    exchange: Arc<KeyedExchange<K, (u64, RowEdit<R>)>>,
    patch: Patch<R>,
    state: Operator<Stored<R>>,
    oldest: Arc<AtomicU64>,
    edited: Vec<Mutex<Edited<R>>>,
    done: AtomicBool,
}

impl<K, R: Value> TableBatch<K, R> {
    /// Locks the edits of a partition, and its state before the batch.
    pub(super) fn lock(&self, partition: usize) -> (MutexGuard<'_, Edited<R>>, PartitionGuard<Stored<R>>) {
        (self.edited[partition].lock().unwrap_or_else(PoisonError::into_inner), self.state.partition(partition))
    }

    /// Returns the lowest generation that survives the batch; 0 if all do.
    pub(super) fn oldest(&self) -> u64 {
        self.oldest.load(Ordering::Acquire)
    }
}

impl<K: Key, R: Value> Stage for TableBatch<K, R> {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.exchange.clone()]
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
        let records = buckets.iter().flat_map(Bucket::pieces).flatten();
        let patches = records.filter(|record| matches!(record.value.1, RowEdit::Patch(_)));
        let patched = patches
            .map(|record| KeyBytes::encode_with(state.key_codec(), &record.key))
            .collect::<Result<Vec<_>, _>>()?;
        let mut slots = look_up_encoded(&mut state, patched.iter().map(KeyBytes::as_bytes))?.into_iter();
        let oldest = self.oldest();
        for Keyed { key, value: (generation, edit), .. } in buckets.into_iter().flatten() {
            let row = match edit {
                RowEdit::Put(row) => Some(row),
                RowEdit::Remove => None,
                RowEdit::Patch(patch) => {
                    let before = slots.next().and_then(|slot| edited.newest(&state, slot));
                    (self.patch)(before.map(|before| &before.row), &patch).map_err(|error| {
                        Error::new(ErrorKind::Program, "an update does not fit the type of the rows").with_source(error)
                    })?
                }
            };
            edited.set(KeyBytes::encode_with(state.key_codec(), &key)?, row.map(|row| Stored { row, generation }));
        }
        for (_, row) in &mut edited.rows {
            row.take_if(|row| row.generation < oldest);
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
        for (slot, (_, row)) in edited.look_up(&mut state)?.into_iter().zip(edited.rows) {
            state.put(slot, row);
        }
        let oldest = self.table.oldest();
        if oldest > 0 {
            state.visit_all(|visited| {
                if visited.get().is_some_and(|stored| stored.generation < oldest) {
                    visited.put(None);
                }
                Ok::<_, Error>(())
            })?;
        }
        task.stage(StagedState { state, times: None, timers: None, once });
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
