//! The undo log of a task: what its keys had before, and the rollback.

use crate::StateValue;
use crate::partition::Partition;
use crate::slot::Slot;
use crate::table::{CHANGED, DIRTY, UNLOADED};
use crate::task::Core;
use crate::values::AnyPartition;

/// The previous content of a slot that the current task has changed.
pub(crate) struct Undo<V> {
    pub(crate) slot: u32,
    pub(crate) flags: u8,
    pub(crate) before: Before<V>,
}

pub(crate) enum Before<V> {
    Value(Option<V>),
    /// A value encoded in `undo_bytes`, as start and length.
    Encoded(usize, usize),
}

impl<V: StateValue> Partition<V> {
    /// Logs the value of a slot: a copy of it, or else the value itself.
    #[inline]
    pub(crate) fn begin_change(&mut self, slot: Slot, copies: bool) {
        self.0.open_task();
        if self.0.table.entries.all[slot.index()].flags & (self.0.dirty_flag ^ DIRTY) != 0 {
            self.core().keep_frozen(slot.0);
        }
        let entry = &mut self.0.table.entries.all[slot.index()];
        assert!(entry.flags & UNLOADED == 0, "load_misses comes before a change");
        let before = Before::Value(if copies { entry.value.clone() } else { entry.value.take() });
        self.0.table.entries.undo.push(Undo { slot: slot.0, flags: entry.flags, before });
        mark_changed(&mut entry.flags, self.0.dirty_flag, &mut self.0.dirty, slot.0);
    }
}

impl Core {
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
        self.table.entries.note(slot, (start, self.undo_bytes.len() - start));
        mark_changed(&mut self.table.entries[slot as usize].flags, self.dirty_flag, &mut self.dirty, slot);
    }

    /// Ends the task and undoes its changes.
    pub(crate) fn rollback_task(&mut self) {
        self.note_broken_visit();
        while self.table.entries.changes() > 0 {
            if let (slot, Some((start, length))) = self.table.entries.undo()
                && let Err(error) =
                    self.table.entries[slot as usize].value.decode(self.form.codec, &self.undo_bytes[start..][..length])
            {
                self.operator.shared.poison(&error.to_string());
            }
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
