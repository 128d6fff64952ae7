//! Decides which of the batches that other tasks have sent are complete. It uses no clock and no store.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::label::Sender;

/// A task that has skipped batches gets as much time, up to this, to fetch what has waited for it. All readers then deliver that in the
/// same batch, and so into the same window.
const RETURN_MS: u64 = 3000;
/// The time that a commit and a fetch may take before a reader counts as lagging.
pub(super) const LAG_MS: u64 = 1000;

/// What a shuffle has received and not delivered (crates/state/FORMAT.md).
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ledger {
    pub(crate) parts: BTreeMap<Sender, Part>,
    /// By writer: the newest batch that was delivered without a shuffle that this program lacks. A later program can have that
    /// shuffle, and must not wait for this one then.
    passed: BTreeMap<u32, u64>,
    pub(crate) next_row: u64,
}

/// What one batch of one task has sent.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Part {
    /// The numbers of the rows with its stored records, and their size.
    pub(crate) rows: Vec<u64>,
    pub(crate) bytes: u64,
    /// The ids of the shuffles in which the batch ends. It is empty until the end has arrived.
    pub(crate) ends_in: Vec<u64>,
}

impl Ledger {
    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.passed.is_empty()
    }

    /// Returns the writers and times of the batches whose ends have arrived.
    fn ends(&self) -> BTreeSet<(u32, u64)> {
        let ended = self.parts.iter().filter(|(_, part)| !part.ends_in.is_empty());
        ended.map(|(&(time_ms, writer), _)| (writer, time_ms)).chain(self.passed.clone()).collect()
    }
}

/// One of the shuffles that deliver together.
pub(super) struct Member<'a> {
    pub(super) id: u64,
    /// The tasks below this number must all have ended a batch before any part of it is delivered.
    pub(super) awaited: u32,
    /// The newest batch that all running readers should have received. It is `u64::MAX` if they need not deliver at the same time.
    pub(super) settled_ms: u64,
    /// The batch interval, if each batch is held for as long as a reader may take to receive it. Then all readers deliver it at the
    /// same time, or know that they lag.
    pub(super) aligns_to_ms: Option<u64>,
    pub(super) ledger: &'a mut Ledger,
}

/// Returns when a batch is due whose writer has ended it, or has skipped it and ended a later one.
fn due_ms(time_ms: u64, end_ms: u64) -> u64 {
    end_ms + (end_ms - time_ms).min(RETURN_MS)
}

impl Member<'_> {
    /// Returns whether the time has come for a batch whose writer has ended it, or a later one, at `end_ms`.
    fn is_due(&self, time_ms: u64, end_ms: u64) -> bool {
        match self.aligns_to_ms {
            Some(interval_ms) => due_ms(time_ms, end_ms) + LAG_MS < self.settled_ms.saturating_add(interval_ms),
            None => end_ms == time_ms || due_ms(time_ms, end_ms) <= self.settled_ms,
        }
    }

    /// Returns whether readers must deliver a complete batch at the same time, and others may have done so well before.
    pub(super) fn lags(&self, time_ms: u64) -> bool {
        let ends = self.ledger.ends();
        let ends = (0..self.awaited).filter_map(|writer| ends.range((writer, time_ms)..=(writer, u64::MAX)).next());
        let last_ms = ends.map(|(_, end_ms)| due_ms(time_ms, *end_ms)).max();
        last_ms.is_some_and(|due_ms| (due_ms + LAG_MS + 1..u64::MAX).contains(&self.settled_ms))
    }
}

/// Returns the batches to deliver. Those of a writer stay in order. No later time follows once they have `limit_bytes` of stored records.
pub(super) fn complete(group: &mut [Member<'_>], limit_bytes: u64) -> Vec<Sender> {
    let ends: BTreeMap<u64, _> = group.iter().map(|member| (member.id, member.ledger.ends())).collect();
    let first_end = |id: &u64, (time_ms, writer): Sender| {
        ends[id].range((writer, time_ms)..=(writer, u64::MAX)).next().map(|(_, end_ms)| *end_ms)
    };
    let has_ended = |id: &u64, sender| !ends.contains_key(id) || first_end(id, sender).is_some();
    let is_ready = |member: &Member<'_>, sender: Sender| {
        first_end(&member.id, sender).is_some_and(|end_ms| member.is_due(sender.0, end_ms))
    };
    let parts =
        |sender: Sender| group.iter().filter_map(move |member| Some((member, member.ledger.parts.get(&sender)?)));
    let is_whole = |sender: &Sender| {
        parts(*sender).all(|(member, part)| {
            part.ends_in.iter().chain([&member.id]).all(|id| has_ended(id, *sender))
                && (0..member.awaited).all(|writer| is_ready(member, (sender.0, writer)))
        })
    };
    let waits = group.iter().any(|member| member.awaited > 0);
    let senders: BTreeSet<Sender> = group.iter().flat_map(|member| member.ledger.parts.keys().copied()).collect();
    let (mut complete, mut blocked, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    for of_time in Vec::from_iter(senders).chunk_by(|one, other| one.0 == other.0) {
        blocked.extend(of_time.iter().filter(|sender| !is_whole(sender)).map(|(_, writer)| *writer));
        if bytes >= limit_bytes || (waits && !blocked.is_empty()) {
            break;
        }
        for sender in of_time.iter().filter(|(_, writer)| !blocked.contains(writer)) {
            bytes += parts(*sender).map(|(_, part)| part.bytes).sum::<u64>();
            complete.push(*sender);
        }
    }
    for Member { ledger, .. } in group {
        let names_others = |part: &Part| part.ends_in.iter().any(|id| !ends.contains_key(id));
        let passed = complete.iter().filter(|sender| ledger.parts.get(sender).is_some_and(names_others));
        ledger.passed.extend(passed.map(|(time_ms, writer)| (*writer, *time_ms)));
    }
    complete
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(parts: &[(Sender, &[u64])]) -> Ledger {
        let part = |ends_in: &[u64]| Part { rows: vec![0], bytes: 10, ends_in: ends_in.to_vec() };
        Ledger { parts: parts.iter().map(|(sender, ends_in)| (*sender, part(ends_in))).collect(), ..Ledger::default() }
    }

    fn delivered(ledgers: &mut [Ledger], awaited: u32, limit_bytes: u64) -> Vec<Sender> {
        let group =
            (0..).zip(ledgers).map(|(id, ledger)| Member { id, awaited, settled_ms: 5000, aligns_to_ms: None, ledger });
        complete(&mut Vec::from_iter(group), limit_bytes)
    }

    #[test]
    fn an_incomplete_batch_holds_back_the_later_ones_of_its_writer_only() {
        let mut ledgers = [ledger(&[((1, 0), &[0, 1]), ((2, 0), &[0]), ((2, 1), &[0])]), ledger(&[((1, 0), &[])])];
        assert_eq!(delivered(&mut ledgers, 0, 99), [(2, 1)]);
        ledgers[1] = ledger(&[((1, 0), &[0, 1])]);
        assert_eq!(delivered(&mut ledgers, 0, 99), [(1, 0), (2, 0), (2, 1)]);
        assert_eq!(delivered(&mut ledgers, 0, 20), [(1, 0)]);
    }

    #[test]
    fn a_later_batch_of_an_awaited_task_stands_for_those_that_it_has_skipped() {
        let mut ledgers = [ledger(&[((1, 0), &[0]), ((2, 1), &[0])])];
        assert_eq!(delivered(&mut ledgers, 2, 99), [(1, 0)]);
        assert_eq!(delivered(&mut ledgers, 3, 99), []);
    }

    #[test]
    fn what_has_waited_for_a_task_is_delivered_at_a_fixed_time_after_its_return() {
        for (returns_ms, count) in [(3000, 1), (3001, 0)] {
            let mut ledgers = [ledger(&[((1000, 0), &[0]), ((returns_ms, 1), &[0])])];
            assert_eq!(delivered(&mut ledgers, 2, 99).len(), count);
        }
    }

    #[test]
    fn an_aligned_batch_is_delivered_at_one_time_or_else_lags() {
        for (interval_ms, due_ms) in [(100, 11_000), (300, 10_900), (1000, 11_000), (10_000, 10_000)] {
            for settled_ms in [due_ms - interval_ms, due_ms, due_ms + interval_ms] {
                let ledger = &mut ledger(&[((10_000, 0), &[0]), ((10_000, 1), &[0])]);
                let mut group = [Member { id: 0, awaited: 2, settled_ms, aligns_to_ms: Some(interval_ms), ledger }];
                let found = (!complete(&mut group, 99).is_empty(), group[0].lags(10_000));
                assert_eq!(found, (settled_ms >= due_ms, settled_ms > due_ms), "{interval_ms}, {settled_ms}");
            }
        }
    }

    #[test]
    fn a_new_shuffle_does_not_wait_for_what_the_former_program_has_delivered() {
        let mut ledgers = [ledger(&[((1, 0), &[0, 1])]), ledger(&[((1, 0), &[0, 1])])];
        assert_eq!(delivered(&mut ledgers[..1], 0, 99), [(1, 0)]);
        let mut bytes = Vec::new();
        millpond_connector::codec::encode(&ledgers[0], &mut bytes).unwrap();
        assert_eq!(bytes, [1, 1, 0, 1, 0, 10, 2, 0, 1, 1, 0, 1, 0], "the stored layout");
        ledgers[0].parts.clear();
        assert_eq!(delivered(&mut ledgers, 0, 99), [(1, 0)]);
    }
}
