//! What an operator remembers in order to keep its watermark behind punctual records.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::neighbours::Neighbours;
use super::watermarks::InSilence;

/// The next watermark, and the batch time up to which the inputs must be known first.
pub(super) type Proposal = Option<(Option<u64>, u64)>;

/// Proposes the watermark `reached_ms` at the batch time `now_ms`. Returns what holds if the inputs are known up to `until_ms`.
pub(super) fn confirm(
    proposal: &mut Proposal,
    reached_ms: Option<u64>,
    now_ms: u64,
    until_ms: Option<u64>,
) -> Option<u64> {
    let mut confirmed_ms = None;
    // The older proposal stays until it is confirmed. Otherwise an input that lags would never confirm any.
    for (proposed_ms, at_ms) in proposal.take().into_iter().chain([(reached_ms, now_ms)]) {
        if until_ms.is_none_or(|until_ms| until_ms >= at_ms) {
            confirmed_ms = confirmed_ms.max(proposed_ms.min(reached_ms));
        } else {
            proposal.get_or_insert((proposed_ms, at_ms));
        }
    }
    confirmed_ms
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Safeguards {
    /// By the name of their times.
    pub(super) sources: BTreeMap<String, OfSource>,
    /// Waits for the surveys of idle sources.
    pub(super) proposal: Proposal,
    /// For how much longer idle inputs are awaited.
    grace_ms: u64,
    /// What the watermark would be without pacing, while that is less.
    pub(super) unpaced_ms: Option<u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct OfSource {
    /// By the name of the partition.
    pub(super) neighbours: BTreeMap<String, Neighbours>,
    /// Waits for a survey.
    pub(super) proposal: Proposal,
    /// The highest watermark that a survey has confirmed.
    pub(super) confirmed_ms: Option<u64>,
    /// The batch time of the newest survey. `None`: the source makes none.
    pub(super) surveyed_ms: Option<u64>,
    /// The sum of the intervals since a survey has arrived.
    pub(super) unsurveyed_ms: u64,
    /// The part of these in which all partitions were idle.
    pub(super) idle_ms: u64,
}

impl OfSource {
    /// Returns whether an earlier batch has had a time that counts.
    pub(super) fn has_times(&self) -> bool {
        self.confirmed_ms > Some(0) || self.neighbours.values().any(Neighbours::has_times)
    }
}

impl Safeguards {
    /// Advances over a batch. Returns whether idle inputs hold the watermark, because a pause of all inputs has just ended.
    pub(super) fn awaits_idle(&mut self, in_silence: InSilence, all_idle: bool, interval_ms: u64) -> bool {
        self.grace_ms = match in_silence {
            InSilence::StandsStill { grace_ms } if all_idle => grace_ms + interval_ms,
            _ => self.grace_ms.saturating_sub(interval_ms),
        };
        !all_idle && self.grace_ms > 0
    }

    /// Notes a batch that has moved the watermark from `before_ms` to `after_ms`, and whose records account for `reached_ms`.
    pub(super) fn note_pace(
        &mut self,
        is_paced: bool,
        before_ms: Option<u64>,
        reached_ms: Option<u64>,
        after_ms: Option<u64>,
    ) {
        if let Some(unpaced_ms) = self.unpaced_ms.or(before_ms.filter(|_| is_paced)) {
            self.unpaced_ms = reached_ms.max(Some(unpaced_ms)).filter(|unpaced_ms| Some(*unpaced_ms) < after_ms);
        }
    }
}
