//! Settings of a run, derived from its seed.

use millpond_kafka::simulation::Generation;

use crate::Dice;

/// An hour, in ms.
const HOUR_MS: u64 = 3_600_000;

/// Settings of a run.
pub(super) struct Plan {
    pub(super) checkpoint_every: u32,
    pub(super) retained: usize,
    pub(super) recovery_attempts: Option<u32>,
    pub(super) task_attempts: u32,
    pub(super) rocksdb: bool,
    pub(super) kafka: Option<Generation>,
    pub(super) sinks_fail_once_in: u64,
    pub(super) disk_fails: bool,
    pub(super) functions_fail: bool,
    pub(super) power_fails: bool,
    /// Run a copy of the directory alongside the original. Nothing is pushed then, because each of the two lacks what
    /// the other has acknowledged.
    pub(super) copies: bool,
    /// Have downtime of minutes to weeks between processes, or suspend the machine.
    pub(super) downtime: bool,
    /// Change the program between processes.
    pub(super) changes: bool,
    /// Further kinds of operators besides the counts. They are called for every batch.
    pub(super) operators: Vec<&'static str>,
    /// Compute windows over event time.
    pub(super) events: bool,
    /// A function draws random numbers.
    pub(super) draws: bool,
    /// The sinks need no batch without output.
    pub(super) leaves_out: bool,
    pub(super) interval_ms: u64,
    /// Save the changes of each batch, not only in full checkpoints.
    pub(super) saves_changes: bool,
    /// Graceful stops run out of time.
    pub(super) late_stops: bool,
}

impl Plan {
    /// Derives the settings from a seed.
    pub(super) fn of(seed: u64) -> Self {
        let mut dice = Dice::new(seed.rotate_left(32));
        let mut plan = Plan {
            checkpoint_every: 1 + dice.below(4) as u32,
            retained: 1 + dice.below(3) as usize,
            recovery_attempts: Some(1 + dice.below(4) as u32),
            task_attempts: 1 + dice.below(3) as u32,
            rocksdb: dice.below(100) == 0,
            kafka: [None, Some(Generation::V1), Some(Generation::V1), Some(Generation::V2)][dice.below(4) as usize],
            sinks_fail_once_in: [0, 30, 100][dice.below(3) as usize],
            disk_fails: dice.below(3) == 0,
            functions_fail: dice.below(3) == 0,
            power_fails: dice.below(2) == 0,
            copies: dice.below(4) == 0,
            downtime: dice.below(3) == 0,
            changes: dice.below(2) == 0,
            operators: vec![vec![], vec![], vec!["window"], vec!["timeout"]].swap_remove(dice.below(4) as usize),
            events: false,
            draws: false,
            leaves_out: false,
            late_stops: false,
            interval_ms: 1000,
            saves_changes: dice.below(2) == 0,
        };
        plan.changes &= !plan.copies;
        if !plan.operators.is_empty() && dice.below(3) == 0 {
            // Keeps the number of batches in several weeks small.
            plan.interval_ms = HOUR_MS;
        }
        plan.events = plan.operators.is_empty() && !plan.changes && !plan.copies && dice.below(2) == 0;
        plan.draws = !plan.changes && !plan.events;
        // Such sinks let the driver look for a backlog ten times a second, which is too many turns for an hour.
        plan.leaves_out = plan.draws && !plan.copies && dice.below(2) == 0 && plan.interval_ms < HOUR_MS;
        plan.recovery_attempts.take_if(|_| dice.below(3) == 0);
        plan.late_stops = dice.below(3) == 0;
        plan
    }
}
