//! The [`Sink`] trait, the cursor that a sink commits with each batch, and the encoded records that it writes.
//!
//! The engine calls a sink from a single thread, the committer. For each batch it calls `begin`, then `write` for each
//! finished task, then `prepare` and `commit`; or `abort`. It calls `prepare` on all transactional sinks before it calls
//! `commit` on any, and begins a batch only after the previous one is committed. The other sinks get a batch after those commits.

mod cursor;
mod encode;
mod format;
mod mirror;
mod records;
mod stored;
mod trailing;

pub use cursor::Cursor;
pub use encode::{Encode, Encoded, EncodedSink, Json, KeyValue, KeyedJson, Text, ValueOnly};
pub use format::{Binary, Format, is_option};
pub use mirror::{EncodeRow, EncodeTexts, Mirror, MirrorAll, RowChange};
pub use records::{RecordView, RecordWriter, Records};
pub use trailing::{Trailing, trailing};

use std::path::PathBuf;
use std::sync::Arc;

use crate::error::{Error, ErrorKind, Result};
use crate::plan::PartitionPosition;
use crate::task::Task;
use crate::time::BatchTime;

/// The delivery guarantee of a sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Guarantee {
    /// Exactly once: a batch's output and its cursor become visible together or not at all.
    Transactional,
    /// Exactly once: writing a batch again leaves the same output as writing it once, and the sink stores a cursor.
    IdempotentByBatch,
    /// At least once: readers may see output again after a crash. Requires [`at_least_once`].
    AtLeastOnce,
}

/// How the engine may use a sink.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SinkCapabilities {
    /// Later batches may also be written between `begin` and `prepare`. They are then committed together with the first one, under
    /// the cursor of the last one. Batches computed during a commit can therefore share the next commit.
    pub takes_several_batches: bool,
    /// `write` may get large output of one task in several calls, which bounds its memory.
    pub takes_pieces: bool,
    /// A record without a value deletes its key. [`KeyedJson`] then writes `None` like that.
    pub has_tombstones: bool,
    /// The program has limited the wait for the sink's server, so errors of the kind [`ErrorKind::Retry`] count against
    /// `recovery_attempts`. Otherwise the pipeline waits until the server is back.
    pub has_time_limit: bool,
    /// The program has already accepted at-least-once delivery, by the name of a call on this sink.
    pub is_at_least_once_by_name: bool,
    /// Only `commit` shows the records to what may refuse them. Such a sink commits before the others.
    pub checks_in_commit: bool,
    /// A number that the sinks have in common which commit in one transaction. Known after [`Sink::read_cursor`].
    pub transaction: Option<u64>,
}

/// Commits the output of each batch to an external system.
///
/// Check settings and connect in [`read_cursor`](Sink::read_cursor), not in the constructor, because tests replace
/// sinks by name.
pub trait Sink: Send + 'static {
    /// Returns the delivery guarantee.
    fn guarantee(&self) -> Guarantee;

    /// Describes the sink and its target for people, such as `Kafka topic counts, transactional id word-count`.
    fn describe(&self) -> String;

    /// Returns what the bytes of its records mean, such as their format or their table, but not the address of a server. A sink
    /// gets output from the log only if this is as in the program that has logged it. Default: its description.
    fn encoding(&self) -> Vec<u8> {
        self.describe().into_bytes()
    }

    /// Returns how the engine may use the sink. By default, it gets one batch for each commit, and one call for each task's output.
    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities::default()
    }

    /// Tells the sink which task of a cluster it belongs to. Each task has its own copy of this sink. Called before
    /// [`read_cursor`](Sink::read_cursor).
    ///
    /// Most sinks need not know it, and the default does nothing: [`SinkStart::application`] is the id of the task then, so each
    /// task has its own cursors and fences.
    fn join(&mut self, task: &Task) {
        let _ = task;
    }

    /// Asks the server for all that the sink needs there, such as topics and rights, and changes nothing. Default: nothing.
    ///
    /// # Errors
    /// The server cannot be reached, or refuses the login.
    fn needs(&self, _application: &str) -> Result<Vec<crate::Need>> {
        Ok(Vec::new())
    }

    /// Connects and returns the newest committed cursor, or `None` if this sink has never committed. Must not disturb a
    /// process that may still be writing. Sinks without cursors ([`Guarantee::AtLeastOnce`]) return `None`.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] for invalid settings. [`ErrorKind::Retry`] if the server remains unavailable for
    /// longer than the settings allow.
    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>>;

    /// Fences all earlier processes, resolves their open transactions and reads the cursor again. Only this cursor is
    /// final.
    ///
    /// # Errors
    /// Same as [`read_cursor`](Sink::read_cursor). [`ErrorKind::TakenOver`] if a higher [`epoch`](SinkStart::epoch) has fenced before;
    /// that process must not be disturbed.
    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>>;

    /// Returns data to store in each checkpoint. The next start receives it as [`SinkStart::remembered`].
    fn remember(&self) -> Vec<u8> {
        Vec::new()
    }

    /// Returns whether the sink keeps output or its cursor on the disk of this machine, so that the application cannot
    /// continue on another one. Default: false.
    fn is_local(&self) -> bool {
        false
    }

    /// Returns whether a commit would publish some of these positions, which then count as output.
    fn would_publish(&self, _: &[SourcePositions]) -> bool {
        false
    }

    /// Begins the output of `batch`. `positions` are the sources' positions after the batch. A sink may publish them
    /// for monitoring; Millpond never reads them back.
    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()>;

    /// Returns the time before which the sink needs no batch without output; [`BatchTime::NEVER`] if it needs none. The engine asks
    /// after each commit. It then leaves the sink out of such batches, and may add some between the multiples of the interval during a
    /// backlog.
    /// Default: `None`, and the sink gets one batch for each interval.
    fn idle_until(&self) -> Option<BatchTime> {
        None
    }

    /// Writes the complete output of one finished task of `batch`. Tasks of a batch may arrive in any order. Batches
    /// arrive in order; output of batches missed before the one that was begun is committed with it. A sink that
    /// [takes pieces](SinkCapabilities::takes_pieces) gets output of several megabytes in several calls.
    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()>;

    /// Called after all output is written. Flushes it and stages `cursor`, so that only the commit remains.
    fn prepare(&mut self, cursor: &Cursor) -> Result<()>;

    /// Makes output and cursor visible together.
    ///
    /// # Errors
    /// After an error the outcome is unknown. The engine recovers and calls [`fence`](Sink::fence), whose result
    /// decides. In a cluster, a sink that was fenced returns [`ErrorKind::Retry`]: the other process may have lost the task since.
    fn commit(&mut self) -> Result<()>;

    /// Discards the current batch. None of its output becomes visible.
    fn abort(&mut self) -> Result<()>;

    /// Completes what the commits have left for later, such as joining staged output into files. Called after the final commit of
    /// a graceful stop in a cluster, before [`close`](Sink::close). Another application can continue the task only if this succeeds.
    ///
    /// # Errors
    /// Some output is left for the next owner of the task.
    fn finish(&mut self) -> Result<()> {
        Ok(())
    }

    /// Releases all resources. Called last, after the final commit.
    fn close(&mut self) {}
}

/// What the engine passes to a sink when it starts.
#[derive(Clone)]
pub struct SinkStart {
    /// Name of the sink in the program.
    pub name: String,
    /// Id of the application, as passed to `StreamingContext::builder`. In a cluster with several tasks, that of the task.
    pub application: String,
    /// Random id of the directory, set when it was created.
    pub deployment: [u8; 16],
    /// Random id of this process start.
    pub run: [u8; 16],
    /// A fencing token below 2^63. It rises with every new owner of a task, and stays the same over recoveries within one run. It is 0
    /// outside of a cluster, and in [`read_cursor`](Sink::read_cursor).
    pub epoch: u64,
    /// What [`remember`](Sink::remember) returned before the newest checkpoint, in the sink's own encoding: a cluster
    /// id and transactional ids, for example. Empty at the first start.
    pub remembered: Vec<u8>,
    /// A directory for files of this sink, inside the pipeline's directory. A sink that needs it creates it, and must sync
    /// what has to survive a power failure.
    ///
    /// The engine never changes or deletes it, because a sink that was removed from the program can come back. Savepoints
    /// do not include it. A folder `batch-*` with files counts as committed output that the sink has not delivered, so the
    /// program must then confirm the sink's removal.
    pub directory: PathBuf,
    /// Values that the sinks of one context share, such as a Kafka transaction.
    pub shared: Arc<Shared>,
    /// How much output the sinks of the context may hold in memory together, in bytes.
    pub buffer_bytes: u64,
}

impl SinkStart {
    /// Returns whether the program has called `accept_changed_program`.
    pub fn accepts_change(&self) -> bool {
        self.shared.get::<AcceptsChange>().0.get().is_some()
    }

    /// Returns what the directory keeps from the release that has made it.
    pub fn inherited(&self) -> Arc<crate::Inherited> {
        self.shared.get()
    }

    /// Refuses a fence by an earlier owner of the task. `stored` is the highest [`epoch`](SinkStart::epoch) that has fenced the sink.
    ///
    /// ```
    /// # use millpond_connector::{Result, sink::SinkStart};
    /// fn fence(start: &SinkStart, stored: &mut u64) -> Result<()> {
    ///     start.check_epoch(*stored)?;
    ///     *stored = start.epoch.max(*stored);
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::TakenOver`] if the epoch is lower, and not 0.
    pub fn check_epoch(&self, stored: u64) -> Result<()> {
        let SinkStart { application, epoch, .. } = self;
        if *epoch == 0 || *epoch >= stored {
            return Ok(());
        }
        let what = format!(
            "another process has taken over `{application}` with epoch {stored}, and continues; this one has epoch {epoch}"
        );
        Err(Error::new(ErrorKind::TakenOver, what))
    }
}

/// The positions of one source after a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePositions {
    /// Name of the source.
    pub source: String,
    /// Kind of the source, such as `kafka` or `files`.
    pub kind: &'static str,
    /// The positions of all partitions.
    pub positions: Vec<PartitionPosition>,
}

/// Values shared within one context, one per type.
///
/// ```
/// use millpond_connector::sink::Shared;
/// use std::sync::atomic::{AtomicU64, Ordering};
/// let shared = Shared::default();
/// shared.get::<AtomicU64>().store(7, Ordering::Relaxed);
/// assert_eq!(shared.get::<AtomicU64>().load(Ordering::Relaxed), 7);
/// ```
#[derive(Default)]
pub struct Shared {
    slots: std::sync::Mutex<Vec<Arc<dyn std::any::Any + Send + Sync>>>,
}

impl Shared {
    /// Returns the context's `T`, creating it at the first call.
    pub fn get<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        let mut slots = self.slots.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(found) = slots.iter().find_map(|slot| Arc::clone(slot).downcast::<T>().ok()) {
            return found;
        }
        let made = Arc::new(T::default());
        slots.push(made.clone());
        made
    }
}

/// In [`Shared`]: the program has called `accept_changed_program`.
#[derive(Debug, Default)]
pub struct AcceptsChange(pub std::sync::OnceLock<()>);

/// In [`Shared`]: the context stops, so a sink should not wait for its server any longer.
#[derive(Debug, Default)]
pub struct GivenUp(pub std::sync::OnceLock<()>);

/// A sink whose output readers may see again after a crash. Created by [`at_least_once`].
///
/// ```
/// # use millpond_connector::sink::{AtLeastOnce, Sink};
/// # fn f(my_sink: impl Sink) {
/// let sink: AtLeastOnce<_> = millpond_connector::sink::at_least_once(my_sink);
/// # }
/// ```
#[derive(Debug)]
pub struct AtLeastOnce<S>(S);

/// Accepts that readers of `sink` may see output again after a crash.
pub fn at_least_once<S>(sink: S) -> AtLeastOnce<S> {
    AtLeastOnce(sink)
}

/// What the `sink` methods of a stream accept: a [`Sink`], or one wrapped by [`at_least_once`] or [`trailing`].
pub trait IntoSink {
    /// Returns the sink, and whether at-least-once delivery is accepted.
    fn into_sink(self) -> (Box<dyn Sink>, bool);

    /// Returns [`SinkCapabilities::has_tombstones`].
    fn takes_tombstones(&self) -> bool {
        false
    }

    /// Returns [`Trailing::limit_bytes`], if the sink trails.
    fn trailing_limit_bytes(&self) -> Option<u64> {
        None
    }
}

impl<S: Sink> IntoSink for S {
    fn into_sink(self) -> (Box<dyn Sink>, bool) {
        let is_accepted = self.capabilities().is_at_least_once_by_name;
        (Box::new(self), is_accepted)
    }

    fn takes_tombstones(&self) -> bool {
        self.capabilities().has_tombstones
    }
}

impl<S: Sink> IntoSink for AtLeastOnce<S> {
    fn into_sink(self) -> (Box<dyn Sink>, bool) {
        (Box::new(self.0), true)
    }

    fn takes_tombstones(&self) -> bool {
        self.0.capabilities().has_tombstones
    }
}

/// Returns the error for a sink that supports only at-least-once delivery and was not wrapped by [`at_least_once`].
///
/// ```
/// let error = millpond_connector::sink::refuse_at_least_once("mails");
/// assert!(error.to_string().contains("at_least_once(sink)"));
/// ```
pub fn refuse_at_least_once(name: &str) -> Error {
    Error::new(
        ErrorKind::Configuration,
        format!(
            "sink `{name}` can only write at least once: after a crash readers may see output again. \
             Use a transactional sink, or accept it by name: at_least_once(sink)"
        ),
    )
}
