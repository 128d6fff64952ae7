//! Tells the files from before the first start by their times, for a source that skips them.

use std::path::PathBuf;

use millpond_connector::files::StoredFile;
use millpond_connector::time::BatchTime;

/// A time in nanoseconds, and a path that orders files of the same time.
pub(crate) type Moment = (u64, PathBuf);

/// What tells old files from new ones. By default, all are new.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Baseline {
    /// A file with this mtime or a later one is new.
    pub(crate) low: Moment,
    /// A file that has arrived after this is new; 0 if arrivals say nothing.
    pub(crate) newest: Moment,
}

impl Baseline {
    pub(crate) fn is_old(&self, file: &StoredFile) -> bool {
        let was_there = self.newest.0 == 0 || (file.arrived_ns, &file.path) <= (self.newest.0, &self.newest.1);
        was_there && (file.mtime_ns, &file.path) < (self.low.0, &self.low.1)
    }
}

pub(crate) fn just_after(time: BatchTime) -> Moment {
    (time.as_ms().saturating_add(1).saturating_mul(1_000_000), PathBuf::new())
}
