//! The reading end of a shuffle. If the application continues one with other tasks, it first yields the records that were on their
//! way there. They are part of the task's first checkpoint, so every replay yields them in the same batch.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use millpond_connector::cluster::Shuffled;
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::Source;
use millpond_state::{Operator, OperatorSpec, StateStore, hash};

use super::state::AnyOperator;
use super::{DStream, Graph};
use crate::exec::{Stage, Task};
use crate::rdd::{Compute, Out, Rdd, in_chunks};

/// Suffix of the shuffle's name for the stored records.
pub(crate) const INHERITED: &str = "/inherited";
/// Size at which a stored row is full.
const ROW_BYTES: usize = 256 << 10;

/// Which new tasks get a record that was on its way to an old one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    ByShard,
    /// All that have a shard of the old task.
    ToAll,
    /// It is about the old tasks.
    Nowhere,
}

/// Keys and values of records. The rows are numbered from 0.
type Row = Vec<(Vec<u8>, Vec<u8>)>;

/// The inherited records of a shuffle. Most tasks have none, and then nothing is stored.
pub(crate) struct Inbox {
    pub(crate) shuffle: String,
    pub(crate) route: fn(&Shuffled) -> Route,
    name: String,
    open: RwLock<Option<(Operator<Row>, u16, usize)>>,
}

impl Inbox {
    fn open_rows(&self, store: &StateStore) -> Result<()> {
        let rows = store.operator(OperatorSpec::new(&*self.name, "inherited records").keys::<u64>().hidden(true))?;
        let options = store.options();
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = Some((rows, options.shards, options.partitions));
        Ok(())
    }

    /// Replaces a row, and returns what it was.
    fn replace(&self, number: u64, row: Option<Row>) -> Result<Option<Row>> {
        let open = self.open.read().unwrap_or_else(PoisonError::into_inner);
        let Some((rows, shards, partitions)) = &*open else { return Ok(None) };
        let mut key = Vec::new();
        codec::encode(&number, &mut key)?;
        let hash = hash::key_hash(&key);
        let mut partition = rows.partition(hash::partition_of(hash, *shards, *partitions));
        let slot = partition.slot(hash, &key);
        partition.load_misses()?;
        let before = std::mem::replace(partition.get_mut(slot), row);
        partition.commit_task()?;
        Ok(before)
    }

    /// Stores records, in order.
    pub(crate) fn fill(&self, store: &StateStore, records: Vec<Shuffled>) -> Result<()> {
        let mut records = records.into_iter().peekable();
        if records.peek().is_some() {
            self.open_rows(store)?;
        }
        // Rows of one partition are looked up one after the other, which a spilled partition does not allow.
        store.hold_changes(true);
        for number in 0.. {
            let (mut row, mut bytes) = (Row::new(), 0);
            while let Some(Shuffled { key, value }) = records.next_if(|_| bytes < ROW_BYTES) {
                bytes += key.len() + value.len();
                row.push((key, value));
            }
            if row.is_empty() {
                break;
            }
            self.replace(number, Some(row))?;
        }
        store.hold_changes(false);
        self.close();
        Ok(())
    }

    /// Removes all records.
    fn take(&self) -> Result<Vec<Shuffled>> {
        let rows =
            self.open.read().unwrap_or_else(PoisonError::into_inner).as_ref().map_or(0, |(rows, ..)| rows.keys());
        let mut records = Vec::new();
        for number in 0..rows {
            let missing = || Error::new(ErrorKind::Restore, format!("`{}` lacks row {number} of {rows}", self.name));
            let row = self.replace(number, None)?.ok_or_else(missing)?;
            records.extend(row.into_iter().map(|(key, value)| Shuffled { key, value }));
        }
        Ok(records)
    }
}

impl AnyOperator for Inbox {
    fn name(&self) -> &str {
        &self.name
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        match store.unopened_operators().iter().find(|stored| stored.name == self.name) {
            Some(stored) if stored.keys > 0 => self.open_rows(store),
            Some(_) => Ok(store.remove_operator(&self.name)?),
            None => Ok(()),
        }
    }

    fn close(&self) {
        *self.open.write().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

impl<'g> Graph<'g> {
    pub(crate) fn set_first_names(&self, names: &BTreeMap<String, String>) {
        self.with_parts(|parts| parts.first_names.clone_from(names));
    }

    /// Returns the name that a shuffle has in its topic and in checkpoints.
    pub(super) fn first_name(&self, shuffle: &str) -> String {
        self.with_parts(|parts| parts.first_names.get(shuffle).map_or(shuffle, String::as_str).to_owned())
    }

    /// Returns the records that a shuffle brings to this task.
    pub(super) fn add_shuffle(
        &self,
        name: &str,
        source: impl Source<Item = Shuffled>,
        route: fn(&Shuffled) -> Route,
    ) -> DStream<'g, Shuffled> {
        let inbox =
            Inbox { shuffle: name.to_owned(), route, name: format!("{name}{INHERITED}"), open: RwLock::default() };
        let (inbox, memo) = (Arc::new(inbox), self.next_memo());
        self.add_operator(inbox.clone());
        self.with_parts(|parts| parts.inboxes.push(inbox.clone()));
        let mut received = self.add_stream(name, source, super::Scope::Gathered);
        let (node, label, upstream) = (received.node(), received.label.clone(), received.as_upstream());
        let mut stream = DStream::new(self.clone(), label, upstream, move |run| {
            let (inherited, parent) = (run.once(memo, || inbox.take().map(Arc::new))?, node.rdd(run)?);
            Ok(if inherited.is_empty() {
                parent
            } else {
                Rdd::new(run.env.clone(), InheritedRdd { inherited, parent })
            })
        });
        stream.source = received.source.take();
        stream
    }
}

/// Puts the inherited records before the others, which keeps those of a key in order.
struct InheritedRdd {
    inherited: Arc<Vec<Shuffled>>,
    parent: Rdd<'static, Shuffled>,
}

impl Compute<Shuffled> for InheritedRdd {
    fn partitions(&self) -> usize {
        self.parent.op.partitions().max(1)
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.parent.op.dependencies()
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, Shuffled>) -> Result<()> {
        if partition == 0 {
            in_chunks(self.inherited.iter().cloned(), out)?;
        }
        if partition < self.parent.op.partitions() { self.parent.op.compute(partition, task, out) } else { Ok(()) }
    }

    fn retryable(&self) -> bool {
        self.parent.op.retryable()
    }

    fn repeatable(&self) -> bool {
        self.parent.op.repeatable()
    }
}
