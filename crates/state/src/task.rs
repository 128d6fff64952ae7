//! A partition of any type, and the course of its task: the keys that it looks up, its reads from the database, and its end.
//!
//! A task leaves the values of the table alone. It encodes its changes into a list, which its commit applies and its rollback drops.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use crate::changes::{Staged, push_row};
use crate::error::{Error, Result};
use crate::evicted::Evicted;
use crate::hash;
use crate::kept::{Kept, LARGE_BYTES};
use crate::notable::{Measure, Notable};
use crate::prefetch::AHEAD;
use crate::release::Released;
use crate::rows::{Rows, StoredForm};
use crate::shared::OperatorShared;
use crate::slot::{KeyBlock, Slot};
use crate::table::{DIRTY, OCCUPIED, REFERENCED, STORED, Table, is_same};
use crate::view::Collected;

/// The decoded value has changed, and is not encoded yet.
pub(crate) const EDITED: u8 = 1;
/// The list of changes has a value for the key.
pub(crate) const LISTED: u8 = 2;
/// The key was taken from stored state, and not from a record.
pub(crate) const RECALLED: u8 = 4;
/// The value has not been read from the database yet.
pub(crate) const MISSED: u8 = 8;

/// What a [`Slot`] stands for.
#[derive(Clone, Copy)]
pub(crate) struct Use {
    /// The position of the key in the table, or `u32::MAX` if the slot is free.
    pub(crate) entry: u32,
    pub(crate) flags: u8,
    /// Where the list of changes has its stored value, which is empty for a removal.
    start: usize,
    end: usize,
}

impl Use {
    #[inline]
    pub(crate) fn of(entry: u32, flags: u8) -> Self {
        Use { entry, flags, start: 0, end: 0 }
    }
}

/// A [`Partition`](crate::Partition) without the values that its task has decoded.
pub(crate) struct Core {
    pub(crate) operator: Arc<OperatorShared>,
    pub(crate) form: StoredForm,
    pub(crate) index: usize,
    pub(crate) table: Table,
    /// A task takes from it while it only reads.
    pub(crate) kept: Mutex<Kept>,
    /// The keys of the partition that the table lacks.
    pub(crate) evicted: Evicted,
    /// By slot.
    pub(crate) uses: Vec<Use>,
    /// Is added to the slots that entries note, so that those of earlier tasks are mostly out of range without a look at `uses`.
    first_slot: u32,
    /// The lengths of `uses` and `changes` after the last task that changed something. The next one reserves as much.
    pub(crate) usual: (usize, usize),
    /// The list of changes: the stored values that the task has made.
    pub(crate) changes: Vec<u8>,
    /// Slots whose values have not been read yet.
    pub(crate) misses: Vec<u32>,
    /// Slots whose entries the task has created.
    pub(crate) fresh: Vec<u32>,
    /// Entries changed since the last freeze. May contain duplicates, and entries that are clean again.
    pub(crate) dirty: Vec<u32>,
    /// Number of keys that the task has looked for in the database.
    task_reads: usize,
    /// Entries without a value whose removal has been frozen.
    pub(crate) removed: Vec<u32>,
    /// Spilled files of finished tasks, and of the current one.
    pub(crate) spills: Vec<PathBuf>,
    pub(crate) task_spills: Vec<PathBuf>,
    /// The freeze that includes the latest spill. Until it is written, keys that are not in memory cannot be looked up.
    pub(crate) spilled_until: u64,
    /// Number of keys that the task has removed without keeping them in memory.
    pub(crate) task_removed: i64,
    /// Changes for the operator's view, if it has one.
    pub(crate) served: Option<Collected>,
    pub(crate) staged: Staged,
    pub(crate) released: Released,
    pub(crate) notable: Notable,
    pub(crate) remembered: Option<u64>,
    /// Bytes last reported to the meter.
    reported: u64,
}

impl Drop for Core {
    fn drop(&mut self) {
        self.operator.shared.meter.report(&mut self.reported, 0);
    }
}

impl Core {
    pub(crate) fn new(operator: Arc<OperatorShared>, index: usize, is_served: bool) -> Self {
        let is_empty = operator.keys.load(Ordering::Relaxed) == 0;
        Core {
            form: operator.form(),
            operator,
            index,
            table: Table::default(),
            kept: Mutex::default(),
            evicted: if is_empty { Evicted::Nothing } else { Evicted::Unknown },
            uses: Vec::new(),
            first_slot: 0,
            usual: (0, 0),
            changes: Vec::new(),
            misses: Vec::new(),
            fresh: Vec::new(),
            dirty: Vec::new(),
            task_reads: 0,
            removed: Vec::new(),
            spills: Vec::new(),
            task_spills: Vec::new(),
            spilled_until: 0,
            task_removed: 0,
            served: is_served.then(Collected::default),
            staged: Staged::default(),
            released: Released::default(),
            notable: Notable::default(),
            remembered: None,
            reported: 0,
        }
    }

    pub(crate) fn slot(&mut self, hash: u64, key: &[u8]) -> Slot {
        match self.table.find(hash, key) {
            Some(entry) => self.use_entry(entry),
            None => self.make_slot(hash, key),
        }
    }

    pub(crate) fn slots(&mut self, block: &mut KeyBlock, slots: &mut Vec<Slot>) {
        let keys = &block.keys[..std::mem::take(&mut block.len)];
        self.table.candidates(keys, &mut block.found);
        self.evicted.prefetch(keys.iter().zip(&block.found).filter(|(_, found)| found.is_none()).map(|(key, _)| key.0));
        slots.extend(keys.iter().zip(&block.found).map(|((hash, key), found)| match *found {
            Some(entry) if is_same(self.table.entries[entry as usize].row.key(), key.as_bytes()) => {
                self.use_entry(entry)
            }
            // An earlier key of this block may have created the entry.
            _ => self.slot(*hash, key.as_bytes()),
        }));
    }

    /// Returns the slot of an entry, if this task has given it one.
    #[inline]
    pub(crate) fn slot_at(&self, entry: u32) -> Option<Slot> {
        let slot = self.table.entries[entry as usize].slot.wrapping_sub(self.first_slot);
        self.uses.get(slot as usize).is_some_and(|used| used.entry == entry).then_some(Slot(slot))
    }

    #[inline]
    pub(crate) fn use_entry(&mut self, position: u32) -> Slot {
        self.slot_at(position).unwrap_or_else(|| {
            let (entry, slot) = (&mut self.table.entries[position as usize], self.uses.len() as u32);
            (entry.slot, entry.flags) = (slot.wrapping_add(self.first_slot), entry.flags | REFERENCED);
            self.uses.push(Use::of(position, 0));
            Slot(slot)
        })
    }

    fn make_slot(&mut self, hash: u64, key: &[u8]) -> Slot {
        let shard = hash::shard_of(hash, self.operator.shared.options.shards);
        let is_miss = self.evicted.may_contain(hash) && !self.released.has_removed(key);
        let entry = self.table.insert(hash, (key, &[]), shard, REFERENCED);
        let used = Use::of(entry, if is_miss { MISSED } else { 0 });
        let slot = self.released.slots.pop().unwrap_or(self.uses.len() as u32);
        match self.uses.get_mut(slot as usize) {
            Some(free) => *free = used,
            None => self.uses.push(used),
        }
        self.table.entries[entry as usize].slot = slot.wrapping_add(self.first_slot);
        self.fresh.push(slot);
        self.misses.extend(is_miss.then_some(slot));
        Slot(slot)
    }

    #[inline]
    pub(crate) fn key(&self, slot: Slot) -> &[u8] {
        self.table.entries[self.uses[slot.index()].entry as usize].row.key()
    }

    /// Returns the stored value of a slot as the task has last encoded it, and its entry if the table has that value.
    #[inline]
    pub(crate) fn stored(&self, slot: Slot) -> (&[u8], Option<u32>) {
        let Use { entry, flags, start, end } = self.uses[slot.index()];
        assert!(flags & MISSED == 0, "load_misses comes before the use of a value");
        match flags & LISTED {
            0 => (self.table.entries[entry as usize].row.stored(), Some(entry)),
            _ => (&self.changes[start..end], None),
        }
    }

    /// Makes the list of changes from `start` on the stored value of a slot.
    #[inline]
    pub(crate) fn list(&mut self, slot: Slot, start: usize) {
        let used = &mut self.uses[slot.index()];
        assert!(used.flags & MISSED == 0, "load_misses comes before a change");
        *used = Use { flags: used.flags & !EDITED | LISTED, start, end: self.changes.len(), ..*used };
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.check_spills().and(self.operator.shared.check_poison()).is_ok()
    }

    /// `check` gets each value that is found. One that it refuses does not stay in memory.
    pub(crate) fn load_misses(&mut self, check: &mut dyn FnMut(Slot, &[u8]) -> Result<()>) -> Result<()> {
        self.operator.shared.check_poison()?;
        self.check_spills()?;
        let mut wanted = Rows::with_capacity(self.misses.len(), 24);
        for &slot in &self.misses {
            let entry = &self.table.entries[self.uses[slot as usize].entry as usize];
            wanted.push(entry.shard, entry.row.key(), &[])?;
        }
        self.task_reads += wanted.len();
        let (keys, slots): (Vec<&[u8]>, Vec<u32>) =
            wanted.order().map(|miss| (wanted.key_of(miss), self.misses[miss])).unzip();
        let (operator, mut found) = (&*self.operator, 0);
        operator.shared.database.get_sorted(&operator.name, operator.layout(), &keys, |position, stored| {
            let used = &mut self.uses[slots[position] as usize];
            if let Some(stored) = stored {
                check(Slot(slots[position]), stored).map_err(|error| operator.unreadable(error))?;
                self.table.set_stored(used.entry, stored);
                self.table.entries[used.entry as usize].flags |= STORED;
                found += 1;
            }
            used.flags &= !MISSED;
            Ok(())
        })?;
        tracing::trace!(operator = operator.name, partition = self.index, misses = keys.len(), found, "loaded");
        self.misses.clear();
        self.report();
        Ok(())
    }

    /// Makes sure that the new keys can be read again, and notes their types.
    fn check_keys(&self) -> Result<()> {
        let keys = &self.operator.key_codec;
        for slot in self.fresh.iter().take_while(|_| !keys.is_bincode()) {
            keys.check_encoded(self.key(Slot(*slot))).map_err(|error| error.context(self.operator.named()))?;
        }
        let of_records = self.fresh.iter().filter(|slot| self.uses[**slot as usize].flags & RECALLED == 0);
        self.operator.watch_keys(of_records.map(|slot| self.key(Slot(*slot))));
        Ok(())
    }

    /// Applies the list of changes to the table, and passes it on. [`end_commit`](Self::end_commit) must follow.
    pub(crate) fn apply_changes(&mut self) -> Result<()> {
        self.operator.shared.check_poison()?;
        self.check_keys()?;
        self.write_released()?;
        let passed = self.pass_on_staged();
        self.operator.shared.guard(passed)?;
        let (mut changed, mut added, is_wanted) = (0, 0, self.are_rows_wanted());
        let mut replaced = self.operator.shared.notes_undo().then(Vec::new);
        if !self.changes.is_empty() {
            self.usual = (self.uses.len(), self.changes.len());
            self.staged.reserve(if is_wanted { self.changes.len() + 24 * self.uses.len() } else { 0 });
        }
        for slot in 0..self.uses.len() {
            let listed = |ahead: usize| self.uses.get(slot + ahead).filter(|later| later.flags & LISTED != 0);
            listed(2 * AHEAD).into_iter().for_each(|later| self.table.prefetch(later.entry));
            listed(AHEAD).into_iter().for_each(|later| self.table.prefetch_row(later.entry));
            let Some(&Use { entry: position, start, end, .. }) = listed(0) else { continue };
            let (entry, new) = (&mut self.table.entries[position as usize], &self.changes[start..end]);
            let (key, old) = entry.row.parts();
            if is_same(new, old) {
                continue;
            }
            (changed, added) = (changed + 1, added + i64::from(old.is_empty()) - i64::from(new.is_empty()));
            if is_wanted {
                self.staged.push(entry.shard, key, new);
            }
            if let Some(replaced) = &mut replaced {
                push_row(replaced, entry.shard, key, old);
            }
            if !self.operator.flat {
                self.notable.note(Measure::Bytes, key, new.len() as u64);
            }
            if old.len() >= LARGE_BYTES {
                self.kept.get_mut().forget(position);
            }
            if new.is_empty() && entry.flags & STORED == 0 {
                self.table.remove(position);
            } else {
                self.dirty.extend((entry.flags & DIRTY == 0).then_some(position));
                entry.flags |= DIRTY;
                self.table.set_stored(position, new);
            }
            if self.staged.is_full() {
                self.pass_on_staged()?;
            }
        }
        self.pass_on_staged()?;
        replaced.into_iter().filter(|_| changed > 0).for_each(|rows| self.note_replaced(rows));
        self.task_spills.append(&mut self.released.files);
        self.remembered.take_if(|_| changed > 0 || !self.task_spills.is_empty());
        self.operator.shared.count_keys(changed, self.task_reads, self.fresh.len().saturating_sub(self.task_reads));
        self.operator.keys.fetch_add(added - self.task_removed, Ordering::Relaxed);
        if !self.task_spills.is_empty() {
            self.spills.append(&mut self.task_spills);
            self.note_spill();
        }
        Ok(())
    }

    pub(crate) fn end_commit(&mut self) -> Result<()> {
        self.end_task();
        if self.operator.shared.is_over() { self.free_memory() } else { Ok(()) }
    }

    /// Ends the task, and drops the changes that it has not applied.
    pub(crate) fn end_task(&mut self) {
        for file in self.task_spills.drain(..).chain(self.released.files.drain(..)) {
            // A leftover file is deleted with the live directory.
            let _ = std::fs::remove_file(file);
        }
        for slot in self.fresh.drain(..) {
            let position = self.uses[slot as usize].entry;
            if self.table.entries[position as usize].flags & (OCCUPIED | STORED | DIRTY) == OCCUPIED {
                self.table.remove(position);
            }
        }
        self.kept.get_mut().lent.clear();
        self.first_slot = self.first_slot.wrapping_add(self.uses.len() as u32);
        (self.uses, self.changes, self.misses, self.fresh, self.staged, self.released) = Default::default();
        (self.task_removed, self.task_reads) = (0, 0);
        self.report();
    }

    /// Fails while changes of this partition are spilled outside the database.
    pub(crate) fn check_spills(&self) -> Result<()> {
        let written = self.operator.shared.written.load(Ordering::Acquire);
        if self.spilled_until <= written && self.task_spills.is_empty() {
            return Ok(());
        }
        Err(Error::misuse(format!(
            "operator `{}` has spilled changes of partition {} to disk: freeze the batch and write it behind before the next one",
            self.operator.name, self.index
        )))
    }

    pub(crate) fn bytes(&self) -> u64 {
        let lists = self.misses.capacity() + self.fresh.capacity() + self.dirty.capacity() + self.removed.capacity();
        (self.table.bytes()
            + self.kept.lock().bytes()
            + self.evicted.bytes()
            + lists * size_of::<u32>()
            + self.uses.capacity() * size_of::<Use>()
            + self.changes.capacity()
            + self.served.as_ref().map_or(0, Collected::bytes)) as u64
    }

    /// Reports the partition's memory usage to the meter.
    pub(crate) fn report(&mut self) {
        let bytes = self.bytes();
        self.operator.shared.meter.report(&mut self.reported, bytes);
    }
}
