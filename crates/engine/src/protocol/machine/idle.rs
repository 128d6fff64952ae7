//! When the next batch is. Usually that is after one interval. Batches in which nothing would happen are left out, and a backlog
//! or a request gets further ones in between.

use super::{Command, Machine, Phase, Planned, Schedule};
use millpond_connector::time::BatchTime;

/// Maximum time between two batches. They show that the process and its log work.
const HEARTBEAT_MS: u64 = 30_000;
/// The same with a store. The alert for missing results fires after three minutes.
const PAID_HEARTBEAT_MS: u64 = 150_000;
/// Number of checkpoint intervals between checkpoints that have only such commits. The alert for old checkpoints allows ten.
const IDLE_CHECKPOINT_INTERVALS: u64 = 9;

#[derive(Clone, Copy, Default)]
pub(super) struct Idle {
    /// Between [`Event::Idle`](super::Event::Idle) and the next sign of input.
    sleeps: bool,
    /// No source has had input from the newest plan up to this time.
    silent_until_ms: u64,
    /// The next batch is a heartbeat, and is not left out.
    owes_heartbeat: bool,
    /// All plans after this one are heartbeats.
    heartbeats_after: Option<BatchTime>,
}

impl Machine {
    /// Returns the first time after `ms` on the grid of the current interval. Plans may be off that grid.
    fn grid_after(&self, ms: u64) -> BatchTime {
        let Schedule { zero, interval_ms, .. } = self.schedule;
        BatchTime::from_ms(zero.as_ms() + (ms.saturating_sub(zero.as_ms()) / interval_ms + 1) * interval_ms)
    }

    /// Returns the first batch of the next plan. None is left out while a batch is being computed, which may set a timer.
    pub(super) fn next_time(&self) -> BatchTime {
        let passed_ms = if self.computed == self.planned { self.idle.silent_until_ms } else { 0 };
        self.grid_after(passed_ms.min(self.quiet_until_ms.saturating_sub(1)).max(self.planned.as_ms()))
    }

    /// Returns the first batch that is needed without input: by the program, for a checkpoint, or as a heartbeat.
    fn alarm(&self) -> BatchTime {
        let Schedule { zero, interval_ms, checkpoint_interval_ms, checkpoint_lead_ms, .. } = self.schedule;
        let planned_ms = self.planned.as_ms();
        let checkpoint_ms =
            (self.checkpoint_number(self.full) + 1).saturating_mul(checkpoint_interval_ms).saturating_add(zero.as_ms())
                - checkpoint_lead_ms;
        let checkpoint_ms = Some(checkpoint_ms).filter(|ms| *ms > planned_ms && self.has_news()).unwrap_or(u64::MAX);
        let owed_ms = if self.idle.owes_heartbeat { self.idle.silent_until_ms } else { u64::MAX };
        let before_ms = checkpoint_ms.min(self.quiet_until_ms).saturating_sub(1).min(owed_ms);
        let heartbeat_ms = if self.schedule.pays_per_plan { PAID_HEARTBEAT_MS } else { HEARTBEAT_MS };
        self.grid_after(before_ms.clamp(planned_ms, planned_ms + heartbeat_ms.saturating_sub(interval_ms)))
    }

    /// Returns when to plan, or to ask the sources again.
    pub(super) fn due_time(&self) -> BatchTime {
        let after_silence = self.grid_after(self.idle.silent_until_ms.max(self.planned.as_ms()));
        if self.idle.sleeps { self.alarm() } else { self.alarm().min(after_silence) }
    }

    /// Returns whether batches are left out, and none is on its way.
    pub(crate) fn is_asleep(&self) -> bool {
        self.phase == Phase::Live && self.idle.sleeps && self.committed == self.planned
    }

    /// Brings the next heartbeat forward to the next batch time.
    pub(crate) fn owe_heartbeat(&mut self) {
        self.idle.owes_heartbeat = true;
    }

    pub(crate) fn has_news(&self) -> bool {
        self.idle.heartbeats_after.unwrap_or(self.planned) > self.full
    }

    fn checkpoint_number(&self, time: BatchTime) -> u64 {
        let Schedule { zero, checkpoint_interval_ms, checkpoint_lead_ms, .. } = self.schedule;
        time.as_ms().saturating_sub(zero.as_ms()).saturating_add(checkpoint_lead_ms) / checkpoint_interval_ms
    }

    pub(super) fn is_checkpoint_due(&self, batch: BatchTime) -> bool {
        let intervals = if self.has_news() { 1 } else { IDLE_CHECKPOINT_INTERVALS };
        self.checkpoint_number(batch) >= self.checkpoint_number(self.full) + intervals
    }

    /// Returns whether a [`Command::Plan`] may be answered with [`Event::Idle`](super::Event::Idle).
    pub(crate) fn may_sleep(&self, until: BatchTime) -> bool {
        self.phase == Phase::Live && self.is_on_grid(until) && until < self.alarm()
    }

    pub(crate) fn is_on_grid(&self, time: BatchTime) -> bool {
        self.grid_after(time.as_ms().saturating_sub(1)) == time
    }

    /// Returns for how long the sources were watched for a plan from this time on, unless that is one interval.
    pub(crate) fn elapsed_ms(&self, time: BatchTime) -> Option<u64> {
        let left_out_ms = time.as_ms().saturating_sub(self.grid_after(self.planned.as_ms()).as_ms());
        if self.is_on_grid(time) {
            (left_out_ms > 0).then_some(left_out_ms + self.schedule.interval_ms)
        } else {
            Some(0)
        }
    }

    /// Returns the number of batches after `committed` that are due.
    pub(crate) fn missed_batches(&self, committed: BatchTime, now_ms: u64) -> u64 {
        let first = self.plans_after(committed).next().map_or_else(|| self.due_time(), |plan| plan.first);
        now_ms.checked_sub(first.as_ms()).map_or(0, |late_ms| late_ms / self.schedule.interval_ms + 1)
    }

    /// Notes the time, and whether the sources are known to stay silent from now on.
    pub(super) fn pass_time(&mut self, now_ms: u64, sleeps: Option<bool>) {
        self.now_ms = self.now_ms.max(now_ms);
        if self.idle.sleeps || sleeps == Some(true) {
            self.idle.silent_until_ms = self.now_ms.min(self.alarm().as_ms() - 1);
        }
        self.idle.sleeps = sleeps.unwrap_or(self.idle.sleeps);
    }

    pub(super) fn add_plan(&mut self, plan: Planned) {
        let is_heartbeat = plan.records == 0
            && plan.last >= self.alarm()
            && plan.last.as_ms() < self.quiet_until_ms
            && self.idle.silent_until_ms > self.planned.as_ms();
        let heartbeats_after = is_heartbeat.then_some(self.idle.heartbeats_after.unwrap_or(self.planned));
        (self.idle, self.planned) = (Idle { heartbeats_after, ..Idle::default() }, plan.last);
        self.plans.push_back(plan);
    }

    pub(super) fn plan_what_is_due(&self, commands: &mut Vec<Command>) {
        if self.next_due_ms().is_some_and(|due_ms| due_ms <= self.now_ms) {
            let until = BatchTime::from_ms(self.grid_after(self.now_ms).as_ms() - self.schedule.interval_ms);
            commands.push(Command::Plan { time: self.next_time().min(until), until });
        }
    }

    /// Returns whether the compute thread waits for nothing but the clock.
    pub(crate) fn has_room(&self) -> bool {
        self.phase == Phase::Live && !self.idle.sleeps && self.computed == self.planned && self.uncommitted.len() <= 1
    }

    pub(super) fn plan_backlog(&self, commands: &mut Vec<Command>) {
        let time = BatchTime::from_ms(self.now_ms);
        if self.has_room() && self.planned < time && time < self.next_time() {
            commands.push(Command::Plan { time, until: time });
        }
    }
}
