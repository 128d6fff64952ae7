//! The pauses between attempts.

use std::time::Duration;

/// Pauses that double with each failure in a row: the first one, and the longest.
#[derive(Clone, Copy, Debug)]
pub struct Backoff(pub Duration, pub Duration);

impl Backoff {
    /// Returns the pause that follows this many others.
    pub fn pause(self, earlier: u32) -> Duration {
        self.0.saturating_mul(2_u32.saturating_pow(earlier)).min(self.1)
    }

    /// Returns the pause that follows `earlier` others, and counts it.
    pub fn next(self, earlier: &mut u32) -> Duration {
        self.pause(std::mem::replace(earlier, earlier.saturating_add(1)))
    }
}
