//! 581ced1 and fdf0251 kept no ledger. They told the files that they had read by a window of times.

use millpond_connector::files::StoredFile;
use millpond_connector::time::BatchTime;

use crate::file_source::baseline::{Baseline, Moment};

/// Says that the old files of a [`Baseline`] were read, so reading one would double it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Window {
    /// The first arrival that was seen but not read.
    pub(crate) left: Option<Moment>,
}

impl Window {
    /// Returns whether a file was read, if that is known. The system clock shows `clock`, and a file that is moved in has no
    /// mtime before `recent`.
    pub(crate) fn was_read(
        &self,
        Baseline { low, newest }: &Baseline,
        file: &StoredFile,
        clock: BatchTime,
        recent: BatchTime,
    ) -> Option<bool> {
        if (file.mtime_ns, &file.path) >= (low.0, &low.1) {
            return Some(false);
        }
        if newest.0 == 0 {
            return Some(true);
        }
        let arrival = (file.arrived_ns, &file.path);
        if arrival > (newest.0, &newest.1) {
            // An older file was moved here, or its owner, permissions or links have changed.
            return file.created_ns.is_some_and(|created_ns| created_ns >= newest.0).then_some(false);
        }
        if self.left.as_ref().is_some_and(|first| arrival >= (first.0, &first.1)) {
            return Some(false);
        }
        let was_set_back = clock.as_ms() < newest.0 / 1_000_000;
        (!was_set_back || file.mtime_ns / 1_000_000 < recent.as_ms()).then_some(true)
    }
}
