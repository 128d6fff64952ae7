//! A follower: a context that computes the committed plans of another process, without output. It is a replay that does not end.
//!
//! To take over, it fences and starts its sources. Its state stays in memory, so the time does not depend on the size of the state.

use std::ops::ControlFlow;
use std::time::Duration;

use super::recover::{fence_sinks, peek_sinks};
use super::{Driver, Flow};
use crate::engine::base::machine::{Event, Planned};
use crate::engine::stored::record::TaskRecord;
use crate::engine::task::role::{self, CAUGHT_UP_PLANS};
use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

impl Driver {
    /// Returns whether another process owns the task.
    pub(super) fn is_following(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.role.followed().is_some())
    }

    /// The second half of a follower's start. Disturbs no process.
    pub(super) fn start_following(&mut self) -> Result<()> {
        let member = self.member.as_mut().filter(|_| !self.journal.is_changed(&self.settings));
        let member = member.ok_or_else(|| Error::configuration("the owner runs another program"))?;
        let snapshot = self.journal.manifest.batch;
        // Connects the sinks, so that a takeover need not.
        let starts = self.outputs.starts(&self.settings.application, &self.journal, &self.state.directory);
        peek_sinks(&self.outputs, &self.journal, Some(member), &self.settings, &starts)?;
        self.state.open(snapshot, &[])?;
        member.follow(snapshot, self.mailbox.reporter("reads the task log"))?;
        self.start_sources(Vec::new())?;
        self.machine.follow();
        self.begin_replay();
        Ok(())
    }

    /// Logs a record of the owner. `None` stands for the end of the task log.
    pub(super) fn followed(&mut self, record: Result<Option<TaskRecord>>) -> Result<()> {
        if !self.is_following() {
            return Ok(());
        }
        let Some(record) = record? else { return self.ask_role(role::Event::ReachedEnd) };
        if record.deployment != self.journal.manifest.deployment {
            return Ok(());
        }
        self.journal.add_run(record.run)?;
        let TaskRecord { plan: Some(plan), digest, committed, answers, .. } = record else { return Ok(()) };
        self.journal.adopt(&plan)?;
        self.journal.adopt_answers(&plan, &answers)?;
        let (batch, now) = (plan.last, self.clock.now());
        let left_ms = (batch.as_ms() + self.settings.interval_ms()).saturating_sub(self.clock.now_ms());
        let digest = (digest != 0 && batch > self.machine.computed && self.outputs.has_digest()).then_some(digest);
        self.ask_role(role::Event::Followed { batch, digest, committed, left: Duration::from_millis(left_ms), now })
    }

    /// Reports a computed batch to the role, which compares a follower's output with that of the owner.
    pub(super) fn check_followed(&mut self, batch: BatchTime) -> Result<()> {
        if self.is_following() && !self.outputs.has_digest() {
            return Ok(());
        }
        let Some(member) = &mut self.member else { return Ok(()) };
        member.handle(role::Event::Computed { batch, digest: member.program ^ self.outputs.digest() })
    }

    /// Passes the owner's progress to the machine after each step, and takes over when the role says so.
    pub(super) fn follow(&mut self) -> Flow {
        let Some(committed) = self.member.as_ref().and_then(|member| member.role.followed()) else {
            return Flow::Continue(());
        };
        self.new_plans().into_iter().try_for_each(|plan| self.handle(Event::Planned { plan, waiting: false }))?;
        if committed > self.machine.committed {
            self.state.totals.committed(committed);
            self.handle(Event::Committed { batch: committed })?;
        }
        let (goal, has_other_owner) = (self.resources.control.goal(), self.resources.control.has_other_owner());
        let (behind, now) = (self.machine.uncomputed_plans(), self.clock.now());
        stop_on(self.ask_role(role::Event::Stepped { goal, has_other_owner, behind, now }))?;
        if self.is_following() {
            return Flow::Continue(());
        }
        let committed = stop_on(self.take_over().map_err(|error| self.blame(error)))?;
        self.state.totals.committed(committed);
        self.contacts.published = committed;
        self.handle(Event::TookOver { committed, plans: self.new_plans() })?;
        self.go_live();
        self.first_tick()
    }

    /// Returns the logged plans that the machine does not know.
    fn new_plans(&self) -> Vec<Planned> {
        self.journal.plans.planned().into_iter().filter(|plan| plan.last > self.machine.planned).collect()
    }

    /// Does what is left of a start, and returns C.
    fn take_over(&mut self) -> Result<BatchTime> {
        let since = self.clock.now();
        let starts = self.outputs.starts(&self.settings.application, &self.journal, &self.state.directory);
        let Driver { outputs, journal, member, settings, clock, .. } = self;
        let committed = fence_sinks(outputs, journal, member.as_mut(), settings, &starts, clock.clock.wall_ms())?;
        let fenced = self.clock.now() - since;
        if let Some(new) = self.outputs.sinks.iter().find(|sink| sink.keeps_cursors() && sink.cursor.is_none()) {
            // Its first cursor belongs to the checkpoint, which the state has left behind.
            return Err(Error::new(
                ErrorKind::Retry,
                format!("the last owner has never committed to sink `{}`", new.name),
            ));
        }
        self.outputs.check_digests(self.machine.computed, &self.journal.checkpoint(), false)?;
        let snapshot = self.journal.manifest.batch;
        self.continue_records(snapshot);
        self.introduce_sinks(snapshot)?;
        self.create_note(committed);
        if self.machine.uncomputed_plans() <= CAUGHT_UP_PLANS {
            // What is left of the replay is not worth an empty first batch.
            self.replayed();
        }
        self.start_sources(Vec::new())?;
        tracing::info!(task = self.settings.application, %committed, ?fenced, took = ?(self.clock.now() - since), "a follower has taken over");
        Ok(committed)
    }
}

/// Stops the context if there is an error.
fn stop_on<T>(outcome: Result<T>) -> ControlFlow<Option<Error>, T> {
    match outcome {
        Ok(value) => ControlFlow::Continue(value),
        Err(error) => ControlFlow::Break(Some(error)),
    }
}
