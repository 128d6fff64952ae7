//! The decoded table of a partition: a dense slab of entries with a hash index. Independent of the database.
//! `partition` keeps the flags consistent.

use crate::hash;
use crate::index::KeyIndex;
use crate::key::KeyBytes;
use crate::prefetch::{AHEAD, prefetch};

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

/// A key and its decoded value. Takes 48 bytes for `u64` values.
pub(crate) struct Entry<V> {
    pub(crate) key: KeyBytes,
    pub(crate) value: Option<V>,
    /// Estimated heap usage of the value, in bytes.
    pub(crate) heap_bytes: u32,
    pub(crate) shard: u16,
    pub(crate) flags: u8,
}

pub(crate) struct Table<V> {
    pub(crate) entries: Vec<Entry<V>>,
    index: KeyIndex,
    free: Vec<u32>,
    key_heap_bytes: usize,
    /// Sum of the entries' `heap_bytes`. Code that changes an entry must update it.
    pub(crate) value_heap_bytes: usize,
}

impl<V> Table<V> {
    pub(crate) fn new() -> Self {
        Table {
            entries: Vec::new(),
            index: KeyIndex::default(),
            free: Vec::new(),
            key_heap_bytes: 0,
            value_heap_bytes: 0,
        }
    }

    #[inline]
    pub(crate) fn find(&self, hash: u64, key: &[u8]) -> Option<u32> {
        self.index.find(hash as u32, |entry| self.entries[entry as usize].key.as_bytes() == key)
    }

    /// Like `find`, but for many keys: sets `found` to their entries, in order. Reads the index for all keys first and
    /// then the entries, so that cache misses overlap.
    pub(crate) fn find_all(&self, keys: &[(u64, KeyBytes)], found: &mut Vec<Option<u32>>) {
        keys.iter().for_each(|(hash, _)| self.index.prefetch(*hash as u32));
        found.clear();
        // Most candidates are correct, because tags have 32 bits.
        let candidate = |hash: u64| self.index.find(hash as u32, |_| true).inspect(|entry| self.prefetch(*entry));
        found.extend(keys.iter().map(|(hash, _)| candidate(*hash)));
        if self.key_heap_bytes > 0 {
            found.iter().flatten().for_each(|entry| self.prefetch_key(*entry as usize));
        }
        for ((hash, key), candidate) in keys.iter().zip(found) {
            if candidate.is_some_and(|candidate| self.entries[candidate as usize].key != *key) {
                *candidate = self.index.find(*hash as u32, |entry| self.entries[entry as usize].key == *key);
            }
        }
    }

    /// Prefetches an entry, without what it has on the heap.
    #[inline]
    pub(crate) fn prefetch(&self, position: u32) {
        self.entries.get(position as usize).into_iter().for_each(prefetch);
    }

    /// Reads an entry, and prefetches its key.
    #[inline]
    pub(crate) fn prefetch_key(&self, position: usize) {
        self.entries.get(position).into_iter().for_each(|entry| prefetch(entry.key.as_bytes()));
    }

    /// Adds a key that is not in the table yet.
    ///
    /// # Panics
    /// If the partition would exceed 2^32 - 1 keys, which take 200 GB.
    pub(crate) fn insert(&mut self, hash: u64, key: KeyBytes, shard: u16, flags: u8) -> u32 {
        let entry = Entry { key, value: None, heap_bytes: 0, shard, flags: flags | OCCUPIED };
        self.key_heap_bytes += entry.key.heap_bytes();
        let position = match self.free.pop() {
            Some(position) => {
                self.entries[position as usize] = entry;
                position
            }
            None => {
                let length = self.entries.len();
                if length == self.entries.capacity() {
                    // Doubling could reserve up to half of the memory limit without need.
                    self.entries.reserve_exact(if length < 4096 { length.max(16) } else { length / 4 });
                }
                self.entries.push(entry);
                u32::try_from(length).ok().filter(|n| *n < u32::MAX).expect("fewer than 2^32 - 1 keys in a partition")
            }
        };
        self.index.insert(hash as u32, position);
        position
    }

    /// Removes an entry. Its slot is reused.
    pub(crate) fn remove(&mut self, position: u32) {
        let entry = &mut self.entries[position as usize];
        debug_assert!(entry.flags & OCCUPIED != 0);
        let tag = hash::key_hash(entry.key.as_bytes()) as u32;
        self.key_heap_bytes -= entry.key.heap_bytes();
        self.value_heap_bytes -= entry.heap_bytes as usize;
        *entry = Entry { key: KeyBytes::new(&[]), value: None, heap_bytes: 0, shard: 0, flags: 0 };
        self.index.remove(tag, position);
        self.free.push(position);
    }

    /// Keeps the entries accepted by `keep`, compacts them, and frees the remaining memory. All positions change, so
    /// the caller must not hold any.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&mut Entry<V>) -> bool) {
        let mut kept = 0;
        for entry in &mut self.entries {
            if entry.flags & OCCUPIED != 0 {
                if keep(entry) {
                    kept += 1;
                } else {
                    entry.flags = 0;
                }
            }
        }
        self.close_gaps(kept);
    }

    fn close_gaps(&mut self, kept: usize) {
        // In place, so that an eviction does not need the memory that it is meant to free.
        self.entries.retain(|entry| entry.flags & OCCUPIED != 0);
        self.entries.shrink_to(kept + kept / 16);
        self.free = Vec::new();
        // Free the old index before allocating the new one.
        self.index = KeyIndex::default();
        self.index = KeyIndex::with_room_for(kept);
        self.key_heap_bytes = 0;
        self.value_heap_bytes = 0;
        for (position, entry) in self.entries.iter().enumerate() {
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
        self.entries.capacity() * size_of::<Entry<V>>()
            + self.index.bytes()
            + self.free.capacity() * size_of::<u32>()
            + self.key_heap_bytes
            + self.value_heap_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u32) -> Vec<u8> {
        format!("key-{n}-{}", "x".repeat(n as usize % 40)).into_bytes()
    }

    #[test]
    fn keys_are_found_after_growth_removal_and_packing() {
        let mut table: Table<u32> = Table::new();
        for n in 0..10_000 {
            let key = key(n);
            let hash = hash::key_hash(&key);
            assert_eq!(table.find(hash, &key), None);
            let position = table.insert(hash, KeyBytes::new(&key), 3, 0);
            table.entries[position as usize].value = Some(n);
        }
        for n in (0..10_000).step_by(3) {
            let position = table.find(hash::key_hash(&key(n)), &key(n)).unwrap();
            table.remove(position);
        }
        let before = table.bytes();
        table.retain(|entry| entry.value.is_some_and(|n| n % 2 == 0));
        assert!(table.bytes() < before * 2 / 3);
        for n in 0..10_000 {
            let found = table.find(hash::key_hash(&key(n)), &key(n));
            let value = found.map(|position| table.entries[position as usize].value.unwrap());
            assert_eq!(value, (n % 3 != 0 && n % 2 == 0).then_some(n), "key {n}");
        }
        assert_eq!(table.len(), (0..10_000).filter(|n| n % 3 != 0 && n % 2 == 0).count());
    }

    #[test]
    fn two_keys_of_one_hash_stay_apart() {
        let mut table: Table<u32> = Table::new();
        let one = table.insert(7, KeyBytes::new(b"one"), 0, 0);
        let two = table.insert(7, KeyBytes::new(b"two"), 0, 0);
        assert_eq!(table.find(7, b"one"), Some(one));
        assert_eq!(table.find(7, b"two"), Some(two));
        assert_eq!(table.find(7, b"three"), None);
        let keys = [b"two".as_slice(), b"three", b"one"].map(|key| (7, KeyBytes::new(key)));
        let mut found = vec![Some(9)];
        table.find_all(&keys, &mut found);
        assert_eq!(found, [Some(two), None, Some(one)]);
    }

    #[test]
    fn an_entry_of_a_counter_takes_48_bytes() {
        assert_eq!(size_of::<Entry<u64>>(), 48);
    }
}
