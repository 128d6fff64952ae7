//! An object in the store of checkpoints that says which application this one continues.
//!
//! A process without `rescale_from` would otherwise begin a task with no state, and read its input a second time.

use std::path::PathBuf;

use crate::engine::stored::checkpoints::Checkpoints;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::{Error, Result};

fn path_of(storage: &TaskStorage) -> PathBuf {
    format!("{}.predecessor", storage.task.application).into()
}

/// Notes that the application of a task continues `predecessor`.
pub(super) fn write(storage: &TaskStorage, predecessor: &str) -> Result<()> {
    storage.checkpoints.write_once(&path_of(storage), predecessor.as_bytes()).map(drop)
}

/// Refuses to begin a task without state if other tasks of its application have inherited theirs.
pub(crate) fn check_no_predecessor(storage: &TaskStorage) -> Result<()> {
    // A single task cannot continue another application.
    if storage.task.count == 1 {
        return Ok(());
    }
    let Some(id) = Checkpoints::new(&storage.checkpoints).read(&path_of(storage))? else { return Ok(()) };
    let (task, id) = (&storage.task, String::from_utf8_lossy(&id));
    Err(Error::configuration(format!(
        "{task} has not inherited its state from application `{id}` yet. Call .rescale_from(\"{id}\", ..) in all processes until \
         every task has started"
    )))
}
