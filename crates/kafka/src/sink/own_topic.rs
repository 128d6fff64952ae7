//! A topic that belongs to the application: the cursor topic, or the task topic of a cluster. Each task has one partition of it.

use std::sync::Arc;
use std::time::Duration;

use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::client::{CallError, Cluster, GroupMetadata, Isolation, Place, Polled, TopicReader, deadline};
use super::partitioner::Placement;
use crate::client::{REQUEST_LIMIT, retry_by};
use crate::error::failed;
use crate::native::{TopicInfo, TopicSettings};
use crate::settings::Settings;

/// What a topic is for, and the settings that it needs.
pub(crate) struct Purpose {
    /// For messages.
    pub(crate) name: &'static str,
    /// The only cleanup policy that keeps what is needed.
    pub(crate) policy: &'static str,
    /// What another policy would do.
    pub(crate) otherwise: &'static str,
    /// Settings of a new topic.
    pub(crate) settings: &'static [(&'static str, &'static str)],
}

/// The settings of a [`Purpose`] that an existing topic should have too, with what another value would do.
const EXPECTED: [(&str, &str); 3] = [
    ("retention.ms", "records that are still needed expire during a long downtime"),
    ("retention.bytes", "records that are still needed are deleted during a backlog"),
    ("message.timestamp.type", "processes can count as dead because their clocks differ"),
];

/// Time limit of the request for the members of the offsets group.
const GROUP_LIMIT: Duration = Duration::from_secs(3);

/// Receives the offset, the key and the value of a record.
pub(crate) type VisitRecord<'a> = dyn FnMut(i64, &[u8], &[u8]) -> Result<()> + 'a;

/// Reads a task's partition of the topic, and creates the topic. Writes no records and fences no producer.
pub(crate) struct OwnTopic {
    purpose: &'static Purpose,
    cluster: Arc<dyn Cluster>,
    reader: Box<dyn TopicReader>,
    place: Place,
    limit: Duration,
}

impl OwnTopic {
    /// Connects and returns the cluster id.
    pub(crate) fn connect(
        purpose: &'static Purpose,
        cluster: &Arc<dyn Cluster>,
        brokers: &str,
        place: Place,
        group: &str,
        settings: &Settings,
        limit: Duration,
    ) -> Result<(Self, String)> {
        let reader = cluster.reader(brokers, &place, group, settings)?;
        let id = reader.wait_for_cluster(limit)?;
        Ok((OwnTopic { purpose, cluster: Arc::clone(cluster), reader, place, limit }, id))
    }

    /// Waits for a broker again after the connection may have been lost.
    pub(crate) fn reconnect(&self) -> Result<String> {
        self.reader.wait_for_cluster(self.limit)
    }

    /// Retries a request until it succeeds, fails permanently, or the time limit is reached.
    fn retry<T>(&self, request: impl FnMut(Duration) -> Result<T, CallError>) -> Result<T, CallError> {
        retry_by(&*self.cluster, self.limit, request, || self.reader.serve())
    }

    /// Describes a topic; `None` if it does not exist.
    pub(crate) fn describe(&self, topic: &str) -> Result<Option<TopicInfo>> {
        let found = self
            .retry(|limit| self.reader.describe(topic, limit))
            .map_err(|error| failed(format!("cannot describe topic {topic}"), error))?;
        match found.into_iter().next() {
            Some(TopicInfo { error: Some(Code::UnknownTopicOrPartition | Code::UnknownTopic), .. }) | None => Ok(None),
            Some(TopicInfo { error: Some(code), .. }) => {
                Err(Error::new(crate::error::kind_of(Some(code)), format!("topic {topic} cannot be used: {code}")))
            }
            Some(found) => Ok(Some(found)),
        }
    }

    /// Rejects a topic that could lose records; `None` if the topic does not exist yet.
    pub(crate) fn check(&self) -> Result<Option<TopicInfo>> {
        Ok(self.check_other(self.purpose, &self.place)?.map(|(found, _)| found))
    }

    fn check_other(&self, purpose: &Purpose, place: &Place) -> Result<Option<(TopicInfo, TopicSettings)>> {
        let Place { topic, partitions, .. } = place;
        let Some(found) = self.describe(topic)? else { return Ok(None) };
        let Purpose { name, policy: needed, otherwise, .. } = purpose;
        if found.partitions.len() != *partitions as usize {
            let (count, partitions) = (found.partitions.len(), *partitions);
            let what = match partitions {
                1 => format!("{name} {topic} has {count} partitions: it must have one"),
                _ => format!(
                    "{name} {topic} has {count} partitions, and the application {partitions} tasks: they must be equal. The number of \
                     tasks is fixed at the first start. To change it, start a new application with .rescale_from(..)"
                ),
            };
            return Err(Error::new(ErrorKind::Configuration, what));
        }
        let settings = self.retry(|limit| self.reader.topic_settings(topic, limit)).map_err(|error| {
            let hint = match error.code {
                Some(Code::TopicAuthorizationFailed) => ": grant DescribeConfigs on it",
                _ => "",
            };
            failed(format!("cannot read the settings of {name} {topic}{hint}"), error)
        })?;
        match settings.get("cleanup.policy").map(String::as_str) {
            Some(policy) if policy == *needed => Ok(Some((found, settings))),
            policy => Err(Error::new(
                ErrorKind::Configuration,
                format!(
                    "{name} {topic} has the cleanup policy `{}`: {otherwise}. Set cleanup.policy={needed}, with no other policy",
                    policy.unwrap_or_default()
                ),
            )),
        }
    }

    /// Rejects an offsets group that has consumers, because a commit would move their positions.
    pub(crate) fn check_group(&self, group: &str) -> Result<()> {
        match self.reader.group_has_members(GROUP_LIMIT) {
            Ok(false) => Ok(()),
            Ok(true) => Err(Error::new(
                ErrorKind::Configuration,
                format!(
                    "consumer group `{group}` has members: another service uses it, and would skip records if this \
                     application committed its offsets there. Set another group with offsets_group(), or stop that \
                     service"
                ),
            )),
            Err(error) => {
                tracing::debug!(group, %error, "cannot find out whether the consumer group has members");
                Ok(())
            }
        }
    }

    /// Creates the topic with this replica count if it is missing.
    pub(crate) fn create(&self, replicas: usize) -> Result<()> {
        self.create_other(self.purpose, &self.place, replicas)
    }

    /// Like [`create`](Self::create), for another topic of the application.
    pub(crate) fn create_other(&self, purpose: &Purpose, place: &Place, replicas: usize) -> Result<()> {
        let Place { topic, partitions, .. } = place;
        if let Some((found, settings)) = self.check_other(purpose, place)? {
            for (key, otherwise) in EXPECTED {
                if let Some((_, needed)) = purpose.settings.iter().find(|(name, _)| *name == key)
                    && let Some(value) = settings.get(key).filter(|value| value != needed)
                {
                    tracing::warn!("{} {topic} has {key}={value}: {otherwise}. Set {key}={needed}", purpose.name);
                }
            }
            if found.replicas < replicas {
                tracing::warn!(
                    topic,
                    "the {} has {} replicas, but the output has {replicas}: if all its brokers are down, \
                     nothing can be committed, and if their disks fail, its records are lost. Add replicas to it \
                     (kafka-reassign-partitions.sh)",
                    purpose.name,
                    found.replicas
                );
            }
            return Ok(());
        }
        // A broker that has just started, or is overloaded, may not count as available yet.
        let patience = deadline(&*self.cluster, REQUEST_LIMIT);
        let create = |limit| match self.reader.create_topic(topic, *partitions, replicas, purpose.settings, limit) {
            Err(error) if error.code == Some(Code::InvalidReplicationFactor) && self.cluster.now() < patience => {
                Err(CallError::from(Code::BrokerNotAvailable))
            }
            // Created concurrently by another process, so it still has to be checked.
            Err(error) if error.code == Some(Code::TopicAlreadyExists) => Ok(()),
            outcome => outcome,
        };
        self.retry(create).map_err(|error| match error.code {
            Some(Code::InvalidReplicationFactor) if replicas > 1 => {
                let what = format!(
                    "cannot create {} {topic} with {replicas} replicas, like the output: too few brokers are available. Start \
                     again when they are back, or create the topic yourself (partitions: {partitions}, cleanup.policy={})",
                    purpose.name, purpose.policy
                );
                Error::new(ErrorKind::Retry, what).with_source(error)
            }
            _ => failed(format!("cannot create {} {topic}", purpose.name), error),
        })?;
        let deadline = deadline(&*self.cluster, REQUEST_LIMIT);
        while self.check_other(purpose, place)?.is_none() {
            if self.cluster.now() >= deadline {
                let what =
                    format!("{} {topic} was created, but is still not visible after {REQUEST_LIMIT:?}", purpose.name);
                return Err(Error::new(ErrorKind::Retry, what));
            }
            self.cluster.sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Returns the topic and what it is for, for messages.
    fn describe_self(&self) -> String {
        format!("{} {}", self.purpose.name, self.place.topic)
    }

    /// Reads the committed records. Does not wait for open transactions.
    pub(crate) fn read_committed(&self, visit: &mut VisitRecord<'_>) -> Result<()> {
        if self.check()?.is_none() {
            return Ok(());
        }
        let (low, end) = self.watermarks(Isolation::Committed)?;
        self.read(low, end, visit)
    }

    /// Reads all records. Waits until every transaction before the end is decided and its markers have arrived (H1).
    pub(crate) fn read_all(&self, visit: &mut VisitRecord<'_>) -> Result<()> {
        let (_, high) = self.watermarks(Isolation::Uncommitted)?;
        let deadline = deadline(&*self.cluster, self.limit);
        let mut rest = Duration::from_millis(1);
        loop {
            let (low, stable) = self.watermarks(Isolation::Committed)?;
            if stable >= high {
                tracing::debug!(topic = self.place.topic, low, high, stable, "reading all records");
                return self.read(low, high, visit);
            }
            if self.cluster.now() >= deadline {
                let (topic, partition, limit) = (self.describe_self(), self.place.partition, self.limit);
                let what = format!(
                    "partition {partition} of {topic} ends at offset {high}, but a transaction that is \
                     still open after {limit:?} holds readers at {stable}. Only this application may write to the \
                     topic: find and end that transaction (kafka-transactions.sh), or set another topic with \
                     cursor_topic()"
                );
                return Err(Error::new(ErrorKind::Retry, what));
            }
            self.cluster.sleep(rest);
            rest = (rest * 2).min(Duration::from_millis(100));
        }
    }

    fn watermarks(&self, isolation: Isolation) -> Result<(i64, i64)> {
        self.retry(|limit| self.reader.watermarks(isolation, limit))
            .map_err(|error| failed(format!("cannot query the end of {}", self.describe_self()), error))
    }

    fn read(&self, low: i64, end: i64, visit: &mut VisitRecord<'_>) -> Result<()> {
        if low >= end {
            return Ok(());
        }
        self.reader.assign(low).map_err(|error| self.cannot_read(error))?;
        let result = self.read_assigned(low, end, visit);
        self.reader.unassign().map_err(|error| self.cannot_read(error))?;
        result
    }

    fn cannot_read(&self, error: CallError) -> Error {
        failed(format!("cannot read {}", self.describe_self()), error)
    }

    fn read_assigned(&self, mut next: i64, mut end: i64, visit: &mut VisitRecord<'_>) -> Result<()> {
        let (mut late, mut last_error) = (deadline(&*self.cluster, self.limit), String::new());
        loop {
            match self.reader.poll(Duration::from_millis(100)) {
                // Everything before the end was decided before reading began.
                Some(Polled::End) => return Ok(()),
                Some(Polled::Record { offset, key, value }) => {
                    late = deadline(&*self.cluster, self.limit);
                    if let Some(value) = value {
                        let place = |error: Error| error.context(format!("{}, offset {offset}", self.describe_self()));
                        visit(offset, &key, &value).map_err(place)?;
                    }
                    next = offset + 1;
                    if next >= end {
                        return Ok(());
                    }
                }
                // The task's owner has deleted old records meanwhile, and the client has stopped. The records that name the remaining
                // checkpoints can lie beyond the former end.
                Some(Polled::Failed(error)) if error.code == Some(Code::AutoOffsetReset) => {
                    let (low, stable) = self.watermarks(Isolation::Committed)?;
                    if stable < next {
                        return Err(self.cannot_read(error));
                    }
                    (next, end) = (next.max(low), end.max(stable));
                    self.reader.assign(next).map_err(|error| self.cannot_read(error))?;
                }
                Some(Polled::Failed(error)) if crate::error::kind_of(error.code) == ErrorKind::Configuration => {
                    return Err(self.cannot_read(error));
                }
                Some(Polled::Failed(error)) => last_error = format!(" after the error `{error}`"),
                None => {}
            }
            if self.cluster.now() >= late {
                let what = format!("{}: no response for {:?}{last_error}", self.describe_self(), self.limit);
                return Err(Error::new(ErrorKind::Retry, what));
            }
        }
    }

    /// Deletes the records of a partition of any topic before an offset.
    pub(crate) fn delete_before(&self, topic: &str, partition: i32, offset: i64) -> Result<()> {
        self.retry(|limit| self.reader.delete_before(topic, partition, offset, limit))
            .map_err(|error| failed(format!("cannot delete old records of topic {topic}"), error))
    }

    pub(crate) fn topic(&self) -> &str {
        &self.place.topic
    }

    /// Returns how records get to the task's partition.
    pub(crate) fn placement(&self) -> Placement {
        Placement::To(self.place.partition)
    }

    /// Returns the group that offsets are committed to.
    pub(crate) fn group(&self) -> Option<GroupMetadata> {
        self.reader.group()
    }
}
