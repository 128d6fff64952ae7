//! Ends the tasks of an application: the last record in each task log names the application that continues it.
//!
//! The record is committed after a fence, like that of a new owner. A process that starts the task later finds it, and stops.

use std::collections::BTreeSet;
use std::path::Path;

use super::OldTask;
use crate::protocol::legacy::inherited::Traces;
use crate::protocol::manifest::Manifest;
use crate::storage::checkpoints::Checkpoints;
use crate::storage::fit;
use crate::storage::names::batch_of;
use crate::storage::record::{TaskHistory, TaskRecord};
use crate::storage::refusals::SINK;
use millpond_connector::cluster::{ClusterStorage, TaskStorage};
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
    let old = append(storage, &seen.manifest, successor, |history| ended(storage, history, successor))?;
    Ok(OldTask { is_sealed: true, ..old })
}

/// Seals an application however it has ended, for a return to a savepoint. Those that have continued it are sealed before it, so a
/// later attempt finds them as long as one of them can run. `seen` has the applications that were looked at.
pub(super) fn give_up(
    cluster: &ClusterStorage,
    application: &str,
    manifest: &Manifest,
    successor: &str,
    seen: &mut BTreeSet<String>,
) -> Result<()> {
    seen.insert(application.to_owned());
    for storage in (0..cluster.count).map(|number| cluster.of_task(application, number)) {
        if is_sealed_for(&storage, successor)? {
            continue;
        }
        append(&storage, manifest, successor, |history| {
            // A task that has never run must not begin either.
            let newest = history.newest.unwrap_or_default();
            if let Some(other) = newest.successor.as_ref().filter(|of| *of != successor && !seen.contains(*of)) {
                seen.insert(other.clone());
                match cluster.tasks.count(other)? {
                    Some(count) => {
                        give_up(&ClusterStorage { count, ..cluster.clone() }, other, manifest, successor, seen)?
                    }
                    None => tracing::warn!(
                        "application `{other}` has continued `{application}`, and cannot be ended, because its topics are deleted \
                         or on other brokers. Stop it if it still runs"
                    ),
                }
            }
            Ok(((), newest))
        })?;
    }
    Ok(())
}

pub(super) fn is_sealed_for(storage: &TaskStorage, successor: &str) -> Result<bool> {
    let newest = TaskHistory::read_newest(&*storage.log)?.newest;
    Ok(newest.is_some_and(|newest| newest.successor.as_deref() == Some(successor)))
}

/// Fences a task, and commits the record that `decide` returns for its final history, with the successor.
fn append<T>(
    storage: &TaskStorage,
    manifest: &Manifest,
    successor: &str,
    decide: impl FnOnce(TaskHistory) -> Result<(T, TaskRecord)>,
) -> Result<T> {
    let start = SinkStart {
        run: RUN,
        ..fit::sink_start(SINK, &storage.task.id(), manifest, Path::new(""), &Default::default())
    };
    let mut sink = storage.log.sink();
    sink.read_cursor(&start)?;
    let (deployment, batch) = (manifest.deployment, manifest.batch);
    let cursor = sink.fence(&start)?.unwrap_or(Cursor { deployment, run: RUN, batch, plans: 0, digest: 0, records: 0 });
    let (decided, newest) = decide(TaskHistory::read_final(&*storage.log)?)?;
    if newest.successor.as_deref() != Some(successor) {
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
    Ok(decided)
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
fn newest(storage: &TaskStorage, history: &TaskHistory, successor: &str) -> Result<TaskRecord> {
    let newest = history.newest.clone().ok_or_else(|| has_not_run(storage))?;
    if let Some(other) = newest.successor.as_ref().filter(|other| *other != successor) {
        return Err(Error::configuration(format!(
            "application `{other}` has continued {} already. Rescale from `{other}` instead, or go back to a savepoint with \
             repeat_output_since. If `{other}` has never started, give this application its id",
            storage.task
        )));
    }
    Ok(newest)
}
