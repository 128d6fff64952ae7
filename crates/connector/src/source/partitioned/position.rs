//! Binary format of partition positions (crates/engine/FORMAT.md, "Partitioned logs").

use std::sync::Arc;

use super::queues::PartitionQueue;
use super::run::Buffer;
use crate::bytes::{Reader, Writer};
use crate::error::Result;
use crate::source::PartitionPosition;

const VERSION: u8 = 1;

/// What is known about the end of a partition when a batch is planned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// There may be further records.
    NotReached = 1,
    /// There were no further records.
    Reached = 2,
    /// Like `Reached`, but the log could not be asked lately.
    InDoubt = 3,
}

/// Whether the log could not be asked lately, so that a partition may have records that nobody knows of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InDoubt(pub(super) bool);

/// Returns the position to store for a partition.
pub(super) fn stored<B: Buffer>(name: &Arc<str>, queue: &PartitionQueue<B, InDoubt>) -> PartitionPosition {
    let end = match (queue.is_at_end(), queue.origin) {
        (false, _) => End::NotReached,
        (true, InDoubt(false)) => End::Reached,
        (true, InDoubt(true)) => End::InDoubt,
    };
    PartitionPosition { partition: name.to_string(), position: encode(queue.next, end) }
}

/// Encodes the offset of the next record, and what is known about the end.
pub fn encode(next: i64, end: End) -> Vec<u8> {
    let mut out = Writer::new();
    out.u8(VERSION);
    out.u8(end as u8);
    out.u64(next as u64);
    out.into_bytes()
}

/// Reverses [`encode`].
pub fn decode(bytes: &[u8]) -> Result<(i64, End)> {
    let mut reader = Reader::new("a position of a partitioned source", bytes);
    reader.version(VERSION)?;
    let end = match reader.u8()? {
        1 => End::NotReached,
        2 => End::Reached,
        3 => End::InDoubt,
        kind => return Err(reader.unknown("kind", kind)),
    };
    let next = i64::try_from(reader.u64()?).map_err(|_| reader.broken("an offset beyond 2^63"))?;
    reader.end()?;
    Ok((next, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_come_back_as_written() {
        for position in [(0, End::NotReached), (7, End::InDoubt), (i64::MAX, End::Reached)] {
            let bytes = encode(position.0, position.1);
            assert_eq!(decode(&bytes).unwrap(), position);
            for length in 0..bytes.len() {
                assert!(decode(&bytes[..length]).is_err(), "{length} bytes");
            }
        }
        assert!(decode(&[VERSION, 4, 0, 0, 0, 0, 0, 0, 0, 0]).is_err(), "an unknown kind");
        assert!(decode(&[VERSION, 1, 0, 0, 0, 0, 0, 0, 0, 0x80]).is_err(), "a negative offset");
    }
}
