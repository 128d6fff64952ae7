//! Topics whose partitions already have whole keys, so that a cluster needs no shuffle (CL15).
//!
//! If the number of partitions is a multiple of the number of tasks, the task of a key is its hash modulo the number of tasks. That
//! holds for every such topic at any time, so nothing has to be stored to check it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use millpond_connector::cluster::{Task, task_of_record_key};
use millpond_connector::source::lookup::Lookups;
use millpond_connector::source::{Decode, FormerPositions, RecordRef};
use millpond_connector::{BoxError, Error, Result};

use super::KafkaSource;
use super::discovery::Discovery;
use super::options::Options;
use super::scan::Scan;
use crate::native::TopicInfo;
use crate::position::{Position, decode_all};

/// How much of a topic a rescale reads to check its producers.
const SAMPLED_PARTITIONS: usize = 16;
const SAMPLED_OFFSETS: i64 = 16;

/// Pairs what another decoder returns with the record's key. [`KafkaSource::co_partitioned`] creates it.
#[derive(Debug)]
pub struct WithKey<D>(Arc<D>);

impl<D: Decode> Decode for WithKey<D> {
    type Item = (String, D::Item);

    fn decode(&self, record: &RecordRef<'_>) -> Result<Self::Item, BoxError> {
        Ok((record.key_text()?.to_owned(), self.0.decode(record)?))
    }

    fn lookups(&self) -> Lookups {
        self.0.lookups()
    }
}

impl<D: Decode> KafkaSource<D> {
    /// Returns pairs of each record's key, as text, and its decoded value. In a cluster, operators by key need no shuffle after it, and
    /// such sources can be joined. Call it after choosing the decoder.
    ///
    /// With several tasks, the number of partitions must be a multiple of the number of tasks, and producers must partition by murmur2,
    /// as the Java client and [`KafkaSink`](crate::KafkaSink) do. A record in the wrong task stops the pipeline, even with
    /// [`skip_malformed`](Self::skip_malformed), unless the program reads it from `split_malformed`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(graph: &Graph<'_>) {
    /// let payments = KafkaSource::subscribe("kafka:9092", ["cents-by-card"]).json::<u64>().co_partitioned();
    /// graph.source("payments", payments).fold_state("totals", 0, |total, cents| total + cents).print();
    /// # }
    /// ```
    pub fn co_partitioned(self) -> KafkaSource<WithKey<D>> {
        let decoder = WithKey(Arc::clone(&self.decoder));
        self.with_decoder(decoder).keyed_by_decoder()
    }
}

/// Methods of `KafkaSource` for extensions.
#[easy_ext::ext(KafkaSourceKeyed)]
impl<D: Decode> KafkaSource<D> {
    /// Like `co_partitioned`, for a decoder that returns the pairs itself.
    pub fn keyed_by_decoder(mut self) -> Self {
        self.options.is_co_partitioned = true;
        self
    }
}

/// The cause of an error that waiting does not resolve: partitions that cannot be divided evenly.
#[derive(Debug)]
pub(super) struct Uneven;

impl fmt::Display for Uneven {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("keys would reach other tasks than those with their state. Add partitions up to the next multiple")
    }
}

impl std::error::Error for Uneven {}

/// Refuses a topic whose keys would be in other tasks than those of other topics, or than before.
pub(super) fn check_topic(topic: &TopicInfo, task: &Task) -> Result<()> {
    if topic.error.is_some() { Ok(()) } else { check_count(&topic.name, topic.partitions.len(), task.count) }
}

/// The same for the topics that former tasks have read.
pub(super) fn check_former(former: FormerPositions<'_>, options: &Options, task: &Task) -> Result<()> {
    let (discovery, mut topics) = (Discovery::new(options)?, BTreeMap::<String, BTreeMap<i32, Position>>::new());
    for (_, positions) in former {
        for (topic, partition, position) in decode_all(positions)? {
            topics.entry(topic).or_default().insert(partition, position);
        }
    }
    // A key that was right for a multiple of the new tasks is right for them too.
    let is_proven = former.iter().all(|(old, _)| old.count.is_multiple_of(task.count));
    for (topic, positions) in topics.iter().filter(|(topic, _)| discovery.reads(topic, 0)) {
        check_count(topic, positions.len(), task.count).map_err(|error| {
            error.context("by the old application's last run, so run it again after adding partitions")
        })?;
        if !is_proven {
            check_partitioner(topic, positions, options, task)?;
        }
    }
    Ok(())
}

/// Refuses a topic if murmur2 cannot have placed the records that were read last, with any number of partitions that it has had.
fn check_partitioner(topic: &str, positions: &BTreeMap<i32, Position>, options: &Options, task: &Task) -> Result<()> {
    let used = positions.iter().rev().filter(|(_, position)| position.next > 0);
    let sample = BTreeMap::from_iter(
        used.take(SAMPLED_PARTITIONS).map(|(partition, at)| (*partition, at.next - SAMPLED_OFFSETS..at.next)),
    );
    let (scan, mut foreign) = (Scan { options, name: topic, group: &task.id(), goes_on: &|| true }, None);
    scan.read(topic, &|partition| sample.get(&partition).cloned(), &mut |record| {
        let (key, partition) = (record.key().unwrap_or_default(), record.partition().unsigned_abs());
        let fits = |count| task_of_record_key(key, count) == partition;
        if misplaced(record, task.count).is_some() && !(partition + 1..=positions.len() as u32).any(fits) {
            foreign = Some((partition, record.offset()));
        }
    })?;
    foreign.map_or(Ok(()), |(partition, offset)| {
        Err(Error::configuration(format!(
            "topic {topic}, partition {partition}, offset {offset}: its producer does not partition by murmur2, which co_partitioned() needs \
             with several tasks. Use a shuffle instead. Or correct the producer, for librdkafka with partitioner=murmur2_random, and let the \
             old application read {SAMPLED_OFFSETS} more records of each partition"
        )))
    })
}

fn check_count(name: &str, partitions: usize, tasks: u32) -> Result<()> {
    if partitions.is_multiple_of(tasks as usize) {
        return Ok(());
    }
    let what =
        format!("topic {name} has {partitions} partitions, and co_partitioned() needs a multiple of the {tasks} tasks");
    Err(Error::configuration(what).with_source(Uneven))
}

/// Returns why a record does not belong to the task that reads its partition, if so.
#[inline]
pub(super) fn misplaced(record: &RecordRef<'_>, tasks: u32) -> Option<String> {
    let owner = task_of_record_key(record.key()?, tasks);
    let partition = record.partition().unsigned_abs();
    // Usually each task has one partition, which saves the second division.
    (owner != partition && owner != partition % tasks).then(|| {
        format!(
            "its key belongs to task {owner}, which does not read this partition. Its producer does not partition by murmur2, or the \
             number of partitions was no multiple of {tasks} when it was written"
        )
    })
}
