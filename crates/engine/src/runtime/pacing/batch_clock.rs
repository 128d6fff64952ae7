//! The driver's clock: the time of batches, and the limit of a graceful stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::threads::actor::Runtime;
use millpond_connector::clock::Clock;
use millpond_connector::time::BatchTime;

/// A smaller difference from the wall clock is no step.
const STEP_MS: u64 = 1000;
/// While batch time is ahead, it loses one of this many ms.
const SLEW: u64 = 10;
/// Maximum time that a graceful stop keeps for its last checkpoint.
const LONGEST_RESERVE: Duration = Duration::from_secs(30);

/// A clock plus the forward steps of its wall clock. Sources get this one.
pub(crate) struct SteppedClock {
    inner: Arc<dyn Clock>,
    steps_ms: AtomicU64,
}

impl Clock for SteppedClock {
    fn now_ms(&self) -> u64 {
        self.inner.now_ms() + self.steps_ms.load(Ordering::Relaxed)
    }

    fn until(&self, time_ms: u64) -> Option<Duration> {
        self.inner.until(time_ms.saturating_sub(self.steps_ms.load(Ordering::Relaxed)))
    }

    fn wall_ms(&self) -> u64 {
        self.inner.wall_ms()
    }

    fn on_change(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.inner.on_change(wake);
    }
}

pub(crate) struct BatchClock {
    pub(crate) runtime: Runtime,
    pub(crate) clock: Arc<SteppedClock>,
    /// Only a test advances the clock, and expects the same batches each time.
    pub(crate) is_manual: bool,
    /// What was added to the inner clock at its time `since_ms`, and how far that was ahead of the wall clock (H18).
    offset_ms: i64,
    lead_ms: u64,
    since_ms: u64,
    stop_deadline: Option<Instant>,
    /// When a graceful stop gives up the batches that are left.
    pub(crate) late_at: Option<Instant>,
}

impl BatchClock {
    pub(crate) fn new(runtime: Runtime, inner: Arc<dyn Clock>) -> Self {
        let is_manual = inner.until(inner.now_ms()).is_none();
        let clock = Arc::new(SteppedClock { inner, steps_ms: AtomicU64::new(0) });
        BatchClock {
            runtime,
            clock,
            is_manual,
            offset_ms: 0,
            lead_ms: 0,
            since_ms: 0,
            stop_deadline: None,
            late_at: None,
        }
    }

    /// Returns the offset and the lead at a time of the inner clock.
    fn at(&self, inner_ms: u64) -> (i64, u64) {
        let lost_ms = (inner_ms.saturating_sub(self.since_ms) / SLEW).min(self.lead_ms);
        (self.offset_ms - lost_ms as i64, self.lead_ms - lost_ms)
    }

    /// Returns the time of the inner clock at which batch time reaches `ms`.
    fn inner_ms_at(&self, ms: u64) -> u64 {
        let unslowed_ms = ms.saturating_add_signed(-self.offset_ms);
        unslowed_ms.saturating_add((unslowed_ms.saturating_sub(self.since_ms + 1) / (SLEW - 1)).min(self.lead_ms))
    }

    /// Returns batch time minus the time of the context's clock.
    pub(crate) fn offset_ms(&self) -> i64 {
        self.at(self.clock.inner.now_ms()).0
    }

    /// Returns how far batch time is ahead of the wall clock.
    pub(crate) fn lead_ms(&self) -> u64 {
        self.at(self.clock.inner.now_ms()).1
    }

    /// Follows a step of the wall clock: at once if it is ahead now, and slowly otherwise. Returns how far batch time has jumped.
    pub(crate) fn follow_wall(&mut self) -> Option<u64> {
        if self.is_manual {
            return None;
        }
        let inner = &self.clock.inner;
        let (before_ms, wall_ms, inner_ms) = (inner.now_ms(), inner.wall_ms(), inner.now_ms());
        let (offset_ms, lead_ms) = self.at(inner_ms);
        let now_ms = inner_ms.saturating_add_signed(offset_ms);
        // The thread may have been paused between two readings.
        if now_ms.abs_diff(wall_ms + lead_ms) <= STEP_MS + inner_ms.saturating_sub(before_ms) {
            return None;
        }
        let jump_ms = wall_ms.saturating_sub(now_ms);
        (self.offset_ms, self.lead_ms, self.since_ms) =
            (offset_ms + jump_ms as i64, now_ms.saturating_sub(wall_ms), inner_ms);
        self.clock.steps_ms.fetch_max(wall_ms.saturating_sub(inner_ms), Ordering::Relaxed);
        (jump_ms > 0).then_some(jump_ms)
    }

    /// Returns the monotonic time, for durations and deadlines.
    pub(crate) fn now(&self) -> Instant {
        self.runtime.now()
    }

    /// Returns the current time on the scale of batch times.
    pub(crate) fn now_ms(&self) -> u64 {
        let inner_ms = self.clock.inner.now_ms();
        inner_ms.saturating_add_signed(self.at(inner_ms).0)
    }

    /// Continues from the last planned batch if the clock is behind it.
    pub(crate) fn continue_from(&mut self, planned: BatchTime) {
        let inner_ms = self.clock.inner.now_ms();
        let (offset_ms, lead_ms) = self.at(inner_ms);
        let more_ms = planned.as_ms().saturating_sub(inner_ms.saturating_add_signed(offset_ms));
        (self.offset_ms, self.since_ms) = (offset_ms + more_ms as i64, inner_ms);
        self.lead_ms = if self.is_manual { 0 } else { lead_ms + more_ms };
    }

    /// Returns the next deadline: the next batch, or the limit of a graceful stop.
    pub(crate) fn due(&self, next_batch_ms: Option<u64>) -> Option<Instant> {
        let batch = next_batch_ms.and_then(|due| self.clock.inner.until(self.inner_ms_at(due)));
        [batch.map(|wait| self.now() + wait), self.stop_deadline, self.late_at].into_iter().flatten().min()
    }

    /// Starts the timeout of a graceful stop. Has no effect if it has already started.
    pub(crate) fn begin_stop(&mut self, timeout: Duration) {
        let now = self.now();
        self.stop_deadline = self.stop_deadline.or_else(|| now.checked_add(timeout));
    }

    /// Keeps a third of the remaining time of a stop for its last checkpoint.
    pub(crate) fn reserve_end(&mut self) {
        let reserve = |left: Duration| LONGEST_RESERVE.min(Duration::from_millis((left / 3).as_millis() as u64));
        let late_at = self.stop_deadline.zip(self.stop_time_left()).map(|(end, left)| end - reserve(left));
        self.late_at = self.late_at.or(late_at);
    }

    /// Returns whether that time has begun, for work that keeps the machine from hearing of a stop.
    pub(crate) fn is_stop_late(&mut self) -> bool {
        self.reserve_end();
        self.late_at.is_some_and(|at| at <= self.now())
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The monotonic time, and what the wall clock adds to it.
    struct Settable([AtomicU64; 2]);

    impl Clock for Settable {
        fn now_ms(&self) -> u64 {
            self.0[0].load(Ordering::Relaxed)
        }

        fn until(&self, time_ms: u64) -> Option<Duration> {
            Some(Duration::from_millis(time_ms.saturating_sub(self.now_ms())))
        }

        fn wall_ms(&self) -> u64 {
            self.now_ms() + self.0[1].load(Ordering::Relaxed)
        }
    }

    #[test]
    fn batch_time_follows_a_step_forward_at_once_and_one_back_without_going_backwards() {
        let system = Arc::new(Settable([1000.into(), 60_000.into()]));
        let mut clock = BatchClock::new(Runtime::default(), system.clone());
        assert_eq!((clock.follow_wall(), clock.now_ms()), (Some(60_000), 61_000));
        system.0[1].store(0, Ordering::Relaxed);
        for second in 0..700 {
            assert_eq!(clock.follow_wall(), None);
            assert_eq!(clock.now_ms(), system.wall_ms().max(61_000 + 900 * second));
            assert_eq!(clock.lead_ms(), clock.now_ms() - system.wall_ms());
            system.0[0].fetch_add(1000, Ordering::Relaxed);
        }
    }
}
