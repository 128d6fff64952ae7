//! A source's access to the log: its own blocks, and the budget for data that no batch has taken yet.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::{BatchLog, Block, LogEntry};
use crate::error::{Error, ErrorKind, Result};
use crate::guard;
use crate::plan::BlockId;
use crate::time::BatchTime;

/// How often a blocked [`Budget::take`] checks whether to give up.
const WAIT: Duration = Duration::from_millis(50);

/// Limits the bytes that the sources of a context hold for future batches. Sources block when the limit is reached.
///
/// ```
/// use millpond_connector::log::Budget;
/// let budget = Budget::new(100);
/// budget.take(60, || true)?;
/// assert_eq!(budget.used_bytes(), 60);
/// assert!(budget.take(60, || false).is_err(), "no room, and asked not to wait");
///
/// budget.give_back(60);
/// budget.take(60, || true)?;
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Debug)]
pub struct Budget {
    limit_bytes: AtomicU64,
    /// 0 for none.
    pace: AtomicU64,
    used: Mutex<Used>,
    room: Condvar,
}

#[derive(Debug, Default)]
struct Used {
    bytes: u64,
    closed: bool,
    paused: bool,
    /// No records have to arrive while a batch is computed.
    has_breaks: bool,
}

impl Budget {
    /// Creates a budget of `limit_bytes`.
    pub fn new(limit_bytes: u64) -> Arc<Self> {
        Arc::new(Budget {
            limit_bytes: AtomicU64::new(limit_bytes),
            pace: AtomicU64::new(0),
            used: Mutex::default(),
            room: Condvar::new(),
        })
    }

    /// Reserves `bytes`. Blocks until there is room, as long as `keep_waiting` returns true. A block larger than the
    /// whole budget is admitted when nothing else is reserved.
    ///
    /// # Errors
    /// [`ErrorKind::Stopped`] if the budget is closed or `keep_waiting` returns false.
    pub fn take(&self, bytes: u64, keep_waiting: impl Fn() -> bool) -> Result<()> {
        let mut used = self.lock();
        while used.bytes > 0 && used.bytes + bytes > self.limit_bytes() {
            if used.closed || !keep_waiting() {
                return Err(Error::new(
                    ErrorKind::Stopped,
                    "the context stopped while a block was waiting for buffer space",
                ));
            }
            used = self.room.wait_timeout(used, WAIT).unwrap_or_else(PoisonError::into_inner).0;
        }
        if used.closed {
            return Err(Error::new(ErrorKind::Stopped, "the context has stopped"));
        }
        used.bytes += bytes;
        Ok(())
    }

    /// Reserves `bytes` even beyond the limit, for data that is already in memory.
    ///
    /// ```
    /// use millpond_connector::log::Budget;
    /// let budget = Budget::new(100);
    /// budget.force(120);
    /// assert!(!budget.has_room() && budget.used_bytes() > budget.limit_bytes());
    /// budget.give_back(120);
    /// budget.close();
    /// assert!(budget.take(1, || true).is_err(), "a closed budget refuses");
    /// ```
    pub fn force(&self, bytes: u64) {
        self.lock().bytes += bytes;
    }

    /// Releases `bytes` and wakes blocked sources.
    pub fn give_back(&self, bytes: u64) {
        let mut used = self.lock();
        used.bytes = used.bytes.saturating_sub(bytes);
        self.room.notify_all();
    }

    /// Returns whether the budget has room and is not paused, for sources that poll instead of blocking.
    pub fn has_room(&self) -> bool {
        let used = self.lock();
        used.bytes < self.limit_bytes() && !used.paused
    }

    /// Pauses sources that poll, or lets them continue. The engine does this while it computes batches again after a crash.
    ///
    /// ```
    /// let budget = millpond_connector::log::Budget::new(100);
    /// budget.pause(true);
    /// assert!(!budget.has_room() && budget.is_paused());
    /// budget.take(60, || false).expect("sources that are sent records go on");
    /// ```
    pub fn pause(&self, paused: bool) {
        self.lock().paused = paused;
    }

    /// Returns whether sources that poll must wait.
    pub fn is_paused(&self) -> bool {
        self.lock().paused
    }

    /// Returns the limit in bytes.
    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes.load(Ordering::Relaxed)
    }

    /// Returns how many bytes a batch may take: half of the limit, so that the next records can arrive while it is computed.
    ///
    /// ```
    /// assert_eq!(millpond_connector::log::Budget::new(100).batch_limit_bytes(), 50);
    /// ```
    pub fn batch_limit_bytes(&self) -> u64 {
        self.limit_bytes() / if self.lock().has_breaks { 1 } else { 2 }
    }

    /// Sets whether the next records can arrive in a break between two batches. A batch may take the whole limit then. The engine
    /// does this for tasks that take turns.
    ///
    /// ```
    /// let budget = millpond_connector::log::Budget::new(100);
    /// budget.set_breaks(true);
    /// assert_eq!(budget.batch_limit_bytes(), 100);
    /// ```
    pub fn set_breaks(&self, has_breaks: bool) {
        self.lock().has_breaks = has_breaks;
    }

    /// Changes the limit.
    ///
    /// ```
    /// let budget = millpond_connector::log::Budget::new(100);
    /// budget.force(80);
    /// budget.set_limit(50);
    /// assert!(!budget.has_room());
    /// ```
    pub fn set_limit(&self, bytes: u64) {
        self.limit_bytes.store(bytes, Ordering::Relaxed);
        self.room.notify_all();
    }

    /// Returns how many records the pipeline manages in a batch, if that is what limits plans, and not a rate.
    pub fn pace(&self) -> Option<u64> {
        Some(self.pace.load(Ordering::Relaxed)).filter(|records| *records > 0)
    }

    /// Sets what [`pace`](Self::pace) returns. With 0, there is none.
    pub fn set_pace(&self, records: u64) {
        self.pace.store(records, Ordering::Relaxed);
    }

    /// Returns the reserved bytes.
    pub fn used_bytes(&self) -> u64 {
        self.lock().bytes
    }

    /// Fails all current and future calls of [`take`](Budget::take) with [`ErrorKind::Stopped`].
    pub fn close(&self) {
        self.lock().closed = true;
        self.room.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, Used> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tracks the log blocks that are in no plan yet. The log must not be truncated beyond the oldest of them (hard case
/// H21).
///
/// ```
/// use millpond_connector::log::Unplanned;
/// use millpond_connector::source::BlockId;
/// let unplanned = Unplanned::default();
/// unplanned.add(BlockId([1; 16]));
/// unplanned.add(BlockId([2; 16]));
/// unplanned.remove(BlockId([1; 16]));
/// assert_eq!(unplanned.oldest(), Some(BlockId([2; 16])));
/// ```
#[derive(Debug, Default)]
pub struct Unplanned {
    /// Reference counts. An append in progress also counts here, with the end of the log before it.
    blocks: Mutex<BTreeMap<BlockId, usize>>,
}

impl Unplanned {
    /// Adds a block in the log. For an append in progress, pass the end of the log before it.
    pub fn add(&self, block: BlockId) {
        *self.lock().entry(block).or_default() += 1;
    }

    /// Removes a block once a batch has planned it, or once its append has finished.
    pub fn remove(&self, block: BlockId) {
        let mut blocks = self.lock();
        if let Some(count) = blocks.get_mut(&block) {
            *count -= 1;
            if *count == 0 {
                blocks.remove(&block);
            }
        }
    }

    /// Returns the oldest block. The log must keep everything from there on.
    pub fn oldest(&self) -> Option<BlockId> {
        self.lock().keys().next().copied()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BlockId, usize>> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// When blocks arrive, on the scale of batch times. The engine provides this if results depend on it.
pub trait Arrivals: Send + Sync {
    /// Returns the time of a block that arrives now.
    fn now(&self) -> BatchTime;

    /// Returns what to log before the next block, if its plan may be late.
    fn note(&self) -> Option<LogEntry>;

    /// Returns what an earlier process has logged for a block.
    fn noted(&self, block: BlockId) -> Option<BatchTime>;
}

/// One source's view of the log.
///
/// ```
/// use std::sync::Arc;
/// use millpond_connector::log::{BlockLog, Budget, MemoryBatchLog};
/// let blocks = BlockLog::new(Arc::new(MemoryBatchLog::new()), "clicks", Budget::new(1 << 20));
/// let id = blocks.append(b"two records".to_vec(), 2, Vec::new())?;
/// assert_eq!(blocks.read(id)?.records, 2);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone)]
pub struct BlockLog {
    log: Arc<dyn BatchLog>,
    source: Arc<str>,
    former_names: Vec<String>,
    budget: Arc<Budget>,
    unplanned: Arc<Unplanned>,
    /// Tells in which batch a block arrives, if results depend on that.
    pub arrivals: Option<Arc<dyn Arrivals>>,
    /// Is woken when the source has learned that a [submitted](Self::submit) block is durable.
    pub on_logged: Option<std::task::Waker>,
}

impl BlockLog {
    /// Creates a view for the source named `source`.
    pub fn new(log: Arc<dyn BatchLog>, source: &str, budget: Arc<Budget>) -> Self {
        BlockLog::tracked(log, source, budget, Arc::default())
    }

    /// Like [`new`](BlockLog::new), but shares `unplanned` with other sources.
    pub fn tracked(log: Arc<dyn BatchLog>, source: &str, budget: Arc<Budget>, unplanned: Arc<Unplanned>) -> Self {
        BlockLog {
            log,
            source: source.into(),
            former_names: Vec::new(),
            budget,
            unplanned,
            arrivals: None,
            on_logged: None,
        }
    }

    /// Also accepts blocks with these source names, because the source was renamed.
    pub fn with_former_names(mut self, names: Vec<String>) -> Self {
        self.former_names = names;
        self
    }

    /// Returns the maximum combined length of a block's payload and position.
    pub fn block_limit_bytes(&self) -> usize {
        self.log.block_limit_bytes()
    }

    /// Appends a block and blocks until it is durable. Acknowledge the records only after it returns. The budget is not
    /// checked: call [`budget`](BlockLog::budget)`().take(..)` first.
    pub fn append(&self, payload: Vec<u8>, records: u64, position: Vec<u8>) -> Result<BlockId> {
        let before = self.begin_append();
        let outcome = self.log.append(&self.entry(payload, records, position));
        if let Ok(block) = outcome {
            self.unplanned.add(block);
        }
        self.unplanned.remove(before);
        outcome
    }

    /// Like [`append`](BlockLog::append), but does not wait. `done` is called exactly once, from any thread.
    ///
    /// ```
    /// use std::sync::{Arc, mpsc};
    /// use millpond_connector::log::{BlockLog, Budget, MemoryBatchLog, Unplanned};
    /// let (log, unplanned) = (Arc::new(MemoryBatchLog::new()), Arc::new(Unplanned::default()));
    /// let blocks = BlockLog::tracked(log, "clicks", Budget::new(1 << 20), unplanned.clone());
    /// let blocks = blocks.with_former_names(vec!["visits".into()]);
    /// let (payload, (sender, receiver)) = (b"a record".to_vec(), mpsc::channel());
    /// blocks.budget().take(payload.len() as u64, || true)?;
    /// assert!(payload.len() < blocks.block_limit_bytes());
    /// blocks.submit(payload, 1, Vec::new(), Box::new(move |outcome| drop(sender.send(outcome))));
    /// let id = receiver.recv().unwrap()?;
    /// assert_eq!(unplanned.oldest(), Some(id));
    /// # Ok::<(), millpond_connector::Error>(())
    /// ```
    pub fn submit(&self, payload: Vec<u8>, records: u64, position: Vec<u8>, done: super::Done) {
        let before = self.begin_append();
        let (unplanned, on_logged) = (self.unplanned.clone(), self.on_logged.clone());
        let done = move |outcome: Result<BlockId>| {
            if let Ok(block) = outcome {
                unplanned.add(block);
            }
            unplanned.remove(before);
            // Catch panics, because this runs on the log's own thread, which others wait for.
            if let Err(panic) = guard::caught(|| done(outcome)) {
                tracing::error!(%panic, "a callback of the log panicked");
            }
            on_logged.into_iter().for_each(std::task::Waker::wake);
        };
        self.log.submit(self.entry(payload, records, position), Box::new(done));
    }

    /// Reads a block of this source.
    ///
    /// # Errors
    /// The log has no such entry, it is corrupt, or it belongs to another source.
    pub fn read(&self, id: BlockId) -> Result<Block> {
        match self.log.read(id)? {
            LogEntry::Block(block) if *block.source == *self.source || self.former_names.contains(&block.source) => {
                Ok(block)
            }
            LogEntry::Block(block) => Err(Error::configuration(format!(
                "a batch of source `{0}` has records that are in the log under the name `{1}`. Put the call .renamed(\"{1}\", \"{0}\") back, \
                 and remove it after a graceful stop",
                self.source, block.source
            ))),
            other => Err(Error::new(
                ErrorKind::Restore,
                format!("the log contains {} where a block of source `{}` was planned", other.name(), self.source),
            )),
        }
    }

    /// Returns the budget that all sources of the context share.
    pub fn budget(&self) -> &Arc<Budget> {
        &self.budget
    }

    /// Holds the log from its current end, because the position of the next block is not known yet.
    fn begin_append(&self) -> BlockId {
        let note = self.arrivals.as_ref().and_then(|times| times.note());
        let before = self.log.end();
        self.unplanned.add(before);
        // The block meets the same error.
        note.into_iter().for_each(|note| self.log.submit(note, Box::new(drop)));
        before
    }

    fn entry(&self, payload: Vec<u8>, records: u64, position: Vec<u8>) -> LogEntry {
        LogEntry::Block(Block { source: self.source.to_string(), records, position, payload })
    }
}
