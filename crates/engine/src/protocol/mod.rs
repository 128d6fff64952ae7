//! Settings, decisions and the means to run actors. `machine` decides about batches, and `rules` validates what recovery
//! finds. Neither uses a clock, a file or a thread.

pub mod admin;
pub(crate) mod handover;
pub(crate) mod legacy;
pub(crate) mod machine;
pub(crate) mod manifest;
pub(crate) mod memory;
pub(crate) mod missed;
pub(crate) mod pacing;
pub(crate) mod recovery_checks;
pub(crate) mod role;
pub(crate) mod routes;
pub(crate) mod settings;

use millpond_connector::time::BatchTime;

/// The time of a batch, or of a range of missed batches of which only the last has input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchTimes {
    pub(crate) first: BatchTime,
    pub(crate) last: BatchTime,
    pub(crate) interval_ms: u64,
}
