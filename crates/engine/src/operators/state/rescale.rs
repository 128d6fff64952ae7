//! What a task of a rescaled application inherits in rows that belong to a whole partition: schedules, watermarks and panes.
//!
//! Those of one old task are copied. If others have keys of the same partition, their rows are merged into them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use millpond_connector::cluster::{SHARDS, task_of_record_key, task_of_shard};
use millpond_connector::codec;
use millpond_connector::error::{Error, Result};
use millpond_state::{StateReader, StateStore, hash};
use serde::{Deserialize, Serialize};

use crate::compute::rdd::Value;
use crate::operators::state::time_rows::{Chunk, Row, RowKey, RunHeader, keys, push_key};
use crate::operators::state::{AnyOperator, PartitionKeys, Stateful, change_all, look_up_encoded};

/// The keys of one task, by its number and the number of tasks.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Share {
    All,
    ByShard(u32, u32),
    ByRecordKey(u32, u32),
}

impl Share {
    pub(crate) fn has(self, key: &[u8]) -> bool {
        match self {
            Share::All => true,
            Share::ByShard(number, count) => {
                task_of_shard(hash::shard_of(hash::key_hash(key), SHARDS) as u8, count) == number
            }
            Share::ByRecordKey(number, count) => {
                codec::decode::<String>(key).is_ok_and(|key| task_of_record_key(key.as_bytes(), count) == number)
            }
        }
    }
}

/// An old task.
pub(crate) struct Parent<'a> {
    pub(crate) share: Share,
    /// Its last batch, and the time from which it has counted slides.
    pub(crate) clock_ms: (u64, u64),
    /// `None` if its rows are the copied ones.
    pub(crate) reader: Option<&'a StateReader>,
}

pub(crate) struct Rescaled<'a> {
    pub(crate) store: &'a StateStore,
    pub(crate) share: Share,
    /// The batch after which the new task begins, and the time from which it counts slides.
    pub(crate) clock_ms: (u64, u64),
    /// The old application had several tasks.
    pub(crate) was_divided: bool,
    /// The shards and the parents of each partition.
    pub(crate) partitions: Vec<(Range<u16>, Vec<Parent<'a>>)>,
}

impl Rescaled<'_> {
    pub(crate) fn merges(&self) -> bool {
        self.partitions.iter().any(|(_, parents)| parents.len() > 1)
    }
}

/// Rows by their encoded keys.
pub(crate) type Rows<V> = Vec<(Vec<u8>, V)>;
pub(crate) type Divide<V> = Box<dyn Fn(&Stateful<V>, &Rescaled<'_>) -> Result<()> + Send + Sync>;
type Merge<'a, V> = &'a mut dyn FnMut(&PartitionKeys, Vec<(&Parent<'_>, Rows<V>)>) -> Result<Rows<V>>;

impl<V: Value> Stateful<V> {
    /// Replaces the rows of each partition, in order, by what `merge` makes of those of its parents.
    pub(crate) fn rebuild(&self, heritage: &Rescaled<'_>, merge: Merge<'_, V>) -> Result<()> {
        self.open(heritage.store)?;
        let (operator, salts) = (self.operator()?, Arc::default());
        self.close();
        for (partition, (shards, parents)) in heritage.partitions.iter().enumerate() {
            let (mut state, mut all, mut copied) = (operator.partition(partition), Vec::new(), Rows::new());
            state.visit_all(|row| {
                copied.extend(row.get().cloned().map(|value| (row.key().to_vec(), value)));
                Ok::<_, Error>(())
            })?;
            look_up_encoded(&mut state, copied.iter().map(|(key, _)| &key[..]))?
                .into_iter()
                .for_each(|slot| state.put(slot, None));
            for parent in parents {
                let mut rows = std::mem::take(&mut copied);
                if let Some(reader) = parent.reader.filter(|reader| reader.structures(&self.name).is_ok()) {
                    reader.scan_shards(&self.name, shards.clone(), |key, value| {
                        rows.push((key.to_vec(), value));
                        Ok::<_, Error>(true)
                    })?;
                }
                all.push((parent, rows));
            }
            let merged = merge(&PartitionKeys::of(&salts, partition, heritage.partitions.len()), all)?;
            let slots = look_up_encoded(&mut state, merged.iter().map(|(key, _)| &key[..]))?;
            slots.into_iter().zip(merged).for_each(|(slot, (_, value))| state.put(slot, Some(value)));
            state.commit_task()?;
        }
        Ok(())
    }

    /// Changes all inherited rows.
    pub(crate) fn change_inherited(&self, heritage: &Rescaled<'_>, change: &dyn Fn(&mut V)) -> Result<()> {
        self.open(heritage.store)?;
        let operator = self.operator()?;
        self.close();
        change_all(&operator, heritage.store, change)
    }
}

impl Stateful<Row> {
    /// Returns the table for a schedule.
    pub(crate) fn schedule(name: String, kind: &'static str) -> Arc<Self> {
        let table = Self::new::<(RowKey, u32)>(name.into(), kind);
        // Entries for the keys of other tasks have no effect.
        table.divide.get_or_init(|| {
            Box::new(|table, heritage| match heritage.merges() {
                true => table.rebuild(heritage, &mut |keys, parents| merge_schedules(keys, parents, heritage.share)),
                false => Ok(()),
            })
        });
        table
    }
}

fn merge_schedules(
    row_keys: &PartitionKeys,
    parents: Vec<(&Parent<'_>, Rows<Row>)>,
    share: Share,
) -> Result<Rows<Row>> {
    let (mut header, mut buckets) = (None::<RunHeader>, BTreeMap::<u64, (u64, Vec<Vec<u8>>)>::new());
    for (parent, mut rows) in parents {
        rows.sort_by(|one, other| one.0.cmp(&other.0));
        for (key, row) in rows {
            match (codec::decode::<(RowKey, u32)>(&key)?.0, row) {
                (_, Row::RunHeader(other)) => {
                    let first = header.get_or_insert_with(|| other.clone());
                    if (first.timeout_ms, first.bucket_ms) != (other.timeout_ms, other.bucket_ms) {
                        return Err(Error::configuration(
                            "the old tasks have different timeouts. Choose a multiple of their number",
                        ));
                    }
                    first.checked_ms = first.checked_ms.min(other.checked_ms);
                }
                (RowKey::Chunk { bucket, chunk: number, .. }, Row::Chunk(chunk)) => {
                    let ((earliest_ms, chunks), mut own) =
                        (buckets.entry(bucket).or_insert((u64::MAX, Vec::new())), Vec::new());
                    *earliest_ms = if number == 0 { chunk.earliest_ms.min(*earliest_ms) } else { *earliest_ms };
                    keys(&chunk.keys)
                        .filter(|key| share.has(key) && parent.share.has(key))
                        .for_each(|key| push_key(&mut own, key));
                    chunks.extend((!own.is_empty()).then_some(own));
                }
                (RowKey::RunHeader, Row::Chunk(_)) => {}
            }
        }
    }
    let generation = header.as_ref().map_or(0, |header| header.generation);
    let mut rows = Vec::from_iter(header.map(|header| (RowKey::RunHeader, Row::RunHeader(header))));
    for (bucket, (earliest_ms, chunks)) in buckets {
        let count = chunks.len() as u32;
        for (chunk, keys) in (0..).zip(chunks) {
            let more = if chunk == 0 { count - 1 } else { 0 };
            rows.push((RowKey::Chunk { generation, bucket, chunk }, Row::Chunk(Chunk { more, earliest_ms, keys })));
        }
    }
    rows.into_iter().map(|(key, row)| Ok((row_keys.key(&key)?.1, row))).collect()
}
