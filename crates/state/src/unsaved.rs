//! The changes of a partition between a freeze and their save. A freeze only sets them apart. Each is encoded before its key
//! changes again, or by the thread that saves them, so their rows are the state at the freeze.
//!
//! Two flags take turns in marking changes, so that a freeze does not have to touch the changed entries.

use crate::error::Result;
use crate::place::Place;
use crate::prefetch::AHEAD;
use crate::rows::{Rows, StoredForm};
use crate::table::{DIRTY, Entry, OCCUPIED, STORED};
use crate::task::Core;

/// Maximum number of slots to look at, and of bytes to encode, before a waiting task gets the partition. In tests, a few keys
/// are enough for several portions.
const PORTION_SLOTS: usize = if cfg!(any(test, feature = "failpoints")) { 4 } else { 1024 };
const PORTION_BYTES: usize = 64 << 10;

/// Frozen changes of a partition, of which some are not encoded yet.
pub(crate) struct Unsaved {
    /// Number of the freeze.
    freeze: u64,
    /// The flag of entries that are not encoded yet.
    flag: u8,
    slots: Slots,
    /// Number of slots that are done.
    done: usize,
    rows: Rows,
}

enum Slots {
    /// May contain duplicates, and slots that have no change any more.
    Listed(Vec<u32>),
    /// One sequential pass over the slab is faster than many random accesses.
    All(usize),
}

impl Unsaved {
    #[inline]
    fn next(&self) -> Option<u32> {
        self.after(0)
    }

    /// Returns the slot that is due after some more.
    #[inline]
    fn after(&self, more: usize) -> Option<u32> {
        let position = self.done + more;
        match &self.slots {
            Slots::Listed(slots) => slots.get(position).copied(),
            Slots::All(count) => (position < *count).then_some(position as u32),
        }
    }

    #[inline]
    fn has(&self, flags: u8) -> bool {
        flags & (OCCUPIED | self.flag) == OCCUPIED | self.flag
    }

    fn encode(&mut self, entry: &Entry<dyn Place>, form: &StoredForm) -> Result<()> {
        self.rows.push(entry.shard, entry.key.as_bytes(), Some(&entry.value), form)
    }

    /// Returns the allocated size in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let slots = match &self.slots {
            Slots::Listed(slots) => slots.capacity() * size_of::<u32>(),
            Slots::All(_) => 0,
        };
        slots + self.rows.memory_bytes()
    }
}

/// Marks an entry as encoded.
fn encoded(entry: &mut Entry<dyn Place>, slot: u32, removed: &mut Vec<u32>) {
    entry.flags = entry.flags & !DIRTY | STORED;
    if entry.value.is_none() {
        removed.push(slot);
    }
}

impl Core {
    /// Sets the changes since the last freeze apart, and encodes about as many as the last task has made. A freeze therefore
    /// takes less time than its batch, and if it follows every batch, it leaves nothing for later.
    pub(crate) fn freeze(&mut self, freeze: u64) -> Result<()> {
        // Its flag is needed again.
        self.encode_frozen()?;
        let rows = Rows::with_capacity(self.dirty.len());
        let entries = self.table.entries.len();
        let slots = if self.dirty.len() > entries / 4 {
            self.dirty.clear();
            Slots::All(entries)
        } else {
            Slots::Listed(std::mem::take(&mut self.dirty))
        };
        self.unsaved.push(Unsaved { freeze, flag: self.dirty_flag, slots, done: 0, rows });
        self.dirty_flag ^= DIRTY;
        while !self.encode_portion()?
            && self.unsaved.last().is_some_and(|unsaved| unsaved.rows.len() <= self.task_changes)
        {}
        Ok(())
    }

    /// Encodes all frozen changes.
    pub(crate) fn encode_frozen(&mut self) -> Result<()> {
        while !self.encode_portion()? {}
        Ok(())
    }

    /// Encodes the next frozen changes. Returns whether all are encoded.
    pub(crate) fn encode_portion(&mut self) -> Result<bool> {
        let Some(unsaved) = self.unsaved.last_mut() else { return Ok(true) };
        let operator = &self.operator;
        let limit_bytes = unsaved.rows.encoded_bytes() + PORTION_BYTES;
        for _ in 0..PORTION_SLOTS {
            let Some(slot) = unsaved.next().filter(|_| unsaved.rows.encoded_bytes() < limit_bytes) else { break };
            unsaved.after(2 * AHEAD).into_iter().for_each(|later| self.table.entries.prefetch(later));
            if let Some(later) = unsaved.after(AHEAD) {
                self.table.prefetch_key(later as usize);
                if !operator.flat {
                    self.table.entries.prefetch_heap(later);
                }
            }
            let entry = &mut self.table.entries[slot as usize];
            if unsaved.has(entry.flags) {
                let outcome = unsaved.encode(entry, &self.form);
                outcome.map_err(|error| error.context(format_args!("operator `{}`", operator.name)))?;
                encoded(entry, slot, &mut self.removed);
            }
            unsaved.done += 1;
        }
        let is_done = unsaved.next().is_none();
        self.report();
        Ok(is_done)
    }

    /// Returns the rows of a freeze if all are encoded.
    pub(crate) fn take_encoded(&mut self, freeze: u64) -> Option<Rows> {
        let position = self.unsaved.iter().position(|unsaved| unsaved.freeze == freeze)?;
        if self.unsaved[position].next().is_some() {
            return None;
        }
        let rows = self.unsaved.remove(position).rows;
        self.report();
        Some(rows)
    }

    /// Encodes the frozen value of a key before it changes.
    #[inline(never)]
    pub(crate) fn keep_frozen(&mut self, slot: u32) {
        let Some(unsaved) = self.unsaved.last_mut() else { return };
        let entry = &mut self.table.entries[slot as usize];
        match unsaved.encode(entry, &self.form) {
            Ok(()) => encoded(entry, slot, &mut self.removed),
            // The task cannot be committed any more.
            Err(error) => self.operator.poison(&error),
        }
    }

    /// Like `keep_frozen`, but after the change. `undo_bytes` contains the encoded frozen value from `start` on.
    pub(crate) fn keep_frozen_bytes(&mut self, slot: u32, start: usize) {
        let Some(unsaved) = self.unsaved.last_mut() else { return };
        let entry = &mut self.table.entries[slot as usize];
        let (key, payload) = (entry.key.as_bytes(), &self.undo_bytes[start..]);
        match unsaved.rows.push_encoded(entry.shard, key, payload, self.operator.schema.version) {
            // The frozen value exists, whatever the visit has made of it.
            Ok(()) => entry.flags = entry.flags & !DIRTY | STORED,
            Err(error) => self.operator.poison(&error),
        }
    }
}
