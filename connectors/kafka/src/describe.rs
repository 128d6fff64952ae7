//! Describes what Kafka sources and sinks store in a pipeline's directory.

use millpond_connector::BatchTime;
use millpond_connector::inspect::Inspect;
use millpond_connector::source::PartitionPosition;

use crate::position::{Next, Position};
use crate::sink::Remembered;

/// Describes the positions of Kafka sources, and the clusters and transactional ids of Kafka sinks.
#[derive(Clone, Copy, Debug)]
pub struct InspectKafka;

impl Inspect for InspectKafka {
    fn position(&self, kind: &str, position: &PartitionPosition) -> Option<String> {
        (kind == "kafka").then(|| describe_position(&position.position))?
    }

    fn sink(&self, description: &str, remembered: &[u8]) -> Option<String> {
        let ids = describe_sink(remembered)?;
        // The description already contains a transactional id that was set explicitly.
        let kind = description.split(", transactional id").next().filter(|kind| !kind.is_empty());
        Some(format!("{}, {ids}", kind.unwrap_or("Kafka")))
    }
}

/// Describes a partition's position, for example `offset 4711`; `None` if the bytes are malformed.
pub(crate) fn describe_position(bytes: &[u8]) -> Option<String> {
    let position = Position::decode(bytes).ok()?;
    Some(match position.kind {
        Next::Offset | Next::End | Next::UnconfirmedEnd => format!("offset {}", position.next),
        Next::Parked => format!("offset {}, not read at present", position.next),
        Next::Absent => "its first record, once the partition exists".into(),
        Next::Ahead => format!("offset {}, which the partition has not reached yet", position.next),
        Next::Time => {
            let since = BatchTime::from_ms(position.next as u64);
            format!("the first record since {since}: the partition had no leader to resolve the offset")
        }
    })
}

/// Describes the cluster and transactional ids that a sink stores; `None` if the bytes are not from a Kafka sink.
pub(crate) fn describe_sink(remembered: &[u8]) -> Option<String> {
    if remembered.is_empty() {
        return None;
    }
    let remembered = Remembered::decode(remembered).ok()?;
    let ids = match remembered.transactional_ids() {
        [] => return None,
        [id] => format!("transactional id {id}"),
        // The order does not say which one is current.
        ids => format!("transactional ids {}", ids.join(", ")),
    };
    Some(format!("{ids}, cluster {}", remembered.cluster_id()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_told_in_offsets_and_other_bytes_not_at_all() {
        let position = |kind| Position { cluster: 1, topic_id: Default::default(), next: 4711, kind }.encode();
        assert_eq!(describe_position(&position(Next::Offset)).as_deref(), Some("offset 4711"));
        assert_eq!(describe_position(&position(Next::End)).as_deref(), Some("offset 4711"));
        assert!(describe_position(&position(Next::Ahead)).is_some_and(|text| text.contains("not reached")));
        assert!(describe_position(&position(Next::Time)).is_some_and(|text| text.contains("no leader")));
        assert_eq!(describe_position(b"garbage"), None);
    }

    #[test]
    fn a_sink_is_told_by_its_ids() {
        let mut remembered = Remembered::default();
        assert_eq!(describe_sink(&remembered.encode()), None);
        remembered.add("cluster", "old");
        remembered.add("cluster", "new");
        let text = describe_sink(&remembered.encode());
        assert_eq!(text.as_deref(), Some("transactional ids old, new, cluster cluster"));
        assert_eq!(describe_sink(b"MPFD\x01/out"), None);
    }
}
