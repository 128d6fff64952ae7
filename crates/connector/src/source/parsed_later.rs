//! Counts the malformed records of a source whose parser is the next operator, as in Python. That operator runs on the
//! thread that computes the source's partition.

use std::cell::RefCell;

thread_local! {
    static FOUND: RefCell<Option<(u64, String)>> = const { RefCell::new(None) };
}

/// Counts a record that was read at `origin`.
pub fn note_malformed(origin: &str) {
    FOUND.with_borrow_mut(|found| found.get_or_insert_with(|| (0, origin.to_owned())).0 += 1);
}

/// Runs `compute`. Returns its result, the number of records that it has noted, and the origin of the first one.
pub fn counting<R>(compute: impl FnOnce() -> R) -> (R, Option<(u64, String)>) {
    let outer = FOUND.take();
    (compute(), FOUND.replace(outer))
}
