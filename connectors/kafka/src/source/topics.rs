//! Handles topics and partitions that appear or disappear, while a source runs or between two runs.

use std::collections::HashSet;
use std::error::Error as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_connector::Result;
use millpond_connector::incidents::Incident;

use super::fetcher::{Fetcher, WatchedTopic};
use super::keyed::Uneven;
use super::queues::{Key, PartitionQueue, position_of};
use super::replay::METADATA_LIMIT;
use super::watch::WHILE_FETCHING;
use crate::native::TopicInfo;
use crate::position::{Position, TopicId, partition_name};

/// Number of consecutive discoveries without a topic before it counts as deleted. The metadata of a broker that has
/// just started may be incomplete.
const GONE_AFTER: u32 = 3;

impl Fetcher {
    /// Finds new and deleted topics and partitions.
    pub(super) fn discover(&mut self) -> Result<()> {
        let topics = match self.discovery.topics(self.consumers.first(), METADATA_LIMIT) {
            Ok(topics) => topics,
            Err(error) if error.source().is_some_and(|cause| cause.is::<Uneven>()) => return Err(error),
            // The broker is unavailable. Try again at the next discovery.
            Err(error) => {
                self.report("discovery", error);
                self.note_unconfirmed(|_| true);
                return self.refusal.check(Instant::now(), &self.task.name, &self.task.options.brokers);
            }
        };
        self.refusal.let_in();
        self.note_leaderless(&topics);
        let names: Vec<String> = self.topics.keys().cloned().collect();
        for name in names {
            let found = topics.iter().find(|topic| topic.name == name && topic.error.is_none());
            let Some(watched) = self.topics.get_mut(&name) else { continue };
            watched.was_seen |= found.is_some();
            match found {
                None => {
                    watched.missed += 1;
                    if watched.missed == GONE_AFTER {
                        self.topic_is_gone(&name)?;
                    } else {
                        self.next_discovery = self.next_discovery.min(Instant::now() + Duration::from_secs(1));
                    }
                }
                Some(found) if watched.id.is_another(found.id) => {
                    watched.id = found.id;
                    watched.missed = 0;
                    let (id, partitions) = (found.id, found.partitions.clone());
                    self.topic_was_made_again(&name, id, &partitions)?;
                }
                Some(_) => watched.missed = 0,
            }
        }
        // For topics read by an earlier run and recreated since, the stored positions show the change.
        let mut known = self.known();
        let is_there = |name: &str| topics.iter().any(|topic| topic.name == name && topic.error.is_none());
        known.retain(|(key, _)| !self.topics.contains_key(&*key.0) && is_there(&key.0));
        self.check_all_known(&topics, &known)?;
        let new = match self.add_new(&topics, WHILE_FETCHING) {
            Ok(new) => new,
            Err(error) => {
                self.report("discovery", error);
                return Ok(());
            }
        };
        if !new.is_empty() {
            tracing::info!(
                source = self.task.name,
                "{} new partitions, starting with {}/{}",
                new.len(),
                new[0].0,
                new[0].1
            );
        }
        let mut present: Vec<Key> = keys(&topics).collect();
        present.retain(|key| self.is_reached(key) && !self.rests(key));
        if self.given_up && present.iter().any(|key| !self.partitions.get(key).is_some_and(|w| w.assigned)) {
            self.reopen()?;
        }
        self.assign(&present)
    }

    fn topic_is_gone(&mut self, topic: &str) -> Result<()> {
        // With a pattern, topics may be deleted once they have been read completely.
        if self.discovery.is_pattern() && self.is_read_whole(topic) {
            if self.topics.get(topic).is_some_and(|watched| watched.was_seen) {
                tracing::info!(source = self.task.name, "topic {topic} was deleted, after it had been read to its end");
            } else {
                let detail = format!("topic {topic} was deleted during downtime, and may have got more records before");
                self.task.incidents.part(topic).note(Incident::UnknownPosition, 1, detail);
            }
        } else {
            self.lose(&format!("topic {topic} was deleted; its unread records are lost"), None)?;
        }
        self.drop_topic(topic)?;
        if self.discovery.is_pattern() {
            self.forget(topic);
        }
        Ok(())
    }

    /// Whether all records that the broker has reported for a topic were fetched.
    fn is_read_whole(&self, topic: &str) -> bool {
        self.all_of(topic, PartitionQueue::is_read_whole)
    }

    /// Whether a condition holds for all known partitions of a topic. Returns `false` if there are none.
    fn all_of(&self, topic: &str, is_true: impl Fn(&PartitionQueue) -> bool) -> bool {
        let queues = self.task.shared.queues();
        let mut of_topic = queues.partitions.iter().filter(|(key, _)| &*key.0 == topic).peekable();
        of_topic.peek().is_some() && of_topic.all(|(_, queue)| is_true(queue))
    }

    /// Removes a deleted topic from the positions.
    pub(super) fn forget(&mut self, topic: &str) {
        self.topics.remove(topic);
        let mut queues = self.task.shared.queues();
        queues.partitions.iter_mut().filter(|(key, _)| &*key.0 == topic).for_each(|(_, queue)| queue.gone = true);
    }

    fn drop_topic(&mut self, topic: &str) -> Result<()> {
        let keys: Vec<Key> = self.partitions.keys().filter(|key| &*key.0 == topic).cloned().collect();
        keys.iter().try_for_each(|key| self.unassign(key))
    }

    fn topic_was_made_again(&mut self, topic: &str, id: TopicId, partitions: &[i32]) -> Result<()> {
        if self.discovery.is_pattern() && self.all_of(topic, |queue| position_of(queue).is_at_end()) {
            tracing::info!(source = self.task.name, "topic {topic} was recreated, after it had been read to its end");
        } else {
            let what = format!("topic {topic} was deleted and recreated; the unread records of the old one are lost");
            self.lose(&what, None)?;
        }
        self.drop_topic(topic)?;
        for partition in partitions {
            self.restart_partition(&(Arc::from(topic), *partition), id, 0);
        }
        Ok(())
    }

    /// Returns the pattern's topics that the last plan had read to the end. These may be deleted or recreated during
    /// downtime.
    fn finished<'k>(&self, known: &'k [(Key, Position)]) -> HashSet<&'k str> {
        if !self.discovery.is_pattern() {
            return HashSet::new();
        }
        let mut finished: HashSet<&str> = known.iter().map(|(key, _)| &*key.0).collect();
        for (key, _) in known.iter().filter(|(_, position)| !position.is_at_end()) {
            finished.remove(&*key.0);
        }
        finished
    }

    /// Checks that topics read before are still the same ones.
    pub(super) fn check_all_known(&mut self, topics: &[TopicInfo], known: &[(Key, Position)]) -> Result<()> {
        let finished = self.finished(known);
        for (key, position) in known {
            let topic = &*key.0;
            let found = topics.iter().find(|found| found.name == topic && found.error.is_none());
            match found {
                None if finished.contains(topic) => {
                    // The metadata of a broker that has just started may be incomplete. Later discoveries decide.
                    self.topics.entry(topic.to_owned()).or_insert(WatchedTopic {
                        id: position.topic_id,
                        missed: 1,
                        was_seen: false,
                    });
                }
                Some(found) if finished.contains(topic) && position.topic_id.is_another(found.id) => {
                    let name = partition_name(topic, key.1);
                    let detail = format!(
                        "the topic of {name} was recreated during downtime, and the old one may have got more records"
                    );
                    self.task.incidents.part(topic).note(Incident::UnknownPosition, 1, detail);
                    self.restart_partition(key, found.id, 0);
                }
                _ => self.check_known(topics, key, *position)?,
            }
        }
        Ok(())
    }
}

/// Returns the partitions of all topics that exist.
pub(super) fn keys(topics: &[TopicInfo]) -> impl Iterator<Item = Key> + '_ {
    topics.iter().filter(|topic| topic.error.is_none()).flat_map(|topic| {
        let name: Arc<str> = Arc::from(&*topic.name);
        topic.partitions.iter().map(move |partition| (Arc::clone(&name), *partition))
    })
}
