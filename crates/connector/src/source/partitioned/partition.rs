//! One partition of a batch: decodes its records, and applies the policy for malformed ones.

use std::sync::Arc;

use super::PartitionedLog;
use super::connection::record_bytes;
use super::queues::Held;
use super::ranges::PlannedRange;
use super::replay::Replayer;
use super::replayed::Replayed;
use crate::error::Result;
use crate::source::{Chunks, Decode, FedRecord, OnMalformed, OwnedRecord, RecordRef, SourceOutput, SourcePartition};

/// Location of a partition's records.
pub(super) enum Content<L> {
    /// The batch takes no records from this partition.
    Empty,
    /// In memory, as fetched.
    Held(Held<Vec<OwnedRecord>>),
    /// In the log.
    InLog(Arc<Replayer<L>>, PlannedRange, Replayed),
    /// Fed by a test.
    Fed(Vec<FedRecord>),
}

pub(super) struct Partition<L, D> {
    pub(super) name: Arc<str>,
    /// The partition had no further records when the batch was planned.
    pub(super) is_at_end: bool,
    pub(super) records: u64,
    pub(super) content: Content<L>,
    pub(super) decoder: Arc<D>,
    pub(super) on_malformed: OnMalformed,
}

impl<L: PartitionedLog, D: Decode> Partition<L, D> {
    #[inline]
    fn decode(&self, record: &OwnedRecord, chunks: &mut Chunks<'_, D::Item>) -> Result<()> {
        let topic = if record.topic.is_empty() { &*self.name } else { &*record.topic };
        let borrowed = RecordRef::new(topic, record.partition, record.offset, record.value.as_deref());
        let borrowed = borrowed.with_key(record.key.as_deref()).with_details(record);
        chunks.decode(&*self.decoder, &borrowed, || format!("partition {}, offset {}", self.name, record.offset))
    }
}

impl<L: PartitionedLog, D: Decode> SourcePartition<D::Item> for Partition<L, D> {
    fn compute(&self, out: &mut dyn SourceOutput<D::Item>) -> Result<()> {
        let mut chunks = Chunks::new(out, self.on_malformed);
        match &self.content {
            Content::Empty => {}
            Content::Held(held) => {
                for (records, _) in held.runs.iter().filter_map(|run| run.memory.as_ref()) {
                    for record in records {
                        self.decode(record, &mut chunks)?;
                    }
                }
            }
            Content::InLog(replayer, range, replayed) => {
                let mut count = replayed.counter();
                replayer.read(&self.name, range, |record| {
                    count(record_bytes(record));
                    self.decode(record, &mut chunks)
                })?;
            }
            Content::Fed(records) => {
                for (record, offset) in records.iter().zip(0..) {
                    let origin = || format!("record {offset} fed by the test");
                    chunks.decode(&*self.decoder, &RecordRef::fed(record, offset), origin)?;
                }
            }
        }
        chunks.finish().map(drop)
    }

    fn records(&self) -> u64 {
        self.records
    }

    fn input_partition(&self) -> String {
        match self.content {
            Content::Fed(_) => String::new(),
            _ => self.name.to_string(),
        }
    }

    fn is_caught_up(&self) -> bool {
        self.is_at_end
    }
}
