//! Finds times from a wrong clock by their neighbours in the partition (ET25). Unlike the batch time, these also work in a backlog.
//!
//! A time is suspect if it is far above the median of the partition's last times. It is wrong if the records after it return to the
//! median, and right if they follow it. Input that keeps to the bound never returns, so none of its times is taken for wrong.

use millpond_connector::Legacy;
use serde::{Deserialize, Serialize};

use super::time_unit::TimeUnit;
use super::watermarks::{END_MS, InSilence, Watermarks};

/// Maximum number of times at the end of a batch that are compared.
const TAIL: usize = 64;
/// Maximum number of times that a partition keeps for the next batch.
const KEPT: usize = 16;
/// Minimum number of times for a comparison.
const LEAST: usize = 6;
/// Minimum number of usual times to distrust a jump that nothing refutes. Fewer say little about the gaps of sparse input.
const HISTORY: usize = 8;
/// Number of later records that it takes to refute a time within `at_most_ahead` of its neighbours.
const WITNESSES: usize = 3;
/// This many records in a row are a piece of unsorted input, such as a newer file before an older one.
const RUN: usize = 16;
/// A program whose `at_most_ahead` is a hundred years or more trusts all times.
const TRUSTS_ALL_MS: u64 = 100 * 365 * 86_400_000;

/// The times in a partition of a batch. Independent of how its records are divided into chunks.
#[derive(Clone, Debug, Default)]
pub(super) struct Times {
    pub(super) oldest_ms: Option<u64>,
    pub(super) unit: TimeUnit,
    /// Without times that are too far ahead of the batch, like the following fields.
    pub(super) newest_ms: Option<u64>,
    /// The newest time that a whole run of records has reached.
    sustained_ms: u64,
    /// Ends with the last [`TAIL`] times.
    last: Vec<u64>,
}

impl Times {
    #[inline]
    pub(super) fn push(&mut self, time_ms: u64) {
        self.newest_ms = self.newest_ms.max(Some(time_ms));
        self.last.push(time_ms);
        if self.last.len().is_multiple_of(RUN) {
            let run = &self.last[self.last.len() - RUN..];
            self.sustained_ms = self.sustained_ms.max(run.iter().copied().fold(END_MS, u64::min));
            if self.last.len() == 4 * TAIL {
                self.last.drain(..3 * TAIL);
            }
        }
    }

    /// Adds the next part of the same partition.
    pub(super) fn append(&mut self, next: &Times) {
        self.newest_ms = self.newest_ms.max(next.newest_ms);
        self.sustained_ms = self.sustained_ms.max(next.sustained_ms);
        self.last.extend(&next.last);
        keep_last(&mut self.last, TAIL);
    }
}

fn keep_last(times: &mut Vec<u64>, count: usize) {
    times.drain(..times.len().saturating_sub(count));
}

/// What a partition remembers of its last records.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Neighbours {
    /// In the order of their records, without wrong ones.
    times: Vec<u64>,
    /// A time that no later record has confirmed or refuted yet.
    undecided_ms: Option<u64>,
    /// The last wrong time. Until the partition has reached it, more records of that clock are likely.
    wrong_ms: Option<u64>,
}

/// Where a partition stands before a batch.
#[derive(Clone, Copy)]
pub(super) struct Standing {
    /// The newest time that counts.
    pub(super) known_ms: u64,
    /// The newest time that a right clock can show, with the bound as its tolerance.
    pub(super) present_ms: u64,
}

/// What the times of a batch mean for the watermark.
#[derive(Default)]
pub(super) struct Verdict {
    pub(super) newest_ms: Option<u64>,
    /// The furthest time that is taken for wrong.
    pub(super) wrong_ms: Option<u64>,
}

impl Neighbours {
    pub(super) fn has_times(&self) -> bool {
        self.times.iter().any(|time_ms| *time_ms > 0)
    }

    /// Returns the undecided time, once the partition has been silent for so long that no record will decide.
    pub(super) fn settle(
        &mut self,
        settings: Watermarks,
        standing: Standing,
        silent_ms: u64,
        legacy: &Legacy,
    ) -> Option<u64> {
        let time_ms = self.undecided_ms.filter(|time_ms| !self.leaves_the_present(*time_ms, standing))?;
        let is_step = !legacy.operators.last_time_waits_for_idle && self.is_step(settings, time_ms, standing.known_ms);
        self.undecided_ms.take_if(|_| match settings.in_silence() {
            InSilence::KeepsPace => true,
            InSilence::StandsStill { grace_ms } => is_step || silent_ms >= grace_ms,
        })
    }

    /// Returns whether a time is in the future, although the partition's were not. Only later records or the clock can confirm it.
    fn leaves_the_present(&self, time_ms: u64, Standing { known_ms, present_ms }: Standing) -> bool {
        self.times.len() > HISTORY && known_ms <= present_ms && time_ms > present_ms
    }

    /// Returns whether a time would have counted at once, had its plan known that no record follows.
    fn is_step(&self, settings: Watermarks, time_ms: u64, known_ms: u64) -> bool {
        let near_ms = (known_ms + settings.bound_ms).saturating_add(settings.at_most_ahead_ms);
        (time_ms <= near_ms || self.times.len() <= HISTORY)
            && self.times.contains(&time_ms)
            && self.wrong_ms <= Some(known_ms)
    }

    /// Judges the times of a batch. The partition was silent for `pause_ms` before it. With
    /// `trusts_runs`, a run of new times counts even if older ones follow it.
    pub(super) fn judge(
        &mut self,
        settings: Watermarks,
        new: &Times,
        standing: Standing,
        pause_ms: u64,
        has_more: bool,
        trusts_runs: bool,
    ) -> Verdict {
        let trusted = Verdict { newest_ms: new.newest_ms, wrong_ms: None };
        let Some(top_ms) = new.newest_ms.filter(|_| settings.at_most_ahead_ms < TRUSTS_ALL_MS) else { return trusted };
        let (before, known_ms) = (self.times.len(), standing.known_ms);
        // Records that are late themselves say nothing against others.
        self.times.extend(new.last.iter().filter(|time_ms| **time_ms + settings.bound_ms >= known_ms));
        let added = self.times.len() - before;
        keep_last(&mut self.times, added.max(KEPT));
        if self.times.len() < LEAST {
            self.undecided_ms = self.undecided_ms.max(Some(top_ms));
            return Verdict { newest_ms: self.undecided_ms.take_if(|_| !has_more), wrong_ms: None };
        }

        let edge_ms = self.edge_ms().max(known_ms);
        let usual_ms = edge_ms + settings.bound_ms;
        let near_ms = usual_ms.saturating_add(settings.at_most_ahead_ms).saturating_add(pause_ms);
        let has_history = self.times.iter().filter(|time_ms| **time_ms <= usual_ms).count() >= HISTORY;
        let (mut verdict, mut step_ms, mut returned, mut followed) = (Verdict::default(), None, 0, 0);
        self.undecided_ms = None;
        if top_ms <= usual_ms || (trusts_runs && new.sustained_ms > usual_ms) {
            verdict = trusted;
        } else if new.sustained_ms > usual_ms {
            self.undecided_ms = Some(top_ms);
        } else if !new.last.contains(&top_ms) {
            verdict.wrong_ms = Some(top_ms);
        }
        for place in (0..self.times.len()).rev() {
            let time_ms = self.times[place];
            returned += usize::from(time_ms <= edge_ms);
            followed += usize::from(time_ms > usual_ms);
            if time_ms > usual_ms && returned >= followed && (time_ms > near_ms || returned >= WITNESSES) {
                verdict.wrong_ms = verdict.wrong_ms.max(Some(self.times.remove(place)));
            } else if time_ms > near_ms && has_history {
                self.undecided_ms = self.undecided_ms.max(Some(time_ms));
            } else if time_ms > usual_ms {
                step_ms = step_ms.max(Some(time_ms));
            } else {
                verdict.newest_ms = verdict.newest_ms.max(Some(time_ms));
            }
        }
        // A small step counts at once, unless there is a reason to wait for the next records.
        self.wrong_ms = verdict.wrong_ms.or(self.wrong_ms);
        let is_wary = has_more
            || self.wrong_ms > Some(usual_ms)
            || step_ms.is_some_and(|step_ms| self.leaves_the_present(step_ms, standing));
        let newest_ms = if is_wary { &mut self.undecided_ms } else { &mut verdict.newest_ms };
        *newest_ms = step_ms.max(*newest_ms);
        keep_last(&mut self.times, KEPT);
        verdict
    }

    /// Returns twice as much above the median as evenly spaced times reach. The upper half, which may be wrong, has no say in it.
    fn edge_ms(&self) -> u64 {
        let mut sorted = self.times.clone();
        sorted.sort_unstable();
        let [quartile_ms, median_ms] = [4, 2].map(|share| sorted[(sorted.len() - 1) / share]);
        median_ms.saturating_add(4 * (median_ms - quartile_ms)).min(END_MS)
    }
}
