//! Ends the tasks of an application: the last record in each task log names the application that continues it.
//!
//! The record is committed after a fence, like that of a new owner. A process that starts the task later finds it, and stops.

use std::path::Path;

use super::OldTask;
use crate::protocol::legacy::inherited::Traces;
use crate::protocol::manifest::Manifest;
use crate::storage::checkpoints::Checkpoints;
use crate::storage::fit;
use crate::storage::names::batch_of;
use crate::storage::record::{TaskHistory, TaskRecord};
use crate::storage::refusals::SINK;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::{Term, setting};
use millpond_connector::sink::{Cursor, SinkStart};

/// The run of a seal. No process has it, so one that still runs the task notices that it was replaced.
const RUN: [u8; 16] = [0; 16];

/// Reads how a task has ended. Disturbs no process.
pub(super) fn look(storage: &TaskStorage, successor: &str) -> Result<OldTask> {
    ended(storage, TaskHistory::read(&*storage.log)?, successor).map(|(old, _)| old)
}

/// Seals a task, and returns how it has ended, which may be later than `seen`.
///
/// # Errors
/// [`ErrorKind::Retry`] if another process seals it at the same time.
pub(super) fn seal(storage: &TaskStorage, seen: &OldTask, successor: &str) -> Result<OldTask> {
    let start = SinkStart {
        run: RUN,
        ..fit::sink_start(SINK, &storage.task.id(), &seen.manifest, Path::new(""), &Default::default())
    };
    let mut sink = storage.log.sink();
    sink.read_cursor(&start)?;
    let cursor = sink.fence(&start)?.ok_or_else(|| has_not_run(storage))?;
    let history = TaskHistory::read_final(&*storage.log)?;
    // What has followed a savepoint is given up, however it has ended.
    let (old, newest) = match seen.savepoint {
        Some(_) => (seen.clone(), newest(storage, &history, successor)?),
        None => ended(storage, history, successor)?,
    };
    if newest.successor.is_none() {
        let record = TaskRecord { run: RUN, successor: Some(successor.to_owned()), ..newest };
        let committed = sink.begin(cursor.batch, &[]).and_then(|()| {
            sink.write(cursor.batch, record.alone(&start.application))?;
            sink.prepare(&Cursor { records: 0, ..cursor })?;
            sink.commit()
        });
        // The next attempt finds out whether the record counts.
        committed.map_err(|error| Error::new(ErrorKind::Retry, format!("cannot end {}: {error}", storage.task)))?;
    }
    sink.close();
    Ok(OldTask { is_sealed: true, ..old })
}

/// Returns a task whose newest checkpoint is that of its last batch and whose output is complete, and its newest record.
fn ended(storage: &TaskStorage, history: TaskHistory, successor: &str) -> Result<(OldTask, TaskRecord)> {
    let planned = history.end().map(|(batch, _)| batch);
    let traces = Traces::of_plans(&history.plans);

    let newest = newest(storage, &history, successor)?;
    let is_last = |batch| batch >= planned && batch == Some(newest.committed);
    let Some(name) = newest.checkpoints.last().filter(|name| is_last(batch_of(name))) else {
        let (first, end) = (storage.task.number, storage.task.number + 1);
        return Err(Error::configuration(format!(
            "{} still runs, or was not stopped gracefully. Stop all its processes with SIGTERM. If they are gone, start one, with \
             {} if it says that other tasks were continued, and stop it",
            storage.task,
            setting("only", Term(&format!("{first}..{end}"), &format!("range({first}, {end})")))
        )));
    };
    let checkpoint = Checkpoints::new(&storage.checkpoints).find(name)?;
    let mut manifest = Manifest::decode(&checkpoint.manifest.meta)?;
    traces.settle(&mut manifest, &checkpoint.manifest.operators);
    Ok((
        OldTask {
            task: storage.task.clone(),
            savepoint: None,
            checkpoint,
            manifest,
            is_sealed: newest.successor.is_some(),
        },
        newest,
    ))
}

fn has_not_run(storage: &TaskStorage) -> Error {
    let (task, log) = (&storage.task, storage.log.describe());
    Error::configuration(format!("{task} has never run, says {log}. Is this the id of the application to continue?"))
}

/// Returns the newest record of a task that no third application has continued.
pub(super) fn newest(storage: &TaskStorage, history: &TaskHistory, successor: &str) -> Result<TaskRecord> {
    let newest = history.newest.clone().ok_or_else(|| has_not_run(storage))?;
    if let Some(other) = newest.successor.as_ref().filter(|other| *other != successor) {
        return Err(Error::configuration(format!(
            "application `{other}` has continued {} already. Rescale from `{other}` instead, which has only the savepoints that were made of it; or, if that has never started, \
             give this application its id",
            storage.task
        )));
    }
    Ok(newest)
}
