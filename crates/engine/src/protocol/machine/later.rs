//! Pauses. A function or a decoder has said "later", or a server or space on a disk is away. Both are tried again as often as it takes.

use std::time::Duration;

use super::{Command, Failure, Machine, Phase};
use millpond_connector::Backoff;
use millpond_connector::time::BatchTime;

/// The first pause. It doubles until the batch succeeds.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// The same for an outage.
const LONGEST_WAIT: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Default)]
pub(super) struct Postponed {
    batch: BatchTime,
    pause: Duration,
    is_resting: bool,
}

impl Postponed {
    /// Earlier batches are computed during the pause, so that their state can be read.
    pub(super) fn holds(&self, batch: BatchTime) -> bool {
        self.is_resting && batch >= self.batch
    }
}

/// What keeps the next commit from succeeding is away.
#[derive(Clone, Copy, Default)]
pub(super) struct Outage {
    pub(super) failures: u32,
    /// Between `Wait` and `Rested`.
    is_resting: bool,
}

impl Machine {
    /// Returns how often the current outage has made something fail; 0 if there is none.
    pub(crate) fn outage_failures(&self) -> u32 {
        self.outage.failures
    }

    /// Returns whether this is a pause between two attempts to recover.
    pub(crate) fn is_waiting(&self) -> bool {
        self.outage.is_resting
    }

    /// Recovers at once, because only a connection may have broken, and then after pauses.
    pub(super) fn wait(&mut self, commands: &mut Vec<Command>) {
        self.phase = Phase::Recovering { draining: self.is_stopping() };
        let pause = |earlier| Backoff(FIRST_PAUSE, LONGEST_WAIT).pause(earlier);
        let pause = self.outage.failures.checked_sub(2).map(pause);
        self.outage.is_resting = pause.is_some();
        commands.push(pause.map_or(Command::Recover, Command::Wait));
    }

    pub(super) fn rested(&mut self, commands: &mut Vec<Command>) {
        self.postponed.is_resting = false;
        commands.extend(std::mem::take(&mut self.outage.is_resting).then_some(Command::Recover));
    }

    pub(super) fn postpone(&mut self, batch: BatchTime, commands: &mut Vec<Command>) {
        let last = self.postponed;
        let pause = if batch <= last.batch { Backoff(last.pause, LONGEST_PAUSE).pause(1) } else { FIRST_PAUSE };
        self.postponed = Postponed { batch, pause, is_resting: true };
        // The recovery undoes what the batch has done, and ends its transactions. It does not count against the limit.
        match self.phase {
            Phase::Live | Phase::Draining { .. } => {
                self.phase = Phase::Recovering { draining: self.phase != Phase::Live };
                commands.extend([Command::Recover, Command::Rest(pause)]);
            }
            _ => self.failed(Failure { hopeless: true, ..Failure::default() }, commands),
        }
    }
}
