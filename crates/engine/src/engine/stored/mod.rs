//! What outlives a process: the directory, savepoints, and for a cluster the task log and the uploaded checkpoints.

pub(crate) mod checkpoints;
pub(crate) mod directory;
pub(crate) mod fit;
pub(crate) mod history;
pub(crate) mod in_store;
pub(crate) mod journal;
pub(crate) mod names;
pub(crate) mod record;
pub(crate) mod refusals;
pub(crate) mod rescale;
pub(crate) mod savepoint;
pub(crate) mod status_file;
