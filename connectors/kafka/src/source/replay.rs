//! Replays planned ranges by seeking.
//!
//! A range ends one past its last record. The next offsets may belong to aborted records, which are never delivered. A
//! replay therefore ends with the record at `end - 1`, at the first record after the range, or at the end of the
//! partition. Records that are missing at its start or beyond the end of the partition were lost (H5). Those inside it were
//! compacted, which only matters if the batch is committed.
//!
//! One consumer serves all partitions. Each partition has its own queue, so that tasks can read in parallel.
//! Consecutive ranges of a partition need no seek, unless it was paused between them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::remedy::KEEP_RECORDS;
use millpond_connector::remedy::SKIP_LOSS;
use millpond_connector::source::server_waits::for_server;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::damage::is_damage;
use super::discovery::{Ends, ends};
use super::options::Options;
use super::queues::Key;
use crate::client::{Consumer, REQUEST_LIMIT, Reports, after, client_of, retry, serve, wait_for_cluster};
use crate::create::create;
use crate::error::failed;
use crate::messages::{MessageView, Messages};
use crate::native::{FetchQueue, Fetched, describe_topics};
use crate::position::{Position, TopicId, cluster_hash, partition_name};
use millpond_connector::source::DataLoss;

/// Time that a fetch waits at the end of a partition. A broker answers requests in order, so this delays all others.
pub(super) const REPLAY_WAIT_MS: u32 = 10;
/// How much of each partition is fetched ahead.
const QUEUE_BYTES: u64 = 8 << 20;
/// Maximum number of messages per fetch.
pub(super) const FETCH: usize = 4096;
/// Maximum wait for the first message of a fetch.
pub(super) const FETCH_WAIT: Duration = Duration::from_millis(100);
/// Maximum number of partitions that keep fetching ahead after their ranges are complete. librdkafka limits its queue
/// per partition.
pub(super) const FETCHED_AHEAD: usize = 8;
/// Maximum gap between two ranges, such as commit markers, that is read through without a seek.
const NEAR: i64 = 100;
/// Maximum time of a seek before the partition is reassigned instead.
pub(super) const SEEK_LIMIT: Duration = Duration::from_secs(5);

/// Receives a record.
pub(crate) type Visit<'a> = dyn FnMut(MessageView<'_>) -> Result<()> + 'a;

/// Replays planned ranges of one source.
pub(crate) struct Replayer {
    consumer: Arc<Consumer>,
    cluster: u64,
    options: Arc<Options>,
    topics: Mutex<HashMap<String, TopicId>>,
    partitions: Mutex<HashMap<Key, Arc<Mutex<Partition>>>>,
}

struct Partition {
    queue: FetchQueue,
    assigned: bool,
    paused: bool,
    /// The next offset in the queue; `None` after a failure.
    at: Option<i64>,
    /// Messages already fetched beyond the previous range.
    ahead: Option<Messages>,
    /// The latest end of the partition that was reached. Everything before it has been received.
    end_met: i64,
}

/// A planned range of one partition.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(crate) key: Key,
    pub(crate) position: Position,
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// Number of records in the plan. `None` if the program has specified the range.
    pub(crate) planned: Option<u64>,
    /// Number of records that each read must find. The first one sets it.
    pub(crate) records: OnceLock<u64>,
}

impl Wanted {
    pub(crate) fn new(key: Key, position: Position, start: i64, end: i64, records: u64) -> Self {
        Wanted { key, position, start, end, planned: Some(records), records: OnceLock::new() }
    }

    pub(crate) fn name(&self) -> String {
        partition_name(&self.key.0, self.key.1)
    }

    /// Returns the number of records that a read should find, if it is known.
    pub(super) fn expected(&self) -> Option<u64> {
        self.records.get().copied().or(self.planned)
    }

    /// Returns the number of records for a loss report, or of offsets if the record count is unknown.
    fn records_or_offsets(&self) -> u64 {
        self.expected().unwrap_or((self.end - self.start) as u64)
    }
}

impl Replayer {
    /// Connects to the cluster. `of` names the replayer in messages, for example ``replay of source `lines` ``.
    /// Gives up when `goes_on` returns false.
    pub(crate) fn new(
        options: Arc<Options>,
        of: String,
        group: &str,
        wait_ms: u32,
        goes_on: impl Fn() -> bool,
    ) -> Result<Self> {
        let reports = Reports::new(of);
        let mut config = options.client(group, QUEUE_BYTES, Duration::from_millis(1));
        config.set("fetch.wait.max.ms", wait_ms.to_string());
        let consumer = Arc::new(create(&config, reports)?);
        let serve = || serve(&consumer);
        let id = wait_for_cluster(client_of(&consumer), &options.brokers, options.broker_timeout, serve, goes_on)?;
        Ok(Replayer {
            consumer,
            cluster: cluster_hash(&id),
            options,
            topics: Mutex::default(),
            partitions: Mutex::default(),
        })
    }

    /// Begins to fetch a range, so that [`read`](Self::read) need not wait for it.
    pub(crate) fn prefetch(&self, wanted: &Wanted) -> Result<()> {
        if wanted.start == wanted.end || wanted.position.cluster != self.cluster {
            return Ok(());
        }
        self.check_topic(wanted)?;
        let partition = self.partition(wanted)?;
        let mut partition = partition.lock().unwrap_or_else(PoisonError::into_inner);
        if partition.at.is_none() && !partition.assigned {
            let first = self.seek(&mut partition, wanted)?;
            partition.at = first.filter(|first| *first == wanted.start);
        }
        Ok(())
    }

    /// Passes the records of a range to `each` in order. Returns their number.
    pub(super) fn read(&self, wanted: &Wanted, is_committed: bool, each: &mut Visit<'_>) -> Result<u64> {
        if wanted.start == wanted.end {
            return Ok(0);
        }
        if wanted.position.cluster != self.cluster {
            return Err(another_cluster(&wanted.name(), &self.options.brokers));
        }
        if let Err(error) = self.check_topic(wanted) {
            return self.accept(error).map(|()| 0);
        }
        let partition = self.partition(wanted)?;
        let mut partition = partition.lock().unwrap_or_else(PoisonError::into_inner);
        let goes_on = partition.at.take().is_some_and(|at| (at..=at + NEAR).contains(&wanted.start));
        let was_paused = partition.paused;
        self.pause(&mut partition, wanted, false)?;
        let mut low = wanted.start;
        if !goes_on {
            match self.seek(&mut partition, wanted)? {
                Some(first) => low = first,
                None => return Ok(0),
            }
        } else if was_paused {
            // Without a seek, librdkafka can take a second to notice that a partition is resumed.
            self.go_to(&mut partition, wanted, wanted.start)?;
        }
        let (found, reaches_end) = self.read_on(&mut partition, wanted, each)?;
        partition.at = Some(wanted.end);
        if self.partitions.lock().unwrap_or_else(PoisonError::into_inner).len() > FETCHED_AHEAD {
            self.pause(&mut partition, wanted, true)?;
        }
        let may_be_compacted = !is_committed && low <= wanted.start && reaches_end;
        let planned = wanted.planned.filter(|planned| *planned < found || !may_be_compacted);
        let records = *wanted.records.get_or_init(|| planned.unwrap_or(found));
        if found != records && self.options.lost == DataLoss::Stop {
            let Wanted { start, end, .. } = wanted;
            if low > *start {
                return Err(self.begins_late(wanted, low));
            }
            let missing = records.saturating_sub(found);
            return Err(Error::new(
                ErrorKind::Restore,
                format!(
                    "{}: {missing} of the {records} records that were planned between offsets {start} and {end} are \
                     missing ({found} found): they were deleted by compaction or retention, or the plan belongs to \
                     another topic. To continue without them, set {SKIP_LOSS} and \
                     accept_changed_program(); {}",
                    wanted.name(),
                    prevention(&self.options)
                ),
            ));
        }
        Ok(found)
    }
}

impl Replayer {
    /// Pauses or resumes fetching from a partition.
    fn pause(&self, partition: &mut Partition, wanted: &Wanted, pause: bool) -> Result<()> {
        if partition.paused == pause {
            return Ok(());
        }
        let mut list = TopicPartitionList::new();
        list.add_partition(&wanted.key.0, wanted.key.1);
        let paused = if pause { self.consumer.pause(&list) } else { self.consumer.resume(&list) };
        paused.map_err(|error| failed(format!("cannot pause or resume {}", wanted.name()), error))?;
        partition.paused = pause;
        if pause {
            // Messages fetched ahead are outdated now, and are freed when the queue is read.
            partition.ahead = None;
            partition.queue.fetch(2, Duration::ZERO, drop);
        }
        Ok(())
    }

    /// Applies the data loss policy to an error.
    fn accept(&self, error: Error) -> Result<()> {
        match self.options.lost {
            DataLoss::Skip if error.kind() == ErrorKind::Restore => {
                tracing::warn!("{error}");
                Ok(())
            }
            _ => Err(error),
        }
    }

    fn begins_late(&self, wanted: &Wanted, low: i64) -> Error {
        let (name, start) = (wanted.name(), wanted.start);
        let what = format!("{name} now begins at offset {low}, but a batch must be replayed from offset {start}");
        lost(&self.options, &what, (low.min(wanted.end) - start) as u64, "offsets")
    }

    pub(crate) fn consumer(&self) -> &Arc<Consumer> {
        &self.consumer
    }

    /// Returns the hash of the cluster id.
    pub(crate) fn cluster(&self) -> u64 {
        self.cluster
    }

    fn partition(&self, wanted: &Wanted) -> Result<Arc<Mutex<Partition>>> {
        let mut partitions = self.partitions.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(partition) = partitions.get(&wanted.key) {
            return Ok(Arc::clone(partition));
        }
        let (topic, number) = (&*wanted.key.0, wanted.key.1);
        let queue = FetchQueue::of_partition(Arc::clone(&self.consumer), topic, number)
            .map_err(|error| failed(format!("cannot read {}", wanted.name()), error))?;
        let partition = Partition { queue, assigned: false, paused: false, at: None, ahead: None, end_met: 0 };
        let partition = Arc::new(Mutex::new(partition));
        partitions.insert(wanted.key.clone(), Arc::clone(&partition));
        Ok(partition)
    }

    /// Checks that the topic was not recreated. The same offsets would then be different records.
    pub(super) fn check_topic(&self, wanted: &Wanted) -> Result<()> {
        let topic = &*wanted.key.0;
        let mut topics = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        let id = match topics.get(topic) {
            Some(id) => *id,
            None => {
                let names = [topic.to_owned()];
                let describe = |limit| describe_topics(client_of(&self.consumer), &names, limit);
                let found = retry(self.options.broker_timeout, describe, || serve(&self.consumer))
                    .map_err(|error| failed(format!("cannot describe topic {topic}"), error))?;
                let found = found.into_iter().find(|found| found.error.is_none());
                let id = found.map(|found| found.id).ok_or_else(|| {
                    let what = format!("topic {topic} is gone");
                    lost(&self.options, &what, wanted.records_or_offsets(), "records of a batch that must be replayed")
                })?;
                topics.insert(topic.to_owned(), id);
                id
            }
        };
        if wanted.position.topic_id.is_another(id) {
            let what = format!("topic {topic} was deleted and recreated");
            return Err(lost(
                &self.options,
                &what,
                wanted.records_or_offsets(),
                "records of a batch that must be replayed",
            ));
        }
        Ok(())
    }

    /// Moves the queue to the start of the range, or to the first offset of it that still exists, and returns that
    /// offset. Returns `None` if nothing is left and the program accepts the loss.
    fn seek(&self, partition: &mut Partition, wanted: &Wanted) -> Result<Option<i64>> {
        let limit = self.options.broker_timeout;
        let keys = std::slice::from_ref(&wanted.key);
        let mut found = ends(&self.consumer, keys, limit)?[0];
        // A broker that has just started may not know its last records yet.
        let patience = after(METADATA_LIMIT);
        while found.high < wanted.start && Instant::now() < patience {
            std::thread::sleep(Duration::from_millis(200));
            found = ends(&self.consumer, keys, limit)?[0];
        }
        if found.high < wanted.start {
            self.accept(out_of_reach(&self.options, wanted, found))?;
            return Ok(None);
        }
        // The deleted offsets may only have been markers. Reading compares the number of records with the plan.
        let is_counted = found.low < wanted.end && wanted.expected().is_some();
        if found.low > wanted.start && !is_counted {
            self.accept(self.begins_late(wanted, found.low))?;
            if found.low >= wanted.end {
                return Ok(None);
            }
        }
        let start = wanted.start.max(found.low);
        self.go_to(partition, wanted, start).map(|()| Some(start))
    }

    /// Makes the queue continue at `offset`.
    fn go_to(&self, partition: &mut Partition, wanted: &Wanted, offset: i64) -> Result<()> {
        (partition.ahead, partition.end_met) = (None, 0);
        let failed = |error: KafkaError| failed(format!("cannot go to offset {offset} of {}", wanted.name()), error);
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&wanted.key.0, wanted.key.1, Offset::Offset(offset)).map_err(failed)?;
        if partition.assigned {
            // librdkafka discards messages that were queued before the seek.
            if self.consumer.seek_partitions(list.clone(), SEEK_LIMIT).is_ok_and(|done| all_done(&done)) {
                return Ok(());
            }
            // A partition in an error state cannot seek. Reassigning it takes one or two seconds.
            self.consumer.incremental_unassign(&list).map_err(failed)?;
        }
        self.consumer.incremental_assign(&list).map_err(failed)?;
        partition.assigned = true;
        Ok(())
    }

    /// Returns the number of records, and whether the partition reaches the end of the range.
    fn read_on(&self, partition: &mut Partition, wanted: &Wanted, each: &mut Visit<'_>) -> Result<(u64, bool)> {
        let mut found = 0;
        let mut deadline = after(self.options.broker_timeout);
        let mut arrived: Vec<Fetched> = Vec::new();
        let mut met_end = false;
        loop {
            // The queue can hold ends that the partition has passed since. Only the last one is worth a request.
            let (mut complete, has_stalled) = (false, met_end && arrived.is_empty());
            met_end = false;
            let ahead = partition.ahead.take();
            let messages = ahead.into_iter().map(Ok).chain(arrived.drain(..).map(|fetched| match fetched {
                Fetched::Messages { messages, .. } => Ok(messages),
                Fetched::Event { code, offset, text, .. } => Err((code, offset, text)),
            }));
            for part in messages {
                match part {
                    Ok(mut messages) => {
                        deadline = after(self.options.broker_timeout);
                        let beyond = messages.split_off(messages.count_before(wanted.end));
                        let messages = messages.split_off(messages.count_before(wanted.start));
                        for message in messages.iter() {
                            each(message)?;
                            found += 1;
                        }
                        complete |= !beyond.is_empty() || messages.last_offset() == Some(wanted.end - 1);
                        match &mut partition.ahead {
                            _ if beyond.is_empty() => {}
                            Some(ahead) => ahead.append(beyond),
                            none => *none = Some(beyond),
                        }
                    }
                    Err((Code::PartitionEOF, offset, _)) => {
                        partition.end_met = offset;
                        met_end = true;
                    }
                    Err((code, _, text)) => self.bearable(wanted, code, &text)?,
                }
            }
            complete |= partition.end_met >= wanted.end;
            if complete || (has_stalled && self.has_ended(wanted)?) {
                return Ok((found, complete));
            }
            if Instant::now() >= deadline {
                let (limit, name) = (self.options.broker_timeout, wanted.name());
                let missing = wanted.records_or_offsets().saturating_sub(found);
                let what = format!("{name}: no response for {limit:?}, {missing} records of a batch are missing");
                return Err(Error::new(ErrorKind::Retry, what));
            }
            serve(&self.consumer);
            // Fetch little beyond the range: it would stay in memory until the partition's next range.
            let left = wanted.expected().map_or(FETCH as u64, |records| records.saturating_sub(found));
            let most = left.clamp(2, FETCH as u64) as usize;
            for_server(|| partition.queue.fetch(most, FETCH_WAIT, |fetched| arrived.push(fetched)));
        }
    }

    /// Whether the partition really has no more records, after an end before the end of the range.
    fn has_ended(&self, wanted: &Wanted) -> Result<bool> {
        let found = ends(&self.consumer, std::slice::from_ref(&wanted.key), self.options.broker_timeout)?[0];
        if found.high >= wanted.end {
            return Ok(false);
        }
        if self.options.lost == DataLoss::Skip {
            return Ok(true);
        }
        let what =
            format!("{} ends at offset {}, but a batch was planned up to {}", wanted.name(), found.high, wanted.end);
        Err(lost(&self.options, &what, (wanted.end - found.high.max(wanted.start)) as u64, "offsets"))
    }

    fn bearable(&self, wanted: &Wanted, code: Code, text: &str) -> Result<()> {
        match code {
            Code::AutoOffsetReset => {
                let found = ends(&self.consumer, std::slice::from_ref(&wanted.key), self.options.broker_timeout)?[0];
                let error = out_of_reach(&self.options, wanted, found);
                // The next attempt starts at the first remaining offset.
                Err(if self.options.lost == DataLoss::Stop {
                    error
                } else {
                    Error::new(ErrorKind::Retry, error.to_string())
                })
            }
            code if is_damage(code) => Err(Error::new(
                ErrorKind::Retry,
                format!(
                    "{}: records of a batch that must be replayed are corrupt on the broker ({text}). Restore the \
                     partition from another replica",
                    wanted.name()
                ),
            )),
            code if crate::error::kind_of(Some(code)) == ErrorKind::Configuration => Err(Error::new(
                ErrorKind::Configuration,
                format!("{} cannot be read: {text}{}", wanted.name(), crate::error::grant(Some(code), "Read")),
            )),
            _ => {
                tracing::warn!(partition = wanted.name(), "replay: {text}");
                Ok(())
            }
        }
    }
}

/// Returns how to prevent the next loss.
fn prevention(options: &Options) -> String {
    match options.is_in_cluster {
        true => "retention.ms of the topic must exceed the longest downtime".into(),
        false => format!("{KEEP_RECORDS} keeps a copy of what was received"),
    }
}

/// Error for a range that the broker has only partly or not at all.
fn out_of_reach(options: &Options, wanted: &Wanted, found: Ends) -> Error {
    let (name, Ends { low, high }, Wanted { start, end, .. }) = (wanted.name(), found, wanted);
    let what = format!("{name} now contains offsets {low} to {high}, but a batch was planned from {start} to {end}");
    let missing = if high < *start { end - start } else { (low.min(*end) - start).max(0) };
    lost(options, &what, missing as u64, "offsets")
}

fn all_done(list: &TopicPartitionList) -> bool {
    list.elements().iter().all(|element| element.error().is_ok())
}

/// Error for a range that is no longer available.
pub(crate) fn lost(options: &Options, what: &str, count: u64, of: &str) -> Error {
    Error::new(
        ErrorKind::Restore,
        format!(
            "{what}: {count} {of} are lost. Restore the topic, or accept the loss with {SKIP_LOSS}; {}. If their output \
             is committed, skipping them also needs accept_changed_program()",
            prevention(options)
        ),
    )
}

/// Error for an unknown number of lost records, after their topic was deleted.
pub(crate) fn lost_unseen(what: &str) -> Error {
    Error::new(ErrorKind::Restore, format!("{what}. Restore the topic, or accept the loss with {SKIP_LOSS}"))
}

/// Error for a cluster other than the one that the positions refer to.
pub(crate) fn another_cluster(partition: &str, brokers: &str) -> Error {
    Error::new(
        ErrorKind::Restore,
        format!(
            "{partition}: the Kafka cluster at {brokers} is not the one that was read before (its id differs): its \
             offsets refer to other records. Use the address of the old cluster, or start with a new directory"
        ),
    )
}

/// Time limit of requests that do not fetch records.
pub(crate) const METADATA_LIMIT: Duration = REQUEST_LIMIT;
