//! One partition of an operator's state, as used by a task: slots, misses and an undo log. Single-threaded, and the hot
//! path of the engine.
//!
//! A task looks up keys with [`slot`](Partition::slot), reads missing values with
//! [`load_misses`](Partition::load_misses), changes values, and ends with [`commit_task`](Partition::commit_task) or
//! [`rollback_task`](Partition::rollback_task). Slots are valid until then. Dropping the guard without either rolls
//! back.

use crate::StateValue;
use crate::error::{Error, Result};
use crate::evicted::Evicted;
use crate::hash;
use crate::key::KeyBytes;
use crate::memory::heap_estimate;
use crate::notable::{Measure, Notable};
use crate::prefetch::AHEAD;
use crate::release::Released;
use crate::rows::{Rows, StoredForm};
use crate::shared::OperatorShared;
use crate::slot::{KeyBlock, Slot};
use crate::table::{CHANGED, DIRTY, DIRTY_FIRST, OCCUPIED, REFERENCED, STORED, Table, UNLOADED};
use crate::undo::{Before, Undo};
use crate::unsaved::Unsaved;
use crate::view::Collected;
use crate::visit::Progress;
use millpond_connector::codec;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// One partition of an operator's keyed state, returned by [`Operator::partition`](crate::Operator::partition).
pub struct Partition<V> {
    pub(crate) operator: Arc<OperatorShared>,
    pub(crate) form: StoredForm<V>,
    pub(crate) index: usize,
    pub(crate) table: Table<V>,
    /// The keys of the partition that the table lacks.
    pub(crate) evicted: Evicted,
    /// Slots whose values have not been read yet.
    misses: Vec<u32>,
    /// Slots created by the current task.
    pub(crate) fresh: Vec<u32>,
    pub(crate) undo: Vec<Undo<V>>,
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
    pub(crate) served: Option<Collected<V>>,
    pub(crate) released: Released,
    pub(crate) notable: Notable,
    remembered: Option<u64>,
    task_open: bool,
    /// Bytes last reported to the meter.
    reported: u64,
}

impl<V: StateValue> Partition<V> {
    pub(crate) fn new(operator: Arc<OperatorShared>, index: usize, is_empty: bool, is_served: bool) -> Self {
        Partition {
            form: StoredForm::new(operator.schema.version),
            operator,
            index,
            table: Table::new(),
            evicted: if is_empty { Evicted::Nothing } else { Evicted::Unknown },
            misses: Vec::new(),
            fresh: Vec::new(),
            undo: Vec::new(),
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
            released: Released::default(),
            notable: Notable::default(),
            remembered: None,
            task_open: false,
            reported: 0,
        }
    }

    /// Returns the slot of a key, creating it if necessary. `hash` is the [`hash::key_hash`] of the encoded `key`.
    ///
    /// A key that may be in the database and is not in memory becomes a miss. Call [`load_misses`](Self::load_misses) before using its value.
    #[inline]
    pub fn slot(&mut self, hash: u64, key: &[u8]) -> Slot {
        match self.table.find(hash, key) {
            Some(slot) => {
                self.table.entries[slot as usize].flags |= REFERENCED;
                Slot(slot)
            }
            None => self.make_slot(hash, KeyBytes::new(key)),
        }
    }

    /// Like [`slot`](Self::slot) for each key of a block: appends the slots to `slots` in order, and empties the block.
    /// Several times faster than individual calls if the table is larger than the CPU cache.
    pub fn slots(&mut self, block: &mut KeyBlock, slots: &mut Vec<Slot>) {
        let keys = &mut block.keys[..std::mem::take(&mut block.len)];
        self.table.find_all(keys, &mut block.found);
        self.evicted.prefetch(keys.iter().zip(&block.found).filter(|(_, found)| found.is_none()).map(|(key, _)| key.0));
        for ((hash, key), found) in keys.iter_mut().zip(&block.found) {
            // An earlier key of this block may have created the slot.
            let found = found.or_else(|| self.table.find(*hash, key.as_bytes()));
            slots.push(match found {
                Some(slot) => {
                    self.table.entries[slot as usize].flags |= REFERENCED;
                    Slot(slot)
                }
                None => self.make_slot(*hash, std::mem::take(key)),
            });
        }
    }

    #[cold]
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

    #[inline]
    pub(crate) fn open_task(&mut self) {
        if !self.task_open {
            self.task_open = true;
            self.dirty_before_task = self.dirty.len();
        }
    }

    /// Reads the values of all misses with one sorted multi-get. Cheap if there are none.
    ///
    /// # Errors
    /// A failed or corrupt read. [`Misuse`](crate::ErrorKind::Misuse) while changes of this partition are spilled
    /// outside the database (see the protocol in the crate docs).
    pub fn load_misses(&mut self) -> Result<()> {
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
                    let value =
                        self.form.decode(stored).map_err(|error| operator.unreadable(entry.key.as_bytes(), error))?;
                    if !operator.flat {
                        entry.heap_bytes = heap_estimate(&value);
                        table.value_heap_bytes += entry.heap_bytes as usize;
                    }
                    entry.value = Some(value);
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

    /// Returns whether there are misses that have not been loaded.
    #[inline]
    pub fn has_misses(&self) -> bool {
        !self.misses.is_empty()
    }

    /// Returns the value of a key; `None` if it has none.
    ///
    /// # Panics
    /// If the slot is a miss that has not been loaded.
    #[inline]
    pub fn get(&self, slot: Slot) -> Option<&V> {
        let entry = &self.table.entries[slot.index()];
        assert!(entry.flags & UNLOADED == 0, "load_misses comes before get");
        entry.value.as_ref()
    }

    /// Returns the value of a key for modification. Setting it to `None` removes the key.
    ///
    /// Marks the key as changed even if the value stays the same. The previous value is kept until the task ends.
    ///
    /// # Panics
    /// If the slot is a miss that has not been loaded.
    #[inline]
    pub fn get_mut(&mut self, slot: Slot) -> &mut Option<V> {
        let flags = self.table.entries[slot.index()].flags;
        if flags & (CHANGED | UNLOADED) != CHANGED {
            self.begin_change(slot, |before| before.clone());
        }
        &mut self.table.entries[slot.index()].value
    }

    /// Takes the value. Put it back with [`put`](Self::put); otherwise the key is removed.
    #[inline]
    pub fn take(&mut self, slot: Slot) -> Option<V> {
        self.get_mut(slot).take()
    }

    /// Sets the value. `None` removes the key.
    #[inline]
    pub fn put(&mut self, slot: Slot, value: Option<V>) {
        if !self.is_changed(slot) {
            self.begin_change(slot, Option::take);
        }
        self.table.entries[slot.index()].value = value;
    }

    /// Returns whether this task has changed a key. Further changes then copy nothing.
    #[inline]
    pub fn is_changed(&self, slot: Slot) -> bool {
        self.table.entries[slot.index()].flags & CHANGED != 0
    }

    /// Returns whether the partition is known to have no keys. After a restart, only a visit finds that out.
    pub fn is_known_empty(&self) -> bool {
        self.table.len() == 0 && matches!(self.evicted, Evicted::Nothing)
    }

    /// Returns whether all keys can be looked up, which is not the case while changes are spilled outside the database.
    pub fn is_readable(&self) -> bool {
        self.check_spills().and(self.operator.shared.check_poison()).is_ok()
    }

    /// Returns the place for a number that follows from the committed keys. It is emptied when a task commits a change.
    ///
    /// ```
    /// # fn f(state: &mut millpond_state::Partition<u64>, slot: millpond_state::Slot) {
    /// if state.is_readable() && !state.is_known_empty() && !state.is_changed(slot) {
    ///     *state.remembered() = state.get(slot).copied();
    /// }
    /// # }
    /// ```
    pub fn remembered(&mut self) -> &mut Option<u64> {
        &mut self.remembered
    }

    /// Returns the encoded key of a slot.
    #[inline]
    pub fn key(&self, slot: Slot) -> &[u8] {
        self.table.entries[slot.index()].key.as_bytes()
    }

    /// Ends the task and keeps its changes.
    ///
    /// If all tables together exceed the memory limit, frees memory: evicts unchanged keys, and spills changes beyond
    /// this partition's share to a sorted file outside the database.
    ///
    /// # Errors
    /// [`Codec`](crate::ErrorKind::Codec) if a changed value would not come back as it is; the task is then still open.
    /// A failed write of that file, after which the store is unusable. [`Poisoned`](crate::ErrorKind::Poisoned) if the
    /// store was unusable before.
    pub fn commit_task(&mut self) -> Result<()> {
        self.operator.shared.check_poison()?;
        self.check_changes(self.undo.iter().map(|change| change.slot))?;
        self.write_released()?;
        self.task_spills.append(&mut self.released.files);
        self.remembered.take_if(|_| !self.undo.is_empty() || !self.task_spills.is_empty());
        let (mut keys, mut fits) = (-self.task_removed, Ok(()));
        self.task_changes = self.undo.len();
        let new_keys = self.fresh.len().saturating_sub(self.task_reads);
        self.operator.shared.count_keys(self.task_changes, self.task_reads, new_keys);
        let undo = std::mem::take(&mut self.undo);
        let mut served = self.served.as_mut().map(|served| (served, self.operator.shared.collected_limit_bytes()));
        for (number, change) in undo.iter().enumerate() {
            undo.get(number + AHEAD).into_iter().for_each(|later| self.table.prefetch(later.slot));
            let entry = &mut self.table.entries[change.slot as usize];
            entry.flags &= !CHANGED;
            let before = !matches!(change.before, Before::Value(None));
            match &entry.value {
                Some(value) => {
                    keys += i64::from(!before);
                    if !self.operator.flat {
                        let bytes = heap_estimate(value);
                        self.table.value_heap_bytes += bytes as usize;
                        self.table.value_heap_bytes -= entry.heap_bytes as usize;
                        entry.heap_bytes = bytes;
                        if bytes as usize > codec::VALUE_LIMIT_BYTES / 8 && fits.is_ok() {
                            fits = self.form.encode(value, &mut Vec::new());
                        }
                    }
                }
                None => {
                    keys -= i64::from(before);
                    self.table.value_heap_bytes -= entry.heap_bytes as usize;
                    entry.heap_bytes = 0;
                }
            }
            if !self.operator.flat {
                self.notable.note(Measure::Bytes, &entry.key, entry.heap_bytes.into());
            }
            if let Some((served, limit_bytes)) = &mut served {
                served.push(&entry.key, entry.value.as_ref(), entry.heap_bytes, *limit_bytes);
            }
            if entry.value.is_none() && entry.flags & STORED == 0 {
                self.table.remove(change.slot);
            }
        }
        self.undo = undo;
        if let Some((served, _)) = served {
            served.end_task(true);
        }
        self.operator.keys.fetch_add(keys, Ordering::Relaxed);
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
        self.undo.clear();
        self.undo_bytes.clear();
        self.visiting = Progress::default();
        self.released = Released::default();
        (self.task_removed, self.task_reads) = (0, 0);
        self.task_open = false;
        self.report();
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
            + self.undo.capacity() * size_of::<Undo<V>>()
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
            self.undo = Vec::new();
            self.undo_bytes = Vec::new();
            self.dirty.shrink_to_fit();
            self.removed.shrink_to_fit();
        }
    }
}

impl<V> Drop for Partition<V> {
    fn drop(&mut self) {
        self.operator.shared.meter.report(&mut self.reported, 0);
    }
}

/// Returns the key as stored in the database, with its shard as prefix.
pub(crate) fn full_key(shard: u16, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(crate::rows::SHARD_BYTES + key.len());
    full.extend_from_slice(&shard.to_be_bytes());
    full.extend_from_slice(key);
    full
}
