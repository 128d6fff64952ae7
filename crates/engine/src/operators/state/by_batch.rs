//! `with_table`: one call per batch, with all records and access to the state of any key.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use millpond_state::{KeyBlock, Operator, Partition, Slot, hash};

use super::{ComputeOnce, Part, Stateful, Types, WindowValues};
use crate::compute::exec::{Effect, Task};
use crate::compute::rdd::{Compute, Feed, Key, Out, Rdd, Value, in_chunks};
use crate::graph::stream::DStream;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

const KIND: &str = "with_table";

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Calls `f` once per batch, with all records in partition order and a [`Table`] of keyed state. Empty batches that were missed
    /// during downtime may be skipped.
    ///
    /// Use it if one record changes several keys, or if one key leads to the next, as in a graph. Otherwise prefer
    /// [`map_with_state`](Self::map_with_state): `f` runs on one thread, and a cluster needs [`gather`](Self::gather) before it.
    ///
    /// An error undoes its changes and fails the task.
    ///
    /// ```
    /// # use millpond::{prelude::*, stream::Table};
    /// /// Moves cents between accounts, and returns the transfers that would overdraw one by more than 100.
    /// fn declined(transfers: DStream<'_, ([u32; 2], i64)>) -> DStream<'_, ([u32; 2], i64)> {
    ///     transfers.with_table("balances", |_time, transfers, balances: &mut Table<u32, i64>| {
    ///         let rows = balances.load(transfers.iter().flat_map(|(accounts, _)| accounts))?;
    ///         let mut declined = Vec::new();
    ///         for ((accounts, cents), rows) in transfers.into_iter().zip(rows.chunks(2)) {
    ///             if balances.get(rows[0]).unwrap_or(&0) - cents < -100 {
    ///                 declined.push((accounts, cents));
    ///             } else {
    ///                 *balances.get_mut(rows[0]).get_or_insert(0) -= cents;
    ///                 *balances.get_mut(rows[1]).get_or_insert(0) += cents;
    ///             }
    ///         }
    ///         Ok(declined)
    ///     })
    /// }
    /// ```
    pub fn with_table<K: Key, S: Value, U: Send + 'static>(
        self,
        name: &str,
        f: impl for<'t> Fn(BatchTime, Vec<T>, &mut Table<'t, K, S>) -> Result<Vec<U>> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let all = self.needs_all_records(name);
        // Records the placement, which a later start must not change.
        all.needs_whole_keys(name);
        let name = all.graph.name(name, KIND, "", &all.upstream);
        let types = Types::new(all.graph.key_type::<K>(&name), Part::at::<S>(&[]));
        let state = Stateful::<S>::with_types::<K>(name.clone(), KIND, Some(types));
        all.graph.sees_batches();
        all.graph.add_operator(state.clone());
        all.graph.add_readable(WindowValues::readable(&state, |_: &K, value: &S| Some(value.clone())));
        let (node, upstream, operator) = (all.node(), all.as_upstream().operator(name.clone()), state.clone());
        let f: Arc<Function<T, K, S, U>> = Arc::new(f);
        let mut stream = DStream::new(all.graph, name.clone(), upstream, move |run| {
            let (parent, state) = (node.rdd(run)?.gather(), state.operator()?);
            let rdd = TableRdd { label: name.clone(), parent, state, f: f.clone(), computed: Arc::default() };
            Ok(Rdd::new(run.env.clone(), rdd))
        });
        stream.set_operator(operator);
        stream
    }
}

type Function<T, K, S, U> = dyn Fn(BatchTime, Vec<T>, &mut Table<'_, K, S>) -> Result<Vec<U>> + Send + Sync;

/// The state of [`DStream::with_table`] during one batch: a value of type `S` for each key of type `K`.
pub struct Table<'t, K, S: Value> {
    partitions: Vec<Partition<S>>,
    shards: u16,
    keys_before: u64,
    types: PhantomData<fn(K, &'t ()) -> &'t ()>,
}

/// A loaded key of a [`Table`]. It cannot outlive its batch.
#[derive(Clone, Copy, Debug)]
pub struct TableRow<'t> {
    partition: u32,
    slot: Slot,
    batch: PhantomData<fn(&'t ()) -> &'t ()>,
}

impl<'t, K: Key, S: Value> Table<'t, K, S> {
    /// Returns a row for each key, in order, whether it has a value or not. Values on disk are read together, so load many keys
    /// at once. Loaded values stay in memory until the batch ends.
    ///
    /// ```
    /// # fn f(table: &mut millpond::stream::Table<u32, i64>) -> millpond::Result<()> {
    /// assert_eq!(table.load(&[7, 8])?.len(), 2);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If a key cannot be encoded, or a read fails.
    pub fn load<'k>(&mut self, keys: impl IntoIterator<Item = &'k K>) -> Result<Vec<TableRow<'t>>> {
        let mut found: Vec<(KeyBlock, Vec<Slot>)> = self.partitions.iter().map(|_| Default::default()).collect();
        let (mut order, codec) = (Vec::new(), *self.partitions[0].key_codec());
        for key in keys {
            let hash = hash::hash_with(&codec, key)?;
            let partition = hash::partition_of(hash, self.shards, self.partitions.len());
            let (block, slots) = &mut found[partition];
            order.push((partition, slots.len() + block.len()));
            block.push_with(&codec, hash, key)?;
            if block.len() == KeyBlock::KEYS {
                self.partitions[partition].slots(block, slots);
            }
        }
        for (partition, (block, slots)) in self.partitions.iter_mut().zip(&mut found) {
            partition.slots(block, slots);
            partition.load_misses()?;
        }
        let row = |(partition, at): (usize, usize)| TableRow {
            partition: partition as u32,
            slot: found[partition].1[at],
            batch: PhantomData,
        };
        Ok(order.into_iter().map(row).collect())
    }

    /// Returns the value of a row.
    #[inline]
    pub fn get(&self, row: TableRow<'t>) -> Option<&S> {
        self.partitions[row.partition as usize].get(row.slot)
    }

    /// Returns the value of a row for modification. `None` removes the key. The next checkpoint writes the row even if it is unchanged.
    #[inline]
    pub fn get_mut(&mut self, row: TableRow<'t>) -> &mut Option<S> {
        self.partitions[row.partition as usize].get_mut(row.slot)
    }

    /// Returns the number of keys that had a value when the batch began.
    pub fn keys_before_batch(&self) -> u64 {
        self.keys_before
    }
}

impl<K, S: Value> fmt::Debug for Table<'_, K, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Table({} keys)", self.keys_before)
    }
}

struct TableRdd<T, K, S: Value, U> {
    label: Arc<str>,
    /// Has one partition.
    parent: Rdd<'static, T>,
    state: Operator<S>,
    f: Arc<Function<T, K, S, U>>,
    computed: Arc<AtomicBool>,
}

impl<T: Send + 'static, K: Key, S: Value, U> Compute<U> for TableRdd<T, K, S, U> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn partitions(&self) -> usize {
        1
    }

    fn compute(&self, _: usize, task: &Task, out: &mut Out<'_, U>) -> Result<()> {
        let once = ComputeOnce::begin(&self.computed, &self.label)?;
        let chunks = self.parent.chunks(0, task)?;
        let mut records = Vec::with_capacity(chunks.iter().map(Vec::len).sum());
        chunks.into_iter().for_each(|chunk| records.extend(chunk));
        task.enter_with(&self.label, records.len());
        let mut table = Table {
            partitions: (0..self.state.partitions()).map(|partition| self.state.partition(partition)).collect(),
            shards: self.parent.env.shards,
            keys_before: self.state.keys(),
            types: PhantomData,
        };
        let results = (self.f)(task.batch, records, &mut table)?;
        task.stage(StagedTable { partitions: table.partitions, once });
        in_chunks(results, out)
    }

    fn repeatable(&self) -> bool {
        false
    }
}

struct StagedTable<S: Value> {
    partitions: Vec<Partition<S>>,
    once: ComputeOnce,
}

impl<S: Value> Effect for StagedTable<S> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        self.once.kept();
        self.partitions.iter_mut().try_for_each(|partition| Ok(partition.commit_task()?))
    }

    fn undo(mut self: Box<Self>) {
        self.partitions.iter_mut().for_each(|partition| partition.rollback_task());
    }
}
