//! Chooses the moment at which a follower fences a living owner.
//!
//! Right after a commit of the owner, no transaction has to be aborted, and the takeover uses time in which the owner would wait for its
//! next batch.

use std::time::{Duration, Instant};

/// A handover waits for a commit of the owner for at most this many batch intervals, and at most this time.
const COMMIT_LIMIT: (u32, Duration) = (10, Duration::from_secs(2));
/// Time that a fence may need to reach the broker. A commit that is closer to the owner's next batch comes too late.
const FENCE: Duration = Duration::from_millis(40);

/// The wait for a commit of the owner.
#[derive(Default)]
pub(crate) struct Handover {
    /// `None` until the process wants the task.
    fence_at: Option<Instant>,
}

impl Handover {
    /// Returns whether the fence still has to wait. The first call begins the wait.
    pub(crate) fn waits(&mut self, now: Instant, interval: Duration) -> bool {
        let limit = interval.saturating_mul(COMMIT_LIMIT.0).min(COMMIT_LIMIT.1);
        now < *self.fence_at.get_or_insert(now + limit)
    }

    /// Notes a commit of the owner, whose next batch is due after `left`.
    pub(crate) fn committed(&mut self, now: Instant, left: Duration) {
        if left >= FENCE {
            self.fence_at = self.fence_at.map(|_| now);
        }
    }

    /// Returns when the wait ends.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.fence_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);

    #[test]
    fn only_a_commit_during_the_wait_that_leaves_time_for_the_fence_ends_it() {
        let (mut handover, now) = (Handover::default(), Instant::now());
        handover.committed(now, FENCE);
        assert!(handover.waits(now, INTERVAL));
        handover.committed(now, FENCE / 2);
        assert!(handover.waits(now, INTERVAL));
        handover.committed(now, FENCE);
        assert!(!handover.waits(now, INTERVAL));
    }

    #[test]
    fn without_a_commit_the_wait_ends_after_ten_intervals_or_two_seconds() {
        for (interval, limit) in [(INTERVAL, 10 * INTERVAL), (Duration::from_secs(60), Duration::from_secs(2))] {
            let (mut handover, now) = (Handover::default(), Instant::now());
            assert!(handover.waits(now, interval));
            assert_eq!(handover.due(), Some(now + limit));
            assert!(!handover.waits(now + limit, interval));
        }
    }
}
