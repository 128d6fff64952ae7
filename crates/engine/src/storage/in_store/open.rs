//! The beginning of a start with a store: it fences the former process, and makes the directory fit the log.
//!
//! The store counts from the first record that names a checkpoint. Until then the directory counts, and each start copies its log.

use std::path::Path;
use std::sync::Arc;

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::FileStore;
use millpond_connector::log::BatchLog;
use millpond_connector::remedy::{Term, setting};
use millpond_connector::sink::SinkStart;
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;
use millpond_state::Snapshot;
use millpond_wal::LocalBatchLog;
use millpond_wal::durable::{delete, failed, sync_directory};

use super::fence::{Listed, Objects, last};
use super::log::StoreLog;
use super::object::{self, Head};
use crate::operators::program::Program;
use crate::protocol::manifest::Manifest;
use crate::protocol::recovery_checks as rules;
use crate::protocol::role::KEPT;
use crate::protocol::settings::Settings;
use crate::storage::checkpoints::{Need, Stored};
use crate::storage::directory::{CACHE, TRANSFER, open_checkpoints};
use crate::storage::fit;
use crate::storage::names::{batch_of, prefix};
use crate::storage::record::TaskRecord;
use crate::storage::rescale::mark;
use crate::threads::actor::Runtime;

/// What `committed` of a record says after an end that has left records or plans in the log. While a process runs it is 0, and after
/// an end that has left none it is the last batch.
pub(crate) const UNFINISHED: BatchTime = BatchTime::from_ms(1);

pub(crate) struct Opening<'a> {
    objects: Objects,
    path: &'a Path,
    settings: &'a Settings,
}

/// A fenced log, and the head for its next object.
pub(crate) struct Fenced<'a>(Opening<'a>, Listed, Head);

impl<'a> Opening<'a> {
    pub(crate) fn new(store: &Arc<dyn FileStore>, path: &'a Path, settings: &'a Settings, runtime: &Runtime) -> Self {
        Opening { objects: Objects { store: store.clone(), runtime: runtime.clone() }, path, settings }
    }

    /// Takes the log over, and fetches a checkpoint unless the directory was the last to use it.
    pub(crate) fn take_over(self, parts: &mut Program, wall_ms: u64) -> Result<Fenced<'a>> {
        let (local, seen) = (self.local()?, self.objects.newest(&self.objects.list()?)?.record);
        // A start that is refused leaves the running process alone.
        self.check(&seen, local.as_ref())?;
        self.check_no_cluster(&seen)?;
        let stored = self.check_program(&seen, parts)?;
        if let Some(stored) = stored.filter(|_| seen.committed == BatchTime::default() && !self.was_last_user(&seen)) {
            self.try_sinks(&stored, parts)?;
        }
        let listed = self.objects.fence()?;
        let fenced = self.objects.runtime.now();
        let mut head = self.objects.newest(&listed)?;
        let record = &mut head.record;
        self.check(record, local.as_ref())?;
        delete(&self.path.join(TRANSFER))?;
        let is_last_user = self.was_last_user(record);
        // A process with this directory would still hold its lock.
        let may_run = record.committed == BatchTime::default() && !is_last_user;
        match record.checkpoints.last().and_then(|name| batch_of(name)) {
            Some(uploaded) if is_last_user && local.as_ref().is_some_and(|local| local.batch >= uploaded) => {}
            Some(_) => {
                self.fetch(record, KEPT, |manifest| manifest).map_err(|error| self.objects.blame(&listed, error))?;
                self.objects.runtime.random(&mut record.run)?;
                mark_as_cache(self.path, &record.run)?;
            }
            None => {
                mark::write_alone(&*self.objects.store, &self.settings.application)?;
                self.objects.runtime.random(&mut record.run)?;
                record.deployment = local.map(|local| local.deployment).unwrap_or_default();
                head.span = 0..0;
            }
        }
        if may_run {
            self.objects.outwait_lease(fenced)?;
        }
        // The former process may be deleting earlier checkpoints.
        record.checkpoints.drain(..record.checkpoints.len().saturating_sub(KEPT));
        (record.epoch, record.committed) = (wall_ms.max(record.epoch + 1), BatchTime::default());
        Ok(Fenced(self, listed, head))
    }

    /// Ends the log for good, and makes a plain directory of its last checkpoint, with which the application moves into a cluster.
    pub(crate) fn hand_over(self, parts: &Program) -> Result<()> {
        let ended = |listed: &Listed| {
            let head = self.objects.newest(listed)?;
            if head.record.checkpoints.last().and_then(|name| batch_of(name)) == Some(head.record.committed) {
                return Ok(head);
            }
            Err(Error::configuration(format!(
                "the process with its log in {} still runs, or has left records in it. Start it without the cluster if it is gone, \
                 and stop it gracefully",
                self.objects.root()
            )))
        };
        let mut record = ended(&self.objects.list()?)?.record;
        self.check(&TaskRecord { successor: None, ..record.clone() }, self.local()?.as_ref())?;
        if record.successor.is_none() {
            self.check_program(&record, parts)?;
            let listed = self.objects.fence()?;
            let head = ended(&listed)?;
            record = TaskRecord { successor: Some(self.settings.application.clone()), ..head.record };
            if !self.objects.put(last(&listed) + 1, &object::encode(&Head { record: record.clone(), ..head }, &[]))? {
                return Err(Error::new(ErrorKind::Retry, "another process moves the application into the cluster"));
            }
        }
        self.fetch(&record, 1, |manifest| Manifest { log: BlockId([0; 16]), ..manifest })?;
        delete(&self.path.join(CACHE))
    }

    /// Returns the checkpoint of the directory, unless no program has started with it.
    fn local(&self) -> Result<Option<Manifest>> {
        let newest = || {
            Snapshot::newest(Arc::new(open_checkpoints(self.path)?))?
                .snapshot
                .map(|found| Manifest::decode(found.meta()))
                .transpose()
        };
        let is_cache = self.path.join(CACHE).exists();
        let local = newest().or_else(|error| if is_cache { Ok(None) } else { Err(error) })?;
        let has_input = || {
            let (log, mut entries) = (LocalBatchLog::new(&self.path.join("log"), self.settings.log_options()), 0);
            let read = log.recover(&mut |_, _| {
                entries += 1;
                Ok(())
            });
            read.and(log.close()).is_err() || entries > 0
        };
        Ok(local.filter(|local| local.batch > local.zero || self.path.join("log").exists() && has_input()))
    }

    fn check(&self, record: &TaskRecord, local: Option<&Manifest>) -> Result<()> {
        let (root, path) = (self.objects.root(), self.path.display());
        let (is_begun, is_uploaded) = (record.deployment != [0; 16], !record.checkpoints.is_empty());
        Err(Error::configuration(match local {
            _ if record.successor.is_some() => {
                format!(
                    "a cluster has continued the application in {root}, so it cannot run alone with this store again. To leave a cluster of one \
                     task for good, start with its directory and an empty store"
                )
            }
            Some(local) if is_begun && local.deployment != record.deployment => format!(
                "{path} holds other state than {root}. Choose an empty directory to continue the store, or an empty store to continue the directory"
            ),
            None if is_begun && !is_uploaded => {
                format!(
                    "a directory has begun to move to {root}, and has not uploaded its state yet. Start with that directory"
                )
            }
            _ if !is_uploaded && self.path.join(CACHE).exists() && !self.path.join("log").exists() => {
                format!(
                    "{path} is the cache of a store, but {root} has no log. Name the store that the application had before"
                )
            }
            _ => return Ok(()),
        }))
    }

    /// Refuses to begin a log beside checkpoints. A cluster has its log elsewhere, so neither would learn of the other.
    fn check_no_cluster(&self, record: &TaskRecord) -> Result<()> {
        if record.deployment != [0; 16]
            || self.objects.files().list(|name| batch_of(name).is_some())?.is_empty()
            || mark::is_alone(&self.objects.store, &self.settings.application)?
        {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "{} has the checkpoints of a cluster. To leave a cluster of one task for good, start with its directory and an empty store",
            self.objects.root()
        )))
    }

    fn was_last_user(&self, record: &TaskRecord) -> bool {
        std::fs::read(self.path.join(CACHE)).is_ok_and(|user| user == record.run)
    }

    /// Reads the cursors as the start will, which disturbs no running process.
    fn try_sinks(&self, stored: &Manifest, parts: &mut Program) -> Result<()> {
        let run = parts.graph.run.insert([0; 16]);
        self.objects.runtime.random(run)?;
        for entry in &mut parts.graph.sinks {
            let start = SinkStart {
                run: *run,
                buffer_bytes: self.settings.limits.output,
                ..fit::sink_start(
                    &entry.name,
                    &self.settings.application,
                    stored,
                    self.path,
                    &parts.graph.shared_by_sinks,
                )
            };
            fit::read_cursor(entry, &start, &parts.graph.incidents)?;
        }
        Ok(())
    }

    /// Returns the checkpoint with which it has compared the program.
    fn check_program(&self, record: &TaskRecord, parts: &Program) -> Result<Option<Manifest>> {
        // A damaged checkpoint is the concern of the fetch.
        let Some(Ok(stored)) = record.checkpoints.last().map(|name| self.objects.files().find(name)) else {
            return Ok(None);
        };
        let (manifest, root) = (Manifest::decode(&stored.manifest.meta)?, self.objects.root().to_string());
        rules::check_manifest(&root, &manifest, &self.settings.application, manifest.interval_ms)?;
        let earlier = fit::check_program(&stored.manifest, parts, self.settings, self.path)?;
        let changes = parts.graph.fingerprint.within(&earlier).difference(&earlier);
        // Only the batches of an earlier release are computed again.
        let has_results = manifest.parser.is_some() && !self.settings.replays;
        if has_results
            || record.committed > BatchTime::default()
            || changes.is_empty()
            || self.settings.accept_changed_program
        {
            return Ok(Some(manifest));
        }
        Err(Error::configuration(format!(
            "the program was changed while its process in {root} still runs, or after that was killed: {}. Stop the program that ran \
             before gracefully; or accept the change by name: accept_changed_program()",
            changes.join("; ")
        )))
    }

    /// Makes the directory again, from the newest of `candidates` checkpoints that is whole.
    fn fetch(&self, record: &TaskRecord, candidates: usize, change: fn(Manifest) -> Manifest) -> Result<()> {
        mark_as_cache(self.path, &[])?;
        let (files, snapshots) = (self.objects.files(), open_checkpoints(self.path)?);
        let fetch = |name: &String| -> Result<Stored> {
            let stored = files.find(name)?;
            files.fetch(&stored, &snapshots, &self.path.join(TRANSFER), Need::Now).map(|()| stored)
        };
        let mut fetched = record.checkpoints.iter().rev().take(candidates).map(fetch);
        let stored = match fetched.next().expect("the callers have found a checkpoint") {
            Err(error) if error.kind() == ErrorKind::Restore => {
                tracing::error!(%error, "the newest checkpoint cannot be fetched; trying an older one");
                fetched.next().unwrap_or(Err(error))?
            }
            stored => stored?,
        };
        stored.install(&snapshots, change(Manifest::decode(&stored.manifest.meta)?).encode())?;
        delete(&self.path.join("log"))
    }
}

impl Fenced<'_> {
    /// Returns the log, with all that follows the checkpoint of the directory.
    pub(crate) fn into_log(self, manifest: &Manifest) -> Result<StoreLog> {
        let Fenced(Opening { objects, path, settings }, listed, head) = self;
        let record = &head.record;
        let (moves_in, cache) = (record.checkpoints.is_empty(), path.join(TRANSFER).join(prefix(&record.run) + "log"));
        let log = StoreLog::open(objects.clone(), listed.clone(), head, cache)?;
        if moves_in {
            log.import(&LocalBatchLog::new(&path.join("log"), settings.log_options()), manifest.log)?;
        } else {
            log.load(manifest.log).map_err(|error| objects.blame(&listed, error))?;
            delete(&path.join("log"))?;
        }
        Ok(log)
    }
}

/// Notes that the log of a directory is in a store. The directory is up to date while the newest record has `user` as its run.
pub(crate) fn mark_as_cache(directory: &Path, user: &[u8]) -> Result<()> {
    let path = directory.join(CACHE);
    std::fs::write(&path, user).map_err(|error| failed("write", &path, error))?;
    sync_directory(directory)
}

/// Refuses to run from a cache alone.
pub(crate) fn check_no_cache(directory: &Path) -> Result<()> {
    if !directory.join(CACHE).exists() {
        return Ok(());
    }
    Err(Error::configuration(format!(
        "{} is only a cache, because the log of the application is in a store. Name that with {}, or as the place for the checkpoints \
         of a cluster with one task",
        directory.display(),
        setting("store", Term("ObjectFiles::at(url)", "url"))
    )))
}
