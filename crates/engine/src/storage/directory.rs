//! The directory of an application: its parts, lock, creation (H27) and checkpoints.
//!
//! ```text
//! LOCK           the process that holds the lock: pid and start time
//! log/           the write-ahead log
//! checkpoints/   immutable files and manifests
//! live/          the state database; deleted and recreated from the checkpoint at every start
//! spill/         persisted `Rdd`s that did not fit in memory; deleted at every start
//! transfer/      files on their way to or from an object store; deleted at every start
//! sink-NAME/     files of a sink, if it keeps any; only the sink changes them
//! orders/        the orders of the person on call, with their outcomes
//! note           the committed batch, for users; nothing depends on it
//! ```

use super::staged::staged_batches;
use std::fs::{Permissions, set_permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millpond_state::{LocalSnapshotStore, Snapshot, SnapshotStore, StateBackend, StateStore, StoreOptions};
use millpond_wal::DirectoryLock;

use super::rescale::{Predecessor, mark::check_no_predecessor};
use super::{history, savepoint, status_file};
use crate::graph::fingerprint::Fingerprint;
use crate::operators::program::Program;
use crate::operators::state::AnyOperator;
use crate::protocol::manifest::{Manifest, PARSER};
use crate::protocol::recovery_checks as rules;
use crate::protocol::role::CHANGED;
use crate::protocol::role::RESTORING;
use crate::protocol::settings::{SHARDS, Settings};
use crate::threads::actor::Runtime;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::{CALL, ON_THE_BUILDER, THEN_CALL, Term, setting};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::{PRIVATE, create_private, delete, failed, sync_above};

/// Default number of shuffle partitions: enough for the cores of a large machine, few enough for small batches.
const PARTITIONS: usize = 16;

const CHECKPOINTS: &str = "checkpoints";
const PARTS: [&str; 10] =
    ["log", CHECKPOINTS, "live", "spill", TRANSFER, RESTORING, CACHE, TRIAL, CHANGED, crate::protocol::admin::FOLDER];
/// Files on their way to or from an object store.
pub(crate) const TRANSFER: &str = "transfer";
/// Exists if the log is in a store.
pub(crate) const CACHE: &str = "cache";
/// Empty state on which a changed program is tried.
pub(crate) const TRIAL: &str = "trial";
/// Prefix of the directory of a sink. The sink's name follows, which may be `..`.
pub(super) const SINK: &str = "sink-";

/// Address of the console of the process that uses the directory.
pub(crate) const CONSOLE: &str = "console";

/// An open and locked directory.
pub(crate) struct Directory {
    path: PathBuf,
    pub(crate) snapshots: Arc<LocalSnapshotStore>,
    /// Checkpoints that failed verification and were skipped. They are logged as errors.
    pub(crate) rejected: Vec<String>,
    /// The checkpoints that are uploaded, oldest first.
    pub(crate) uploaded: Vec<String>,
    options: StoreOptions,
    _lock: DirectoryLock,
}

impl Directory {
    /// Locks a directory, and deletes the leftovers of a killed process.
    ///
    /// # Errors
    /// Fails if the directory is in use or contains foreign files. A foreign directory is not changed.
    pub(crate) fn lock(path: &Path) -> Result<DirectoryLock> {
        Directory::lock_within(path, Duration::ZERO)
    }

    /// Like [`lock`](Self::lock), but gives another process this long to end.
    pub(crate) fn lock_within(path: &Path, limit: Duration) -> Result<DirectoryLock> {
        look_for_strangers(path)?;
        let lock = DirectoryLock::acquire_within(path, limit)?;
        delete(&path.join("spill")).map(|()| lock)
    }

    /// Finds the newest checkpoint. A new directory gets an empty first checkpoint at zero time.
    ///
    /// # Errors
    /// Fails if the directory does not match the settings.
    pub(crate) fn open(
        lock: DirectoryLock,
        settings: &Settings,
        parts: &Program,
        runtime: &Runtime,
        zero: BatchTime,
        storage: Option<&TaskStorage>,
        predecessor: Option<&Predecessor>,
    ) -> Result<(Directory, Manifest)> {
        let (path, predecessor) = (path_of(settings)?, predecessor.zip(storage));
        let snapshots = Arc::new(open_checkpoints(&path)?);
        let options = StoreOptions {
            memory_limit_bytes: settings.limits.state,
            block_cache_bytes: settings.limits.block_cache,
            write_buffer_bytes: settings.limits.write_buffer,
            shards: SHARDS,
            partitions: settings.partitions.unwrap_or(PARTITIONS),
            retained_snapshots: settings.retained_checkpoints,
            backend: settings.state_backend,
            defer_compaction: true,
            is_rewritten: settings.erase_within.is_some(),
            open_files_limit: open_files_limit(storage.map_or(1, |storage| storage.task.count)),
            ..StoreOptions::default()
        };
        let mut directory =
            Directory { path, snapshots, rejected: Vec::new(), uploaded: Vec::new(), options, _lock: lock };
        let manifest = match directory.newest()? {
            Some(snapshot) => {
                let what = format!("{} was created with", directory.name());
                check_backend(snapshot.manifest(), settings, &what)?;
                directory.options.partitions = partitions_of(snapshot.manifest().partitions as usize, settings, &what)?;
                // A cluster task falls back to its uploads.
                directory.snapshots.set_unverified(settings.verify_in_background && storage.is_none());
                let manifest = Manifest::decode(snapshot.meta())?;
                if let (Some(savepoint), None) = (&settings.savepoint, storage) {
                    savepoint::check_origin(savepoint, &directory.name(), &manifest)?;
                }
                manifest
            }
            None => {
                directory.check_no_log()?;
                // The directory itself must be durable before anything external depends on it.
                sync_above(&directory.path)?;
                match (&settings.savepoint, predecessor) {
                    (Some(savepoint), _) => directory.create_from(savepoint, settings, runtime)?,
                    (_, Some((predecessor, storage))) => directory.inherit(predecessor, storage, settings, parts)?,
                    _ => {
                        storage.map_or(Ok(()), check_no_predecessor)?;
                        directory.create(settings, runtime, zero)?
                    }
                }
            }
        };
        rules::check_manifest(&directory.name(), &manifest, &settings.application, settings.interval_ms())?;
        predecessor.map_or(Ok(()), |(predecessor, storage)| predecessor.check_continued(&storage.task, &manifest))?;
        Ok((directory, manifest))
    }

    /// Returns the directory's path for messages.
    pub(crate) fn name(&self) -> String {
        self.path.display().to_string()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.path.join("log")
    }

    pub(crate) fn spill_path(&self) -> PathBuf {
        self.path.join("spill")
    }

    /// Returns the directory for a sink's own files. It exists if the sink has created it.
    pub(crate) fn sink_path(&self, sink: &str) -> PathBuf {
        sink_path(&self.path, sink)
    }

    /// Returns whether a sink's directory has committed output that only this sink can deliver.
    pub(crate) fn has_staged_output(&self, sink: &str) -> Result<bool> {
        let path = self.sink_path(sink);
        let batches = staged_batches(&path).map_err(|error| {
            Error::new(ErrorKind::Restart, format!("cannot read {}", path.display())).with_source(error)
        })?;
        Ok(!batches.is_empty())
    }

    pub(crate) fn partitions(&self) -> usize {
        self.options.partitions
    }

    /// Returns the newest usable checkpoint.
    fn newest(&mut self) -> Result<Option<Snapshot>> {
        let newest = Snapshot::newest(self.snapshots.clone()).map_err(|error| self.without_checkpoint(error))?;
        self.rejected = newest
            .rejected
            .iter()
            .map(|rejected| {
                let batch = BatchTime::from_ms(rejected.batch);
                format!(
                    "checkpoint {batch} in {} cannot be used: {}; falling back to an older one",
                    self.name(),
                    rejected.reason
                )
            })
            .collect();
        for rejected in &self.rejected {
            tracing::error!("{rejected}");
        }
        Ok(newest.snapshot)
    }

    /// Adds the directory and a way out to the error that no checkpoint is usable.
    fn without_checkpoint(&self, error: millpond_state::Error) -> Error {
        let error = Error::from(error);
        let what = match error.kind() {
            ErrorKind::Restore => ". Restore the directory, or start with a new one and a new application id",
            _ => "",
        };
        Error::new(error.kind(), format!("{}: {}{what}", self.name(), error.message()))
    }

    fn store(
        &self,
        snapshot: Option<&Snapshot>,
        operators: &[Arc<dyn AnyOperator>],
    ) -> millpond_state::Result<StateStore> {
        let tables = Vec::from_iter(operators.iter().flat_map(|operator| operator.tables()));
        StateStore::open_for(&tables, &self.path.join("live"), snapshot, self.options.clone())
    }

    /// Opens the state of the newest checkpoint in the live directory.
    pub(crate) fn open_state(
        &mut self,
        operators: &[Arc<dyn AnyOperator>],
    ) -> Result<(StateStore, Manifest, Snapshot)> {
        let snapshot = self
            .newest()?
            .ok_or_else(|| Error::new(ErrorKind::Restore, format!("{} has no checkpoint any more", self.name())))?;
        let manifest = Manifest::decode(snapshot.meta())?;
        let store = self.store(Some(&snapshot), operators);
        let store = store.map_err(|error| self.does_not_open(&snapshot, error))?;
        // Fails on file systems without modes.
        let _ = set_permissions(self.path.join("live"), Permissions::from_mode(PRIVATE));
        Ok((store, manifest, snapshot))
    }

    /// Handles a checkpoint whose database does not open. If one of its files is corrupt, it is marked as bad here,
    /// because the background verification never gets to it. Otherwise every start would fail on the same checkpoint,
    /// even if an older one is valid (H22).
    fn does_not_open(&self, snapshot: &Snapshot, error: millpond_state::Error) -> Error {
        if error.kind() != millpond_state::ErrorKind::Corrupt {
            return error.into();
        }
        match snapshot.verify(&|| true) {
            Err(damage) if damage.kind() == millpond_state::ErrorKind::Corrupt => {
                Error::new(ErrorKind::Restart, format!("{}: {damage} ({error})", self.name()))
            }
            _ => error.into(),
        }
    }

    /// Publishes an empty first checkpoint at zero time, which gives the directory its identity. If the process is
    /// killed before that, the next start treats the directory as new.
    fn create(&mut self, settings: &Settings, runtime: &Runtime, zero: BatchTime) -> Result<Manifest> {
        let manifest = Manifest {
            application: settings.application.clone(),
            deployment: deployment(runtime)?,
            batch: zero,
            zero,
            interval_ms: settings.interval_ms(),
            fingerprint: Fingerprint::default(),
            plans: 0,
            log: BlockId([0; 16]),
            runs: Vec::new(),
            sinks: Vec::new(),
            sources: Vec::new(),
            accumulators: Default::default(),
            routes: None,
            additions: None,
            parser: Some(PARSER),
            has_older_rows: Some(false),
            erased: None,
        };
        let store = self.store(None, &[])?;
        publish(&store, &*self.snapshots, &manifest)?;
        Ok(manifest)
    }

    /// Publishes a first checkpoint copied from a savepoint: a new deployment with the old state and positions (H25).
    fn create_from(&mut self, savepoint: &Path, settings: &Settings, runtime: &Runtime) -> Result<Manifest> {
        let snapshot = savepoint::open(savepoint)?;
        let what = format!("the savepoint in {} has", savepoint.display());
        check_backend(snapshot.manifest(), settings, &what)?;
        self.options.partitions = partitions_of(snapshot.manifest().partitions as usize, settings, &what)?;
        let manifest = Manifest {
            application: settings.application.clone(),
            deployment: deployment(runtime)?,
            log: BlockId([0; 16]),
            runs: Vec::new(),
            // For this deployment, all sinks are new.
            sinks: Vec::new(),
            routes: None,
            additions: None,
            ..Manifest::decode(snapshot.meta())?
        };
        snapshot.copy_to(&*self.snapshots, &self.path.join("live"), manifest.encode())?;
        Ok(manifest)
    }

    /// Creates the first checkpoint from the state of an application with other tasks.
    fn inherit(
        &mut self,
        from: &Predecessor,
        storage: &TaskStorage,
        settings: &Settings,
        parts: &Program,
    ) -> Result<Manifest> {
        let (store, manifest) = from.assemble(storage, settings, parts, &self.path.join(TRANSFER), |partitions| {
            self.options.partitions = partitions;
            Ok(self.store(None, &parts.state.operators)?)
        })?;
        publish(&store, &*self.snapshots, &manifest)?;
        Ok(manifest)
    }

    /// Refuses a directory that has a log but no checkpoint: it is not new.
    fn check_no_log(&self) -> Result<()> {
        let log = self.log_path();
        if log.is_dir() && std::fs::read_dir(&log).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Error::new(
                ErrorKind::Restore,
                format!(
                    "{} holds a log but no checkpoint: its checkpoints were deleted. Restore them, or choose an empty directory",
                    self.name()
                ),
            ));
        }
        Ok(())
    }
}

pub(crate) fn sink_path(directory: &Path, sink: &str) -> PathBuf {
    directory.join(format!("{SINK}{sink}"))
}

/// Returns the directory that the program has set.
pub(crate) fn path_of(settings: &Settings) -> Result<PathBuf> {
    settings.directory.clone().ok_or_else(|| {
        Error::configuration(format!(
            "no directory set: the log and the checkpoints need one. {CALL} {directory} {ON_THE_BUILDER}",
            directory = setting("directory", "path")
        ))
    })
}

/// Opens the checkpoints of a directory. New ones are private, even if the directory is not.
pub(crate) fn open_checkpoints(directory: &Path) -> Result<LocalSnapshotStore> {
    let path = directory.join(CHECKPOINTS);
    create_private(&path).map_err(|error| failed("make the directory", &path, error))?;
    Ok(LocalSnapshotStore::open(&path)?)
}

/// Returns the number of partitions, which is fixed at creation (H13). `what` starts the error message if the settings
/// differ.
pub(crate) fn partitions_of(partitions: usize, settings: &Settings, what: &str) -> Result<usize> {
    match settings.partitions {
        Some(wanted) if wanted != partitions => Err(Error::configuration(format!(
            "{what} {partitions} partitions, the settings say {wanted}: the number is fixed at creation"
        ))),
        _ => Ok(partitions),
    }
}

/// Refuses state that another backend wrote. `what` starts the error message.
pub(super) fn check_backend(stored: &millpond_state::Manifest, settings: &Settings, what: &str) -> Result<()> {
    let way_out = match stored.backend() {
        None => return Ok(()),
        Some(written) if written == settings.state_backend => return Ok(()),
        Some(StateBackend::RocksDb) if cfg!(not(feature = "rocksdb")) => {
            "build Millpond with its feature `rocksdb`".to_owned()
        }
        Some(written) => {
            let backend = setting(
                "state_backend",
                Term(&format!("StateBackend::{written:?}"), &format!("\"{written}\"").to_lowercase()),
            );
            format!("{THEN_CALL} {backend} {ON_THE_BUILDER}")
        }
    };
    let (written, wanted) = match settings.state_backend {
        StateBackend::Memory => ("in RocksDB", "in memory"),
        _ => ("in memory", "in RocksDB"),
    };
    Err(Error::configuration(format!(
        "{what} its state {written}, this program keeps state {wanted}: this is fixed at creation. To go on with it {way_out}; or \
         start with a new directory and a new application id"
    )))
}

/// Creates the id of a new directory.
fn deployment(runtime: &Runtime) -> Result<[u8; 16]> {
    let mut id = [0; 16];
    runtime.random(&mut id)?;
    Ok(id)
}

/// Publishes a checkpoint of an unchanged store.
pub(crate) fn publish(store: &StateStore, snapshots: &dyn SnapshotStore, manifest: &Manifest) -> Result<()> {
    let batch = manifest.batch.as_ms();
    let frozen = store.freeze(batch, &millpond_state::on_this_thread)?;
    store.write_behind(frozen)?;
    store.checkpoint(batch, snapshots, manifest.encode())?;
    Ok(())
}

/// Refuses a directory with foreign files before changing anything in it (case I1).
fn look_for_strangers(path: &Path) -> Result<()> {
    let cannot = |error: std::io::Error| {
        Error::configuration(format!("cannot use {} as the directory of an application", path.display()))
            .with_source(error)
    };
    let entries = match std::fs::read_dir(path) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(cannot(error)),
    };
    for entry in entries {
        let entry = entry.map_err(cannot)?;
        let name = entry.file_name();
        if name == savepoint::MARKER {
            return Err(Error::configuration(format!(
                "{} is a savepoint: give the application a directory of its own and start it with from_savepoint(path)",
                path.display()
            )));
        }
        // The root of an ext4 volume contains `lost+found`.
        let files = ["LOCK", status_file::NAME, status_file::NEW, history::NAME, history::NEW, CONSOLE, "lost+found"];
        let is_of_sink = name.as_encoded_bytes().starts_with(SINK.as_bytes());
        let ours = is_of_sink || files.iter().chain(&PARTS).any(|part| name == *part);
        if !ours {
            let (shown, name) = (path.display(), name.to_string_lossy());
            return Err(Error::configuration(match path.join(CHECKPOINTS).is_dir() {
                true => format!("{shown} is the directory of an application, but also holds `{name}`. Move it away"),
                false => format!(
                    "{shown} is not the directory of an application: it holds `{name}`. Choose an empty one, or one that does not \
                     exist yet"
                ),
            }));
        }
    }
    Ok(())
}

/// Returns how many table files a database may keep open. All tasks together get a quarter of the process's descriptors.
fn open_files_limit(tasks: u32) -> i32 {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX);
    (limit / 4 / u64::from(tasks)).clamp(64, 1000) as i32
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_root_of_a_new_volume_may_be_the_directory() {
        let volume = tempfile::tempdir().expect("a directory");
        fs::create_dir(volume.path().join("lost+found")).expect("as mkfs makes it");
        assert!(look_for_strangers(volume.path()).is_ok());
    }

    #[test]
    fn a_stranger_beside_checkpoints_is_to_be_moved_away_and_costs_no_state() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("notes.txt"), "mine").expect("a file");
        let error = look_for_strangers(directory.path()).expect_err("not ours");
        assert!(error.to_string().contains("Choose an empty one"), "{error}");
        fs::create_dir(directory.path().join("checkpoints")).expect("a directory");
        let error = look_for_strangers(directory.path()).expect_err("a stranger");
        assert!(error.to_string().contains("`notes.txt`") && error.to_string().contains("Move"), "{error}");
        assert!(!error.to_string().contains("empty"), "{error}");
    }
}
