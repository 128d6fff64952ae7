//! A topic that belongs to the application: the cursor topic, or the task topic of a cluster. Each task has one partition of it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::Backoff;
use millpond_connector::cluster::RIVAL_LIMIT;
use millpond_connector::remedy::OWN_TOPIC_SETTING;
use millpond_connector::remedy::option;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::client::{CallError, Cluster, GroupMetadata, Isolation, Place, Polled, TopicReader, deadline};
use super::partitioner::Placement;
use crate::client::{REQUEST_LIMIT, retry_by};
use crate::commands;
use crate::error::{failed, grant, kind_of, stops_reader};
use crate::limits::Limits;
use crate::native::{NewTopic, Right, TopicInfo, TopicSettings};
use crate::purpose::{Chosen, Purpose};
use crate::settings::Settings;

/// Number of offsets in which the newest records are looked for first, and the factor by which it grows.
const WINDOW: (i64, i64) = (1024, 16);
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
    /// Other processes may try to take the partition over.
    has_rivals: bool,
    brokers: String,
    chosen: Chosen,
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
        let (brokers, chosen) = (brokers.to_owned(), settings.own_topics.clone());
        Ok((
            OwnTopic {
                purpose,
                cluster: Arc::clone(cluster),
                reader,
                place,
                limit,
                has_rivals: false,
                brokers,
                chosen,
            },
            id,
        ))
    }

    /// Limits the wait for an open transaction to [`RIVAL_LIMIT`].
    pub(crate) fn with_rivals(self, has_rivals: bool) -> Self {
        OwnTopic { has_rivals, ..self }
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
            Some(TopicInfo { error: Some(code), .. }) => Err(Error::new(
                kind_of(Some(code)),
                format!("topic {topic} cannot be used: {code}{}", grant(Some(code), "Write")),
            )),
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
                     tasks is fixed at the first start, even if that is refused. To change it, choose a new id, and continue \
                     an application that has run with .rescale_from(..)"
                ),
            };
            return Err(Error::new(ErrorKind::Configuration, what));
        }
        let settings = self.retry(|limit| self.reader.topic_settings(topic, limit)).map_err(|error| {
            failed(format!("cannot read the settings of {name} {topic}{}", grant(error.code, "DescribeConfigs")), error)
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
                     application committed its offsets there. Set another group with {way_out}, or stop that \
                     service",
                    way_out = option("offsets_group", "")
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
        let (Purpose { name, .. }, topic) = (purpose, &place.topic);
        let (found, settings) = match self.check_other(purpose, place)? {
            Some(found) => found,
            None => self.create_missing(purpose, place, replicas)?,
        };
        // An empty topic is not read, so this would show only after a crash.
        self.require(Right::Read, topic)?;
        if let Some((wrong, right)) = purpose.faults(&settings, &self.chosen) {
            let command = commands::alter(&self.brokers, topic, &right);
            return Err(Error::configuration(format!(
                "{name} {topic} has {wrong}. `{command}` corrects that. If the topic has to stay as it is, name these values with \
                 {OWN_TOPIC_SETTING}"
            )));
        }
        if found.replicas < replicas && self.chosen.replicas.is_none() {
            return Err(Error::configuration(format!(
                "{name} {topic} has {} replicas, but the output has {replicas}: if all its brokers are down, nothing can be \
                 committed, and if their disks fail, its records are lost. kafka-reassign-partitions.sh adds replicas. To accept \
                 this number, set {}",
                found.replicas,
                option("own_topic_replicas", found.replicas)
            )));
        }
        Ok(())
    }

    /// Creates a topic with as much tuning as the cluster allows, and waits until it is visible.
    fn create_missing(&self, purpose: &Purpose, place: &Place, replicas: usize) -> Result<(TopicInfo, TopicSettings)> {
        let (Purpose { name, .. }, topic) = (purpose, &place.topic);
        // Never fewer than the cluster's default because an output has one.
        let of_output = u16::try_from(replicas).ok().filter(|count| *count > 1 && self.chosen.replicas.is_none());
        let of_brokers = || Some(self.reader.brokers().min(3) as u16).filter(|count| *count > 1);
        let chosen =
            Chosen { replicas: self.chosen.replicas.or_else(|| of_output.max(of_brokers())), ..self.chosen.clone() };
        // A broker that has just started, or is overloaded, may not count as available yet.
        let patience = deadline(&*self.cluster, REQUEST_LIMIT);
        let create = |new: &NewTopic<'_>| {
            self.retry(|limit| match self.reader.create_topic(new, limit) {
                Err(error) if error.code == Some(Code::InvalidReplicationFactor) && self.cluster.now() < patience => {
                    Err(CallError::from(Code::BrokerNotAvailable))
                }
                // Created concurrently by another process, so it still has to be checked.
                Err(error) if error.code == Some(Code::TopicAlreadyExists) => Ok(()),
                Err(error) if matches!(error.code, Some(Code::InvalidConfig | Code::InvalidRequest)) => {
                    Err(CallError { code: Some(Code::PolicyViolation), ..error })
                }
                outcome => outcome,
            })
        };
        let instead =
            |error: CallError, new| if error.code == Some(Code::PolicyViolation) { create(new) } else { Err(error) };
        let [tuned, hosted, plain] = &purpose.requests(topic, place.partitions, &chosen);
        create(tuned).or_else(|error| instead(error, hosted)).or_else(|error| instead(error, plain)).map_err(|error| {
            let (kind, advice) = match error.code {
                Some(Code::InvalidReplicationFactor) if of_output.is_some() => (
                    ErrorKind::Retry,
                    format!(" with {replicas} replicas, like the output: too few brokers are available. Start again when they are back"),
                ),
                Some(Code::PolicyViolation | Code::InvalidReplicationFactor) => (
                    ErrorKind::Configuration,
                    format!(": {error}. Follow that with {OWN_TOPIC_SETTING} or `own_topic_replicas` on a KafkaConnection"),
                ),
                code => (kind_of(code), format!(": {error}{}", grant(code, "Create"))),
            };
            let command = commands::create(&self.brokers, plain);
            Error::new(kind, format!("cannot create {name} {topic}{advice}. To create the topic yourself, run: {command}"))
        })?;
        let deadline = deadline(&*self.cluster, REQUEST_LIMIT);
        loop {
            if let Some(found) = self.check_other(purpose, place)? {
                return Ok(found);
            }
            if self.cluster.now() >= deadline {
                let what = format!("{name} {topic} was created, but is still not visible after {REQUEST_LIMIT:?}");
                return Err(Error::new(ErrorKind::Retry, what));
            }
            self.cluster.sleep(Duration::from_millis(20));
        }
    }

    /// Returns what any topic accepts, if the cluster tells.
    pub(crate) fn limits(&self, topic: &str) -> Option<Limits> {
        self.reader.limits(topic)
    }

    /// Fails if the cluster says that a right on a topic is missing.
    pub(crate) fn require(&self, right: Right, topic: &str) -> Result<()> {
        if self.reader.rights(topic).has(right) != Some(false) {
            return Ok(());
        }
        let advice = grant(Some(Code::TopicAuthorizationFailed), &format!("{right:?}"));
        Err(Error::configuration(format!("topic {topic} cannot be used{advice}")))
    }

    /// Returns the topic and what it is for, for messages.
    fn describe_self(&self) -> String {
        format!("{} {}", self.purpose.name, self.place.topic)
    }

    /// Reads the committed records. Does not wait for open transactions.
    pub(crate) fn read_committed(&self, visit: &mut VisitRecord<'_>) -> Result<()> {
        let (low, end) = self.committed_range()?;
        self.read(low, end, visit)
    }

    /// Reads all records, when every transaction is decided.
    pub(crate) fn read_all(&self, visit: &mut VisitRecord<'_>) -> Result<()> {
        let (low, end) = self.final_range()?;
        self.read(low, end, visit)
    }

    /// Reads the records from the offset that `first` chooses in the range of all. `is_final` waits until every transaction is decided.
    pub(crate) fn read_part(
        &self,
        is_final: bool,
        first: impl FnOnce(i64, i64) -> i64,
        visit: &mut VisitRecord<'_>,
    ) -> Result<()> {
        let (low, end) = if is_final { self.final_range() } else { self.committed_range() }?;
        self.read(first(low, end).max(low), end, visit)
    }

    /// Folds the last records: enough of them to have each key, if the topic has it. `is_final` waits until every transaction is decided.
    pub(crate) fn read_newest<T: Default>(
        &self,
        is_final: bool,
        keys: &BTreeSet<String>,
        add: impl Fn(&mut T, &[u8], &[u8]) -> Result<()>,
    ) -> Result<T> {
        let (low, end) = if is_final { self.final_range() } else { self.committed_range() }?;
        let mut window = WINDOW.0;
        loop {
            let (from, mut folded) = (low.max(end - window), T::default());
            let mut missing = BTreeSet::from_iter(keys.iter().map(String::as_bytes));
            self.read(from, end, &mut |offset, key, value| {
                // A delayed record can follow the newest one, so those before it are needed too (H1).
                if offset >= from + WINDOW.0 / 2 {
                    missing.remove(key);
                }
                add(&mut folded, key, value)
            })?;
            if from == low || missing.is_empty() {
                return Ok(folded);
            }
            window = window.saturating_mul(WINDOW.1);
        }
    }

    fn committed_range(&self) -> Result<(i64, i64)> {
        self.check()?.map_or(Ok((0, 0)), |_| self.watermarks(Isolation::Committed))
    }

    /// Waits until every transaction before the end is decided and its markers have arrived (H1).
    fn final_range(&self) -> Result<(i64, i64)> {
        let (_, high) = self.watermarks(Isolation::Uncommitted)?;
        let limit = if self.has_rivals { self.limit.min(RIVAL_LIMIT) } else { self.limit };
        let deadline = deadline(&*self.cluster, limit);
        let mut rests = 0;
        loop {
            let (low, stable) = self.watermarks(Isolation::Committed)?;
            if stable >= high {
                tracing::debug!(topic = self.place.topic, low, high, stable, "all transactions are decided");
                return Ok((low, high));
            }
            if self.cluster.now() >= deadline {
                let (topic, partition) = (self.describe_self(), self.place.partition);
                let way_out = if self.has_rivals {
                    "Another process may have failed while it took the task over. If this error repeats, find and end that \
                     transaction (kafka-transactions.sh)"
                } else {
                    &format!(
                        "Only this application may write to the topic: find and end that transaction (kafka-transactions.sh), or set \
                     another topic with {}",
                        option("cursor_topic", "")
                    )
                };
                let what = format!(
                    "partition {partition} of {topic} ends at offset {high}, but a transaction that is \
                     still open after {limit:?} holds readers at {stable}. {way_out}"
                );
                return Err(Error::new(ErrorKind::Retry, what));
            }
            self.cluster.sleep(Backoff(Duration::from_millis(1), Duration::from_millis(100)).next(&mut rests));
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
        failed(format!("cannot read {}{}", self.describe_self(), grant(error.code, "Read")), error)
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
                Some(Polled::Failed(error)) if stops_reader(error.code) => {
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
        self.retry(|limit| self.reader.delete_before(topic, partition, offset, limit)).map_err(|error| {
            failed(format!("cannot delete old records of topic {topic}{}", grant(error.code, "Delete")), error)
        })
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
