//! Tells the machine when there is no input, and when there is more than the batches have taken.

use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::{Duration, Instant};

use super::{Driver, Flow};
use crate::operators::program::Program;
use crate::protocol::machine::{Event, StopPace};
use crate::runtime::pacing::alarm::Alarm;
use crate::storage::plans;
use crate::threads::actor::Runtime;
use millpond_connector::error::Result;
use millpond_connector::log::{BatchLog, BatchPlan};
use millpond_connector::time::BatchTime;

/// Minimum time between the batches of a backlog, unless the interval is shorter.
const BACKLOG_GAP: Duration = Duration::from_millis(100);
/// The same in a program with requests, whose batches are short. Batch times are whole milliseconds.
const BRIEF_GAP: Duration = Duration::from_millis(1);
/// The end of a shorter silence is not logged.
const NOTABLE_SILENCE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Idleness {
    pub(super) may_sleep: bool,
    /// Of missed batches, only those for which an operator is due have to be computed.
    pub(super) may_skip: bool,
    pub(super) may_hurry: bool,
    has_schedules: bool,
    /// When an operator needs its next batch; 0 if that is unknown.
    pub(super) due_ms: u64,
    /// When to look for a backlog.
    look_at: Option<Instant>,
    /// A shared commit shows Kafka the offsets of its first batch, so another commit must follow.
    pub(super) owes_offsets: bool,
}

impl Idleness {
    /// The tasks of a cluster take turns with their backlogs, unless requests would have to wait for that.
    pub(super) fn of(parts: &Program, is_task: bool) -> Self {
        let batch_needs = &parts.graph.batch_needs;
        Idleness {
            may_sleep: !batch_needs.sees_empty,
            may_skip: !batch_needs.sees_empty && !is_task,
            may_hurry: !batch_needs.is_regular && (!is_task || !parts.calls.requests.is_empty()),
            has_schedules: !batch_needs.schedules.is_empty(),
            ..Idleness::default()
        }
    }

    /// Plans every batch. A test can still let a month pass at once.
    pub(super) fn regular(self) -> Self {
        Idleness { may_skip: self.may_skip, ..Idleness::default() }
    }

    pub(super) fn planned(&mut self, plan: &BatchPlan, is_brief: bool, now: Instant) {
        (self.look_at, self.owes_offsets) = (Some(now + if is_brief { BRIEF_GAP } else { BACKLOG_GAP }), false);
        if self.has_schedules && plan.records() > 0 {
            self.due_ms = 0;
        }
    }
}

/// The waker of a source that logs its records. After a crash they would go to the first batch without a plan, which is too early.
struct Silence {
    alarm: Arc<Alarm>,
    log: Arc<dyn BatchLog>,
    runtime: Runtime,
    planned: BatchTime,
    /// One moment on both clocks.
    since: (Instant, BatchTime),
}

impl Wake for Silence {
    fn wake(self: Arc<Self>) {
        self.alarm.ring();
        let now = self.since.1 + (self.runtime.now() - self.since.0);
        if now >= self.planned + NOTABLE_SILENCE {
            // The block that follows meets the same error.
            self.log.submit(plans::woken(now), Box::new(drop));
        }
    }
}

impl Driver {
    pub(super) fn quiet_until_ms(&self) -> u64 {
        let of_sinks =
            self.outputs.committer.idle_until().filter(|_| self.idleness.may_sleep && !self.idleness.owes_offsets);
        of_sinks.map_or(0, |time| time.as_ms().min(self.idleness.due_ms))
    }

    /// Notes a commit up to `batch`, before the machine does.
    pub(super) fn note_offsets(&mut self, batch: BatchTime) {
        let mut later = self.journal.plans.after(self.machine.committed).skip(1).flat_map(|plan| &plan.sources);
        self.idleness.owes_offsets = self.idleness.may_sleep
            && batch == self.machine.planned
            && later.any(|of| of.plan.records > 0 && self.journal.fingerprint.kind_of(&of.source) == Some("kafka"));
    }

    /// Notes when the operators are due. A replay does not count, because they resume their calls only after it.
    pub(super) fn note_due(&mut self, batch: BatchTime, due_ms: u64) {
        let is_live = batch > self.fixed_until() && batch >= self.journal.plans.answered();
        let may_change = self.idleness.has_schedules && self.machine.waiting_records() > 0;
        self.idleness.due_ms = if is_live && !may_change { due_ms } else { 0 };
    }

    /// Returns whether the batches up to this one can be left out. If so, the alarm rings when another one is needed.
    pub(super) fn is_idle(&mut self, until: BatchTime) -> Result<bool> {
        let is_needed = !self.machine.may_sleep(until)
            || !self.mailbox.alarm.set()
            || self.barriers.wait_beyond(self.machine.planned)
            || self.calls.open_calls().any(|calls| calls.answered > 0 || calls.needs_batch)
            || self.admin.has_orders()
            || self.inputs.catch_up.is_running() && !self.inputs.hurry_to_catch_up()
            || self.replay.holds_upkeep();
        if is_needed {
            return Ok(false);
        }
        let (alarm, log, runtime) = (self.mailbox.alarm.clone(), self.journal.log.clone(), self.clock.runtime.clone());
        let since = (self.clock.now(), BatchTime::from_ms(self.clock.now_ms()));
        let silence = Silence { alarm: alarm.clone(), log, runtime, planned: self.machine.planned, since };
        self.inputs.are_idle(until, &Waker::from(Arc::new(silence)), &Waker::from(alarm))
    }

    /// Returns whether the program and its sinks take batches between two multiples of the interval.
    pub(super) fn may_plan_between(&self) -> bool {
        self.idleness.may_hurry && self.outputs.committer.idle_until().is_some()
    }

    /// Returns whether the newest plan is computed, and old enough for a further one that the clock has not asked for.
    pub(super) fn has_rested(&self) -> bool {
        self.machine.computed == self.machine.planned && self.idleness.look_at.is_none_or(|at| at <= self.clock.now())
    }

    /// Returns when [`hurry`](Self::hurry) has something to do.
    pub(super) fn backlog_due(&self, now: Instant) -> Option<Instant> {
        let looks =
            self.machine.has_room() && !self.machine.is_held && self.inputs.may_be_behind() && self.may_plan_between();
        looks.then(|| self.idleness.look_at.unwrap_or(now))
    }

    /// Returns when a waiting request gets its batch: as soon as the clock has passed the last one.
    pub(super) fn request_due(&self) -> Option<Instant> {
        let is_next = self.inputs.have_waiting_request() && self.machine.has_room() && !self.machine.is_held;
        (is_next && !self.plan_waits()).then(|| self.clock.due(Some(self.machine.planned.as_ms() + 1)))?
    }

    /// Keeps a stop from running ahead of the clock with the batches that only the engine's limits make necessary.
    pub(super) fn stop_pace(&self) -> StopPace {
        let is_limited = || self.inputs.limit_a_stop() || self.calls.open_calls().any(|calls| calls.needs_batch);
        match self.clock.is_stopping() && !self.clock.is_manual && is_limited() {
            true if self.may_plan_between() => StopPace::Between,
            true if self.calls.goes_by_arrival => StopPace::WithClock,
            _ => StopPace::Ahead,
        }
    }

    /// Has an idle task commit a batch after an upload, because the checkpoint counts only when a record names it.
    fn name_upload(&mut self) -> Flow {
        let is_unnamed = self.member.as_ref().is_some_and(|member| member.role.owes_record());
        if is_unnamed && self.machine.is_asleep() {
            self.handle(Event::Woken(self.clock.now_ms()))?;
            self.machine.owe_heartbeat();
        }
        Flow::Continue(())
    }

    pub(super) fn hurry(&mut self) -> Flow {
        let may_hurry = self.inputs.requests.is_some() && self.may_plan_between();
        self.inputs.requests.iter_mut().for_each(|requests| requests.may_hurry = may_hurry);
        if self.inputs.hurry_to_catch_up() && self.inputs.look_at_round() {
            self.barriers.due = Some(self.clock.now());
        }
        self.name_upload()?;
        if self.request_due().is_some() {
            return self.handle(Event::Backlog(self.clock.now_ms()));
        }
        let now = self.clock.now();
        if self.backlog_due(now).is_none_or(|due| now < due) {
            return Flow::Continue(());
        }
        self.idleness.look_at = Some(now + BACKLOG_GAP);
        if self.inputs.are_behind() { self.handle(Event::Backlog(self.clock.now_ms())) } else { Flow::Continue(()) }
    }
}
