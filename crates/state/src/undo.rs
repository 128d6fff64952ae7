//! The undo log of a task: what its keys had before, and the rollback.

use millpond_connector::codec;

use crate::StateValue;
use crate::partition::Partition;
use crate::slot::Slot;
use crate::table::{CHANGED, DIRTY, UNLOADED};

/// The previous content of a slot that the current task has changed.
pub(crate) struct Undo<V> {
    pub(crate) slot: u32,
    flags: u8,
    pub(crate) before: Before<V>,
}

pub(crate) enum Before<V> {
    Value(Option<V>),
    /// A value encoded in `undo_bytes`, as start and length.
    Encoded(usize, usize),
}

impl<V: StateValue> Partition<V> {
    #[inline]
    pub(crate) fn begin_change(&mut self, slot: Slot, before: impl FnOnce(&mut Option<V>) -> Option<V>) {
        self.open_task();
        if self.is_frozen(slot.0) {
            self.keep_frozen(slot.0);
        }
        let entry = &mut self.table.entries[slot.index()];
        assert!(entry.flags & UNLOADED == 0, "load_misses comes before a change");
        let before = Before::Value(before(&mut entry.value));
        self.undo.push(Undo { slot: slot.0, flags: entry.flags, before });
        mark_changed(&mut entry.flags, self.dirty_flag, &mut self.dirty, slot.0);
    }

    /// Returns whether a slot has a frozen value that is not encoded yet.
    #[inline]
    fn is_frozen(&self, slot: u32) -> bool {
        self.table.entries[slot as usize].flags & (self.dirty_flag ^ DIRTY) != 0
    }

    /// Like `begin_change`, but after the change. `undo_bytes` contains the encoded previous value from `start` on.
    pub(crate) fn note_change(&mut self, slot: u32, start: usize) {
        if self.is_frozen(slot) {
            self.keep_frozen_bytes(slot, start);
        }
        let before = Before::Encoded(start, self.undo_bytes.len() - start);
        let entry = &mut self.table.entries[slot as usize];
        self.undo.push(Undo { slot, flags: entry.flags, before });
        mark_changed(&mut entry.flags, self.dirty_flag, &mut self.dirty, slot);
    }

    /// Ends the task and undoes its changes.
    pub fn rollback_task(&mut self) {
        self.note_broken_visit();
        while let Some(change) = self.undo.pop() {
            let before = match change.before {
                Before::Value(value) => value,
                Before::Encoded(start, length) => {
                    let bytes = &self.undo_bytes[start..start + length];
                    match codec::decode(bytes) {
                        Ok(value) => Some(value),
                        Err(error) => {
                            self.operator.shared.poison(&error.to_string());
                            None
                        }
                    }
                }
            };
            let entry = &mut self.table.entries[change.slot as usize];
            entry.value = before;
            entry.flags = change.flags;
        }
        if self.task_open() {
            self.dirty.truncate(self.dirty_before_task);
        }
        for file in self.task_spills.drain(..).chain(self.released.files.drain(..)) {
            // A leftover file is deleted with the live directory.
            let _ = std::fs::remove_file(file);
        }
        if let Some(served) = &mut self.served {
            served.end_task(false);
        }
        self.end_task();
    }
}

#[inline]
fn mark_changed(flags: &mut u8, dirty_flag: u8, dirty: &mut Vec<u32>, slot: u32) {
    if *flags & dirty_flag == 0 {
        dirty.push(slot);
    }
    *flags |= CHANGED | dirty_flag;
}
