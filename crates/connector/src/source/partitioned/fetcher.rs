//! The thread of a source. It fetches records within the memory budget, and looks for new, deleted and shortened
//! partitions.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::PartitionedLog;
use super::connection::{Connect, Connection, PAUSES, retry};
use super::position::InDoubt;
use super::queues::PartitionQueue;
use super::run::{Buffer, Lease, Run};
use super::shared;
use super::source::Options;
use crate::error::{Error, ErrorKind, Result};
use crate::log::Budget;
use crate::remedy::SKIP_LOSS;
use crate::source::server_waits::Background;
use crate::source::{DataLoss, OwnedRecord, SourceEvents};

pub(super) type Shared = shared::Shared<Arc<str>, Vec<OwnedRecord>, InDoubt>;

/// Maximum wait for new records, divided among the partitions.
const FETCH_WAIT: Duration = Duration::from_millis(50);
/// Pause while the memory budget is used up, and after a fetch that should have waited but did not.
const PAUSE: Duration = Duration::from_millis(1);
/// Minimum interval between reports of the same error.
const REPORT_EVERY: Duration = Duration::from_secs(30);

/// Everything that a source passes to its thread.
pub(super) struct Task {
    pub(super) options: Options,
    /// Number of lost records that were skipped.
    pub(super) lost: Arc<AtomicU64>,
    pub(super) shared: Arc<Shared>,
    pub(super) budget: Arc<Budget>,
    pub(super) events: SourceEvents,
    pub(super) calls: Arc<Background>,
    /// No batch was planned before, so the program chooses where to begin.
    pub(super) first_start: bool,
}

pub(super) struct Fetcher<L> {
    task: Task,
    connection: Connection<L>,
    partitions: Vec<Arc<str>>,
    /// Index of the partition to fetch next.
    turn: usize,
    /// Number of fetches without records since the last one with records.
    empty: usize,
    next_discovery: Instant,
    reported: Option<(String, Instant)>,
}

impl<L: PartitionedLog> Fetcher<L> {
    /// Connects, and checks or chooses the position of every partition.
    pub(super) fn connect(task: Task, connect: Connect<L>) -> Result<Self> {
        let (limit, events, connection) = (task.options.broker_timeout, task.events.clone(), Connection::new(connect));
        let mut fetcher = Fetcher {
            task,
            connection,
            partitions: Vec::new(),
            turn: 0,
            empty: 0,
            next_discovery: Instant::now(),
            reported: None,
        };
        retry(limit, |error| events.error(error), || fetcher.discover())?;
        Ok(fetcher)
    }

    /// Fetches until the source is stopped or an error occurs.
    pub(super) fn run(mut self) -> Result<()> {
        let (mut failures, calls) = (0, self.task.calls.clone());
        while self.task.shared.goes_on() {
            // Errors have their own report.
            match calls.call(|| Ok(self.step()))? {
                Ok(()) => failures = 0,
                Err(error) if error.kind() == ErrorKind::Retry => {
                    let mut queues = self.task.shared.queues();
                    queues.partitions.values_mut().for_each(|queue| queue.origin = InDoubt(true));
                    drop(queues);
                    self.report(error);
                    self.rest(PAUSES.next(&mut failures));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Fetches from the next partition.
    fn step(&mut self) -> Result<()> {
        if std::mem::take(&mut self.task.shared.queues().lacks_partitions) || Instant::now() >= self.next_discovery {
            self.discover()?;
        }
        if self.partitions.is_empty() || !self.task.budget.has_room() || self.task.shared.queues().are_ahead() {
            std::thread::park_timeout(PAUSE);
            return Ok(());
        }
        self.turn = (self.turn + 1) % self.partitions.len();
        let name = Arc::clone(&self.partitions[self.turn]);
        let is_idle = self.empty >= self.partitions.len();
        let since = Instant::now();
        let found = match self.next_offset(&name) {
            Some(from) => {
                let wait = if is_idle { FETCH_WAIT / self.partitions.len() as u32 } else { Duration::ZERO };
                let records = self.connection.fetch(&name, from, u64::MAX, wait)?;
                self.add(&name, from, records)?
            }
            None => false,
        };
        self.empty = if found { 0 } else { self.empty.saturating_add(1) };
        if is_idle && !found && since.elapsed() < PAUSE {
            std::thread::park_timeout(PAUSE);
        }
        Ok(())
    }

    /// Returns the offset to fetch; `None` if enough records of the partition are waiting.
    fn next_offset(&self, name: &Arc<str>) -> Option<i64> {
        let queues = self.task.shared.queues();
        let limit = queues.ahead_limit(&self.task.options.limits).unwrap_or(u64::MAX);
        queues
            .partitions
            .get(name)
            .filter(|queue| queue.waiting_records() <= queue.ahead_limit(limit))
            .map(|queue| queue.fetched)
    }

    /// Adds fetched records to the queue of their partition. Returns whether there were any.
    fn add(&mut self, name: &Arc<str>, from: i64, records: Vec<OwnedRecord>) -> Result<bool> {
        if records.first().is_some_and(|first| first.offset > from) {
            // The offsets in between never had records, or these were deleted before they were read.
            let ends = self.connection.ends(name)?;
            self.check_start(name, from, ends.start.min(records[0].offset))?;
        }
        let mut queues = self.task.shared.queues();
        // After a stop, nothing may remain in the budget.
        let Some(queue) = queues.partitions.get_mut(name).filter(|_| self.task.shared.goes_on()) else {
            return Ok(false);
        };
        queue.origin = InDoubt(false);
        let found = match records.last_offset() {
            Some(last) => {
                let (count, lease) = (records.len() as u64, Lease::new(&self.task.budget, records.bytes()));
                queue.push(Run { records: count, end: last + 1, block: None, memory: Some((records, lease)) });
                true
            }
            None => {
                queue.met_end(from);
                false
            }
        };
        drop(queues);
        self.task.shared.announce();
        Ok(found)
    }

    /// Finds new and deleted partitions, and checks that the log still has the next record of all others.
    fn discover(&mut self) -> Result<()> {
        let names = self.connection.partitions(self.task.options.share.as_ref())?;
        for name in &names {
            let ends = self.connection.ends(name)?;
            self.check(name, ends)?;
        }
        self.forget_deleted(&names)?;
        self.partitions = names;
        // Partitions found later did not exist at the first start.
        self.task.first_start = false;
        self.next_discovery = Instant::now() + self.task.options.discovery_interval;
        Ok(())
    }

    fn check(&mut self, name: &Arc<str>, ends: Range<i64>) -> Result<()> {
        let fetched = {
            let mut queues = self.task.shared.queues();
            let queue = queues.partitions.entry(Arc::clone(name)).or_insert_with(|| {
                let from_end = self.task.first_start && self.task.options.start_at_latest;
                let next = if from_end { ends.end } else { ends.start };
                PartitionQueue::new(next, next == ends.end, InDoubt(false))
            });
            (queue.high, queue.gone) = (ends.end, false);
            queue.fetched
        };
        if fetched <= ends.end {
            return self.check_start(name, fetched, ends.start);
        }
        let what = format!("partition {name} ends at offset {}, but was read up to {fetched}", ends.end);
        self.lose(&what, Some(fetched - ends.end))?;
        let mut queues = self.task.shared.queues();
        if let Some(queue) = queues.partitions.get_mut(name) {
            // Records that wait for a batch could not be replayed.
            *queue = PartitionQueue::new(queue.next.min(ends.end), false, InDoubt(false));
        }
        Ok(())
    }

    /// Checks that reading can continue at offset `from` of a partition that begins at `start`.
    fn check_start(&mut self, name: &Arc<str>, from: i64, start: i64) -> Result<()> {
        if from >= start {
            return Ok(());
        }
        let what = format!("partition {name} now begins at offset {start}, reading goes on at {from}");
        self.lose(&what, Some(start - from))?;
        if let Some(queue) = self.task.shared.queues().partitions.get_mut(name) {
            queue.jump(start);
        }
        Ok(())
    }

    fn forget_deleted(&mut self, listed: &[Arc<str>]) -> Result<()> {
        let deleted: Vec<(Arc<str>, bool, i64)> = {
            let queues = self.task.shared.queues();
            let deleted = queues.partitions.iter().filter(|(name, queue)| !queue.gone && !listed.contains(name));
            deleted.map(|(name, queue)| (Arc::clone(name), queue.is_read_whole(), queue.fetched)).collect()
        };
        for (name, is_read_whole, fetched) in deleted {
            if !is_read_whole {
                self.lose(&format!("partition {name} was deleted; it was read up to offset {fetched}"), None)?;
            }
            if let Some(queue) = self.task.shared.queues().partitions.get_mut(&name) {
                queue.gone = true;
            }
        }
        Ok(())
    }

    /// Applies the data loss policy.
    fn lose(&mut self, what: &str, offsets: Option<i64>) -> Result<()> {
        let count = offsets.map_or_else(String::new, |count| format!(": {count} offsets are lost"));
        let way_out = &format!("Restore the records, or accept the loss with {SKIP_LOSS}");
        let error = Error::new(ErrorKind::Restore, format!("{what}{count}. {way_out}"));
        match self.task.options.lost {
            DataLoss::Stop => Err(error),
            DataLoss::Skip => {
                // An unknown number of lost records is at least one.
                self.task.lost.fetch_add(offsets.map_or(1, i64::unsigned_abs), Ordering::Relaxed);
                self.task.events.error(error);
                Ok(())
            }
        }
    }

    /// Reports an error that does not stop the source. Limits how often the same error is reported.
    fn report(&mut self, error: Error) {
        let (text, now) = (error.to_string(), Instant::now());
        if self.reported.as_ref().is_some_and(|(last, at)| *last == text && now - *at < REPORT_EVERY) {
            return;
        }
        self.reported = Some((text, now));
        self.task.events.error(error);
    }

    /// Waits, at most until the source is stopped.
    fn rest(&self, wait: Duration) {
        let until = Instant::now() + wait;
        while self.task.shared.goes_on() && Instant::now() < until {
            std::thread::park_timeout(until - Instant::now().min(until));
        }
    }
}
