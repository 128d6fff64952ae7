//! Reads the batches of a follower, which continue each other close to the ends of the partitions.
//!
//! All partitions share one queue, so a fetch never waits at the end of some while others have records. There are no other
//! requests, which would wait behind that fetch. What arrives early stays for the next batch.
//!
//! A range is used only if it has the planned number of records. Otherwise a [`Replayer`] reads it, and reports what is lost.

use std::collections::HashMap;
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::source::SourceStart;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::options::Options;
use super::prefetch::replay_of;
use super::queues::Key;
use super::replay::{FETCH, FETCH_WAIT, REPLAY_WAIT_MS, ReadRange, Replayer, SEEK_LIMIT, Visit, Wanted};
use crate::client::{REQUEST_LIMIT, after, serve};
use crate::error::failed;
use crate::messages::Messages;
use crate::native::{FetchQueue, Fetched};
use crate::position::{Next, TopicId};

/// Time that a fetch waits at the end of all partitions. A partition that is added or resumed waits for that fetch.
const FOLLOW_WAIT_MS: u32 = 200;
/// Partitions are paused when the records of later batches take more than the budget divided by this.
const AHEAD_DIVISOR: u64 = 4;
/// Memory of a message in librdkafka's queue, in addition to its key and value.
const MESSAGE_BYTES: u64 = 256;
/// Smallest and largest limit of that queue, in messages.
const QUEUED: (u64, u64) = (10_000, 200_000);
/// Length of the batches without records after which the client is closed.
const IDLE_LIMIT: Duration = Duration::from_secs(10);

/// The source of a follower.
pub(super) struct Follower {
    access: Arc<Access>,
    interval: Duration,
    /// Length of the batches since the last one with records.
    idle: Duration,
}

struct Access {
    options: Arc<Options>,
    name: String,
    group: String,
    ahead_bytes: u64,
    reader: Mutex<Option<Reader>>,
}

impl Access {
    fn connect(&self, options: Arc<Options>, wait_ms: u32) -> Result<Replayer> {
        Replayer::new(options, replay_of(&self.name), &self.group, wait_ms, || true)
    }

    fn replayer(&self) -> Result<Replayer> {
        self.connect(Arc::clone(&self.options), REPLAY_WAIT_MS)
    }

    /// Its queue is long, so that the client fetches the next batch while this one is computed.
    fn reader(&self) -> Result<Reader> {
        let (mut options, key) = (Options::clone(&self.options), "queued.min.messages");
        if options.settings.get(key).is_none() {
            options.settings.set(key.into(), (self.ahead_bytes / MESSAGE_BYTES).clamp(QUEUED.0, QUEUED.1).to_string());
        }
        self.connect(Arc::new(options), FOLLOW_WAIT_MS).map(Reader::new)
    }

    /// Returns the records that have arrived for each range.
    fn fetch(&self, ranges: &[Wanted]) -> Result<HashMap<Key, Arc<Messages>>> {
        let mut kept = self.reader.lock().unwrap_or_else(PoisonError::into_inner);
        let mut reader = kept.take().map_or_else(|| self.reader(), Ok)?;
        if let Err(error) = reader.fetch(ranges, self.ahead_bytes) {
            tracing::info!(source = self.name, %error, "a follower connects again");
            return Ok(HashMap::new());
        }
        let reader = kept.insert(reader);
        Ok(ranges.iter().filter_map(|wanted| Some((wanted.key.clone(), reader.take(wanted)?))).collect())
    }
}

impl Follower {
    pub(super) fn new(options: Arc<Options>, start: &SourceStart) -> Self {
        let (name, group) = (start.name.clone(), start.application.clone());
        let ahead_bytes = start.blocks.budget().limit_bytes() / AHEAD_DIVISOR;
        let access = Arc::new(Access { options, name, group, ahead_bytes, reader: Mutex::default() });
        Follower { access, interval: start.batch_interval, idle: Duration::ZERO }
    }

    /// Returns the reader of a batch. `ranges` has an empty one for each partition without records.
    pub(super) fn batch(&mut self, mut ranges: Vec<Wanted>) -> Arc<dyn ReadRange> {
        let has_records = |wanted: &Wanted| wanted.start < wanted.end;
        self.idle = if ranges.iter().any(has_records) { Duration::ZERO } else { self.idle + self.interval };
        let is_read = |wanted: &Wanted| wanted.position.kind == Next::Offset || wanted.position.is_at_end();
        ranges.retain(|wanted| has_records(wanted) || is_read(wanted));
        Arc::new(Batch { access: Arc::clone(&self.access), ranges, found: Mutex::default() })
    }

    /// Returns the client if it is idle, to be closed. The next batch with records connects again.
    pub(super) fn take_idle(&self) -> Option<Reader> {
        self.access.reader.try_lock().ok()?.take_if(|_| self.idle >= IDLE_LIMIT)
    }
}

/// The ranges of a plan. The first task that needs one fetches all.
struct Batch {
    access: Arc<Access>,
    ranges: Vec<Wanted>,
    found: Mutex<Found>,
}

#[derive(Default)]
struct Found {
    records: Option<HashMap<Key, Arc<Messages>>>,
    /// Reads the ranges that are incomplete.
    replayer: Option<Replayer>,
}

impl ReadRange for Batch {
    fn read(&self, wanted: &Wanted, each: &mut Visit<'_>) -> Result<u64> {
        let mut found = self.found.lock().unwrap_or_else(PoisonError::into_inner);
        let records = match &mut found.records {
            Some(records) => records,
            none => none.insert(self.access.fetch(&self.ranges)?),
        };
        let Some(messages) = records.get(&wanted.key).cloned() else {
            return match &mut found.replayer {
                Some(replayer) => replayer.read(wanted, each),
                none => none.insert(self.access.replayer()?).read(wanted, each),
            };
        };
        drop(found);
        messages.iter().try_for_each(each)?;
        Ok(messages.len() as u64)
    }
}

pub(super) struct Reader {
    client: Replayer,
    queue: FetchQueue,
    buffers: HashMap<Key, Buffer>,
}

/// What has arrived of a partition, and is in no earlier batch.
#[derive(Default)]
struct Buffer {
    topic_id: TopicId,
    messages: Messages,
    /// Everything before this offset has arrived.
    fetched: i64,
    /// End of the newest range.
    needed: i64,
    /// Size of the messages after that range.
    ahead_bytes: u64,
    is_paused: bool,
    /// Counts only once a batch waits for this partition.
    error: Option<String>,
}

impl Buffer {
    fn push(&mut self, mut messages: Messages) {
        let ahead = messages.split_off(messages.count_before(self.needed));
        self.ahead_bytes += ahead.packed_bytes();
        self.messages.append(messages);
        self.messages.append(ahead);
        self.fetched = self.fetched.max(self.messages.last_offset().map_or(0, |last| last + 1));
    }

    fn need(&mut self, end: i64) {
        let messages = std::mem::take(&mut self.messages);
        (self.needed, self.ahead_bytes) = (end, 0);
        self.push(messages);
    }
}

impl Reader {
    fn new(client: Replayer) -> Self {
        let queue = FetchQueue::new(Arc::clone(client.consumer()), sync_channel(0).0);
        Reader { client, queue, buffers: HashMap::new() }
    }

    /// Waits until all ranges have arrived. Keeps up to twice `ahead_bytes` beyond them.
    fn fetch(&mut self, ranges: &[Wanted], ahead_bytes: u64) -> Result<()> {
        let retry = |what: String| Err(Error::new(ErrorKind::Retry, what));
        let cannot = |error| failed("cannot assign, pause or resume partitions", error);
        for wanted in ranges.iter().filter(|wanted| wanted.start < wanted.end) {
            self.client.check_topic(wanted)?;
            let is_stale =
                |buffer: &Buffer| buffer.topic_id != wanted.position.topic_id || buffer.needed > wanted.start;
            if wanted.position.cluster != self.client.cluster() || self.buffers.get(&wanted.key).is_some_and(is_stale) {
                return retry(format!("{} does not continue the last batch", wanted.name()));
            }
        }
        self.assign(ranges).map_err(cannot)?;
        let mut deadline = after(REQUEST_LIMIT);
        loop {
            serve(self.client.consumer());
            self.pause_and_resume(ahead_bytes).map_err(cannot)?;
            let mut awaited = self.buffers.values().filter(|buffer| buffer.fetched < buffer.needed).peekable();
            if awaited.peek().is_none() {
                return Ok(());
            }
            if let Some(error) = awaited.find_map(|buffer| buffer.error.clone()) {
                return retry(error);
            }
            if Instant::now() >= deadline {
                return retry(format!("no record of the batch has arrived for {REQUEST_LIMIT:?}"));
            }
            let mut arrived = Vec::new();
            self.queue.fetch(FETCH, FETCH_WAIT, |fetched| arrived.push(fetched));
            for fetched in arrived {
                let (Fetched::Messages { topic, partition, .. } | Fetched::Event { topic, partition, .. }) = &fetched;
                let Some(buffer) = self.buffers.get_mut(&(topic.as_str().into(), *partition)) else { continue };
                if buffer.fetched < buffer.needed {
                    deadline = after(REQUEST_LIMIT);
                }
                match fetched {
                    Fetched::Messages { mut messages, .. } => {
                        buffer.push(messages.split_off(messages.count_before(buffer.fetched)));
                    }
                    Fetched::Event { code: Code::PartitionEOF, offset, .. } => {
                        buffer.fetched = buffer.fetched.max(offset)
                    }
                    Fetched::Event { text, .. } => buffer.error = Some(text),
                }
            }
        }
    }

    /// Notes what the batch needs, and begins to fetch new partitions.
    fn assign(&mut self, ranges: &[Wanted]) -> KafkaResult<()> {
        let mut new = TopicPartitionList::new();
        for Wanted { key, position, start, end, .. } in ranges {
            if !self.buffers.contains_key(key) {
                self.queue.forward(&key.0, key.1)?;
                new.add_partition_offset(&key.0, key.1, Offset::Offset(*start))?;
            }
            let empty = || Buffer { topic_id: position.topic_id, fetched: *start, ..Buffer::default() };
            let buffer = self.buffers.entry(key.clone()).or_insert_with(empty);
            if start < end {
                buffer.need(*end);
            }
        }
        if new.count() == 0 { Ok(()) } else { self.client.consumer().incremental_assign(&new) }
    }

    /// Above the limit, pauses the partitions that have more than their share of it, until half of their share is left.
    fn pause_and_resume(&mut self, limit_bytes: u64) -> KafkaResult<()> {
        let is_full = self.buffers.values().map(|buffer| buffer.ahead_bytes).sum::<u64>() > limit_bytes;
        let (share, consumer) = (limit_bytes / self.buffers.len().max(1) as u64, self.client.consumer());
        for (key, buffer) in &mut self.buffers {
            let pauses =
                if buffer.is_paused { buffer.ahead_bytes > share / 2 } else { is_full && buffer.ahead_bytes > share };
            if pauses == std::mem::replace(&mut buffer.is_paused, pauses) {
                continue;
            }
            let mut list = TopicPartitionList::new();
            list.add_partition_offset(&key.0, key.1, Offset::Offset(buffer.fetched))?;
            if pauses {
                consumer.pause(&list)?;
            } else {
                consumer.resume(&list)?;
                // Without a seek, librdkafka can take a second to notice.
                consumer.seek_partitions(list, SEEK_LIMIT)?;
            }
        }
        Ok(())
    }

    /// Returns the records of a range, if all are there.
    fn take(&mut self, wanted: &Wanted) -> Option<Arc<Messages>> {
        let kept = &mut self.buffers.get_mut(&wanted.key)?.messages;
        let mut messages = kept.split_off(kept.count_before(wanted.start));
        *kept = messages.split_off(messages.count_before(wanted.end));
        (wanted.records.get() == Some(&(messages.len() as u64))).then(|| Arc::new(messages))
    }
}
