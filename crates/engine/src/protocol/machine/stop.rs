//! A graceful stop plans batches until the sources are empty. If time runs out, it withdraws the plans that are left.

use super::{Command, Machine, Phase};
use millpond_connector::time::BatchTime;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stop {
    #[default]
    InTime,
    /// A source has more, and the next plan waits for earlier batches.
    OwesPlan,
    Late,
    Withdrawing,
    /// The sources are ahead of the plans, so nothing may be planned any more.
    Withdrawn,
}

/// When a stop plans its next batch. Each one that is ahead of the clock ages the state by an interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StopPace {
    /// At once, for the next interval.
    #[default]
    Ahead,
    /// At once, and between two intervals unless the next one is due.
    Between,
    /// For the next interval, when the clock has reached the last one.
    WithClock,
}

impl Stop {
    pub(super) fn recovered(&mut self) {
        *self = match *self {
            Stop::OwesPlan => Stop::InTime,
            Stop::Withdrawing => Stop::Late,
            other => other,
        };
    }
}

impl Machine {
    pub(super) fn is_stopping(&self) -> bool {
        matches!(self.phase, Phase::Draining { .. } | Phase::Recovering { draining: true })
    }

    pub(crate) fn has_heard_of_stop(&self) -> bool {
        !matches!(self.phase, Phase::Live | Phase::Recovering { draining: false })
    }

    pub(super) fn begin_stop(&mut self, commands: &mut Vec<Command>) {
        let (phase, command) = match self.phase {
            Phase::Following => (Phase::Finished, Command::Finish { failed: false }),
            Phase::Live => (Phase::Draining { drained: false }, Command::StopReceiving),
            Phase::Recovering { draining: false } => (Phase::Recovering { draining: true }, Command::StopReceiving),
            _ => return,
        };
        self.phase = phase;
        commands.push(command);
    }

    /// Returns when a stop that waits for the clock goes on, in ms.
    pub(crate) fn stop_due_ms(&self) -> Option<u64> {
        (self.stop == Stop::OwesPlan && self.awaits_clock()).then_some(self.planned.as_ms())
    }

    fn awaits_clock(&self) -> bool {
        self.stop_pace == StopPace::WithClock && self.planned.as_ms() > self.now_ms
    }

    /// Plans the next batch, if a source has more.
    pub(super) fn drain(&mut self, waiting: bool, commands: &mut Vec<Command>) {
        let Phase::Draining { drained } = self.phase else { return };
        if !waiting || self.stop >= Stop::Late {
            self.phase = Phase::Draining { drained: true };
        } else if !drained && (self.is_overloaded() || self.awaits_clock()) {
            self.stop = Stop::OwesPlan;
        } else {
            let between = BatchTime::from_ms(self.now_ms.max(self.planned.as_ms() + 1));
            let time =
                if self.stop_pace == StopPace::Between { between.min(self.next_time()) } else { self.next_time() };
            self.stop = Stop::InTime;
            commands.push(Command::Plan { time, until: time });
        }
    }

    pub(super) fn cut_short(&mut self, kept: BatchTime, commands: &mut Vec<Command>) {
        if !self.is_stopping() || self.stop >= Stop::Late {
            return;
        }
        (self.stop, self.awaits_calls) = (Stop::Late, false);
        self.drain(false, commands);
        if self.is_live() && self.computing > Some(kept.max(self.reached)) {
            // Only a recovery undoes what the batch has done to state and sinks.
            self.phase = Phase::Recovering { draining: true };
            commands.push(Command::Recover);
        }
    }

    /// Returns whether all other commands have to wait.
    pub(super) fn continue_stop(&mut self, commands: &mut Vec<Command>) -> bool {
        match self.stop {
            Stop::OwesPlan => self.drain(true, commands),
            Stop::Late if self.is_live() => {
                self.stop = Stop::Withdrawing;
                commands.push(Command::Withdraw { after: self.computing.unwrap_or(self.computed).max(self.reached) });
            }
            _ => {}
        }
        self.stop == Stop::Withdrawing
    }

    pub(super) fn withdrawn(&mut self, after: BatchTime) {
        self.plans.retain(|plan| plan.last <= after);
        (self.planned, self.stop) = (after, Stop::Withdrawn);
    }
}
