//! Frees memory in the middle of a task that reads or removes more keys than fit.
//!
//! Only keys that the task has read from the database leave memory, so a rollback finds them there again.

use std::collections::HashSet;
use std::path::PathBuf;

use xxhash_rust::xxh3::xxh3_128;

use crate::StateValue;
use crate::error::Result;
use crate::evict::spill_rows;
use crate::evicted::Evicted;
use crate::notable::Measure;
use crate::partition::Partition;
use crate::rows::Rows;
use crate::table::{CHANGED, OCCUPIED, STORED};
use crate::task::Core;
use crate::values::AnyPartition;

/// Number of new slots between two looks at the memory.
const EVERY_SLOTS: usize = 256;
/// Size at which removals are written to a file.
const FILE_BYTES: usize = 4 << 20;

/// What the current task has released.
#[derive(Default)]
pub(crate) struct Released {
    /// The lengths of the partition's lists at the last look.
    fresh: usize,
    undo: usize,
    dirty: usize,
    /// Hashes of the removed keys, which the database still has.
    removed: HashSet<u128>,
    rows: Rows,
    pub(crate) files: Vec<PathBuf>,
}

impl Released {
    #[inline]
    pub(crate) fn has_removed(&self, key: &[u8]) -> bool {
        !self.removed.is_empty() && self.removed.contains(&xxh3_128(key))
    }
}

impl<V: StateValue> Partition<V> {
    /// If memory is short, frees the keys that this task has read from the database and then left unchanged or removed. All slots
    /// become invalid. A removed key keeps up to 40 bytes until the task ends.
    ///
    /// ```
    /// # use millpond_state::{Partition, Result, hash::key_hash};
    /// fn remove(state: &mut Partition<String>, key: &[u8]) -> Result<()> {
    ///     let slot = state.slot(key_hash(key), key);
    ///     state.load_misses()?;
    ///     state.put(slot, None);
    ///     state.release_loaded()
    /// }
    /// ```
    ///
    /// # Errors
    /// A failed write of the file with the removals.
    #[inline]
    pub fn release_loaded(&mut self) -> Result<()> {
        if self.0.fresh.len() < self.0.released.fresh + EVERY_SLOTS { Ok(()) } else { self.release() }
    }

    /// Like [`release_loaded`](Self::release_loaded), however few slots were loaded. For large values.
    #[doc(hidden)]
    #[cold]
    pub fn release(&mut self) -> Result<()> {
        self.core().release()
    }
}

impl Core {
    fn release(&mut self) -> Result<()> {
        self.report();
        if !self.operator.shared.has_room() && self.misses.is_empty() && !matches!(self.evicted, Evicted::Nothing) {
            let freed =
                (self.released.fresh..self.fresh.len()).try_for_each(|position| self.free(self.fresh[position]));
            let is_free = |slot: &mut u32| self.table.entries[*slot as usize].flags & OCCUPIED == 0;
            self.fresh.extract_if(self.released.fresh.., is_free).for_each(drop);
            self.dirty.extract_if(self.released.dirty.max(self.dirty_before_task).., is_free).for_each(drop);
            self.table.entries.forget_freed(self.released.undo);
            freed?;
        }
        (self.released.fresh, self.released.undo) = (self.fresh.len(), self.table.entries.changes());
        self.released.dirty = self.dirty.len();
        if self.released.rows.memory_bytes() >= FILE_BYTES { self.write_released() } else { Ok(()) }
    }

    fn free(&mut self, slot: u32) -> Result<()> {
        let entry = &self.table.entries[slot as usize];
        if entry.flags & CHANGED != 0 {
            if !entry.value.is_none() || entry.flags & STORED == 0 {
                return Ok(());
            }
            self.released.rows.push(entry.shard, entry.key.as_bytes(), None, &self.form)?;
            self.staged.push(&self.operator.shared, (entry.shard, entry.key.as_bytes()), &entry.value, &self.form)?;
            self.released.removed.insert(xxh3_128(entry.key.as_bytes()));
            self.notable.note(Measure::Bytes, &entry.key, 0);
            self.task_removed += 1;
            if let Some(served) = &mut self.served {
                served.push(&entry.key, &entry.value, 0, self.operator.shared.collected_limit_bytes());
            }
        }
        self.table.remove(slot);
        Ok(())
    }

    pub(crate) fn write_released(&mut self) -> Result<()> {
        if !self.released.rows.is_empty() {
            let file = spill_rows(&self.operator.shared, std::mem::take(&mut self.released.rows));
            self.released.files.extend(self.operator.shared.guard(file)?);
        }
        Ok(())
    }
}
