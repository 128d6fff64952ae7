//! One partition of an operator's state, as used by a task. Single-threaded, and the hot path of the engine.
//!
//! A task looks up keys with [`slot`](Partition::slot), reads missing values with
//! [`load_misses`](Partition::load_misses), changes values, and ends with [`commit_task`](Partition::commit_task) or
//! [`rollback_task`](Partition::rollback_task). Slots are valid until then. A value is decoded at its first use in a task, and
//! encoded once if it has changed.

use std::cell::OnceCell;

use millpond_connector::codec::KeyCodec;
use millpond_connector::guard;

use crate::StateValue;
use crate::erased::Task;
use crate::error::{Error, Result};
use crate::evicted::Evicted;
use crate::kept::LARGE_BYTES;
use crate::place::other_type;
use crate::prefetch::{AHEAD, prefetch, prefetch_heap};
use crate::slot::{KeyBlock, Slot};
use crate::task::{Core, EDITED, LISTED, MISSED, RECALLED};

/// One partition of an operator's keyed state, locked for one task by [`Operator::partition`](crate::Operator::partition).
///
/// Dropping it without [`commit_task`](Partition::commit_task), for example because of a panic, rolls the task back. It
/// owns its part of the store, so a task can keep it until all its later steps have finished.
///
/// ```
/// use millpond_state::{KeyBytes, hash};
/// # use millpond_state::{OperatorSpec, StateStore, StoreOptions};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// # let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
/// # let store = StateStore::open(&live, None, options)?;
/// # let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// let key = KeyBytes::encode("apple")?;
/// let hash = hash::key_hash(key.as_bytes());
///
/// let mut partition = counts.partition(0);
/// let slot = partition.slot(hash, key.as_bytes());
/// partition.load_misses()?;
/// partition.put(slot, Some(1));
/// partition.commit_task()?;
///
/// // Slots are valid until the task ends, so the next task looks the key up again.
/// let slot = partition.slot(hash, key.as_bytes());
/// assert_eq!(partition.key(slot), key.as_bytes());
/// let count = partition.lend(slot);
/// partition.give_back(slot, count);
/// assert_eq!(partition.take(slot), Some(1));
/// partition.put_encoded(slot, Some(&2))?;
/// // This task fails.
/// partition.rollback_task();
/// let slot = partition.slot(hash, key.as_bytes());
/// assert_eq!(partition.get(slot), Some(&1));
/// # Ok::<(), millpond_state::Error>(())
/// ```
pub struct Partition<V: StateValue> {
    pub(crate) core: Task,
    /// By slot. A cell is empty while the value is only encoded.
    pub(crate) values: Vec<OnceCell<Option<V>>>,
}

impl Core {
    /// Decodes a stored value. `entry` is where the table has it.
    #[inline]
    pub(crate) fn decode<V: StateValue>(&self, (stored, entry): (&[u8], Option<u32>)) -> Option<V> {
        if stored.is_empty() {
            return None;
        }
        if let Some(kept) = entry.filter(|_| stored.len() >= LARGE_BYTES).and_then(|entry| self.take_kept(entry)) {
            let Ok(kept) = kept.downcast() else { other_type() };
            return Some(*kept);
        }
        match self.form.decode(stored) {
            Ok(value) => Some(value),
            Err(error) => self.fail_unreadable(error),
        }
    }

    fn take_kept(&self, entry: u32) -> Option<Box<dyn std::any::Any + Send>> {
        let mut kept = self.kept.lock();
        kept.lent.push(entry);
        kept.take(entry)
    }

    /// All values in memory have been checked, so only a type that reads the same bytes in different ways gets here.
    #[cold]
    fn fail_unreadable(&self, error: Error) -> ! {
        guard::fail(self.operator.unreadable(error).into())
    }

    /// Appends the stored form of a value to the list of changes, and returns where it starts.
    #[inline]
    fn encode<V: StateValue>(&mut self, value: Option<&V>) -> Result<usize> {
        let start = self.changes.len();
        if let Some(value) = value {
            self.form
                .encode(value, start == 0, &mut self.changes)
                .map_err(|error| error.context(self.operator.named()))?;
        }
        Ok(start)
    }

    /// Keeps the value of an entry decoded, if it is large and there is room.
    pub(crate) fn keep<V: StateValue>(&self, entry: u32, value: V) {
        if self.table.entries[entry as usize].row.stored().len() >= LARGE_BYTES && self.operator.shared.has_room() {
            self.kept.lock().put(entry, Box::new(value), self.operator.of.estimate);
        }
    }
}

impl<V: StateValue> Partition<V> {
    /// Gives each new slot a cell.
    #[inline]
    pub(crate) fn add_cells(&mut self) {
        self.values.resize_with(self.core.uses.len(), OnceCell::new);
    }

    /// Returns the slot of a key, creating it if necessary. `hash` is the [`key_hash`](crate::hash::key_hash) of the encoded `key`.
    ///
    /// A key that may be in the database and is not in memory becomes a miss. Call [`load_misses`](Self::load_misses) before using its value.
    #[inline]
    pub fn slot(&mut self, hash: u64, key: &[u8]) -> Slot {
        let slot = self.core.slot(hash, key);
        self.add_cells();
        slot
    }

    /// Like [`slot`](Self::slot) for each key of a block: appends the slots to `slots` in order, and empties the block.
    /// Several times faster than individual calls if the table is larger than the CPU cache.
    pub fn slots(&mut self, block: &mut KeyBlock, slots: &mut Vec<Slot>) {
        if self.values.is_empty() && block.len() >= KeyBlock::KEYS {
            // Lists that grow step by step would be copied again and again.
            let (uses, bytes) = self.core.usual;
            self.values.reserve(uses + uses / 8);
            self.core.uses.reserve(uses + uses / 8);
            self.core.changes.reserve(bytes + bytes / 8);
        }
        self.core.slots(block, slots);
        self.add_cells();
    }

    /// Prefetches the rows of a block of keys that will be looked up one by one, and empties the block.
    pub fn expect(&self, block: &mut KeyBlock) {
        self.core.table.candidates(&block.keys[..std::mem::take(&mut block.len)], &mut block.found);
    }

    /// Runs look-ups of keys that come from stored state, such as those of timers. They do not show which keys the program makes.
    pub fn recall<R>(&mut self, look_up: impl FnOnce(&mut Self) -> R) -> R {
        let known = self.core.fresh.len();
        let found = look_up(self);
        let Core { fresh, uses, .. } = &mut *self.core;
        fresh.iter().skip(known).for_each(|slot| uses[*slot as usize].flags |= RECALLED);
        found
    }

    /// Reads the values of all misses with one sorted multi-get. Cheap if there are none.
    ///
    /// # Errors
    /// A failed or corrupt read. [`Misuse`](crate::ErrorKind::Misuse) while changes of this partition are spilled
    /// outside the database (see the protocol in the crate docs).
    #[inline]
    pub fn load_misses(&mut self) -> Result<()> {
        if !self.has_misses() {
            return Ok(());
        }
        let (form, mut large) = (self.core.form, Vec::new());
        self.core.load_misses(&mut |slot, stored| {
            self.values[slot.index()] = Some(form.decode(stored)?).into();
            large.extend((stored.len() >= LARGE_BYTES).then_some(slot));
            Ok(())
        })?;
        let Core { kept, uses, .. } = &mut *self.core;
        kept.get_mut().lent.extend(large.iter().map(|slot| uses[slot.index()].entry));
        Ok(())
    }

    /// Returns whether there are misses that have not been loaded.
    #[inline]
    pub fn has_misses(&self) -> bool {
        !self.core.misses.is_empty()
    }

    /// Returns the value of a key; `None` if it has none.
    ///
    /// # Panics
    /// If the slot is a miss that has not been loaded. So do the other methods that use a value.
    #[inline]
    pub fn get(&self, slot: Slot) -> Option<&V> {
        let cell = &self.values[slot.index()];
        // `get_or_init` takes the first use for rare.
        if cell.get().is_none() {
            let _ = cell.set(self.core.decode(self.core.stored(slot)));
        }
        cell.get()?.as_ref()
    }

    #[inline]
    fn cell(&mut self, slot: Slot) -> &mut Option<V> {
        self.get(slot);
        self.values[slot.index()].get_mut().expect("the value is decoded")
    }

    /// Returns the value of a key for modification. Setting it to `None` removes the key.
    #[inline]
    pub fn get_mut(&mut self, slot: Slot) -> &mut Option<V> {
        self.core.uses[slot.index()].flags |= EDITED;
        self.cell(slot)
    }

    /// Takes the value. Put it back with [`put`](Self::put); otherwise the key is removed.
    #[inline]
    pub fn take(&mut self, slot: Slot) -> Option<V> {
        self.core.uses[slot.index()].flags |= EDITED;
        self.lend(slot)
    }

    /// Takes the value, which does not count as a change. [`give_back`](Self::give_back) or [`put`](Self::put) must follow.
    #[inline]
    pub fn lend(&mut self, slot: Slot) -> Option<V> {
        let decoded = std::mem::replace(&mut self.values[slot.index()], None.into()).into_inner();
        decoded.unwrap_or_else(|| self.core.decode(self.core.stored(slot)))
    }

    /// Returns a [lent](Self::lend) value that has not changed.
    #[inline]
    pub fn give_back(&mut self, slot: Slot, value: Option<V>) {
        self.values[slot.index()] = value.into();
    }

    /// Sets the value. `None` removes the key.
    #[inline]
    pub fn put(&mut self, slot: Slot, value: Option<V>) {
        let used = &mut self.core.uses[slot.index()];
        assert!(used.flags & MISSED == 0, "load_misses comes before a change");
        used.flags |= EDITED;
        self.values[slot.index()] = value.into();
    }

    /// Like [`put`](Self::put), for a value that the caller still needs. It is encoded at once, so use this for a key's last change.
    ///
    /// # Errors
    /// [`Codec`](crate::ErrorKind::Codec) if the value would not come back as it is.
    #[inline]
    pub fn put_encoded(&mut self, slot: Slot, value: Option<&V>) -> Result<()> {
        let start = self.core.encode(value)?;
        self.core.list(slot, start);
        self.values[slot.index()] = OnceCell::new();
        if self.core.changes.len() - start >= LARGE_BYTES {
            let entry = self.core.uses[slot.index()].entry;
            self.core.kept.get_mut().lent.push(entry);
            self.values[slot.index()] = value.cloned().into();
        }
        Ok(())
    }

    /// Prefetches the value of a slot some steps after `position`. Call it in each step of a loop over `slots`, so that the loop does not
    /// wait for memory.
    ///
    /// ```
    /// # fn f(partition: &mut millpond_state::Partition<u64>, slots: &[millpond_state::Slot]) {
    /// for (position, slot) in slots.iter().enumerate() {
    ///     partition.prefetch_after(slots, position);
    ///     *partition.get_mut(*slot).get_or_insert(0) += 1;
    /// }
    /// # }
    /// ```
    #[inline]
    pub fn prefetch_after(&self, slots: &[Slot], position: usize) {
        let used = |ahead: usize| self.core.uses.get(slots.get(position + ahead)?.index());
        used(2 * AHEAD).into_iter().for_each(prefetch);
        slots.get(position + AHEAD).and_then(|slot| self.values.get(slot.index())).into_iter().for_each(prefetch);
        used(AHEAD).into_iter().for_each(|used| self.core.table.prefetch(used.entry));
        used(AHEAD / 2).into_iter().for_each(|used| self.core.table.prefetch_row(used.entry));
    }

    /// Returns whether the partition is known to have no keys. After a restart, only a visit finds that out.
    pub fn is_known_empty(&self) -> bool {
        self.core.table.len() == 0 && matches!(self.core.evicted, Evicted::Nothing)
    }

    /// Returns whether all keys can be looked up, which is not the case while changes are spilled outside the database.
    pub fn is_readable(&self) -> bool {
        self.core.is_readable()
    }

    /// Returns the place for a number that follows from the committed keys. It is emptied when a task commits a change.
    pub fn remembered(&mut self) -> &mut Option<u64> {
        &mut self.core.remembered
    }

    /// Returns the encoded key of a slot.
    #[inline]
    pub fn key(&self, slot: Slot) -> &[u8] {
        self.core.key(slot)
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
        let core = &mut *self.core;
        for slot in (0..self.values.len() as u32).map(Slot) {
            self.values.get(slot.index() + AHEAD / 2).and_then(OnceCell::get).into_iter().for_each(prefetch_heap);
            let cell = &mut self.values[slot.index()];
            if let Some(value) = cell.get().filter(|_| core.uses[slot.index()].flags & EDITED != 0) {
                let start = core.encode(value.as_ref())?;
                core.list(slot, start);
                if core.changes.len() - start < LARGE_BYTES {
                    // It is still in the processor's cache.
                    cell.take();
                }
            }
        }
        core.apply_changes()?;
        self.keep_lent(0);
        self.values.clear();
        self.core.end_commit()
    }

    /// Ends the task and drops its changes.
    pub fn rollback_task(&mut self) {
        self.keep_lent(EDITED | LISTED);
        self.core.end_task();
        self.values.clear();
    }

    /// Passes the large values that the task has decoded to the partition, except those whose slots have one of these flags.
    pub(crate) fn keep_lent(&mut self, except: u8) {
        for entry in std::mem::take(&mut self.core.kept.get_mut().lent) {
            let Some(slot) = self.core.slot_at(entry) else { continue };
            if self.core.uses[slot.index()].flags & except != 0 {
                self.core.kept.get_mut().lent.push(entry);
            } else if let Some(value) = self.values.get_mut(slot.index()).and_then(OnceCell::take).flatten() {
                self.core.keep(entry, value);
            }
        }
    }

    /// Returns the codec that the operator's spec has named for its keys, or one that always writes bincode.
    #[inline]
    pub fn key_codec(&self) -> &KeyCodec {
        &self.core.operator.key_codec
    }
}

impl<V: StateValue> Drop for Partition<V> {
    fn drop(&mut self) {
        // Measuring a value runs code of the program, which must not panic a second time.
        if !std::thread::panicking() {
            self.keep_lent(EDITED | LISTED);
        }
    }
}

/// Returns the key as stored in the database, with its shard as prefix.
pub(crate) fn full_key(shard: u16, key: &[u8]) -> Vec<u8> {
    [&shard.to_be_bytes(), key].concat()
}
