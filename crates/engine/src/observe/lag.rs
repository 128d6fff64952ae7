//! Estimates how old the oldest record of a partition is that no batch has taken, from offsets alone.
//!
//! Sources know how far a partition reaches, not when its records were written. The end of a partition at earlier moments
//! tells: a record was written between the last look that did not have it and the first one that had it.

use std::collections::VecDeque;

/// Maximum number of looks to keep. If there are more, every other one is dropped, which costs precision only.
const KEPT: usize = 64;

/// The ends of one partition at earlier moments.
#[derive(Debug)]
pub(crate) struct Lag {
    /// Pairs of time in ms and end, both ascending. The first end is not after the next record to plan.
    looks: VecDeque<(u64, u64)>,
}

impl Lag {
    /// `next` is the offset of the first record that no batch has taken. At `since_ms`, all records before it were
    /// planned.
    pub(crate) fn new(next: u64, since_ms: u64) -> Self {
        Lag { looks: VecDeque::from([(since_ms, next)]) }
    }

    /// Returns the age of the record at `next`, in ms; 0 if there is none.
    pub(crate) fn age_ms(&mut self, next: u64, end: u64, now_ms: u64) -> u64 {
        if next >= end {
            self.looks = VecDeque::from([(now_ms, next)]);
            return 0;
        }
        if self.looks.back().is_none_or(|(_, last)| *last < end) {
            self.looks.push_back((now_ms, end));
        }
        if self.looks.len() > KEPT {
            let mut number = 0;
            self.looks.retain(|_| {
                number += 1;
                number % 2 == 1
            });
        }
        while self.looks.get(1).is_some_and(|(_, end)| *end <= next) {
            self.looks.pop_front();
        }
        let (from_ms, from) = self.looks[0];
        // Between two looks, records are taken to have come evenly.
        let written_ms = match self.looks.get(1) {
            Some((to_ms, to)) if next > from => {
                from_ms + (to_ms.saturating_sub(from_ms) as f64 * (next - from) as f64 / (to - from) as f64) as u64
            }
            _ => from_ms,
        };
        now_ms.saturating_sub(written_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_as_old_as_the_look_that_found_it() {
        let mut lag = Lag::new(100, 0);
        // 100 records per second arrive, and the pipeline stops taking them after 3 s.
        let ages: Vec<u64> = (1..=6_u64).map(|s| lag.age_ms(100 + 100 * s.min(3), 100 + 100 * s, s * 1000)).collect();
        assert_eq!(ages, [0, 0, 0, 1000, 2000, 3000]);
        // It takes half of them.
        assert_eq!(lag.age_ms(550, 700, 6000), 1500);
        assert_eq!(lag.age_ms(700, 700, 6000), 0);
    }

    #[test]
    fn after_downtime_the_newest_plan_tells() {
        let mut lag = Lag::new(100, 0);
        assert_eq!(lag.age_ms(100, 1100, 60_000), 60_000);
        assert_eq!(lag.age_ms(600, 1100, 60_000), 30_000);
    }

    #[test]
    fn old_looks_are_thinned_out() {
        let mut lag = Lag::new(0, 0);
        for s in 1..=10_000 {
            assert_eq!(lag.age_ms(0, s, s * 1000), s * 1000);
            assert!(lag.looks.len() <= KEPT);
        }
        let half_ms = lag.age_ms(5_000, 10_000, 10_000_000);
        assert!((4_900_000..5_100_000).contains(&half_ms), "{half_ms}");
    }
}
