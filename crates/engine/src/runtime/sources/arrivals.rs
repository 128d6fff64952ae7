//! Tells receivers in which batch a block arrives. While plans are overdue, it also logs that, so that a restart still knows it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use crate::storage::plans;
use crate::storage::plans::Plans;
use millpond_connector::clock::Clock;
use millpond_connector::log::{Arrivals, LogEntry};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

/// Minimum time between two notes in the log. A backlog is not planned in smaller steps either.
const LEAST_GAP_MS: u64 = 100;

pub(crate) struct ArrivalTimes {
    clock: Arc<dyn Clock>,
    /// Batch time minus the time of that clock.
    pub(crate) offset_ms: AtomicI64,
    gap_ms: u64,
    /// The time from which the next block gets a note.
    due_ms: AtomicU64,
    /// The notes of earlier processes.
    noted: BTreeMap<BlockId, BatchTime>,
}

impl ArrivalTimes {
    pub(crate) fn new(clock: Arc<dyn Clock>, interval_ms: u64, plans: &mut Plans, planned: BatchTime) -> Self {
        let mut noted = std::mem::take(&mut plans.arrivals);
        noted.retain(|_, time| *time > planned);
        ArrivalTimes { clock, offset_ms: 0.into(), gap_ms: interval_ms.max(LEAST_GAP_MS), due_ms: 0.into(), noted }
    }

    /// Blocks need no note until the next plan is overdue.
    pub(crate) fn planned(&self, batch: BatchTime) {
        self.due_ms.fetch_max(batch.as_ms() + 2 * self.gap_ms, Ordering::Relaxed);
    }
}

impl Arrivals for ArrivalTimes {
    fn now(&self) -> BatchTime {
        BatchTime::from_ms(self.clock.now_ms().saturating_add_signed(self.offset_ms.load(Ordering::Relaxed)))
    }

    fn note(&self) -> Option<LogEntry> {
        let now = self.now();
        let next = |due_ms| (now.as_ms() >= due_ms).then_some(now.as_ms() + self.gap_ms);
        self.due_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, next).ok().map(|_| plans::arrival(now))
    }

    fn noted(&self, block: BlockId) -> Option<BatchTime> {
        self.noted.range(..block).next_back().map(|(_, time)| *time)
    }
}
