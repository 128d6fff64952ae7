//! Decides whether a file is finished, or may still be written to.

use std::time::Duration;

use super::entry::Entry;
use super::place::Place;
use crate::local_files::{Arrivals, Writers};
use millpond_connector::files::StoredFile;

/// A file that got its last byte this soon after its birth was written in one go.
const AT_ONCE_NS: u64 = 50_000_000;
/// Time until the system is asked again about a file that a writer has open.
const ASK_AGAIN_MS: u64 = 500;

/// What is known about writers at one moment.
pub(super) struct Writing<'a> {
    pub(super) place: &'a Place,
    pub(super) arrivals: &'a Arrivals,
    pub(super) writers: Writers,
    pub(super) quiet: Duration,
    pub(super) now_ms: u64,
    /// The system's time, for the first listing of a process, which has not seen the files change.
    pub(super) first_wall_ms: Option<u64>,
    /// This is the first listing of the source's life.
    pub(super) is_very_first: bool,
}

impl<'a> Writing<'a> {
    pub(super) fn new(place: &'a Place, arrivals: &'a Arrivals, quiet: Duration, now_ms: u64) -> Self {
        Writing {
            place,
            arrivals,
            writers: Writers::default(),
            quiet,
            now_ms,
            first_wall_ms: None,
            is_very_first: false,
        }
    }

    /// Returns whether a file that has just appeared was complete before it got its path.
    pub(super) fn arrived_whole(&self, file: &StoredFile) -> bool {
        let Some(files) = &self.place.local else { return true };
        // A move and a restored mtime both leave a later ctime, unless they happen in the same tick of the clock.
        let may_have_moved_at_once = || {
            let directory = std::fs::metadata(files.full(file.path.parent()?)).ok()?;
            let changed_ns = crate::local_files::stored("".into(), &directory).mtime_ns;
            Some(changed_ns >= file.mtime_ns && file.mtime_ns.saturating_sub(file.created_ns?) < AT_ONCE_NS)
        };
        self.arrivals.was_moved(&file.path).unwrap_or_else(|| {
            file.arrived_ns != file.mtime_ns || (self.is_very_first && may_have_moved_at_once() == Some(true))
        })
    }

    /// Returns when a file has changed that the last listing did not show like this.
    pub(super) fn changed_ms(&self, file: &StoredFile) -> u64 {
        let age_ms = self.first_wall_ms.map_or(0, |wall_ms| wall_ms.saturating_sub(file.arrived_ns / 1_000_000));
        self.now_ms.saturating_sub(age_ms)
    }

    pub(super) fn is_quiet_since(&self, changed_ms: u64) -> bool {
        Duration::from_millis(self.now_ms.saturating_sub(changed_ms)) >= self.quiet
    }

    pub(super) fn is_open(&mut self, file: &StoredFile) -> bool {
        self.place.local.as_ref().is_some_and(|files| self.writers.have_open(&files.full(&file.path)))
    }

    /// Returns whether the end of the file is the end of its last record.
    pub(super) fn is_finished(&mut self, entry: &mut Entry) -> bool {
        let has_settled = self.place.local.is_none() || entry.is_whole || self.is_quiet_since(entry.live.changed_ms);
        if !has_settled || self.now_ms < entry.live.retry_ms {
            return false;
        }
        if self.is_open(&entry.file) {
            entry.live.retry_ms = self.now_ms + ASK_AGAIN_MS;
            return false;
        }
        self.place.is_unchanged(&entry.file)
    }
}
