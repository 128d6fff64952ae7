//! Checks a source's partitions for changed topics, lost offsets and open transactions.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use millpond_connector::{Error, ErrorKind, Result};

use super::discovery::{Ends, ends};
use super::fetcher::Fetcher;
use super::metrics::add;
use super::queues::{Key, is_reached, position_of, queue_at};
use super::replay::{METADATA_LIMIT, another_cluster, lost, lost_unseen};
use super::topics::keys;
use crate::client::{REQUEST_LIMIT, after};
use crate::native::TopicInfo;
use crate::position::{Next, Position, TopicId, partition_name};
use millpond_connector::source::DataLoss;

/// Interval for checking partitions that are held back or have not reached their starting offset.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a transaction may hold back a partition before a warning is logged.
const HELD_BACK_WARNING: Duration = Duration::from_secs(10);
/// Time limit of offset requests made by the fetching thread.
pub(super) const WHILE_FETCHING: Duration = Duration::from_secs(1);

impl Fetcher {
    pub(super) fn find_all(&mut self) -> Result<()> {
        let limit = self.task.options.broker_timeout;
        let deadline = after(limit);
        let topics = loop {
            let known = self.known();
            if let Some((key, _)) = known.iter().find(|(_, position)| position.cluster != self.cluster) {
                return Err(another_cluster(&partition_name(&key.0, key.1), &self.task.options.brokers));
            }
            let is_known = |topic: &str| known.iter().any(|(key, _)| &*key.0 == topic);
            let topics = self.discovery.first(self.consumers.first(), limit, self.task.first_start, is_known)?;
            match self.settle(&topics, &known) {
                // A broker that has just died is still listed as the leader. Soon its partitions have no leader and are
                // left out.
                Err(error)
                    if error.kind() == ErrorKind::Retry && Instant::now() < deadline && self.task.shared.goes_on() =>
                {
                    self.report("offsets", error);
                    std::thread::sleep(Duration::from_millis(200));
                }
                settled => break settled.map(|()| topics)?,
            }
        };
        // Partitions found later did not exist at the first start.
        self.task.first_start = false;
        let mut all: Vec<Key> = keys(&topics).collect();
        all.retain(|key| self.is_reached(key));
        self.assign(&all)
    }

    /// Checks the known positions, and resolves those of new partitions.
    fn settle(&mut self, topics: &[TopicInfo], known: &[(Key, Position)]) -> Result<()> {
        // Finds topics that were deleted or recreated.
        self.check_all_known(topics, known)?;
        self.note_leaderless(topics);
        let mut present: Vec<Key> = keys(topics).collect();
        {
            let queues = self.task.shared.queues();
            present.retain(|key| queues.partitions.contains_key(key) && !self.leaderless.contains(key));
        }
        let found = self.stable_ends(&present)?;
        for (key, ends) in present.iter().zip(found) {
            self.check_ends(key, ends)?;
        }
        let known: HashSet<&str> = known.iter().map(|(key, _)| &*key.0).collect();
        let is_new = |topic: &str| !known.contains(topic) && !self.task.known_topics.contains(topic);
        let named: Vec<Key> = keys(topics).filter(|key| self.discovery.names(is_new(&key.0))).collect();
        self.by_starting_offsets.extend(named);
        if self.task.first_start {
            self.by_starting_offsets.extend(keys(topics));
        }
        self.look_up_group()?;
        self.add_new(topics, METADATA_LIMIT)?;
        self.fix_starts_without_leader();
        Ok(())
    }

    /// Records which partitions have no leader, so that the others do not wait for them, and logs a warning.
    pub(super) fn note_leaderless(&mut self, topics: &[TopicInfo]) {
        let of = |topic: &TopicInfo| {
            let name: Arc<str> = Arc::from(&*topic.name);
            topic.leaderless.iter().map(move |partition| (Arc::clone(&name), *partition)).collect::<Vec<_>>()
        };
        self.leaderless = topics.iter().flat_map(of).collect();
        self.note_unconfirmed(|key| self.leaderless.contains(key));
        self.tell_unreadable();
        if let Some((topic, partition)) = self.leaderless.iter().min() {
            let more = match self.leaderless.len() {
                1 => String::new(),
                count => format!(" (and {} more)", count - 1),
            };
            let what = format!(
                "source `{}`: partition {topic}/{partition} has no leader{more}: its broker is away. Reading resumes when the broker is back",
                self.task.name
            );
            self.report("leaderless", Error::new(ErrorKind::Retry, what));
        }
    }

    /// Notes which partitions may have records that nobody knows of, so that they do not count as silent, and which ones are read.
    pub(super) fn note_unconfirmed(&self, is_unconfirmed: impl Fn(&Key) -> bool) {
        for (key, queue) in &mut self.task.shared.queues().partitions {
            queue.origin.is_unconfirmed = is_unconfirmed(key);
            queue.origin.is_read = self.discovery.reads(&key.0, key.1);
        }
    }

    /// Returns the positions of the partitions that the program reads. Partitions that it no longer reads keep their
    /// positions.
    pub(super) fn known(&self) -> Vec<(Key, Position)> {
        let queues = self.task.shared.queues();
        let read = queues.partitions.iter().filter(|(key, queue)| !queue.gone && self.discovery.reads(&key.0, key.1));
        read.map(|(key, queue)| (key.clone(), position_of(queue))).collect()
    }

    pub(super) fn is_reached(&self, key: &Key) -> bool {
        self.task.shared.queues().partitions.get(key).is_some_and(|queue| is_reached(queue) && !queue.gone)
    }

    /// Checks that a partition read before is still the same one.
    pub(super) fn check_known(&mut self, topics: &[TopicInfo], key: &Key, position: Position) -> Result<()> {
        let (topic, partition) = (&*key.0, key.1);
        let found = topics.iter().find(|found| found.name == topic && found.error.is_none());
        let Some(found) = found.filter(|found| found.partitions.contains(&partition)) else {
            let what = format!("topic {topic} is gone; partition {partition} was read up to offset {}", position.next);
            // Received records are in the log. Whether anything is missing is known when the topic appears again.
            if self.task.options.keep_records_in_log {
                self.report(&format!("gone {topic}"), Error::new(ErrorKind::Retry, what));
                return Ok(());
            }
            self.lose(&what, None)?;
            if self.discovery.is_pattern() {
                self.forget(topic);
            }
            return Ok(());
        };
        if position.topic_id.is_another(found.id) {
            let what = format!(
                "topic {topic} was deleted and recreated; partition {partition} was read up to offset {} of the old \
                 one",
                position.next
            );
            self.lose(&what, None)?;
            self.restart_partition(key, found.id, 0);
        } else if let Some(queue) = self.task.shared.queues().partitions.get_mut(key) {
            queue.origin.topic_id = found.id;
        }
        Ok(())
    }

    /// Returns the ends of partitions. Retries if a partition seems shorter than before, because a broker that has just
    /// started may not know its last records yet.
    pub(super) fn stable_ends(&self, keys: &[Key]) -> Result<Vec<Ends>> {
        let deadline = Instant::now() + METADATA_LIMIT;
        loop {
            let found = ends(self.consumers.first(), keys, METADATA_LIMIT)?;
            let queues = self.task.shared.queues();
            let short = |(key, ends): (&Key, &Ends)| {
                queues.partitions.get(key).is_some_and(|queue| is_reached(queue) && ends.high < queue.fetched)
            };
            if !keys.iter().zip(&found).any(short) || Instant::now() >= deadline {
                return Ok(found);
            }
            drop(queues);
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Checks that the broker still has the next records of a partition.
    pub(super) fn check_ends(&mut self, key: &Key, ends: Ends) -> Result<()> {
        let (fetched, kind) = {
            let mut queues = self.task.shared.queues();
            let Some(queue) = queues.partitions.get_mut(key) else { return Ok(()) };
            queue.high = queue.high.max(ends.high);
            (queue.fetched, queue.origin.kind)
        };
        if kind == Next::Time {
            return Ok(());
        }
        let reached = kind == Next::Offset;
        let name = partition_name(&key.0, key.1);
        if fetched < ends.low {
            let what = format!("{name} now begins at offset {}, but reading had reached {fetched}", ends.low);
            self.lose(&what, Some((ends.low - fetched) as u64))?;
            self.jump(key, ends.low);
        } else if reached && fetched > ends.high {
            let what = format!(
                "{name} ends at offset {}, but was read up to {fetched}: the broker has lost records",
                ends.high
            );
            self.lose(&what, Some((fetched - ends.high) as u64))?;
            self.jump(key, ends.high);
        } else if !reached
            && fetched <= ends.high
            && let Some(queue) = self.task.shared.queues().partitions.get_mut(key)
        {
            queue.origin.kind = Next::Offset;
        }
        Ok(())
    }

    /// Applies the data loss policy.
    pub(super) fn lose(&mut self, what: &str, count: Option<u64>) -> Result<()> {
        let error = match count {
            Some(count) => lost(&self.task.options, what, count, "offsets"),
            None => lost_unseen(what),
        };
        match self.task.options.lost {
            DataLoss::Stop => Err(error),
            DataLoss::Skip => {
                add(&self.task.metrics.lost_offsets, count.unwrap_or(0));
                tracing::warn!(source = self.task.name, "{error}");
                self.task.events.error(error);
                Ok(())
            }
        }
    }

    fn jump(&self, key: &Key, to: i64) {
        if let Some(queue) = self.task.shared.queues().partitions.get_mut(key) {
            queue.jump(to);
        }
    }

    /// Restarts a partition whose topic was recreated.
    pub(super) fn restart_partition(&self, key: &Key, topic_id: TopicId, next: i64) {
        let position = Position { cluster: self.cluster, topic_id, next, kind: Next::Offset };
        self.task.shared.queues().partitions.insert(key.clone(), queue_at(position));
    }

    pub(super) fn look_after(&mut self) -> Result<()> {
        let now = Instant::now();
        if now >= self.next_look {
            self.next_look = now + LOOK_EVERY.min(self.task.options.discovery_interval);
            self.look_at_ends(now)?;
        }
        if std::mem::take(&mut self.task.shared.queues().lacks_partitions) || now >= self.next_discovery {
            self.next_discovery = after(Duration::MAX);
            self.discover()?;
            // Counted from the end of the discovery. With unavailable brokers it may take long, and nothing is fetched
            // meanwhile.
            self.next_discovery = self.next_discovery.min(after(self.task.options.discovery_interval));
        }
        Ok(())
    }

    /// Checks for partitions held back by an open transaction (H7), and for those that have not reached their starting
    /// offset.
    fn look_at_ends(&mut self, now: Instant) -> Result<()> {
        let (mut held_back, mut blocked) = (0, None);
        for (key, watched) in &mut self.partitions {
            let cached = self.consumers.high_watermark(key);
            // Before the first response, the end that the start has asked for stays valid. Missed batches wait for the
            // records before it.
            if let (Some(end), Some(queue)) = (cached, self.task.shared.queues().partitions.get_mut(key)) {
                queue.high = end;
            }
            let end = cached.unwrap_or(0);
            match watched.at_end.filter(|at| watched.assigned && end > *at) {
                // Records have arrived after the end that was reached, so the partition is not held back.
                Some(at) if self.task.shared.queues().partitions.get(key).is_some_and(|queue| queue.fetched > at) => {
                    watched.held_back_since = None;
                }
                Some(at) => {
                    let since = *watched.held_back_since.get_or_insert(now);
                    held_back += u64::from(now > since);
                    if now - since >= HELD_BACK_WARNING {
                        blocked.get_or_insert_with(|| (partition_name(&key.0, key.1), at, end - at));
                    }
                }
                None => watched.held_back_since = None,
            }
        }
        if let Some((partition, at, waiting)) = blocked {
            let what = format!(
                "{partition}: a transaction that another producer left open blocks readers at offset {at}; {waiting} offsets are waiting behind it"
            );
            self.report("held back", Error::new(ErrorKind::Retry, what));
        }
        self.task.metrics.held_back_partitions.store(held_back, Ordering::Relaxed);

        let unreached: Vec<Key> = {
            let queues = self.task.shared.queues();
            let unreached =
                queues.partitions.iter().filter(|(_, queue)| !is_reached(queue)).map(|(key, _)| key.clone());
            unreached.filter(|key| self.discovery.reads(&key.0, key.1) && !self.leaderless.contains(key)).collect()
        };
        if unreached.is_empty() {
            return Ok(());
        }
        let found =
            self.resolve_times(&unreached).and_then(|()| ends(self.consumers.first(), &unreached, WHILE_FETCHING));
        match found {
            Ok(found) => {
                for (key, ends) in unreached.iter().zip(found) {
                    self.check_ends(key, ends)?;
                }
                let reached: Vec<Key> = unreached.into_iter().filter(|key| self.is_reached(key)).collect();
                self.assign(&reached)
            }
            Err(error) => {
                self.next_look = now + REQUEST_LIMIT;
                self.report("ends", error);
                Ok(())
            }
        }
    }
}
