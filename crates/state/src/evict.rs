//! Frees memory: evicts clean keys with a second-chance algorithm. If changes alone exceed the limit, spills them to
//! sorted files outside the database. The write-behind ingests those after their batch has committed (H8).
//!
//! A clean entry may only be evicted if the database contains it. While a freeze is pending, nothing is evicted.

use crate::database::Layout;
use crate::error::Result;
use crate::evicted::Evicted;
use crate::hash::key_hash;
use crate::rows::Rows;
use crate::shared::{Eviction, Shared};
use crate::table::{DIRTY, OCCUPIED, REFERENCED, STORED};
use crate::task::Core;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

impl Core {
    /// Frees memory at the end of a task, when all tables together exceed the limit.
    pub(crate) fn free_memory(&mut self) -> Result<()> {
        let shared = self.operator.shared.clone();
        self.evict_share(shared.eviction(0));
        if shared.is_over() && self.bytes() > shared.share_bytes() && !self.dirty.is_empty() && shared.may_spill() {
            let outcome = self.spill_changes();
            shared.guard(outcome)?;
        }
        self.shrink_lists();
        self.report();
        Ok(())
    }

    /// Evicts this partition's share of clean keys. Does nothing while a freeze is pending.
    pub(crate) fn evict_share(&mut self, Eviction { from_bytes, to_bytes }: Eviction) {
        if self.operator.shared.is_frozen() || self.task_open() || from_bytes <= to_bytes {
            return;
        }
        let target_bytes = u128::from(self.bytes()) * u128::from(to_bytes) / u128::from(from_bytes);
        self.shrink_lists();
        self.evict_to(target_bytes as u64);
        self.report();
    }

    fn evict_to(&mut self, target_bytes: u64) {
        debug_assert!(self.unsaved.is_empty(), "evictions wait until frozen changes are written");
        let table_bytes = self.table.bytes();
        let each = ((self.bytes() - self.evicted.bytes() as u64) / self.table.len().max(1) as u64).max(1);
        let mut excess = self.bytes().saturating_sub(target_bytes).div_ceil(each);
        let (mut forgotten, is_noted) = (Vec::new(), !matches!(self.evicted, Evicted::Unknown));
        let second_pass = (self.slots_with(OCCUPIED | DIRTY | REFERENCED, OCCUPIED).count() as u64) < excess;
        for slot in 0..self.table.entries.len() {
            let entry = &mut self.table.entries[slot];
            if entry.flags & (OCCUPIED | DIRTY) != OCCUPIED {
                continue;
            }
            let spared = entry.flags & REFERENCED != 0 && !second_pass;
            entry.flags &= !REFERENCED;
            if entry.value.is_none() {
                entry.flags = 0;
            } else if excess > 0 && !spared {
                (excess, entry.flags) = (excess - 1, 0);
                forgotten.extend(is_noted.then(|| key_hash(entry.key.as_bytes())));
            }
        }
        self.table.close_gaps();
        self.note_evicted(&forgotten, table_bytes);
        self.removed = Vec::new();
        self.dirty = self.slots_with(self.dirty_flag, self.dirty_flag).collect();
    }

    /// A new filter goes by the size that the table had. It keeps its size when its partition shrinks.
    fn note_evicted(&mut self, hashes: &[u64], table_bytes: usize) {
        let shared = &self.operator.shared;
        let is_new = matches!(self.evicted, Evicted::Nothing) && !hashes.is_empty();
        let limit_bytes =
            if is_new { shared.grant_filter_bytes(table_bytes as u64 / 16) } else { shared.limit_bytes() / 16 };
        self.evicted.add(hashes, limit_bytes);
    }

    /// Returns the slots that have these of the flags in `mask`.
    fn slots_with(&self, mask: u8, flags: u8) -> impl Iterator<Item = u32> {
        (0..self.table.entries.len() as u32)
            .filter(move |slot| self.table.entries[*slot as usize].flags & mask == flags)
    }

    /// Moves all changes since the last freeze to a sorted file. Their keys cannot be looked up until the file is
    /// ingested.
    fn spill_changes(&mut self) -> Result<()> {
        let table_bytes = self.table.bytes();
        // Slots change their numbers.
        self.encode_frozen()?;
        let mut rows = Rows::with_capacity(self.dirty.len());
        let mut forgotten = Vec::new();
        for slot in self.dirty.drain(..) {
            let entry = &mut self.table.entries[slot as usize];
            if entry.flags & OCCUPIED != 0 && entry.flags & DIRTY != 0 {
                rows.push(entry.shard, entry.key.as_bytes(), Some(&entry.value), &self.form)?;
                entry.flags &= !OCCUPIED;
                forgotten.push(key_hash(entry.key.as_bytes()));
            }
        }
        tracing::debug!(
            operator = self.operator.name,
            partition = self.index,
            rows = rows.len(),
            "changes exceed the memory limit: written beside the database"
        );
        let file = spill_rows(&self.operator.shared, rows)?;
        self.spills.extend(file);
        self.table.close_gaps();
        let is_removed = |slot: &u32| self.table.entries[*slot as usize].value.is_none();
        self.removed = self.slots_with(DIRTY | STORED, STORED).filter(is_removed).collect();
        self.note_evicted(&forgotten, table_bytes);
        self.note_spill();
        Ok(())
    }

    /// Records a spill: until the next freeze is written, keys of this partition that are not in memory cannot be
    /// looked up.
    pub(crate) fn note_spill(&mut self) {
        let shared = &self.operator.shared;
        self.spilled_until = shared.frozen.load(Ordering::Acquire) + 1;
        shared.spilled.fetch_max(self.spilled_until, Ordering::AcqRel);
    }
}

/// Writes rows to a sorted table file outside the database.
pub(crate) fn spill_rows(shared: &Shared, mut rows: Rows) -> Result<Option<PathBuf>> {
    rows.sort();
    let mut file = shared.database.table_file(shared.spill_file(), Layout::Packed);
    for (key, value) in rows.iter() {
        file.put(key, value)?;
    }
    file.finish()
}
