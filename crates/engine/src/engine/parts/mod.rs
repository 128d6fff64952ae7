//! The owners of the driver's data: `inputs` (sources), `outputs` (sinks), `program_state` (operators, store, checkpoints) and
//! `reporting` (status, events, metrics). The threads in `workers`, `committer` and `checkpoint_writer` compute, commit and write.

pub(crate) mod accumulator_totals;
pub(crate) mod alarm;
pub(crate) mod arrivals;
pub(crate) mod barriers;
pub(crate) mod checkpoint_writer;
pub(crate) mod committer;
pub(crate) mod cursors;
pub(crate) mod holds;
pub(crate) mod inputs;
pub(crate) mod lookout;
pub(crate) mod mailbox;
pub(crate) mod observe;
pub(crate) mod orders;
pub(crate) mod outputs;
pub(crate) mod program_state;
pub(crate) mod questions;
pub(crate) mod reporting;
pub(crate) mod samples;
pub(crate) mod status;
mod table_surveys;
pub(crate) mod turns;
pub(crate) mod workers;
