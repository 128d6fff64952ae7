//! Start positions of partitions that no plan contains yet.

use std::collections::{BTreeMap, BTreeSet};

use millpond_connector::Result;
use millpond_connector::source::PartitionPosition;

use super::discovery::{ends, starting_offsets};
use super::fetcher::{Fetcher, WatchedTopic};
use super::options::{Options, StartingOffsets, Subscription};
use super::queues::{Key, Queues, queue_at};
use super::topics::keys;
use super::watch::WHILE_FETCHING;
use crate::native::TopicInfo;
use crate::position::{Next, Position, TopicId, partition_name};

/// Returns a position for each named topic of which a task has no partition. Without it, a later start would take the topic for one that
/// the program has added, and skip the first records of a new partition.
pub(super) fn absent_partitions(options: &Options, queues: &Queues) -> Vec<PartitionPosition> {
    let task = options.task.as_ref().filter(|_| options.starting != StartingOffsets::Earliest);
    let (Some(task), Subscription::Topics(topics)) = (task, &options.subscription) else { return Vec::new() };
    let is_absent = |topic: &&String| !queues.partitions.keys().any(|key| *key.0 == ***topic);
    let position = |topic: &String| PartitionPosition {
        partition: partition_name(topic, task.number.cast_signed()),
        position: Position::ABSENT.encode(),
    };
    BTreeSet::from_iter(topics).into_iter().filter(is_absent).map(position).collect()
}

impl Fetcher {
    /// Adds unknown partitions that have a leader. Partitions that existed at the first start, or whose topic the
    /// program named later, begin at the starting offsets. Others begin at their first record.
    pub(super) fn add_new(&mut self, topics: &[TopicInfo], limit: std::time::Duration) -> Result<Vec<Key>> {
        let new: Vec<Key> = {
            let queues = self.task.shared.queues();
            let is_new = |key: &Key| !queues.partitions.contains_key(key) && !self.leaderless.contains(key);
            keys(topics).filter(is_new).collect()
        };
        for topic in topics.iter().filter(|topic| topic.error.is_none()) {
            self.topics.entry(topic.name.clone()).or_insert(WatchedTopic { id: topic.id, missed: 0, was_seen: true });
        }
        if new.is_empty() {
            return Ok(new);
        }
        let (mut new, others): (Vec<Key>, Vec<Key>) =
            new.into_iter().partition(|key| self.by_starting_offsets.contains(key));
        let mut offsets = starting_offsets(self.consumers.first(), &new, &self.task.options.starting, limit)?;
        offsets.extend(starting_offsets(self.consumers.first(), &others, &StartingOffsets::Earliest, limit)?);
        new.extend(others);
        let found = ends(self.consumers.first(), &new, limit)?;
        for ((key, next), ends) in new.iter().zip(offsets).zip(found) {
            self.add(key, next, if next <= ends.high { Next::Offset } else { Next::Ahead });
        }
        Ok(new)
    }

    fn add(&self, key: &Key, next: i64, kind: Next) {
        let topic_id = self.topics.get(&*key.0).map_or_else(TopicId::default, |topic| topic.id);
        let position = Position { cluster: self.cluster, topic_id, next, kind };
        self.task.shared.queues().partitions.insert(key.clone(), queue_at(position));
    }

    /// Fixes the start position of partitions without a leader. Otherwise a later start would treat them as new
    /// partitions and read them from the beginning.
    pub(super) fn fix_starts_without_leader(&self) {
        let new: Vec<Key> = {
            let queues = self.task.shared.queues();
            let is_new = |key: &&Key| self.by_starting_offsets.contains(*key) && !queues.partitions.contains_key(*key);
            self.leaderless.iter().filter(is_new).cloned().collect()
        };
        for key in new {
            match &self.task.options.starting {
                // The offsets of a group are given by the time that a partition needs them.
                StartingOffsets::Earliest | StartingOffsets::OfGroup(_) => {}
                StartingOffsets::Latest => self.add(&key, self.task.started_ms as i64, Next::Time),
                StartingOffsets::ByTimestamp(time_ms) => self.add(&key, *time_ms as i64, Next::Time),
                StartingOffsets::Given(given) => {
                    if let Some(offset) = given.get(&(key.0.to_string(), key.1)) {
                        self.add(&key, *offset as i64, Next::Ahead);
                    }
                }
            }
        }
    }

    /// Resolves start timestamps to offsets for partitions that have a leader now.
    pub(super) fn resolve_times(&self, partitions: &[Key]) -> Result<()> {
        let mut by_time: BTreeMap<i64, Vec<Key>> = BTreeMap::new();
        {
            let queues = self.task.shared.queues();
            for key in partitions {
                if let Some(queue) = queues.partitions.get(key).filter(|queue| queue.origin.kind == Next::Time) {
                    by_time.entry(queue.next).or_default().push(key.clone());
                }
            }
        }
        for (time_ms, keys) in by_time {
            let starting = StartingOffsets::ByTimestamp(time_ms as u64);
            let offsets = starting_offsets(self.consumers.first(), &keys, &starting, WHILE_FETCHING)?;
            let mut queues = self.task.shared.queues();
            for (key, offset) in keys.iter().zip(offsets) {
                if let Some(queue) = queues.partitions.get_mut(key) {
                    queue.start_at(offset);
                    queue.origin.kind = Next::Offset;
                }
            }
        }
        Ok(())
    }
}
