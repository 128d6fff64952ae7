//! The driver's part in a cluster: it adds a record to each batch, and orders uploads.

use std::path::PathBuf;
use std::time::Duration;

use super::checkpoints::prefix;
use super::join::mark;
use super::probation::Probation;
use super::record::TaskRecord;
use super::uploader::{Job, KEPT, Uploaded, Uploader};
use crate::engine::actor::{Runtime, Worker};
use crate::engine::aside::at_low_priority;
use crate::engine::directory::{CHANGED, Directory, RESTORING, TRANSFER};
use crate::engine::journal::Journal;
use crate::engine::mailbox::{Message, Reporter};
use crate::engine::outputs::Outputs;
use crate::engine::settings::Settings;
use crate::stream::{Epoch, GraphParts};
use millpond_connector::cluster::TaskStorage;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::BatchPlan;
use millpond_connector::sink::{Cursor, Records};
use millpond_connector::time::BatchTime;
use millpond_wal::durable::delete;

pub(crate) struct Member {
    pub(super) storage: TaskStorage,
    application: String,
    deployment: [u8; 16],
    run: [u8; 16],
    pub(super) epoch: Epoch,
    /// The hash of the fingerprint.
    program: u64,
    pub(super) directory: PathBuf,
    /// The directory is marked as a copy.
    pub(super) is_copy: bool,
    /// The directory is marked as changed: the checkpoints that committed records name may be those of an earlier program.
    is_changed: bool,
    /// The newest cursor that was sent to the sink for records.
    pub(crate) cursor: Option<Cursor>,
    /// A sink has failed since the last recovery.
    pub(crate) may_be_fenced: bool,
    pub(crate) probation: Probation,
    /// The uploaded checkpoints that the next record names, oldest first.
    pub(super) checkpoints: Vec<String>,
    /// The newest batch whose plan was handed to the sink.
    recorded: BatchTime,
    /// The batch whose record is the first to name the newest checkpoint.
    names_newest: Option<BatchTime>,
    /// A committed record names a checkpoint.
    is_uploaded: bool,
    /// An output has effects that depend on the bounds of uncommitted batches.
    has_effects: bool,
    pub(super) reads_shuffles: bool,
    pub(super) uploader: Worker<Job>,
    is_uploading: bool,
    /// There is a newer checkpoint than the one that is being uploaded.
    has_newer: bool,
}

impl Member {
    pub(crate) fn start(
        storage: &TaskStorage,
        settings: &Settings,
        directory: &Directory,
        journal: &Journal,
        parts: &GraphParts,
        runtime: &Runtime,
        reporter: Reporter,
    ) -> Result<Member> {
        let application = settings.application.clone();
        let checkpoints = directory.uploaded.clone();
        let mut uploader = Uploader {
            storage: storage.clone(),
            snapshots: directory.snapshots.clone(),
            // A process that reopens the directory may find a thread that has not ended yet.
            scratch: directory.path().join(TRANSFER).join(prefix(&journal.run)),
            run: journal.run,
            earlier_runs: Vec::new(),
            shuffles: parts.inboxes.iter().map(|inbox| inbox.shuffle.clone()).collect(),
            stored: Vec::new(),
            unread: Vec::new(),
        };
        let work = move |job| {
            match job {
                Job::Upload => reporter.send(Message::Uploaded(at_low_priority(|| uploader.upload_newer()))),
                Job::UploadNow(done) => {
                    let uploaded = uploader.upload().map(|uploaded| uploaded.map(|uploaded| uploaded.name));
                    let _ = done.send(uploaded);
                }
                Job::Retain(names) => {
                    if let Err(error) = uploader.retain(&names) {
                        tracing::warn!(%error, "old checkpoints or plans could not be deleted; it is tried again");
                    }
                }
                Job::Inherit { checkpoints, runs } => (uploader.unread, uploader.earlier_runs) = (checkpoints, runs),
                Job::Leave(done) => {
                    let uploaded = uploader.upload();
                    let _ =
                        done.send(uploaded.map(|_| uploader.stored.iter().map(|stored| stored.name.clone()).collect()));
                }
            }
            true
        };
        let described: String =
            journal.fingerprint.0.iter().flat_map(|(name, what)| [name, "\n", what, "\n"]).collect();
        Ok(Member {
            epoch: parts.epoch.clone(),
            program: xxhash_rust::xxh3::xxh3_64(described.as_bytes()),
            directory: directory.path().to_owned(),
            is_copy: directory.path().join(RESTORING).exists(),
            is_changed: directory.path().join(CHANGED).exists(),
            cursor: None,
            may_be_fenced: false,
            probation: Probation::new(storage.task.number, settings.resources.control.clone()),
            storage: storage.clone(),
            deployment: journal.manifest.deployment,
            run: journal.run,
            is_uploaded: !checkpoints.is_empty(),
            has_effects: parts.with_effects.is_some(),
            reads_shuffles: !parts.inboxes.is_empty(),
            checkpoints,
            recorded: journal.manifest.batch,
            names_newest: None,
            uploader: Worker::start(runtime, format!("{application}-uploads"), work)?,
            application,
            is_uploading: false,
            has_newer: false,
        })
    }

    /// Continues after the newest batch that the sink has committed.
    pub(crate) fn recovered(&mut self, committed: BatchTime) {
        self.recorded = committed;
        self.probation.interrupted();
        // The record that named it may have been aborted.
        self.names_newest = None;
    }

    /// Called before the checkpoint of a changed program is published. After that, a start could not tell that it has to be uploaded.
    pub(crate) fn changes(&mut self) -> Result<()> {
        // Without an earlier checkpoint no other machine can continue yet, and the state may be large.
        if self.checkpoints.is_empty() {
            return Ok(());
        }
        self.is_changed = true;
        mark(&self.directory, CHANGED)
    }

    /// Uploads the checkpoint of a changed program before its first batch. With the earlier one, another machine would refuse
    /// to compute that batch again (H12).
    pub(crate) fn upload_if_changed(&mut self) -> Result<()> {
        if self.is_changed { self.upload_now() } else { Ok(()) }
    }

    fn upload_now(&mut self) -> Result<()> {
        let died = || Error::new(ErrorKind::Restart, "the thread that uploads checkpoints has died");
        let uploaded = self.uploader.ask(Job::UploadNow).ok_or_else(died)?;
        self.checkpoints.extend(uploaded?);
        Ok(())
    }

    /// Returns the first record of an application that joins, to commit with the first cursor of the sink. The state of a new
    /// one, inherited or empty, is uploaded before. That of an existing one can be large, so it is uploaded while the application runs.
    pub(crate) fn joins(&mut self, is_new: bool) -> Result<Records> {
        if is_new && self.checkpoints.is_empty() {
            self.upload_now()?;
        }
        Ok(self.without_plan())
    }

    /// Returns a record that belongs to no batch.
    pub(super) fn without_plan(&self) -> Records {
        self.record().alone(&self.application)
    }

    /// Returns the digest of a record, from that of the output.
    pub(super) fn digest(&self, output: u64) -> u64 {
        self.program ^ output
    }

    /// Returns the records to commit with a batch: one for each plan up to it that has none yet. `committed` is C, and
    /// `output` the digest of all output up to the batch.
    pub(crate) fn records<'p>(
        &mut self,
        batch: BatchTime,
        plans: impl Iterator<Item = &'p BatchPlan>,
        committed: BatchTime,
        output: u64,
    ) -> Records {
        let mut records = Records::new();
        for plan in plans.filter(|plan| plan.last > self.recorded && plan.last <= batch) {
            let digest = if plan.last == batch { self.digest(output) } else { 0 };
            let record = TaskRecord { committed, digest, plan: Some(plan.clone()), ..self.record() };
            record.push_to(&mut records, &self.application);
        }
        if !records.is_empty() {
            self.recorded = batch;
            self.names_newest = self.names_newest.or(Some(batch));
        }
        records
    }

    /// Ends the membership. After a graceful stop, uploads the last checkpoint within `limit` and names it in a last record, so that
    /// the next owner has no batch to compute again.
    pub(crate) fn leave(mut self, outputs: &Outputs, limit: Option<Duration>) {
        if let Some((limit, cursor)) = limit.zip(self.cursor.take()) {
            let (done, uploaded) = crossbeam_channel::bounded(1);
            self.uploader.send(Job::Leave(done));
            let late = |_| Err(Error::new(ErrorKind::Retry, format!("the upload takes longer than {limit:?}")));
            let named = uploaded.recv_timeout(limit).unwrap_or_else(late).and_then(|checkpoints| {
                self.checkpoints = checkpoints;
                let finished = outputs.finish().inspect_err(|error| {
                    tracing::warn!(%error, "some committed output is left for the next owner of the task");
                });
                let committed = finished.map_or(BatchTime::default(), |()| cursor.batch);
                let record = TaskRecord { committed, ..self.record() };
                outputs.append_record(record.alone(&self.application), Cursor { records: 0, ..cursor })
            });
            if let Err(error) = named {
                tracing::warn!(%error, "the last checkpoint was not uploaded; another machine would compute some batches again");
            }
        }
        self.uploader.abandon();
    }

    fn record(&self) -> TaskRecord {
        let (deployment, run, epoch) = (self.deployment, self.run, self.epoch.get());
        TaskRecord { deployment, run, epoch, checkpoints: self.checkpoints.clone(), ..TaskRecord::default() }
    }

    /// Deletes old checkpoints when the newest one is published, which is when a committed record names it.
    pub(crate) fn committed(&mut self, batch: BatchTime) {
        self.probation.committed(batch);
        let is_named = self.names_newest.is_some_and(|first| first <= batch);
        self.is_uploaded |= is_named && !self.checkpoints.is_empty();
        if is_named && std::mem::take(&mut self.is_changed) {
            // If it stays, it costs the next start one upload.
            let _ = delete(&self.directory.join(CHANGED));
        }
        if is_named && self.checkpoints.len() > KEPT {
            self.checkpoints.drain(..self.checkpoints.len() - KEPT);
            self.uploader.send(Job::Retain(self.checkpoints.clone()));
        }
    }

    /// Returns whether the loss of the newest entries of the local log would cost only time.
    pub(crate) fn can_do_without_log(&self) -> bool {
        self.is_uploaded && !self.has_effects
    }

    /// Uploads a new full checkpoint, after the one that is being uploaded.
    pub(crate) fn checkpointed(&mut self) {
        if std::mem::replace(&mut self.is_uploading, true) {
            self.has_newer = true;
        } else {
            self.uploader.send(Job::Upload);
        }
    }

    pub(crate) fn uploaded(&mut self, outcome: &Result<Option<Uploaded>>) {
        self.is_uploading = false;
        match outcome {
            Ok(Some(uploaded)) => {
                self.checkpoints.push(uploaded.name.clone());
                self.names_newest = None;
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(%error, "a checkpoint could not be uploaded; the next one is tried when it is due");
            }
        }
        if std::mem::take(&mut self.has_newer) {
            self.checkpointed();
        }
    }
}
