//! One process that keeps its log and its checkpoints in an object store. Its directory is a cache.
//!
//! - `object` is the format of the log, and `fence` makes a process its only writer
//! - `log` appends and reads entries, and `lease` keeps reads of state from being stale
//! - `open` brings the directory up to date, or hands the application to a cluster

mod fence;
mod lease;
pub(crate) mod log;
mod object;
pub(crate) mod open;
