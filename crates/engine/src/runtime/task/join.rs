//! The beginning of a start in a cluster: is the directory the newest state of the application? If not, it is made again.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use super::control::Control;
use crate::protocol::manifest::Manifest;
use crate::protocol::recovery_checks::check_plans;
use crate::protocol::role::{CHANGED, Goal, KEPT, RESTORING};
use crate::protocol::settings::Settings;
use crate::storage::checkpoints::{Checkpoints, Need, Stored};
use crate::storage::directory::{CACHE, Directory, TRANSFER, open_checkpoints};
use crate::storage::journal::append_all;
use crate::storage::names::batch_of;
use crate::storage::plans::LogState;
use crate::storage::record::{TaskHistory, TaskRecord};
use crate::threads::actor::Runtime;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchLog, BatchPlan, LogEntry};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;
use millpond_state::{LocalSnapshotStore, Snapshot, SnapshotStore};
use millpond_wal::durable::{delete, failed, sync_directory};
use millpond_wal::{DirectoryLock, LocalBatchLog};

/// What a directory knows of the application.
struct Local {
    manifest: Manifest,
    runs: Vec<[u8; 16]>,
    /// P.
    planned: BatchTime,
}

impl Local {
    /// Returns `None` if there is no checkpoint.
    fn read(path: &Path, log: &dyn BatchLog) -> Result<Option<Local>> {
        let snapshots = Arc::new(open_checkpoints(path)?);
        let Some(snapshot) = Snapshot::newest(snapshots)?.snapshot else { return Ok(None) };
        let manifest = Manifest::decode(snapshot.meta())?;
        let mut state = LogState::default();
        log.recover(&mut |at, entry| state.read(at, entry, manifest.batch, manifest.log))?;
        log.close()?;
        state.check_end()?;
        check_plans(&path.display().to_string(), &manifest, state.plans.iter())?;
        let planned = state.plans.iter().last().map_or(manifest.batch, |plan| plan.last);
        Ok(Some(Local { runs: manifest.runs.iter().copied().chain(state.runs).collect(), planned, manifest }))
    }

    /// Like [`read`](Self::read), and `None` also for a copy or a damaged directory. Refuses the state of another deployment.
    fn read_own(path: &Path, log: &dyn BatchLog, storage: &TaskStorage, newest: &TaskRecord) -> Result<Option<Local>> {
        if path.join(RESTORING).exists() || path.join(CACHE).exists() {
            return Ok(None);
        }
        let local = Local::read(path, log).unwrap_or_else(|error| {
            tracing::warn!(%error, directory = %path.display(), "the directory cannot be used; it is made again");
            None
        });
        if local.as_ref().is_none_or(|local| local.manifest.deployment == newest.deployment || local.is_empty()) {
            return Ok(local);
        }
        let (path, application, log) = (path.display(), storage.task.id(), storage.log.describe());
        let what = format!(
            "{path} holds other state than that of application `{application}` in {log}. Choose an empty directory to \
             continue that state; or give this application another id"
        );
        Err(Error::new(ErrorKind::Restore, what))
    }

    /// Whether there is no batch yet: a process that died before it joined leaves such a directory.
    fn is_empty(&self) -> bool {
        self.planned == self.manifest.zero
    }

    /// Whether all that the task log contains comes from this directory.
    fn has_all(&self, history: &TaskHistory) -> bool {
        let knows =
            |newest: &TaskRecord| newest.deployment == self.manifest.deployment && self.runs.contains(&newest.run);
        // A directory that was restored from a backup knows the run, but not its newest plans.
        history.newest.as_ref().is_none_or(knows) && history.end().is_none_or(|(batch, _)| batch <= self.planned)
    }
}

/// Maximum number of fetches in a row, if the owner uploads newer checkpoints meanwhile.
const FETCHES: usize = 8;

/// What a task needs to join its cluster.
#[derive(Clone, Copy)]
pub(crate) struct Joining<'a> {
    pub(crate) storage: &'a TaskStorage,
    pub(crate) settings: &'a Settings,
    pub(crate) control: &'a Arc<Control>,
    pub(crate) runtime: &'a Runtime,
}

impl Joining<'_> {
    /// Makes the directory a copy of the task if another process has continued it since the directory was used, or if the directory is
    /// lost. Disturbs no process. The directory must be locked.
    ///
    /// Returns what the task log contains then.
    ///
    /// # Errors
    /// Fails if Kafka or the object store cannot be reached, if the state was never uploaded, or if the directory belongs to
    /// another deployment.
    pub(crate) fn bring_up_to_date(self, path: &Path) -> Result<TaskHistory> {
        let (storage, log) = (self.storage, self.log_in(path));
        delete(&path.join(TRANSFER))?;
        let mut history = TaskHistory::read_recent(&*storage.log)?;
        history.check_not_continued(&storage.task)?;
        let is_current = |history| {
            if self.control.goal() < Goal::Own {
                let what = format!("no other process has committed to {} yet", storage.log.describe());
                return Err(Error::new(ErrorKind::Retry, what));
            }
            millpond_connector::failpoints::reach("directory-current");
            Ok(history)
        };
        let Some(newest) = &history.newest else { return is_current(history) };
        let own = Local::read_own(path, &log, storage, newest)?.filter(|local| local.has_all(&history));
        // After a fall-back, the directory has an older checkpoint than the store. Another version may need the newer one.
        let uploaded = history.newest_checkpoint().and_then(|name| batch_of(&name));
        if own.as_ref().is_some_and(|own| Some(own.manifest.batch) >= uploaded || !self.changes_version(&history)) {
            return is_current(history);
        }
        let newest_checkpoint =
            |history: &TaskHistory| history.newest_checkpoint().ok_or_else(|| no_checkpoint(history, storage));
        let need = || if self.control.goal() < Goal::Own { Need::Later } else { Need::Now };
        let mut name = newest_checkpoint(&history)?;
        let fetching = Fetching { path, joining: self, snapshots: open_checkpoints(path)? };
        // The directory may be the only whole copy, so it stays until that checkpoint is here.
        if let Some(Err(error)) = own.map(|_| fetching.fetch(&name, need())) {
            return if error.kind() == ErrorKind::Restore { is_current(history) } else { Err(error) };
        }
        tracing::debug!(directory = %path.display(), "fetching the state, which another process has continued");
        mark_as_copy(path)?;
        // A copy owes no upload, and its checkpoint may be older than the newest when it takes over.
        delete(&path.join(CHANGED))?;
        delete(&path.join(CACHE))?;
        let mut fetches = 0;
        // The owner may work on, and replace files or delete plans during a long fetch. Each further one is shorter.
        let stored = loop {
            let fetched = fetching.fetch(&name, need());
            fetches += 1;
            let is_enough = |history: &TaskHistory| {
                history
                    .plans
                    .first()
                    .is_some_and(|(_, plan)| Some(plan.last) <= batch_of(&name) && plan.earlier.is_none())
            };
            // A fall-back needs older plans.
            history = TaskHistory::read_back(&*storage.log, false, |history| fetched.is_ok() && is_enough(history))?;
            let newest = newest_checkpoint(&history)?;
            if newest == name {
                break fetched.or_else(|error| fetching.fall_back(&history, need(), error))?;
            }
            if fetches == FETCHES {
                let is_kept = history.newest.iter().any(|record| record.checkpoints.contains(&name));
                let what = format!("the checkpoints of {} are replaced faster than they can be fetched", storage.task);
                break fetched.ok().filter(|_| is_kept).ok_or_else(|| Error::new(ErrorKind::Retry, what))?;
            }
            name = newest;
        };
        fetching.make_again(&stored, &history, &log)?;
        millpond_connector::failpoints::reach("directory-current");
        Ok(history)
    }

    /// Returns whether another version has committed the newest batch. Its result may not fit an older checkpoint.
    fn changes_version(self, history: &TaskHistory) -> bool {
        history.planned_by.is_some_and(|run| self.control.is_other_version(run))
    }

    /// Refuses a directory that a start of the task would not replace, or that is in use.
    pub(crate) fn check_replaceable(self, path: &Path) -> Result<()> {
        let storage = self.storage;
        let _lock = Directory::lock(path)?;
        let newest = TaskHistory::read_newest(&*storage.log)?.newest.ok_or_else(|| is_gone(storage))?;
        Local::read_own(path, &self.log_in(path), storage, &newest).map(drop)
    }

    /// Returns whether a task was interrupted in this directory, and nobody has continued it. No other process uses the directory, so the
    /// last owner is dead. After a graceful stop, the task belongs to whom the group assigns it (CL14).
    ///
    /// # Errors
    /// Fails if the task log cannot be read, or if another process uses the directory.
    pub(crate) fn is_continued_here(self, path: &Path) -> Result<bool> {
        let _lock = DirectoryLock::acquire(path)?;
        if path.join(RESTORING).exists() || path.join(CACHE).exists() {
            return Ok(false);
        }
        let history = TaskHistory::read_back(&*self.storage.log, false, |history| history.end().is_some())?;
        let uploaded =
            history.newest.iter().flat_map(|newest| &newest.checkpoints).filter_map(|name| batch_of(name)).max();
        if uploaded.is_some() && history.end().is_none_or(|(planned, _)| uploaded >= Some(planned)) {
            return Ok(false);
        }
        // What is wrong with the directory is said when it is opened.
        let local = Local::read(path, &self.log_in(path)).unwrap_or_default();
        Ok(local.is_some_and(|local| !local.is_empty() && local.has_all(&history)))
    }

    /// Returns the runs that the checkpoint in a directory has passed through on any machine, oldest first.
    pub(crate) fn runs_in(self, path: &Path) -> Vec<[u8; 16]> {
        let local = Directory::lock(path).and_then(|_lock| Local::read(path, &self.log_in(path))).unwrap_or_default();
        local.map(|local| local.manifest.runs).unwrap_or_default()
    }

    fn log_in(self, path: &Path) -> LocalBatchLog {
        LocalBatchLog::new(&path.join("log"), self.settings.log_options())
    }
}

/// From now on, a start uses only the files of the directory, and not its checkpoints or plans.
pub(crate) fn mark_as_copy(path: &Path) -> Result<()> {
    mark(path, RESTORING)
}

/// Creates a file in a directory, durably, unless it exists.
pub(crate) fn mark(path: &Path, name: &str) -> Result<()> {
    let marker = path.join(name);
    File::options()
        .create(true)
        .append(true)
        .open(&marker)
        .and_then(|file| file.sync_all())
        .map_err(|error| failed("create", &marker, error))?;
    sync_directory(path)
}

pub(crate) fn is_gone(storage: &TaskStorage) -> Error {
    let what = format!("{} is empty now, and was not before. Was it deleted?", storage.log.describe());
    Error::new(ErrorKind::Restore, what)
}

/// The error of a start that needs a checkpoint although none was uploaded.
fn no_checkpoint(history: &TaskHistory, storage: &TaskStorage) -> Error {
    if history.newest.is_none() {
        return is_gone(storage);
    }
    let (application, log) = (storage.task.id(), storage.log.describe());
    Error::new(
        ErrorKind::Restore,
        format!(
            "application `{application}` has begun on another machine, which has not uploaded its state yet, says {log}. Start it \
             with the directory of that machine; or start with a new application id"
        ),
    )
}

struct Fetching<'a> {
    path: &'a Path,
    joining: Joining<'a>,
    /// Opened once, because opening deletes the files that no checkpoint of the directory contains.
    snapshots: LocalSnapshotStore,
}

impl Fetching<'_> {
    /// Fetches a checkpoint, without the files that the directory has.
    fn fetch(&self, name: &str, need: Need) -> Result<Stored> {
        let checkpoints = Checkpoints::new(&self.joining.storage.checkpoints).on(self.joining.runtime);
        let stored = self.described(name).map_or_else(|| checkpoints.find(name), Ok)?;
        checkpoints.fetch(&stored, &self.snapshots, &self.path.join(TRANSFER), need)?;
        let marker = self.path.join(RESTORING);
        std::fs::write(&marker, [name.as_bytes(), &stored.encode()?].concat())
            .map_err(|error| failed("write", &marker, error))?;
        Ok(stored)
    }

    /// Returns a checkpoint if the last fetch has left its description and all its files, so that the store is not needed.
    fn described(&self, name: &str) -> Option<Stored> {
        let marker = std::fs::read(self.path.join(RESTORING)).ok()?;
        let stored = Stored::decode(name, marker.strip_prefix(name.as_bytes())?).ok()?;
        let is_whole =
            stored.files().all(|(_, file)| self.snapshots.size(&file.name).ok().flatten() == Some(file.bytes));
        is_whole.then_some(stored)
    }

    /// Fetches the checkpoint before the newest one, which is damaged or out of reach. Its plans and shuffled records are kept too.
    fn fall_back(&self, history: &TaskHistory, need: Need, error: Error) -> Result<Stored> {
        let older = history.newest.as_ref().and_then(|newest| newest.checkpoints.iter().nth_back(KEPT - 1));
        let saves_wait = |older: &str| !self.joining.changes_version(history) && self.described(older).is_some();
        let older = older.filter(|older| error.kind() == ErrorKind::Restore || saves_wait(older));
        let Some(Ok(stored)) = older.map(|older| self.fetch(older, need)) else { return Err(error) };
        tracing::error!(%error, older = stored.name, "the newest checkpoint cannot be fetched; falling back to an older one");
        Ok(stored)
    }

    /// Makes checkpoint and log from what was fetched. The results follow when the task is followed or claimed.
    fn make_again(&self, stored: &Stored, history: &TaskHistory, log: &LocalBatchLog) -> Result<()> {
        let manifest = Manifest::decode(&stored.manifest.meta)?;
        let snapshot = manifest.batch;
        let plans: Vec<&BatchPlan> =
            history.plans.iter().map(|(_, plan)| plan).filter(|plan| plan.last > snapshot).collect();
        check_plans(&self.joining.storage.log.describe(), &manifest, plans.iter().copied())?;
        // The log begins anew, so the checkpoint needs nothing of the earlier one.
        let meta = Manifest { log: BlockId([0; 16]), ..manifest }.encode();
        stored.install(&self.snapshots, meta)?;
        // A standby opens no database, which would replace that of an earlier owner and its removed keys.
        ["log", "live"].iter().try_for_each(|part| delete(&self.path.join(part)))?;
        let runs = history.runs.iter().copied().map(LogEntry::Run);
        log.recover(&mut |_, _| Ok(()))?;
        append_all(log, runs.chain(plans.into_iter().cloned().map(LogEntry::Plan)).collect())?;
        log.close()?;
        tracing::debug!(%snapshot, planned = ?history.end().map(|(batch, _)| batch), "state fetched");
        Ok(())
    }
}
