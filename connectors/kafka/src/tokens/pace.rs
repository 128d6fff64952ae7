//! Spreads new clients over time. With IAM, a broker of MSK refuses more than 100 new connections per second.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Maximum number of new clients in any second. Each connects up to three times to one broker.
const CLIENTS: usize = 25;

/// The times at which the newest clients may connect.
#[derive(Default)]
pub(super) struct Pace(VecDeque<Instant>);

impl Pace {
    /// Returns how long one more client has to wait.
    pub(super) fn admit(&mut self, now: Instant) -> Duration {
        let oldest = if self.0.len() == CLIENTS { self.0.pop_front() } else { None };
        let time = oldest.map_or(now, |oldest| now.max(oldest + Duration::from_secs(1)));
        self.0.push_back(time);
        time - now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_clients_beyond_those_of_a_second_wait() {
        let (mut pace, start) = (Pace::default(), Instant::now());
        for now in [start, start + Duration::from_secs(3)] {
            let waits = Vec::from_iter((0..3 * CLIENTS).map(|_| pace.admit(now).as_millis()));
            assert_eq!(waits, [[0; CLIENTS], [1000; CLIENTS], [2000; CLIENTS]].concat());
        }
    }
}
