//! The rows of the column family in which a keyed operator stores its times. See "What a keyed operator keeps" in
//! crates/state/FORMAT.md.
//!
//! Checkpoints contain the names of these types. `rename` keeps the names of version 0.1, because a start refuses others.

use serde::{Deserialize, Serialize};

/// A row of the family.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Row {
    /// One per partition, once the operator has processed its first batch.
    #[serde(rename = "Begun")]
    RunHeader(RunHeader),
    Chunk(Chunk),
}

/// Records that an operator has processed a batch, and how far it has checked for timeouts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename = "Begun")]
pub(crate) struct RunHeader {
    /// `None` without a timeout.
    pub(crate) timeout_ms: Option<u64>,
    /// Range of deadlines per bucket.
    pub(crate) bucket_ms: u64,
    /// Generation of the buckets. Changing the timeout starts a new one, with new entries for all keys.
    pub(crate) generation: u32,
    /// The batch up to which buckets have been checked.
    pub(crate) checked_ms: u64,
}

/// Part of the keys of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// In the first chunk of a bucket: the number of chunks after it.
    pub(crate) more: u32,
    /// In the first chunk of a bucket: its earliest deadline.
    pub(crate) earliest_ms: u64,
    /// The encoded keys, each preceded by its length in four bytes.
    #[serde(with = "as_bytes")]
    pub(crate) keys: Vec<u8>,
}

/// The times for which a key has entries. A key is entered only for a time before all others, so that it has few entries, however
/// often its times change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Entered {
    /// [`Entered::NEVER`] if there is none.
    first_ms: u64,
    /// Descending. Empty for most keys.
    later_ms: Vec<u64>,
}

impl Entered {
    const NEVER: u64 = u64::MAX;

    /// Returns whether the key needs an entry for this time, and notes it.
    #[inline]
    pub(crate) fn add(&mut self, time_ms: u64) -> bool {
        if time_ms >= self.first_ms {
            return false;
        }
        if self.first_ms != Entered::NEVER {
            self.later_ms.push(self.first_ms);
        }
        self.first_ms = time_ms;
        true
    }

    /// Returns whether there are entries up to a time, and forgets them.
    #[inline]
    pub(crate) fn take_until(&mut self, until_ms: u64) -> bool {
        let has_some = self.has_until(until_ms);
        while self.has_until(until_ms) {
            self.first_ms = self.later_ms.pop().unwrap_or(Entered::NEVER);
        }
        has_some
    }

    #[inline]
    pub(crate) fn has_until(&self, until_ms: u64) -> bool {
        self.first_ms <= until_ms && self.first_ms != Entered::NEVER
    }

    /// Returns whether the key has a single entry, for this time.
    #[inline]
    pub(crate) fn is_only(&self, time_ms: u64) -> bool {
        self.first_ms == time_ms && self.later_ms.is_empty()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.first_ms == Entered::NEVER
    }
}

impl Default for Entered {
    fn default() -> Self {
        Entered { first_ms: Entered::NEVER, later_ms: Vec::new() }
    }
}

/// The timers of a key, in a family of their own.
#[derive(Default, Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct TimerRow {
    /// Their times in ms, ascending.
    pub(crate) at_ms: Vec<u64>,
    /// The deadlines of the key's entries. The row stays until the last one, even without timers.
    pub(crate) entered: Entered,
}

/// The key of a row. The encoded salt follows its encoding.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RowKey {
    #[serde(rename = "Begun")]
    RunHeader,
    Chunk {
        generation: u32,
        bucket: u64,
        chunk: u32,
    },
}

/// Appends a key to a list for [`keys`].
#[inline]
pub(crate) fn push_key(entries: &mut Vec<u8>, key: &[u8]) {
    // The codec limits a key to 64 MiB.
    entries.extend_from_slice(&(key.len() as u32).to_le_bytes());
    entries.extend_from_slice(key);
}

/// Iterates over the keys in `entries`.
pub(crate) fn keys(mut entries: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = entries.split_first_chunk::<4>()?;
        let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        entries = rest;
        Some(key)
    })
}

/// Serializes bytes as serde bytes. Serde would process a `Vec<u8>` one byte at a time.
pub(crate) mod as_bytes {
    use std::fmt;

    use serde::de::{Error, Visitor};
    use serde::{Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        deserializer.deserialize_byte_buf(Bytes)
    }

    struct Bytes;

    impl Visitor<'_> for Bytes {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }

        fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
            Ok(bytes)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_entered_again_only_for_an_earlier_time() {
        let mut entered = Entered::default();
        assert!(entered.add(1000) && !entered.add(1000) && !entered.add(2000));
        // Timers that come and go before a distant one do not add entries for it.
        for near_ms in (0..900).step_by(10) {
            assert!(entered.add(near_ms) && entered.take_until(near_ms) && !entered.take_until(near_ms));
            assert!(!entered.add(1000), "the distant entry is still there");
        }
        assert_eq!(entered, Entered { first_ms: 1000, later_ms: Vec::new() });
        assert!(entered.take_until(5000) && entered.is_empty());
    }
}
