//! The thread that uploads checkpoints, and deletes what is no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::Sender;

use super::throttle::Throttle;
use crate::operators::program::Program;
use crate::protocol::manifest as engine;
use crate::runtime::mailbox::{Message, Reporter};
use crate::storage::checkpoints::{Checkpoints, Stored, Uploaded, make_empty};
use crate::storage::directory::{Directory, TRANSFER};
use crate::storage::in_store::log::StoreLog;
use crate::storage::journal::Journal;
use crate::storage::names::{batch_of, prefix};
use crate::storage::record::TaskHistory;
use crate::threads::actor::{Runtime, Worker};
use crate::threads::aside::at_low_priority;
use millpond_connector::cluster::TaskLog;
use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::{FileStore, FileVersion};
use millpond_connector::source::PartitionPosition;
use millpond_connector::time::BatchTime;
use millpond_state::{LocalSnapshotStore, Manifest, Snapshot, SnapshotStore};
use millpond_wal::durable::delete;

/// Bytes of objects of earlier runs that one upload reads to verify them. It reads at least one object, unless it is urgent.
const VERIFIED_BYTES: u64 = 64 << 20;
/// Number of times that one upload replaces lost objects.
const REPAIRS: usize = 2;
/// Maximum time until an upload that waits for the throttle notices that it is urgent.
const THROTTLE_STEP: Duration = Duration::from_millis(50);

/// How fast the uploads of a task may be.
#[derive(Default)]
pub(super) struct Speed {
    pub(super) throttle: Arc<Throttle>,
    /// The task stands still until the upload has ended, so the throttle does not apply.
    pub(super) is_urgent: AtomicBool,
    /// The context has ended, so its directory may belong to another one. Locked while an upload creates files there.
    pub(super) is_closed: Mutex<bool>,
}

impl Speed {
    /// Lets go of the uploader. Waits for its links in the directory, but never for the store.
    pub(super) fn abandon(&self, uploader: Worker<Job>) {
        *self.is_closed.lock().unwrap_or_else(PoisonError::into_inner) = true;
        uploader.abandon();
    }

    /// Uploads the newest full checkpoint at full speed. Returns the names of all that exist.
    pub(super) fn upload_now(&self, uploader: &Worker<Job>, runtime: &Runtime, limit: Duration) -> Result<Vec<String>> {
        let (done, uploaded) = crossbeam_channel::bounded(1);
        self.is_urgent.store(true, Ordering::Relaxed);
        uploader.send(Job::UploadNow(done));
        let uploaded = runtime.receive_within(&uploaded, limit);
        self.is_urgent.store(false, Ordering::Relaxed);
        uploaded.ok_or_else(|| {
            Error::new(
                ErrorKind::Retry,
                "the upload has not ended in time. Raise handover_timeout, or without a cluster graceful_stop_timeout",
            )
        })?
    }
}

/// Messages to the thread.
pub(super) enum Job {
    /// Upload the newest full checkpoint.
    Upload,
    /// The same, and answer with the names of all that exist.
    UploadNow(Sender<Result<Vec<String>>>),
    /// A committed record names these checkpoints. Delete earlier ones, and the plans that none of them needs.
    Retain(Vec<String>),
    /// This process has taken over. These checkpoints and runs were there before.
    Inherit { checkpoints: Vec<String>, runs: Vec<[u8; 16]> },
}

/// The log that follows the checkpoints.
pub(super) enum Log {
    OfTask(Arc<dyn TaskLog>),
    InStore(Arc<StoreLog>),
}

pub(super) struct Uploader {
    store: Arc<dyn FileStore>,
    log: Log,
    runtime: Runtime,
    snapshots: Arc<LocalSnapshotStore>,
    /// Temporary directory for links to the files that are being uploaded.
    scratch: PathBuf,
    run: [u8; 16],
    /// Earlier runs of this application. Their objects are deleted when no kept checkpoint contains them.
    earlier_runs: Vec<[u8; 16]>,
    /// The sources that receive what was shuffled.
    shuffles: Vec<String>,
    /// The checkpoints that exist, oldest first.
    stored: Vec<Stored>,
    /// Names of those that a record of an earlier run names. They are read before the first upload.
    unread: Vec<String>,
    speed: Arc<Speed>,
    /// The objects of the task at the last upload.
    listed: BTreeMap<String, FileVersion>,
    /// The objects that this run has written or read, as they were listed then.
    sound: BTreeMap<String, FileVersion>,
}

impl Uploader {
    pub(super) fn start(
        (store, log): (Arc<dyn FileStore>, Log),
        runtime: &Runtime,
        directory: &Directory,
        journal: &Journal,
        parts: &Program,
        speed: Arc<Speed>,
        reporter: Reporter,
    ) -> Result<Worker<Job>> {
        let run = journal.run;
        let mut uploader = Uploader {
            store,
            log,
            runtime: runtime.clone(),
            snapshots: directory.snapshots.clone(),
            // A process that reopens the directory may find a thread that has not ended yet.
            scratch: directory.path().join(TRANSFER).join(prefix(&run)),
            run,
            earlier_runs: Vec::new(),
            shuffles: parts.shuffles.inboxes.iter().map(|inbox| inbox.shuffle.clone()).collect(),
            stored: Vec::new(),
            unread: Vec::new(),
            listed: BTreeMap::new(),
            sound: BTreeMap::new(),
            speed,
        };
        Worker::start(runtime, format!("{}-uploads", journal.manifest.application), move |job| {
            uploader.work(job, &reporter);
            true
        })
    }

    fn work(&mut self, job: Job, reporter: &Reporter) {
        match job {
            Job::Upload => reporter
                .send(Message::Uploaded(at_low_priority(self.runtime.has_threads() && !self.is_urgent(), || {
                    self.upload_newer()
                }))),
            Job::UploadNow(done) => {
                let _ =
                    done.send(self.upload().map(|_| self.stored.iter().map(|stored| stored.name.clone()).collect()));
            }
            Job::Retain(names) => reporter.send(Message::Cleaned(self.retain(&names))),
            Job::Inherit { checkpoints, runs } => (self.unread, self.earlier_runs) = (checkpoints, runs),
        }
    }

    fn checkpoints(&self) -> Checkpoints {
        Checkpoints::new(&self.store).on(&self.runtime)
    }

    /// Uploads the newest full checkpoint. Returns `None` if it is uploaded already and still whole, or if the context has ended.
    fn upload(&mut self) -> Result<Option<Uploaded>> {
        let since = self.runtime.now();
        let checkpoints = self.checkpoints();
        for name in std::mem::take(&mut self.unread) {
            match checkpoints.find(&name) {
                Ok(stored) => self.stored.push(stored),
                Err(error) => {
                    tracing::warn!(%error, "an earlier checkpoint cannot be read, so all files are uploaded again")
                }
            }
        }
        let Some(snapshot) = Snapshot::newest_full(self.snapshots.clone())? else { return Ok(None) };
        let manifest = snapshot.manifest();
        match *self.speed.is_closed.lock().unwrap_or_else(PoisonError::into_inner) {
            true => return Ok(None),
            false => self.link(manifest)?,
        }
        let stored = self.upload_files(manifest)?;
        delete(&self.scratch)?;
        let same = self.stored.last().filter(|newest| newest.manifest == *manifest && newest.objects == stored.objects);
        if same.is_some_and(|newest| checkpoints.find(&newest.name).is_ok()) {
            return Ok(None);
        }
        checkpoints.describe(&stored)?;
        self.stored.retain(|earlier| earlier.name != stored.name);
        millpond_connector::failpoints::reach("checkpoint-uploaded");
        let uploaded = Uploaded {
            name: stored.name.clone(),
            batch: BatchTime::from_ms(manifest.batch),
            bytes: manifest.bytes(),
            took: self.runtime.now() - since,
        };
        self.stored.push(stored);
        Ok(Some(uploaded))
    }

    /// Uploads the files that no earlier checkpoint contains, and those that the store has lost, until a listing shows all.
    fn upload_files(&mut self, manifest: &Manifest) -> Result<Stored> {
        let (checkpoints, own) = (self.checkpoints(), prefix(&self.run));
        let mut known: BTreeMap<String, String> =
            self.stored.iter().flat_map(|stored| stored.objects.clone()).collect();
        for _ in 0..=REPAIRS {
            let stored = Stored::new(&self.run, manifest, |file| known.get(file).cloned());
            let new: Vec<_> = stored.files().filter(|(_, file)| !known.contains_key(&file.name)).collect();
            checkpoints.put(&new, &self.scratch, &|bytes| self.pace(bytes))?;
            let lost = self.find_lost(&stored)?;
            let Some(first) = lost.first().filter(|_| !controls::broken("break-objects-trusted")) else {
                return Ok(stored);
            };
            tracing::warn!(
                objects = lost.len(),
                first = %self.store.root().join(first).display(),
                "objects of the checkpoints are missing or damaged, and are uploaded again. Remove any rule that deletes there"
            );
            checkpoints.delete(&Vec::from_iter(lost.iter().filter(|object| object.starts_with(&own))))?;
            known = stored.objects.into_iter().filter(|(_, object)| !lost.contains(object)).collect();
        }
        let root = self.store.root().display();
        Err(Error::new(ErrorKind::Retry, format!("objects vanish from {root} as soon as they are uploaded")))
    }

    /// Returns the objects of a checkpoint that are missing or damaged. Reads those that have changed, and some of earlier runs.
    fn find_lost(&mut self, stored: &Stored) -> Result<BTreeSet<String>> {
        let (checkpoints, needed) =
            (self.checkpoints(), BTreeSet::from_iter(stored.objects.values().map(String::as_str)));
        let (is_ours, own) = (self.is_ours(), prefix(&self.run));
        self.listed = checkpoints.list(|name| needed.contains(name) || is_ours(name))?;
        self.sound.retain(|object, _| needed.contains(object.as_str()));
        let (mut lost, mut read) = (BTreeSet::new(), 0);
        for (object, file) in stored.files() {
            let mut found = self.listed.get(object).copied().filter(|found| found.size == file.bytes);
            let before = self.sound.get(object).copied();
            if found.is_some() && before != found && (before.is_some() || !object.starts_with(&own)) {
                if before.is_none() && read + file.bytes > VERIFIED_BYTES && (read > 0 || self.is_urgent()) {
                    continue;
                }
                read += file.bytes;
                let is_sound = checkpoints.is_sound(object, file, &|bytes| self.pace(bytes))?;
                found = found.filter(|_| is_sound);
            }
            match found {
                Some(found) => _ = self.sound.insert(object.clone(), found),
                None => _ = lost.insert(object.clone()),
            }
        }
        Ok(lost)
    }

    /// Recognizes the objects of this run, and of runs that are known to be over. A successor's are not this process's to judge.
    fn is_ours(&self) -> impl Fn(&str) -> bool + use<> {
        let prefixes: Vec<String> = self.earlier_runs.iter().chain([&self.run]).map(prefix).collect();
        move |name| prefixes.iter().any(|prefix| name.starts_with(prefix))
    }

    fn is_urgent(&self) -> bool {
        self.speed.is_urgent.load(Ordering::Relaxed)
    }

    fn pace(&self, bytes: usize) {
        let turn = (!self.is_urgent()).then(|| self.speed.throttle.book(bytes, self.runtime.now()));
        while let Some(turn) = turn.filter(|turn| *turn > self.runtime.now() && !self.is_urgent()) {
            self.runtime.sleep((turn - self.runtime.now()).min(THROTTLE_STEP));
        }
    }

    /// Like [`upload`](Self::upload), unless a later checkpoint is uploaded. A follower that has just taken over
    /// can have an older one, whose plans are deleted.
    fn upload_newer(&mut self) -> Result<Option<Uploaded>> {
        let names = self.stored.iter().map(|stored| &stored.name).chain(&self.unread);
        let uploaded = names.filter_map(|name| batch_of(name)).max();
        let local = Snapshot::newest_full(self.snapshots.clone())?
            .map(|snapshot| BatchTime::from_ms(snapshot.manifest().batch));
        if local < uploaded { Ok(None) } else { self.upload() }
    }

    /// Links the files of a checkpoint, because the context may delete it before it is uploaded.
    fn link(&self, manifest: &Manifest) -> Result<()> {
        make_empty(&self.scratch)?;
        manifest
            .files
            .iter()
            .try_for_each(|file| Ok(self.snapshots.fetch(&file.name, &self.scratch.join(&file.name), true)?))
    }

    /// Deletes the checkpoints before the named ones, and the plans and shuffled records that none of the others needs. Later ones stay: the driver
    /// may not know yet that they are uploaded.
    fn retain(&mut self, names: &[String]) -> Result<()> {
        if !names.iter().all(|name| self.stored.iter().any(|stored| stored.name == *name)) {
            // The objects of a checkpoint that could not be read would count as leftovers.
            return Ok(());
        }
        let first = self.stored.iter().position(|stored| names.contains(&stored.name));
        self.stored.drain(..first.unwrap_or_default());
        let Some(oldest) = self.stored.first() else { return Ok(()) };
        let shuffled = self.shuffled_before(oldest)?;
        let (meta, oldest) = (&oldest.manifest.meta, BatchTime::from_ms(oldest.manifest.batch));
        let named =
            BTreeSet::from_iter(self.stored.iter().flat_map(|stored| stored.objects.values().chain([&stored.name])));
        let is_ours = self.is_ours();
        let dead: Vec<&String> = self.listed.keys().filter(|name| is_ours(name) && !named.contains(name)).collect();
        self.checkpoints().delete(&dead)?;
        let log = match &self.log {
            Log::OfTask(log) => log,
            Log::InStore(log) => return log.delete_before(engine::Manifest::decode(meta)?.log),
        };
        if let Some(position) = TaskHistory::position_after(&**log, oldest)? {
            log.delete_before(position)?;
        }
        for (shuffle, positions) in &shuffled {
            log.delete_shuffled(shuffle, positions)?;
        }
        tracing::debug!(%oldest, deleted = dead.len(), "old checkpoints deleted");
        Ok(())
    }

    /// Returns how far the tasks have read each shuffle before a checkpoint.
    fn shuffled_before(&self, stored: &Stored) -> Result<Vec<(String, Vec<PartitionPosition>)>> {
        if self.shuffles.is_empty() {
            return Ok(Vec::new());
        }
        let sources = engine::Manifest::decode(&stored.manifest.meta)?.sources.into_iter();
        let is_shuffle = |source: &engine::SourceState| self.shuffles.contains(&source.name);
        Ok(sources.filter(is_shuffle).filter_map(|source| Some((source.name, source.positions?))).collect())
    }
}

#[cfg(test)]
mod tests {
    use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
    use millpond_connector::files::MemoryFiles;
    use millpond_state::{StateStore, StoreOptions, on_this_thread};

    use super::*;

    /// Returns an uploader with four checkpoints, and their names. An earlier run has uploaded the first two.
    fn with_checkpoints(place: &tempfile::TempDir) -> (Uploader, Vec<String>) {
        let snapshots = Arc::new(LocalSnapshotStore::open(&place.path().join("checkpoints")).expect("a store"));
        let store = StateStore::open(&place.path().join("live"), None, StoreOptions::default()).expect("a state");
        let mut uploader = Uploader {
            store: Arc::new(MemoryFiles::new()),
            log: Log::OfTask(ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()).of_task("test", 0).log),
            snapshots: snapshots.clone(),
            scratch: place.path().join("transfer"),
            runtime: Runtime::default(),
            run: [1; 16],
            earlier_runs: vec![[0; 16]],
            shuffles: Vec::new(),
            stored: Vec::new(),
            unread: Vec::new(),
            listed: BTreeMap::new(),
            sound: BTreeMap::new(),
            speed: Arc::default(),
        };
        let mut upload = |batch| {
            uploader.run = [u8::from(batch > 2); 16];
            store.write_behind(store.freeze(batch, &on_this_thread).expect("frozen")).expect("written");
            store.checkpoint(batch, &*snapshots, Vec::new()).expect("a checkpoint");
            uploader.upload().expect("an upload").expect("a new one").name
        };
        let names: Vec<String> = (1..=4).map(&mut upload).collect();
        (uploader, names)
    }

    fn existing(uploader: &Uploader, names: &[String]) -> Vec<bool> {
        names.iter().map(|name| uploader.checkpoints().find(name).is_ok()).collect()
    }

    #[test]
    fn cl5_a_checkpoint_that_no_record_names_yet_is_not_deleted_with_the_old_ones() {
        let place = tempfile::tempdir().expect("a directory");
        let (mut uploader, names) = with_checkpoints(&place);
        uploader.retain(&names[1..3]).expect("old ones are deleted");
        assert_eq!(existing(&uploader, &names), [false, true, true, true]);
        uploader.stored.remove(1);
        uploader.retain(&names[2..]).expect("nothing is deleted");
        assert!(existing(&uploader, &names)[2], "it is named, although it could not be read");
    }

    #[test]
    fn an_upload_that_is_still_queued_at_the_end_creates_nothing_in_the_directory() {
        let place = tempfile::tempdir().expect("a directory");
        let (mut uploader, _) = with_checkpoints(&place);
        uploader.speed.abandon(Worker::start(&uploader.runtime, "uploads".into(), |_| true).expect("a thread"));
        uploader.scratch = place.path().join("of-the-next-run/scratch");
        assert!(uploader.upload().expect("no error").is_none());
        assert!(!place.path().join("of-the-next-run").exists());
    }

    #[test]
    fn what_an_earlier_owner_has_uploaded_is_deleted_even_if_it_outlives_the_first_cleaning() {
        let place = tempfile::tempdir().expect("a directory");
        let (mut uploader, names) = with_checkpoints(&place);
        names.windows(2).for_each(|kept| uploader.retain(kept).expect("old ones are deleted"));
        assert_eq!(existing(&uploader, &names), [false, false, true, true]);
    }
}
