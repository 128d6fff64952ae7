//! How much the next plan may take from each source.

use super::{Inputs, PlanLimits, backlog_of};
use crate::graph::source::AnySource;
use crate::protocol::pacing::capacity::Capacity;
use crate::protocol::pacing::ramp::LEAST_RECORDS;
use crate::protocol::pacing::{self, Estimates};
use millpond_connector::source::{PlanRequest, Replay};
use millpond_connector::time::BatchTime;

impl Inputs {
    /// Returns whether a source waits for a table or for calls. At a stop, its records wait for the next start if it can keep them.
    pub(super) fn is_held(&self, source: usize, is_stopping: bool) -> bool {
        let has_backlog = || backlog_of(&self.sources[source]) > self.ramp.records(0).max(LEAST_RECORDS);
        let waits = self.holds.is_held(source)
            || self.is_full
            || self.drains && !self.catch_up.shuffles.contains(&source)
            || is_stopping && self.has_calls && has_backlog();
        waits && !(is_stopping && self.sources[source].replay() == Replay::None)
    }

    /// Returns the sources that the next plan can take records from, with their numbers.
    pub(super) fn active(&self, is_stopping: bool) -> impl Iterator<Item = (usize, &AnySource)> {
        self.sources.iter().enumerate().filter(move |(number, _)| !self.is_held(*number, is_stopping))
    }

    pub(super) fn request(&self, source: usize, time: BatchTime, limits: &PlanLimits<'_>) -> PlanRequest {
        let estimates = Estimates {
            ramp: self.ramp.records(limits.waiting_records),
            capacity: self.capacity(),
            brief: self.brief_limit(source),
            rate: limits.observer.max_records(source),
            has_rates: self.has_rates,
            feeds_table: self.holds.feeds_table(source),
            is_stopping: limits.is_stopping,
        };
        let max_records = pacing::limit(self.sources[source].replay(), estimates);
        PlanRequest { time, interval: self.batch_interval, max_records, ..PlanRequest::default() }
    }

    /// Returns how many records of a source the pipeline manages in a batch.
    pub(crate) fn capacity(&self) -> u64 {
        self.capacity.as_ref().map_or(u64::MAX, Capacity::records)
    }

    /// Returns whether the limits have kept records out of the last plan that a graceful stop must take.
    pub(crate) fn limit_a_stop(&self) -> bool {
        self.have_positions()
            && self.active(true).any(|(_, source)| source.backlog().is_behind && source.backlog().has_pending)
    }

    /// Returns whether records wait that would get the batches of their arrival.
    pub(crate) fn have_timed_arrivals(&self) -> bool {
        self.arrivals.is_some()
            && self.sources.iter().any(|source| source.replay() == Replay::FromLog && source.backlog().has_pending)
    }

    /// Returns whether a source has its records only in memory.
    pub(crate) fn can_lose_records(&self) -> bool {
        self.sources.iter().any(|source| source.replay() == Replay::None)
    }

    /// Lets receivers make blocks that fit into a batch.
    pub(super) fn announce_capacity(&self) {
        self.budgets.all.iter().filter(|_| !self.has_rates).for_each(|budget| budget.set_pace(self.capacity()));
    }
}
