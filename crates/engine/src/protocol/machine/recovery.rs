//! What follows a failure, a recovery and a takeover.

use super::{Command, Failure, Machine, Phase};
use millpond_connector::time::BatchTime;

impl Machine {
    pub(super) fn failed(&mut self, failure: Failure, commands: &mut Vec<Command>) {
        match self.phase {
            Phase::Finished => return,
            // The recovery or the final checkpoint has failed too. A follower cannot recover, because that fences.
            Phase::Closing | Phase::RecoveringToClose | Phase::Following => {
                self.phase = Phase::Finished;
                return commands.push(Command::Finish { failed: true });
            }
            _ => {}
        }
        self.outage.failures = self.outage.failures.saturating_add(failure.is_outage.into());
        if failure.is_outage && self.schedule.waits && !failure.is_limited {
            return self.wait(commands);
        }
        self.attempts += failure.attempts;
        self.recoveries += 1;
        let for_good = failure.hopeless
            || failure.batch.is_some() && self.attempts >= self.schedule.max_attempts
            || self.recoveries > self.schedule.max_recoveries;
        let draining = self.is_stopping();
        let to_blame = failure.batch.is_some();
        self.phase = match (for_good, to_blame) {
            (false, _) => Phase::Recovering { draining },
            // The program is at fault, not the disk or the broker. Write a checkpoint at C, so that the corrected
            // program has nothing to replay.
            (true, true) => Phase::RecoveringToClose,
            (true, false) => {
                self.phase = Phase::Finished;
                return commands.push(Command::Finish { failed: true });
            }
        };
        commands.push(Command::Recover);
    }

    /// Moves C. Only a new batch resets the failure counts: without a cursor, each recovery commits the old ones again.
    pub(super) fn set_committed(&mut self, batch: BatchTime) {
        self.committed = batch;
        if batch > self.reached {
            (self.reached, self.attempts, self.recoveries, self.outage.failures) = (batch, 0, 0, 0);
        }
    }

    pub(super) fn recovered(&mut self, snapshot: BatchTime, committed: BatchTime) {
        self.phase = match self.phase {
            Phase::RecoveringToClose => Phase::Closing,
            Phase::Recovering { draining: true } => Phase::Draining { drained: false },
            _ => Phase::Live,
        };
        self.snapshot = snapshot;
        self.plans.retain(|plan| plan.last > snapshot);
        // C advances here if only the answer to a commit was lost.
        self.set_committed(committed);
        self.computed = snapshot;
        (self.computing, self.is_sealing) = (None, false);
        self.uncommitted.clear();
        self.committing = None;
        self.freezing = false;
        self.frozen = None;
        self.full = snapshot;
        (self.unsaved_ms, self.was_long) = (0, false);
        self.over_limit = false;
        self.stop.recovered();
    }
}
