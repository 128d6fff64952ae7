//! Knows which keys of a partition may be in the database without being in memory.
//!
//! Looking for a key that does not exist asks every run of the database. A pipeline with more state than memory would do that for
//! each new key, so the keys that leave memory go into a Bloom filter.

use crate::prefetch::prefetch;

/// A block of the filter. All bits of a key are in one block, so a test costs one cache miss.
#[derive(Clone, Copy, Default)]
#[repr(align(32))]
pub(crate) struct Block([u64; 4]);

/// Number of keys per block from which the filter takes more than half of all new keys for known ones.
const BLOCK_KEYS_LIMIT: usize = 128;

/// The keys that are only in the database.
pub(crate) enum Evicted {
    /// There are none.
    Nothing,
    /// The filter contains all of them. `keys` is the number of distinct keys that were added.
    Filter { blocks: Box<[Block]>, keys: usize },
    /// Any key may be one, as after a restart.
    Unknown,
}

impl Evicted {
    /// Returns `false` if the key with this hash is in memory or does not exist.
    #[inline]
    pub(crate) fn may_contain(&self, hash: u64) -> bool {
        match self {
            Evicted::Nothing => false,
            Evicted::Filter { blocks, .. } => {
                let (block, bits) = locate(hash, blocks.len());
                blocks[block].contains(bits)
            }
            Evicted::Unknown => true,
        }
    }

    /// Prepares [`may_contain`](Self::may_contain) for several keys, so that their cache misses overlap.
    #[inline]
    pub(crate) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        if let Evicted::Filter { blocks, .. } = self {
            hashes.for_each(|hash| prefetch(&blocks[locate(hash, blocks.len()).0]));
        }
    }

    /// Records that keys leave memory. The first ones create a filter of `limit_bytes`. It is given up when it is full, or when
    /// the limit has become much smaller.
    pub(crate) fn add(&mut self, hashes: &[u64], limit_bytes: u64) {
        let length = (limit_bytes as usize / size_of::<Block>()).clamp(1, u32::MAX as usize);
        if matches!(self, Evicted::Nothing) && !hashes.is_empty() {
            *self = Evicted::Filter { blocks: vec![Block::default(); length].into(), keys: 0 };
        }
        let Evicted::Filter { blocks, keys } = self else { return };
        for hash in hashes {
            let (block, bits) = locate(*hash, blocks.len());
            let block = &mut blocks[block];
            *keys += usize::from(!block.contains(bits));
            block.0.iter_mut().zip(bits).for_each(|(word, bit)| *word |= bit);
        }
        if *keys > blocks.len() * BLOCK_KEYS_LIMIT || blocks.len() > 4 * length {
            *self = Evicted::Unknown;
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        if let Evicted::Filter { blocks, .. } = self { size_of_val(&**blocks) } else { 0 }
    }
}

impl Block {
    #[inline]
    fn contains(&self, bits: [u64; 4]) -> bool {
        self.0.iter().zip(bits).fold(0, |missing, (word, bit)| missing | (bit & !word)) == 0
    }
}

/// Returns the block of a key, and one bit for each of its words. The highest bits of the hash are left out, because they choose
/// the partition.
#[inline]
fn locate(hash: u64, blocks: usize) -> (usize, [u64; 4]) {
    let block = (u64::from(hash as u32) * blocks as u64) >> 32;
    (block as usize, [32, 38, 44, 50].map(|shift| 1 << ((hash >> shift) & 63)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::key_hash;

    fn hashes(keys: std::ops::Range<u64>) -> Vec<u64> {
        keys.map(|key| key_hash(&key.to_le_bytes())).collect()
    }

    #[test]
    fn evicted_keys_are_found_and_few_others() {
        let mut evicted = Evicted::Nothing;
        assert!(!evicted.may_contain(hashes(0..1)[0]));
        // Twelve bits per key. Keys that are evicted again and again do not fill the filter.
        (0..20).for_each(|_| evicted.add(&hashes(0..20_000), 30_000));
        assert!(hashes(0..20_000).iter().all(|hash| evicted.may_contain(*hash)));
        let mistaken = hashes(20_000..40_000).iter().filter(|hash| evicted.may_contain(**hash)).count();
        assert!(mistaken < 400, "{mistaken}");
    }

    #[test]
    fn a_full_filter_gives_its_memory_back() {
        let mut evicted = Evicted::Nothing;
        evicted.add(&hashes(0..100), 1024);
        assert_eq!(evicted.bytes(), 1024);
        evicted.add(&hashes(100..20_000), 1024);
        assert_eq!(evicted.bytes(), 0);
        assert!(hashes(0..30_000).iter().all(|hash| evicted.may_contain(*hash)));
    }
}
