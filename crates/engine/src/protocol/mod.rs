//! What the engine decides. The machines and checks use no clock, file or thread, so tests can try every order of events.
//!
//! - `machine` is the life of batches. It gets events, such as "planned" or "committed", and answers with commands.
//! - `role` is the life of a task in a cluster, and `handover` chooses the moment of a takeover.
//! - `recovery_checks` says whether log, checkpoint and sinks belong together. `manifest` and `routes` are what a checkpoint
//!   records for that.
//! - `pacing` limits a batch, and `missed` groups the batches that were due during downtime.
//! - `erasure` makes log and checkpoints forget in time.
//! - `search` finds the records that make a batch fail.
//! - `admin` has the commands of operators, such as skipping a record. `settings` and `memory` have the program's choices.
//!
//! `runtime` feeds the machines and carries out their commands.

pub mod admin;
pub(crate) mod erasure;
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
pub(crate) mod search;
pub(crate) mod settings;

use millpond_connector::time::BatchTime;

/// The time of a batch, or of a range of missed batches of which only the last has input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchTimes {
    pub(crate) first: BatchTime,
    pub(crate) last: BatchTime,
    pub(crate) interval_ms: u64,
}
