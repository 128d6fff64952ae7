//! Conformance suites for implementations of the engine's traits, to call from your own tests.
//!
//! Each suite takes a harness that creates the implementation, recreates it after a crash, and reads its results. A
//! crash is a drop without a preceding stop. The suites panic if the contract is violated, and name the violated rule.
//!
//! ```
//! use millpond_connector::log::MemoryBatchLog;
//! use millpond_testkit::conformance::batch_log::{self, BatchLogHarness};
//!
//! struct InMemory(MemoryBatchLog);
//!
//! impl BatchLogHarness for InMemory {
//!     type Log = MemoryBatchLog;
//!     fn open(&mut self) -> MemoryBatchLog {
//!         self.0.clone()
//!     }
//! }
//!
//! batch_log::run(|| InMemory(MemoryBatchLog::new()));
//! ```
//!
//! The suite for [`SnapshotStore`](millpond_state::SnapshotStore) is [`snapshot_store`].

pub mod batch_log;
pub mod file_store;
pub mod sink;
pub mod source;

pub use millpond_state::conformance::snapshot_store;

use std::hash::{BuildHasher, Hasher, RandomState};

/// Small random numbers that can be reproduced from their seed.
pub(crate) struct Random(u64);

impl Random {
    /// Uses the seed from `MILLPOND_SEED`, or a random one. Prints the seed in both cases.
    pub(crate) fn new(what: &str) -> Self {
        let given = std::env::var("MILLPOND_SEED").ok().and_then(|seed| seed.parse().ok());
        let seed = given.unwrap_or_else(|| RandomState::new().build_hasher().finish());
        println!("{what}: MILLPOND_SEED={seed}");
        Random(seed)
    }

    /// Returns a random number below `bound` (SplitMix64).
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }
}
