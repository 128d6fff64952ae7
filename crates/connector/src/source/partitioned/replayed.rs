//! The size of a batch that is read again. Its plan is fixed, so it cannot keep to a memory limit that has been lowered since.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::log::Budget;

/// Number of bytes that a task counts before it adds them to those of the others.
const STEP_BYTES: u64 = 64 << 10;

/// Counts the bytes of one batch of a source, and warns once if they are too many.
#[derive(Clone, Debug)]
pub struct Replayed {
    limit_bytes: u64,
    bytes: Arc<AtomicU64>,
}

impl Replayed {
    /// A live batch takes the budget at most. Twice that still fits, because live input waits during a replay.
    pub fn within(budget: &Budget) -> Self {
        Replayed { limit_bytes: budget.limit_bytes().saturating_mul(2), bytes: Arc::default() }
    }

    /// For records that no memory limit applies to.
    pub fn unlimited() -> Self {
        Replayed { limit_bytes: u64::MAX, bytes: Arc::default() }
    }

    /// Returns a function to call with the size of each record of a partition.
    pub fn counter(&self) -> impl FnMut(u64) + '_ {
        let mut own = 0;
        move |bytes| {
            own += bytes;
            if own >= STEP_BYTES {
                self.add(std::mem::take(&mut own));
            }
        }
    }

    fn add(&self, bytes: u64) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if (before..before + bytes).contains(&self.limit_bytes) {
            tracing::warn!(
                "a batch that is computed again has more than {} MiB of input, and may exceed the memory limit until it is committed. It \
                 was planned under a larger limit. If the process runs out of memory, start it once with that limit",
                self.limit_bytes >> 20
            );
        }
    }
}
