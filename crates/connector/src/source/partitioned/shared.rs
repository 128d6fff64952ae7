//! What a source shares with its fetching thread, and the records of batches that are not committed yet.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::{Duration, Instant};

use super::limits::Limits;
use super::queues::{Held, Queues, Taken};
use super::ranges::PlannedRange;
use super::run::Buffer;
use crate::log::Budget;
use crate::time::BatchTime;

/// Total time since the start that missed batches may wait for records the log already has.
pub const BACKLOG_PATIENCE: Duration = Duration::from_secs(10);

/// State shared between a source and its thread.
pub struct Shared<K, B, O> {
    queues: Mutex<Queues<K, B, O>>,
    /// Notified when records, the end of a partition or a failure arrive.
    changed: Condvar,
    stop: AtomicBool,
    /// Tells the engine of news, while it is idle.
    engine: Mutex<Option<Waker>>,
}

impl<K, B, O> Default for Shared<K, B, O> {
    fn default() -> Self {
        Shared {
            queues: Mutex::default(),
            changed: Condvar::new(),
            stop: AtomicBool::new(false),
            engine: Mutex::default(),
        }
    }
}

impl<K: Ord + Clone, B: Buffer, O> Shared<K, B, O> {
    pub fn queues(&self) -> MutexGuard<'_, Queues<K, B, O>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether records are waiting for a batch. Blocks until everything that a batch with these limits can take
    /// is fetched, because missed batches are planned faster than records are fetched. Does not wait while fetching is
    /// paused. The wait is deducted from `patience`, and ends when there is none left.
    pub fn has_backlog(&self, limits: &Limits, budget: &Budget, patience: &mut Duration) -> bool {
        let since = Instant::now();
        self.queues().expect(limits);
        // After a timeout, the batch is planned with whatever has arrived.
        let more =
            |queues: &mut Queues<K, B, O>| !budget.is_paused() && !queues.are_ahead() && queues.would_take_more(limits);
        let _ = self.changed.wait_timeout_while(self.queues(), *patience, more);
        *patience = patience.saturating_sub(since.elapsed());
        self.queues().has_pending()
    }

    /// Makes the thread provide what a batch with these limits can take, and returns whether some of that is missing.
    pub fn is_fetching(&self, limits: &Limits) -> bool {
        let mut queues = self.queues();
        queues.expect(limits);
        queues.would_take_more(limits)
    }

    /// See [`Source::is_idle`](crate::source::Source::is_idle).
    pub fn is_idle(&self, engine: &Waker) -> bool {
        *self.engine.lock().unwrap_or_else(PoisonError::into_inner) = Some(engine.clone());
        self.queues().are_idle()
    }

    /// Wakes waiters. Call it after adding anything to the queues, and without their lock.
    pub fn announce(&self) {
        self.changed.notify_all();
        let engine = self.engine.lock().unwrap_or_else(PoisonError::into_inner).take_if(|_| !self.queues().are_idle());
        engine.into_iter().for_each(Waker::wake);
    }

    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub fn goes_on(&self) -> bool {
        !self.stop.load(Ordering::Relaxed)
    }
}

/// Records of planned batches, kept until the batch reads them.
pub struct LiveBatches<K, B> {
    held: HashMap<(K, i64), Held<B>>,
    batches: BTreeMap<BatchTime, Vec<(K, i64)>>,
}

impl<K, B> Default for LiveBatches<K, B> {
    fn default() -> Self {
        LiveBatches { held: HashMap::new(), batches: BTreeMap::new() }
    }
}

impl<K: Clone + Eq + Hash, B> LiveBatches<K, B> {
    /// Keeps the records that a plan took.
    pub fn keep(&mut self, time: BatchTime, taken: Taken<K, B>) {
        let batch = self.batches.entry(time).or_default();
        for (key, start, part) in taken {
            batch.push((key.clone(), start));
            self.held.insert((key, start), part);
        }
    }

    /// Hands over the records of a planned range, if all of them are in memory. Blocks logged by an earlier process are not.
    ///
    /// The batch frees them when it has been computed, which makes room for the next ones. If it has to be computed again,
    /// they are read again.
    pub fn take(&mut self, key: &K, range: &PlannedRange) -> Option<Held<B>> {
        let held = self.held.remove(&(key.clone(), range.start))?;
        let ends = held.runs.last().is_some_and(|run| run.end == range.end);
        (ends && held.runs.iter().all(|run| run.memory.is_some())).then_some(held)
    }

    /// Drops the records of all batches up to `committed`. Returns whether any batch of this process was live, so that
    /// no replay is pending.
    pub fn release(&mut self, committed: BatchTime) -> bool {
        let later = self.batches.split_off(&BatchTime::from_ms(committed.as_ms() + 1));
        let live = !self.batches.is_empty();
        for part in std::mem::replace(&mut self.batches, later).into_values().flatten() {
            self.held.remove(&part);
        }
        live
    }
}
