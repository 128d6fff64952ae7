//! Limits the rate of all uploads of a process.

use std::time::{Duration, Instant};

use crate::threads::fork::ForkMutex;
use millpond_connector::error::{Error, Result};

/// The default of `upload_bytes_per_second`.
const USUAL_RATE: u64 = 64 << 20;

pub(crate) struct Throttle {
    bytes_per_second: u64,
    /// When all bytes so far have had their time.
    free_at: ForkMutex<Option<Instant>>,
}

impl Default for Throttle {
    fn default() -> Self {
        Throttle::new(USUAL_RATE)
    }
}

impl Throttle {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Throttle { bytes_per_second, free_at: ForkMutex::default() }
    }

    pub(crate) fn check(&self) -> Result<()> {
        let what = format!(
            "upload_bytes_per_second is {}, it must be at least 1024. The unit is bytes",
            self.bytes_per_second
        );
        if self.bytes_per_second < 1024 { Err(Error::configuration(what)) } else { Ok(()) }
    }

    /// Returns when these bytes may be sent.
    pub(super) fn book(&self, bytes: usize, now: Instant) -> Instant {
        let mut free_at = self.free_at.lock();
        let turn = free_at.map_or(now, |free_at| free_at.max(now));
        *free_at = Some(turn + Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64));
        turn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_wait_for_those_before_them_and_idle_time_is_not_saved_up() {
        let (throttle, start) = (Throttle::new(100), Instant::now());
        let turns = [0, 0, 1, 60, 60].map(|at| (throttle.book(200, start + Duration::from_secs(at)) - start).as_secs());
        assert_eq!(turns, [0, 2, 4, 60, 62]);
    }
}
