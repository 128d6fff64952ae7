//! One partition of an operator's state, as used by a task: slots, misses and an undo log. Single-threaded, and the hot
//! path of the engine.
//!
//! A task looks up keys with [`slot`](Partition::slot), reads missing values with
//! [`load_misses`](Partition::load_misses), changes values, and ends with [`commit_task`](Partition::commit_task) or
//! [`rollback_task`](Partition::rollback_task). Slots are valid until then. Dropping the guard without either rolls
//! back.

use millpond_connector::codec::KeyCodec;

use crate::StateValue;
use crate::error::Result;
use crate::evicted::Evicted;
use crate::slot::{KeyBlock, Slot};
use crate::table::{CHANGED, Entries, RECALLED, REFERENCED, UNLOADED};
use crate::task::Core;
use crate::values::AnyPartition;

/// One partition of an operator's keyed state, returned by [`Operator::partition`](crate::Operator::partition).
pub struct Partition<V>(pub(crate) Core<Entries<V>>);

impl<V: StateValue> AnyPartition for Partition<V> {
    #[inline]
    fn core(&mut self) -> &mut Core {
        &mut self.0
    }
}

impl<V: StateValue> Partition<V> {
    /// Returns the slot of a key, creating it if necessary. `hash` is the [`key_hash`](crate::hash::key_hash) of the encoded `key`.
    ///
    /// A key that may be in the database and is not in memory becomes a miss. Call [`load_misses`](Self::load_misses) before using its value.
    #[inline]
    pub fn slot(&mut self, hash: u64, key: &[u8]) -> Slot {
        self.core().slot(hash, key)
    }

    /// Like [`slot`](Self::slot) for each key of a block: appends the slots to `slots` in order, and empties the block.
    /// Several times faster than individual calls if the table is larger than the CPU cache.
    pub fn slots(&mut self, block: &mut KeyBlock, slots: &mut Vec<Slot>) {
        let keys = &mut block.keys[..std::mem::take(&mut block.len)];
        self.0.table.candidates(keys, &mut block.found);
        self.core().prefetch_missing(keys, &block.found);
        for ((hash, key), found) in keys.iter_mut().zip(&block.found) {
            slots.push(match *found {
                Some(slot) if self.0.table.entries.all[slot as usize].key == *key => {
                    self.0.table.entries.all[slot as usize].flags |= REFERENCED;
                    Slot(slot)
                }
                // An earlier key of this block may have created the slot.
                _ => self.core().slot_of(*hash, key),
            });
        }
    }

    /// Runs look-ups of keys that come from stored state, such as those of timers. They do not show which keys the program makes.
    #[doc(hidden)]
    pub fn recall<R>(&mut self, look_up: impl FnOnce(&mut Self) -> R) -> R {
        let known = self.0.fresh.len();
        let found = look_up(self);
        self.0.fresh.iter().skip(known).for_each(|slot| self.0.table.entries.all[*slot as usize].flags |= RECALLED);
        found
    }

    /// Reads the values of all misses with one sorted multi-get. Cheap if there are none.
    ///
    /// # Errors
    /// A failed or corrupt read. [`Misuse`](crate::ErrorKind::Misuse) while changes of this partition are spilled
    /// outside the database (see the protocol in the crate docs).
    pub fn load_misses(&mut self) -> Result<()> {
        self.core().load_misses()
    }

    /// Returns whether there are misses that have not been loaded.
    #[inline]
    pub fn has_misses(&self) -> bool {
        !self.0.misses.is_empty()
    }

    /// Returns the value of a key; `None` if it has none.
    ///
    /// # Panics
    /// If the slot is a miss that has not been loaded.
    #[inline]
    pub fn get(&self, slot: Slot) -> Option<&V> {
        let entry = &self.0.table.entries.all[slot.index()];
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
        let flags = self.0.table.entries.all[slot.index()].flags;
        if flags & (CHANGED | UNLOADED) != CHANGED {
            self.begin_change(slot, true);
        }
        &mut self.0.table.entries.all[slot.index()].value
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
            self.begin_change(slot, false);
        }
        self.0.table.entries.all[slot.index()].value = value;
    }

    /// Returns whether this task has changed a key. Further changes then copy nothing.
    #[inline]
    pub fn is_changed(&self, slot: Slot) -> bool {
        self.0.table.entries.all[slot.index()].flags & CHANGED != 0
    }

    /// Returns whether the partition is known to have no keys. After a restart, only a visit finds that out.
    pub fn is_known_empty(&self) -> bool {
        self.0.table.len() == 0 && matches!(self.0.evicted, Evicted::Nothing)
    }

    /// Returns whether all keys can be looked up, which is not the case while changes are spilled outside the database.
    pub fn is_readable(&self) -> bool {
        (&self.0 as &Core).is_readable()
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
        &mut self.0.remembered
    }

    /// Returns the encoded key of a slot.
    #[inline]
    pub fn key(&self, slot: Slot) -> &[u8] {
        self.0.table.entries.all[slot.index()].key.as_bytes()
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
        self.core().commit_task()
    }

    /// Ends the task and undoes its changes.
    pub fn rollback_task(&mut self) {
        self.core().rollback_task();
    }

    /// Returns the codec that the operator's spec has named for its keys, or one that always writes bincode.
    #[inline]
    pub fn key_codec(&self) -> &KeyCodec {
        &self.0.operator.key_codec
    }
}

impl<V> Drop for Partition<V> {
    fn drop(&mut self) {
        self.0.operator.shared.meter.report(&mut self.0.reported, 0);
    }
}

/// Returns the key as stored in the database, with its shard as prefix.
pub(crate) fn full_key(shard: u16, key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(crate::rows::SHARD_BYTES + key.len());
    full.extend_from_slice(&shard.to_be_bytes());
    full.extend_from_slice(key);
    full
}
