//! A function or a decoder has said "later". Its batch is computed again after a pause, as often as it takes.

use std::time::Duration;

use super::{Command, Failure, Machine, Phase};
use millpond_connector::time::BatchTime;

/// The first pause. It doubles until the batch succeeds.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Default)]
pub(super) struct Postponed {
    batch: BatchTime,
    pause: Duration,
    pub(super) is_resting: bool,
}

impl Postponed {
    /// Earlier batches are computed during the pause, so that their state can be read.
    pub(super) fn holds(&self, batch: BatchTime) -> bool {
        self.is_resting && batch >= self.batch
    }
}

impl Machine {
    pub(super) fn postpone(&mut self, batch: BatchTime, commands: &mut Vec<Command>) {
        let last = self.postponed;
        let pause = if batch <= last.batch { LONGEST_PAUSE.min(2 * last.pause) } else { FIRST_PAUSE };
        self.postponed = Postponed { batch, pause, is_resting: true };
        // The recovery undoes what the batch has done, and ends its transactions. It does not count against the limit.
        match self.phase {
            Phase::Live | Phase::Draining { .. } => {
                self.phase = Phase::Recovering { draining: self.phase != Phase::Live };
                commands.extend([Command::Recover, Command::Rest(pause)]);
            }
            _ => self.failed(Failure { batch: None, attempts: 0, hopeless: true }, commands),
        }
    }
}
