//! [`KafkaTopic`]: keeps what a receiver or a channel gets, where every machine can read it.
//!
//! - `shared` writes pushed records, from any number of processes
//! - `exclusive` writes those of a receiver, in one transaction with its positions

mod exclusive;
mod shared;

use std::time::Duration;

use millpond_connector::source::{OwnedRecord, PartitionPosition, Relay, RelayWriter, Source};
use millpond_connector::{Need, Result};

use self::exclusive::ExclusiveWriter;
use self::shared::SharedWriter;
use crate::native::Right;
use crate::needs::Checklist;
use crate::position::{decode_all, topics_of};
use crate::purpose::CURSOR_TOPIC;
use crate::settings::Settings;
use crate::source::{CURSOR_TOPIC_SUFFIX, KafkaSource};

/// The topic through which a receiver or a channel runs in a cluster. It must exist, and belongs to one source.
///
/// ```no_run
/// use millpond::{prelude::*, source::SocketSource};
///
/// let topic = KafkaTopic::on("kafka:9092", "lines").setting("compression.type", "lz4").broker_timeout(seconds(30));
/// let lines = SocketSource::connect("sensors:9999").through(topic);
/// ```
#[derive(Clone, Debug)]
pub struct KafkaTopic {
    brokers: String,
    name: String,
    pub(crate) settings: Settings,
    broker_timeout: Duration,
    has_time_limit: bool,
}

impl KafkaTopic {
    /// Names the topic. `brokers` is a comma-separated list of `host:port`. Does not connect.
    pub fn on(brokers: impl Into<String>, topic: impl Into<String>) -> Self {
        let (settings, broker_timeout) = (Settings::default(), Duration::from_secs(5 * 60));
        KafkaTopic { brokers: brokers.into(), name: topic.into(), settings, broker_timeout, has_time_limit: false }
    }

    /// Sets a librdkafka property of the producer. Those of the connection, such as TLS, apply to the consumer too.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.set(key.into(), value.into());
        self
    }

    /// Maximum time that a start or a write waits for an unavailable broker. Default: 5 minutes, and no limit for the writes
    /// of a receiver.
    pub fn broker_timeout(mut self, limit: Duration) -> Self {
        (self.broker_timeout, self.has_time_limit) = (limit, true);
        self
    }

    fn transactional_id(&self, application: &str) -> String {
        format!("{application}.{}", self.name)
    }

    fn cursor_topic(&self) -> String {
        format!("{}.receiver{CURSOR_TOPIC_SUFFIX}", self.name)
    }
}

impl Relay for KafkaTopic {
    fn needs(&self, exclusive_for: Option<&str>) -> Result<Vec<Need>> {
        let mut list = Checklist::connect(&self.brokers, &self.settings, self.broker_timeout)?;
        list.topic(&self.name, &[Right::Write, Right::DescribeConfigs])?;
        if let Some(application) = exclusive_for {
            list.own_topic(&CURSOR_TOPIC, &self.cursor_topic(), 1)?;
            list.transactional_id(&self.transactional_id(application));
        }
        Ok(list.needs)
    }

    fn source(&self) -> Box<dyn Source<Item = OwnedRecord>> {
        let mut source = KafkaSource::subscribe(&self.brokers, [&self.name]).broker_timeout(self.broker_timeout);
        source.options.settings = self.settings.common();
        Box::new(source)
    }

    fn has_positions(&self, positions: &[PartitionPosition]) -> bool {
        positions.is_empty() || positions.iter().any(|one| decode_all(std::slice::from_ref(one)).is_ok())
    }

    fn former(&self, positions: &[PartitionPosition]) -> Option<String> {
        Some(topics_of(positions)).filter(|topics| !topics.contains(&self.name))?.pop_first()
    }

    fn shared_writer(&self) -> Box<dyn RelayWriter> {
        Box::new(SharedWriter::new(self.clone(), None))
    }

    fn first_task_writer(&self) -> Result<Box<dyn RelayWriter>> {
        Ok(Box::new(SharedWriter::new(self.clone(), Some(0))))
    }

    fn exclusive_writer(&self, application: &str) -> Result<(Box<dyn RelayWriter>, Vec<u8>)> {
        let (writer, positions) = ExclusiveWriter::open(self.clone(), application)?;
        Ok((Box::new(writer), positions))
    }
}

/// Returns an id that differs between writers, also in different processes.
fn random_id() -> [u8; 8] {
    std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), std::process::id()).to_le_bytes()
}
