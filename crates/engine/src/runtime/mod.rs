//! The owners of the driver's data: `inputs` (sources), `outputs` (sinks), `program_state` (operators, store, checkpoints) and
//! `reporting` (status, events, metrics). The threads in `workers`, `committer` and `checkpoint_writer` compute, commit and write.

pub(crate) mod driver;
pub(crate) mod mailbox;
pub(crate) mod pacing;
pub(crate) mod sinks;
pub(crate) mod sources;
pub(crate) mod state;
pub(crate) mod task;
