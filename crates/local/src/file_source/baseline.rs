//! Judges files by their times, where no ledger can: at the first start, and after a release that kept none.

use std::path::PathBuf;

use millpond_connector::files::StoredFile;
use millpond_connector::time::BatchTime;

/// A time in nanoseconds, and a path that orders files of the same time.
pub(crate) type Moment = (u64, PathBuf);

/// What tells old files from new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Baseline {
    /// A file with this mtime or a later one is new.
    pub(crate) low: Moment,
    /// The last arrival that is accounted for; 0 if arrivals say nothing.
    pub(crate) newest: Moment,
    /// The first arrival that an earlier release has seen but not read.
    pub(crate) left: Option<Moment>,
    /// An earlier release has read the old files, so reading one would double it.
    pub(crate) was_read: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Age {
    Old,
    New,
    Unknown,
}

impl Baseline {
    /// Judges a file. The system clock shows `clock`, and a file that is moved in has no mtime before `recent`.
    pub(crate) fn judge(&self, file: &StoredFile, clock: BatchTime, recent: BatchTime) -> Age {
        if (file.mtime_ns, &file.path) >= (self.low.0, &self.low.1) {
            return Age::New;
        }
        if self.newest.0 == 0 {
            return Age::Old;
        }
        let arrival = (file.arrived_ns, &file.path);
        if arrival > (self.newest.0, &self.newest.1) {
            // An older file was moved here, or its owner, permissions or links have changed.
            let is_young = file.created_ns.is_some_and(|created_ns| created_ns >= self.newest.0);
            return if is_young || !self.was_read { Age::New } else { Age::Unknown };
        }
        if self.left.as_ref().is_some_and(|first| arrival >= (first.0, &first.1)) {
            return Age::New;
        }
        let was_set_back = clock.as_ms() < self.newest.0 / 1_000_000;
        if self.was_read && was_set_back && file.mtime_ns / 1_000_000 >= recent.as_ms() {
            Age::Unknown
        } else {
            Age::Old
        }
    }
}

pub(crate) fn just_after(time: BatchTime) -> Moment {
    (time.as_ms().saturating_add(1).saturating_mul(1_000_000), PathBuf::new())
}
