//! Carries out what the role of a task decides, and makes the records of its task log.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::control::Control;
use super::crash_loop::CrashLoop;
use super::join::{Joining, mark};
use super::tail;
use super::throttle::Throttle;
use super::uploader::{Job, Log, Speed, Uploader};
use crate::graph::epoch::Epoch;
use crate::operators::program::Program;
use crate::protocol::role::{CLAIM_LIMIT, Command, Event, Role};
use crate::runtime::mailbox::Reporter;
use crate::runtime::sinks::Outputs;
use crate::runtime::sinks::commit_queue::Feed;
use crate::storage::directory::Directory;
use crate::storage::journal::Journal;
use crate::storage::lease::Lease;
use crate::storage::record::{TaskRecord, push_result};
use crate::threads::actor::{Runtime, Worker};
use millpond_connector::cluster::TaskStorage;
use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::{Cursor, Records};
use millpond_connector::time::BatchTime;
use millpond_wal::durable::delete;

/// The sink for records gets results in parts of about this size.
const WRITTEN_BYTES: usize = 1 << 20;

pub(crate) struct Member {
    pub(crate) role: Role,
    pub(crate) crash_loop: CrashLoop,
    lease: Arc<Lease>,
    /// The oldest batch whose record is on its way, and since when. Its commit shows that nobody had taken over by then.
    recorded: Option<(BatchTime, Instant)>,
    pub(super) storage: TaskStorage,
    pub(super) control: Arc<Control>,
    pub(super) runtime: Runtime,
    pub(super) uploader: Worker<Job>,
    /// Dropping it ends the thread that reads the task log.
    pub(super) reading: Option<Arc<()>>,
    speed: Arc<Speed>,
    directory: PathBuf,
    deployment: [u8; 16],
    run: [u8; 16],
    /// The runs of this directory.
    pub(super) runs: Vec<[u8; 16]>,
    pub(super) epoch: Epoch,
    /// An output has effects that depend on the bounds of uncommitted batches.
    has_effects: bool,
}

impl Member {
    pub(crate) fn start(
        joining: Joining<'_>,
        directory: &Directory,
        journal: &Journal,
        parts: &Program,
        throttle: Arc<Throttle>,
        reporter: Reporter,
    ) -> Result<Member> {
        let Joining { storage, settings, control, runtime } = joining;
        let is_marked = |name: &str| directory.path().join(name).exists();
        let speed = Arc::new(Speed { throttle, ..Speed::default() });
        Ok(Member {
            role: Role::new(directory.uploaded.clone(), settings.batch_interval, is_marked),
            crash_loop: CrashLoop::new(storage.task.number, control.clone()),
            lease: joining.lease(),
            recorded: None,
            storage: storage.clone(),
            control: control.clone(),
            runtime: runtime.clone(),
            uploader: Uploader::start(
                (storage.checkpoints.clone(), Log::OfTask(storage.log.clone())),
                runtime,
                directory,
                journal,
                parts,
                speed.clone(),
                reporter,
            )?,
            speed,
            reading: None,
            directory: directory.path().to_owned(),
            deployment: journal.manifest.deployment,
            run: journal.run,
            runs: journal.runs.clone(),
            epoch: parts.graph.epoch.clone(),
            has_effects: parts.calls.with_effects.is_some(),
        })
    }

    /// Passes an event to the role, and executes its commands.
    pub(crate) fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Computed => self.crash_loop.passed(),
            Event::Recorded(Cursor { batch, .. }) => _ = self.recorded.get_or_insert((batch, self.runtime.now())),
            Event::Committed(batch) => {
                self.crash_loop.committed(batch);
                self.recorded.take_if(|(of, _)| *of <= batch).into_iter().for_each(|(_, at)| self.lease.confirm(at));
            }
            Event::Recovered(_) => {
                self.crash_loop.interrupted();
                self.recorded = None;
            }
            _ => {}
        }
        for command in self.role.handle(event) {
            match command {
                Command::Report(reached) => self.control.report(reached),
                Command::GiveUp(error) => return Err(error),
                Command::Mark(name) => mark(&self.directory, name)?,
                Command::Unmark(name) => delete(&self.directory.join(name))?,
                Command::AwaitSuccessor(limit) => self.await_successor(limit)?,
                Command::Upload => self.uploader.send(Job::Upload),
                Command::UploadNow => {
                    let mut names = self.speed.upload_now(&self.uploader, &self.runtime, Duration::MAX)?;
                    self.handle(Event::Uploaded(names.pop()))?;
                }
                Command::Retain(names) => self.uploader.send(Job::Retain(names)),
            }
        }
        Ok(())
    }

    /// Begins to follow the owner, from the checkpoint of the journal.
    pub(crate) fn follow(&mut self, journal: &Journal, reporter: Reporter) -> Result<()> {
        let name = format!("{}-plans", self.storage.task.id());
        let snapshot = journal.manifest.batch;
        let joiner = tail::Joiner::new(journal.log.clone(), snapshot);
        self.reading = Some(tail::read(self.storage.log.tail()?, joiner, name, &self.runtime, reporter)?);
        self.handle(Event::Follow { snapshot, now: self.runtime.now() })
    }

    /// Returns a record that belongs to no batch.
    pub(crate) fn without_plan(&self) -> Records {
        self.record().alone(&self.storage.task.id())
    }

    /// Returns what the sink with this number has to commit with a batch: the result and a record of each plan up to it that has none
    /// yet. `committed` is C.
    pub(crate) fn records(&self, sink: usize, batch: BatchTime, journal: &Journal, committed: BatchTime) -> Feed {
        let plans =
            journal.plans.after(committed).filter(|plan| self.role.lacks_record(plan.last) && plan.last <= batch);
        let recorded = Vec::from_iter(plans.map(|plan| {
            let record = TaskRecord { committed, plan: Some(plan.clone()), ..self.record() };
            (journal.plans.result(plan.last).filter(|_| !controls::broken("break-result-not-logged")).cloned(), record)
        }));
        let (log, id) = (journal.log.clone(), self.storage.task.id());
        Box::new(move |write| {
            let mut records = Records::new();
            for (result, record) in recorded {
                let add = |entry: &[u8]| {
                    if records.bytes() >= WRITTEN_BYTES {
                        write(sink, batch, std::mem::take(&mut records))?;
                    }
                    push_result(&mut records, &id, entry);
                    Ok(())
                };
                result.map_or(Ok(()), |result| result.for_each_entry(&*log, add))?;
                record.push_to(&mut records, &id);
            }
            write(sink, batch, records)
        })
    }

    /// Uploads the checkpoint of the last committed batch within `limit`, and names it in a last record, so that the next owner has no
    /// result to apply.
    pub(crate) fn leave(&mut self, outputs: &Outputs, batch: BatchTime, limit: Duration) -> Result<()> {
        let Some(cursor) = self.role.leave(batch) else { return Ok(()) };
        let Err(error) = self.name_last_checkpoint(outputs, cursor, limit) else { return Ok(()) };
        if self.await_successor(CLAIM_LIMIT).is_err_and(|found| found.kind() == ErrorKind::TakenOver)
            || controls::broken("break-last-upload-ignored")
        {
            return Ok(());
        }
        Err(no_last_checkpoint().with_source(error))
    }

    fn name_last_checkpoint(&self, outputs: &Outputs, cursor: Cursor, limit: Duration) -> Result<()> {
        let checkpoints = self.speed.upload_now(&self.uploader, &self.runtime, limit)?;
        let finished = outputs.finish().inspect_err(|error| {
            tracing::warn!(%error, "some committed output is left for the next owner of the task");
        });
        let committed = finished.map_or(BatchTime::default(), |()| cursor.batch);
        let record = TaskRecord { committed, checkpoints, ..self.record() };
        outputs.append_record(record.alone(&self.storage.task.id()), Cursor { records: 0, ..cursor })
    }

    /// Ends the membership, without waiting for an upload.
    pub(crate) fn close(mut self, failure: Option<ErrorKind>) {
        self.crash_loop.end(failure);
        self.speed.abandon(self.uploader);
    }

    pub(super) fn record(&self) -> TaskRecord {
        let (deployment, run, epoch) = (self.deployment, self.run, self.epoch.get());
        TaskRecord { deployment, run, epoch, checkpoints: self.role.checkpoints().to_vec(), ..TaskRecord::default() }
    }

    /// Returns whether the loss of the newest entries of the local log would cost only time.
    pub(crate) fn can_do_without_log(&self) -> bool {
        self.role.is_published() && !self.has_effects
    }
}

/// The error of a stop that leaves results for the next owner to apply.
pub(crate) fn no_last_checkpoint() -> Error {
    let what = "the last checkpoint was not uploaded. Nothing is lost, because the next start continues from the log. Before you rescale, \
                or change the steps around a shuffle, start this version again and stop it gracefully";
    Error::new(ErrorKind::Retry, what)
}
