//! The rules for results, and for calls that are open at a stop.
//!
//! A batch is neither committed nor frozen before its result is durable. The next one waits too, because the committer needs the order
//! to commit a batch before it gets output of a later one.

use super::{Command, Machine, Phase};

impl Machine {
    /// Requests the commit of the batch that was computed last, unless its result has to be sealed first.
    pub(super) fn commit_computed(&mut self, has_result: bool, commands: &mut Vec<Command>) {
        let batch = self.computed;
        self.is_sealing = has_result;
        if has_result {
            commands.push(Command::Seal { batch });
        } else if batch > self.committed {
            self.uncommitted.push_back(batch);
            self.commit_what_waits(commands);
        }
    }

    /// Returns whether a graceful stop has committed all input, and waits for [`Event::CallsEnded`](super::Event::CallsEnded).
    pub(crate) fn only_awaits_calls(&self) -> bool {
        self.awaits_calls && self.phase == (Phase::Draining { drained: true }) && self.committed == self.planned
    }
}
