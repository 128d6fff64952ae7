//! Computes one batch. It knows nothing of streams, plans or commits, so data sets use it too.
//!
//! An operator on an `rdd` only adds to a lineage. An action, or the output of a stream, asks `exec` for the last stage of that
//! lineage. `exec` runs the stages before it first, with a task for each partition. A task stages its effects, and they count only if
//! it succeeds, so a failed task can run again.
//!
//! `batch` offers `Rdd`s outside of a stream. `answers` keeps what a batch has learned from outside, for its next attempt.

pub(crate) mod answers;
pub mod batch;
pub(crate) mod exec;
pub mod rdd;
