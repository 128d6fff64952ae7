//! Binary format of partition positions (crates/engine/FORMAT.md, "Positions of a Kafka source").
//!
//! An offset alone does not identify a record. A topic that is deleted and recreated reuses its offsets (H5), and so
//! does another cluster behind the same host names (H4). A position therefore includes both ids.

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::source::PartitionPosition;
use millpond_connector::source::SeekTo;
use millpond_connector::{Error, ErrorKind, Result};

const VERSION: u8 = 2;

/// A topic id; all zeros if the broker does not provide one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct TopicId(pub(crate) [u8; 16]);

impl TopicId {
    pub(crate) fn from_bits(most: i64, least: i64) -> Self {
        TopicId((u128::from(most as u64) << 64 | u128::from(least as u64)).to_be_bytes())
    }

    /// Whether both ids are known and differ, which means that the topic was deleted and recreated.
    pub(crate) fn is_another(self, other: TopicId) -> bool {
        let unknown = TopicId::default();
        self != unknown && other != unknown && self != other
    }
}

/// Hash of a cluster id. Positions store the hash because every partition of every plan includes it.
pub(crate) fn cluster_hash(cluster_id: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(cluster_id.as_bytes())
}

/// Returns the topics that a source with these positions has read last. Positions of other kinds of sources have none.
pub(crate) fn topics_of(positions: &[PartitionPosition]) -> std::collections::BTreeSet<String> {
    let all = decode_all(positions).unwrap_or_default().into_iter();
    all.filter(|(.., position)| position.kind != Next::Parked).map(|(topic, ..)| topic).collect()
}

/// Meaning of [`Position::next`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// A starting offset that the partition has not reached yet.
    Ahead,
    /// Offset of the next record.
    Offset,
    /// Like `Offset`, and the partition had no further records when the batch was planned.
    End,
    /// A timestamp in milliseconds since the epoch: reading starts at the first record that is not older. Used if the
    /// partition had no leader to resolve the offset.
    Time,
    /// Like `End`, but the broker could not be asked lately.
    UnconfirmedEnd,
    /// Like `Offset`, but the program no longer reads the partition.
    Parked,
    /// Nothing: the partition does not exist yet. It would be the first that a task of a cluster has of its topic.
    Absent,
}

/// Position of a partition. All records before `next` belong to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) cluster: u64,
    pub(crate) topic_id: TopicId,
    pub(crate) next: i64,
    pub(crate) kind: Next,
}

impl Position {
    pub(crate) const ABSENT: Position =
        Position { cluster: 0, topic_id: TopicId([0; 16]), next: 0, kind: Next::Absent };

    /// Whether the partition had no further records, as far as the source knew.
    pub(crate) fn is_at_end(&self) -> bool {
        matches!(self.kind, Next::End | Next::UnconfirmedEnd)
    }

    /// Whether there was nothing for the program to read when the batch was planned.
    pub(crate) fn is_caught_up(&self) -> bool {
        matches!(self.kind, Next::End | Next::Ahead | Next::Parked)
    }

    pub(crate) fn moved(self, to: SeekTo) -> Result<Position> {
        let kind = match (self.kind, to) {
            (Next::Absent | Next::Parked, _) => return Ok(self),
            (_, SeekTo::Offset(_)) => Next::Offset,
            (_, SeekTo::TimeMs(_)) => Next::Time,
        };
        Ok(Position { next: to.number()?, kind, ..self })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.u8(VERSION);
        out.u8(self.kind as u8);
        out.u64(self.cluster);
        out.fixed(&self.topic_id.0);
        out.u64(self.next as u64);
        out.into_bytes()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Position> {
        let mut reader = Reader::new("a position of a Kafka source", bytes);
        let version = reader.version(VERSION)?;
        let kind = match reader.u8()? {
            0 => Next::Ahead,
            1 => Next::Offset,
            2 if version > 1 => Next::End,
            3 if version > 1 => Next::Time,
            4 if version > 1 => Next::UnconfirmedEnd,
            5 if version > 1 => Next::Parked,
            6 if version > 1 => Next::Absent,
            // Version 2 has gained kinds over time.
            kind if version > 1 => return Err(reader.unknown("kind", kind)),
            kind => return Err(reader.broken(&format!("a position of kind {kind}"))),
        };
        let cluster = reader.u64()?;
        let topic_id = TopicId(reader.fixed()?);
        let next = i64::try_from(reader.u64()?).map_err(|_| reader.broken("an offset beyond 2^63"))?;
        reader.end()?;
        Ok(Position { cluster, topic_id, next, kind })
    }
}

/// Returns `topic/3`.
pub(crate) fn partition_name(topic: &str, partition: i32) -> String {
    format!("{topic}/{partition}")
}

/// Parses `topic/3`. Topic names cannot contain a slash.
pub(crate) fn parse_partition_name(name: &str) -> Result<(&str, i32)> {
    name.rsplit_once('/')
        .and_then(|(topic, number)| Some((topic, number.parse().ok()?)))
        .ok_or_else(|| Error::new(ErrorKind::Restore, format!("`{name}` is not a partition of a Kafka topic")))
}

/// Decodes the positions of a plan or a restart, without those of absent partitions and answers. A plan has these last, so its ranges keep their indexes.
pub(crate) fn decode_all(positions: &[PartitionPosition]) -> Result<Vec<(String, i32, Position)>> {
    positions
        .iter()
        .filter(|position| !position.is_answer())
        .map(|position| {
            let (topic, partition) = parse_partition_name(&position.partition)?;
            let decoded = Position::decode(&position.position).map_err(|error| error.context(&position.partition))?;
            Ok((topic.to_owned(), partition, decoded))
        })
        .filter(|decoded| !matches!(decoded, Ok((_, _, Position::ABSENT))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_come_back_as_written() {
        let position = Position { cluster: 7, topic_id: TopicId([3; 16]), next: 1 << 40, kind: Next::Offset };
        for kind in [Next::Ahead, Next::Offset, Next::End, Next::Time, Next::UnconfirmedEnd, Next::Parked, Next::Absent]
        {
            let position = Position { kind, ..position };
            assert_eq!(Position::decode(&position.encode()).ok(), Some(position));
        }
        // Version 1 had only the first two kinds.
        let mut old = position.encode();
        old[0] = 1;
        assert_eq!(Position::decode(&old).ok(), Some(position));
        old[1] = Next::Time as u8;
        assert!(Position::decode(&old).is_err());
        for length in 0..position.encode().len() {
            assert!(Position::decode(&position.encode()[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn partition_names_come_back() {
        assert_eq!(parse_partition_name(&partition_name("a.b-c", 12)).ok(), Some(("a.b-c", 12)));
        assert!(parse_partition_name("a").is_err());
        assert!(parse_partition_name("a/b").is_err());
    }

    #[test]
    fn an_unknown_topic_id_is_no_other_topic() {
        let (a, b) = (TopicId([1; 16]), TopicId([2; 16]));
        assert!(a.is_another(b));
        assert!(!a.is_another(a));
        assert!(!a.is_another(TopicId::default()));
    }

    #[test]
    fn a_later_version_or_kind_is_called_newer() {
        for bytes in [[VERSION + 1, 1], [VERSION, 200]] {
            let Err(error) = Position::decode(&bytes) else { panic!("it was accepted") };
            assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
        }
    }
}
