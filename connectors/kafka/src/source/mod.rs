//! [`KafkaSource`]: records of Kafka topics, replayed by offset or from the log.

mod answers;
mod blocks;
mod consumers;
pub(crate) mod content;
mod damage;
mod discovery;
mod driven;
mod fetcher;
mod given;
pub(crate) mod groups;
pub(crate) mod keyed;
mod metrics;
mod needs;
mod options;
mod partition;
mod prefetch;
mod queues;
mod refusal;
mod replay;
mod running;
mod scan;
mod starting;
mod survey;
mod topics;
mod watch;
mod whole;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::source::{DataLoss, Decode, DecodeWith, Json, OnMalformed, Raw, RecordRef, Utf8};
use millpond_connector::{BoxError, Result};
use serde::de::DeserializeOwned;

use self::options::{Options, Subscription};
use self::prefetch::Prefetched;
use self::running::Running;

pub use self::given::{KafkaRanges, OffsetRange};
pub use self::keyed::WithKey;
pub use self::metrics::KafkaSourceMetrics;
pub use self::options::StartingOffsets;
pub(crate) use self::options::is_topic_name;
pub use self::whole::{KafkaInput, Whole};

pub(crate) use self::discovery::{CURSOR_TOPIC_SUFFIX, MEMBERS_SUFFIX, TASK_TOPIC_SUFFIX};

/// Reads records from Kafka topics.
///
/// Constructing a source does not connect. When the context starts, the source assigns all partitions to itself. It
/// joins no consumer group, so a restart does not wait for a session timeout. It reads committed records only and picks
/// up new partitions and topics.
///
/// Batches refer to records by offset. After a crash, those of a batch that is not committed are read again from the broker.
/// See [`keep_records_in_log`](Self::keep_records_in_log).
///
/// ```no_run
/// use millpond_kafka::{KafkaSource, StartingOffsets};
///
/// let lines = KafkaSource::subscribe("localhost:9092", ["lines"]).utf8();
/// let sizes = KafkaSource::subscribe_pattern("localhost:9092", r"orders\..*")
///     .starting_offsets(StartingOffsets::Latest)
///     .decode(|record| Ok::<_, std::convert::Infallible>((record.topic().to_owned(), record.value().map_or(0, <[u8]>::len))));
/// ```
pub struct KafkaSource<D = Raw> {
    pub(crate) options: Options,
    decoder: Arc<D>,
    metrics: Arc<KafkaSourceMetrics>,
    running: Option<Running>,
    prefetched: Option<Prefetched>,
}

impl KafkaSource<Raw> {
    /// Reads all partitions of the given topics, including partitions added later.
    ///
    /// `brokers` is a comma-separated list of `host:port`.
    pub fn subscribe(brokers: impl Into<String>, topics: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let topics = topics.into_iter().map(Into::into).collect();
        KafkaSource::new(brokers.into(), Subscription::Topics(topics))
    }

    /// Reads all partitions of every topic whose full name matches a regular expression, including topics created
    /// later.
    ///
    /// Kafka's internal topics and the cursor topics of Millpond's own sinks never match. Exclude the topics that your
    /// program writes to: otherwise its output becomes its input.
    pub fn subscribe_pattern(brokers: impl Into<String>, pattern: impl Into<String>) -> Self {
        KafkaSource::new(brokers.into(), Subscription::Pattern(pattern.into()))
    }

    /// Reads only the given partitions, as `(topic, partition)`.
    pub fn assign(brokers: impl Into<String>, partitions: impl IntoIterator<Item = (impl Into<String>, i32)>) -> Self {
        let partitions = partitions.into_iter().map(|(topic, partition)| (topic.into(), partition)).collect();
        KafkaSource::new(brokers.into(), Subscription::Assigned(partitions))
    }

    fn new(brokers: String, subscription: Subscription) -> Self {
        let options = Options::new(brokers, subscription);
        KafkaSource { options, decoder: Arc::new(Raw), metrics: Arc::default(), running: None, prefetched: None }
    }
}

impl<D> KafkaSource<D> {
    /// Decodes each record with your function.
    ///
    /// The function borrows the record from librdkafka's buffer, so only what it keeps is copied.
    /// It may be called again for the records of a batch that has not committed.
    ///
    /// A record for which it returns an error is malformed; see [`skip_malformed`](Self::skip_malformed).
    pub fn decode<F, T, E>(self, function: F) -> KafkaSource<DecodeWith<F, T, E>>
    where
        F: Fn(&RecordRef<'_>) -> Result<T, E> + Send + Sync + 'static,
        T: Send + 'static,
        E: Into<BoxError> + 'static,
    {
        self.with_decoder(DecodeWith::new(function))
    }

    /// Decodes values as UTF-8 text. A tombstone or a value that is not valid UTF-8 is malformed.
    pub fn utf8(self) -> KafkaSource<Utf8> {
        self.with_decoder(Utf8)
    }

    /// Decodes values as JSON. A value that does not deserialize into `T` is malformed, and so is a tombstone unless `T` is an `Option`.
    pub fn json<T: DeserializeOwned + Send + 'static>(self) -> KafkaSource<Json<T>> {
        self.with_decoder(Json::default())
    }

    /// Returns whole records, copied: key, value, headers, timestamp, topic, partition and offset.
    pub fn raw(self) -> KafkaSource<Raw> {
        self.with_decoder(Raw)
    }

    /// Decodes with your own [`Decode`] implementation.
    ///
    /// ```
    /// use millpond_kafka::KafkaSource;
    /// use millpond_connector::source::Utf8;
    ///
    /// let lines = KafkaSource::subscribe("localhost:9092", ["lines"]);
    /// let numbers = KafkaSource::subscribe("localhost:9092", ["numbers"]).json::<u64>().skip_malformed();
    /// let text = lines.with_decoder(Utf8);
    /// let records = text.raw();
    /// ```
    pub fn with_decoder<D2: Decode>(self, decoder: D2) -> KafkaSource<D2> {
        KafkaSource {
            options: Options { is_co_partitioned: false, ..self.options },
            decoder: Arc::new(decoder),
            metrics: self.metrics,
            running: None,
            prefetched: None,
        }
    }

    /// Sets where reading starts on the very first start. Default: [`StartingOffsets::Earliest`].
    pub fn starting_offsets(mut self, starting: StartingOffsets) -> Self {
        self.options.starting = starting;
        self
    }

    /// Skips and counts malformed records.
    ///
    /// Default: the pipeline stops with an error that names the topic, partition and offset. If the program reads
    /// malformed records as a second stream (`split_malformed`), they go there in either case.
    pub fn skip_malformed(mut self) -> Self {
        self.options.on_malformed = OnMalformed::Skip;
        self
    }

    /// Writes the records themselves to the log, so that recovery does not depend on the broker's retention.
    ///
    /// Every record is written to the local disk, so a cluster refuses it.
    pub fn keep_records_in_log(mut self) -> Self {
        self.options.keep_records_in_log = true;
        self
    }

    /// Also reads records of open and aborted transactions.
    ///
    /// This gives up exactly-once: a record may be read whose transaction is aborted later. Default: committed records
    /// only.
    pub fn read_uncommitted(mut self) -> Self {
        self.options.read_uncommitted = true;
        self
    }

    /// Maximum number of records that a batch takes from one partition. Default: no limit.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millpond_connector::source::DataLoss;
    /// use millpond_kafka::KafkaSource;
    ///
    /// let lines = KafkaSource::subscribe("localhost:9092", ["lines"])
    ///     .max_records_per_partition(10_000)
    ///     .max_rate_per_partition(5_000)
    ///     .min_records_per_partition(10)
    ///     .broker_timeout(Duration::from_secs(60))
    ///     .discovery_interval(Duration::from_secs(30))
    ///     .on_data_loss(DataLoss::Skip)
    ///     .setting("fetch.min.bytes", "10000")
    ///     .keep_records_in_log();
    /// // For output that need not be exact:
    /// let early = KafkaSource::subscribe("localhost:9092", ["lines"]).read_uncommitted();
    /// ```
    pub fn max_records_per_partition(mut self, count: u64) -> Self {
        self.options.limits.max_records = Some(count);
        self
    }

    /// Maximum rate per partition, in records per second.
    ///
    /// The limit of a batch is the rate times the batch interval, and at least one record. If
    /// [`max_records_per_partition`](KafkaSource::max_records_per_partition) is set too, the smaller limit applies.
    /// Default: no limit.
    ///
    /// # Panics
    /// If `records_per_second` is 0.
    pub fn max_rate_per_partition(mut self, records_per_second: u64) -> Self {
        assert!(records_per_second > 0, "a rate of 0 records per second");
        self.options.limits.max_rate = Some(records_per_second);
        self
    }

    /// Minimum number of records that a batch takes from each partition under backpressure, if the partition has them.
    /// The maximum takes precedence. Default: 1.
    pub fn min_records_per_partition(mut self, count: u64) -> Self {
        self.options.limits.min_records = count;
        self
    }

    /// Maximum time that the start and a replay wait for an unavailable broker. Default: 5 minutes.
    ///
    /// If a broker becomes unavailable while the source runs, the source reports the error and waits without limit.
    pub fn broker_timeout(mut self, limit: Duration) -> Self {
        self.options.broker_timeout = limit;
        self
    }

    /// Maximum number of consumers that share the partitions. A consumer checks and decompresses all records of a broker on one
    /// thread, so more of them read faster if there are cores to spare. Each has its own connections.
    ///
    /// Default: one for every four cores, and at most four; one in a task of a cluster. The start fails if `count` is 0.
    pub fn consumers(mut self, count: usize) -> Self {
        self.options.consumers = Some(count);
        self
    }

    /// Interval between checks for new and deleted topics and partitions. Default: 10 seconds.
    pub fn discovery_interval(mut self, interval: Duration) -> Self {
        self.options.discovery_interval = interval;
        self
    }

    /// Sets what happens when the broker no longer has records that should be read. Default: [`DataLoss::Stop`].
    pub fn on_data_loss(mut self, policy: DataLoss) -> Self {
        self.options.lost = policy;
        self
    }

    /// Sets any librdkafka property. Properties that would break exactly-once are rejected by name when the context
    /// starts.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.options.settings.set(key.into(), value.into());
        self
    }

    /// Returns the source's counters. They can be read while the source runs.
    pub fn metrics(&self) -> Arc<KafkaSourceMetrics> {
        Arc::clone(&self.metrics)
    }
}

impl<D> fmt::Debug for KafkaSource<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaSource").field("options", &self.options).finish_non_exhaustive()
    }
}
