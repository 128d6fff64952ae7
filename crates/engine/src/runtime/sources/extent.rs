//! Which batches the sources have records for.

use std::task::Waker;

use super::{Inputs, PlanLimits, UnloggedPlan};
use crate::graph::source::AnySource;
use crate::protocol::missed::Extent;
use crate::protocol::pacing::ramp::last_of;
use millpond_connector::error::{Error, Result};
use millpond_connector::source::{PlanRequest, Replay};
use millpond_connector::time::BatchTime;

impl Inputs {
    pub(super) fn extent(&mut self, time: BatchTime, until: BatchTime, limits: &PlanLimits<'_>) -> Result<Extent> {
        if until <= time {
            let too_early =
                self.sources.iter().map(|source| limits.elapsed_ms == Some(0) && !source.backlog().can_hurry).collect();
            return Ok(Extent { first: time, last: time, too_early });
        }
        let (mut due, mut arrivals) = (Vec::with_capacity(self.sources.len()), Vec::new());
        for (number, source) in self.sources.iter_mut().enumerate() {
            if self.holds.is_held(number) || self.is_full {
                due.push(Some(until));
                continue;
            }
            let max_records = limits.observer.max_records(number);
            let request =
                PlanRequest { time: until, interval: self.batch_interval, max_records, ..PlanRequest::default() };
            // With a rate limit, each missed batch takes its share of the pending records.
            let under_rate = max_records.is_some() && source.backlog().has_pending;
            let since = if under_rate { Ok(Some(time)) } else { source.pending_since(&request) };
            let follows = self.arrivals.is_some() && matches!(since, Ok(None));
            let arrival = if follows { source.follow_arrivals(until) } else { Ok(None) };
            let failed = |error: Error| error.context(format!("source `{}`", source.name()));
            let (since, arrival) = (since.map_err(failed)?, arrival.map_err(failed)?);
            arrivals.extend(arrival);
            // Tables must not be behind the records that have arrived. Other sources that know no time must not be ahead of them.
            let goes_along = follows && (arrival.is_some() || self.holds.of_rows.contains(&number));
            due.push((!goes_along).then(|| self.missed.due(time, until, since.map(|since| since.max(self.woken)))));
        }
        let interval_ms = self.missed.interval_ms;
        let arrived = self.missed.due(time, until, arrivals.into_iter().min().map(|since| since.max(self.woken)));
        let arrived = arrived.max(last_of(time, self.ramp.gaining_batches(interval_ms), interval_ms, until));
        let due = Vec::from_iter(due.into_iter().map(|due| due.unwrap_or(arrived)));
        // The changed state of all batches of a plan stays in memory until they are committed. If it might not fit, each
        // batch is planned separately.
        let limit = if limits.state_fits { self.ramp.missed_batches() } else { 1 };
        Ok(self.missed.extent(time, until, &due, limit))
    }

    /// Adds to a plan in how much time its input has arrived. `left_since` returns the arrival of the oldest record that is in no plan.
    pub(crate) fn note_span(&mut self, plan: &mut UnloggedPlan, mut left_since: impl FnMut(&AnySource) -> Option<u64>) {
        let interval_ms = self.missed.interval_ms;
        let (from_ms, to_ms) = (plan.extent.first.as_ms().saturating_sub(interval_ms), plan.extent.last.as_ms());
        let (before, mut span_ms) = (std::mem::take(&mut self.left_since), to_ms - from_ms);
        for (number, of) in &plan.sources {
            let left_ms = left_since(&self.sources[*number]);
            self.left_since.extend(left_ms.map(|ms| (*number, ms)));
            if let Some(since_ms) = before.get(number).filter(|_| of.plan.records > 0) {
                span_ms = span_ms.max(left_ms.unwrap_or(to_ms).saturating_sub(*since_ms));
            }
        }
        plan.span_ms = (span_ms >= 2 * interval_ms).then_some(span_ms);
    }

    /// Returns whether no source has anything for a batch. Those that log their records get the waker `of_logged`.
    pub(crate) fn are_idle(&mut self, time: BatchTime, of_logged: &Waker, of_others: &Waker) -> Result<bool> {
        if self.begun.is_some() || !self.have_positions() || !self.holds.are_loaded() {
            return Ok(false);
        }
        let request = PlanRequest { time, interval: self.batch_interval, ..PlanRequest::default() };
        for source in &mut self.sources {
            let waker = if source.replay() == Replay::FromLog { of_logged } else { of_others };
            let is_idle = self.at_work.during(source.name().clone(), || source.is_idle(&request, waker));
            if !is_idle.map_err(|error| error.context(format!("source `{}`, batch {time}", source.name())))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether it is worth asking [`are_behind`](Self::are_behind) before the next plan.
    pub(crate) fn may_be_behind(&self) -> bool {
        !self.is_idle && !self.has_rates && self.begun.is_none()
    }

    /// Returns whether a source has a backlog, and all others can be left out of its plan.
    pub(crate) fn are_behind(&self) -> bool {
        self.active(false).any(|(_, source)| source.backlog().is_behind)
            && self
                .sources
                .iter()
                .zip(&self.positions)
                .all(|(source, positions)| positions.is_some() || source.backlog().is_behind)
    }
}
