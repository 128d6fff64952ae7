//! The threads that carry out what `protocol` decides.
//!
//! The `driver` takes one message at a time from its `mailbox`, passes it to the state machine, and executes the commands that it gets
//! back. Its data has three owners here:
//!
//! - `sources` plans a batch, and later reads what was planned. `pacing` says when.
//! - `state` has the operators, the thread that computes batches, and the one that writes checkpoints.
//! - `sinks` has the committer, which alone calls the sinks.
//!
//! These threads report through the mailbox, so one batch can be computed while an earlier one commits. `task` makes a context a task
//! of a cluster.

pub(crate) mod driver;
pub(crate) mod mailbox;
pub(crate) mod pacing;
pub(crate) mod sinks;
pub(crate) mod sources;
pub(crate) mod state;
pub(crate) mod task;
