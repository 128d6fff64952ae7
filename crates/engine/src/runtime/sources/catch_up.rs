//! Finds the plan that has all pushes and shuffled records which their topics had at one moment. Those who ask meanwhile share the
//! next *round*.

use std::time::Duration;

use super::Inputs;
use crate::operators::program::Program;

#[derive(Default)]
pub(crate) struct CatchUp {
    pub(super) shuffles: Vec<usize>,
    relayed: Vec<usize>,
    wanted: u64,
    begun: u64,
    /// The newest round whose records are in a plan, and the same for logged plans.
    reached: u64,
    pub(crate) done: u64,
    /// How long after their plan shuffled records can be delivered.
    pub(crate) hold: Duration,
}

impl CatchUp {
    pub(super) fn of(parts: &Program, interval: Duration) -> Self {
        let is_shuffle = |number: &usize| {
            parts.shuffles.inboxes.iter().any(|inbox| *inbox.shuffle == **parts.graph.sources[*number].name())
        };
        CatchUp {
            shuffles: (0..parts.graph.sources.len()).filter(is_shuffle).collect(),
            relayed: parts.graph.relayed.clone(),
            hold: parts.shuffles.receiver.as_ref().map_or(Duration::ZERO, |shuffles| shuffles.hold(interval)),
            ..CatchUp::default()
        }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.done < self.wanted
    }

    fn sources(&self) -> impl Iterator<Item = usize> {
        self.relayed.iter().chain(&self.shuffles).copied()
    }
}

impl Inputs {
    /// Returns the round that covers this moment, or 0 if no push goes through a topic.
    pub(crate) fn catch_up(&mut self) -> u64 {
        if !self.catch_up.relayed.is_empty() {
            self.catch_up.wanted = self.catch_up.begun + 1;
            self.continue_rounds();
        }
        self.catch_up.wanted
    }

    pub(super) fn check_round(&mut self) {
        let rounds = &mut self.catch_up;
        // Each source has to learn of its first call.
        if rounds.reached < rounds.begun
            && rounds.sources().filter(|number| !self.sources[*number].is_loaded()).count() == 0
        {
            rounds.reached = rounds.begun;
        }
    }

    pub(super) fn continue_rounds(&mut self) {
        let rounds = &mut self.catch_up;
        if rounds.reached == rounds.begun && rounds.begun < rounds.wanted {
            rounds.begun += 1;
            rounds.sources().for_each(|number| _ = self.sources[number].reload());
            self.check_round();
        }
        if self.begun.is_none() {
            self.catch_up.done = self.catch_up.reached;
        }
    }
}
