//! [`KafkaTasks`]: several processes share an application over a Kafka cluster.
//!
//! - `log` has the plans of a task, in its partition of the task topic, and the topics of shuffles
//! - `member` takes part in the consumer group that spreads the tasks over the processes
//! - `heartbeats` is the topic in which the processes say what they do
//! - `tail` reads plans and heartbeats as they arrive

mod heartbeats;
mod log;
mod member;
mod tail;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::cluster::{MemberLog, Membership, Task, TaskLog, Tasks};
use millpond_connector::{Error, ErrorKind, Result};

use self::heartbeats::Heartbeats;
use self::log::KafkaTaskLog;
use self::member::Member;
use self::tail::Tails;
use crate::native::Right;
use crate::purpose::{MEMBER_TOPIC, TASK_TOPIC};
use crate::registry::Registry;
use crate::sink::client::{Cluster, Place};
use crate::sink::{KafkaSink, Librdkafka, Options};
use crate::source::{MEMBERS_SUFFIX, TASK_TOPIC_SUFFIX, is_topic_name};

/// Shortest session that brokers accept by default (`group.min.session.timeout.ms`).
const SESSION: Duration = Duration::from_secs(6);

/// The tasks of an application, in the topic `APPLICATION.millpond-tasks`.
///
/// The topic has a partition for each task, and is created if it is missing. Applications use it through `millpond::Cluster`.
pub struct KafkaTasks {
    pub(crate) options: Options,
    session: Duration,
    clients: Arc<dyn Cluster>,
    tails: Tails,
}

impl KafkaTasks {
    /// Names the cluster: a comma-separated list of `host:port`. Does not connect.
    pub fn on(brokers: impl Into<String>) -> Self {
        let options = KafkaSink::to(brokers, "").options;
        KafkaTasks { options, session: SESSION, clients: Arc::new(Librdkafka), tails: Arc::new(Registry::new()) }
    }

    /// Sets a librdkafka property, as [`KafkaSink::setting`] does.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.options.settings.set(key.into(), value.into());
        self
    }

    /// Maximum time that the start waits for an unavailable broker. Default: 5 minutes.
    pub fn broker_timeout(mut self, limit: Duration) -> Self {
        self.options.broker_timeout = limit;
        self
    }

    /// Time after which the tasks of a silent process go to others. Default: 6 seconds, the shortest that brokers allow by default
    /// (`group.min.session.timeout.ms`).
    pub fn session_timeout(mut self, session: Duration) -> Self {
        self.session = session;
        self
    }
}

impl Tasks for KafkaTasks {
    fn log(&self, task: &Task) -> Arc<dyn TaskLog> {
        Arc::new(KafkaTaskLog::new(&self.options, &self.clients, &self.tails, task.clone()))
    }

    fn create(&self, application: &str, tasks: u32) -> Result<()> {
        let first = Task { application: application.to_owned(), number: 0, count: tasks };
        let members = place(members_name(application), &Task::only(application))?;
        // Connecting creates the task topic, and checks the number of tasks.
        let log = KafkaTaskLog::new(&self.options, &self.clients, &self.tails, first);
        log.with_topic(|topic| {
            topic.create_other(&MEMBER_TOPIC, &members, log.replicas(topic))?;
            // Nothing waits for a heartbeat's acknowledgement.
            topic.require(Right::Write, &members.topic)
        })
    }

    fn count(&self, application: &str) -> Result<Option<u32>> {
        let log = KafkaTaskLog::new(&self.options, &self.clients, &self.tails, Task::only(application));
        let topic = log.reach(&TASK_TOPIC, task_topic(application))?;
        Ok(topic.describe(topic.topic())?.map(|found| found.partitions.len() as u32))
    }

    fn members(&self, application: &str) -> Result<Arc<dyn MemberLog>> {
        Ok(Arc::new(Heartbeats::connect(&self.options, &self.tails, application)?))
    }

    fn session_timeout(&self) -> Duration {
        self.session
    }

    fn join(&self, application: &str, _: u32) -> Result<Box<dyn Membership>> {
        Ok(Box::new(Member::join(&self.options, self.session, application)?))
    }
}

impl fmt::Debug for KafkaTasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaTasks").field("options", &self.options).finish_non_exhaustive()
    }
}

/// Returns the partition of a task in one of the application's topics.
fn place(topic: String, task: &Task) -> Result<Place> {
    if !is_topic_name(&topic) {
        let what = format!("`{topic}` is not a valid name for a topic of the application: choose another name");
        return Err(Error::new(ErrorKind::Configuration, what));
    }
    Ok(Place { topic, partition: task.number as i32, partitions: task.count as i32 })
}

fn task_topic(application: &str) -> String {
    format!("{application}{TASK_TOPIC_SUFFIX}")
}

/// Returns the name of the consumer group, which is also that of the topic for heartbeats.
fn members_name(application: &str) -> String {
    format!("{application}{MEMBERS_SUFFIX}")
}
