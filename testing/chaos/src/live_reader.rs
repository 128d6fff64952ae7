//! A `read_committed` reader that runs during a test and remembers what it saw, so that results which disappear or
//! change later are detected.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;

use crate::broker::{Error, ErrorKind, Result};
use crate::kafka_reader::{READ_LIMIT, assign, bearable, consumer, read_ranges, stable_ranges, to_record};
use crate::record::Record;

/// Reads a topic with `read_committed` on a separate thread, starting at its current end. Continues after restarts of
/// the broker.
///
/// ```no_run
/// # use millpond_chaos::LiveReader;
/// # use std::time::Duration;
/// let reader = LiveReader::start("127.0.0.1:9092", "counts")?;
/// // ... run and kill the pipeline ...
/// reader.wait_for(Duration::from_secs(30), |seen| seen.len() >= 1000)?;
/// println!("the last count is {:?}", reader.seen().last());
/// let reading = reader.finish()?;
/// assert!(reading.is_consistent(), "{reading}");
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct LiveReader {
    bootstrap_servers: String,
    topic: String,
    starts: Vec<i64>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    stop: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    seen: Vec<Record>,
    failed: Option<String>,
}

impl LiveReader {
    /// Starts reading. Sees all records that are committed after this call, and none written before it.
    ///
    /// # Errors
    ///
    /// Like [`read_committed`](crate::read_committed). Open transactions must end first.
    pub fn start(bootstrap_servers: &str, topic: &str) -> Result<Self> {
        let before = stable_ranges(bootstrap_servers, topic, READ_LIMIT)?;
        let starts: Vec<_> = before.iter().map(|range| range.end).collect();
        let consumer = consumer(bootstrap_servers, "read_committed")?;
        assign(&consumer, topic, starts.iter().copied())?;
        let shared = Arc::new(Shared::default());
        let thread = std::thread::Builder::new()
            .name(format!("live reader of {topic}"))
            .spawn({
                let (shared, topic) = (Arc::clone(&shared), topic.to_owned());
                move || read(&consumer, &topic, &shared)
            })
            .map_err(|error| Error::new(ErrorKind::Failed, "cannot start a thread").because(error))?;
        let (bootstrap_servers, topic) = (bootstrap_servers.to_owned(), topic.to_owned());
        Ok(LiveReader { bootstrap_servers, topic, starts, shared, thread: Some(thread) })
    }

    /// Returns all records seen so far, in the order in which they were seen.
    pub fn seen(&self) -> Vec<Record> {
        self.shared.lock().seen.clone()
    }

    /// Blocks until `condition` holds for the records seen. It is checked whenever new records arrive.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] at the time limit, with the last record seen. [`ErrorKind::Failed`] if reading has failed
    /// permanently.
    pub fn wait_for(&self, limit: Duration, mut condition: impl FnMut(&[Record]) -> bool) -> Result<()> {
        let deadline = Instant::now() + limit;
        let mut state = self.shared.lock();
        loop {
            if condition(&state.seen) {
                return Ok(());
            }
            if let Some(failure) = &state.failed {
                return Err(Error::new(ErrorKind::Failed, failure.clone()));
            }
            let Some(left) = deadline.checked_duration_since(Instant::now()) else {
                let (topic, count, last) = (&self.topic, state.seen.len(), state.seen.last());
                let why = format!(
                    "topic {topic}: condition not met after {limit:?} and {count} records; the last one is {last:?}"
                );
                return Err(Error::new(ErrorKind::Retry, why));
            };
            let waited = self.shared.changed.wait_timeout(state, left);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Reads the topic again from the beginning to its final end, waits until the live reader has reached it too, stops
    /// the live reader and compares the results.
    ///
    /// # Errors
    ///
    /// Like [`read_committed`](crate::read_committed). Differences are not errors, but part of the result.
    pub fn finish(mut self) -> Result<LiveReading> {
        let ranges = stable_ranges(&self.bootstrap_servers, &self.topic, READ_LIMIT)?;
        let mut from_beginning = Vec::new();
        read_ranges(&self.bootstrap_servers, &self.topic, &ranges, READ_LIMIT, |record| from_beginning.push(record))?;
        from_beginning.sort_by_key(|record| (record.partition, record.offset));

        let mut lasts = BTreeMap::new();
        for record in from_beginning.iter().filter(|record| self.is_after_start(record)) {
            lasts.insert(record.partition, record.offset);
        }
        let arrived = self.wait_for(READ_LIMIT, |seen| {
            for record in seen {
                if lasts.get(&record.partition).is_some_and(|last| record.offset >= *last) {
                    lasts.remove(&record.partition);
                }
            }
            lasts.is_empty()
        });
        match arrived {
            // The comparison shows records that never arrived.
            Err(error) if error.kind() != ErrorKind::Retry => return Err(error),
            _ => {}
        }
        self.stop();
        let live = std::mem::take(&mut self.shared.lock().seen);
        let after_start: Vec<_> = from_beginning.iter().filter(|record| self.is_after_start(record)).cloned().collect();
        let before_end = live
            .iter()
            .filter(|record| ranges.get(record.partition as usize).is_some_and(|range| record.offset < range.end));
        let differences = compare(before_end, &after_start);
        Ok(LiveReading { live, from_beginning, differences })
    }

    fn is_after_start(&self, record: &Record) -> bool {
        self.starts.get(record.partition as usize).is_none_or(|start| record.offset >= *start)
    }

    fn stop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // Only the Kafka client could have panicked. The records seen before still count.
            let _ = thread.join();
        }
    }
}

impl Drop for LiveReader {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read(consumer: &BaseConsumer, topic: &str, shared: &Shared) {
    while !shared.stop.load(Ordering::Relaxed) {
        match consumer.poll(Duration::from_millis(50)) {
            None | Some(Err(KafkaError::PartitionEOF(_))) => {}
            Some(Ok(message)) => {
                shared.lock().seen.push(to_record(&message));
                shared.changed.notify_all();
            }
            Some(Err(error)) => {
                if let Err(error) = bearable(error, topic) {
                    shared.lock().failed = Some(error.to_string());
                    shared.changed.notify_all();
                    return;
                }
            }
        }
    }
}

/// The records that a [`LiveReader`] saw, and those in the topic.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LiveReading {
    /// All records seen live, in the order in which they were seen.
    pub live: Vec<Record>,
    /// All records in the topic, by partition and offset, including those written before the live reader started.
    pub from_beginning: Vec<Record>,
    /// Differences between the two.
    pub differences: Vec<Difference>,
}

/// A difference between two readings of the same topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Difference {
    /// Seen live, but no longer there in the second reading.
    Vanished(Record),
    /// Found in the second reading, but not seen live.
    NotSeenLive(Record),
    /// The second reading found another record at the same offset.
    Changed {
        /// The record seen live.
        live: Record,
        /// The record found later.
        later: Record,
    },
    /// Delivered to the live reader after a record with the same or a later offset in its partition.
    OutOfOrder(Record),
}

impl LiveReading {
    /// Returns whether the live reader saw exactly what the topic contains.
    pub fn is_consistent(&self) -> bool {
        self.differences.is_empty()
    }
}

impl fmt::Display for LiveReading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (live, later, count) = (self.live.len(), self.from_beginning.len(), self.differences.len());
        write!(f, "{live} records seen live, {later} in the topic, {count} differences")?;
        for difference in self.differences.iter().take(10) {
            write!(f, "\n  {difference:?}")?;
        }
        if count > 10 { write!(f, "\n  ... and {} more", count - 10) } else { Ok(()) }
    }
}

fn compare<'a>(live: impl Iterator<Item = &'a Record>, later: &[Record]) -> Vec<Difference> {
    let place = |record: &Record| (record.partition, record.offset);
    let mut unseen: BTreeMap<_, _> = later.iter().map(|record| (place(record), record)).collect();
    let mut newest = BTreeMap::new();
    let mut differences = Vec::new();
    for record in live {
        let before = newest.insert(record.partition, record.offset);
        if before.is_some_and(|before| record.offset <= before) {
            differences.push(Difference::OutOfOrder(record.clone()));
            continue;
        }
        match unseen.remove(&place(record)) {
            Some(same) if same == record => {}
            Some(other) => differences.push(Difference::Changed { live: record.clone(), later: other.clone() }),
            None => differences.push(Difference::Vanished(record.clone())),
        }
    }
    differences.extend(unseen.into_values().map(|record| Difference::NotSeenLive(record.clone())));
    differences
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: i64, value: &str) -> Record {
        let (key, value) = (None, Some(value.into()));
        Record { partition: 0, offset, key, value, headers: Vec::new(), timestamp_ms: None }
    }

    #[test]
    fn equal_readings_do_not_differ() {
        let records = [record(0, "a"), record(2, "b")];
        assert_eq!(compare(records.iter(), &records), []);
    }

    #[test]
    fn a_record_that_vanished_is_told() {
        let live = [record(0, "a"), record(1, "b")];
        assert_eq!(compare(live.iter(), &[record(0, "a")]), [Difference::Vanished(record(1, "b"))]);
    }

    #[test]
    fn a_record_that_was_not_seen_live_is_told() {
        let later = [record(0, "a"), record(1, "b")];
        assert_eq!(compare([record(1, "b")].iter(), &later), [Difference::NotSeenLive(record(0, "a"))]);
    }

    #[test]
    fn a_record_that_changed_is_told() {
        let expected = Difference::Changed { live: record(0, "a"), later: record(0, "b") };
        assert_eq!(compare([record(0, "a")].iter(), &[record(0, "b")]), [expected]);
    }

    #[test]
    fn a_record_that_was_handed_out_twice_is_told() {
        let live = [record(0, "a"), record(0, "a")];
        assert_eq!(compare(live.iter(), &[record(0, "a")]), [Difference::OutOfOrder(record(0, "a"))]);
    }
}
