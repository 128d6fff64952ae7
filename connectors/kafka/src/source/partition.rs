//! One partition of a batch: decodes its records from any location, and applies the policy for malformed ones.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millpond_connector::log::BlockLog;
use millpond_connector::remedy::SPLIT_MALFORMED;
use millpond_connector::source::lookup::Answered;
use millpond_connector::source::partitioned::replayed::Replayed;
use millpond_connector::source::{
    BlockId, Chunks, Decode, FedRecord, MalformedRecord, OnMalformed, OwnedRecord, RecordDetails, RecordRef,
    SourceOutput, SourcePartition,
};
use millpond_connector::{Error, Result};

use super::content::{StoredRecord, decode_records, wrong_count};
use super::keyed::misplaced;
use super::metrics::KafkaSourceMetrics;
use super::queues::{DECODED_BYTES, Held, Key};
use super::replay::{Replayer, Wanted};
use crate::messages::MessageView;
use crate::position::partition_name;

/// Location of a partition's records.
pub(crate) enum Content {
    /// The batch takes no records from this partition.
    Empty,
    /// In memory, as fetched.
    Held(Held),
    /// In log blocks.
    Logged { log: BlockLog, blocks: Vec<BlockId> },
    /// On the broker.
    AtBroker { replayer: Arc<Replayer>, wanted: Wanted, replayed: Replayed },
    /// Fed by a test.
    Fed(Vec<FedRecord>),
}

pub(crate) struct Partition<D> {
    pub(crate) key: Key,
    pub(crate) records: u64,
    /// The partition had no further records when the batch was planned.
    pub(crate) is_at_end: bool,
    pub(crate) content: Content,
    /// The number of tasks, if each key must be in a partition of its own task.
    pub(crate) keyed_tasks: Option<u32>,
    pub(crate) decoder: Arc<D>,
    pub(crate) answers: Arc<[Answered]>,
    pub(crate) on_malformed: OnMalformed,
    pub(crate) metrics: Arc<KafkaSourceMetrics>,
}

impl<D: Decode> SourcePartition<D::Item> for Partition<D> {
    fn compute(&self, out: &mut dyn SourceOutput<D::Item>) -> Result<()> {
        let (topic, partition) = (&*self.key.0, self.key.1);
        let mut decoding = Decoding {
            topic,
            partition,
            keyed_tasks: self.keyed_tasks,
            wants_malformed: out.wants_malformed(),
            decoder: &*self.decoder,
            answers: &self.answers,
            chunks: Chunks::new(out, self.on_malformed),
        };
        match &self.content {
            Content::Empty => {}
            Content::Held(held) => {
                for (messages, _) in held.runs.iter().filter_map(|run| run.memory.as_ref()) {
                    for message in messages.iter() {
                        decoding.message(message)?;
                    }
                }
            }
            Content::Logged { log, blocks } => {
                let mut found = 0;
                for id in blocks {
                    let block = log.read(*id)?;
                    found += decode_records(&block.payload, |record| decoding.stored(record))?;
                }
                if found != self.records {
                    return Err(wrong_count(found, self.records).context(format!("{topic}/{partition}")));
                }
            }
            Content::AtBroker { replayer, wanted, replayed } => {
                let mut count = replayed.counter();
                let found = replayer.read(wanted, decoding.chunks.legacy().is_committed, &mut |message| {
                    count(message.content_bytes() + DECODED_BYTES);
                    decoding.message(message)
                })?;
                // Only with `DataLoss::Skip`.
                let missing = wanted.expected().map_or(0, |records| records.saturating_sub(found));
                if missing > 0 {
                    self.metrics.lost_offsets.fetch_add(missing, Ordering::Relaxed);
                    tracing::warn!("{topic}/{partition}: {missing} records of a planned batch are lost");
                }
            }
            Content::Fed(records) => {
                for (offset, record) in records.iter().enumerate() {
                    decoding.record(&RecordRef::fed(record, offset as i64))?;
                }
            }
        }
        self.metrics.skipped_records.fetch_add(decoding.chunks.skipped(), Ordering::Relaxed);
        decoding.chunks.finish().map(drop)
    }

    fn records(&self) -> u64 {
        self.records
    }

    fn input_partition(&self) -> String {
        match self.content {
            Content::Fed(_) => String::new(),
            _ => partition_name(&self.key.0, self.key.1),
        }
    }

    fn is_caught_up(&self) -> bool {
        self.is_at_end
    }
}

struct Decoding<'a, 'o, D: Decode> {
    topic: &'a str,
    partition: i32,
    keyed_tasks: Option<u32>,
    wants_malformed: bool,
    decoder: &'a D,
    answers: &'a [Answered],
    chunks: Chunks<'o, D::Item>,
}

impl<D: Decode> Decoding<'_, '_, D> {
    #[inline]
    fn message(&mut self, message: MessageView<'_>) -> Result<()> {
        let record = RecordRef::new(self.topic, self.partition, message.offset(), message.value());
        self.record(&record.with_key(message.key()).with_details(&message).with_answers(self.answers))
    }

    fn stored(&mut self, stored: &StoredRecord<'_>) -> Result<()> {
        let record = RecordRef::new(self.topic, self.partition, stored.offset, stored.value);
        self.record(&record.with_key(stored.key).with_details(stored).with_answers(self.answers))
    }

    #[inline]
    fn record(&mut self, record: &RecordRef<'_>) -> Result<()> {
        let origin =
            || format!("topic {}, partition {}, offset {}", record.topic(), record.partition(), record.offset());
        match self.keyed_tasks.and_then(|tasks| misplaced(record, tasks)) {
            None => self.chunks.decode(self.decoder, record, origin),
            Some(reason) if self.wants_malformed => self.chunks.reject(|| {
                let OwnedRecord { key, value, headers, .. } = record.to_owned();
                MalformedRecord { origin: origin(), reason, key, value, headers }
            }),
            // Skipping could drop most of a topic.
            Some(reason) => Err(Error::configuration(format!(
                "{}: {reason}. {SPLIT_MALFORMED}, or replace co_partitioned() with a shuffle",
                origin()
            ))),
        }
    }
}

impl RecordDetails for MessageView<'_> {
    fn timestamp_ms(&self) -> Option<i64> {
        MessageView::timestamp_ms(*self)
    }

    fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
        self.headers().nth(index)
    }
}

impl RecordDetails for StoredRecord<'_> {
    fn timestamp_ms(&self) -> Option<i64> {
        self.timestamp_ms
    }

    fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
        self.headers.get(index).map(|(name, value)| (&**name, value.as_deref()))
    }
}
