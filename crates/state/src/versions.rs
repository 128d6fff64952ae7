//! A table of a view: keys with their newest stored value, and the one before it.

use std::any::Any;

use crate::error::Result;
use crate::hash;
use crate::index::KeyIndex;
use crate::kept::{Kept, LARGE_BYTES};
use crate::key::KeyBytes;
use crate::place::Place;
use crate::shared::OperatorShared;

#[derive(Default)]
pub(crate) struct Versions {
    keys: Vec<Versioned>,
    index: KeyIndex,
    /// Of newest values.
    kept: Kept,
    heap_bytes: usize,
    /// Number of times that keys were removed. A reader may add a key only if none was removed since it looked.
    pub(crate) removals: u64,
    /// At least the number of keys without a value.
    emptied: usize,
}

pub(crate) struct Versioned {
    key: KeyBytes,
    newest: Version,
    /// `None` if the value before is only in the database.
    before: Option<Version>,
}

/// The stored value of a key from a batch on. It is empty if the key has none.
struct Version {
    batch: u64,
    stored: KeyBytes,
}

/// What a table knows about a key after a batch.
pub(crate) enum Read<'v> {
    Value(Option<&'v dyn Any>),
    Replaced,
    InDatabase,
}

impl Versioned {
    /// Returns the batch of the newest value.
    pub(crate) fn batch(&self) -> u64 {
        self.newest.batch
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.newest.stored.as_bytes().is_empty()
    }

    fn heap_bytes(&self) -> usize {
        let before = self.before.as_ref().map_or(0, |before| before.stored.heap_bytes());
        self.key.heap_bytes() + self.newest.stored.heap_bytes() + before
    }
}

impl Versions {
    pub(crate) fn find(&self, hash: u64, key: &[u8]) -> Option<u32> {
        self.index.find(hash as u32, |position| self.keys[position as usize].key.as_bytes() == key)
    }

    /// Decodes the value that a key has after `batch`, usually into `place`.
    pub(crate) fn read<'v>(
        &'v mut self,
        position: u32,
        batch: u64,
        operator: &OperatorShared,
        place: &'v mut Box<dyn Place>,
    ) -> Result<Read<'v>> {
        let Versioned { newest, before, .. } = &self.keys[position as usize];
        let (stored, is_newest) = match before {
            _ if newest.batch <= batch => (newest.stored.as_bytes(), true),
            Some(before) if before.batch <= batch => (before.stored.as_bytes(), false),
            Some(_) => return Ok(Read::Replaced),
            None => return Ok(Read::InDatabase),
        };
        let is_kept = is_newest && stored.len() >= LARGE_BYTES;
        if !is_kept || self.kept.get(position).is_none() {
            operator.form().decode_into(stored, &mut **place)?;
        }
        if !is_kept {
            return Ok(Read::Value(place.get()));
        }
        if let Some(value) = self.kept.get(position).is_none().then(|| place.take()).flatten() {
            self.kept.put(position, value, operator.of.estimate);
        }
        Ok(Read::Value(self.kept.get(position)))
    }

    /// Sets the value of a key from `batch` on, in place of the one that no reader needs any more. `shown` is one more than the newest
    /// batch that readers see.
    pub(crate) fn put(&mut self, hash: u64, (key, stored): (&[u8], &[u8]), batch: u64, shown: u64) {
        self.emptied += usize::from(stored.is_empty());
        let newest = Version { batch, stored: KeyBytes::new(stored) };
        let Some(position) = self.find(hash, key) else {
            let versioned = Versioned { key: KeyBytes::new(key), newest, before: None };
            self.heap_bytes += versioned.heap_bytes();
            self.index.insert(hash as u32, self.keys.len() as u32);
            return self.keys.push(versioned);
        };
        let versioned = &mut self.keys[position as usize];
        self.heap_bytes -= versioned.heap_bytes();
        let replaced = std::mem::replace(&mut versioned.newest, newest);
        if replaced.stored.as_bytes().len() >= LARGE_BYTES {
            self.kept.forget(position);
        }
        if replaced.batch < shown {
            versioned.before = Some(replaced);
        }
        self.heap_bytes += versioned.heap_bytes();
    }

    /// Returns whether half of the keys may have no value.
    pub(crate) fn is_half_empty(&self) -> bool {
        2 * self.emptied > self.keys.len()
    }

    pub(crate) fn remove(&mut self, is_removed: impl Fn(&Versioned) -> bool) {
        self.kept.clear();
        self.keys.retain(|versioned| !is_removed(versioned));
        self.keys.shrink_to_fit();
        self.removals += 1;
        (self.index, self.heap_bytes, self.emptied) = (KeyIndex::with_room_for(self.keys.len()), 0, 0);
        for (position, versioned) in (0..).zip(&self.keys) {
            self.index.insert(hash::key_hash(versioned.key.as_bytes()) as u32, position);
            self.heap_bytes += versioned.heap_bytes();
            self.emptied += usize::from(versioned.is_removed());
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.keys.capacity() * size_of::<Versioned>() + self.index.bytes() + self.kept.bytes() + self.heap_bytes
    }
}
