//! The engine: planning, cursors, recovery, and the threads that carry them out.
//!
//! `machine` makes the decisions and `rules` validates what recovery finds; neither uses a clock, a file or a thread.
//! The `driver` thread executes the machine's commands. Its data has five owners: `inputs` (sources), `outputs` (sinks),
//! `program_state` (operators, store, checkpoints), `journal` (log and plans) and `reporting` (status, events, metrics).
//! Batches are computed, committed and written by the threads in `workers`, `committer` and `checkpoint_writer`.

mod accumulator_totals;
mod actor;
mod aside;
mod batch_clock;
mod builder;
mod checkpoint_writer;
mod checkpoints;
mod cluster;
mod commands;
mod committer;
#[cfg(feature = "console")]
mod console;
mod context;
mod cursors;
mod deprecated;
pub(crate) mod directory;
mod driver;
mod exit;
#[cfg(test)]
mod formats_tests;
mod history;
mod inputs;
mod journal;
mod lag;
mod lifecycle;
pub(crate) mod live_state;
mod machine;
mod mailbox;
pub(crate) mod manifest;
pub(crate) mod memory;
mod missed;
mod names;
mod observe;
mod orders;
mod outputs;
mod pace;
pub(crate) mod plan_rules;
pub(crate) mod plans;
mod program_state;
mod questions;
mod recover;
mod replay;
mod reporting;
mod resources;
pub(crate) mod rules;
mod running;
mod samples;
pub(crate) mod savepoint;
mod settings;
mod signals;
mod start;
mod status;
pub(crate) mod status_file;
mod supervisor;
mod turns;
mod verify;
mod workers;

pub(crate) use settings::SHARDS;

pub use actor::{Actor, Simulator};
pub use builder::Builder;
pub use cluster::{
    ClusterContext, ClusterState, ClusterStatus, InCluster, MemberStatus, RunningCluster, TaskMove, TaskStatus,
};
pub use context::StreamingContext;
pub use live_state::{AsOf, Get, GetMany, LiveState, Scan};
pub use missed::MissedSlides;
pub use running::Running;
pub use status::{ContextState, Progress};

use millpond_connector::time::BatchTime;

/// The time of a batch, or of a range of missed batches of which only the last has input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchTimes {
    pub(crate) first: BatchTime,
    pub(crate) last: BatchTime,
    pub(crate) interval_ms: u64,
}
