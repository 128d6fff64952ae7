//! A follower: a context that applies the committed results of another process to its state. It calls no function of the program, and
//! opens neither operators nor sources.
//!
//! It takes over with an ordinary start, for which the state is open and few results are left.

use std::ops::ControlFlow;
use std::time::Duration;

use super::recover::peek_sinks;
use super::{Driver, Flow};
use crate::protocol::role;
use crate::runtime::mailbox::Followed;
use crate::storage::record::TaskRecord;
use crate::storage::results::Sealed;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

/// Results wait until they have this size, or for a checkpoint interval. They are sorted together, and a takeover applies the rest.
const WAITING_BYTES: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct Following {
    /// The results that have not arrived yet are after this position in the log. `None` if the context has never followed.
    log_end: Option<BlockId>,
    /// Of the results after S.
    bytes: u64,
}

impl Following {
    pub(super) fn has_begun(&self) -> bool {
        self.log_end.is_some()
    }
}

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
        self.state.open_store(snapshot)?;
        self.state.store()?.start_compaction()?;
        // The fetched plans lack their results, and arrive again with them.
        self.journal.withdraw(snapshot)?;
        self.journal.plans.withdrawn.clear();
        self.following.log_end = Some(self.journal.log.end());
        member.follow(&self.journal, self.mailbox.reporter("reads the task log"))?;
        self.machine.follow(snapshot, snapshot, snapshot);
        Ok(())
    }

    /// Logs a record of the owner. `None` stands for the end of the task log.
    pub(super) fn followed(&mut self, followed: Result<Option<Box<Followed>>>) -> Result<()> {
        if !self.is_following() {
            return Ok(());
        }
        let Some(followed) = followed? else { return self.ask_role(role::Event::ReachedEnd) };
        let Followed { record, result, log_end } = *followed;
        self.following.log_end = Some(log_end);
        if record.deployment != self.journal.manifest.deployment {
            return Ok(());
        }
        self.journal.add_run(record.run)?;
        let TaskRecord { plan: Some(plan), committed, .. } = record else { return Ok(()) };
        if self.journal.adopt(&plan)? {
            if plan.earlier.is_some() && result.is_none() {
                return Err(too_old());
            }
            self.following.bytes += result.as_ref().map_or(0, Sealed::bytes);
            result.into_iter().for_each(|result| self.journal.plans.set_result(plan.last, result));
        }
        let left_ms = (plan.last.as_ms() + self.settings.interval_ms()).saturating_sub(self.clock.now_ms());
        self.ask_role(role::Event::Followed { committed, left: Duration::from_millis(left_ms), now: self.clock.now() })
    }

    /// Applies results when enough of them wait, and takes over when the role says so. Called after each step.
    pub(super) fn follow(&mut self) -> Flow {
        let Some(committed) = self.member.as_ref().and_then(|member| member.role.followed()) else {
            return Flow::Continue(());
        };
        let (goal, has_other_owner) = (self.resources.control.goal(), self.resources.control.has_other_owner());
        stop_on(self.ask_role(role::Event::Stepped { goal, has_other_owner, now: self.clock.now() }))?;
        if self.is_following() {
            stop_on(self.save_followed(committed))?;
            self.machine.follow(self.journal.manifest.batch, committed, self.journal.planned());
            self.show();
            return Flow::Continue(());
        }
        let since = self.clock.now();
        stop_on(self.recover_from_outside(Vec::new()).map_err(|error| self.blame(error)))?;
        let (task, committed) = (&self.settings.application, self.machine.committed);
        tracing::info!(task, %committed, took = ?(self.clock.now() - since), "a follower has taken over");
        self.go_live();
        self.first_tick()
    }

    /// Publishes a checkpoint of a batch that all sinks have, if one is due. Later results keep their output for a takeover.
    fn save_followed(&mut self, committed: BatchTime) -> Result<()> {
        let waited_ms = committed.as_ms().saturating_sub(self.journal.manifest.batch.as_ms());
        let is_due = waited_ms >= self.settings.checkpoint_interval_ms() || committed >= self.erasure.due();
        if waited_ms == 0 || !is_due && self.following.bytes < WAITING_BYTES {
            return Ok(());
        }
        if self.with_results(committed)?.last() != Some(&committed) {
            return Err(too_old());
        }
        self.publish_results(self.manifest_after(committed, || self.following.log_end))?;
        self.following.bytes = self.journal.plans.results().map(|(_, result)| result.bytes()).sum();
        self.checkpointed(committed).map(|()| self.erase())
    }
}

fn too_old() -> Error {
    Error::new(
        ErrorKind::Retry,
        "the results of the task's owner do not lead on from the fetched state. It is fetched again",
    )
}

/// Stops the context if there is an error.
fn stop_on<T>(outcome: Result<T>) -> ControlFlow<Option<Error>, T> {
    match outcome {
        Ok(value) => ControlFlow::Continue(value),
        Err(error) => ControlFlow::Break(Some(error)),
    }
}
