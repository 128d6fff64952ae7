//! Holds the watermark until the files that were listed together are read, so that their order makes no record late.
//!
//! A survey notes how long each waiting file is. It ends when plans have that much of each, and its plan then confirms the batch
//! in which it began. Files that arrive meanwhile belong to the next survey, so a lasting backlog does not stop event time.

use std::collections::VecDeque;
use std::time::Duration;

use millpond_connector::time::BatchTime;

use super::entry::{Entry, Rest};
use super::settings::Settings;

#[derive(Default)]
pub(super) struct Survey {
    /// The batch in which the open survey has begun, and the engine's time then.
    began: Option<(BatchTime, u64)>,
}

/// When a batch was planned.
#[derive(Clone, Copy)]
pub(super) struct Planned {
    pub(super) batch: BatchTime,
    /// The engine's time before the batch took its files.
    pub(super) now_ms: u64,
    pub(super) wall_ms: u64,
}

impl Survey {
    /// Returns the newest batch for which plans have all that was listed, if this plan ends a survey. `queue` has the numbers of
    /// the entries that it has left.
    pub(super) fn advance(
        &mut self,
        entries: &mut [Entry],
        queue: &VecDeque<usize>,
        settings: &Settings,
        Planned { batch, now_ms, wall_ms }: Planned,
    ) -> Option<BatchTime> {
        // A writer can leave half a line for ever, so that holds the watermark for the quiet time at most.
        let is_stuck = |entry: &Entry, since_ms: u64| {
            let is_quiet = Duration::from_millis(now_ms.saturating_sub(since_ms)) >= settings.quiet;
            entry.live.is_refused || (entry.rest == Rest::Unfinished && is_quiet)
        };
        if let Some((_, began_ms)) = self.began {
            let is_awaited = |entry: &Entry| {
                let lacks = |size| entry.is_compressed || entry.mark.len < size;
                entry.live.surveyed_bytes.is_some_and(lacks) && !is_stuck(entry, began_ms)
            };
            if queue.iter().any(|number| is_awaited(&entries[*number])) {
                return None;
            }
        }
        let (ended, mut is_open) = (self.began.map(|(batch, _)| batch), false);
        for number in queue {
            let entry = &mut entries[*number];
            let is_from_future = !settings.future && !entry.is_begun() && entry.live.due_ns / 1_000_000 > wall_ms;
            let holds = !is_from_future && !is_stuck(entry, entry.live.changed_ms);
            entry.live.surveyed_bytes = holds.then_some(entry.file.size);
            is_open |= holds;
        }
        self.began = is_open.then_some((batch, now_ms));
        if is_open { ended } else { Some(batch) }
    }
}
