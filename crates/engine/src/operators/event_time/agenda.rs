//! When the keys of an operator over event time are due.

use std::collections::BTreeMap;

use crate::operators::state::{Entries, push_key};

/// The keys that are due in this batch or later.
pub(super) struct Agenda {
    pub(super) watermark_ms: u64,
    pub(super) waiting: BTreeMap<u64, u64>,
    /// Lists of encoded keys, by the unit of time in which they are due.
    pub(super) due: BTreeMap<u64, Vec<u8>>,
    pub(super) later: Entries,
}

/// Buckets are wider for distant times, so that there are at most some hundreds. When the first key of a bucket is due, the others move
/// to narrower ones.
impl Agenda {
    /// Width of the narrowest buckets. Results are put out in the order of these units.
    const UNIT_MS: u64 = 100;
    /// Each level has buckets 64 times as wide as the one before.
    const LEVEL_BITS: u32 = 6;
    /// Place of the level in a bucket's number.
    const LEVEL_SHIFT: u32 = 60;

    fn bucket(&self, due_ms: u64) -> u64 {
        let units = due_ms.saturating_sub(self.watermark_ms) / Self::UNIT_MS;
        let level = units.checked_ilog2().unwrap_or(0) / Self::LEVEL_BITS;
        (u64::from(level) << Self::LEVEL_SHIFT) | (due_ms / (Self::UNIT_MS << (Self::LEVEL_BITS * level)))
    }

    /// Returns the last time in a bucket.
    pub(super) fn last_ms(bucket: u64) -> u64 {
        let (level, number) = ((bucket >> Self::LEVEL_SHIFT) as u32, bucket & ((1 << Self::LEVEL_SHIFT) - 1));
        (number + 1).saturating_mul(Self::UNIT_MS << (Self::LEVEL_BITS * level)) - 1
    }

    /// Returns the buckets in which some keys are due, and no longer waits for them.
    pub(super) fn take_buckets(&mut self) -> Vec<u64> {
        let is_due = |(_, first_ms): &(&u64, &u64)| **first_ms <= self.watermark_ms;
        let buckets: Vec<u64> = self.waiting.iter().filter(is_due).map(|(bucket, _)| *bucket).collect();
        // A key can move to a later one of these buckets, which must then be awaited again.
        buckets.iter().for_each(|bucket| _ = self.waiting.remove(bucket));
        buckets
    }

    pub(super) fn enter(&mut self, due_ms: u64, key: &[u8]) {
        if due_ms <= self.watermark_ms {
            push_key(self.due.entry(due_ms / Self::UNIT_MS).or_default(), key);
        } else {
            let bucket = self.bucket(due_ms);
            let first_ms = self.waiting.entry(bucket).or_insert(due_ms);
            *first_ms = due_ms.min(*first_ms);
            self.later.add(bucket, due_ms, key);
        }
    }
}
