//! The Kafka calls that the sink needs: those of a transactional producer, and of a reader of the cursor topic.
//!
//! Implemented with librdkafka (`librdkafka.rs`), and by a model for simulations (`crate::simulation`). The modules
//! `producer`, `cursors` and `group` decide which call comes next and how to react to its outcome.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_connector::sink::Records;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::consumer::ConsumerGroupMetadata;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::partitioner::Placement;
use crate::client::{HasCode, Reports, Time};
use crate::limits::Limits;
use crate::native::{NewTopic, Rights, TopicInfo, TopicSettings};
use crate::settings::Settings;

/// Creates clients of a Kafka cluster.
pub(crate) trait Cluster: Time {
    /// Creates a producer. Does not connect or fence yet.
    fn producer(&self, brokers: &str, id: &str, settings: &Settings, reports: &Reports) -> Result<Box<dyn Producer>>;

    /// Creates a reader of a partition. Does not connect yet.
    fn reader(&self, brokers: &str, place: &Place, group: &str, settings: &Settings) -> Result<Box<dyn TopicReader>>;

    /// Writes records outside of any transaction, for a negative control.
    fn write_outside(&self, brokers: &str, topic: &str, records: &Records) -> Result<(), CallError>;
}

/// A transactional producer.
pub(crate) trait Producer: Send {
    /// Waits until a broker answers, and returns the cluster id.
    fn wait_for_cluster(&self, brokers: &str, limit: Duration) -> Result<String>;
    fn add_topic(&mut self, topic: &str, placement: Placement) -> Result<(), CallError>;
    fn init_transactions(&self, limit: Duration) -> Result<(), CallError>;
    fn begin_transaction(&self) -> Result<(), CallError>;
    /// Accepts records, starting at index `from`. Returns how many it accepted, and the error that stopped it.
    fn produce(&self, topic: &str, records: &Records, from: usize) -> (usize, Option<Code>);
    /// Returns the number of accepted records that are not acknowledged yet.
    fn in_flight(&self) -> usize;
    /// Sends the accepted records without waiting for more, and waits up to `limit` for their acknowledgements.
    fn flush(&self, limit: Duration);
    /// Adds a group's offsets to the transaction: the next offset by topic and partition.
    fn send_offsets(
        &self,
        offsets: &[(&str, i32, i64)],
        group: &GroupMetadata,
        limit: Duration,
    ) -> Result<(), CallError>;
    fn commit_transaction(&self, limit: Duration) -> Result<(), CallError>;
    /// Serves delivery reports meanwhile; librdkafka would block on them.
    fn abort_transaction(&self, limit: Duration) -> Result<(), CallError>;
    /// Returns the error that made the producer unusable, if any.
    fn fatal_error(&self) -> Option<(Code, String)>;
    /// Handles all pending events of the client.
    fn serve(&self);
}

/// Which end offset to query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// The high watermark.
    Uncommitted,
    /// The last stable offset.
    Committed,
}

/// A partition of a topic that belongs to an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    /// Number of partitions of the topic: one for each task.
    pub(crate) partitions: i32,
}

/// Reads one partition, and queries the cluster. Writes no records and fences no producer.
pub(crate) trait TopicReader: Send + Sync {
    /// Waits until a broker answers, and returns the cluster id.
    fn wait_for_cluster(&self, limit: Duration) -> Result<String>;
    /// Describes a topic.
    fn describe(&self, topic: &str, limit: Duration) -> Result<Vec<TopicInfo>, CallError>;
    fn topic_settings(&self, topic: &str, limit: Duration) -> Result<TopicSettings, CallError>;
    /// Returns whether the group that offsets are committed to has members.
    fn group_has_members(&self, limit: Duration) -> Result<bool, CallError>;
    /// Returns what a topic accepts, if the cluster tells.
    fn limits(&self, _topic: &str) -> Option<Limits> {
        None
    }
    fn rights(&self, _topic: &str) -> Rights {
        Rights::Unknown
    }

    /// Returns the number of brokers that are up.
    fn brokers(&self) -> usize {
        1
    }
    fn create_topic(&self, topic: &NewTopic<'_>, limit: Duration) -> Result<(), CallError>;
    /// Returns the first offset and the end offset.
    fn watermarks(&self, isolation: Isolation, limit: Duration) -> Result<(i64, i64), CallError>;
    /// Deletes the records of a partition before an offset.
    fn delete_before(&self, topic: &str, partition: i32, offset: i64, limit: Duration) -> Result<(), CallError>;
    /// Starts reading committed records from an offset.
    fn assign(&self, offset: i64) -> Result<(), CallError>;
    fn unassign(&self) -> Result<(), CallError>;
    fn poll(&self, limit: Duration) -> Option<Polled>;
    /// Handles all pending events of the clients.
    fn serve(&self);
    /// Returns the group that offsets are committed to. The reader has not joined it.
    fn group(&self) -> Option<GroupMetadata>;
}

/// The result of a poll.
pub(crate) enum Polled {
    Record {
        offset: i64,
        key: Vec<u8>,
        value: Option<Vec<u8>>,
    },
    /// The end of the committed records.
    End,
    Failed(CallError),
}

/// Identifies a consumer group to a producer.
#[derive(Clone)]
pub(crate) enum GroupMetadata {
    Librdkafka(Arc<ConsumerGroupMetadata>),
    /// For a model cluster.
    #[cfg_attr(not(feature = "model"), expect(dead_code))]
    Named(String),
}

/// Why a call failed.
#[derive(Debug)]
pub(crate) struct CallError {
    pub(crate) code: Option<Code>,
    /// Only set for errors of transactional calls.
    pub(crate) flags: Option<Flags>,
    /// Records in flight were not acknowledged in time.
    pub(crate) is_flush: bool,
    pub(crate) text: String,
}

/// Flags of a transactional error in librdkafka.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Flags {
    pub(crate) fatal: bool,
    pub(crate) retriable: bool,
    pub(crate) requires_abort: bool,
}

impl From<KafkaError> for CallError {
    fn from(error: KafkaError) -> Self {
        let flags = match &error {
            KafkaError::Transaction(inner) => Some(Flags {
                fatal: inner.is_fatal(),
                retriable: inner.is_retriable(),
                requires_abort: inner.txn_requires_abort(),
            }),
            _ => None,
        };
        let is_flush = matches!(error, KafkaError::Flush(_));
        CallError { code: error.rdkafka_error_code(), flags, is_flush, text: error.to_string() }
    }
}

/// A client could not be created.
impl From<Error> for CallError {
    fn from(error: Error) -> Self {
        let code = if error.kind() == ErrorKind::Configuration { Code::InvalidConfig } else { Code::Fail };
        CallError { text: error.to_string(), ..code.into() }
    }
}

impl From<Code> for CallError {
    fn from(code: Code) -> Self {
        CallError::from(KafkaError::Global(code))
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for CallError {}

impl HasCode for CallError {
    fn code(&self) -> Option<Code> {
        self.code
    }
}

/// Returns now plus `limit`, by the cluster's clock.
pub(crate) fn deadline(cluster: &dyn Cluster, limit: Duration) -> Instant {
    cluster.now() + limit.min(crate::client::NEVER)
}
