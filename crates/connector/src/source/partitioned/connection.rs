//! Calls the author's log. Connects on demand, and again after an error.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::PartitionedLog;
use super::run::Buffer;
use super::survey::Survey;
use crate::Backoff;
use crate::error::{Error, ErrorKind, Result};
use crate::guard::{self, Place, UserCode};
use crate::source::server_waits::for_server;
use crate::source::{OwnedRecord, RecordDetails};
use crate::task::Task;

/// Opens a connection to the log.
pub(super) type Connect<L> = Arc<dyn Fn() -> Result<L> + Send + Sync>;

/// Maximum number of records per fetch.
const FETCH: usize = 2048;
/// Approximate maximum size of a fetch in bytes, judging by the records of the previous one.
const FETCH_BYTES: u64 = 4 << 20;
/// Assumed size of a record before the first fetch.
const FIRST_RECORD_BYTES: u64 = 64 << 10;
/// Wait after an error. It doubles with each further error in a row.
pub(super) const PAUSES: Backoff = Backoff(Duration::from_millis(100), Duration::from_secs(10));

pub(super) struct Connection<L> {
    connect: Connect<L>,
    log: Option<UserCode<L>>,
    /// Average size of the records of the last fetch.
    record_bytes: u64,
}

impl<L: PartitionedLog> Connection<L> {
    pub(super) fn new(connect: Connect<L>) -> Self {
        Connection { connect, log: None, record_bytes: FIRST_RECORD_BYTES }
    }

    /// Calls the log. After an error or a panic, the next call connects again.
    fn call<R>(&mut self, run: impl FnOnce(&mut L) -> Result<R>) -> Result<R> {
        let mut log = match self.log.take() {
            Some(log) => log,
            None => UserCode::new(guard::call(Place::PartitionedLog, || (self.connect)())??),
        };
        let result = log.call(Place::PartitionedLog, run)??;
        self.log = Some(log);
        Ok(result)
    }

    /// Returns the partitions of a task, or all, sorted.
    pub(super) fn partitions(&mut self, share: Option<&Task>) -> Result<Vec<Arc<str>>> {
        let mut names = self.call(L::partitions).map_err(|error| error.context("cannot list the partitions"))?;
        names.retain(|name| share.is_none_or(|task| task.has_name(name)));
        names.sort();
        names.dedup();
        Ok(names.into_iter().map(Arc::from).collect())
    }

    pub(super) fn survey(&mut self, share: Option<&Task>) -> Result<Survey<Arc<str>>> {
        self.partitions(share)?.into_iter().map(|name| self.ends(&name).map(|ends| (name, ends.end))).collect()
    }

    pub(super) fn ends(&mut self, partition: &str) -> Result<Range<i64>> {
        let ends = self.call(|log| log.ends(partition)).map_err(|error| error.context(partition))?;
        if ends.start < 0 || ends.end < ends.start {
            return Err(broken(format!("`ends` of partition {partition} returned {ends:?}")));
        }
        Ok(ends)
    }

    /// Fetches up to `max` records, and checks that their offsets are in order.
    pub(super) fn fetch(&mut self, partition: &str, from: i64, max: u64, wait: Duration) -> Result<Vec<OwnedRecord>> {
        let max = (FETCH_BYTES / self.record_bytes).min(max).clamp(1, FETCH as u64) as usize;
        let records =
            self.call(|log| log.fetch(partition, from, max, wait)).map_err(|error| error.context(partition))?;
        let mut next = from;
        for record in &records {
            if record.offset < next || record.offset == i64::MAX {
                return Err(broken(format!(
                    "`fetch` of partition {partition} returned offset {} where {next} or a later one was due",
                    record.offset
                )));
            }
            next = record.offset + 1;
        }
        if !records.is_empty() {
            self.record_bytes = (records.bytes() / records.len() as u64).max(1);
        }
        Ok(records)
    }
}

fn broken(what: String) -> Error {
    Error::new(ErrorKind::Program, format!("{what}. Correct the `PartitionedLog`"))
}

/// Runs `attempt` until it succeeds, with backoff after errors of kind [`ErrorKind::Retry`]. Returns the last error after
/// `limit`.
pub(super) fn retry<R>(
    limit: Duration,
    mut report: impl FnMut(Error),
    mut attempt: impl FnMut() -> Result<R>,
) -> Result<R> {
    let (since, mut failures) = (Instant::now(), 0);
    loop {
        match attempt() {
            Err(error) if error.kind() == ErrorKind::Retry => {
                let wait = PAUSES.next(&mut failures);
                if since.elapsed() + wait > limit {
                    return Err(error);
                }
                report(error);
                for_server(|| std::thread::sleep(wait));
            }
            outcome => return outcome,
        }
    }
}

/// Returns the memory that a record takes.
pub(super) fn record_bytes(record: &OwnedRecord) -> u64 {
    let of = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers: usize = record.headers.iter().map(|(name, value)| 48 + name.len() + of(value)).sum();
    (size_of::<OwnedRecord>() + record.topic.len() + of(&record.key) + of(&record.value) + headers) as u64
}

impl Buffer for Vec<OwnedRecord> {
    fn records(&self) -> usize {
        self.len()
    }

    fn bytes(&self) -> u64 {
        self.iter().map(record_bytes).sum()
    }

    fn last_offset(&self) -> Option<i64> {
        self.last().map(|record| record.offset)
    }

    fn timestamp_ms(&self, index: usize) -> Option<i64> {
        self.get(index)?.timestamp_ms
    }

    fn split_off(&mut self, count: usize) -> Self {
        Vec::split_off(self, count)
    }

    fn append(&mut self, mut next: Self) {
        Vec::append(self, &mut next);
    }
}

impl RecordDetails for OwnedRecord {
    fn timestamp_ms(&self) -> Option<i64> {
        self.timestamp_ms
    }

    fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
        self.headers.get(index).map(|(name, value)| (&**name, value.as_deref()))
    }
}
