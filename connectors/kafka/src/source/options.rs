//! Options of a Kafka source.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_connector::cluster::Task;
use millpond_connector::source::partitioned::limits::PartitionLimits;
use millpond_connector::source::{DataLoss, OnMalformed};
use millpond_connector::{Error, ErrorKind, Result};

use crate::settings::Settings;

/// Where a source starts reading.
///
/// Applies to partitions that exist at the very first start, and to topics that the program names for the first time
/// later. The offsets are resolved once and stored. A restart continues after the last batch, even in a partition that
/// never received a record. Partitions that appear later, and topics that a pattern finds later, are read from their
/// beginning.
///
/// A partition without a leader has no offset to resolve. It starts at the first record whose timestamp is not before
/// the start (`Latest`) or the given time, no matter how long its broker is unavailable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartingOffsets {
    /// The oldest record that the broker still has.
    #[default]
    Earliest,
    /// After the newest record.
    Latest,
    /// The given offsets by `(topic, partition)`; the earliest record for partitions that are not listed. If a
    /// partition has not reached its offset yet, the source waits for it.
    Given(BTreeMap<(String, i32), u64>),
    /// The first record with a timestamp at or after this one, in milliseconds since the epoch. If there is none, after
    /// the newest record.
    ByTimestamp(u64),
    /// Where a consumer group has stopped. A partition without an offset begins at its first record. The start fails if the group still
    /// has members, or no offsets in these topics. Its offsets are not changed.
    OfGroup(String),
}

/// Which partitions a source reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subscription {
    Topics(Vec<String>),
    Pattern(String),
    Assigned(Vec<(String, i32)>),
}

/// Smallest and largest limit of a fetch response, in bytes.
const FETCH_BYTES: (u64, u64) = (1 << 20, 4 << 20);
/// Limit for one partition in a response, in bytes, and the least that many tasks make of it. With librdkafka's default of 1 MiB, a
/// restart parses several batches of small records while it computes its first.
const PARTITION_BYTES: (u32, u32) = (512 << 10, 256 << 10);
/// A keyed count spends about a quarter of its CPU time on fetching.
const CORES_PER_CONSUMER: usize = 4;
/// Maximum number of consumers, unless the program asks for more.
const CONSUMERS_LIMIT: usize = 4;

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) brokers: String,
    pub(crate) subscription: Subscription,
    pub(crate) starting: StartingOffsets,
    pub(crate) settings: Settings,
    pub(crate) on_malformed: OnMalformed,
    pub(crate) keep_records_in_log: bool,
    /// Maximum difference between the timestamps in a block of the log, which a plan cannot divide.
    pub(crate) block_span_ms: u64,
    pub(crate) read_uncommitted: bool,
    pub(crate) limits: PartitionLimits,
    pub(crate) broker_timeout: Duration,
    pub(crate) discovery_interval: Duration,
    pub(crate) lost: DataLoss,
    /// `None`: as many as the cores suggest.
    pub(crate) consumers: Option<usize>,
    /// Whose partitions are read. `None`: all are.
    pub(crate) task: Option<Task>,
    /// Also with a single task.
    pub(crate) is_in_cluster: bool,
    /// It reads one partition of a shuffle. Requests wait until it has reached the end.
    pub(crate) is_shuffle: bool,
    pub(crate) is_co_partitioned: bool,
    /// Watermarks follow the partitions.
    pub(crate) surveys: bool,
}

impl Options {
    pub(crate) fn new(brokers: String, subscription: Subscription) -> Self {
        Options {
            brokers,
            subscription,
            starting: StartingOffsets::default(),
            settings: Settings::default(),
            on_malformed: OnMalformed::Stop,
            keep_records_in_log: false,
            block_span_ms: u64::MAX,
            read_uncommitted: false,
            limits: PartitionLimits::default(),
            broker_timeout: Duration::from_secs(5 * 60),
            discovery_interval: Duration::from_secs(10),
            lost: DataLoss::default(),
            consumers: None,
            task: None,
            is_in_cluster: false,
            is_shuffle: false,
            is_co_partitioned: false,
            surveys: false,
        }
    }

    /// Checks everything that can be checked without a broker.
    pub(crate) fn check(&self) -> Result<()> {
        let wrong = |why: String| Err(Error::new(ErrorKind::Configuration, why));
        self.settings.check_source()?;
        if self.brokers.trim().is_empty() {
            return wrong("a Kafka source needs the address of a broker: `host:port`".into());
        }
        if self.consumers == Some(0) {
            return wrong("a Kafka source needs at least one consumer: `consumers` (1)".into());
        }
        match &self.subscription {
            Subscription::Topics(topics) if topics.is_empty() => wrong("a Kafka source needs a topic".into()),
            Subscription::Assigned(partitions) if partitions.is_empty() => {
                wrong("a Kafka source needs a partition".into())
            }
            Subscription::Assigned(partitions) => match partitions.iter().find(|(_, partition)| *partition < 0) {
                Some((topic, partition)) => wrong(format!("topic {topic} has no partition {partition}")),
                None => Ok(()),
            },
            Subscription::Topics(topics) => match topics.iter().find(|topic| !is_topic_name(topic)) {
                Some(topic) => wrong(format!("`{topic}` is not a valid name of a Kafka topic")),
                None => Ok(()),
            },
            Subscription::Pattern(_) => Ok(()),
        }
    }

    /// Returns the maximum number of consumers. The tasks of a cluster have one each, which already spreads them over the cores.
    pub(crate) fn consumers(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        let by_default = || if self.task.is_some() { 1 } else { (cores() / CORES_PER_CONSUMER).min(CONSUMERS_LIMIT) };
        self.consumers.unwrap_or_else(by_default).max(1)
    }

    /// Returns the settings of a consumer, which may fetch `queue_bytes` ahead. When it has, it looks for room every `pause`.
    pub(crate) fn client(&self, group: &str, queue_bytes: u64, pause: Duration) -> crate::config::Config {
        let pause_ms = pause.as_millis().max(1).to_string();
        let queue_kbytes = (queue_bytes >> 10).clamp(1024, 16 << 10).to_string();
        // Parsed, a response of very small records takes up to sixteen times its size.
        let fetch_bytes = (queue_bytes / 16).clamp(FETCH_BYTES.0, FETCH_BYTES.1).to_string();
        // Each task of a process has such a response.
        let tasks = self.task.as_ref().map_or(1, |task| task.count);
        let partition_bytes = (PARTITION_BYTES.0 / tasks.div_ceil(4)).max(PARTITION_BYTES.1).to_string();
        let ours = [
            ("max.partition.fetch.bytes", &*partition_bytes),
            // With the default, fetching pauses for a second after the local queue was full, and the pipeline starves.
            ("fetch.queue.backoff.ms", &*pause_ms),
            // Read ahead in librdkafka, on top of the engine's memory budget.
            ("queued.max.messages.kbytes", &*queue_kbytes),
            // With the default of 100,000, the replay of a small batch parses many times its records.
            ("queued.min.messages", "10000"),
            ("check.crcs", "true"),
            // Limits compressed bytes, on top of what is queued. The default of 50 MB may decompress to gigabytes.
            ("fetch.max.bytes", &*fetch_bytes),
        ];
        // librdkafka rejects a value below `message.max.bytes` and raises its own default accordingly.
        let ours = if self.settings.get("message.max.bytes").is_some() { &ours[..ours.len() - 1] } else { &ours };
        let isolation = if self.read_uncommitted { "read_uncommitted" } else { "read_committed" };
        // librdkafka looks for the coordinator of some group. Brokers log each refusal, so it is one that the application may use.
        let must = [
            ("group.id", &*crate::offsets_group::name(self.task.as_ref(), group)),
            ("enable.auto.commit", "false"),
            ("enable.auto.offset.store", "false"),
            ("auto.offset.reset", "error"),
            ("enable.partition.eof", "true"),
            ("isolation.level", isolation),
        ];
        self.settings.for_application(group).client(&self.brokers, ours, &must)
    }
}

/// Whether Kafka accepts `name` as a topic name.
pub(crate) fn is_topic_name(name: &str) -> bool {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    !name.is_empty() && name.len() <= 249 && name != "." && name != ".." && name.bytes().all(legal)
}
