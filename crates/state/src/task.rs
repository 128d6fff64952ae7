//! The course of a task in a partition of any type: its new keys, its reads from the database, and its end.

use crate::changes::Staged;
use crate::error::{Error, Result};
use crate::evicted::Evicted;
use crate::hash;
use crate::key::KeyBytes;
use crate::notable::{Measure, Notable};
use crate::release::Released;
use crate::rows::{Rows, StoredForm};
use crate::shared::OperatorShared;
use crate::slot::Slot;
use crate::table::{DIRTY, DIRTY_FIRST, Entries, OCCUPIED, REFERENCED, STORED, Table, UNLOADED};
use crate::unsaved::Unsaved;
use crate::values::Values;
use crate::view::Collected;
use crate::visit::Progress;
use millpond_connector::codec;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A [`Partition`](crate::Partition). Its table comes last, so that a reference can leave out the type of the values.
pub(crate) struct Core<S: ?Sized = dyn Values> {
    pub(crate) operator: Arc<OperatorShared>,
    pub(crate) form: StoredForm,
    pub(crate) index: usize,
    /// The keys of the partition that the table lacks.
    pub(crate) evicted: Evicted,
    /// Slots whose values have not been read yet.
    pub(crate) misses: Vec<u32>,
    /// Slots created by the current task.
    pub(crate) fresh: Vec<u32>,
    pub(crate) undo_bytes: Vec<u8>,
    /// Slots changed since the last freeze. May contain duplicates, and slots that are clean again.
    pub(crate) dirty: Vec<u32>,
    /// The one of the flags in `DIRTY` that marks them. Entries with the other one are frozen, but not encoded yet.
    pub(crate) dirty_flag: u8,
    pub(crate) dirty_before_task: usize,
    /// Number of changes made by the last finished task.
    pub(crate) task_changes: usize,
    /// Number of keys that the current task has looked for in the database.
    task_reads: usize,
    /// Frozen changes that are not saved yet, oldest first. Only the newest can have some that are not encoded.
    pub(crate) unsaved: Vec<Unsaved>,
    /// Slots without a value whose removal has been frozen.
    pub(crate) removed: Vec<u32>,
    /// Spilled files of finished tasks, and of the current one.
    pub(crate) spills: Vec<PathBuf>,
    pub(crate) task_spills: Vec<PathBuf>,
    /// The freeze that includes the latest spill. Until it is written, keys that are not in memory cannot be looked up.
    pub(crate) spilled_until: u64,
    pub(crate) visiting: Progress,
    /// Number of keys that the current task removed without loading them.
    pub(crate) task_removed: i64,
    /// Changes for the operator's view, if it has one.
    pub(crate) served: Option<Collected>,
    pub(crate) staged: Staged,
    pub(crate) released: Released,
    pub(crate) notable: Notable,
    pub(crate) remembered: Option<u64>,
    task_open: bool,
    /// Bytes last reported to the meter.
    pub(crate) reported: u64,
    pub(crate) table: Table<S>,
}

impl<V> Core<Entries<V>> {
    pub(crate) fn new(operator: Arc<OperatorShared>, index: usize, is_served: bool) -> Self {
        let is_empty = operator.keys.load(Ordering::Relaxed) == 0;
        Core {
            form: operator.form(),
            operator,
            index,
            table: Table::new(),
            evicted: if is_empty { Evicted::Nothing } else { Evicted::Unknown },
            misses: Vec::new(),
            fresh: Vec::new(),
            undo_bytes: Vec::new(),
            dirty: Vec::new(),
            dirty_flag: DIRTY_FIRST,
            dirty_before_task: 0,
            task_changes: 0,
            task_reads: 0,
            unsaved: Vec::new(),
            removed: Vec::new(),
            spills: Vec::new(),
            task_spills: Vec::new(),
            spilled_until: 0,
            visiting: Progress::default(),
            task_removed: 0,
            served: is_served.then(Collected::default),
            staged: Staged::default(),
            released: Released::default(),
            notable: Notable::default(),
            remembered: None,
            task_open: false,
            reported: 0,
        }
    }
}

impl<S: ?Sized> Core<S> {
    #[inline]
    pub(crate) fn open_task(&mut self) {
        if !self.task_open {
            self.task_open = true;
            self.dirty_before_task = self.dirty.len();
        }
    }
}

impl Core {
    pub(crate) fn slot(&mut self, hash: u64, key: &[u8]) -> Slot {
        self.find(hash, key).unwrap_or_else(|| self.make_slot(hash, KeyBytes::new(key)))
    }

    /// Like `slot`, and takes the key if it is new.
    pub(crate) fn slot_of(&mut self, hash: u64, key: &mut KeyBytes) -> Slot {
        self.find(hash, key.as_bytes()).unwrap_or_else(|| self.make_slot(hash, std::mem::take(key)))
    }

    #[inline]
    fn find(&mut self, hash: u64, key: &[u8]) -> Option<Slot> {
        self.table.find(hash, key).inspect(|slot| self.table.entries[*slot as usize].flags |= REFERENCED).map(Slot)
    }

    pub(crate) fn prefetch_missing(&self, keys: &[(u64, KeyBytes)], found: &[Option<u32>]) {
        self.evicted.prefetch(keys.iter().zip(found).filter(|(_, found)| found.is_none()).map(|(key, _)| key.0));
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.check_spills().and(self.operator.shared.check_poison()).is_ok()
    }

    fn make_slot(&mut self, hash: u64, key: KeyBytes) -> Slot {
        self.open_task();
        let shard = hash::shard_of(hash, self.operator.shared.options.shards);
        let is_miss = self.evicted.may_contain(hash) && !self.released.has_removed(key.as_bytes());
        let slot = self.table.insert(hash, key, shard, REFERENCED | if is_miss { UNLOADED } else { 0 });
        self.fresh.push(slot);
        if is_miss {
            self.misses.push(slot);
        }
        Slot(slot)
    }

    pub(crate) fn load_misses(&mut self) -> Result<()> {
        if self.misses.is_empty() {
            return Ok(());
        }
        self.operator.shared.check_poison()?;
        self.check_spills()?;
        let table = &mut self.table;
        let mut wanted = Rows::with_capacity(self.misses.len());
        for &slot in &self.misses {
            let entry = &table.entries[slot as usize];
            wanted.push(entry.shard, entry.key.as_bytes(), None, &self.form)?;
        }
        self.task_reads += wanted.len();
        let (keys, slots): (Vec<&[u8]>, Vec<u32>) =
            wanted.order().map(|miss| (wanted.key_of(miss), self.misses[miss])).unzip();
        let operator = &*self.operator;
        let mut found = 0;
        let outcome =
            operator.shared.database.get_sorted(&operator.name, operator.layout(), &keys, |position, stored| {
                let entry = &mut table.entries[slots[position] as usize];
                if let Some(stored) = stored {
                    self.form.decode(stored, &mut entry.value).map_err(|error| operator.unreadable(error))?;
                    entry.heap_bytes = operator.heap_bytes(&entry.value);
                    table.value_heap_bytes += entry.heap_bytes as usize;
                    entry.flags |= STORED;
                    found += 1;
                }
                entry.flags &= !UNLOADED;
                Ok(())
            });
        outcome?;
        tracing::trace!(operator = operator.name, partition = self.index, misses = keys.len(), found, "loaded");
        self.misses.clear();
        self.report();
        Ok(())
    }

    pub(crate) fn commit_task(&mut self) -> Result<()> {
        self.operator.shared.check_poison()?;
        self.check_changes()?;
        self.stage_changes()?;
        self.write_released()?;
        let logged = self.log_staged();
        self.operator.shared.guard(logged)?;
        self.task_spills.append(&mut self.released.files);
        self.task_changes = self.table.entries.changes();
        self.remembered.take_if(|_| self.task_changes > 0 || !self.task_spills.is_empty());
        let new_keys = self.fresh.len().saturating_sub(self.task_reads);
        self.operator.shared.count_keys(self.task_changes, self.task_reads, new_keys);
        let (mut gone, mut fits) = (Vec::new(), Ok(()));
        let mut served = self.served.as_mut().map(|served| (served, self.operator.shared.collected_limit_bytes()));
        let added = self.table.entries.commit(!self.operator.flat || served.is_some(), &mut |slot, entry| {
            if !self.operator.flat {
                let bytes = entry.value.heap_bytes();
                self.table.value_heap_bytes += bytes as usize;
                self.table.value_heap_bytes -= std::mem::replace(&mut entry.heap_bytes, bytes) as usize;
                if bytes as usize > codec::VALUE_LIMIT_BYTES / 8 && fits.is_ok() {
                    fits = self.form.encode(&entry.value, &mut Vec::new());
                }
                self.notable.note(Measure::Bytes, &entry.key, bytes.into());
            }
            if let Some((served, limit_bytes)) = &mut served {
                served.push(&entry.key, &entry.value, entry.heap_bytes, *limit_bytes);
            }
            if entry.flags & STORED == 0 && entry.value.is_none() {
                gone.push(slot);
            }
        });
        gone.into_iter().for_each(|slot| self.table.remove(slot));
        if let Some((served, _)) = served {
            served.end_task(true);
        }
        self.operator.keys.fetch_add(added - self.task_removed, Ordering::Relaxed);
        if !self.task_spills.is_empty() {
            self.spills.append(&mut self.task_spills);
            self.note_spill();
        }
        self.end_task();
        self.operator
            .shared
            .guard(fits.map_err(|error| error.context(format!("operator `{}`", self.operator.name))))?;
        if self.operator.shared.is_over() {
            self.free_memory()?;
        }
        Ok(())
    }

    pub(crate) fn end_task(&mut self) {
        self.misses.clear();
        for slot in std::mem::take(&mut self.fresh) {
            let entry = &self.table.entries[slot as usize];
            let unknown = entry.flags & UNLOADED != 0;
            let absent = entry.value.is_none() && entry.flags & STORED == 0;
            if entry.flags & OCCUPIED != 0 && (unknown || absent) {
                self.table.remove(slot);
            }
        }
        self.table.entries.clear_log(false);
        self.undo_bytes.clear();
        self.visiting = Progress::default();
        (self.staged, self.released) = Default::default();
        (self.task_removed, self.task_reads) = (0, 0);
        self.task_open = false;
        self.report();
    }

    /// Gives up the partition that a task has locked, and rolls back what it has not committed.
    pub(crate) fn leave(&mut self) {
        if self.task_open {
            self.rollback_task();
        }
        self.operator.shared.tasks.fetch_sub(1, Ordering::AcqRel);
    }

    /// Whether a task has created or changed slots and has not ended yet.
    pub(crate) fn task_open(&self) -> bool {
        self.task_open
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

    /// Frees the slots of removed keys, whose removals must have been written to the database.
    pub(crate) fn forget_removed(&mut self) {
        for slot in self.removed.drain(..) {
            let entry = &self.table.entries[slot as usize];
            if entry.flags & (OCCUPIED | DIRTY) == OCCUPIED && entry.value.is_none() {
                self.table.remove(slot);
            }
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        let lists = self.misses.capacity() + self.fresh.capacity() + self.dirty.capacity();
        (self.table.bytes()
            + self.evicted.bytes()
            + lists * size_of::<u32>()
            + self.table.entries.log_bytes()
            + self.undo_bytes.capacity()
            + self.removed.capacity() * size_of::<u32>()
            + self.unsaved.iter().map(Unsaved::memory_bytes).sum::<usize>()
            + self.served.as_ref().map_or(0, Collected::bytes)) as u64
    }

    /// Reports the partition's memory usage to the meter.
    pub(crate) fn report(&mut self) {
        let bytes = self.bytes();
        self.operator.shared.meter.report(&mut self.reported, bytes);
    }

    /// Frees the memory of unused work lists.
    pub(crate) fn shrink_lists(&mut self) {
        if !self.task_open {
            self.misses = Vec::new();
            self.fresh = Vec::new();
            self.table.entries.clear_log(true);
            self.undo_bytes = Vec::new();
            self.dirty.shrink_to_fit();
            self.removed.shrink_to_fit();
        }
    }
}
