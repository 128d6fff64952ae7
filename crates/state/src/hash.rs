//! Maps keys to shards and partitions. A key is identified by its encoded bytes (H15): its hash, its shard and its
//! place in the database depend on them only, never on the type's own `Eq` or `Hash`.

use millpond_connector::codec::{self, KeyCodec};
use serde::Serialize;

use crate::error::Result;
use crate::key::{KeyBytes, STACK_BYTES};

/// Returns the stable hash of a key: [`key_hash`] of its encoding.
///
/// ```
/// use millpond_state::{StoreOptions, hash};
///
/// let options = StoreOptions::default();
/// let hash = hash::hash_of("apple")?;
/// let shard = hash::shard_of(hash, options.shards);
/// let partition = hash::partition_of(hash, options.shards, options.partitions);
/// // By default, each of the 16 partitions has 8 of the 128 shards.
/// assert_eq!(partition, usize::from(shard) / 8);
/// # Ok::<(), millpond_state::Error>(())
/// ```
///
/// # Errors
/// Like `encode`.
#[inline]
pub fn hash_of<K: Serialize + ?Sized>(key: &K) -> Result<u64> {
    let mut bytes = [0; STACK_BYTES];
    match codec::encode_into(key, &mut bytes) {
        Some(length) => Ok(key_hash(&bytes[..length])),
        None => Ok(key_hash(KeyBytes::encode(key)?.as_bytes())),
    }
}

/// Like [`hash_of`], for keys of any type.
///
/// # Errors
/// Like [`KeyCodec::encode`].
#[inline]
pub fn hash_with<K: Serialize + ?Sized>(codec: &KeyCodec, key: &K) -> Result<u64> {
    if codec.is_bincode() { hash_of(key) } else { Ok(key_hash(KeyBytes::encode_with(codec, key)?.as_bytes())) }
}

/// Hashes many keys, faster than [`hash_of`] does one after the other.
///
/// ```
/// use millpond_state::hash::{Hashes, hash_of};
///
/// let mut hashes = Hashes::default();
/// assert_eq!(hashes.of(["apple", "pear"])?, [hash_of("apple")?, hash_of("pear")?]);
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[derive(Debug, Default)]
pub struct Hashes {
    /// Encoded keys that are not hashed yet, and where each of them ends.
    bytes: Vec<u8>,
    ends: Vec<usize>,
    hashes: Vec<u64>,
}

impl Hashes {
    /// Keys are hashed when they have this size together, so that they are still in the L1 cache.
    const WAITING_BYTES: usize = 2048;

    /// Returns the hashes of keys, in order.
    ///
    /// # Errors
    /// Like `encode`.
    #[inline]
    pub fn of<'k, K: Serialize + ?Sized + 'k>(&mut self, keys: impl IntoIterator<Item = &'k K>) -> Result<&[u64]> {
        self.with(&KeyCodec::of::<()>(), keys)
    }

    /// Like [`of`](Self::of), for keys of any type.
    ///
    /// # Errors
    /// Like [`KeyCodec::encode`].
    #[inline]
    pub fn with<'k, K: Serialize + ?Sized + 'k>(
        &mut self,
        codec: &KeyCodec,
        keys: impl IntoIterator<Item = &'k K>,
    ) -> Result<&[u64]> {
        self.hash_waiting();
        self.hashes.clear();
        for key in keys {
            // A processor stalls if it reads at once, as one word, what it has written in parts.
            codec.encode(key, &mut self.bytes)?;
            self.ends.push(self.bytes.len());
            if self.bytes.len() >= Self::WAITING_BYTES {
                self.hash_waiting();
            }
        }
        self.hash_waiting();
        Ok(&self.hashes)
    }

    fn hash_waiting(&mut self) {
        let mut start = 0;
        self.hashes
            .extend(self.ends.drain(..).map(|end| key_hash(&self.bytes[std::mem::replace(&mut start, end)..end])));
        self.bytes.clear();
    }
}

/// Returns the stable hash of an encoded key: 64-bit xxh3 with seed 0.
#[inline]
pub fn key_hash(encoded_key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(encoded_key)
}

/// Returns the hash with which to look up a row that belongs to the shard of another key, if there are 256 shards. Only a
/// [`Partition`](crate::Partition) finds such a row by its key.
///
/// ```
/// use millpond_state::hash::{beside, key_hash, shard_of};
///
/// assert_eq!(shard_of(beside(key_hash(b"cart"), b"cart 7"), 256), shard_of(key_hash(b"cart"), 256));
/// ```
#[inline]
pub fn beside(owner_hash: u64, encoded_key: &[u8]) -> u64 {
    // Neither the index nor the filter of evicted keys uses the highest byte.
    const SHARD: u64 = 0xff << 56;
    owner_hash & SHARD | key_hash(encoded_key) & !SHARD
}

/// Returns the shard for a hash: its top bits, scaled to `shards`.
#[inline]
pub fn shard_of(hash: u64, shards: u16) -> u16 {
    // The product of a 32-bit and a 16-bit number, shifted right by 32, is less than `shards`.
    (((hash >> 32) * u64::from(shards)) >> 32) as u16
}

/// Returns the partition for a hash. Partitions are ranges of consecutive shards.
///
/// `partitions` must be between 1 and `shards`.
#[inline]
pub fn partition_of(hash: u64, shards: u16, partitions: usize) -> usize {
    usize::from(shard_of(hash, shards)) * partitions / usize::from(shards)
}

#[cfg(test)]
mod tests {
    use millpond_connector::codec::encode;

    use super::*;

    #[test]
    fn h15_keys_that_differ_in_bytes_are_different_keys() {
        let bytes = |value: f64| {
            let mut out = Vec::new();
            encode(&value, &mut out).unwrap();
            out
        };
        assert_ne!(key_hash(&bytes(0.0)), key_hash(&bytes(-0.0)));
    }

    #[test]
    fn keys_that_are_hashed_together_have_their_own_hashes() {
        let keys: Vec<String> = (0..500).map(|length| "x".repeat(length * 7)).collect();
        let expected: Vec<u64> = keys.iter().map(|key| hash_of(key).unwrap()).collect();
        let mut hashes = Hashes::default();
        assert_eq!(hashes.of(&keys).unwrap(), expected);
        assert_eq!(hashes.of(&keys[..3]).unwrap(), &expected[..3]);
    }

    #[test]
    fn the_hash_is_stable() {
        // A fixed value, because a change would move every key to another shard.
        assert_eq!(key_hash(b""), 0x2D06_8005_38D3_94C2);
        assert_eq!(key_hash(b"millpond"), key_hash(b"millpond"));
    }

    #[test]
    fn shards_and_partitions_cover_their_range_in_order() {
        assert_eq!(shard_of(0, 128), 0);
        assert_eq!(shard_of(u64::MAX, 128), 127);
        assert_eq!(shard_of(u64::MAX, u16::MAX), u16::MAX - 1);
        let mut seen = [false; 16];
        for shard in 0..128_u64 {
            let hash = shard << 57;
            assert_eq!(u64::from(shard_of(hash, 128)), shard);
            seen[partition_of(hash, 128, 16)] = true;
        }
        assert_eq!(seen, [true; 16]);
        assert_eq!(partition_of(u64::MAX, 128, 3), 2);
    }
}
