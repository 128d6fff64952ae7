//! Reads what a `read_committed` reader of a topic sees, from the beginning to the final end.
//!
//! A `read_committed` client alone cannot determine the end, because its end is the last stable offset, which an open
//! transaction holds back. So a `read_uncommitted` client queries the high watermark, and the reader waits until the
//! last stable offset has reached it. Control records take offsets too, so offsets never serve as record counts.

use std::ops::Range;
use std::time::{Duration, Instant};

use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers, Message};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::broker::wait_until;
use crate::broker::{Error, ErrorKind, Result};
use crate::record::Record;

/// Maximum time that [`read_committed`] waits without progress.
pub const READ_LIMIT: Duration = Duration::from_secs(60);
/// Time without an answer before a new client is used.
const CLIENT_LIMIT: Duration = Duration::from_secs(10);
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// Returns everything that a `read_committed` reader sees in a topic, by partition and offset, up to the end at the
/// time of the call.
///
/// # Errors
///
/// [`ErrorKind::Retry`] after [`READ_LIMIT`] without progress, because the broker is unavailable or a transaction stays
/// open. The message names the partition. [`ErrorKind::Failed`] if the topic does not exist.
pub fn read_committed(bootstrap_servers: &str, topic: &str) -> Result<Vec<Record>> {
    read_committed_within(bootstrap_servers, topic, READ_LIMIT)
}

/// Like [`read_committed`], with a custom limit for the time without progress.
///
/// # Errors
///
/// Like [`read_committed`].
pub fn read_committed_within(bootstrap_servers: &str, topic: &str, limit: Duration) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    let ranges = stable_ranges(bootstrap_servers, topic, limit)?;
    read_ranges(bootstrap_servers, topic, &ranges, limit, |record| records.push(record))?;
    records.sort_by_key(|record| (record.partition, record.offset));
    Ok(records)
}

/// Returns what a `read_committed` reader currently sees of the last `offsets` offsets of each partition, regardless of
/// open transactions; `None` if the topic does not exist.
pub(crate) fn read_end(
    bootstrap_servers: &str,
    topic: &str,
    offsets: i64,
    limit: Duration,
) -> Result<Option<Vec<Record>>> {
    let committed = consumer(bootstrap_servers, "read_committed")?;
    let partitions = match partition_count(&committed, topic, limit) {
        Ok(partitions) => partitions,
        Err(error) if error.kind() == ErrorKind::Failed => return Ok(None),
        Err(error) => return Err(error),
    };
    let range = |partition| {
        let (start, end) = watermarks(&committed, topic, partition, limit)?;
        Ok(start.max(end - offsets)..end)
    };
    let ranges = (0..partitions).map(range).collect::<Result<Vec<_>>>()?;
    let mut records = Vec::new();
    read_ranges(bootstrap_servers, topic, &ranges, limit, |record| records.push(record))?;
    records.sort_by_key(|record| (record.partition, record.offset));
    Ok(Some(records))
}

/// Waits until all transactions below the current high watermarks are decided. Returns the offset ranges below them, by
/// partition.
pub(crate) fn stable_ranges(bootstrap_servers: &str, topic: &str, limit: Duration) -> Result<Vec<Range<i64>>> {
    let deadline = Instant::now() + limit;
    loop {
        match ranges_by_new_clients(bootstrap_servers, topic, limit.min(CLIENT_LIMIT), deadline) {
            // A client that was created while the broker was unavailable may keep outdated metadata, so create a new
            // one.
            Err(error) if error.kind() == ErrorKind::Retry && Instant::now() < deadline => {}
            found => return found,
        }
    }
}

/// Like [`stable_ranges`], with new clients, each limited to `limit`.
fn ranges_by_new_clients(
    bootstrap_servers: &str,
    topic: &str,
    limit: Duration,
    deadline: Instant,
) -> Result<Vec<Range<i64>>> {
    let uncommitted = consumer(bootstrap_servers, "read_uncommitted")?;
    let committed = consumer(bootstrap_servers, "read_committed")?;
    let mut ranges = Vec::new();
    for partition in 0..partition_count(&uncommitted, topic, limit)? {
        let (start, end) = watermarks(&uncommitted, topic, partition, limit)?;
        let mut stable = 0;
        let left = deadline.saturating_duration_since(Instant::now());
        let reached = wait_until(left, || {
            (_, stable) = watermarks(&committed, topic, partition, limit)?;
            Ok::<_, Error>(stable >= end)
        })?;
        if !reached {
            return Err(Error::new(
                ErrorKind::Retry,
                format!(
                    "partition {partition} of topic {topic} ends at offset {end}, but a transaction that is still open after \
                     {left:?} holds read_committed readers at {stable}"
                ),
            ));
        }
        ranges.push(start..end);
    }
    Ok(ranges)
}

/// Reads a range of every partition. All transactions below the ends must be decided.
pub(crate) fn read_ranges(
    bootstrap_servers: &str,
    topic: &str,
    ranges: &[Range<i64>],
    limit: Duration,
    mut take: impl FnMut(Record),
) -> Result<()> {
    let consumer = consumer(bootstrap_servers, "read_committed")?;
    // As numbers, because the client resolves `Beginning` only after half a second.
    assign(&consumer, topic, ranges.iter().map(|range| range.start))?;

    let mut done: Vec<bool> = ranges.iter().map(Range::is_empty).collect();
    let mut last_progress = Instant::now();
    let mut last_trouble = None;
    while done.contains(&false) {
        match consumer.poll(Duration::from_millis(100)) {
            None => {}
            // The last stable offset reached the end before this reader started, so the reported end of the partition
            // is final.
            Some(Err(KafkaError::PartitionEOF(partition))) => {
                last_progress = Instant::now();
                done[partition as usize] = true;
            }
            Some(Err(error)) => last_trouble = Some(bearable(error, topic)?),
            Some(Ok(message)) => {
                last_progress = Instant::now();
                let partition = message.partition() as usize;
                // Records after the end belong to the next call.
                if message.offset() < ranges[partition].end {
                    take(to_record(&message));
                }
                done[partition] |= message.offset() + 1 >= ranges[partition].end;
            }
        }
        if last_progress.elapsed() > limit {
            let partition = done.iter().position(|done| !done).unwrap_or_default();
            let why = format!("no record and no end of partition {partition} of topic {topic} for {limit:?}");
            let error = Error::new(ErrorKind::Retry, why);
            return Err(match last_trouble {
                Some(trouble) => error.because(trouble),
                None => error,
            });
        }
    }
    Ok(())
}

/// Creates a read-only consumer that joins no group.
pub(crate) fn consumer(bootstrap_servers: &str, isolation: &str) -> Result<BaseConsumer> {
    ClientConfig::new()
        .set("bootstrap.servers", bootstrap_servers)
        .set("group.id", "millpond-testkit") // required by the client; it neither joins nor commits
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("isolation.level", isolation)
        .set("auto.offset.reset", "error")
        .set("enable.partition.eof", "true")
        // By default, a reader that was too slow once pauses for a second.
        .set("fetch.queue.backoff.ms", "1")
        // The broker reports the end of a partition with an empty response, which it delays by this time.
        .set("fetch.wait.max.ms", "20")
        // Reconnect quickly after a broker restart.
        .set("reconnect.backoff.max.ms", "200")
        .set("topic.metadata.refresh.fast.interval.ms", "50")
        // Tests cause lost connections on purpose. They are reported as errors instead of being logged.
        .set_log_level(RDKafkaLogLevel::Emerg)
        .create()
        .map_err(|error| Error::new(ErrorKind::Configuration, "cannot make a Kafka consumer").because(error))
}

pub(crate) fn assign(consumer: &BaseConsumer, topic: &str, starts: impl Iterator<Item = i64>) -> Result<()> {
    let mut assignment = TopicPartitionList::new();
    let mut places = (0..).zip(starts);
    places
        .try_for_each(|(partition, start)| assignment.add_partition_offset(topic, partition, Offset::Offset(start)))
        .and_then(|()| consumer.assign(&assignment))
        .map_err(|error| Error::new(ErrorKind::Failed, format!("cannot read topic {topic}")).because(error))
}

/// Returns a transient error, such as an unavailable broker. Fails for a permanent one.
pub(crate) fn bearable(error: KafkaError, topic: &str) -> Result<KafkaError> {
    use rdkafka::types::RDKafkaErrorCode as Code;
    match error.rdkafka_error_code() {
        Some(
            Code::UnknownTopicOrPartition
            | Code::UnknownTopic
            | Code::UnknownPartition
            | Code::AutoOffsetReset
            | Code::OffsetOutOfRange
            | Code::TopicAuthorizationFailed
            | Code::Fatal,
        ) => Err(Error::new(ErrorKind::Failed, format!("cannot read topic {topic}")).because(error)),
        _ => Ok(error),
    }
}

pub(crate) fn to_record(message: &BorrowedMessage<'_>) -> Record {
    let headers = message.headers().map(|headers| {
        headers.iter().map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec))).collect()
    });
    Record {
        partition: message.partition(),
        offset: message.offset(),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers.unwrap_or_default(),
        timestamp_ms: message.timestamp().to_millis(),
    }
}

fn partition_count(consumer: &BaseConsumer, topic: &str, limit: Duration) -> Result<i32> {
    let metadata = || {
        let metadata = consumer.fetch_metadata(Some(topic), REQUEST_LIMIT)?;
        match metadata.topics().first().and_then(|found| found.error()).map(RDKafkaErrorCode::from) {
            // The topic exists, but a partition has no leader at this moment.
            Some(code @ RDKafkaErrorCode::LeaderNotAvailable) => Err(KafkaError::MetadataFetch(code)),
            _ => Ok(metadata),
        }
    };
    let metadata = retried(limit, metadata)
        .map_err(|error| Error::new(ErrorKind::Retry, format!("no metadata of topic {topic}")).because(error))?;
    match metadata.topics().first() {
        Some(found) if found.error().is_none() && !found.partitions().is_empty() => Ok(found.partitions().len() as i32),
        _ => Err(Error::new(ErrorKind::Failed, format!("there is no topic {topic}"))),
    }
}

/// Returns the first offset and the end of a partition. The end is the high watermark, or the last stable offset for a
/// `read_committed` consumer.
fn watermarks(consumer: &BaseConsumer, topic: &str, partition: i32, limit: Duration) -> Result<(i64, i64)> {
    let ask = || {
        consumer.fetch_watermarks(topic, partition, REQUEST_LIMIT).inspect_err(|_| {
            // The client may have cached outdated metadata of an unavailable broker, so refresh it.
            let _ = consumer.fetch_metadata(Some(topic), REQUEST_LIMIT);
        })
    };
    retried(limit, ask).map_err(|error| {
        Error::new(ErrorKind::Retry, format!("no end of partition {partition} of topic {topic}")).because(error)
    })
}

/// Retries requests until the time limit, because they fail immediately while a broker restarts.
fn retried<T>(limit: Duration, mut request: impl FnMut() -> Result<T, KafkaError>) -> Result<T, KafkaError> {
    let deadline = Instant::now() + limit;
    loop {
        match request() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(20)),
            result => return result,
        }
    }
}
