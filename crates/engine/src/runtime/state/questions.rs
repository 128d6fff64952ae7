//! Questions about the state that wait for an answer. They are read between two batches, and answered once the batch before
//! them has committed, so that an answer never contains more than readers of the output can see.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::storage::lease::Lease;
use crate::threads::actor::Runtime;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::time::BatchTime;

/// Fraction of a batch interval that reading may take between two batches.
const SHARE: u32 = 20;
/// Time between two looks at served state that was not shown yet, or at a lease.
const SERVED_RETRY: Duration = Duration::from_millis(20);

/// A question about the state, without its types. If it is dropped, it is answered with an error.
pub(crate) trait Question: Send {
    /// Reads the values. Returns false if some cannot be read before the next write to the database.
    fn read(&mut self) -> Result<bool>;

    /// Returns whether the state is served, so that the running batch need not end.
    fn is_served(&self) -> bool;

    /// Reads the values of served state, and returns their batch if one is shown.
    fn read_served(&mut self) -> Result<Option<BatchTime>>;

    /// Answers with the values that were read, after the batch has committed, or with an error.
    fn answer(self: Box<Self>, outcome: Result<BatchTime>);

    /// Returns when it is too late for an answer.
    fn due(&self) -> Instant;

    /// Answers that it is too late.
    fn expire(self: Box<Self>);
}

/// Questions for the compute thread.
pub(crate) struct Reading {
    incarnation: u64,
    /// The batch after which they are read.
    batch: BatchTime,
    limit: Duration,
    waiting: VecDeque<Box<dyn Question>>,
    read: Vec<Box<dyn Question>>,
    is_blocked: bool,
}

impl Reading {
    /// Reads the values for as many questions as the limit allows, but at least one.
    pub(crate) fn run(mut self, runtime: &Runtime) -> Self {
        let until = runtime.now() + self.limit;
        while let Some(mut question) = self.waiting.pop_front() {
            match guard::call(Place::ReadState, || question.read()).and_then(|is_read| is_read) {
                Ok(true) => self.read.push(question),
                Ok(false) => {
                    self.waiting.push_front(question);
                    self.is_blocked = true;
                    break;
                }
                Err(error) => question.answer(Err(error)),
            }
            if runtime.now() >= until {
                break;
            }
        }
        self
    }
}

/// The questions that are not answered yet.
#[derive(Default)]
pub(crate) struct Questions {
    /// Set if another process can take over without stopping this one.
    lease: Option<Arc<Lease>>,
    /// Those that wait for its renewal.
    unleased: Vec<Box<dyn Question>>,
    waiting: VecDeque<Box<dyn Question>>,
    /// Those that were read, with the batch before them.
    read: Vec<(BatchTime, Box<dyn Question>)>,
    /// Some are with the compute thread.
    is_reading: bool,
    /// None can be read before the next write to the database.
    is_blocked: bool,
    /// No question is due before this time.
    next_due: Option<Instant>,
    /// When to try those of served state again.
    retry_at: Option<Instant>,
}

impl Questions {
    pub(crate) fn new(lease: Option<Arc<Lease>>) -> Self {
        Questions { lease, ..Questions::default() }
    }

    /// Takes the waiting questions, if they can be read now.
    pub(crate) fn begin_reading(&mut self, incarnation: u64, batch: BatchTime, interval: Duration) -> Option<Reading> {
        if self.waiting.is_empty() || self.is_reading || self.is_blocked {
            return None;
        }
        self.is_reading = true;
        let waiting = std::mem::take(&mut self.waiting);
        Some(Reading { incarnation, batch, limit: interval / SHARE, waiting, read: Vec::new(), is_blocked: false })
    }

    pub(crate) fn add(&mut self, question: Box<dyn Question>, now: Instant) {
        let is_leased = self.lease.as_ref().is_none_or(Lease::admits);
        self.retry_at = self.retry_at.or((question.is_served() || !is_leased).then_some(now));
        let due = question.due();
        self.next_due = Some(self.next_due.map_or(due, |next| next.min(due)));
        if is_leased { self.waiting.push_back(question) } else { self.unleased.push(question) }
    }

    /// Lets the questions go on or fail whose lease was asked for.
    fn look_at_lease(&mut self) {
        let Some(lease) = self.lease.as_ref().filter(|_| !self.unleased.is_empty()) else { return };
        if lease.admits() {
            self.waiting.extend(self.unleased.drain(..));
        } else if let Some(why) = lease.failure() {
            for question in self.unleased.drain(..) {
                end(|| question.answer(Err(Error::new(ErrorKind::Retry, why.clone()))));
            }
        }
    }

    /// Changed state has been written to the database.
    pub(crate) fn unblock(&mut self) {
        self.is_blocked = false;
    }

    /// Takes questions back from the compute thread.
    pub(crate) fn take_back(&mut self, reading: Reading, incarnation: u64) {
        self.is_reading = false;
        if reading.incarnation == incarnation {
            self.is_blocked = reading.is_blocked;
            self.read.extend(reading.read.into_iter().map(|question| (reading.batch, question)));
        } else {
            self.waiting.extend(reading.read);
        }
        // They have waited for longer than the others.
        reading.waiting.into_iter().rev().for_each(|question| self.waiting.push_front(question));
        self.next_due = self.all().map(|question| question.due()).min();
    }

    /// Reads everything again that is not answered, because the state was dropped.
    pub(crate) fn recover(&mut self) {
        self.is_blocked = false;
        self.waiting.extend(self.read.drain(..).map(|(_, question)| question));
    }

    fn all(&self) -> impl Iterator<Item = &dyn Question> {
        self.waiting
            .iter()
            .chain(&self.unleased)
            .chain(self.read.iter().map(|(_, question)| question))
            .map(|question| &**question)
    }

    /// Returns when to look for overdue questions, at the latest.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.next_due.into_iter().chain(self.retry_at).min().filter(|_| !self.is_empty())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.read.is_empty() && self.unleased.is_empty()
    }

    fn retry_served(&mut self, now: Instant) {
        self.look_at_lease();
        for mut question in std::mem::take(&mut self.waiting) {
            match guard::call(Place::ReadState, || question.read_served()).and_then(|batch| batch).transpose() {
                Some(outcome) => end(|| question.answer(outcome)),
                None => self.waiting.push_back(question),
            }
        }
        let is_needed = self.is_reading || !self.unleased.is_empty() || self.all().any(|question| question.is_served());
        self.retry_at = is_needed.then(|| now + SERVED_RETRY);
    }

    /// Answers those whose batch has committed, and those that are overdue.
    pub(crate) fn answer(&mut self, committed: BatchTime, now: Instant) {
        for (batch, question) in self.read.extract_if(.., |(batch, _)| *batch <= committed) {
            end(|| question.answer(Ok(batch)));
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_served(now);
        }
        if self.next_due.is_none_or(|next| next > now) {
            return;
        }
        let (mut due, mut left) = (Vec::new(), VecDeque::new());
        for question in std::mem::take(&mut self.waiting) {
            if question.due() <= now { due.push(question) } else { left.push_back(question) }
        }
        self.waiting = left;
        due.extend(self.unleased.extract_if(.., |question| question.due() <= now));
        due.extend(self.read.extract_if(.., |(_, question)| question.due() <= now).map(|(_, question)| question));
        self.next_due = self.all().map(|question| question.due()).min();
        for question in due {
            end(|| question.expire());
        }
    }
}

/// Ends a question. If its reader is gone, this drops values of the program, which may panic.
fn end(run: impl FnOnce()) {
    guard::call_or_log(Place::Drop, "an answer", run);
}
