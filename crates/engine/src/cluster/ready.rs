//! When a process is ready: it has reached the brokers and the store, all tasks know where their input begins,
//! its program fits their state, and its sinks answer.

use std::path::Path;
use std::time::Duration;

use super::running::{RunningCluster, State};
use super::shuffles::check_steps;
use crate::context::described;
use crate::graph::{Graph, Replace};
use crate::operators::shuffle::earlier::Earlier;
use crate::protocol::manifest::Manifest;
use crate::protocol::routes::Routes;
use crate::storage::checkpoints::Checkpoints;
use crate::storage::directory::{TRIAL, path_of};
use crate::storage::fit;
use crate::storage::record::TaskHistory;
use crate::storage::rescale::NewSinks;
use millpond_connector::error::{Error, ErrorKind, Result};

/// Pause between two attempts to reach the store.
const PROBE_STEP: Duration = Duration::from_secs(2);

impl RunningCluster {
    /// Waits until the process is ready: it has reached the brokers, has written to the store for checkpoints, and every task has
    /// committed its starting offsets, in this process or in another one. A record that is sent afterwards is read.
    pub(crate) fn await_ready(&self, timeout: Duration) -> Result<()> {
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
        self.missing_of_cluster(state).or_else(|| match &state.fits {
            Some(Ok(())) => None,
            _ if runs_task(state) => None,
            None => Some("the program has not been compared with the stored one yet".into()),
            Some(Err(why)) => Some(format!("this program cannot continue the application: {why}")),
        })
    }

    fn missing_of_cluster(&self, state: &State) -> Option<String> {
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
    pub(super) fn probe(&self) {
        self.repeat("it can use the store for checkpoints", Self::try_store, |state| &mut state.probe);
        if self
            .wait(None, |state| state.outcome().is_some() || self.missing_of_cluster(state).is_none())
            .outcome()
            .is_none()
        {
            self.repeat("its program fits the stored state", Self::try_program, |state| &mut state.fits);
        }
    }

    fn repeat(
        &self,
        aim: &str,
        attempt: fn(&Self) -> Result<()>,
        note: fn(&mut State) -> &mut Option<Result<(), String>>,
    ) {
        loop {
            // The reason becomes part of a sentence.
            let outcome = attempt(self).map_err(millpond_connector::printable::first_line);
            let before = self.0.update(|state| note(state).replace(outcome.clone()));
            let Err(error) = outcome else { return };
            if before.is_none() {
                tracing::warn!(error, "the process is not ready before {aim}");
            }
            if self.wait(Some(PROBE_STEP), |state| state.outcome().is_some()).outcome().is_some() {
                return;
            }
        }
    }

    /// Compares the program with the checkpoint of a task that runs elsewhere, if possible in the same version.
    fn try_program(&self) -> Result<()> {
        let (tasks, state) = (&self.0.tasks, self.0.lock());
        let is_other = |task: &u32| state.roster.owner(*task).is_none_or(|owner| owner.version != self.0.links.version);
        let chosen = state.roster.with_offsets.iter().map(|task| (is_other(task), *task)).min();
        let Some((is_other, task)) = chosen.filter(|_| !runs_task(&state)) else { return Ok(()) };
        drop(state);
        let (settings, storage) = tasks.settings_of(task);
        let not_uploaded = || Error::new(ErrorKind::Retry, "its state is not uploaded yet");
        let name = TaskHistory::read_newest(&*storage.log)?.newest_checkpoint().ok_or_else(not_uploaded)?;
        let stored = Checkpoints::new(&storage.checkpoints).find(&name)?.manifest;
        let manifest = Manifest::decode(&stored.meta)?;
        let describe = |earlier: &Earlier| {
            let (mut settings, incidents) =
                (settings.clone(), tasks.resources.incidents.clone().unwrap_or_default().of_task());
            let describe = Box::new(|graph: &Graph<'_>| {
                graph.set_earlier(earlier);
                (tasks.describe)(graph)
            });
            described(&mut settings, &incidents, Some(&storage), Replace::default(), describe)
                .map(|parts| (settings, parts))
        };
        let mut routes = Routes::stored(&manifest)?;
        let earlier = routes.of_views(&settings);
        let (mut settings, mut parts) = describe(&earlier)?;
        if routes.name_shuffles(&parts, &manifest, &settings)? {
            (settings, parts) = describe(&Earlier { first_names: routes.first_names.clone(), ..earlier })?;
        }
        routes.translate(&mut settings, &parts);
        let directory = path_of(&tasks.settings)?;
        if is_other || manifest.fingerprint != tasks.fingerprint {
            fit::check_program(&stored, &parts, &settings, &directory)?;
            check_steps(&tasks.storage, &tasks.settings.application, &routes, &parts, &directory)?;
        }
        // The same version can have another password.
        let of_shuffles = Vec::from_iter(parts.shuffles.inboxes.iter().map(|inbox| format!("{}.out", inbox.shuffle)));
        let is_users =
            |name: &str| parts.graph.fingerprint.0.contains_key(name) && !of_shuffles.iter().any(|of| of == name);
        parts.graph.sinks.retain(|sink| is_users(&sink.name));
        // The program may take over the output of another application.
        NewSinks::take(&storage.task, &mut parts).check(&manifest, &|_| true, &directory.join(TRIAL))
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
        let history = TaskHistory::read_newest(&*storage.of_task(application, task).log)?;
        let Some(name) = history.newest_checkpoint() else { return Ok(()) };
        Checkpoints::new(&storage.checkpoints).read(Path::new(&name))?.map(drop).ok_or_else(|| {
            let root = storage.checkpoints.root().display();
            Error::configuration(format!(
                "{root} lacks what the owner of task {task} has uploaded. Give all processes the same place, and check that it is mounted"
            ))
        })
    }
}

/// Returns whether a standby may offer itself for a task. An owner of another version that stays keeps it until this program fits.
pub(super) fn may_succeed(state: &State, task: u32, version: &str) -> bool {
    matches!(state.fits, Some(Ok(())))
        || runs_task(state)
        || state.roster.owner(task).is_none_or(|owner| owner.is_leaving || owner.version == version)
}

fn runs_task(state: &State) -> bool {
    state.slots.values().any(|slot| slot.control.lock().has_offsets)
}
