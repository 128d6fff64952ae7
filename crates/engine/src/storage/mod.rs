//! What outlives a process. crates/engine/FORMAT.md has the bytes.
//!
//! A start locks the `directory` and picks its newest checkpoint. `journal` then reads the log, which has the `plans` since that
//! checkpoint and their `results`. `fit` and `stored_names` compare the program with what is stored, before anything is changed.
//!
//! If the disk may be lost, the directory is only a cache. `checkpoints` are then uploaded, and the log is in a store (`in_store`) or in
//! a topic (`record`). Reads then need a `lease`. `rescale` continues such an application with another number of tasks.

pub(crate) mod checkpoints;
pub(crate) mod directory;
pub(crate) mod fit;
#[cfg(test)]
mod formats_tests;
pub(crate) mod history;
pub(crate) mod in_store;
pub(crate) mod journal;
pub(crate) mod lease;
pub(crate) mod legacy;
pub(crate) mod names;
pub(crate) mod plans;
pub(crate) mod record;
pub(crate) mod refusals;
pub(crate) mod rescale;
pub(crate) mod results;
pub(crate) mod savepoint;
pub(crate) mod staged;
pub(crate) mod status_file;
pub(crate) mod stored_names;
