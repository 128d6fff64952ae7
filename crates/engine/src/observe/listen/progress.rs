//! Keeps recent batches of a context in memory, up to a limit.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, MutexGuard};

use super::{BatchInfo, OutputOperationInfo, StreamingListener};
use crate::threads::fork::ForkMutex;
use millpond_connector::time::BatchTime;

/// Default number of completed batches to keep.
const RETAINED: usize = 1000;
/// Number of batches whose output operations are kept although the batches themselves are not known yet.
const AHEAD: usize = 10;

/// Keeps the waiting and running batches, the most recent completed ones, and counters. Clones share the same data.
///
/// Every context has a tracker ([`Running::batches`](crate::Running::batches)). It is also a listener, so you can add
/// another one with a different limit.
#[derive(Clone, Debug)]
pub struct ProgressTracker {
    kept: Arc<ForkMutex<History>>,
}

/// Counters of a tracker since its creation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchCounts {
    /// Batches submitted and not started.
    pub waiting: u64,
    /// Batches started and not completed.
    pub running: u64,
    /// Batches completed.
    pub completed: u64,
    /// Completed batches that failed permanently.
    pub failed: u64,
    /// Records of all started batches.
    pub received_records: u64,
    /// Records of all completed batches.
    pub processed_records: u64,
}

impl BatchCounts {
    /// Returns the number of waiting and running batches.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo, ProgressTracker, StreamingListener}};
    /// # let lines = vec![InputInfo::new(0, "lines", 20)];
    /// let mut tracker = ProgressTracker::default();
    /// let batch = BatchInfo::submitted(BatchTime::from_ms(1000), lines, 1002);
    /// tracker.on_batch_submitted(&batch);
    /// assert_eq!(tracker.counts().unprocessed(), 1);
    /// ```
    pub fn unprocessed(&self) -> u64 {
        self.waiting + self.running
    }
}

#[derive(Debug, Default)]
struct History {
    retained: usize,
    counts: BatchCounts,
    waiting: BTreeMap<BatchTime, BatchInfo>,
    running: BTreeMap<BatchTime, BatchInfo>,
    completed: VecDeque<BatchInfo>,
    /// Output operations by batch. Their events may arrive before or after those of the batch.
    operations: BTreeMap<BatchTime, BTreeMap<usize, OutputOperationInfo>>,
}

impl Default for ProgressTracker {
    fn default() -> Self {
        ProgressTracker::with_limit(RETAINED)
    }
}

impl ProgressTracker {
    /// Creates a tracker that keeps `completed_batches` completed batches; [`default`](ProgressTracker::default) keeps
    /// 1,000.
    ///
    /// ```
    /// # use millpond::{StreamingContext, listen::ProgressTracker};
    /// // Keeps the newest 10,000 batches, in addition to the 1,000 of `Running::batches`.
    /// let tracker = ProgressTracker::with_limit(10_000);
    /// let builder = StreamingContext::builder("word-count").listener(tracker.clone());
    /// ```
    pub fn with_limit(completed_batches: usize) -> Self {
        let kept = History { retained: completed_batches, ..History::default() };
        ProgressTracker { kept: Arc::new(ForkMutex::new(kept)) }
    }

    /// Returns the counters.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo, ProgressTracker, StreamingListener}};
    /// # let lines = vec![InputInfo::new(0, "lines", 20)];
    /// let mut tracker = ProgressTracker::default();
    /// let batch = BatchInfo::submitted(BatchTime::from_ms(1000), lines, 1002);
    /// tracker.on_batch_submitted(&batch);
    ///
    /// tracker.on_batch_started(&batch);
    /// assert_eq!((tracker.counts().running, tracker.counts().received_records), (1, 20));
    /// ```
    pub fn counts(&self) -> BatchCounts {
        let kept = self.lock();
        BatchCounts { waiting: kept.waiting.len() as u64, running: kept.running.len() as u64, ..kept.counts }
    }

    /// Returns the batches submitted and not started, oldest first.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo, ProgressTracker, StreamingListener}};
    /// # let lines = vec![InputInfo::new(0, "lines", 20)];
    /// let mut tracker = ProgressTracker::default();
    /// let batch = BatchInfo::submitted(BatchTime::from_ms(1000), lines, 1002);
    /// tracker.on_batch_submitted(&batch);
    /// assert_eq!(tracker.waiting(), [batch]);
    /// ```
    pub fn waiting(&self) -> Vec<BatchInfo> {
        let kept = self.lock();
        kept.waiting.values().map(|batch| kept.whole(batch)).collect()
    }

    /// Returns the batches started and not completed, oldest first.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo, ProgressTracker, StreamingListener}};
    /// # let lines = vec![InputInfo::new(0, "lines", 20)];
    /// let mut tracker = ProgressTracker::default();
    /// let batch = BatchInfo::submitted(BatchTime::from_ms(1000), lines, 1002);
    /// tracker.on_batch_submitted(&batch);
    ///
    /// tracker.on_batch_started(&batch);
    /// assert_eq!(tracker.running(), [batch]);
    /// ```
    pub fn running(&self) -> Vec<BatchInfo> {
        let kept = self.lock();
        kept.running.values().map(|batch| kept.whole(batch)).collect()
    }

    /// Returns the most recent completed batches, oldest first.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo, ProgressTracker, StreamingListener}};
    /// # let lines = vec![InputInfo::new(0, "lines", 20)];
    /// let mut tracker = ProgressTracker::default();
    /// let batch = BatchInfo::submitted(BatchTime::from_ms(1000), lines, 1002);
    /// tracker.on_batch_submitted(&batch);
    ///
    /// tracker.on_batch_completed(&batch);
    /// assert_eq!(tracker.completed(), [batch]);
    /// ```
    pub fn completed(&self) -> Vec<BatchInfo> {
        self.newest_completed(usize::MAX)
    }

    /// Returns up to `count` completed batches, oldest first.
    pub(crate) fn newest_completed(&self, count: usize) -> Vec<BatchInfo> {
        let kept = self.lock();
        let older = kept.completed.len().saturating_sub(count);
        kept.completed.iter().skip(older).map(|batch| kept.whole(batch)).collect()
    }

    /// Returns a batch, if it is still kept.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo, ProgressTracker, StreamingListener}};
    /// # let lines = vec![InputInfo::new(0, "lines", 20)];
    /// let mut tracker = ProgressTracker::default();
    /// let batch = BatchInfo::submitted(BatchTime::from_ms(1000), lines, 1002);
    /// tracker.on_batch_submitted(&batch);
    ///
    /// assert_eq!(tracker.batch(BatchTime::from_ms(1000)), Some(batch));
    /// assert_eq!(tracker.batch(BatchTime::from_ms(2000)), None);
    /// ```
    pub fn batch(&self, time: BatchTime) -> Option<BatchInfo> {
        let kept = self.lock();
        let found = kept.waiting.get(&time).or_else(|| kept.running.get(&time));
        let found = found.or_else(|| kept.completed.iter().rev().find(|batch| batch.time == time));
        found.map(|batch| kept.whole(batch))
    }

    /// Returns the number of batches whose output operations are kept: at most ten more than the number of batches
    /// kept.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{OutputOperationInfo, ProgressTracker, StreamingListener}};
    /// let mut tracker = ProgressTracker::default();
    /// tracker.on_output_operation_started(&OutputOperationInfo::started(
    ///     BatchTime::from_ms(1000),
    ///     0,
    ///     "counts-out",
    ///     1005,
    /// ));
    /// assert_eq!(tracker.kept_operations(), 1);
    /// ```
    pub fn kept_operations(&self) -> usize {
        self.lock().operations.len()
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.kept.lock()
    }
}

impl History {
    /// Returns the batch with its output operations.
    fn whole(&self, batch: &BatchInfo) -> BatchInfo {
        let mut whole = batch.clone();
        for operation in self.operations.get(&batch.time).into_iter().flat_map(BTreeMap::values) {
            whole.operation(operation);
        }
        whole
    }

    fn operation(&mut self, operation: &OutputOperationInfo) {
        self.operations.entry(operation.batch).or_default().insert(operation.number, operation.clone());
        self.forget_operations();
    }

    /// Drops the oldest entries over the limit; those of kept batches are newer.
    fn forget_operations(&mut self) {
        let most = self.waiting.len() + self.running.len() + self.retained + AHEAD;
        while self.operations.len() > most {
            self.operations.pop_first();
        }
    }
}

impl StreamingListener for ProgressTracker {
    fn on_batch_submitted(&mut self, batch: &BatchInfo) {
        self.lock().waiting.insert(batch.time, batch.clone());
    }

    fn on_batch_started(&mut self, batch: &BatchInfo) {
        let mut kept = self.lock();
        kept.waiting.remove(&batch.time);
        kept.counts.received_records += batch.records();
        kept.running.insert(batch.time, batch.clone());
    }

    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        let mut kept = self.lock();
        kept.waiting.remove(&batch.time);
        kept.running.remove(&batch.time);
        kept.counts.completed += 1;
        kept.counts.failed += u64::from(batch.failure.is_some());
        kept.counts.processed_records += batch.records();
        kept.completed.push_back(batch.clone());
        while kept.completed.len() > kept.retained {
            kept.completed.pop_front();
        }
        kept.forget_operations();
    }

    fn on_output_operation_started(&mut self, operation: &OutputOperationInfo) {
        self.lock().operation(operation);
    }

    fn on_output_operation_completed(&mut self, operation: &OutputOperationInfo) {
        self.lock().operation(operation);
    }
}
