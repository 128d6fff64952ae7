//! The thread that writes state and checkpoints.

use std::sync::Arc;

use crossbeam_channel::Sender;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;
use millpond_state::{Frozen, LocalSnapshotStore, SnapshotInfo, StateStore};

use crate::threads::aside::on_threads;

/// Messages to the thread.
pub(crate) enum WriteJob {
    /// Save frozen changes beside the database. Their batch may still be aborted.
    Save { frozen: Frozen, store: StateStore, manifest: Vec<u8>, threads: usize },
    /// Write the changes to the database and publish a checkpoint.
    Write(Write),
    /// Answered once all earlier jobs are done and their state is released.
    Barrier(Sender<()>),
}

/// The batch of the saved changes has been committed.
pub(crate) struct Write {
    pub(crate) incarnation: u64,
    pub(crate) batch: BatchTime,
    /// Whether to checkpoint everything instead of adding the changes to the last checkpoint.
    pub(crate) full: bool,
}

/// Reports a published checkpoint, or why there is none.
pub(crate) struct Written {
    pub(crate) batch: BatchTime,
    pub(crate) outcome: Result<SnapshotInfo>,
}

pub(crate) struct CheckpointWriter {
    snapshots: Arc<LocalSnapshotStore>,
    saved: Option<Saved>,
}

struct Saved {
    frozen: Frozen,
    store: StateStore,
    manifest: Vec<u8>,
    /// Only a rename is left to publish the changes.
    is_prepared: millpond_state::Result<bool>,
}

impl CheckpointWriter {
    pub(crate) fn new(snapshots: Arc<LocalSnapshotStore>) -> Self {
        CheckpointWriter { snapshots, saved: None }
    }

    /// Executes a job. Returns the recovery epoch and outcome of a write.
    pub(crate) fn run(&mut self, job: WriteJob) -> Option<(u64, Written)> {
        match job {
            WriteJob::Save { mut frozen, store, manifest, threads } => {
                if let Err(error) = frozen.save_in(threads, &|count, work| on_threads(threads, count, work)) {
                    // The store refuses all further work with this reason.
                    tracing::error!(%error, "the changes of a batch could not be saved");
                }
                // Only the last save of a stop has several threads.
                let is_prepared = if threads > 1 {
                    Ok(false)
                } else {
                    store.prepare_changes(&mut frozen, &*self.snapshots, manifest.clone())
                };
                self.saved = Some(Saved { frozen, store, manifest, is_prepared });
                None
            }
            WriteJob::Write(write) => {
                let span = tracing::info_span!("checkpoint", batch = %write.batch, full = write.full);
                let _entered = span.enter();
                let (incarnation, batch) = (write.incarnation, write.batch);
                Some((incarnation, Written { batch, outcome: self.write(write) }))
            }
            WriteJob::Barrier(done) => {
                self.saved = None;
                let _ = done.send(());
                None
            }
        }
    }

    fn write(&mut self, write: Write) -> Result<SnapshotInfo> {
        let Write { batch, full, .. } = write;
        let nothing = || Error::new(ErrorKind::Restart, format!("nothing was saved of batch {batch}"));
        let Saved { frozen, store, manifest, is_prepared } = self.saved.take().ok_or_else(nothing)?;
        // A full checkpoint takes long, and a crash before its end would cost this batch too.
        let published = match is_prepared? || !full {
            true => Some(store.checkpoint_changes(frozen, &*self.snapshots, manifest.clone())?),
            false => store.write_behind(frozen).map(|()| None)?,
        };
        store.evict();
        match published.filter(|published| !full || !published.incremental) {
            Some(published) => Ok(published),
            None => Ok(store.checkpoint(batch.as_ms(), &*self.snapshots, manifest)?),
        }
    }
}
