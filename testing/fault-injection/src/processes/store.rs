//! Damage to the uploaded checkpoints.
//!
//! Each fault waits until the store is whole, before and afterwards. No program survives the loss of all copies of its state.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use millpond_chaos::{Result, wait_until};

use super::{PATIENCE, Processes};

/// After this many uploads, the task log names two of them and no earlier checkpoint.
const UPLOADS: usize = 4;

/// A fault of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreFault {
    /// All objects are deleted. When the owners have uploaded again, a machine is lost.
    ObjectsLost,
    /// A machine is lost, and the newest checkpoint of each task loses its last byte.
    CheckpointsCut,
}

impl Processes {
    pub(super) fn damage_store(&mut self, fault: StoreFault, at: usize) -> Result<()> {
        self.await_uploads()?;
        if fault == StoreFault::ObjectsLost {
            self.objects()?.into_iter().try_for_each(|object| unless_gone(std::fs::remove_file(object)))?;
            self.await_uploads()?;
        }
        self.kill(at, true)?;
        if fault == StoreFault::CheckpointsCut {
            for of_run in Vec::from_iter(self.checkpoints()?).chunk_by(|one, other| one.0 == other.0) {
                // A task that has just moved has one checkpoint of each of two runs, and must not lose both.
                let [.., _, (_, newest)] = of_run else { continue };
                let file = std::fs::File::options().write(true).open(newest);
                unless_gone(file.and_then(|file| file.set_len(file.metadata()?.len().saturating_sub(1))))?;
            }
        }
        self.launch(at)?;
        self.await_uploads()
    }

    /// Waits until each task has an owner that stays, and has replaced its checkpoints.
    fn await_uploads(&mut self) -> Result<()> {
        let mut seen = BTreeMap::<String, BTreeSet<PathBuf>>::new();
        let before = self.checkpoints()?;
        let uploaded = wait_until(PATIENCE, "new checkpoints of all tasks", || {
            self.calm(Duration::from_millis(500))?;
            let now = self.checkpoints()?;
            seen.retain(|run, _| now.iter().any(|(other, _)| run == other));
            for (run, checkpoint) in now.difference(&before).cloned() {
                seen.entry(run).or_default().insert(checkpoint);
            }
            let is_whole = seen.values().filter(|new| new.len() >= UPLOADS).count() == self.setup.tasks as usize
                && self.status()?.tasks.iter().all(|task| task.owner.is_some() && task.moving_to.is_none());
            Ok(is_whole.then_some(()))
        });
        uploaded.map_err(|finding| finding.at(self.said()))
    }

    /// Returns the descriptions of checkpoints, each with the run that has uploaded it. Those of a run are sorted by age.
    fn checkpoints(&self) -> Result<BTreeSet<(String, PathBuf)>> {
        let with_run = |object: PathBuf| {
            let run = object.file_name()?.to_str()?.strip_suffix(".checkpoint")?.split_once('.')?.0.to_owned();
            Some((run, object))
        };
        Ok(self.objects()?.into_iter().filter_map(with_run).collect())
    }

    /// Returns the files of the finished objects. The S3 server keeps them in a directory too.
    fn objects(&self) -> Result<Vec<PathBuf>> {
        let root = self.store.map(|store| store.directory()).unwrap_or_default();
        let directory = root.join(self.setup.second_output.trim_start_matches("s3://"));
        let entries = unless_gone(directory.read_dir().and_then(Iterator::collect::<std::io::Result<Vec<_>>>))?;
        let finished = entries.iter().filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        Ok(finished.map(std::fs::DirEntry::path).collect())
    }
}

/// The owners delete old objects meanwhile.
fn unless_gone<T: Default>(outcome: std::io::Result<T>) -> Result<T> {
    match outcome {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(T::default()),
        outcome => Ok(outcome?),
    }
}
