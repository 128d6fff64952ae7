//! Finds partitions, and resolves starting offsets.

use std::time::{Duration, Instant};

use millpond_connector::cluster::Task;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use regex::Regex;

use super::keyed::check_topic;
use super::options::{Options, StartingOffsets, Subscription};
use super::queues::Key;
use crate::client::{Consumer, after, client_of, retry, serve};
use crate::error::failed;
use crate::native::{TopicInfo, describe_topics};

/// Maximum time that a subscribed topic may be unknown: brokers learn of new topics with a delay.
const UNKNOWN_TOPIC_LIMIT: Duration = Duration::from_secs(10);
/// Kafka's internal topics, which a pattern never matches. Neither does it match cursor topics: a source that reads its
/// own sink's cursors would never be idle.
const INTERNAL: &[&str] = &["__consumer_offsets", "__transaction_state", "__share_group_state"];
pub(crate) const CURSOR_TOPIC_SUFFIX: &str = ".millpond-cursor";
/// End of the name of the topic with the plans of an application in a cluster.
pub(crate) const TASK_TOPIC_SUFFIX: &str = ".millpond-tasks";
/// End of the names of the consumer group of a cluster, and of the topic for its heartbeats.
pub(crate) const MEMBERS_SUFFIX: &str = ".millpond-members";

/// Finds the topics and partitions that a source reads.
pub(crate) struct Discovery {
    subscription: Subscription,
    pattern: Option<Regex>,
    task: Option<Task>,
    is_co_partitioned: bool,
}

impl Discovery {
    pub(crate) fn new(options: &Options) -> Result<Self> {
        let pattern = match &options.subscription {
            Subscription::Pattern(pattern) => Some(Regex::new(&format!("^(?:{pattern})$")).map_err(|error| {
                Error::new(ErrorKind::Configuration, format!("`{pattern}` is not a valid regex")).with_source(error)
            })?),
            _ => None,
        };
        Ok(Discovery {
            subscription: options.subscription.clone(),
            pattern,
            task: options.task.clone(),
            is_co_partitioned: options.is_co_partitioned,
        })
    }

    /// Whether the subscription includes a partition.
    pub(crate) fn reads(&self, topic: &str, partition: i32) -> bool {
        match &self.subscription {
            Subscription::Topics(topics) => topics.iter().any(|of| of == topic),
            Subscription::Assigned(partitions) => {
                partitions.iter().any(|(of, number)| of == topic && *number == partition)
            }
            Subscription::Pattern(_) => self.matches(topic),
        }
    }

    /// Whether topics can appear and disappear without a change of the program.
    pub(crate) fn is_pattern(&self) -> bool {
        matches!(self.subscription, Subscription::Pattern(_))
    }

    /// Whether a partition found for the first time at a start was named by the program, rather than having appeared on
    /// its own. `is_new` says that its topic is new too.
    pub(crate) fn names(&self, is_new: bool) -> bool {
        match &self.subscription {
            Subscription::Topics(_) => is_new,
            Subscription::Assigned(_) => true,
            Subscription::Pattern(_) => false,
        }
    }

    /// Returns the current topics with the partitions to read. A topic that the program names but that does not exist
    /// is included with its error.
    pub(crate) fn topics(&self, consumer: &Consumer, limit: Duration) -> Result<Vec<TopicInfo>> {
        let names = match &self.subscription {
            Subscription::Topics(topics) => topics.clone(),
            Subscription::Assigned(partitions) => partitions.iter().map(|(topic, _)| topic.clone()).collect(),
            Subscription::Pattern(_) => self.matching(consumer, limit)?,
        };
        let mut names = names;
        names.sort();
        names.dedup();
        let describe = |limit| describe_topics(client_of(consumer), &names, limit);
        let mut topics = retry(limit, describe, || serve(consumer))
            .map_err(|error| failed(format!("cannot describe the topics {}", names.join(", ")), error))?;
        if let Some(task) = self.task.as_ref().filter(|_| self.is_co_partitioned) {
            topics.iter().try_for_each(|topic| check_topic(topic, task))?;
        }
        if let Subscription::Assigned(wanted) = &self.subscription {
            for topic in &mut topics {
                let TopicInfo { name, partitions, leaderless, .. } = topic;
                let is_wanted = |partition: &i32| wanted.contains(&(name.clone(), *partition));
                partitions.retain(is_wanted);
                leaderless.retain(is_wanted);
            }
        }
        for topic in &mut topics {
            topic.partitions.retain(|partition| self.is_of_task(*partition));
            topic.leaderless.retain(|partition| self.is_of_task(*partition));
        }
        Ok(topics)
    }

    /// Whether the task reads the partitions with this number.
    fn is_of_task(&self, partition: i32) -> bool {
        self.task.as_ref().is_none_or(|task| task.has_partition(partition.unsigned_abs()))
    }

    fn matching(&self, consumer: &Consumer, limit: Duration) -> Result<Vec<String>> {
        let metadata = retry(limit, |limit| consumer.fetch_metadata(None, limit), || serve(consumer))
            .map_err(|error| failed("cannot list the topics of the cluster", error))?;
        let names = metadata.topics().iter().map(|topic| topic.name());
        Ok(names.filter(|name| self.matches(name)).map(str::to_owned).collect())
    }

    /// Whether the pattern includes this topic. Kafka's internal topics and cursor topics are excluded.
    fn matches(&self, name: &str) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(name))
            && !INTERNAL.contains(&name)
            && !name.ends_with(CURSOR_TOPIC_SUFFIX)
            && !name.ends_with(TASK_TOPIC_SUFFIX)
            && !name.ends_with(MEMBERS_SUFFIX)
            && !crate::sink::is_cursor_topic(name)
    }

    /// Like [`topics`](Self::topics), but waits briefly for missing topics that the program names.
    ///
    /// `may_miss` selects topics whose absence the caller handles. With `leaders`, also waits up to 10 seconds until
    /// all partitions have a leader, which a new topic lacks at first.
    pub(crate) fn first(
        &self,
        consumer: &Consumer,
        limit: Duration,
        leaders: bool,
        may_miss: impl Fn(&str) -> bool,
    ) -> Result<Vec<TopicInfo>> {
        let deadline = after(UNKNOWN_TOPIC_LIMIT.min(limit));
        loop {
            let topics = self.topics(consumer, limit)?;
            let missing = self.missing(&topics, &may_miss);
            let is_led = |topic: &TopicInfo| topic.leaderless.is_empty();
            match missing {
                None if !leaders || topics.iter().all(is_led) || Instant::now() >= deadline => return Ok(topics),
                None => std::thread::sleep(Duration::from_millis(100)),
                Some(error) if Instant::now() >= deadline || error.kind() != ErrorKind::Retry => {
                    return Err(match error.kind() {
                        ErrorKind::Retry => Error::new(ErrorKind::Configuration, error.to_string()),
                        _ => error,
                    });
                }
                Some(_) => std::thread::sleep(Duration::from_millis(100)),
            }
        }
    }

    /// Returns an error for a subscribed topic that the cluster does not have. Its kind is `Retry`, since the topic may
    /// appear later.
    fn missing(&self, topics: &[TopicInfo], may_miss: impl Fn(&str) -> bool) -> Option<Error> {
        let refused = |topic: &TopicInfo, code: Code| {
            let kind = crate::error::kind_of(Some(code));
            Error::new(
                kind,
                format!("topic {} cannot be read: {code}{}", topic.name, crate::error::grant(Some(code), "Read")),
            )
        };
        for topic in topics.iter().filter(|topic| !may_miss(&topic.name)) {
            match topic.error {
                Some(Code::UnknownTopicOrPartition) => {
                    return Some(Error::new(
                        ErrorKind::Retry,
                        format!("topic {} does not exist: create it", topic.name),
                    ));
                }
                Some(code) => return Some(refused(topic, code)),
                None => {}
            }
        }
        let Subscription::Assigned(wanted) = &self.subscription else { return None };
        let is_there = |name: &str, partition: i32| {
            topics.iter().any(|topic| topic.name == name && topic.partitions.contains(&partition))
        };
        let (topic, partition) = wanted.iter().find(|(topic, partition)| {
            self.is_of_task(*partition) && !may_miss(topic) && !is_there(topic, *partition)
        })?;
        Some(Error::new(ErrorKind::Retry, format!("topic {topic} has no partition {partition}")))
    }
}

/// The range of offsets that the broker has for a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ends {
    /// Offset of the oldest record.
    pub(crate) low: i64,
    /// One past the newest readable record.
    pub(crate) high: i64,
}

/// Returns the ends of many partitions in the order of `keys`, with two requests per broker.
pub(crate) fn ends(consumer: &Consumer, keys: &[Key], limit: Duration) -> Result<Vec<Ends>> {
    let low = offsets(consumer, keys, Offset::Beginning, limit)?;
    let high = offsets(consumer, keys, Offset::End, limit)?;
    Ok(low.into_iter().zip(high).map(|(low, high)| Ends { low, high: high.max(low) }).collect())
}

/// Resolves the starting offsets of partitions.
pub(crate) fn starting_offsets(
    consumer: &Consumer,
    keys: &[Key],
    starting: &StartingOffsets,
    limit: Duration,
) -> Result<Vec<i64>> {
    match starting {
        // The offsets of a group are given by the time that a partition needs them.
        StartingOffsets::Earliest | StartingOffsets::OfGroup(_) => offsets(consumer, keys, Offset::Beginning, limit),
        StartingOffsets::Latest => offsets(consumer, keys, Offset::End, limit),
        StartingOffsets::Given(given) => {
            let earliest = offsets(consumer, keys, Offset::Beginning, limit)?;
            let given =
                |(topic, partition): &Key| given.get(&(topic.to_string(), *partition)).map(|offset| *offset as i64);
            Ok(keys.iter().zip(earliest).map(|(key, earliest)| given(key).unwrap_or(earliest)).collect())
        }
        StartingOffsets::ByTimestamp(time_ms) => {
            // Query the end first, so that no record that arrives between the two requests is skipped.
            let latest = offsets(consumer, keys, Offset::End, limit)?;
            let found = offsets(consumer, keys, Offset::Offset(*time_ms as i64), limit)?;
            Ok(found.into_iter().zip(latest).map(|(found, latest)| if found < 0 { latest } else { found }).collect())
        }
    }
}

/// Returns one offset per partition. `at` is a timestamp, the beginning or the end.
pub(super) fn offsets(consumer: &Consumer, keys: &[Key], at: Offset, limit: Duration) -> Result<Vec<i64>> {
    if keys.is_empty() {
        return Ok(Vec::new());
    }
    let what =
        || format!("cannot query the offsets of {} partitions, starting with {}/{}", keys.len(), keys[0].0, keys[0].1);
    let request = |limit: Duration| {
        let mut list = TopicPartitionList::with_capacity(keys.len());
        for (topic, partition) in keys {
            list.add_partition_offset(topic, *partition, at)?;
        }
        let answer = consumer.offsets_for_times(list, limit)?;
        let elements = answer.elements();
        for element in &elements {
            element.error()?;
        }
        // In the answer, `End` means that no record has reached the timestamp.
        let offset = |key: &Key| {
            let element = elements.iter().find(|found| found.topic() == &*key.0 && found.partition() == key.1);
            element.map_or(-1, |element| element.offset().to_raw().unwrap_or(-1))
        };
        if elements.len() == keys.len()
            && elements.iter().zip(keys).all(|(e, k)| e.topic() == &*k.0 && e.partition() == k.1)
        {
            return Ok(elements.iter().map(|element| element.offset().to_raw().unwrap_or(-1)).collect());
        }
        Ok(keys.iter().map(offset).collect())
    };
    retry(limit, request, || serve(consumer)).map_err(|error| failed(what(), error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_means_the_whole_name() {
        let options = Options::new("b".into(), Subscription::Pattern(r"pat\d".into()));
        let pattern = Discovery::new(&options).ok().and_then(|discovery| discovery.pattern).expect("a pattern");
        assert!(pattern.is_match("pat1"));
        assert!(!pattern.is_match("pat12") && !pattern.is_match("xpat1"));
    }

    #[test]
    fn a_pattern_that_is_none_is_an_error() {
        let options = Options::new("b".into(), Subscription::Pattern("(".into()));
        assert_eq!(Discovery::new(&options).err().map(|error| error.kind()), Some(ErrorKind::Configuration));
    }
}
