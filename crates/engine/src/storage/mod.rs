//! What outlives a process: the directory, savepoints, and for a cluster the task log and the uploaded checkpoints.

pub(crate) mod checkpoints;
pub(crate) mod directory;
pub(crate) mod fit;
#[cfg(test)]
mod formats_tests;
pub(crate) mod history;
pub(crate) mod in_store;
pub(crate) mod journal;
pub(crate) mod legacy;
pub(crate) mod names;
pub(crate) mod plans;
pub(crate) mod record;
pub(crate) mod refusals;
pub(crate) mod rescale;
pub(crate) mod results;
pub(crate) mod savepoint;
pub(crate) mod status_file;
pub(crate) mod stored_names;
