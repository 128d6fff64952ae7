//! The hash index of a table: open addressing with linear probing and 8-byte links. Most lookups touch only one of its
//! cache lines, which can be prefetched for many keys at once ([`KeyIndex::prefetch`]).

use crate::prefetch::prefetch;

/// Marks a free place.
const FREE: u32 = u32::MAX;

/// Minimum number of places.
const LEAST_PLACES: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Link {
    entry: u32,
    /// The lower half of the key's hash. The top bits are the same in a whole partition.
    pub(crate) tag: u32,
}

/// Maps the lower half of key hashes to positions of entries. It does not store keys, so the caller has to compare
/// them.
///
/// ```
/// use millpond_state::{KeyBytes, KeyIndex, hash};
///
/// let mut index = KeyIndex::default();
/// let mut counts: Vec<(KeyBytes, u64)> = Vec::new();
/// let keys = ["apple", "pear", "apple"].map(|word| KeyBytes::encode(word).unwrap());
/// let tags = keys.each_ref().map(|key| hash::key_hash(key.as_bytes()) as u32);
/// tags.iter().for_each(|tag| index.prefetch(*tag));
/// for (key, tag) in keys.into_iter().zip(tags) {
///     // Two keys can have the same tag.
///     match index.find(tag, |entry| counts[entry as usize].0 == key) {
///         Some(entry) => counts[entry as usize].1 += 1,
///         None => {
///             index.insert(tag, counts.len() as u32);
///             counts.push((key, 1));
///         }
///     }
/// }
/// assert_eq!((counts[0].1, counts[1].1), (2, 1));
/// ```
#[derive(Debug, Default)]
pub struct KeyIndex {
    /// Empty, or a power of two of places, of which at most three quarters are used.
    pub(crate) links: Vec<Link>,
    taken: usize,
}

impl KeyIndex {
    /// Creates an index with room for `entries` entries.
    pub(crate) fn with_room_for(entries: usize) -> Self {
        let mut index = KeyIndex::default();
        index.grow(entries);
        index
    }

    /// Prefetches the place where a search for `tag` begins. Independent reads for many tags overlap, whereas
    /// consecutive searches wait for each other.
    #[inline]
    pub fn prefetch(&self, tag: u32) {
        self.links.get(self.home(tag)).into_iter().for_each(|link| prefetch(&link.tag));
    }

    #[inline]
    pub(crate) fn home(&self, tag: u32) -> usize {
        tag as usize & self.links.len().wrapping_sub(1)
    }

    /// Returns the entry with this tag that `is_it` accepts.
    #[inline]
    pub fn find(&self, tag: u32, mut is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        let mut place = self.home(tag);
        loop {
            // Ends at a free place, of which there is always one, or immediately if there are no places.
            let link = self.links.get(place)?;
            if link.entry == FREE {
                return None;
            }
            if link.tag == tag && is_it(link.entry) {
                return Some(link.entry);
            }
            place = (place + 1) & (self.links.len() - 1);
        }
    }

    /// Adds an entry that is not in the index yet.
    #[inline]
    pub fn insert(&mut self, tag: u32, entry: u32) {
        debug_assert_ne!(entry, FREE);
        self.taken += 1;
        if self.taken + self.taken / 3 >= self.links.len() {
            self.grow(self.taken);
        }
        self.put(Link { entry, tag });
    }

    pub(crate) fn remove(&mut self, tag: u32, entry: u32) {
        let mask = self.links.len().wrapping_sub(1);
        let mut hole = self.home(tag);
        loop {
            match self.links.get(hole) {
                Some(link) if link.entry == entry => break,
                Some(link) if link.entry != FREE => hole = (hole + 1) & mask,
                _ => return,
            }
        }
        self.taken -= 1;
        // Moves later links into the hole if a search would no longer reach them.
        let mut place = hole;
        loop {
            place = (place + 1) & mask;
            let link = self.links[place];
            if link.entry == FREE {
                break;
            }
            let from_home = place.wrapping_sub(self.home(link.tag)) & mask;
            if from_home >= (place.wrapping_sub(hole) & mask) {
                self.links[hole] = link;
                hole = place;
            }
        }
        self.links[hole].entry = FREE;
    }

    #[inline]
    fn put(&mut self, link: Link) {
        let mask = self.links.len() - 1;
        let mut place = self.home(link.tag);
        while self.links[place].entry != FREE {
            place = (place + 1) & mask;
        }
        self.links[place] = link;
    }

    /// Grows the index to hold `entries` entries in total.
    fn grow(&mut self, entries: usize) {
        let needed = entries + entries / 3;
        if needed < self.links.len() || entries == 0 {
            return;
        }
        let places = (needed + 1).next_power_of_two().max(LEAST_PLACES);
        let before = std::mem::replace(&mut self.links, vec![Link { entry: FREE, tag: 0 }; places]);
        before.into_iter().filter(|link| link.entry != FREE).for_each(|link| self.put(link));
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.taken
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.links.capacity() * size_of::<Link>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// Uses few distinct tags, so that probe sequences are long and wrap around the end.
    #[test]
    fn behaves_as_a_map_of_entries_under_random_inserts_and_removals() {
        let mut state = 0x2545_F491_4F6C_DD1D_u64;
        let mut random = move || {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state
        };
        for round in 0..200 {
            let mut index = KeyIndex::default();
            let mut model: BTreeMap<u32, u32> = BTreeMap::new();
            for step in 0..400_u32 {
                if random() % 3 == 0 && !model.is_empty() {
                    let nth = random() as usize % model.len();
                    let (&entry, &tag) = model.iter().nth(nth).unwrap();
                    model.remove(&entry);
                    index.remove(tag, entry);
                } else {
                    let tag = match random() % 3 {
                        0 => u32::MAX - (random() % 4) as u32,
                        1 => (random() % 8) as u32,
                        _ => random() as u32,
                    };
                    model.insert(step, tag);
                    index.insert(tag, step);
                }
                assert_eq!(index.len(), model.len(), "round {round}");
            }
            for step in 0..400 {
                let tag = model.get(&step).copied();
                let found = tag.and_then(|tag| index.find(tag, |entry| entry == step));
                assert_eq!(found.is_some(), tag.is_some(), "round {round}, entry {step}");
            }
            let mut seen = 0;
            assert_eq!(index.find(3, |_| false), None);
            for tag in 0..8 {
                index.find(tag, |_| {
                    seen += 1;
                    false
                });
            }
            assert_eq!(seen, model.values().filter(|tag| **tag < 8).count());
        }
    }

    #[test]
    fn an_empty_index_finds_nothing_and_takes_no_memory() {
        let mut index = KeyIndex::default();
        assert_eq!(index.bytes(), 0);
        index.prefetch(7);
        assert_eq!(index.find(7, |_| true), None);
        index.remove(7, 0);
        assert!(KeyIndex::with_room_for(100).bytes() >= 100 * 8);
    }
}
