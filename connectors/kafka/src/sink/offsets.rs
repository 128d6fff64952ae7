//! Commits source offsets to a consumer group, for monitoring only. Recovery never reads them, and output does not
//! depend on them.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use millpond_connector::ErrorKind;
use millpond_connector::sink::SourcePositions;

use super::group::{Group, State, lost_producer};
use super::producer::{Failure, Outcome};
use crate::position::{Next, decode_all};

/// Maximum number of offsets per request. Even with the longest names, this stays below the broker's default limit of 1
/// MiB.
const OFFSETS_IN_REQUEST: usize = 1000;
/// Pause after a broker has rejected offsets.
const NO_OFFSETS: Duration = Duration::from_secs(600);
/// Pause after a broker has not answered in time. Each attempt delays the output.
const NO_ANSWER: Duration = Duration::from_secs(60);
/// Interval for resending unchanged offsets. By default a broker forgets them after 7 days.
const SEND_AGAIN: Duration = Duration::from_secs(24 * 3600);

/// Next offset by topic and partition.
pub(super) type Offsets = HashMap<(String, i32), i64>;

/// The offsets that this producer has committed.
#[derive(Default)]
pub(super) struct SentOffsets {
    sent: Offsets,
    /// Time of the last full send.
    since: Option<Instant>,
    /// Set after a broker has rejected offsets: none are sent until then.
    rest_until: Option<Instant>,
}

impl SentOffsets {
    /// Causes all offsets to be sent again.
    pub(super) fn forget(&mut self) {
        (self.sent, self.since) = (Offsets::new(), None);
    }

    pub(super) fn committed(&mut self, offsets: Offsets, now: Instant) {
        self.since.get_or_insert(now);
        self.sent.extend(offsets);
    }

    fn rests(&self, now: Instant) -> bool {
        self.rest_until.is_some_and(|until| now < until)
    }

    /// Returns the offsets of this cluster's sources that have changed since the last commit. They may move backwards
    /// while a sink catches up.
    fn changed(&mut self, positions: &[SourcePositions], cluster: u64, now: Instant) -> Offsets {
        if self.since.is_some_and(|since| now.saturating_duration_since(since) >= SEND_AGAIN) {
            self.forget();
        }
        let mut changed = Offsets::new();
        for source in positions.iter().filter(|source| source.kind == "kafka") {
            // The source itself reports malformed positions.
            for (topic, partition, position) in decode_all(&source.positions).unwrap_or_default() {
                let place = (topic, partition);
                let has_offset = position.cluster == cluster && position.kind != Next::Time;
                if has_offset && self.sent.get(&place) != Some(&position.next) {
                    changed.insert(place, position.next);
                }
            }
        }
        changed
    }
}

impl Group {
    /// Returns whether a transaction would commit some of these offsets.
    pub(super) fn has_new_offsets(&self, positions: &[SourcePositions]) -> bool {
        let (offsets, now) = (&mut self.state().offsets, self.clients.now());
        !offsets.rests(now) && !offsets.changed(positions, self.cluster, now).is_empty()
    }

    /// Adds changed offsets to the transaction and returns those that were accepted. If the broker rejects them, output
    /// is committed without offsets for a while.
    pub(super) fn send_changed_offsets(
        &self,
        state: &mut State,
        positions: &[SourcePositions],
    ) -> (Outcome<()>, Offsets) {
        if state.offsets.rests(self.clients.now()) {
            return (Ok(()), Offsets::new());
        }
        let offsets = state.offsets.changed(positions, self.cluster, self.clients.now());
        let sent = self.send_offsets(state, &offsets);
        let error = match &sent {
            Ok(()) => return (sent, offsets),
            Err(Failure::Producer { fenced: true, .. }) => return (sent, Offsets::new()),
            Err(Failure::Abort(error) | Failure::Producer { error, .. }) => error,
        };
        let rest = if error.kind() == ErrorKind::Configuration { NO_OFFSETS } else { NO_ANSWER };
        tracing::warn!(
            group = self.offsets_group,
            "the offsets of {} partitions could not be committed for monitoring; output is committed without them for {rest:?}: {error}",
            offsets.len()
        );
        state.offsets.rest_until = Some(self.clients.now() + rest);
        let begun = match (&sent, &mut state.producer) {
            // The transaction contains nothing else yet.
            (Err(Failure::Abort(_)), Some(producer)) => producer.abort().and_then(|()| producer.begin()),
            _ => sent,
        };
        (begun, Offsets::new())
    }

    /// Adds offsets to the transaction, before any output. While the previous transaction's markers are being written,
    /// librdkafka retries this request every `retry.backoff.ms`, but one for an output partition only every 20 ms.
    fn send_offsets(&self, state: &mut State, offsets: &Offsets) -> Outcome<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let mut list: Vec<(&str, i32, i64)> =
            offsets.iter().map(|((topic, partition), offset)| (&**topic, *partition, *offset)).collect();
        list.sort_unstable();
        let group = self.cursors.group().ok_or_else(lost_producer)?;
        let Some(producer) = &mut state.producer else { return Err(lost_producer()) };
        // The broker writes the offsets of a request as one record batch, whose size is limited.
        list.chunks(OFFSETS_IN_REQUEST).try_for_each(|part| producer.send_offsets(part, &group))
    }
}

#[cfg(test)]
mod tests {
    use millpond_connector::source::PartitionPosition;

    use super::*;
    use crate::position::Position;

    #[test]
    fn offsets_that_do_not_change_are_sent_once_a_day() {
        let position = Position { cluster: 7, topic_id: Default::default(), next: 3, kind: Next::Offset }.encode();
        let positions = vec![PartitionPosition { partition: "t/0".into(), position }];
        let positions = [SourcePositions { source: "in".into(), kind: "kafka", positions }];
        let (mut sent, now) = (SentOffsets::default(), Instant::now());
        let changed = sent.changed(&positions, 7, now);
        assert_eq!(changed, Offsets::from([(("t".to_owned(), 0), 3)]));
        sent.committed(changed, now);
        assert_eq!(sent.changed(&positions, 7, now + SEND_AGAIN / 2), Offsets::new());
        assert_eq!(sent.changed(&positions, 7, now + SEND_AGAIN).len(), 1);
    }
}
