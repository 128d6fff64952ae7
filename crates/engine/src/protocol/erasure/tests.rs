use std::collections::VecDeque;
use std::time::Duration;

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// An idle pipeline that makes only the checkpoints for which the rounds ask, and uploads each before the next.
struct Pipeline {
    erasure: Erasure,
    settings: Settings,
    kept: VecDeque<BatchTime>,
    uploads: VecDeque<BatchTime>,
    /// How long a rewrite takes, and when the newest one ends.
    rewrite_ms: u64,
    rewrite_ends_ms: Option<u64>,
    /// A sink lacks the output from this position in the log on.
    pinned_ms: u64,
    segments_ended_ms: Vec<u64>,
    rewrites_ms: Vec<u64>,
    /// Each mark, with the time at which it was reported.
    erased_ms: Vec<(u64, u64)>,
}

fn position(ms: u64) -> BlockId {
    BlockId(u128::from(ms).to_be_bytes())
}

impl Pipeline {
    fn new(within_hours: Option<u64>, change: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = Settings { erase_within: within_hours.map(Duration::from_hours), ..Settings::new("app") };
        change(&mut settings);
        settings.validate().expect("valid settings");
        let zero = BatchTime::default();
        Pipeline {
            erasure: Erasure::new(&settings, zero, zero, None),
            settings,
            kept: [zero].into(),
            uploads: [zero; 3].into(),
            rewrite_ms: 0,
            rewrite_ends_ms: None,
            pinned_ms: u64::MAX,
            segments_ended_ms: Vec::new(),
            rewrites_ms: Vec::new(),
            erased_ms: Vec::new(),
        }
    }

    fn run_until(&mut self, end_ms: u64) {
        while let now_ms = self.erasure.due().as_ms().next_multiple_of(self.settings.interval_ms())
            && now_ms <= end_ms
        {
            let batch = BatchTime::from_ms(now_ms);
            self.kept.push_back(batch);
            self.kept.drain(..self.kept.len().saturating_sub(self.settings.retained_checkpoints));
            let rewrite = match self.rewrite_ends_ms {
                None => Rewrite::Missing,
                Some(ends_ms) if ends_ms <= now_ms => Rewrite::Done,
                Some(_) => Rewrite::Running,
            };
            let (log, oldest) = (position(now_ms.min(self.pinned_ms)), self.kept[0]);
            let steps = self.erasure.published(&Published { batch, log, oldest, is_uploaded: true, rewrite });
            if steps.ends_segment {
                self.erasure.segment_ended(position(now_ms + 1));
                self.segments_ended_ms.push(now_ms);
            }
            if steps.rewrites {
                self.rewrite_ends_ms = Some(now_ms + self.rewrite_ms);
                self.rewrites_ms.push(now_ms);
            }
            self.erased_ms.extend(steps.erased.map(|mark| (mark.as_ms(), now_ms)));
            self.uploads.push_back(batch);
            self.uploads.pop_front();
            self.erasure.oldest_upload = self.uploads[0];
        }
    }
}

#[test]
fn by_default_the_log_has_four_short_rounds_a_day_and_nothing_is_rewritten() {
    let mut pipeline = Pipeline::new(None, |_| ());
    pipeline.run_until(24 * HOUR_MS + 60_000);
    assert_eq!(pipeline.segments_ended_ms, [6, 12, 18, 24].map(|hours| hours * HOUR_MS));
    assert!(!pipeline.erasure.is_under_way() && pipeline.rewrites_ms.is_empty() && pipeline.erased_ms.is_empty());
    assert!(!pipeline.erasure.sweeps(BatchTime::from_ms(u64::MAX)));
}

#[test]
fn a_key_that_is_removed_just_after_a_mark_is_erased_in_time_if_the_rewrite_takes_a_quarter_of_it() {
    for (hours, retained, interval_s) in [(1, 1, 1), (24, 2, 1), (24, 50, 60), (24, 2, 2700), (720, 2, 1), (25, 2, 7)] {
        let mut pipeline = Pipeline::new(Some(hours), |settings| {
            (settings.retained_checkpoints, settings.batch_interval) = (retained, Duration::from_secs(interval_s));
            settings.checkpoint_interval = Some(Duration::from_secs(interval_s * 1_000_000));
        });
        let within_ms = hours * HOUR_MS;
        pipeline.rewrite_ms = within_ms / 4;
        pipeline.run_until(3 * within_ms);
        assert_eq!(pipeline.erased_ms.len(), 5, "{hours} hours");
        let mut removed_ms = 0;
        for (mark_ms, at_ms) in pipeline.erased_ms {
            assert!(at_ms <= removed_ms + within_ms, "{hours} hours, {retained} checkpoints: {at_ms}");
            removed_ms = mark_ms;
        }
    }
}

#[test]
fn a_longer_deadline_rewrites_twice_in_its_time_and_still_clears_the_log_each_day() {
    let mut pipeline = Pipeline::new(Some(30 * 24), |_| ());
    pipeline.run_until(30 * 24 * HOUR_MS);
    assert_eq!(pipeline.rewrites_ms, [15, 30].map(|days| days * 24 * HOUR_MS));
    assert_eq!(pipeline.segments_ended_ms.len(), 120);
}

#[test]
fn output_that_waits_in_the_log_delays_the_report_but_no_rewrite() {
    let mut pipeline = Pipeline::new(Some(2), |_| ());
    pipeline.pinned_ms = 5;
    pipeline.run_until(3 * HOUR_MS + 600_000);
    assert_eq!((pipeline.rewrites_ms.len(), pipeline.erased_ms.len()), (3, 0));
    pipeline.pinned_ms = u64::MAX;
    pipeline.run_until(3 * HOUR_MS + 700_000);
    assert_eq!(Vec::from_iter(pipeline.erased_ms.iter().map(|(mark_ms, _)| *mark_ms)), [3 * HOUR_MS]);
}

#[test]
fn a_rewrite_that_a_recovery_has_undone_before_its_checkpoint_is_repeated() {
    let mut pipeline = Pipeline::new(Some(2), |_| ());
    pipeline.run_until(HOUR_MS + 10_000);
    pipeline.rewrite_ends_ms = None;
    pipeline.run_until(HOUR_MS + 600_000);
    assert_eq!(pipeline.rewrites_ms, [HOUR_MS, HOUR_MS + 20_000]);
    assert_eq!(pipeline.erased_ms.len(), 1);
}

#[test]
fn a_start_makes_up_for_a_round_that_has_not_ended_and_repeats_none_that_has() {
    let (settings, at) = (Pipeline::new(Some(2), |_| ()).settings, BatchTime::from_ms);
    let started = |erased_ms| Erasure::new(&settings, at(0), at(2 * HOUR_MS + 5000), Some(at(erased_ms)));
    let (mut late, mut punctual) = (started(HOUR_MS), started(2 * HOUR_MS));
    assert_eq!((late.due(), punctual.due()), (at(2 * HOUR_MS + 5001), at(3 * HOUR_MS)));
    let first = at(2 * HOUR_MS + 6000);
    assert_eq!([late.sweeps(first), late.sweeps(first), punctual.sweeps(first)], [true, false, false]);
    late.recovered();
    assert!(late.sweeps(first), "the batch with the sweep may be undone");
}
