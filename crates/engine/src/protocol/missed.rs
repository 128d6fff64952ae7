//! Determines which batches the next plan covers when several are due, after downtime or when computation has fallen
//! behind.
//!
//! Records belong to the batch in which they arrived, and a plan's records belong to its last batch. A plan therefore
//! covers the batches without input and ends where a source has the next record.

use super::pacing::ramp::last_of;
use millpond_connector::time::BatchTime;

/// How to handle window slides missed during downtime.
///
/// ```
/// use millpond::{MissedSlides, StreamingContext};
///
/// let builder = StreamingContext::builder("trends").missed_slides(MissedSlides::Newest);
/// # let _ = builder;
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissedSlides {
    /// Computes every slide, as if there had been no downtime.
    #[default]
    All,
    /// Computes only the newest slide of each window. Has no effect if another operator of the pipeline needs every
    /// batch, such as `update_state_by_key`, `count` or `transform`.
    Newest,
}

/// The range of batches that a plan covers.
pub(crate) struct Extent {
    pub(crate) first: BatchTime,
    pub(crate) last: BatchTime,
    /// By source: whether all of its pending records arrived after `last`.
    pub(crate) too_early: Vec<bool>,
}

/// Which missed batches can be planned together.
pub(crate) struct Missed {
    pub(crate) interval_ms: u64,
    pub(crate) slides: MissedSlides,
    /// Whether an operator other than a window must run for every batch.
    pub(crate) needs_every_batch: bool,
    pub(crate) longest_slide_ms: u64,
}

impl Missed {
    /// Returns whether batches without input must be computed.
    pub(crate) fn computes_every_batch(&self) -> bool {
        self.needs_every_batch || self.longest_slide_ms > 0
    }

    /// Returns the first batch for the records that a source received since `since`, between `time` and `until`.
    pub(crate) fn due(&self, time: BatchTime, until: BatchTime, since: Option<BatchTime>) -> BatchTime {
        let batches = since.map(|since| since.as_ms().saturating_sub(time.as_ms()).div_ceil(self.interval_ms));
        batches.map_or(until, |batches| last_of(time, batches + 1, self.interval_ms, until))
    }

    /// Returns the range of the next plan, which starts at `time` and ends at `until` at the latest. `due` is the first
    /// batch with records, by source. The range has at most `limit` batches if each of them must be computed.
    pub(crate) fn extent(&self, time: BatchTime, until: BatchTime, due: &[BatchTime], limit: u64) -> Extent {
        let with_records = due.iter().min().copied().unwrap_or(until);
        let first = match self.slides {
            MissedSlides::Newest if !self.needs_every_batch && self.longest_slide_ms > 0 => {
                // Every window has a slide within the longest slide interval.
                let newest = until.as_ms().saturating_sub(self.longest_slide_ms) + self.interval_ms;
                time.max(with_records.min(BatchTime::from_ms(newest)))
            }
            _ => time,
        };
        let batches = if self.computes_every_batch() { limit } else { u64::MAX };
        let last = last_of(first, batches, self.interval_ms, with_records);
        Extent { first, last, too_early: due.iter().map(|due| *due > last).collect() }
    }
}
