//! Collects what the partition of a source finds malformed. That includes a parser in the next operator, as in Python, which runs
//! on the same thread.

use std::cell::RefCell;

use millpond_values::reasons::without_values;

/// Maximum number of files or partitions that are reported one by one.
const LISTED: usize = 20;

thread_local! {
    static FOUND: RefCell<Found> = RefCell::default();
}

#[derive(Default)]
pub struct Found {
    /// The number of records that the output of the source has not counted, and the origin of the first one.
    pub uncounted: Option<(u64, String)>,
    pub skipped: Vec<Skipped>,
}

/// The records that were left out of one file or partition. The last entry also counts those of all further ones.
pub struct Skipped {
    pub count: u64,
    /// Of the first record.
    pub origin: String,
    pub reason: String,
}

/// Counts records that were read from `origin` on.
pub fn note_malformed(origin: &str, count: u64) {
    FOUND.with_borrow_mut(|found| found.uncounted.get_or_insert_with(|| (0, origin.to_owned())).0 += count);
}

pub fn has_malformed() -> bool {
    FOUND.with_borrow(|found| found.uncounted.is_some())
}

/// Keeps what the log should say about records that are left out.
pub fn note_skipped(origin: &str, reason: &str, count: u64) {
    fn place(origin: &str) -> &str {
        [", line ", ", byte ", ", offset "].iter().find_map(|mark| origin.rsplit_once(mark)).unwrap_or_default().0
    }
    FOUND.with_borrow_mut(|Found { skipped, .. }| {
        let is_full = skipped.len() == LISTED;
        match skipped.iter_mut().rfind(|known| is_full || place(&known.origin) == place(origin)) {
            Some(known) => known.count += count,
            None => {
                let reason = format!("{:.500}", without_values(reason));
                skipped.push(Skipped { count, origin: origin.to_owned(), reason });
            }
        }
    });
}

/// Runs `compute`, and returns its result with what it has noted.
pub fn counting<R>(compute: impl FnOnce() -> R) -> (R, Found) {
    let outer = FOUND.take();
    (compute(), FOUND.replace(outer))
}
