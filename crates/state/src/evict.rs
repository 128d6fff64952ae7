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
        self.dirty.shrink_to_fit();
        self.report();
        Ok(())
    }

    /// Evicts this partition's share of clean keys. Does nothing while a freeze is pending.
    pub(crate) fn evict_share(&mut self, Eviction { from_bytes, to_bytes }: Eviction) {
        if self.operator.shared.is_frozen() || from_bytes <= to_bytes {
            return;
        }
        let target_bytes = u128::from(self.bytes()) * u128::from(to_bytes) / u128::from(from_bytes);
        self.kept.get_mut().clear();
        self.evict_to(target_bytes as u64);
        self.report();
    }

    fn evict_to(&mut self, target_bytes: u64) {
        let table_bytes = self.table.bytes();
        let each = ((self.bytes() - self.evicted.bytes() as u64) / self.table.len().max(1) as u64).max(1);
        let mut excess = self.bytes().saturating_sub(target_bytes).div_ceil(each);
        let (mut forgotten, is_noted) = (Vec::new(), !matches!(self.evicted, Evicted::Unknown));
        let second_pass = (self.positions_with(OCCUPIED | DIRTY | REFERENCED, OCCUPIED).count() as u64) < excess;
        for entry in &mut self.table.entries {
            if entry.flags & (OCCUPIED | DIRTY) != OCCUPIED {
                continue;
            }
            let spared = entry.flags & REFERENCED != 0 && !second_pass;
            entry.flags &= !REFERENCED;
            if entry.row.stored().is_empty() {
                entry.flags = 0;
            } else if excess > 0 && !spared {
                (excess, entry.flags) = (excess - 1, 0);
                forgotten.extend(is_noted.then(|| key_hash(entry.row.key())));
            }
        }
        self.table.close_gaps();
        self.note_evicted(&forgotten, table_bytes);
        self.removed = Vec::new();
        self.dirty = self.positions_with(DIRTY, DIRTY).collect();
    }

    /// A new filter goes by the size that the table had. It keeps its size when its partition shrinks.
    fn note_evicted(&mut self, hashes: &[u64], table_bytes: usize) {
        let shared = &self.operator.shared;
        let is_new = matches!(self.evicted, Evicted::Nothing) && !hashes.is_empty();
        let limit_bytes =
            if is_new { shared.grant_filter_bytes(table_bytes as u64 / 16) } else { shared.limit_bytes() / 16 };
        self.evicted.add(hashes, limit_bytes);
    }

    /// Returns the entries that have these of the flags in `mask`.
    fn positions_with(&self, mask: u8, flags: u8) -> impl Iterator<Item = u32> {
        (0..self.table.entries.len() as u32)
            .filter(move |position| self.table.entries[*position as usize].flags & mask == flags)
    }

    /// Moves all changes since the last freeze to a sorted file. Their keys cannot be looked up until the file is
    /// ingested.
    fn spill_changes(&mut self) -> Result<()> {
        let table_bytes = self.table.bytes();
        // Entries change their positions.
        self.kept.get_mut().clear();
        let mut rows = Rows::with_capacity(self.dirty.len(), self.table.usual_row_bytes());
        let mut forgotten = Vec::new();
        for position in self.dirty.drain(..) {
            let entry = &mut self.table.entries[position as usize];
            if entry.flags & OCCUPIED != 0 && entry.flags & DIRTY != 0 {
                rows.push(entry.shard, entry.row.key(), entry.row.stored())?;
                entry.flags &= !OCCUPIED;
                forgotten.push(key_hash(entry.row.key()));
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
        let is_removed = |position: &u32| self.table.entries[*position as usize].row.stored().is_empty();
        self.removed = self.positions_with(DIRTY | STORED, STORED).filter(is_removed).collect();
        self.note_evicted(&forgotten, table_bytes);
        self.note_spill();
        Ok(())
    }

    /// Records a spill: until the next freeze is written, keys of this partition that are not in memory cannot be
    /// looked up.
    pub(crate) fn note_spill(&mut self) {
        let shared = &self.operator.shared;
        shared.give_up_undo();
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
