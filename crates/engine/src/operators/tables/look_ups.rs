//! [`Lookup`]: a table that the functions of an entity can read by any key.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::{Error, Result};
use millpond_connector::source::{RowEdit, Stamp, TableEdit};
use millpond_state::{KeyBytes, hash};
use serde::Serialize;

use super::batch::TableBatch;
use super::derived::DerivedTable;
use super::loads::Waiting;
use super::{MaterializedTable, edits};
use crate::compute::exec::Stage;
use crate::compute::rdd::{Key, Value};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;

/// Follows the name of a table in that of the copy which each task of a cluster has.
const COPY: &str = ".copy";

/// Names a table in [`Call::row`](crate::stream::entity::Call::row).
pub struct Lookup<K, R>(usize, PhantomData<fn() -> (K, R)>);

impl<K, R> Clone for Lookup<K, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, R> Copy for Lookup<K, R> {}

/// A table that is offered for look-ups.
#[derive(Clone)]
pub(crate) struct Offered {
    /// Its index among the tables of the graph, and that of the table that it may be a copy of.
    number: usize,
    original: usize,
    open: Arc<Open>,
}

type Open = dyn Fn(&Arc<BatchRun>) -> Result<OpenTable> + Send + Sync;

/// The rows of such a table in one batch.
pub(crate) struct OpenTable {
    /// It must have run before the first look-up.
    pub(crate) stage: Arc<dyn Stage>,
    rows: Arc<dyn Any + Send + Sync>,
    keys: KeyCodec,
    shards: u16,
}

impl<'g, K: Key, R: Value> MaterializedTable<'g, K, R> {
    /// Lets the [entities](crate::Graph::entities) that are described after this call read any row, as it is after the changes of
    /// their batch. Their input waits until the table is loaded, as that of a [join](DStream::left_join_table) does. Call
    /// modifiers such as [`loaded_once`](Self::loaded_once) before.
    ///
    /// In a cluster, each task keeps a copy of the whole table, named `NAME.copy`. It is a batch or two behind.
    pub fn lookup(&self) -> Lookup<K, R> {
        let graph = &self.place.graph;
        let is_own = |table: &Offered| table.original == self.number;
        if let Some(known) = graph.with_program(|parts| parts.tables.offered.iter().position(is_own)) {
            return Lookup(known, PhantomData);
        }
        let copy = graph.tasks().map(|_| self.copy_in_each_task());
        let MaterializedTable { operator, number, .. } = copy.as_ref().unwrap_or(self);
        let operator = operator.clone();
        let open = move |run: &Arc<BatchRun>| {
            let (rows, keys) = (operator.batch(run)?, operator.state.key_codec());
            Ok(OpenTable { stage: rows.clone(), rows, keys, shards: run.env.shards })
        };
        graph.with_program(|parts| {
            parts.tables.offered.push(Offered { number: *number, original: self.number, open: Arc::new(open) });
            Lookup(parts.tables.offered.len() - 1, PhantomData)
        })
    }

    fn copy_in_each_task(&self) -> Self {
        let name = format!("{}{COPY}", self.state_name());
        let edits = self.updates().map(|(key, row)| {
            (Stamp::default(), TableEdit::Row { key, generation: 0, edit: row.map_or(RowEdit::Remove, RowEdit::Put) })
        });
        self.place.graph.with_program(|parts| {
            parts.state.replicated.push(name.as_str().into());
            parts.state.companions.push((self.state_name().to_string(), COPY.into()));
        });
        let copy = Self::keeping(&name, edits::to_all_tasks(edits, &format!("{name}.edits")), |_, _| Ok(None));
        let copy = copy.derived("a copy", self.state_name());
        match self.place.graph.with_program(|parts| parts.tables.joins[self.number].waiting) {
            Waiting::Once => copy.loaded_once(),
            waiting => copy.with_waiting(waiting),
        }
    }
}

impl<T> DStream<'_, T> {
    /// Returns the tables that are offered so far, and makes the sources of this stream wait until they are loaded.
    pub(crate) fn await_offered_tables(&self) -> Vec<Offered> {
        self.graph.with_program(|parts| {
            for table in &parts.tables.offered {
                parts.tables.joins[table.number].of_streams.extend(&self.lineage.sources);
            }
            parts.tables.offered.clone()
        })
    }
}

impl Offered {
    pub(crate) fn open(&self, run: &Arc<BatchRun>) -> Result<OpenTable> {
        (self.open)(run)
    }
}

impl<K: Key, R: Value> Lookup<K, R> {
    /// Returns a copy of a row. It locks the row's partition only meanwhile, so tasks cannot block each other for good.
    pub(crate) fn row<Q: Serialize + ?Sized>(self, tables: &[OpenTable], key: &Q) -> Result<Option<R>> {
        let found = tables.get(self.0).and_then(|table| Some((table, table.rows.downcast_ref::<TableBatch<K, R>>()?)));
        let (table, rows) =
            found.ok_or_else(|| Error::configuration("a look-up is for a table of another pipeline"))?;
        let key = KeyBytes::encode_with(&table.keys, key)?;
        let hash = hash::key_hash(key.as_bytes());
        let (edited, mut state) = rows.lock(hash::partition_of(hash, table.shards, rows.tasks()));
        let slot = state.recall(|state| state.slot(hash, key.as_bytes()));
        state.load_misses()?;
        let stored = edited.newest(&state, slot).filter(|stored| stored.generation >= rows.oldest());
        Ok(stored.map(|stored| stored.row.clone()))
    }
}
