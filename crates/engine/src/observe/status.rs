//! The status of a running context, shared between the driver and the [`Running`](crate::Running) handles.

use std::collections::{BTreeMap, VecDeque};
#[cfg(feature = "console")]
use std::net::SocketAddr;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::listen::CheckpointInfo;
use super::metrics::OperatorState;
use super::samples::Behind;
use crate::observe::at_work::AtWork;
use crate::operators::calls::settings::Signals;
use crate::storage::history::Entry;
use crate::threads::fork::ForkMutex;
use crate::threads::pending::EndWaiters;
use millpond_connector::error::{Error, ErrorKind};
use millpond_connector::source::PassedOver;
use millpond_connector::time::BatchTime;

/// Lifecycle state of a context. States only move forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContextState {
    /// Opened but not started, or recovering.
    Initialized,
    /// Processing batches.
    Active,
    /// Stopped, for any reason.
    Stopped,
}

/// Cursors of a context, and counters since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// S: the newest batch in a checkpoint.
    pub snapshot: BatchTime,
    /// C: the newest batch that every sink has committed.
    pub committed: BatchTime,
    /// P: the newest batch whose plan is durable.
    pub planned: BatchTime,
    /// Batches that are due but not committed. More than two or three means that the context is catching up after
    /// downtime or that the pipeline cannot keep up.
    pub missed_batches: u64,
    /// Records planned since the start of the process.
    pub records: u64,
    /// Batches committed since the start of the process.
    pub batches: u64,
    /// Recoveries inside the process.
    pub recoveries: u64,
    /// Bytes of state in memory.
    pub state_bytes: u64,
    /// Duration of the recovery at the start, in ms.
    pub recovery_ms: u64,
    /// Estimated time in ms from the start of a new process to the next committed batch if this process were killed now.
    pub crash_cost_ms: u64,
}

/// Maximum number of checkpoints that are remembered.
const KEPT_CHECKPOINTS: usize = 120;

/// Maximum number of dead letters that are remembered.
const KEPT_LETTERS: usize = 50;

/// A record that was left out because it fails.
#[derive(Clone, Debug)]
#[cfg_attr(not(feature = "console"), expect(dead_code, reason = "only the console shows them"))]
pub(crate) struct Letter {
    pub(crate) batch: BatchTime,
    /// The source or sink that has left it out.
    pub(crate) part: String,
    pub(crate) origin: String,
    pub(crate) reason: String,
}

#[derive(Debug)]
pub(crate) struct StatusSnapshot {
    pub(crate) state: ContextState,
    /// Every input partition has a durable position: records produced from now on cannot be missed.
    pub(crate) ready: bool,
    pub(crate) progress: Progress,
    /// The error that stopped the context, as kind and text because every waiter gets a copy.
    pub(crate) failure: Option<(ErrorKind, String)>,
    /// A stop was requested.
    pub(crate) stopping: bool,
    /// How long the stop may take.
    pub(crate) stop_limit: Duration,
    /// What the stop is waiting for.
    pub(crate) waits_for: String,
    /// What keeps the driver from going on, and since when: a full disk.
    pub(crate) stuck: Option<(String, u64)>,
    /// The server or the space on a disk that is away, and since when.
    pub(crate) away: Option<(String, u64)>,
    /// What fails without holding up the batches: why, and since when.
    pub(crate) upkeep: BTreeMap<Upkeep, (String, u64)>,
    /// The newest error that a source has reported, with its name.
    pub(crate) source_error: Option<(String, Instant)>,
    /// The batch that has to be computed later, what has said so, and since when.
    pub(crate) postponed: Option<(BatchTime, (String, u64))>,
    /// The operators whose calls fail, and since when.
    pub(crate) outages: BTreeMap<Arc<str>, u64>,
    pub(crate) end_waiters: EndWaiters,
    /// Address of the console's server.
    #[cfg(feature = "console")]
    pub(crate) console_address: Option<SocketAddr>,
    /// When the driver did something last.
    pub(crate) active_ms: u64,
    /// The newest starts and recoveries, the newest first.
    pub(crate) starts: Vec<Entry>,
    /// The newest checkpoints, the oldest first.
    pub(crate) checkpoints: VecDeque<CheckpointInfo>,
    /// Size of each operator's state.
    pub(crate) stored: Vec<OperatorState>,
    /// How far each input partition is behind.
    pub(crate) behind: Vec<Behind>,
    /// The sources that pass over files.
    pub(crate) passed_over: Vec<(Arc<str>, PassedOver)>,
    /// The operators whose timers wait for input that is away, with what that is and since when.
    pub(crate) held_timers: Vec<(Arc<str>, String, u64)>,
    /// The number of batches that are planned and not committed, and that of their records.
    pub(crate) uncommitted: (u64, u64),
    /// The newest records that were left out because they fail, the newest first.
    pub(crate) letters: VecDeque<Letter>,
    /// Set when the context has ended, before its callers learn of it.
    pub(crate) has_ended: bool,
    /// The sink that is at work.
    pub(crate) sink_at_work: AtWork,
    pub(crate) source_at_work: AtWork,
    pub(crate) signals: Arc<Signals>,
    /// The time from which a batch or a call of a connector is overdue.
    pub(crate) overdue: Duration,
    /// Batch time, which all times here have, minus that of the context's clock.
    pub(crate) offset_ms: i64,
    /// How far batch time is ahead of the real time, if that is worth a warning.
    pub(crate) lead_ms: Option<u64>,
    /// Durations of batches and checkpoints since the start, in µs, for benchmarks.
    pub(crate) batch_us: Vec<u64>,
    pub(crate) checkpoint_us: Vec<u64>,
}

/// The shared status, with a condition variable for changes.
pub(crate) struct Status {
    shown: ForkMutex<StatusSnapshot>,
    changed: Condvar,
    /// Dropped when the context has stopped.
    companion: Mutex<Option<Box<dyn Send>>>,
}

impl Default for StatusSnapshot {
    fn default() -> Self {
        StatusSnapshot {
            state: ContextState::Initialized,
            ready: false,
            progress: Progress::default(),
            failure: None,
            stopping: false,
            stop_limit: Duration::from_secs(10),
            waits_for: "recovery".into(),
            stuck: None,
            postponed: None,
            outages: BTreeMap::new(),
            end_waiters: EndWaiters::default(),
            #[cfg(feature = "console")]
            console_address: None,
            active_ms: 0,
            starts: Vec::new(),
            checkpoints: VecDeque::new(),
            stored: Vec::new(),
            behind: Vec::new(),
            passed_over: Vec::new(),
            uncommitted: (0, 0),
            letters: VecDeque::new(),
            has_ended: false,
            sink_at_work: AtWork::default(),
            source_at_work: AtWork::default(),
            away: None,
            upkeep: BTreeMap::new(),
            source_error: None,
            signals: Arc::default(),
            overdue: Duration::MAX,
            offset_ms: 0,
            lead_ms: None,
            held_timers: Vec::new(),
            batch_us: Vec::new(),
            checkpoint_us: Vec::new(),
        }
    }
}

impl Status {
    pub(crate) fn new() -> Self {
        Status { shown: ForkMutex::default(), changed: Condvar::new(), companion: Mutex::default() }
    }

    pub(crate) fn read(&self) -> MutexGuard<'_, StatusSnapshot> {
        self.shown.lock()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut StatusSnapshot)) {
        // Threads wait only for these, and the rest changes many times in each batch.
        let awaited = |shown: &StatusSnapshot| {
            (shown.state, shown.ready, shown.stopping, shown.progress.committed, shown.progress.snapshot)
        };
        let mut shown = self.read();
        let before = awaited(&shown);
        change(&mut shown);
        if awaited(&shown) != before {
            self.changed.notify_all();
        }
    }

    /// Keeps something for as long as the context runs.
    #[cfg(feature = "console")]
    pub(crate) fn keep_until_stopped(&self, companion: Box<dyn Send>) {
        *self.companion.lock().unwrap_or_else(PoisonError::into_inner) = Some(companion);
    }

    /// Publishes the end of the context, with the error that stopped it, if any.
    pub(crate) fn stopped(&self, failure: Option<Error>) {
        self.update(|shown| {
            shown.has_ended = true;
            shown.failure = failure.as_ref().map(|error| (error.kind(), error.to_string()));
        });
        // The console shows the error, and is gone when callers see the end.
        drop(self.companion.lock().unwrap_or_else(PoisonError::into_inner).take());
        self.update(|shown| shown.state = ContextState::Stopped);
        let waiters = std::mem::take(&mut self.read().end_waiters);
        waiters.complete(failure.as_ref());
    }

    /// Blocks until `done` returns a value; returns `None` after `timeout`. A timeout that overflows the clock means no
    /// timeout.
    pub(crate) fn wait<R>(
        &self,
        timeout: Option<Duration>,
        mut done: impl FnMut(&StatusSnapshot) -> Option<R>,
    ) -> Option<R> {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut shown = self.read();
        loop {
            if let Some(result) = done(&shown) {
                return Some(result);
            }
            shown = match deadline {
                None => self.changed.wait(shown).unwrap_or_else(PoisonError::into_inner),
                Some(deadline) => {
                    let left = deadline.saturating_duration_since(Instant::now());
                    if left.is_zero() {
                        return None;
                    }
                    self.changed.wait_timeout(shown, left).unwrap_or_else(PoisonError::into_inner).0
                }
            };
        }
    }
}

impl StatusSnapshot {
    pub(crate) fn checkpointed(&mut self, checkpoint: CheckpointInfo) {
        if self.checkpoints.len() == KEPT_CHECKPOINTS {
            self.checkpoints.pop_front();
        }
        self.checkpoints.push_back(checkpoint);
    }

    pub(crate) fn left_out(&mut self, letter: Letter) {
        self.letters.truncate(KEPT_LETTERS - 1);
        self.letters.push_front(letter);
    }

    /// Returns the error that stopped the context.
    pub(crate) fn error(&self) -> Option<Error> {
        self.failure.as_ref().map(|(kind, text)| Error::new(*kind, text.clone()))
    }
}

/// Work that follows a checkpoint. If several fail, the first is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Upkeep {
    Upload,
    CleanStore,
    CleanLog,
    Erase,
}
