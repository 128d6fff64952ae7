//! When a process is ready: it has reached the brokers and the store, and all tasks know where their input begins.

use std::path::Path;
use std::time::Duration;

use super::running::{RunningCluster, State};
use crate::engine::stored::checkpoints::Checkpoints;
use crate::engine::stored::record::TaskHistory;
use millpond_connector::error::{Error, ErrorKind, Result};

/// Pause between two attempts to reach the store.
const PROBE_STEP: Duration = Duration::from_secs(2);

impl RunningCluster {
    /// Waits until the process is ready: it has reached the brokers, has written to the store for checkpoints, and every task has
    /// committed its starting offsets, in this process or in another one. A record that is sent afterwards is read.
    ///
    /// ```
    /// # fn f(running: millpond::RunningCluster) -> millpond::Result<()> {
    /// running.await_ready(millpond::seconds(60))
    /// # }
    /// ```
    ///
    /// # Errors
    /// Fails with what is missing after the timeout, or with the error that has ended the process.
    pub fn await_ready(&self, timeout: Duration) -> Result<()> {
        self.0.tasks.process.check()?;
        let state = self.wait(Some(timeout), |state| state.outcome().is_some() || self.missing(state).is_none());
        let Some(missing) = self.missing(&state) else { return Ok(()) };
        match state.outcome() {
            Some(outcome) => {
                outcome.and(Err(Error::new(ErrorKind::Stopped, "the process has stopped before it was ready")))
            }
            None => Err(Error::new(ErrorKind::Retry, format!("the process is not ready after {timeout:?}: {missing}"))),
        }
    }

    /// Returns why the process is not ready.
    pub(super) fn missing(&self, state: &State) -> Option<String> {
        let storage = &self.0.tasks.storage;
        match &state.probe {
            None => return Some("the store for checkpoints has not answered yet".into()),
            Some(Err(why)) => return Some(format!("the store for checkpoints cannot be used: {why}")),
            Some(Ok(())) => {}
        }
        // A StatefulSet starts the processes of the other tasks only when this one is ready.
        let tasks = storage.only.clone().unwrap_or(0..storage.count);
        let has_offsets = |task: &u32| state.roster.with_offsets.contains(task);
        // A parked task has had its offsets, but a process is of no use while all are parked.
        let is_excused = |task| state.roster.why_parked(task).is_some() && tasks.clone().any(|task| has_offsets(&task));
        let task = tasks.clone().find(|task| !has_offsets(task) && !is_excused(*task))?;
        Some(match state.roster.why_parked(task) {
            Some(why) => format!("task {task} is parked: {why}"),
            None => format!("task {task} has not committed its starting offsets"),
        })
    }

    /// Tries the store until it works, or the process has ended.
    pub(super) fn probe_store(&self) {
        loop {
            let outcome = self.try_store().map_err(|error| error.to_string());
            let before = self.0.update(|state| state.probe.replace(outcome.clone()));
            let Err(error) = outcome else { return };
            if before.is_none() {
                tracing::warn!(error, "the process is not ready before it can use the store for checkpoints");
            }
            if self.wait(Some(PROBE_STEP), |state| state.outcome().is_some()).outcome().is_some() {
                return;
            }
        }
    }

    fn try_store(&self) -> Result<()> {
        let (storage, application) = (&self.0.tasks.storage, &self.0.tasks.settings.application);
        let name = format!("{application}.probe-{}", self.0.lock().roster.me);
        let _ = storage.checkpoints.write_once(Path::new(&name), application.as_bytes())?;
        storage.checkpoints.delete(Path::new(&name))?;
        // A machine whose mount is absent has a directory of its own at the same path.
        let Some(task) = (0..storage.count).find(|task| self.0.lock().roster.owner(*task).is_some()) else {
            return Ok(());
        };
        let history = TaskHistory::read(&*storage.of_task(application, task).log)?;
        let Some(name) = history.newest_checkpoint() else { return Ok(()) };
        Checkpoints::new(&storage.checkpoints).read(Path::new(&name))?.map(drop).ok_or_else(|| {
            let root = storage.checkpoints.root().display();
            Error::configuration(format!(
                "{root} lacks what the owner of task {task} has uploaded. Give all processes the same place, and check that it is mounted"
            ))
        })
    }
}
