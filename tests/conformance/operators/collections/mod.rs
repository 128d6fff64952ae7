//! Keys with many values, against plain models: with little memory, through failed tasks, restarts and migrations.

mod entries;
mod events;
mod expiry;

use std::hash::{DefaultHasher, Hash, Hasher};

/// So little that every batch ends with its state on the disk.
const TINY: u64 = 64 << 10;
const PLENTY: u64 = 1 << 30;

fn random(of: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish() >> 16
}
