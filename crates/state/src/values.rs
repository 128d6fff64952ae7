//! All that the store compiles for each type of state, apart from the loops over records. The rest reaches values through these
//! tables of functions. Each conversion back to a type is checked.

use std::any::Any;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use millpond_connector::Result;
use millpond_connector::codec::{AnyCodec, Conversion};
use parking_lot::Mutex;

use crate::StateValue;
use crate::partition::Partition;
use crate::place::{Place, Untyped};
use crate::prefetch::AHEAD;
use crate::schema::{Describe, describe};
use crate::shared::OperatorShared;
use crate::table::{CHANGED, Entries, Entry, OCCUPIED, Slab};
use crate::task::Core;
use crate::undo::{Before, Undo};

/// A [`Partition`] of any type.
pub(crate) trait AnyPartition: Send {
    fn core(&mut self) -> &mut Core;
}

/// A partition, for the store and for its tasks.
pub(crate) type Locks = (Arc<Mutex<dyn AnyPartition>>, Arc<dyn Any + Send + Sync>);

/// A type of state.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct ValueType {
    pub(crate) codec: AnyCodec,
    pub(crate) describe: Describe,
    pub(crate) empty: fn() -> Box<dyn Place>,
    pub(crate) partition: fn(Arc<OperatorShared>, usize, bool) -> Locks,
}

impl ValueType {
    pub fn of<V: StateValue>() -> Self {
        ValueType {
            codec: AnyCodec::of::<V>(),
            describe: describe::<V>,
            empty: || Box::new(None::<V>),
            partition: |operator, index, is_served| {
                let partition = Arc::new(Mutex::new(Partition::<V>(Core::new(operator, index, is_served))));
                (partition.clone(), partition)
            },
        }
    }

    /// Reads a value that this or another version of the type has written.
    pub fn read(&self, conversion: &Conversion, payload: &[u8]) -> Result<Untyped> {
        (self.empty)().convert(self.codec, conversion, payload)
    }
}

/// The entries of a partition, with the undo log of its task.
pub(crate) trait Values: Slab {
    fn entry(&self, slot: usize) -> &Entry<dyn Place>;
    fn entry_mut(&mut self, slot: usize) -> &mut Entry<dyn Place>;
    /// Returns the number of changes in the log.
    fn changes(&self) -> usize;
    fn changed_slot(&self, number: usize) -> u32;
    /// Logs a change whose previous value is encoded, at a start and with a length.
    fn note(&mut self, slot: u32, encoded: (usize, usize));
    /// Undoes the last change. Returns its slot, and where its value is if that must still be decoded.
    fn undo(&mut self) -> (u32, Option<(usize, usize)>);
    /// Keeps the changes, and returns how many keys they have added. `each` gets the removed entries, or `all`.
    fn commit(&mut self, all: bool, each: &mut dyn FnMut(u32, &mut Entry<dyn Place>)) -> i64;
    /// Forgets the changes of freed slots, from a number on.
    fn forget_freed(&mut self, from: usize);
    fn clear_log(&mut self, frees: bool);
    fn log_bytes(&self) -> usize;
}

impl Index<usize> for dyn Values {
    type Output = Entry<dyn Place>;

    fn index(&self, slot: usize) -> &Self::Output {
        self.entry(slot)
    }
}

impl IndexMut<usize> for dyn Values {
    fn index_mut(&mut self, slot: usize) -> &mut Self::Output {
        self.entry_mut(slot)
    }
}

impl<V: StateValue> Values for Entries<V> {
    fn entry(&self, slot: usize) -> &Entry<dyn Place> {
        &self.all[slot]
    }

    fn entry_mut(&mut self, slot: usize) -> &mut Entry<dyn Place> {
        &mut self.all[slot]
    }

    fn changes(&self) -> usize {
        self.undo.len()
    }

    fn changed_slot(&self, number: usize) -> u32 {
        self.undo[number].slot
    }

    fn note(&mut self, slot: u32, (start, length): (usize, usize)) {
        self.undo.push(Undo { slot, flags: self.all[slot as usize].flags, before: Before::Encoded(start, length) });
    }

    fn undo(&mut self) -> (u32, Option<(usize, usize)>) {
        let Some(Undo { slot, flags, before }) = self.undo.pop() else { unreachable!() };
        let entry = &mut self.all[slot as usize];
        entry.flags = flags;
        match before {
            Before::Encoded(start, length) => return (slot, Some((start, length))),
            Before::Value(value) => entry.value = value,
        }
        (slot, None)
    }

    fn commit(&mut self, all: bool, each: &mut dyn FnMut(u32, &mut Entry<dyn Place>)) -> i64 {
        let mut keys = 0;
        for number in 0..self.undo.len() {
            if number + AHEAD < self.undo.len() {
                self.prefetch(self.undo[number + AHEAD].slot);
            }
            let Undo { slot, before, .. } = &self.undo[number];
            let entry = &mut self.all[*slot as usize];
            entry.flags &= !CHANGED;
            keys += i64::from(entry.value.is_some()) - i64::from(!matches!(before, Before::Value(None)));
            if all || entry.value.is_none() {
                each(*slot, entry);
            }
        }
        keys
    }

    fn forget_freed(&mut self, from: usize) {
        let mut kept = from;
        for number in from..self.undo.len() {
            if self.all[self.undo[number].slot as usize].flags & OCCUPIED != 0 {
                self.undo.swap(kept, number);
                kept += 1;
            }
        }
        self.undo.truncate(kept);
    }

    fn clear_log(&mut self, frees: bool) {
        if frees { self.undo = Vec::new() } else { self.undo.clear() }
    }

    fn log_bytes(&self) -> usize {
        self.undo.capacity() * size_of::<Undo<V>>()
    }
}
