//! A reader of a table that fails for a row skips that change alone. The table and its other readers take it.
//!
//! The reader then has another row than the table. That row is stored, and takes the place of `before` in the next difference of its
//! key, so a reader that adds and retracts rows is right again once the source is corrected.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use millpond_connector::codec::{Codec, Shaped};
use millpond_connector::error::{Error, Result};
use millpond_state::{StateStore, hash};

use super::RENAME_READER;
use crate::compute::exec::Task;
use crate::compute::rdd::{Key, RddEnv, Value};
use crate::graph::Graph;
use crate::operators::calls::{Due, DueCalls, json};
use crate::operators::state::{AnyOperator, ComputeOnce, SKIPPED, StagedState, Stateful};

/// Ends the name under which a search knows the changes that a reader gets.
pub(crate) const READS: &str = "/reads";

type Rows = Arc<Stateful<Vec<u8>>>;

/// The changes that one stream of a table has skipped.
pub(crate) struct Skips {
    calls: DueCalls,
    /// For each such key, the row that the reader has, if any. Set if the stream has a reader with a name.
    rows: OnceLock<Rows>,
    new_rows: fn(Arc<str>, &'static str) -> Rows,
}

impl Skips {
    pub(super) fn new<K: Key>(graph: &Graph<'_>, table: &Arc<str>) -> Arc<Self> {
        let number = graph.with_program(|parts| parts.tables.fills.len());
        let calls = DueCalls::of_kind::<K>(graph, table, &format!("{number}{READS}"));
        Arc::new(Skips { calls, rows: OnceLock::new(), new_rows: Stateful::new::<K> })
    }

    pub(super) fn name_after(&self, reader: &str) {
        self.rows.get_or_init(|| (self.new_rows)(format!("{reader}{SKIPPED}").into(), "skipped rows"));
    }

    /// Returns `None` in nearly all tasks: nothing is skipped now, and nothing was.
    pub(super) fn begin<R: Value>(&self, env: &RddEnv, partition: usize) -> Result<Option<Screen<R>>> {
        let Some((rows, operator)) = self.rows.get().and_then(|rows| Some((rows, rows.operator().ok()?))) else {
            return Ok(None);
        };
        let (due, mut stored) = (self.calls.begin(env, partition)?, HashMap::new());
        if operator.keys() > 0 {
            operator.partition(partition).visit_all(|visited| {
                stored.extend(visited.get().map(|row| (visited.key().to_vec(), row.clone())));
                Ok::<_, Error>(())
            })?;
        }
        let (rows, batch_ms) = (rows.clone(), env.batch.as_ms());
        Ok((due.screens() || !stored.is_empty()).then(|| Screen {
            rows,
            due,
            batch_ms,
            codec: Codec::new(),
            stored,
            changed: Vec::new(),
        }))
    }

    fn is_needed(&self) -> bool {
        self.calls.outside.dead_letters.get().is_some()
    }
}

impl AnyOperator for Skips {
    fn name(&self) -> &str {
        self.rows.get().map_or("", |rows| rows.name())
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        self.rows.get().filter(|rows| self.is_needed() || rows.is_in(store)).map_or(Ok(()), |rows| rows.open(store))
    }

    fn tables(&self) -> Vec<&str> {
        Vec::from_iter(self.rows.get().filter(|_| self.is_needed()).map(|rows| rows.name()))
    }

    fn close(&self) {
        self.rows.get().into_iter().for_each(|rows| rows.close());
    }
}

/// The differences of one partition, on their way to a reader.
pub(super) struct Screen<R> {
    rows: Rows,
    due: Due,
    batch_ms: u64,
    codec: Codec<Option<R>>,
    stored: HashMap<Vec<u8>, Vec<u8>>,
    changed: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl<R: Value> Screen<R> {
    /// Returns the row that the reader has before a change, or `None` if it does not get the change.
    pub(super) fn pass(&mut self, key: &[u8], before: Option<&R>, after: Option<&R>) -> Result<Option<Option<R>>> {
        let known = self.stored.remove(key);
        if known.is_some() && known == Some(self.encode(after)?) {
            self.changed.push((key.to_vec(), None));
            return Ok(None);
        }
        if !self.due.admits("a change", key, self.batch_ms, &|| json(&after)) {
            if known.is_none() {
                self.changed.push((key.to_vec(), Some(self.encode(before)?)));
            }
            return Ok(None);
        }
        let Some(known) = known else { return Ok(Some(before.cloned())) };
        self.changed.push((key.to_vec(), None));
        let row = Shaped::open(&known).and_then(|row| row.read(&self.codec));
        row.map(Some)
            .map_err(|error| error.context(format!("a reader has skipped a row of another type. {RENAME_READER}")))
    }

    fn encode(&self, row: Option<&R>) -> Result<Vec<u8>> {
        let (mut value, mut shaped) = (Vec::new(), Vec::new());
        self.codec.encode_stable(&row.cloned(), &mut value)?;
        Shaped::write(None, self.codec.shape(), &value, &mut shaped).map(|()| shaped)
    }

    pub(super) fn finish(self, partition: usize, task: &Task) -> Result<()> {
        if self.changed.is_empty() {
            return Ok(());
        }
        let once = ComputeOnce::begin(&Arc::default(), self.rows.name())?;
        let mut state = self.rows.operator()?.partition(partition);
        let slots = Vec::from_iter(self.changed.iter().map(|(key, _)| state.slot(hash::key_hash(key), key)));
        state.load_misses()?;
        slots.into_iter().zip(self.changed).for_each(|(slot, (_, row))| state.put(slot, row));
        task.stage(StagedState { state, times: None, once });
        Ok(())
    }
}
