//! The driver's clock: the time of batches, and the limit of a graceful stop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::actor::Runtime;
use millpond_connector::clock::Clock;
use millpond_connector::time::BatchTime;

pub(crate) struct BatchClock {
    pub(crate) runtime: Runtime,
    pub(crate) clock: Arc<dyn Clock>,
    /// Offset added to the clock. Positive if the clock was set back to before the last planned batch (H18).
    pub(crate) offset_ms: u64,
    stop_deadline: Option<Instant>,
}

impl BatchClock {
    pub(crate) fn new(runtime: Runtime, clock: Arc<dyn Clock>) -> Self {
        BatchClock { runtime, clock, offset_ms: 0, stop_deadline: None }
    }

    /// Returns the monotonic time, for durations and deadlines.
    pub(crate) fn now(&self) -> Instant {
        self.runtime.now()
    }

    /// Returns the current time on the scale of batch times.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms() + self.offset_ms
    }

    /// Continues from the last planned batch if the clock is behind it.
    pub(crate) fn continue_from(&mut self, planned: BatchTime) {
        self.offset_ms = planned.as_ms().saturating_sub(self.clock.now_ms());
    }

    /// Returns the next deadline: the next batch, or the limit of a graceful stop.
    pub(crate) fn due(&self, next_batch_ms: Option<u64>) -> Option<Instant> {
        let batch = next_batch_ms.and_then(|due| self.clock.until(due.saturating_sub(self.offset_ms)));
        [batch.map(|wait| self.now() + wait), self.stop_deadline].into_iter().flatten().min()
    }

    /// Starts the timeout of a graceful stop. Has no effect if it has already started.
    pub(crate) fn begin_stop(&mut self, timeout: Duration) {
        let now = self.now();
        self.stop_deadline = self.stop_deadline.or_else(|| now.checked_add(timeout));
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop_deadline.is_some()
    }

    pub(crate) fn stop_is_overdue(&self) -> bool {
        self.stop_deadline.is_some_and(|deadline| deadline <= self.now())
    }

    /// Returns the time left for a graceful stop; `None` if it has no deadline.
    pub(crate) fn stop_time_left(&self) -> Option<Duration> {
        self.stop_deadline.map(|deadline| deadline.saturating_duration_since(self.now()))
    }
}
