//! Withdraws plans that nobody has seen committed. The next start plans their input again, in batches of the measured size.

use std::time::Duration;

use millpond_connector::error::Result;
use millpond_connector::log::{BatchPlan, SourcePlan};
use millpond_connector::remedy::COMMAND;
use millpond_connector::sink::Guarantee;
use millpond_connector::source::{BlockId, Plan, Replay};
use millpond_connector::time::BatchTime;

use super::{Driver, Flow};
use crate::protocol::machine::Event;
use crate::protocol::pacing::ramp::LARGEST_FIRST_PLAN;

/// Interval at which a late stop looks whether a batch still waits for a service.
const LOOK: Duration = Duration::from_millis(100);

impl Driver {
    /// Returns the newest plan that must stay. The sinks must have been fenced since a commit last failed.
    fn kept_until(&self, is_ordered: bool) -> BatchTime {
        let (plans, manifest) = (&self.journal.plans, &self.journal.manifest);
        let shows_early = |guarantee| match guarantee {
            Guarantee::Transactional => false,
            Guarantee::AtLeastOnce => !is_ordered,
            _ => true,
        };
        let is_seen_early = self.outputs.sinks.iter().any(|sink| shows_early(sink.guarantee));
        // The first plan of a source fixes where it begins, which may be the end that its input had then (H5).
        let new = self.inputs.sources.iter().filter(|source| {
            source.replay() == Replay::ByPosition
                && manifest.positions_of(source.name()).is_none()
                && !source.can_plan_again(&Plan::default(), true)
        });
        let first_plans =
            new.filter_map(|new| plans.iter().find(|plan| plan.sources.iter().any(|of| *of.source == **new.name())));
        let kept = first_plans
            .map(|plan| plan.last)
            .chain(self.admin.sought_after())
            .chain(is_seen_early.then_some(self.begun))
            .chain((!is_ordered).then_some(self.calls.published));
        let kept = kept.fold(self.fixed_until(), BatchTime::max).min(self.journal.planned());
        // Only the log may have the content of a file by now.
        let is_lost = |of: &SourcePlan| {
            self.inputs
                .sources
                .iter()
                .any(|source| **source.name() == *of.source && !source.can_plan_again(&of.plan, false))
        };
        plans
            .after(kept)
            .filter(|plan| !is_ordered && plan.sources.iter().any(is_lost))
            .last()
            .map_or(kept, |plan| plan.last)
    }

    /// Effects are made idempotent by their batch time, so a batch that they may have seen keeps its records.
    fn kept_at_stop(&self) -> BatchTime {
        self.kept_until(false).max(if self.calls.has_effects { self.begun } else { BatchTime::default() })
    }

    /// Tells the machine when a graceful stop has no time for further batches.
    pub(super) fn hurry_stop(&mut self) -> Flow {
        let now = self.clock.now();
        let is_late = self.clock.late_at.take_if(|at| *at <= now && self.machine.has_heard_of_stop()).is_some();
        if !is_late || self.inputs.can_lose_records() {
            return Flow::Continue(());
        }
        // That is no overload, and the stop should report it.
        if self.reporting.status.read().batch_awaits_service() {
            self.clock.late_at = Some(now + LOOK);
            return Flow::Continue(());
        }
        self.handle(Event::StopIsLate { kept: self.kept_at_stop() })
    }

    pub(super) fn withdraw(&mut self, after: BatchTime) -> Result<Event> {
        let after = after.max(self.kept_at_stop());
        let withdrawn = self.journal.withdraw(after)?;
        blocks_of(&withdrawn).for_each(|(block, _)| self.inputs.unplanned.add(block));
        self.member.iter_mut().for_each(|member| member.crash_loop.end(None));
        if self.inputs.have_unlogged() || withdrawn.iter().any(|plan| plan.records() > 0) {
            tracing::info!(batch = %after, "the stop leaves received records to the next start");
        }
        Ok(Event::Withdrawn { after })
    }

    /// Withdraws a batch that has stopped the context, if its input can be corrected. Returns what its error should advise.
    pub(super) fn withdraw_for_correction(&mut self, failed: BatchTime) -> Option<String> {
        if failed <= self.fixed_until() || !self.inputs.sources.iter().any(|source| source.backlog().awaits_correction)
        {
            return None;
        }
        let earlier = self.journal.plans.iter().map(|plan| plan.last).filter(|last| *last < failed);
        let after = earlier.last().unwrap_or(self.journal.manifest.batch);
        if self.kept_until(false) <= after && self.journal.withdraw(after).is_ok() {
            return Some("Nothing of this batch is committed. If you correct the file or the settings, the next start reads it anew".into());
        }
        (self.kept_until(true) <= after).then(|| {
            format!("After you correct the file, run `{COMMAND} replan {}`, so that it is read anew", self.place())
        })
    }

    /// Withdraws plans before the sources start, and adds their blocks to `unplanned`. Returns the outcome of the order.
    pub(super) fn replan(&mut self, unplanned: &mut Vec<(BlockId, String)>) -> Result<String> {
        let after = self.kept_until(true);
        Ok(format!("Withdrew {} plans after batch {after}", self.withdraw_at_start(after, unplanned)?))
    }

    /// Withdraws the plans that nobody can have seen, if a start would make them differently.
    pub(super) fn withdraw_unfit_plans(&mut self, unplanned: &mut Vec<(BlockId, String)>) -> Result<()> {
        let after = self.kept_until(false);
        if self.may_plan_again() && self.journal.plans.after(after).any(|plan| plan.earlier.is_some() || is_large(plan))
        {
            let plans = self.withdraw_at_start(after, unplanned)?;
            tracing::info!(plans, %after, "the input of uncommitted batches is planned again");
        }
        Ok(())
    }

    /// Only cursors show how far an earlier release has come, and effects are made idempotent by their batch time.
    pub(super) fn may_plan_again(&self) -> bool {
        self.has_cursors() && !self.calls.has_effects
    }

    /// Returns the number of withdrawn plans.
    fn withdraw_at_start(&mut self, after: BatchTime, unplanned: &mut Vec<(BlockId, String)>) -> Result<usize> {
        let withdrawn = self.journal.withdraw(after)?;
        self.begun = after;
        unplanned.extend(blocks_of(&withdrawn));
        unplanned.sort();
        self.inputs.continue_after(&self.journal.plans, &self.journal.manifest);
        Ok(withdrawn.len())
    }
}

/// Returns whether a plan has more records than the first one of a start, which finds no key in memory and should commit soon.
pub(super) fn is_large(plan: &BatchPlan) -> bool {
    plan.sources.iter().any(|of| of.plan.blocks.is_empty() && of.plan.records > LARGEST_FIRST_PLAN)
}

fn blocks_of(plans: &[BatchPlan]) -> impl Iterator<Item = (BlockId, String)> {
    let sources = plans.iter().flat_map(|plan| &plan.sources);
    sources.flat_map(|of| of.plan.blocks.iter().map(|block| (*block, of.source.clone())))
}
