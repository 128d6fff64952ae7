//! Large values that stay decoded between tasks, beside their bytes. Decoding one would cost much more than most uses of it.

use std::any::Any;
use std::collections::HashMap;

use millpond_connector::guard;

/// Size of a stored value from which it stays decoded.
pub(crate) const LARGE_BYTES: usize = 1 << 10;

/// By the position of their entries. Each is the value of its entry's bytes.
#[derive(Default)]
pub(crate) struct Kept {
    /// With the estimate of its memory, which stays while a task has the value.
    values: HashMap<u32, (Option<Box<dyn Any + Send>>, usize)>,
    bytes: usize,
    /// The entries whose large values the current task has decoded or taken.
    pub(crate) lent: Vec<u32>,
}

impl Kept {
    pub(crate) fn get(&self, entry: u32) -> Option<&dyn Any> {
        Some(self.values.get(&entry)?.0.as_deref()?)
    }

    pub(crate) fn take(&mut self, entry: u32) -> Option<Box<dyn Any + Send>> {
        self.values.get_mut(&entry)?.0.take()
    }

    pub(crate) fn put(&mut self, entry: u32, value: Box<dyn Any + Send>, estimate: fn(&dyn Any) -> usize) {
        let place = self.values.entry(entry).or_insert_with(|| {
            let bytes = estimate(&*value);
            self.bytes += bytes;
            (None, bytes)
        });
        place.0 = Some(value);
    }

    /// Must be called when an entry with a large value changes or goes.
    pub(crate) fn forget(&mut self, entry: u32) {
        if let Some((value, bytes)) = self.values.remove(&entry) {
            self.bytes -= bytes;
            discard(value);
        }
    }

    pub(crate) fn clear(&mut self) {
        std::mem::take(self).values.into_values().for_each(|(value, _)| discard(value));
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

/// Drops a value of the program, which may panic.
fn discard(value: Option<Box<dyn Any + Send>>) {
    guard::call_or_log(guard::Place::Drop, "a state", || drop(value));
}
