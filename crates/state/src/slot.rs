//! Slots of keys in a partition, and blocks of keys that are looked up together.

use millpond_connector::codec::KeyCodec;

use crate::error::Result;
use crate::key::KeyBytes;

/// The slot of a key in a [`Partition`](crate::Partition), valid until the task ends.
///
/// ```
/// use millpond_state::{KeyBlock, KeyBytes};
/// # use millpond_state::{OperatorSpec, StateStore, StoreOptions, hash};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// # let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
/// # let store = StateStore::open(&live, None, options)?;
/// # let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// # let mut partition = counts.partition(0);
/// let (apple, pear) = (KeyBytes::encode("apple")?, KeyBytes::encode("pear")?);
/// let (mut block, mut slots) = (KeyBlock::default(), Vec::new());
/// for key in [&apple, &pear, &apple] {
///     block.push_encoded(hash::key_hash(key.as_bytes()), key.as_bytes());
/// }
/// assert_eq!(block.len(), 3);
/// partition.slots(&mut block, &mut slots);
///
/// // Counts the records of each key without another hash table.
/// let mut records = Vec::new();
/// for slot in &slots {
///     records.resize(records.len().max(slot.index() + 1), 0);
///     records[slot.index()] += 1;
/// }
/// assert_eq!(records[slots[0].index()], 2);
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Slot(pub(crate) u32);

impl Slot {
    /// Returns the slot as a dense index, which a task can use for its own data per key.
    #[inline]
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// Keys to look up together, with [`Partition::slots`](crate::Partition::slots).
///
/// ```
/// use millpond_state::{KeyBlock, hash};
/// # use millpond_state::{OperatorSpec, StateStore, StoreOptions};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// # let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
/// # let store = StateStore::open(&live, None, options)?;
/// # let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// let mut partition = counts.partition(0);
/// let (mut block, mut slots) = (KeyBlock::default(), Vec::new());
/// for words in ["apple", "pear", "apple"].chunks(KeyBlock::KEYS) {
///     for word in words {
///         block.push(hash::hash_of(word)?, word)?;
///     }
///     partition.slots(&mut block, &mut slots);
///     assert!(block.is_empty(), "ready for the next keys");
/// }
/// // Reads all values that are not in memory at once.
/// partition.load_misses()?;
/// assert!(!partition.has_misses());
/// for slot in slots {
///     *partition.get_mut(slot).get_or_insert(0) += 1;
/// }
/// partition.commit_task()?;
/// assert_eq!(counts.keys(), 2);
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[derive(Default)]
pub struct KeyBlock {
    /// The first `len` are the keys. The others stay as places for the next ones.
    pub(crate) keys: Vec<(u64, KeyBytes)>,
    pub(crate) len: usize,
    pub(crate) found: Vec<Option<u32>>,
}

impl KeyBlock {
    /// Recommended number of keys per block. The data that their lookup touches fits into the L1 cache.
    pub const KEYS: usize = 128;

    /// Adds a key. `hash` is the [`hash::key_hash`](crate::hash::key_hash) of its encoding.
    ///
    /// # Errors
    /// Like [`codec::encode`](millpond_connector::codec::encode).
    #[inline]
    pub fn push<K: serde::Serialize + ?Sized>(&mut self, hash: u64, key: &K) -> Result<()> {
        // Encoded in place: copying a key right after writing it byte by byte would stall on those writes.
        self.next(hash).set(key)?;
        self.len += 1;
        Ok(())
    }

    /// Like [`push`](Self::push), for keys of any type.
    ///
    /// # Errors
    /// Like [`KeyCodec::encode`].
    #[inline]
    pub fn push_with<K: serde::Serialize + ?Sized>(&mut self, codec: &KeyCodec, hash: u64, key: &K) -> Result<()> {
        self.next(hash).set_with(codec, key)?;
        self.len += 1;
        Ok(())
    }

    #[inline]
    fn next(&mut self, hash: u64) -> &mut KeyBytes {
        if self.len == self.keys.len() {
            self.keys.push(Default::default());
        }
        let next = &mut self.keys[self.len];
        next.0 = hash;
        &mut next.1
    }

    /// Adds a key that is already encoded. `hash` is its [`hash::key_hash`](crate::hash::key_hash).
    #[inline]
    pub fn push_encoded(&mut self, hash: u64, key: &[u8]) {
        self.next(hash).set_encoded(key);
        self.len += 1;
    }

    /// Returns the number of keys.
    #[inline]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the block is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}
