//! The futures that wait for a commit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

use crate::operators::state::Readable;
use crate::protocol::machine::Machine;
use crate::runtime::sources::Inputs;
use crate::threads::pending::Promise;

/// The end of the log when a barrier came, and its round for the topics.
type End = (BlockId, u64);

/// A request to be told of a commit.
pub(crate) struct Barrier {
    /// `None`: the batch that takes the last of the records that are logged now.
    pub(crate) batch: Option<BatchTime>,
    pub(crate) timeout: Duration,
    pub(crate) promise: Promise<BatchTime>,
    pub(crate) readable: Arc<[Readable]>,
}

#[derive(Default)]
pub(crate) struct Barriers {
    /// Each with the end of the log at its arrival, and its deadline.
    waiting: Vec<(Barrier, End, Option<Instant>)>,
    /// How many of them were looked at with this P and C.
    checked: (usize, BatchTime, BatchTime),
    pub(crate) due: Option<Instant>,
}

impl Barriers {
    pub(crate) fn add(&mut self, barrier: Barrier, end: End, now: Instant) {
        let deadline = now.checked_add(barrier.timeout);
        self.waiting.push((barrier, end, deadline));
    }

    /// Completes the futures whose batch has committed, or whose time is over.
    pub(crate) fn pass(&mut self, machine: &Machine, inputs: &Inputs, now: Instant) {
        let (mut first, planned, committed) = self.checked;
        if (planned, committed) != (machine.planned, machine.committed) || self.due.is_some_and(|due| due <= now) {
            (first, self.due) = (0, None);
        }
        let ended = self.waiting.extract_if(first.., |(barrier, (log_end, round), deadline)| {
            if barrier.batch.is_none()
                && inputs.catch_up.done >= *round
                && inputs.oldest_unplanned().is_none_or(|oldest| oldest >= *log_end)
            {
                barrier.batch = Some(machine.planned + inputs.catch_up.hold);
            }
            if let Some(batch) = barrier.batch.filter(|batch| *batch <= machine.committed) {
                barrier.readable.iter().for_each(|state| state.show_no_older_than(batch));
                barrier.promise.set(Ok(batch));
            } else if deadline.is_some_and(|deadline| deadline <= now) {
                let what = format!("waited {:?} for a commit. The records are still processed", barrier.timeout);
                barrier.promise.set(Err(Error::new(ErrorKind::Retry, what)));
            } else {
                self.due = self.due.into_iter().chain(*deadline).min();
                return !barrier.promise.is_awaited();
            }
            true
        });
        ended.for_each(drop);
        self.checked = (self.waiting.len(), machine.planned, machine.committed);
    }

    /// Returns whether a future waits for a later batch.
    pub(crate) fn wait_beyond(&self, planned: BatchTime) -> bool {
        self.waiting.iter().any(|(barrier, ..)| barrier.batch > Some(planned))
    }

    /// Passes on the error that has stopped the context.
    pub(crate) fn fail(&self, error: &Error) {
        self.waiting
            .iter()
            .for_each(|(barrier, ..)| barrier.promise.set(Err(Error::new(error.kind(), error.to_string()))));
    }
}
