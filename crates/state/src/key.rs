//! Encoded keys as stored in table entries: inline up to 22 bytes, otherwise on the heap.

use std::cell::Cell;

use serde::Serialize;

use crate::error::Result;
use millpond_connector::codec::{self, KeyCodec};

/// Longest key that needs no allocation. This makes [`KeyBytes`] 24 bytes large.
const INLINE_BYTES: usize = 22;

/// Longest key that is encoded without a temporary allocation.
pub(crate) const STACK_BYTES: usize = 160;

/// Approximate overhead of a heap allocation, in bytes.
pub(crate) const ALLOCATION_BYTES: usize = 16;

/// A key in state, encoded by [`codec::encode`]. Two keys are equal if and only if their bytes are equal.
///
/// Takes 24 bytes, plus a heap allocation if the encoding is longer than 22 bytes.
///
/// ```
/// use millpond_state::KeyBytes;
///
/// let apple = KeyBytes::encode("apple")?;
/// assert!(KeyBytes::new(apple.as_bytes()) == apple);
/// // A loop over many records uses the same key again.
/// let mut key = KeyBytes::default();
/// for word in ["pear", "apple"] {
///     key.set(word)?;
/// }
/// assert!(key == apple);
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct KeyBytes(Place);

#[derive(Clone, PartialEq, Eq)]
enum Place {
    /// Unused bytes are zero.
    Inline {
        length: u8,
        bytes: [u8; INLINE_BYTES],
    },
    Heap(Box<[u8]>),
}

impl Default for KeyBytes {
    /// The empty encoding.
    #[inline]
    fn default() -> Self {
        KeyBytes(Place::Inline { length: 0, bytes: [0; INLINE_BYTES] })
    }
}

impl KeyBytes {
    /// Wraps a key that is already encoded.
    #[inline]
    pub fn new(key: &[u8]) -> Self {
        if key.len() <= INLINE_BYTES {
            let mut bytes = [0; INLINE_BYTES];
            bytes[..key.len()].copy_from_slice(key);
            KeyBytes(Place::Inline { length: key.len() as u8, bytes })
        } else {
            KeyBytes(Place::Heap(key.into()))
        }
    }

    /// Encodes `key`, inline if it fits.
    ///
    /// # Errors
    /// Like [`codec::encode`].
    #[inline]
    pub fn encode<K: Serialize + ?Sized>(key: &K) -> Result<Self> {
        let mut encoded = KeyBytes::default();
        encoded.set(key)?;
        Ok(encoded)
    }

    /// Replaces this key with the encoding of `key`, in place. This is faster than moving in a newly created key, which
    /// costs more than the encoding itself.
    ///
    /// # Errors
    /// Like [`codec::encode`].
    #[inline]
    pub fn set<K: Serialize + ?Sized>(&mut self, key: &K) -> Result<()> {
        if let Place::Inline { length, bytes } = &mut self.0 {
            *bytes = [0; INLINE_BYTES];
            if let Some(used) = codec::encode_into(key, bytes) {
                *length = used as u8;
                return Ok(());
            }
        }
        self.set_long(key)
    }

    /// Like [`encode`](Self::encode), for keys of any type.
    ///
    /// ```
    /// use millpond_connector::codec::KeyCodec;
    /// use millpond_state::{KeyBlock, KeyBytes, hash};
    ///
    /// let (codec, key) = (KeyCodec::of::<serde_json::Value>(), serde_json::json!({ "shop": 7 }));
    /// let mut bytes = KeyBytes::encode_with(&codec, &serde_json::Value::Null)?;
    /// bytes.set_with(&codec, &key)?;
    /// let hash = hash::hash_with(&codec, &key)?;
    /// assert_eq!(hash::Hashes::default().with(&codec, [&key])?, [hash::key_hash(bytes.as_bytes())]);
    /// KeyBlock::default().push_with(&codec, hash, &key)?;
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// Like [`KeyCodec::encode`].
    #[inline]
    pub fn encode_with<K: Serialize + ?Sized>(codec: &KeyCodec, key: &K) -> Result<Self> {
        let mut encoded = KeyBytes::default();
        encoded.set_with(codec, key)?;
        Ok(encoded)
    }

    /// Like [`set`](Self::set), for keys of any type.
    ///
    /// # Errors
    /// Like [`KeyCodec::encode`].
    #[inline]
    pub fn set_with<K: Serialize + ?Sized>(&mut self, codec: &KeyCodec, key: &K) -> Result<()> {
        if codec.is_bincode() { self.set(key) } else { self.set_from(&|bytes| codec.encode(key, bytes)) }
    }

    fn set_from(&mut self, encode: &dyn Fn(&mut Vec<u8>) -> millpond_connector::Result<()>) -> Result<()> {
        thread_local! {
            static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
        }
        let mut bytes = SCRATCH.take();
        encode(&mut bytes)?;
        self.set_encoded(&bytes);
        bytes.clear();
        bytes.shrink_to(4096);
        SCRATCH.set(bytes);
        Ok(())
    }

    #[inline(never)]
    fn set_long<K: Serialize + ?Sized>(&mut self, key: &K) -> Result<()> {
        let mut bytes = [0; STACK_BYTES];
        match codec::encode_into(key, &mut bytes) {
            Some(length) => self.set_encoded(&bytes[..length]),
            None => {
                let mut bytes = Vec::with_capacity(2 * STACK_BYTES);
                codec::encode(key, &mut bytes)?;
                self.set_encoded(&bytes);
            }
        }
        Ok(())
    }

    /// Like [`set`](Self::set), with a key that is already encoded.
    #[inline]
    pub(crate) fn set_encoded(&mut self, key: &[u8]) {
        match &mut self.0 {
            Place::Inline { length, bytes } if key.len() <= INLINE_BYTES => {
                (*length, *bytes) = (key.len() as u8, [0; INLINE_BYTES]);
                bytes[..key.len()].copy_from_slice(key);
            }
            Place::Heap(bytes) if bytes.len() == key.len() => bytes.copy_from_slice(key),
            _ => *self = KeyBytes::new(key),
        }
    }

    /// Returns the encoded bytes.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Place::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Place::Heap(bytes) => bytes,
        }
    }

    /// Returns the heap usage in bytes, including the allocator's overhead.
    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        match &self.0 {
            Place::Inline { .. } => 0,
            Place::Heap(bytes) => bytes.len() + ALLOCATION_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_all_lengths_come_back() {
        let long: Vec<u8> = (0..=255).collect();
        for length in 0..long.len() {
            let key = KeyBytes::new(&long[..length]);
            assert_eq!(key.as_bytes(), &long[..length]);
            assert_eq!(key.heap_bytes() == 0, length <= INLINE_BYTES);
        }
        assert_eq!(size_of::<KeyBytes>(), 24);
    }

    #[test]
    fn a_key_encoded_in_place_is_the_key_of_its_encoding() {
        for length in 0..2 * STACK_BYTES {
            let text = "x".repeat(length);
            let mut encoded = Vec::new();
            codec::encode(&text, &mut encoded).unwrap();
            assert!(KeyBytes::encode(&text).unwrap() == KeyBytes::new(&encoded), "{length}");
            // Neither the previous key nor leftovers of a failed inline encoding may affect the result.
            for before in ["", "a longer text", "a text that is too long to be kept in its place", &"y".repeat(length)]
            {
                let mut key = KeyBytes::encode(before).unwrap();
                key.set(&text).unwrap();
                assert!(key == KeyBytes::new(&encoded), "{length} after {before:?}");
            }
            assert_eq!(KeyBytes::encode(&text).unwrap().as_bytes(), encoded);
            assert_eq!(crate::hash::hash_of(&text).unwrap(), crate::hash::key_hash(&encoded));
        }
        assert!(KeyBytes::new(b"a") != KeyBytes::new(b"a\0"));
    }
}
