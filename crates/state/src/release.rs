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
use crate::slot::Slot;
use crate::table::STORED;
use crate::task::{Core, EDITED, LISTED, Use};

/// Number of new slots between two releases.
const EVERY_SLOTS: usize = 256;
/// Size at which removals are written to a file.
const FILE_BYTES: usize = 4 << 20;

/// What the current task has released.
#[derive(Default)]
pub(crate) struct Released {
    /// The lengths of the partition's lists at the last release.
    fresh: usize,
    uses: usize,
    /// Slots for the next keys that are not in memory.
    pub(crate) slots: Vec<u32>,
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
    /// Drops the decoded values that this task has left unchanged. If memory is short, also frees the keys that it has read from the
    /// database and then left unchanged or removed. All slots become invalid. A removed key keeps up to 40 bytes until the task ends.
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
        let Core { fresh, uses, released, .. } = &*self.core;
        let new = (fresh.len() - released.fresh).max(uses.len() - released.uses);
        if new < EVERY_SLOTS { Ok(()) } else { self.release() }
    }

    /// Like [`release_loaded`](Self::release_loaded), however few slots were loaded. For large values.
    #[cold]
    pub fn release(&mut self) -> Result<()> {
        self.core.report();
        self.keep_lent(EDITED | LISTED);
        let core = &mut *self.core;
        let fresh = core.fresh[core.released.fresh..].iter().map(|slot| *slot as usize);
        for slot in fresh.chain(core.released.uses..core.uses.len()) {
            if core.uses[slot].flags & (EDITED | LISTED) == 0 {
                self.values[slot].take();
            }
        }
        if !core.operator.shared.has_room() && core.misses.is_empty() && !matches!(core.evicted, Evicted::Nothing) {
            for position in (core.released.fresh..core.fresh.len()).rev() {
                let slot = Slot(core.fresh[position]);
                let cell = &mut self.values[slot.index()];
                let is_removed = cell.get().map_or_else(|| core.stored(slot).0.is_empty(), Option::is_none);
                if core.free(slot, is_removed)? {
                    cell.take();
                    core.fresh.swap_remove(position);
                }
            }
        }
        (core.released.fresh, core.released.uses) = (core.fresh.len(), core.uses.len());
        if core.released.rows.memory_bytes() >= FILE_BYTES { core.write_released() } else { Ok(()) }
    }
}

impl Core {
    /// Frees a slot and its entry, unless the task has given the key another value.
    fn free(&mut self, slot: Slot, is_removed: bool) -> Result<bool> {
        let used = self.uses[slot.index()];
        if used.flags & (EDITED | LISTED) != 0 {
            let entry = &self.table.entries[used.entry as usize];
            if !is_removed || entry.flags & STORED == 0 {
                return Ok(false);
            }
            let (shard, key) = (entry.shard, entry.row.key().to_vec());
            self.released.rows.push(shard, &key, &[])?;
            self.released.removed.insert(xxh3_128(&key));
            self.notable.note(Measure::Bytes, &key, 0);
            self.task_removed += 1;
            self.stage(shard, &key, &[])?;
        }
        self.kept.get_mut().forget(used.entry);
        self.table.remove(used.entry);
        self.uses[slot.index()] = Use::of(u32::MAX, 0);
        self.released.slots.push(slot.0);
        Ok(true)
    }

    pub(crate) fn write_released(&mut self) -> Result<()> {
        if !self.released.rows.is_empty() {
            let file = spill_rows(&self.operator.shared, std::mem::take(&mut self.released.rows));
            self.released.files.extend(self.operator.shared.guard(file)?);
        }
        Ok(())
    }
}
