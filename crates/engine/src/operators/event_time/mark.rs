//! The watermark of one source: how far event time has come, computed from the plans and from nothing else.

use millpond_connector::Legacy;
use serde::{Deserialize, Serialize};

use super::neighbours::Standing;
use super::reading::Reading;
use super::safeguards::{OfSource, confirm};
use super::watermarks::{END_MS, InSilence, Watermarks};
use crate::graph::source::Surveyed;

/// Time without a survey after which a source counts as out of reach, and the silence of its partitions begins anew.
const UNSURVEYED_LIMIT_MS: u64 = 5000;
/// The watermark of a source that has run to its end. No record can take it there.
const ENDED_MS: u64 = 3 * END_MS;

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
    /// Returns one that knows no partition yet.
    pub(super) fn at(watermark_ms: Option<u64>) -> Self {
        Mark { watermark_ms, partitions: Vec::new() }
    }

    pub(super) fn end(&mut self) {
        self.watermark_ms = Some(ENDED_MS);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.watermark_ms >= Some(ENDED_MS)
    }

    pub(super) fn newest_ms(&self) -> Option<u64> {
        self.partitions.iter().filter_map(|partition| partition.newest_ms).max()
    }

    pub(super) fn knows_partitions(&self) -> bool {
        !self.partitions.is_empty()
    }

    /// Returns the name of the partition that the watermark waits for. `None`: all have been silent for long.
    pub(super) fn slowest(&self, settings: Watermarks) -> Option<&str> {
        let active = self.partitions.iter().filter(|partition| !partition.is_idle(settings));
        active.min_by_key(|partition| partition.newest_ms).map(|partition| &*partition.name)
    }

    /// Advances over a batch. Returns the furthest time that its neighbours show to be wrong.
    pub(super) fn advance(
        &mut self,
        guards: &mut OfSource,
        settings: Watermarks,
        in_silence: InSilence,
        reading: &Reading,
        batch_ms: u64,
        legacy: &Legacy,
    ) -> Option<u64> {
        let interval_ms = reading.interval_ms?;
        (guards.surveyed_ms, guards.unsurveyed_ms) = match (reading.surveyed, guards.surveyed_ms.unwrap_or(0)) {
            (Surveyed::AsOf(new_ms), known_ms) if new_ms > known_ms => (Some(new_ms), 0),
            (Surveyed::AsOf(_), known_ms) => (Some(known_ms), guards.unsurveyed_ms + interval_ms),
            _ => (None, 0),
        };
        let was_idle = self.slowest(settings).is_none();
        let wrong_ms = self.advance_partitions(guards, settings, reading, interval_ms, batch_ms, legacy);
        let is_idle = self.slowest(settings).is_none();
        if was_idle && !is_idle && in_silence != InSilence::KeepsPace {
            // After a pause of all partitions, the first to return must not leave the others behind.
            let known = self.partitions.iter_mut().filter(|partition| partition.newest_ms.is_some());
            known.for_each(|partition| partition.silent_ms = partition.silent_ms.and(Some(0)));
        }

        // If no partition waits for another one, event time goes on as if records came.
        guards.idle_ms = if is_idle && in_silence == InSilence::KeepsPace { guards.idle_ms + interval_ms } else { 0 };
        let step_ms = if guards.unsurveyed_ms == 0 { std::mem::take(&mut guards.idle_ms) } else { 0 };
        let paced_ms = self.watermark_ms.map(|watermark_ms| watermark_ms.saturating_add(step_ms));
        let confirmed_ms = confirm(&mut guards.proposal, self.reached_ms(settings), batch_ms, guards.surveyed_ms);
        guards.confirmed_ms = guards.confirmed_ms.max(confirmed_ms);
        self.watermark_ms = paced_ms.max(confirmed_ms);
        wrong_ms
    }

    fn advance_partitions(
        &mut self,
        guards: &mut OfSource,
        settings: Watermarks,
        reading: &Reading,
        interval_ms: u64,
        batch_ms: u64,
        legacy: &Legacy,
    ) -> Option<u64> {
        let present_ms = if legacy.operators.future_steps_count { u64::MAX } else { batch_ms + settings.bound_ms };
        let (before, mut wrong_ms) = (std::mem::take(&mut self.partitions), None);
        let is_in_reach = guards.unsurveyed_ms <= UNSURVEYED_LIMIT_MS.max(interval_ms);
        guards.neighbours.retain(|name, _| reading.by_name().contains_key(name));
        for (name, part) in reading.by_name() {
            let before = before.binary_search_by(|known| known.name.cmp(name)).ok().map(|place| &before[place]);
            let known_ms = before.and_then(|before| before.newest_ms);
            let pause_ms =
                before.and_then(|before| before.silent_ms).map_or(0, |silent_ms| silent_ms.saturating_add(interval_ms));
            // A batch between the intervals begins no silence, because the next regular one would add a whole interval to it.
            let counts = interval_ms > 0 || before.is_some_and(|before| before.silent_ms.is_some());
            let silent_ms = (part.is_silent() && is_in_reach && counts).then_some(pause_ms);
            let neighbours = guards.neighbours.entry(name.clone()).or_default();
            let standing = Standing { known_ms: known_ms.unwrap_or(0), present_ms };
            let newest_ms = match silent_ms {
                _ if legacy.operators.neighbours_are_ignored => part.times.newest_ms,
                Some(silent_ms) => neighbours.settle(settings, standing, silent_ms, legacy),
                None => {
                    let verdict = neighbours.judge(
                        settings,
                        &part.times,
                        standing,
                        pause_ms + interval_ms,
                        part.has_more,
                        // The files of a listing come in any order, and all are read before their times count.
                        name.is_empty() && matches!(reading.surveyed, Surveyed::AsOf(_)),
                    );
                    wrong_ms = wrong_ms.max(verdict.wrong_ms);
                    verdict.newest_ms
                }
            };
            self.partitions.push(PartitionMark { name: name.clone(), newest_ms: known_ms.max(newest_ms), silent_ms });
        }
        wrong_ms
    }

    /// Returns the watermark that follows from the records alone. It goes back if an idle partition returns.
    pub(super) fn reached_ms(&self, settings: Watermarks) -> Option<u64> {
        let active = self.partitions.iter().filter(|partition| !partition.is_idle(settings));
        // `None` is less than any time: a partition without a record holds the watermark.
        let slowest_ms = active.map(|partition| partition.newest_ms).min();
        let newest_ms = slowest_ms.unwrap_or_else(|| self.newest_ms());
        newest_ms.map(|newest_ms| newest_ms.saturating_sub(settings.bound_ms))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::neighbours::Times;
    use super::*;
    use crate::graph::source::InputPart;

    /// Each part: name, newest time in seconds if there are records, and whether it is caught up.
    fn reading(parts: &[(&str, Option<u64>, bool)]) -> Reading {
        let part = |(name, _, is_caught_up): &(&str, Option<u64>, bool)| InputPart {
            name: (*name).to_owned(),
            is_caught_up: *is_caught_up,
        };
        let reading = Reading::new(parts.iter().map(part).collect(), Some(1000), Surveyed::Never);
        for (number, (_, newest, _)) in parts.iter().enumerate() {
            let mut times = Times::default();
            newest.iter().for_each(|seconds| times.push(seconds * 1000));
            reading.note(number, times);
        }
        reading
    }

    /// Runs batches of a second. Returns the watermark after each one, in seconds.
    fn watermarks(settings: Watermarks, batches: &[&[(&str, Option<u64>, bool)]]) -> Vec<u64> {
        replayed(&Legacy::default(), settings, batches)
    }

    fn replayed(legacy: &Legacy, settings: Watermarks, batches: &[&[(&str, Option<u64>, bool)]]) -> Vec<u64> {
        let (mut mark, mut guards) = (Mark::default(), OfSource::default());
        let after = |parts: &&[(&str, Option<u64>, bool)]| {
            mark.advance(&mut guards, settings, settings.in_silence(), &reading(parts), 0, legacy);
            // Missed batches say nothing.
            for _ in 0..100 {
                mark.advance(&mut guards, settings, settings.in_silence(), &Reading::default(), 0, legacy);
            }
            mark.watermark_ms.map_or(0, |ms| ms / 1000)
        };
        batches.iter().map(after).collect()
    }

    fn settings() -> Watermarks {
        Watermarks::bounded_out_of_orderness(Duration::from_secs(5)).idle_after(Duration::from_secs(2)).keep_pace()
    }

    #[test]
    fn the_slowest_partition_decides_and_the_watermark_never_goes_back() {
        let found = watermarks(
            settings(),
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
        let found = watermarks(settings(), &[silent, silent, silent, &[("a", Some(110), true), ("b", Some(20), true)]]);
        assert_eq!(found, [0, 0, 95, 95], "it does not go back");
        assert_eq!(watermarks(settings().wait_for_idle(), &[silent; 9]), [0; 9]);
    }

    #[test]
    fn a_batch_between_the_intervals_begins_no_silence() {
        let (mut mark, mut guards) = (Mark::default(), OfSource::default());
        let settings = settings().idle_after(Duration::from_secs(1));
        let is_idle =
            [(Some(100), 0), (None, 0), (None, 1000), (None, 0), (None, 1000)].map(|(newest, interval_ms)| {
                let mut reading = reading(&[("a", newest, true)]);
                reading.interval_ms = Some(interval_ms);
                mark.advance(&mut guards, settings, settings.in_silence(), &reading, 0, Legacy::none());
                mark.slowest(settings).is_none()
            });
        assert_eq!(is_idle, [false, false, false, false, true]);
    }

    #[test]
    fn et4_a_partition_that_is_behind_is_never_idle() {
        let behind: &[_] = &[("a", Some(100), true), ("b", None, false)];
        assert_eq!(watermarks(settings(), &[behind; 9]), [0; 9]);
    }

    #[test]
    fn et6_if_all_are_silent_the_watermark_goes_on_at_the_pace_of_batches() {
        let silent: &[_] = &[("a", None, true)];
        let found = watermarks(settings(), &[&[("a", Some(100), true)], silent, silent, silent, silent]);
        assert_eq!(found, [95, 95, 95, 96, 97]);
        assert_eq!(watermarks(settings(), &[silent; 5]), [0; 5], "without any record there is no time");
        let both: &[_] = &[("a", None, true), ("b", None, true)];
        let found = watermarks(settings(), &[&[("a", Some(100), true), ("b", Some(50), true)], both, both, both, both]);
        assert_eq!(found, [45, 45, 45, 95, 96], "the newest record decides, because nobody waits for the slowest");
    }

    #[test]
    fn et25_a_wrong_clock_counts_only_in_a_replay_that_has_trusted_it() {
        let parts = [10, 11, 12, 13, 14, 15, 9000, 16].map(|seconds| ("a", Some(seconds), true));
        assert_eq!(watermarks(settings(), &[&parts]), [11]);
        let mut legacy = Legacy::default();
        legacy.operators.neighbours_are_ignored = true;
        assert_eq!(replayed(&legacy, settings(), &[&parts]), [8995]);
    }

    #[test]
    fn a_backlog_counts_as_soon_as_its_end_is_known() {
        let settings = settings().idle_after(Duration::from_secs(60)).stand_still();
        let dense = || 10..30;
        let cases: [(Vec<u64>, u64); 5] = [
            (vec![10, 11, 12, 70], 65),
            ((10..16).chain([90_000]).collect(), 89_995),
            (dense().chain([70]).collect(), 65),
            (dense().chain(dense()).chain(70..90).collect(), 84),
            // A jump waits for a record that confirms it.
            (dense().chain([90_000]).collect(), 24),
        ];
        for (times, watermark) in cases {
            for is_caught_up in [true, false] {
                let parts = Vec::from_iter(times.iter().map(|seconds| ("a", Some(*seconds), is_caught_up)));
                let found = watermarks(settings, &[&parts, &[("a", None, true)]]);
                assert_eq!(found[1], watermark, "{times:?}, {is_caught_up}");
            }
        }
        let batches: &[&[_]] = &[&[("a", Some(70), false)], &[("a", None, true)]];
        let mut legacy = Legacy::default();
        legacy.operators.last_time_waits_for_idle = true;
        assert_eq!(replayed(&legacy, settings, batches), [0, 0], "a replay stays as it was");
    }

    #[test]
    fn et12_a_partition_that_is_gone_holds_nothing_back() {
        let found =
            watermarks(settings(), &[&[("a", Some(100), true), ("b", Some(10), true)], &[("a", Some(100), true)]]);
        assert_eq!(found, [5, 95]);
    }
}
