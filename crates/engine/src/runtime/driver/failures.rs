//! Turns errors into events for the machine, and into the reason for a stop.

use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::printable;
use millpond_connector::time::BatchTime;

use super::Driver;
use super::search::Suspect;
use crate::protocol::machine::{Event, Failure};
use crate::protocol::role;

impl Driver {
    /// Keeps the error for the report, and returns the failure event.
    pub(super) fn failed(&mut self, batch: Option<BatchTime>, attempts: u32, error: Error) -> Event {
        let hopeless = matches!(error.kind(), ErrorKind::Restore | ErrorKind::Stopped | ErrorKind::TakenOver)
            || error.kind() == ErrorKind::Configuration
            || error.kind() == ErrorKind::Restart && batch.is_none();
        let (is_outage, is_limited) = (error.kind() == ErrorKind::Retry, error.is_limited());
        if is_outage {
            self.reporting.away(&error, self.clock.now_ms());
            // A kill during the wait must not count against the batch.
            if let Some(member) = &mut self.member {
                member.crash_loop.end(None);
                member.crash_loop.interrupted();
            }
        }
        if error.kind() == ErrorKind::TakenOver || self.resources.control.has_other_owner() {
            tracing::info!(%error, "the task moves to another process");
        } else if is_outage && self.machine.outage_failures() > 3 {
            tracing::info!(error = %printable::lines(&error), "the outage goes on");
        } else {
            tracing::error!(error = %printable::lines(&error), hopeless, "a batch or a part of the context failed");
        }
        // An added sink commits during the replay.
        self.resources.control.lock().cannot_replay =
            self.machine.computed < self.outputs.replayed(self.machine.committed);
        self.reporting.failed(error);
        self.admin.failed = batch;
        Event::Failed(Failure { batch, attempts, hopeless, is_outage, is_limited })
    }

    pub(super) fn postpone(&mut self, batch: BatchTime, error: Error) -> Event {
        self.member.iter_mut().for_each(|member| member.crash_loop.end(None));
        self.reporting.postponed(batch, error, self.clock.now_ms());
        Event::Postponed { batch }
    }

    pub(super) fn sink_failed(&mut self, batch: BatchTime, error: Error) -> Event {
        if error.is_of_record() && batch > self.fixed_until() {
            let first = self
                .journal
                .plans
                .iter()
                .map(|plan| plan.last)
                .find(|last| *last > self.machine.committed)
                .unwrap_or(batch);
            // The record may be in any batch of a shared commit.
            let is_shared = first < batch && self.machine.singly_until < batch && self.may_leave_out(first);
            self.machine.singly_until = self.machine.singly_until.max(batch);
            if is_shared || self.suspects(Suspect { batch, is_refused: true }) {
                return self.postpone(first, error);
            }
            self.advise_to_skip(batch);
        }
        self.tell_role(role::Event::SinkFailed);
        self.failed(None, 0, error)
    }

    /// Returns the error to report when the machine has finished; `None` after a stop without problems.
    pub(super) fn reason_to_stop(&mut self, failed: bool) -> Option<Error> {
        let failure = self.reporting.take_failure().filter(|_| failed);
        let correction = self.admin.failed.filter(|_| failed).and_then(|batch| self.withdraw_for_correction(batch));
        let advice = correction.into_iter().chain(self.admin.advice.take());
        let failure = failure
            .map(|error| advice.fold(error, |error, advice| Error::new(error.kind(), format!("{error}.\n{advice}"))));
        let failure = failure.or_else(|| self.reporting.take_stop_failure());
        failure.or_else(|| self.mailbox.source_failure())
    }

    pub(super) fn stop_took_too_long(&mut self) -> Error {
        if let Some(error) = self.reporting.take_stop_failure() {
            return error;
        }
        let progress = self.machine.waiting_batches();
        let waiting = self.inputs.sources.iter().filter(|source| source.backlog().has_pending);
        let waiting: Vec<String> = waiting.map(|source| format!("`{}`", source.name())).collect();
        let sources = if waiting.is_empty() {
            String::new()
        } else {
            format!(", sources with records left: {}", waiting.join(", "))
        };
        let calls = String::from_iter(
            self.reporting.status.read().outages.keys().map(|name| format!(", the calls of `{name}` fail")),
        );
        let holdup = self.reporting.status.read().holdup();
        Error::new(
            ErrorKind::Stopped,
            format!(
                "the graceful stop took longer than {:?}: {progress} batches are planned and not committed{sources}{calls}{holdup}. Nothing is \
                 lost: the next start recovers",
                self.settings.graceful_stop_timeout()
            ),
        )
    }
}
