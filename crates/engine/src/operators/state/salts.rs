//! Keys of the additional rows that an operator keeps for each partition.
//!
//! Such a row must be in the partition whose task needs it. Its key ends in a salt: the smallest number for which the
//! key's hash selects that partition. One search finds the salts of all partitions. It takes as many steps as a search
//! for a single partition, times the logarithm of the number of partitions.

use millpond_connector::codec;
use millpond_state::hash;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;

use crate::compute::rdd::RddEnv;
use millpond_connector::error::{Error, ErrorKind, Result};

/// Maximum number of rows in each of the two caches: the recently used rows, and those used before them.
const ROWS: usize = 4096;

const UNKNOWN: u32 = u32::MAX;

/// Caches the salts of an operator's rows.
#[derive(Default)]
pub(crate) struct Salts(Mutex<Remembered>);

#[derive(Default)]
struct Remembered {
    lately: HashMap<Vec<u8>, Search>,
    before: HashMap<Vec<u8>, Search>,
}

/// The salts of one row that have been found so far.
struct Search {
    by_partition: Box<[u32]>,
    next: u32,
}

/// Creates the keys of the rows of one partition.
pub(crate) struct PartitionKeys {
    salts: Arc<Salts>,
    partition: usize,
    partitions: usize,
    shards: u16,
}

impl PartitionKeys {
    pub(crate) fn new(salts: &Arc<Salts>, partition: usize, env: &RddEnv) -> Self {
        PartitionKeys { salts: salts.clone(), partition, partitions: env.partitions, shards: env.shards }
    }

    /// Returns the hash and the encoding of a row's key: `row`, then the salt.
    pub(crate) fn key(&self, row: &impl Serialize) -> Result<(u64, Vec<u8>)> {
        let mut key = Vec::with_capacity(32);
        codec::encode(row, &mut key)?;
        let salt = {
            let mut remembered = self.salts.0.lock().unwrap_or_else(PoisonError::into_inner);
            remembered.search(&key, self.partitions).salt(&key, self)?
        };
        codec::encode(&salt, &mut key)?;
        Ok((hash::key_hash(&key), key))
    }

    /// Creates the keys of a partition without an engine.
    pub(super) fn of(salts: &Arc<Salts>, partition: usize, partitions: usize) -> Self {
        PartitionKeys { salts: salts.clone(), partition, partitions, shards: millpond_connector::cluster::SHARDS }
    }
}

impl Remembered {
    fn search(&mut self, row: &[u8], partitions: usize) -> &mut Search {
        if !self.lately.contains_key(row) {
            if self.lately.len() >= ROWS {
                self.before = std::mem::take(&mut self.lately);
            }
            let search = self.before.remove(row).unwrap_or_else(|| Search::new(partitions));
            self.lately.insert(row.to_vec(), search);
        }
        self.lately.get_mut(row).expect("inserted above")
    }
}

impl Search {
    fn new(partitions: usize) -> Self {
        Search { by_partition: vec![UNKNOWN; partitions].into(), next: 0 }
    }

    /// Continues the search until the partition's salt is found. Salts found for other partitions are kept.
    fn salt(&mut self, row: &[u8], keys: &PartitionKeys) -> Result<u32> {
        let PartitionKeys { partition, partitions, shards, .. } = *keys;
        let mut key = Vec::new();
        while self.by_partition[partition] == UNKNOWN {
            if self.next == UNKNOWN {
                let message = format!("no key was found that lies in partition {partition} of {partitions}");
                return Err(Error::new(ErrorKind::Restart, message));
            }
            row.clone_into(&mut key);
            codec::encode(&self.next, &mut key)?;
            let met = &mut self.by_partition[hash::partition_of(hash::key_hash(&key), shards, partitions)];
            *met = self.next.min(*met);
            self.next += 1;
        }
        Ok(self.by_partition[partition])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rule as documented in crates/state/FORMAT.md.
    fn documented(row: (u64, u32), partition: usize, partitions: usize) -> Vec<u8> {
        let falls_there = |salt: &u32| {
            let mut key = Vec::new();
            codec::encode(&(row.0, row.1, salt), &mut key).expect("it is encoded");
            (hash::partition_of(hash::key_hash(&key), 256, partitions) == partition).then_some(key)
        };
        (0..).find_map(|salt| falls_there(&salt)).expect("there is a salt")
    }

    #[test]
    fn keys_have_the_smallest_salt_that_brings_them_into_their_partition() {
        for partitions in [1, 3, 16, 256] {
            let salts = Arc::new(Salts::default());
            for row in [(0, 0), (1_797_500_000_000, 0), (1_797_500_000_000, 7)] {
                // Twice, in a different order: first searched, then cached.
                for partition in (0..partitions).chain((0..partitions).rev()) {
                    let (hash, key) =
                        PartitionKeys::of(&salts, partition, partitions).key(&row).expect("there is a salt");
                    assert_eq!(key, documented(row, partition, partitions));
                    assert_eq!(hash, hash::key_hash(&key));
                }
            }
        }
    }

    #[test]
    fn the_salts_of_all_partitions_are_found_in_one_search() {
        let salts = Arc::new(Salts::default());
        for batch in 0..20_u64 {
            for partition in 0..256 {
                PartitionKeys::of(&salts, partition, 256).key(&(batch, 0_u32)).expect("there is a salt");
            }
        }
        let remembered = salts.0.lock().expect("no task panicked");
        let steps: u32 = remembered.lately.values().map(|search| search.next).sum();
        // 256 * ln(256) is 1420; a search per partition would take 256 * 256.
        assert!(steps / 20 < 3000, "{} steps for a row", steps / 20);
    }

    #[test]
    fn salts_of_rows_that_are_no_longer_used_are_forgotten() {
        let salts = Arc::new(Salts::default());
        let keys = PartitionKeys::of(&salts, 1, 2);
        for batch in 0..5 * ROWS as u64 {
            keys.key(&(batch, 0_u32)).expect("there is a salt");
        }
        let remembered = salts.0.lock().expect("no task panicked");
        assert!(remembered.lately.len() + remembered.before.len() <= 2 * ROWS);
    }
}
