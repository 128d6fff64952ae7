//! Reads the newest checkpoints of all tasks: from the disk if the task runs here, and otherwise from the store.

use std::collections::BTreeSet;

use millpond_connector::error::{Error, ErrorKind, Result};

use super::running::RunningCluster;
use crate::graph::scope::Home;
use crate::inspect::{SavedState, read_state, saved_state, scratch_directory};
use crate::storage::checkpoints::Checkpoints;
use crate::storage::record::TaskHistory;

impl RunningCluster {
    pub(crate) fn saved_states(&self) -> Result<Vec<SavedState>> {
        let tasks = &self.0.tasks;
        tasks.process.check()?;
        let read = |task| self.saved_state(task).map_err(|error| error.context(format!("task {task}")));
        let mut states = (0..tasks.storage.count).map(read).collect::<Result<Vec<_>>>()?;
        let names = |state: &SavedState| BTreeSet::from_iter(state.operators().iter().map(|one| one.name.clone()));
        if states.iter().any(|state| names(state) != names(&states[0])) {
            let what = "the tasks have saved different operators, as after a first start or in a deployment. Ask again after their next checkpoint";
            return Err(Error::new(ErrorKind::Retry, what));
        }
        let is_undivided = |name: &str| {
            tasks
                .homes
                .get(name)
                .map_or_else(|| tasks.replicated.iter().any(|known| **known == *name), |home| *home == Home::FirstTask)
        };
        states[1..].iter_mut().for_each(|state| state.omit(&is_undivided));
        Ok(states)
    }

    fn saved_state(&self, task: u32) -> Result<SavedState> {
        if let Some(running) = self.owned(task) {
            return read_state(&running.live.directory);
        }
        let (_, storage) = self.0.tasks.settings_of(task);
        let newest = || {
            let name = TaskHistory::read_newest(&*storage.log)?.newest_checkpoint();
            name.ok_or_else(|| Error::new(ErrorKind::Retry, "its state is not uploaded yet. Ask again"))
        };
        let (name, files, scratch) = (newest()?, Checkpoints::new(&storage.checkpoints), scratch_directory()?);
        let fetched = files
            .find(&name)
            .and_then(|stored| Ok(saved_state(&stored.manifest, files.reader(&stored, &scratch.path().join("task"))?)));
        match fetched {
            Err(error) if error.kind() == ErrorKind::Restore && newest()? != name => {
                let what = "its checkpoint was replaced while it was fetched. Ask again, or raise checkpoint_interval";
                Err(Error::new(ErrorKind::Retry, what).with_source(error))
            }
            fetched => fetched,
        }
    }
}
