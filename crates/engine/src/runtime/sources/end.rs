//! A run to the end of the input: it reads what the sources had at their start, stops gracefully, and ends event time in its last plans.

use super::Inputs;
use crate::graph::source::AnySource;
use crate::operators::event_time::END_CLOCK;
use millpond_connector::time::BatchTime;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum End {
    /// The context runs until it is stopped.
    Never,
    Reading,
    /// The plans up to this one have all input. They can still be withdrawn, so they have to commit first.
    Read(BatchTime),
    /// The stop has begun, and takes what was received meanwhile.
    Owed,
    /// Further plans have no records, and end event time.
    Planned,
    /// The program has no event time, so the stop is an ordinary one.
    Needless,
}

impl End {
    /// The plans that were not committed may be gone when the sources start again.
    pub(super) fn restarted(self) -> End {
        match self {
            End::Read(_) => End::Reading,
            End::Planned => End::Owed,
            other => other,
        }
    }

    pub(super) fn clock(self) -> Option<(String, u64)> {
        (self == End::Planned).then(|| (END_CLOCK.to_owned(), 0))
    }
}

impl Inputs {
    /// Returns true once, when the stop should begin.
    pub(crate) fn reach_end(&mut self, planned: BatchTime, committed: BatchTime) -> bool {
        if self.end == End::Reading {
            // Each source has to learn of its first call.
            let loading = self.sources.iter_mut().map(AnySource::was_loaded).filter(|is_loaded| !is_loaded).count();
            if loading == 0 && self.begun.is_none() {
                self.end = End::Read(planned);
            }
        }
        let is_reached = matches!(self.end, End::Read(last) if last <= committed);
        if is_reached {
            self.end = if self.sources.iter().any(AnySource::has_event_time) { End::Owed } else { End::Needless };
        }
        is_reached
    }

    /// Returns whether a graceful stop needs another plan.
    pub(crate) fn owe_plan(&self) -> bool {
        self.end == End::Owed || self.end != End::Planned && self.have_pending()
    }

    pub(super) fn begin_plan(&mut self) {
        if self.end == End::Owed && !self.have_pending() {
            self.end = End::Planned;
        }
    }
}
