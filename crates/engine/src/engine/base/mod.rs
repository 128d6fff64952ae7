//! Settings, decisions and the means to run actors. `machine` decides about batches, and `rules` validates what recovery
//! finds. Neither uses a clock, a file or a thread.

pub(crate) mod actor;
pub(crate) mod aside;
pub(crate) mod batch_clock;
pub(crate) mod capacity;
pub(crate) mod lag;
pub(crate) mod machine;
pub(crate) mod manifest;
pub(crate) mod memory;
pub(crate) mod missed;
pub(crate) mod names;
pub(crate) mod pace;
pub(crate) mod plans;
pub(crate) mod results;
pub(crate) mod routes;
pub(crate) mod rules;
pub(crate) mod settings;

use millpond_connector::time::BatchTime;

/// The time of a batch, or of a range of missed batches of which only the last has input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchTimes {
    pub(crate) first: BatchTime,
    pub(crate) last: BatchTime,
    pub(crate) interval_ms: u64,
}
