//! A meter that adds up the memory of all tables of a store.

use std::sync::atomic::{AtomicU64, Ordering};

/// Memory usage in bytes of all tables and frozen changes of a store.
#[derive(Default)]
pub(crate) struct Meter(AtomicU64);

impl Meter {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Replaces the last reported size of a part with the current one.
    pub(crate) fn report(&self, last: &mut u64, now: u64) {
        // Wraps around, so that the sum is correct whichever parts grow or shrink.
        self.0.fetch_add(now.wrapping_sub(*last), Ordering::Relaxed);
        *last = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millpond_connector::walk::heap_estimate;

    #[test]
    fn estimates_are_not_below_the_bytes_taken() {
        assert_eq!(heap_estimate(&7_u64), 8);
        assert!(heap_estimate("0123456789") >= 10);
        let numbers: Vec<u64> = (0..100).collect();
        let bytes = heap_estimate(&numbers);
        assert!((800..=900).contains(&bytes), "{bytes}");
        let map: std::collections::HashMap<u64, u64> = (0..100).map(|n| (n, n)).collect();
        assert!(heap_estimate(&map) >= 1600 * 8 / 7);
    }

    #[test]
    fn the_meter_sums_parts_that_grow_and_shrink() {
        let meter = Meter::default();
        let (mut one, mut two) = (0, 0);
        meter.report(&mut one, 100);
        meter.report(&mut two, 50);
        meter.report(&mut one, 20);
        assert_eq!(meter.bytes(), 70);
    }
}
