//! Finds the plan that has all pushes and shuffled records which their topics had at one moment. Those who ask meanwhile share the
//! next *round*.

use std::time::Duration;

use super::Inputs;
use crate::operators::program::Program;

#[derive(Default)]
pub(crate) struct CatchUp {
    pub(super) shuffles: Vec<usize>,
    relayed: Vec<usize>,
    /// The sources of which the running round still lacks something.
    lacking: Vec<usize>,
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

    /// Returns whether a round runs that does not wait for the interval. That is how a request starts its batches in a cluster.
    pub(crate) fn hurry_to_catch_up(&self) -> bool {
        self.catch_up.is_running() && self.hurried_requests().is_some()
    }

    /// Looks between two plans whether a round has ended, because only the marker of a transaction was missing. Returns whether it has.
    pub(crate) fn look_at_round(&mut self) -> bool {
        let before = self.catch_up.done;
        self.check_round();
        self.continue_rounds();
        self.catch_up.done > before
    }

    /// Returns whether records are fetched that the running round waits for.
    pub(super) fn round_needs_plan(&self) -> bool {
        let is_ready = |number: &usize| {
            let backlog = self.sources[*number].backlog();
            backlog.is_ready && backlog.can_hurry && !self.is_held(*number, false)
        };
        self.catch_up.lacking.iter().any(is_ready)
    }

    pub(super) fn check_round(&mut self) {
        let rounds = &mut self.catch_up;
        if rounds.reached < rounds.begun {
            // Each source has to learn of its first call.
            rounds.lacking = rounds.sources().filter(|number| !self.sources[*number].is_loaded()).collect();
            if rounds.lacking.is_empty() {
                rounds.reached = rounds.begun;
            }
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
