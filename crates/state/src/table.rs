//! The rows of a partition in memory, as the database would store them: a dense slab of entries with a hash index.

use crate::hash;
use crate::index::KeyIndex;
use crate::key::{ALLOCATION_BYTES, KeyBytes};
use crate::prefetch::{AHEAD, prefetch};

/// The position has an entry.
pub(crate) const OCCUPIED: u8 = 1;
/// Changed since the last freeze.
pub(crate) const DIRTY: u8 = 2;
/// The database, or a pending freeze, may contain this key.
pub(crate) const STORED: u8 = 4;
/// Used since the last eviction.
pub(crate) const REFERENCED: u8 = 8;

/// Longest row that needs no allocation. This makes an [`Entry`] 48 bytes large.
const INLINE_BYTES: usize = 37;

/// A key, followed by its stored value. That is empty if the key has none.
pub(crate) enum RowBytes {
    Inline { key: u8, length: u8, bytes: [u8; INLINE_BYTES] },
    Heap { key: usize, bytes: Vec<u8> },
}

impl RowBytes {
    #[inline]
    fn new(key: &[u8], stored: &[u8]) -> Self {
        let length = key.len() + stored.len();
        if length > INLINE_BYTES {
            return RowBytes::Heap { key: key.len(), bytes: [key, stored].concat() };
        }
        let mut bytes = [0; INLINE_BYTES];
        bytes[..key.len()].copy_from_slice(key);
        bytes[key.len()..length].copy_from_slice(stored);
        RowBytes::Inline { key: key.len() as u8, length: length as u8, bytes }
    }

    /// Returns the key and the stored value.
    #[inline]
    pub(crate) fn parts(&self) -> (&[u8], &[u8]) {
        match self {
            RowBytes::Inline { key, length, bytes } => bytes[..usize::from(*length)].split_at(usize::from(*key)),
            RowBytes::Heap { key, bytes } => bytes.split_at(*key),
        }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        self.parts().0
    }

    #[inline]
    pub(crate) fn stored(&self) -> &[u8] {
        self.parts().1
    }

    #[inline]
    fn set_stored(&mut self, stored: &[u8]) {
        match self {
            RowBytes::Inline { key, length, bytes } if usize::from(*key) + stored.len() <= INLINE_BYTES => {
                *length = *key + stored.len() as u8;
                bytes[usize::from(*key)..usize::from(*length)].copy_from_slice(stored);
            }
            RowBytes::Heap { key, bytes } if *key + stored.len() >= bytes.capacity() / 2 => {
                let before = bytes.len() - *key;
                bytes.truncate(*key);
                if *key + stored.len() > bytes.capacity() {
                    // A value that has grown will often grow again.
                    let room = (3 * (stored.len() - before)).clamp(stored.len() / 8, stored.len() / 2);
                    bytes.reserve_exact(stored.len() + if before > 0 { room.min(stored.len() / 8 + 64) } else { 0 });
                }
                bytes.extend_from_slice(stored);
            }
            _ => *self = RowBytes::new(self.key(), stored),
        }
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        if let RowBytes::Heap { bytes, .. } = self { bytes.capacity() + ALLOCATION_BYTES } else { 0 }
    }
}

/// Like `==`, which would call `memcmp` even for a few bytes.
#[inline]
pub(crate) fn is_same(one: &[u8], other: &[u8]) -> bool {
    match one.len() {
        length if length != other.len() => false,
        ..8 => one.iter().eq(other),
        8..=16 => one.first_chunk::<8>() == other.first_chunk() && one.last_chunk::<8>() == other.last_chunk(),
        _ => one == other,
    }
}

pub(crate) struct Entry {
    pub(crate) row: RowBytes,
    /// Its slot in the last task that has looked it up.
    pub(crate) slot: u32,
    pub(crate) shard: u16,
    pub(crate) flags: u8,
}

#[derive(Default)]
pub(crate) struct Table {
    pub(crate) entries: Vec<Entry>,
    index: KeyIndex,
    free: Vec<u32>,
    heap_bytes: usize,
}

impl Table {
    #[inline]
    pub(crate) fn find(&self, hash: u64, key: &[u8]) -> Option<u32> {
        self.index.find(hash as u32, |entry| is_same(self.entries[entry as usize].row.key(), key))
    }

    /// Sets `found` to the likely entries of many keys, in order, and prefetches them. Reads the index for all keys first and then
    /// the entries, so that cache misses overlap. Most candidates are correct, because tags have 32 bits.
    pub(crate) fn candidates(&self, keys: &[(u64, KeyBytes)], found: &mut Vec<Option<u32>>) {
        for (hash, _) in keys {
            self.index.prefetch(*hash as u32);
        }
        found.resize(keys.len(), None);
        for ((hash, _), found) in keys.iter().zip(&mut *found) {
            *found = self.index.find(*hash as u32, |_| true);
            if let Some(entry) = found {
                self.prefetch(*entry);
            }
        }
        if self.heap_bytes > 0 {
            found.iter().flatten().for_each(|entry| self.prefetch_row(*entry));
        }
    }

    /// Prefetches an entry if it exists, without what it has on the heap.
    #[inline]
    pub(crate) fn prefetch(&self, position: u32) {
        self.entries.get(position as usize).into_iter().for_each(prefetch);
    }

    /// Reads an entry if it exists, and prefetches what it has on the heap.
    #[inline]
    pub(crate) fn prefetch_row(&self, position: u32) {
        if self.heap_bytes > 0
            && let Some(Entry { row: RowBytes::Heap { bytes, .. }, .. }) = self.entries.get(position as usize)
        {
            prefetch(bytes.as_slice());
        }
    }

    /// Adds a key that is not in the table yet.
    ///
    /// # Panics
    /// If the partition would exceed 2^32 - 1 keys, which take 200 GB.
    pub(crate) fn insert(&mut self, hash: u64, (key, stored): (&[u8], &[u8]), shard: u16, flags: u8) -> u32 {
        let entry = Entry { row: RowBytes::new(key, stored), slot: 0, shard, flags: flags | OCCUPIED };
        self.heap_bytes += entry.row.heap_bytes();
        let next = || u32::try_from(self.entries.len()).ok().filter(|n| *n < u32::MAX);
        let position = self.free.pop().or_else(next).expect("fewer than 2^32 - 1 keys in a partition");
        match self.entries.get_mut(position as usize) {
            Some(free) => *free = entry,
            None => {
                let length = self.entries.len();
                if length == self.entries.capacity() {
                    // Doubling could reserve up to half of the memory limit without need.
                    self.entries.reserve_exact(if length < 4096 { length.max(16) } else { length / 4 });
                }
                self.entries.push(entry);
            }
        }
        self.index.insert(hash as u32, position);
        position
    }

    /// Replaces the stored value of an entry.
    #[inline]
    pub(crate) fn set_stored(&mut self, position: u32, stored: &[u8]) {
        let row = &mut self.entries[position as usize].row;
        self.heap_bytes -= row.heap_bytes();
        row.set_stored(stored);
        self.heap_bytes += row.heap_bytes();
    }

    /// Removes an entry. Its position is reused.
    pub(crate) fn remove(&mut self, position: u32) {
        let entry = &mut self.entries[position as usize];
        debug_assert!(entry.flags & OCCUPIED != 0);
        self.index.remove(hash::key_hash(entry.row.key()) as u32, position);
        self.heap_bytes -= entry.row.heap_bytes();
        (entry.row, entry.flags) = (RowBytes::new(&[], &[]), 0);
        self.free.push(position);
    }

    /// Drops the entries that are no longer marked as occupied, and frees their memory. All positions change, so the caller must not
    /// hold any.
    pub(crate) fn close_gaps(&mut self) {
        self.entries.retain(|entry| entry.flags & OCCUPIED != 0);
        self.entries.shrink_to(self.entries.len() + self.entries.len() / 16);
        // Free the old index before allocating the new one.
        (self.index, self.free, self.heap_bytes) = Default::default();
        self.index = KeyIndex::with_room_for(self.entries.len());
        for position in 0..self.entries.len() as u32 {
            let row = &self.entries[position as usize].row;
            self.prefetch_row(position + AHEAD as u32);
            self.heap_bytes += row.heap_bytes();
            self.index.insert(hash::key_hash(row.key()) as u32, position);
        }
    }

    /// Returns about how long a row is.
    pub(crate) fn usual_row_bytes(&self) -> usize {
        24 + self.heap_bytes / self.len().max(1)
    }

    /// Returns the number of entries, including those without a value.
    pub(crate) fn len(&self) -> usize {
        self.index.len()
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>()
            + self.index.bytes()
            + self.free.capacity() * size_of::<u32>()
            + self.heap_bytes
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
        let mut table = Table::default();
        for n in 0..10_000_u32 {
            let key = key(n);
            let hash = hash::key_hash(&key);
            assert_eq!(table.find(hash, &key), None);
            let position = table.insert(hash, (&key, &[]), 3, 0);
            table.set_stored(position, &n.to_le_bytes());
        }
        for n in (0..10_000).step_by(3) {
            let position = table.find(hash::key_hash(&key(n)), &key(n)).unwrap();
            table.remove(position);
        }
        let before = table.bytes();
        let is_odd = |entry: &&mut Entry| entry.row.stored().first().is_some_and(|low| low % 2 == 1);
        table.entries.iter_mut().filter(is_odd).for_each(|entry| entry.flags = 0);
        table.close_gaps();
        assert!(table.bytes() < before * 2 / 3);
        for n in 0..10_000 {
            let found = table.find(hash::key_hash(&key(n)), &key(n));
            let value = found.map(|position| table.entries[position as usize].row.stored());
            assert_eq!(value, (n % 3 != 0 && n % 2 == 0).then_some(&n.to_le_bytes()[..]), "key {n}");
        }
        assert_eq!(table.len(), (0..10_000).filter(|n| n % 3 != 0 && n % 2 == 0).count());
    }

    #[test]
    fn a_row_keeps_its_key_while_its_value_grows_and_shrinks_and_gives_its_memory_back() {
        for key in [&b""[..], b"short", &[7; INLINE_BYTES], &[8; 300]] {
            let mut table = Table::default();
            table.insert(1, (key, &[]), 0, 0);
            let empty = table.bytes();
            for length in (0..60).chain([5000, 5100, 3000, 90, 2, 40, 0]) {
                let stored = vec![length as u8; length];
                table.set_stored(0, &stored);
                assert_eq!(table.entries[0].row.parts(), (key, &stored[..]));
                assert!(table.bytes() <= empty + 2 * (key.len() + length) + ALLOCATION_BYTES + 1);
            }
        }
    }

    #[test]
    fn two_keys_of_one_hash_stay_apart() {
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
    fn an_entry_takes_48_bytes() {
        assert_eq!(size_of::<Entry>(), 48);
    }
}
