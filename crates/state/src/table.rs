//! The decoded table of a partition: a dense slab of entries with a hash index. Independent of the database.
//! `partition` keeps the flags consistent.

use crate::hash;
use crate::index::KeyIndex;
use crate::key::KeyBytes;
use crate::prefetch::{AHEAD, prefetch, prefetch_heap};
use crate::undo::Undo;

/// The slot contains an entry.
pub(crate) const OCCUPIED: u8 = 1;
/// The key was looked up, but its value has not been read from the database yet.
pub(crate) const UNLOADED: u8 = 2;
/// Changed, and not encoded yet. One of the two flags marks changes since the last freeze, the other one those before it.
pub(crate) const DIRTY: u8 = DIRTY_FIRST | 64;
/// The flag that marks changes before the first freeze.
pub(crate) const DIRTY_FIRST: u8 = 4;
/// The database, or a pending freeze, may contain this key.
pub(crate) const STORED: u8 = 8;
/// Changed by the current task. The undo log contains the previous value.
pub(crate) const CHANGED: u8 = 16;
/// Used since the last eviction.
pub(crate) const REFERENCED: u8 = 32;
/// The key was taken from stored state, and not from a record.
pub(crate) const RECALLED: u8 = 128;

/// A key and its decoded value. Takes 48 bytes for `u64` values.
pub(crate) struct Entry<P: ?Sized> {
    pub(crate) key: KeyBytes,
    /// Estimated heap usage of the value, in bytes.
    pub(crate) heap_bytes: u32,
    pub(crate) shard: u16,
    pub(crate) flags: u8,
    pub(crate) value: P,
}

pub(crate) struct Entries<V> {
    pub(crate) all: Vec<Entry<Option<V>>>,
    pub(crate) undo: Vec<Undo<V>>,
}

impl<V> Drop for Entries<V> {
    /// A stop and a recovery wait for this, and most of it is waiting for memory.
    fn drop(&mut self) {
        for later in AHEAD..if std::mem::needs_drop::<V>() { self.all.len() } else { 0 } {
            prefetch_heap(&self.all[later].value);
            self.all[later - AHEAD].value = None;
        }
    }
}

/// [`Entries`] of any type.
pub(crate) trait Slab: Send {
    fn len(&self) -> usize;
    /// Returns an entry, with nothing known about its value.
    fn head(&self, position: usize) -> &Entry<dyn Send>;
    /// Prefetches an entry if it exists, without what it has on the heap.
    fn prefetch(&self, position: u32);
    /// Reads an entry if it exists, and prefetches what its value has on the heap.
    fn prefetch_heap(&self, position: u32);
    /// Puts an entry without a value in place of another, or after the last.
    fn set(&mut self, position: usize, key: KeyBytes, shard: u16, flags: u8);
    /// Moves the occupied entries to the front, in place, so that an eviction does not need the memory that it is meant to free.
    fn pack(&mut self);
    fn bytes(&self) -> usize;
}

impl<V: Send + 'static> Slab for Entries<V> {
    fn len(&self) -> usize {
        self.all.len()
    }

    #[inline]
    fn head(&self, position: usize) -> &Entry<dyn Send> {
        &self.all[position]
    }

    #[inline]
    fn prefetch(&self, position: u32) {
        if let Some(entry) = self.all.get(position as usize) {
            prefetch(entry);
        }
    }

    #[inline]
    fn prefetch_heap(&self, position: u32) {
        if let Some(entry) = self.all.get(position as usize) {
            prefetch_heap(&entry.value);
        }
    }

    fn set(&mut self, position: usize, key: KeyBytes, shard: u16, flags: u8) {
        let entry = Entry { key, value: None, heap_bytes: 0, shard, flags };
        if position < self.all.len() {
            return self.all[position] = entry;
        }
        if position == self.all.capacity() {
            // Doubling could reserve up to half of the memory limit without need.
            self.all.reserve_exact(if position < 4096 { position.max(16) } else { position / 4 });
        }
        self.all.push(entry);
    }

    fn pack(&mut self) {
        let mut kept = 0;
        for position in 0..self.all.len() {
            if self.all[position].flags & OCCUPIED != 0 {
                self.all.swap(kept, position);
                kept += 1;
            }
        }
        self.all.truncate(kept);
        self.all.shrink_to(kept + kept / 16);
    }

    fn bytes(&self) -> usize {
        self.all.capacity() * size_of::<Entry<Option<V>>>()
    }
}

pub(crate) struct Table<S: ?Sized> {
    index: KeyIndex,
    free: Vec<u32>,
    key_heap_bytes: usize,
    /// Sum of the entries' `heap_bytes`. Code that changes an entry must update it.
    pub(crate) value_heap_bytes: usize,
    pub(crate) entries: S,
}

impl<V> Table<Entries<V>> {
    pub(crate) fn new() -> Self {
        Table {
            entries: Entries { all: Vec::new(), undo: Vec::new() },
            index: KeyIndex::default(),
            free: Vec::new(),
            key_heap_bytes: 0,
            value_heap_bytes: 0,
        }
    }
}

impl<S: Slab + ?Sized> Table<S> {
    #[inline]
    pub(crate) fn find(&self, hash: u64, key: &[u8]) -> Option<u32> {
        self.index.find(hash as u32, |entry| self.entries.head(entry as usize).key.as_bytes() == key)
    }

    /// Sets `found` to the likely entries of many keys, in order, and prefetches them. Reads the index for all keys first and then
    /// the entries, so that cache misses overlap. Most candidates are correct, because tags have 32 bits.
    pub(crate) fn candidates(&self, keys: &[(u64, KeyBytes)], found: &mut Vec<Option<u32>>) {
        for (hash, _) in keys {
            self.index.prefetch(*hash as u32);
        }
        found.resize(keys.len(), None);
        for ((hash, _), found) in keys.iter().zip(&mut *found) {
            *found = self.index.find(*hash as u32, is_any);
            if let Some(entry) = found {
                self.entries.prefetch(*entry);
            }
        }
        if self.key_heap_bytes > 0 {
            for entry in found.iter().flatten() {
                self.prefetch_key(*entry as usize);
            }
        }
    }

    /// Reads an entry, and prefetches its key.
    #[inline]
    pub(crate) fn prefetch_key(&self, position: usize) {
        if self.key_heap_bytes > 0 && position < self.entries.len() {
            prefetch(self.entries.head(position).key.as_bytes());
        }
    }

    /// Adds a key that is not in the table yet.
    ///
    /// # Panics
    /// If the partition would exceed 2^32 - 1 keys, which take 200 GB.
    pub(crate) fn insert(&mut self, hash: u64, key: KeyBytes, shard: u16, flags: u8) -> u32 {
        self.key_heap_bytes += key.heap_bytes();
        let next = || u32::try_from(self.index.len()).ok().filter(|n| *n < u32::MAX);
        let position = self.free.pop().or_else(next).expect("fewer than 2^32 - 1 keys in a partition");
        self.entries.set(position as usize, key, shard, flags | OCCUPIED);
        self.index.insert(hash as u32, position);
        position
    }

    /// Removes an entry. Its slot is reused.
    pub(crate) fn remove(&mut self, position: u32) {
        let entry = self.entries.head(position as usize);
        debug_assert!(entry.flags & OCCUPIED != 0);
        let tag = hash::key_hash(entry.key.as_bytes()) as u32;
        self.key_heap_bytes -= entry.key.heap_bytes();
        self.value_heap_bytes -= entry.heap_bytes as usize;
        self.entries.set(position as usize, KeyBytes::default(), 0, 0);
        self.index.remove(tag, position);
        self.free.push(position);
    }

    /// Drops the entries that are no longer marked as occupied, and frees their memory. All positions change, so the caller must not
    /// hold any.
    pub(crate) fn close_gaps(&mut self) {
        self.entries.pack();
        self.free = Vec::new();
        // Free the old index before allocating the new one.
        self.index = KeyIndex::default();
        self.index = KeyIndex::with_room_for(self.entries.len());
        self.key_heap_bytes = 0;
        self.value_heap_bytes = 0;
        for position in 0..self.entries.len() {
            let entry = self.entries.head(position);
            self.prefetch_key(position + AHEAD);
            self.key_heap_bytes += entry.key.heap_bytes();
            self.value_heap_bytes += entry.heap_bytes as usize;
            let tag = hash::key_hash(entry.key.as_bytes()) as u32;
            self.index.insert(tag, position as u32);
        }
    }

    /// Returns the number of entries, including those without a value.
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// Returns the allocated size in bytes, including the heap usage of keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes()
            + self.index.bytes()
            + self.free.capacity() * size_of::<u32>()
            + self.key_heap_bytes
            + self.value_heap_bytes
    }
}

#[inline]
fn is_any(_: u32) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u32) -> Vec<u8> {
        format!("key-{n}-{}", "x".repeat(n as usize % 40)).into_bytes()
    }

    #[test]
    fn keys_are_found_after_growth_removal_and_packing() {
        let mut table: Table<Entries<u32>> = Table::new();
        for n in 0..10_000 {
            let key = key(n);
            let hash = hash::key_hash(&key);
            assert_eq!(table.find(hash, &key), None);
            let position = table.insert(hash, KeyBytes::new(&key), 3, 0);
            table.entries.all[position as usize].value = Some(n);
        }
        for n in (0..10_000).step_by(3) {
            let position = table.find(hash::key_hash(&key(n)), &key(n)).unwrap();
            table.remove(position);
        }
        let before = table.bytes();
        table
            .entries
            .all
            .iter_mut()
            .filter(|entry| entry.value.is_some_and(|n| n % 2 == 1))
            .for_each(|entry| entry.flags = 0);
        table.close_gaps();
        assert!(table.bytes() < before * 2 / 3);
        for n in 0..10_000 {
            let found = table.find(hash::key_hash(&key(n)), &key(n));
            let value = found.map(|position| table.entries.all[position as usize].value.unwrap());
            assert_eq!(value, (n % 3 != 0 && n % 2 == 0).then_some(n), "key {n}");
        }
        assert_eq!(table.len(), (0..10_000).filter(|n| n % 3 != 0 && n % 2 == 0).count());
    }

    #[test]
    fn two_keys_of_one_hash_stay_apart() {
        let mut table: Table<Entries<u32>> = Table::new();
        let one = table.insert(7, KeyBytes::new(b"one"), 0, 0);
        let two = table.insert(7, KeyBytes::new(b"two"), 0, 0);
        assert_eq!(table.find(7, b"one"), Some(one));
        assert_eq!(table.find(7, b"two"), Some(two));
        assert_eq!(table.find(7, b"three"), None);
        let directory = tempfile::tempdir().unwrap();
        let store = crate::StateStore::open(directory.path(), None, Default::default()).unwrap();
        let mut partition = store.operator(crate::OperatorSpec::<u32>::new("a", "b")).unwrap().partition(0);
        let (one, two) = (partition.slot(7, b"one"), partition.slot(7, b"two"));
        let (mut block, mut slots) = (crate::KeyBlock::default(), Vec::new());
        [b"two".as_slice(), b"three", b"one"].iter().for_each(|key| block.push_encoded(7, key));
        partition.slots(&mut block, &mut slots);
        assert_eq!(slots, [two, crate::Slot(2), one]);
    }

    #[test]
    fn an_entry_of_a_counter_takes_48_bytes() {
        assert_eq!(size_of::<Entry<Option<u64>>>(), 48);
    }
}
