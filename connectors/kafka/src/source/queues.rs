//! The queues that all partitioned sources share, with Kafka's records and positions.

use std::sync::Arc;

use millpond_connector::source::PartitionPosition;
use millpond_connector::source::partitioned::run::Buffer;
use millpond_connector::source::partitioned::{queues, run, shared};

use crate::messages::Messages;
use crate::position::{Next, Position, TopicId, partition_name};

/// What a batch takes for a record in addition to its content. Unless the budget counts it, a batch of small records takes several
/// times the budget.
pub(super) const DECODED_BYTES: u64 = 96;

/// Topic and partition number. The partitions of a batch are sorted by this key.
pub(crate) type Key = (Arc<str>, i32);
pub(crate) type Queues = queues::Queues<Key, Messages, Origin>;
pub(crate) type PartitionQueue = queues::PartitionQueue<Messages, Origin>;
pub(crate) type Run = run::Run<Messages>;
pub(crate) type Held = queues::Held<Messages>;
pub(crate) type Shared = shared::Shared<Key, Messages, Origin>;
pub(crate) type LiveBatches = shared::LiveBatches<Key, Messages>;

/// What a position contains in addition to an offset.
pub(crate) struct Origin {
    pub(crate) cluster: u64,
    pub(crate) topic_id: TopicId,
    /// Meaning of the queue's `next`. Never an end, which only [`position_of`] returns.
    pub(crate) kind: Next,
    /// The broker could not be asked lately, so there may be records that nobody knows of.
    pub(crate) is_unconfirmed: bool,
    /// The program reads the partition. Others keep their positions.
    pub(crate) is_read: bool,
}

/// Returns an empty queue that continues at a position.
pub(crate) fn queue_at(position: Position) -> PartitionQueue {
    let Position { cluster, topic_id, next, kind } = position;
    let is_at_end = position.is_at_end();
    PartitionQueue::new(
        next,
        is_at_end,
        Origin {
            cluster,
            topic_id,
            kind: if is_at_end || kind == Next::Parked { Next::Offset } else { kind },
            is_unconfirmed: kind == Next::UnconfirmedEnd,
            is_read: kind != Next::Parked,
        },
    )
}

/// Returns the position of a partition, as plans store it.
pub(crate) fn position_of(queue: &PartitionQueue) -> Position {
    let Origin { cluster, topic_id, kind, is_unconfirmed, is_read } = queue.origin;
    let kind = match queue.is_at_end() {
        _ if !is_read && kind == Next::Offset && queue.waiting_records() == 0 => Next::Parked,
        true if is_unconfirmed => Next::UnconfirmedEnd,
        true => Next::End,
        false => kind,
    };
    Position { cluster, topic_id, next: queue.next, kind }
}

/// Whether the offset to read next is known and exists.
pub(crate) fn is_reached(queue: &PartitionQueue) -> bool {
    queue.origin.kind == Next::Offset
}

/// Returns the name and the position of a partition for a plan.
pub(crate) fn stored((topic, partition): &Key, queue: &PartitionQueue) -> PartitionPosition {
    PartitionPosition { partition: partition_name(topic, *partition), position: position_of(queue).encode() }
}

impl Buffer for Messages {
    fn records(&self) -> usize {
        self.len()
    }

    fn bytes(&self) -> u64 {
        self.packed_bytes() + self.len() as u64 * DECODED_BYTES
    }

    fn last_offset(&self) -> Option<i64> {
        Messages::last_offset(self)
    }

    fn timestamp_ms(&self, index: usize) -> Option<i64> {
        Messages::timestamp_ms(self, index)
    }

    fn split_off(&mut self, count: usize) -> Self {
        Messages::split_off(self, count)
    }

    fn append(&mut self, next: Self) {
        Messages::append(self, next);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_keeps_the_position() {
        for kind in [Next::Ahead, Next::Offset, Next::End, Next::Time, Next::UnconfirmedEnd, Next::Parked] {
            let position = Position { cluster: 7, topic_id: TopicId([3; 16]), next: 9, kind };
            assert_eq!(position_of(&queue_at(position)), position);
        }
    }

    #[test]
    fn a_partition_that_has_grown_is_no_longer_at_its_end() {
        let at_end = Position { cluster: 7, topic_id: TopicId([3; 16]), next: 9, kind: Next::End };
        let mut queue = queue_at(at_end);
        queue.high = 10;
        assert_eq!(position_of(&queue), Position { kind: Next::Offset, ..at_end });
    }
}
