//! The futures that wait for a commit.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

use crate::operators::output::trail::Trail;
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
    /// Each with the end of the log at its arrival, its deadline, and whether it waits for trailing sinks too.
    waiting: Vec<(Barrier, End, Option<Instant>, bool)>,
    /// How many of them were looked at with this P, this C, and this batch that the trailing sinks have too.
    checked: (usize, [BatchTime; 3]),
    pub(crate) trails: Vec<Arc<Trail>>,
    pub(crate) due: Option<Instant>,
}

impl Barriers {
    pub(crate) fn add(&mut self, barrier: Barrier, end: End, now: Instant) {
        let deadline = now.checked_add(barrier.timeout);
        let awaits_all = barrier.batch.is_none();
        self.waiting.push((barrier, end, deadline, awaits_all));
    }

    /// Completes the futures whose batch has committed, or whose time is over.
    pub(crate) fn pass(&mut self, machine: &Machine, inputs: &Inputs, now: Instant) {
        let delivered = self.trails.iter().map(|trail| trail.delivered_until()).fold(machine.committed, BatchTime::min);
        let ((mut first, before), cursors) = (self.checked, [machine.planned, machine.committed, delivered]);
        if before != cursors || self.due.is_some_and(|due| due <= now) {
            (first, self.due) = (0, None);
        }
        let ended = self.waiting.extract_if(first.., |(barrier, (log_end, round), deadline, awaits_all)| {
            if barrier.batch.is_none()
                && inputs.catch_up.done >= *round
                && inputs.oldest_unplanned().is_none_or(|oldest| oldest >= *log_end)
            {
                barrier.batch = Some(machine.planned + inputs.catch_up.hold);
            }
            let reached = if *awaits_all { delivered } else { machine.committed };
            if let Some(batch) = barrier.batch.filter(|batch| *batch <= reached) {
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
        self.checked = (self.waiting.len(), cursors);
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
