//! The state of a program: its operators and accumulators, the open store, the checkpoints, and the threads that
//! change and write them.

pub(crate) mod accumulator_totals;
pub(crate) mod checkpoint_writer;
mod failed_requests;
pub(crate) mod pieces;
pub(crate) mod questions;
mod rewrite;
pub(crate) mod workers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::compute::exec::Trial;
use crate::storage::fit::open_operators;
use crossbeam_channel::{Receiver, Sender};
use millpond_connector::incidents::Incidents;
use millpond_state::{Frozen, SnapshotStore, StateStore};

use self::accumulator_totals::Totals;
use self::checkpoint_writer::{CheckpointWriter, Write, WriteJob};
use self::questions::Reading;
use self::rewrite::Rewriting;
use self::workers::{BatchRunner, Compute, Computed, Job};
use super::mailbox::{Mailbox, Message};
use crate::operators::program::Program;
use crate::operators::state::{AnyOperator, Readable};
use crate::protocol::manifest::Manifest;
use crate::storage::directory;
use crate::storage::directory::Directory;
use crate::threads::actor::{Runtime, Worker};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

/// Approximate maximum ratio of state in memory to file size, for small and well compressed values.
const MEMORY_TO_STORED: u64 = 16;

pub(crate) struct ProgramState {
    pub(crate) directory: Directory,
    operators: Vec<Arc<dyn AnyOperator>>,
    incidents: Incidents,
    pub(crate) totals: Totals,
    store: Option<StateStore>,
    /// Size of the newest checkpoint's files.
    stored_bytes: u64,
    /// Batch of the newest checkpoint that this process has started to write.
    checkpoint_begun: Option<BatchTime>,
    /// Shows committed batches to readers, if an operator is served.
    viewer: Option<Worker<Show>>,
    /// The newest batch that readers see.
    shown: Option<BatchTime>,
    computer: Worker<Compute>,
    computing_since: Instant,
    /// The same by the context's clock, in ms.
    computing_since_ms: u64,
    writer: Worker<WriteJob>,
    writing_since: Instant,
    rewriting: Rewriting,
}

impl ProgramState {
    /// Takes the operators from the graph and starts the threads. The store is opened later.
    pub(crate) fn start(
        parts: &mut Program,
        runner: BatchRunner,
        directory: Directory,
        manifest: &Manifest,
        runtime: &Runtime,
        mailbox: &Mailbox,
    ) -> Result<Self> {
        let name = &manifest.application;
        let reporter = mailbox.reporter("computes");
        let clock = runtime.clone();
        let computer = Worker::start(runtime, format!("{name}-batches"), move |job| {
            if let Some(report) = runner.run(job, &clock) {
                reporter.send(report);
            }
            true
        })?;
        let viewer = match parts.state.readable.iter().any(Readable::is_served) {
            true => Some(Worker::start(runtime, format!("{name}-views"), show)?),
            false => None,
        };
        let reporter = mailbox.reporter("writes checkpoints");
        let mut checkpoints = CheckpointWriter::new(directory.snapshots.clone());
        let writer = Worker::start(runtime, format!("{name}-checkpoints"), move |job| {
            if let Some((incarnation, written)) = checkpoints.run(job) {
                reporter.send(Message::Written(incarnation, written));
            }
            true
        })?;
        Ok(ProgramState {
            directory,
            operators: std::mem::take(&mut parts.state.operators),
            incidents: parts.graph.incidents.clone(),
            totals: Totals::new(parts.graph.accumulators.clone().into(), &manifest.accumulators),
            store: None,
            stored_bytes: 0,
            checkpoint_begun: None,
            viewer,
            shown: None,
            computer,
            computing_since: runtime.now(),
            computing_since_ms: 0,
            writer,
            writing_since: runtime.now(),
            rewriting: Rewriting::default(),
        })
    }

    /// Opens the state of the newest checkpoint, which must be that of `batch`. Operators in `renamed`, pairs of old and
    /// new name, keep their state.
    pub(crate) fn open(&mut self, batch: BatchTime, renamed: &[(String, String)]) -> Result<()> {
        self.open_store(batch).and_then(|()| self.open_operators(renamed))
    }

    /// The first half of [`open`](Self::open). Logged rows can be applied before the second. A follower has done it already.
    pub(crate) fn open_store(&mut self, batch: BatchTime) -> Result<()> {
        if self.store.is_some() {
            return Ok(());
        }
        let (store, manifest, snapshot) = self.directory.open_state(&self.operators)?;
        self.stored_bytes = snapshot.manifest().bytes();
        if manifest.batch != batch {
            let directory = self.directory.name();
            let what = format!("the newest checkpoint in {directory} is of batch {}, not of {batch}", manifest.batch);
            return Err(Error::new(ErrorKind::Restart, what));
        }

        self.store = Some(store);
        Ok(())
    }

    /// The second half of [`open`](Self::open), which may migrate values.
    pub(crate) fn open_operators(&mut self, renamed: &[(String, String)]) -> Result<()> {
        let store = self.store()?;
        self.incidents.run(|| open_operators(&store, &self.operators, renamed))
    }

    pub(crate) fn has_operators(&self) -> bool {
        !self.operators.is_empty()
    }

    /// Publishes the open state as a full checkpoint. No batch has changed it.
    pub(crate) fn publish(&mut self, manifest: &Manifest) -> Result<()> {
        self.checkpoint_begun = Some(manifest.batch);
        directory::publish(&self.store()?, &*self.directory.snapshots, manifest)
    }

    pub(crate) fn store(&self) -> Result<StateStore> {
        self.store.clone().ok_or_else(|| Error::new(ErrorKind::Restart, "the state is not open"))
    }

    /// Changes the limit of the state in memory.
    pub(crate) fn set_limit(&self, bytes: u64) {
        if let Some(store) = &self.store {
            store.set_memory_limit(bytes);
        }
    }

    /// Returns the size of the state in memory.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.store.as_ref().map_or(0, StateStore::memory_bytes)
    }

    /// Returns whether the state certainly fits into `limit_bytes` if all of it changes.
    pub(crate) fn fits_into(&self, limit_bytes: u64) -> bool {
        let stored = self.stored_bytes.saturating_mul(MEMORY_TO_STORED);
        stored.max(self.memory_bytes().saturating_mul(2)) <= limit_bytes
    }

    /// Sends a batch to the compute thread.
    pub(crate) fn compute(&mut self, batch: Compute, now: Instant, now_ms: u64) {
        self.computing_since = now;
        self.computing_since_ms = now_ms;
        self.computer.send(batch);
    }

    /// Sends it a trial, whose report does not go to the mailbox.
    pub(crate) fn try_batch(&self, job: Job, trial: Trial) -> Receiver<Computed> {
        let (done, report) = crossbeam_channel::bounded(1);
        self.computer.send(Compute::Trial(job, trial, done));
        report
    }

    /// Returns how long the last batch has been computing.
    pub(crate) fn computing_for(&self, now: Instant) -> Duration {
        now - self.computing_since
    }

    /// Like [`computing_for`](Self::computing_for), but by the context's clock, in ms. It decides what is saved, so a test
    /// with a clock of its own gets the same checkpoints each time.
    pub(crate) fn computing_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.computing_since_ms)
    }

    /// Reads the state for questions, after the running batch.
    pub(crate) fn read(&self, reading: Reading) {
        self.computer.send(Compute::Read(reading));
    }

    /// Returns whether readers see the state of a served operator.
    pub(crate) fn is_served(&self) -> bool {
        self.shown.is_some()
    }

    /// Shows the state after a batch to readers of served operators.
    pub(crate) fn show(&mut self, batch: BatchTime) {
        if let (Some(viewer), Some(store), true) = (&self.viewer, &self.store, self.shown < Some(batch)) {
            self.shown = Some(batch);
            viewer.send(Show::Batch(store.clone(), batch));
        }
    }

    /// Freezes the changes since the last freeze.
    pub(crate) fn freeze(&self, incarnation: u64, batch: BatchTime) -> Result<()> {
        self.computer.send(Compute::Freeze { incarnation, store: self.store()?, batch });
        Ok(())
    }

    /// Begins to save frozen changes, while their batch is still being committed.
    pub(crate) fn frozen(&mut self, frozen: Frozen, manifest: Manifest, threads: usize) {
        if let Some(store) = self.store.clone() {
            self.writer.send(WriteJob::Save { frozen, store, manifest: manifest.encode(), threads });
        }
    }

    /// Writes the frozen changes to the database, and publishes a checkpoint: a full one, or the changes only.
    pub(crate) fn write(&mut self, incarnation: u64, batch: BatchTime, full: bool, now: Instant) {
        self.writing_since = now;
        self.checkpoint_begun = Some(batch);
        self.writer.send(WriteJob::Write(Write { incarnation, batch, full }));
    }

    /// Returns how long the last write has taken.
    pub(crate) fn writing_for(&self, now: Instant) -> Duration {
        now - self.writing_since
    }

    /// Returns a checkpoint after `newest` that this process published but did not report before a failure. Newer
    /// checkpoints of an earlier process are ignored, because the start rejected them as corrupt.
    pub(crate) fn unreported_checkpoint(&self, newest: BatchTime) -> Result<Option<BatchTime>> {
        let Some(begun) = self.checkpoint_begun.filter(|begun| *begun > newest) else { return Ok(None) };
        let is_published = self.directory.snapshots.batches()?.contains(&begun.as_ms());
        Ok(is_published.then_some(begun))
    }

    /// Reads the manifest of the newest checkpoint, which is that of `batch`.
    pub(crate) fn checkpointed(&mut self, batch: BatchTime) -> Result<Manifest> {
        let newest = self.manifest(batch.as_ms())?;
        self.stored_bytes = newest.bytes();
        Manifest::decode(&newest.meta)
    }

    /// Returns the oldest position in the log that a retained checkpoint needs. `newest` is the batch of the newest one.
    pub(crate) fn needed_log(&self, newest: BatchTime) -> Result<BlockId> {
        let oldest = self.directory.snapshots.batches()?.first().copied().unwrap_or(newest.as_ms());
        Ok(Manifest::decode(&self.manifest(oldest)?.meta)?.log)
    }

    pub(crate) fn oldest_checkpoint(&self) -> Result<BatchTime> {
        Ok(BatchTime::from_ms(self.directory.snapshots.batches()?.first().copied().unwrap_or_default()))
    }

    pub(crate) fn manifest(&self, batch_ms: u64) -> Result<millpond_state::Manifest> {
        Ok(millpond_state::Manifest::decode(&self.directory.snapshots.manifest(batch_ms)?)?)
    }

    /// Waits until the threads have done everything that was sent to them.
    pub(crate) fn await_threads(&self, runtime: &Runtime) -> Result<()> {
        let (done, computing_has_ended) = crossbeam_channel::bounded(1);
        self.computer.send(Compute::Barrier(done));
        let (done, writing_has_ended) = crossbeam_channel::bounded(1);
        self.writer.send(WriteJob::Barrier(done));
        let (done, showing_has_ended) = crossbeam_channel::bounded(1);
        match &self.viewer {
            Some(viewer) => viewer.send(Show::Barrier(done)),
            None => drop(done.send(())),
        }
        for ended in [computing_has_ended, writing_has_ended, showing_has_ended] {
            let ended = runtime.receive(&ended);
            ended.map_err(|_| Error::new(ErrorKind::Restart, "a thread of the context has died"))?;
        }
        Ok(())
    }

    /// Releases all state in memory.
    pub(crate) fn close_store(&mut self) {
        self.shown = None;
        self.rewriting.end(self.store.as_ref());
        close_store(&self.operators, self.store.take());
    }

    /// Ends the threads and closes the store. Returns the directory, which stays locked.
    pub(crate) fn close(self, mailbox: Mailbox) -> Directory {
        let ProgramState { directory, operators, store, computer, writer, viewer, mut rewriting, .. } = self;
        computer.close();
        viewer.into_iter().for_each(Worker::close);
        // Frozen state would keep the database open.
        let (released, _) = crossbeam_channel::bounded(1);
        writer.send(WriteJob::Barrier(released));
        writer.close();
        // An unread report may hold some too.
        drop(mailbox);
        rewriting.end(store.as_ref());
        close_store(&operators, store);
        directory
    }
}

/// Messages to the thread that shows batches.
enum Show {
    Batch(StateStore, BatchTime),
    /// Answered once all earlier batches are shown and their state is released.
    Barrier(Sender<()>),
}

fn show(job: Show) -> bool {
    match job {
        Show::Batch(store, batch) => store.show(batch.as_ms()),
        Show::Barrier(done) => drop(done.send(())),
    }
    true
}

fn close_store(operators: &[Arc<dyn AnyOperator>], mut store: Option<StateStore>) {
    let close = |who: &str, run: &mut dyn FnMut()| guard::call_or_log(Place::CloseState, who, run);
    operators.iter().for_each(|operator| close(operator.name(), &mut || operator.close()));
    close("a state", &mut || drop(store.take()));
}
