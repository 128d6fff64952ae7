//! The watermark: how far event time has come, computed from the planned records and from nothing else.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use millpond_connector::controls;
use serde::{Deserialize, Serialize};

use super::progress::Report;

/// How the watermark of a stream follows the times of its records.
///
/// A watermark of 12:00 says that all records from before 12:00 have probably arrived. Windows up to then are complete. A record
/// that comes later than that is late.
///
/// ```
/// use millpond::{minutes, seconds, event::Watermarks};
///
/// let phones = Watermarks::bounded_out_of_orderness(minutes(2)).idle_after(minutes(5));
/// let sensors = Watermarks::ascending();
/// let archive = Watermarks::bounded_out_of_orderness(seconds(5)).wait_for_idle();
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermarks {
    bound_ms: u64,
    /// `None`: never.
    idle_after_ms: Option<u64>,
    at_most_ahead_ms: u64,
}

/// The end of event time. Sums of a time and two durations do not overflow.
pub(super) const END_MS: u64 = u64::MAX >> 2;

pub(super) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(END_MS).min(END_MS)
}

impl Watermarks {
    /// Allows records to come this much later than newer ones of the same partition.
    ///
    /// ```
    /// use millpond::{event::Watermarks, minutes};
    ///
    /// let phones = Watermarks::bounded_out_of_orderness(minutes(2));
    /// ```
    pub fn bounded_out_of_orderness(bound: Duration) -> Self {
        Watermarks { bound_ms: ms(bound), idle_after_ms: Some(60_000), at_most_ahead_ms: 5 * 60_000 }
    }

    /// For partitions whose records are in the order of their times.
    ///
    /// ```
    /// use millpond::event::Watermarks;
    ///
    /// let sensors = Watermarks::ascending();
    /// ```
    pub fn ascending() -> Self {
        Watermarks::bounded_out_of_orderness(Duration::ZERO)
    }

    /// A partition in which nothing arrives for this long no longer holds the others back. Default: one minute.
    ///
    /// Only time counts in which the source knows that there was nothing, so neither downtime nor a backlog makes a partition idle.
    /// If all partitions are idle, the watermark goes on at the pace of the batches, and the last windows close.
    ///
    /// ```
    /// use millpond::{event::Watermarks, seconds};
    ///
    /// let sensors = Watermarks::ascending().idle_after(seconds(10));
    /// ```
    pub fn idle_after(self, silence: Duration) -> Self {
        Watermarks { idle_after_ms: Some(ms(silence)), ..self }
    }

    /// Waits for every partition, however long it is silent. For input that comes in pieces.
    ///
    /// ```
    /// use millpond::{event::Watermarks, minutes};
    ///
    /// let archive = Watermarks::bounded_out_of_orderness(minutes(2)).wait_for_idle();
    /// ```
    pub fn wait_for_idle(self) -> Self {
        Watermarks { idle_after_ms: None, ..self }
    }

    /// Records that are further ahead of their batch do not advance the watermark. Default: 5 minutes.
    ///
    /// Otherwise a single record with a wrong time would make all others late.
    ///
    /// ```
    /// use millpond::{event::Watermarks, minutes};
    ///
    /// let phones = Watermarks::bounded_out_of_orderness(minutes(2)).at_most_ahead(minutes(60));
    /// ```
    pub fn at_most_ahead(self, limit: Duration) -> Self {
        Watermarks { at_most_ahead_ms: ms(limit), ..self }
    }

    /// Returns the last time in a batch that counts.
    pub(super) fn latest_ms(self, batch_ms: u64) -> u64 {
        batch_ms.saturating_add(self.at_most_ahead_ms)
    }

    /// Describes the settings, for the fingerprint.
    pub(super) fn describe(self) -> String {
        let Watermarks { bound_ms, idle_after_ms, at_most_ahead_ms } = self;
        format!("{bound_ms} ms behind, idle after {idle_after_ms:?} ms, at most {at_most_ahead_ms} ms ahead")
    }
}

/// What a batch has of a partition of the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InputPart {
    pub(crate) name: String,
    /// The input had nothing more when the batch was planned.
    pub(crate) is_caught_up: bool,
}

/// What a batch says about the input of a source.
#[derive(Debug)]
pub(crate) struct Reading {
    parts: Vec<InputPart>,
    times: Mutex<Vec<Times>>,
    /// `None`: nobody knows what the input had at the time of this batch.
    interval_ms: Option<u64>,
    by_name: OnceLock<BTreeMap<String, Part>>,
    /// Instead of parts: the newest report of each writer in this batch.
    reports: Mutex<BTreeMap<usize, Report>>,
}

/// The first and the last time in a partition of a batch, if there are any.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    pub(super) oldest_ms: Option<u64>,
    /// Without times that do not count.
    pub(super) newest_ms: Option<u64>,
}

/// The sum of all parts with the same name.
#[derive(Clone, Copy, Debug)]
struct Part {
    is_silent: bool,
    newest_ms: Option<u64>,
}

impl Reading {
    pub(crate) fn new(parts: Vec<InputPart>, interval_ms: Option<u64>) -> Self {
        let times = Mutex::new(vec![Times::default(); parts.len()]);
        Reading { parts, times, interval_ms, by_name: OnceLock::new(), reports: Mutex::default() }
    }

    /// Returns whether the batch says nothing about the source.
    pub(super) fn is_unknown(&self) -> bool {
        self.interval_ms.is_none()
    }

    /// Returns whether the source has no partition in this batch.
    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Notes the newest report of a writer.
    pub(super) fn report(&self, writer: usize, report: Report) {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner).insert(writer, report);
    }

    /// Replaces the reports of those of the `writers` that have a new one.
    pub(super) fn update(&self, reports: &mut Vec<Report>, writers: usize) {
        reports.resize(writers, Report::default());
        for (writer, report) in self.reports.lock().unwrap_or_else(PoisonError::into_inner).range(..writers) {
            reports[*writer] = *report;
        }
    }

    /// Notes the times in a partition. Another attempt of the task finds the same.
    pub(super) fn note(&self, part: usize, times: Times) {
        if let Some(noted) = self.times.lock().unwrap_or_else(PoisonError::into_inner).get_mut(part) {
            *noted = times;
        }
    }

    /// Returns the oldest time in the batch, and the partition that has it.
    pub(super) fn oldest(&self) -> Option<(u64, &str)> {
        let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        let parts = self.parts.iter().zip(times.iter());
        parts.filter_map(|(part, times)| Some((times.oldest_ms?, &*part.name))).min()
    }

    /// Returns the parts by name, once all have noted their newest times.
    fn by_name(&self) -> &BTreeMap<String, Part> {
        self.by_name.get_or_init(|| {
            let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
            let mut by_name: BTreeMap<String, Part> = BTreeMap::new();
            for (InputPart { name, is_caught_up }, Times { newest_ms, .. }) in self.parts.iter().zip(times.iter()) {
                // Records that do not count, such as those from the future, must not hold the others back for ever.
                let is_silent = newest_ms.is_none() && (*is_caught_up || controls::broken("break-idle-by-clock"));
                // Sources without partitions divide their input anew in each batch.
                let part = by_name.entry(name.clone()).or_insert(Part { is_silent, newest_ms: *newest_ms });
                part.is_silent &= is_silent;
                part.newest_ms = part.newest_ms.max(*newest_ms);
            }
            if by_name.is_empty() {
                by_name.insert(String::new(), Part { is_silent: true, newest_ms: None });
            }
            by_name
        })
    }
}

/// The watermark of one source after a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// `None` until every partition that counts has had a record.
    pub(crate) watermark_ms: Option<u64>,
    /// Sorted by name.
    partitions: Vec<PartitionMark>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct PartitionMark {
    name: String,
    newest_ms: Option<u64>,
    /// For how long the partition was known to have nothing, without the first such batch.
    silent_ms: Option<u64>,
}

impl PartitionMark {
    fn is_idle(&self, settings: Watermarks) -> bool {
        self.silent_ms.zip(settings.idle_after_ms).is_some_and(|(silent_ms, after_ms)| silent_ms >= after_ms)
    }
}

impl Mark {
    /// Returns the name of the partition that the watermark waits for. `None`: all have been silent for long.
    pub(super) fn slowest(&self, settings: Watermarks) -> Option<&str> {
        let active = self.partitions.iter().filter(|partition| !partition.is_idle(settings));
        active.min_by_key(|partition| partition.newest_ms).map(|partition| &*partition.name)
    }

    /// Advances over a batch.
    pub(super) fn advance(&mut self, settings: Watermarks, reading: &Reading) {
        let Some(interval_ms) = reading.interval_ms else { return };
        let before = std::mem::take(&mut self.partitions);
        let after = |(name, part): (&String, &Part)| {
            let before = before.binary_search_by(|known| known.name.cmp(name)).ok().map(|place| &before[place]);
            let silent_ms = before.and_then(|before| before.silent_ms);
            PartitionMark {
                name: name.clone(),
                newest_ms: before.and_then(|before| before.newest_ms).max(part.newest_ms),
                silent_ms: part
                    .is_silent
                    .then(|| silent_ms.map_or(0, |silent_ms| silent_ms.saturating_add(interval_ms))),
            }
        };
        self.partitions = reading.by_name().iter().map(after).collect();

        // If no partition waits for another one, event time goes on as if records came.
        let paced_ms = self.watermark_ms.filter(|_| self.slowest(settings).is_none());
        let paced_ms = paced_ms.map(|watermark_ms| watermark_ms.saturating_add(interval_ms));
        self.watermark_ms = self.watermark_ms.max(self.reached_ms(settings)).max(paced_ms);
    }

    /// Returns the watermark that follows from the records alone. It goes back if an idle partition returns.
    pub(super) fn reached_ms(&self, settings: Watermarks) -> Option<u64> {
        let active = self.partitions.iter().filter(|partition| !partition.is_idle(settings));
        // `None` is less than any time: a partition without a record holds the watermark.
        let slowest_ms = active.map(|partition| partition.newest_ms).min();
        let newest_ms =
            slowest_ms.unwrap_or_else(|| self.partitions.iter().filter_map(|partition| partition.newest_ms).max());
        newest_ms.map(|newest_ms| newest_ms.saturating_sub(settings.bound_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each part: name, newest time in seconds if there are records, and whether it is caught up.
    fn reading(parts: &[(&str, Option<u64>, bool)]) -> Reading {
        let part = |(name, _, is_caught_up): &(&str, Option<u64>, bool)| InputPart {
            name: (*name).to_owned(),
            is_caught_up: *is_caught_up,
        };
        let times = |time_ms| Times { oldest_ms: time_ms, newest_ms: time_ms };
        let reading = Reading::new(parts.iter().map(part).collect(), Some(1000));
        parts
            .iter()
            .enumerate()
            .for_each(|(number, (_, newest, _))| reading.note(number, times(newest.map(|s| s * 1000))));
        reading
    }

    /// Runs batches of a second. Returns the watermark after each one, in seconds.
    fn watermarks(settings: Watermarks, batches: &[&[(&str, Option<u64>, bool)]]) -> Vec<u64> {
        let mut mark = Mark::default();
        let after = |parts: &&[(&str, Option<u64>, bool)]| {
            mark.advance(settings, &reading(parts));
            // Missed batches say nothing.
            (0..100).for_each(|_| mark.advance(settings, &Reading::new(Vec::new(), None)));
            mark.watermark_ms.map_or(0, |ms| ms / 1000)
        };
        batches.iter().map(after).collect()
    }

    const SETTINGS: Watermarks = Watermarks { bound_ms: 5000, idle_after_ms: Some(2000), at_most_ahead_ms: 1000 };

    #[test]
    fn the_slowest_partition_decides_and_the_watermark_never_goes_back() {
        let found = watermarks(
            SETTINGS,
            &[
                &[("a", Some(100), true), ("b", None, false)],
                &[("a", Some(200), true), ("b", Some(50), true)],
                &[("a", None, false), ("b", Some(300), true)],
                &[("a", Some(150), true), ("b", Some(250), true)],
            ],
        );
        assert_eq!(found, [0, 45, 195, 195]);
    }

    #[test]
    fn et3_a_silent_partition_is_passed_over_and_may_come_back() {
        let silent: &[_] = &[("a", Some(100), true), ("b", None, true)];
        let found = watermarks(SETTINGS, &[silent, silent, silent, &[("a", Some(110), true), ("b", Some(20), true)]]);
        assert_eq!(found, [0, 0, 95, 95], "it does not go back");
        assert_eq!(watermarks(SETTINGS.wait_for_idle(), &[silent; 9]), [0; 9]);
    }

    #[test]
    fn et4_a_partition_that_is_behind_is_never_idle() {
        let behind: &[_] = &[("a", Some(100), true), ("b", None, false)];
        assert_eq!(watermarks(SETTINGS, &[behind; 9]), [0; 9]);
    }

    #[test]
    fn et6_if_all_are_silent_the_watermark_goes_on_at_the_pace_of_batches() {
        let silent: &[_] = &[("a", None, true)];
        let found = watermarks(SETTINGS, &[&[("a", Some(100), true)], silent, silent, silent, silent]);
        assert_eq!(found, [95, 95, 95, 96, 97]);
        assert_eq!(watermarks(SETTINGS, &[silent; 5]), [0; 5], "without any record there is no time");
        let both: &[_] = &[("a", None, true), ("b", None, true)];
        let found = watermarks(SETTINGS, &[&[("a", Some(100), true), ("b", Some(50), true)], both, both, both, both]);
        assert_eq!(found, [45, 45, 45, 95, 96], "the newest record decides, because nobody waits for the slowest");
    }

    #[test]
    fn et12_a_partition_that_is_gone_holds_nothing_back() {
        let found =
            watermarks(SETTINGS, &[&[("a", Some(100), true), ("b", Some(10), true)], &[("a", Some(100), true)]]);
        assert_eq!(found, [5, 95]);
    }
}
