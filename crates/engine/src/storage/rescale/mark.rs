//! An object in the store of checkpoints that says which application this one continues.
//!
//! A process without `rescale_from` would otherwise begin a task with no state, and read its input a second time.

use std::path::PathBuf;
use std::sync::Arc;

use crate::storage::checkpoints::Checkpoints;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::{Error, Result};
use millpond_connector::files::FileStore;

/// The content if the application has begun as one process with its log in this store. No application has this id.
const ALONE: &[u8] = b"/log";

fn path_of(application: &str) -> PathBuf {
    format!("{application}.predecessor").into()
}

pub(crate) fn write_alone(store: &dyn FileStore, application: &str) -> Result<()> {
    store.write_once(&path_of(application), ALONE).map(drop)
}

pub(crate) fn has_run_alone(storage: &TaskStorage) -> Result<bool> {
    is_alone(&storage.checkpoints, &storage.task.application)
}

pub(crate) fn is_alone(store: &Arc<dyn FileStore>, application: &str) -> Result<bool> {
    Ok(Checkpoints::new(store).read(&path_of(application))?.as_deref() == Some(ALONE))
}

pub(super) fn exists(storage: &TaskStorage) -> Result<bool> {
    Ok(Checkpoints::new(&storage.checkpoints).read(&path_of(&storage.task.application))?.is_some())
}

/// Notes that the application of a task continues `predecessor`.
pub(super) fn write(storage: &TaskStorage, predecessor: &str) -> Result<()> {
    storage.checkpoints.write_once(&path_of(&storage.task.application), predecessor.as_bytes()).map(drop)
}

/// Refuses to begin a task without state if other tasks of its application have inherited theirs.
pub(crate) fn check_no_predecessor(storage: &TaskStorage) -> Result<()> {
    let Some(id) = Checkpoints::new(&storage.checkpoints).read(&path_of(&storage.task.application))? else {
        return Ok(());
    };
    if id == ALONE && storage.task.count == 1 {
        return Ok(());
    }
    if id == ALONE {
        return Err(Error::configuration(format!(
            "{} has the state of one process. Move it into a cluster with one task, and then rescale that. First delete the topics \
             that begin with `{}.millpond-` and that this start has created for several tasks",
            storage.checkpoints.root().display(),
            storage.task.application
        )));
    }
    let (task, id) = (&storage.task, String::from_utf8_lossy(&id));
    Err(Error::configuration(format!(
        "{task} has not inherited its state from application `{id}` yet. Call .rescale_from(\"{id}\", ..) in all processes until \
         every task has started"
    )))
}
