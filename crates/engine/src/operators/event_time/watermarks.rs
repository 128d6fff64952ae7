//! The settings of watermarks.

use std::sync::Arc;
use std::time::Duration;

use millpond_connector::Legacy;

/// How the watermark of a stream follows the times of its records.
///
/// A watermark of 12:00 says that all records from before 12:00 have probably arrived. Windows up to then are complete. A record
/// that comes later than that is late.
///
/// ```
/// use millpond::{minutes, seconds, event::Watermarks};
///
/// let phones = Watermarks::bounded_out_of_orderness(minutes(2)).idle_after(minutes(5));
/// let sensors = Watermarks::ascending().keep_pace();
/// let archive = Watermarks::bounded_out_of_orderness(seconds(5)).wait_for_idle();
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermarks {
    pub(super) bound_ms: u64,
    /// `None`: never.
    pub(super) idle_after_ms: Option<u64>,
    pub(super) at_most_ahead_ms: u64,
    /// `None`: the program has not chosen.
    stands_still: Option<bool>,
}

/// What the watermark of a stream does while all its partitions are idle. Two streams together have the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum InSilence {
    KeepsPace,
    /// When an input returns, the others have `grace_ms` to return too.
    StandsStill {
        grace_ms: u64,
    },
}

/// The name and the settings of each `event_time` before a stream.
#[derive(Clone)]
pub(super) struct Silences(pub(super) Vec<(Arc<str>, Watermarks)>);

impl Silences {
    pub(super) fn in_batch(&self, legacy: &Legacy) -> InSilence {
        self.0
            .iter()
            .map(|(name, settings)| settings.in_batch(name, legacy).in_silence())
            .fold(InSilence::KeepsPace, Ord::max)
    }
}

/// The end of event time. Sums of a time and two durations do not overflow.
pub(super) const END_MS: u64 = u64::MAX >> 2;

pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(END_MS).min(END_MS)
}

impl Watermarks {
    /// Allows records to come this much later than newer ones of the same partition.
    pub fn bounded_out_of_orderness(bound: Duration) -> Self {
        Watermarks {
            bound_ms: ms(bound),
            idle_after_ms: Some(60_000),
            at_most_ahead_ms: 5 * 60_000,
            stands_still: None,
        }
    }

    /// For partitions whose records are in the order of their times.
    pub fn ascending() -> Self {
        Watermarks::bounded_out_of_orderness(Duration::ZERO)
    }

    /// A partition in which nothing arrives for this long no longer holds the others back. Default: one minute.
    ///
    /// Only time counts in which the source knows that there was nothing, so neither downtime nor a backlog makes a partition idle.
    /// While all partitions are idle, the watermark [stands still](Self::stand_still), unless you call [`keep_pace`](Self::keep_pace).
    pub fn idle_after(self, silence: Duration) -> Self {
        Watermarks { idle_after_ms: Some(ms(silence)), ..self }
    }

    /// Stops the watermark while all partitions are idle, so a pause of the producers makes no record late. The last windows stay
    /// open until newer records arrive. When a partition returns, the others have [`idle_after`](Self::idle_after) to return too.
    /// This is the default.
    pub fn stand_still(self) -> Self {
        Watermarks { stands_still: Some(true), ..self }
    }

    /// Advances the watermark at the pace of the batches while all partitions are idle. The last windows close and timers fire, but
    /// records that a producer sends after a pause can be late.
    pub fn keep_pace(self) -> Self {
        Watermarks { stands_still: Some(false), ..self }
    }

    /// Waits for every partition, however long it is silent. For input that comes in pieces.
    pub fn wait_for_idle(self) -> Self {
        Watermarks { idle_after_ms: None, ..self }
    }

    /// Records that are further ahead of their batch do not advance the watermark. Default: 5 minutes.
    ///
    /// Otherwise a single record with a wrong time would make all others late. Times are also compared with those of their
    /// neighbours in the partition, which finds a wrong clock in a backlog. `Duration::MAX` turns both checks off.
    pub fn at_most_ahead(self, limit: Duration) -> Self {
        Watermarks { at_most_ahead_ms: ms(limit), ..self }
    }

    /// Returns the last time in a batch that counts.
    pub(super) fn latest_ms(self, batch_ms: u64) -> u64 {
        batch_ms.saturating_add(self.at_most_ahead_ms)
    }

    pub(super) fn in_silence(self) -> InSilence {
        match (self.stands_still, self.idle_after_ms) {
            // A stream that is never idle leaves the choice to those that it meets.
            (Some(false), _) | (None, None) => InSilence::KeepsPace,
            (_, grace_ms) => InSilence::StandsStill { grace_ms: grace_ms.unwrap_or(0) },
        }
    }

    /// Returns the settings that the `event_time` with this name has in a batch.
    pub(super) fn in_batch(self, name: &str, legacy: &Legacy) -> Self {
        if self.stands_still.is_none() && legacy.operators.paced_watermarks.has(name) { self.keep_pace() } else { self }
    }

    /// Describes the settings, for the fingerprint.
    pub(super) fn describe(self) -> String {
        let Watermarks { bound_ms, idle_after_ms, at_most_ahead_ms, stands_still } = self;
        let still = if stands_still == Some(true) { ", stands still" } else { "" };
        format!("{bound_ms} ms behind, idle after {idle_after_ms:?} ms, at most {at_most_ahead_ms} ms ahead{still}")
    }
}
