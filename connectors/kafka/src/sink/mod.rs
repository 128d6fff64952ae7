//! [`KafkaSink`]: commits a batch's output, its cursor and its input offsets in one transaction.

pub(crate) mod client;
mod cursors;
pub(crate) mod fence;
mod group;
mod ids;
mod join;
mod librdkafka;
mod lingering;
mod mirror;
mod needs;
mod offsets;
pub(crate) mod own_topic;
mod partitioner;
mod plain;
pub(crate) mod producer;
pub(crate) mod remembered;
mod routes;
mod whole;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_connector::cluster::Task;
use millpond_connector::remedy::option;
use millpond_connector::sink::{
    Cursor, Encode, Encoded, EncodedSink, Guarantee, Json, KeyedJson, Records, Sink, SinkCapabilities, SinkStart,
    SourcePositions, Text,
};
use millpond_connector::{BatchTime, Error, ErrorKind, Result};

use self::client::{Cluster, Place};
use self::group::Group;
use self::join::Groups;
pub(crate) use self::librdkafka::Librdkafka;
pub use self::partitioner::Partitioner;
pub(crate) use self::partitioner::Placement;
pub(crate) use self::producer::{Failure, TransactionalProducer};
pub(crate) use self::remembered::Remembered;
pub use self::whole::{Formats, KafkaOutput, ValueFormat};
use crate::offsets_group;
use crate::settings::Settings;
use crate::source::{CURSOR_TOPIC_SUFFIX, is_topic_name};

/// Writes a stream to a Kafka topic, exactly once.
///
/// Constructing a sink does not connect. All Kafka sinks of a context on the same cluster share one producer and one
/// transaction. A batch's output to all their topics becomes visible to `read_committed` readers at once, together with
/// the batch's cursor and the offsets of the Kafka sources on that cluster.
///
/// The cursor is stored in a compacted topic with one partition. Each application has its own, created if it is
/// missing.
///
/// ```no_run
/// use millpond_kafka::KafkaSink;
///
/// let counts = KafkaSink::to("localhost:9092", "counts").setting("compression.type", "lz4");
/// ```
pub struct KafkaSink {
    pub(crate) options: Options,
    clients: Arc<dyn Cluster>,
    joined: Option<Joined>,
    /// Set if the sink writes without transactions.
    plain: Option<plain::Plain>,
    is_mirror: bool,
    is_shared: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) brokers: String,
    pub(crate) topic: String,
    /// Further topics that records can name.
    pub(crate) more_topics: Vec<String>,
    pub(crate) transactional_id: Option<String>,
    pub(crate) cursor_topic: Option<String>,
    pub(crate) offsets_group: Option<String>,
    pub(crate) settings: Settings,
    pub(crate) placement: Placement,
    pub(crate) broker_timeout: Duration,
    pub(crate) has_time_limit: bool,
    /// The task that it belongs to, in a cluster.
    pub(crate) task: Option<Task>,
}

/// Keeps the sources of this process from reading a topic because their pattern matches its name.
pub(crate) fn hide_from_patterns(topic: &str) {
    named_cursor_topics().insert(topic.to_owned());
}

/// Cursor topics configured for sinks of this process, and topics of shuffles. A source whose pattern matches one must not read it:
/// every batch would produce input for the next.
fn named_cursor_topics() -> MutexGuard<'static, BTreeSet<String>> {
    static NAMED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    NAMED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether `name` is such a topic.
pub(crate) fn is_cursor_topic(name: &str) -> bool {
    named_cursor_topics().contains(name)
}

/// The applications of this process that run in a cluster, each with the topics of its sinks.
static OUTPUTS: Mutex<BTreeSet<(String, String)>> = Mutex::new(BTreeSet::new());

/// Returns the output topics of an application in a cluster. Its own topics are created before any sink starts.
pub(crate) fn output_topics(application: &str) -> Vec<String> {
    let outputs = OUTPUTS.lock().unwrap_or_else(PoisonError::into_inner);
    outputs.iter().filter(|(of, _)| of == application).map(|(_, topic)| topic.clone()).collect()
}

/// A started sink.
struct Joined {
    name: String,
    group: Arc<Group>,
    remembered: Remembered,
    /// Generation of the producer that last fenced this sink.
    generation: u64,
    /// Set after a commit. Later checkpoints no longer need the earlier transactional ids.
    has_committed: bool,
}

impl KafkaSink {
    /// Creates a sink that writes to `topic`. `brokers` is a comma-separated list of `host:port`.
    pub fn to(brokers: impl Into<String>, topic: impl Into<String>) -> Self {
        let options = Options {
            brokers: brokers.into(),
            topic: topic.into(),
            more_topics: Vec::new(),
            transactional_id: None,
            cursor_topic: None,
            offsets_group: None,
            settings: Settings::default(),
            placement: Placement::default(),
            broker_timeout: Duration::from_secs(5 * 60),
            has_time_limit: false,
            task: None,
        };
        KafkaSink::of(options, Arc::new(Librdkafka))
    }

    pub(crate) fn of(options: Options, clients: Arc<dyn Cluster>) -> Self {
        KafkaSink { options, clients, joined: None, plain: None, is_mirror: false, is_shared: false }
    }

    /// Sets the transactional id. Default: the application's name.
    ///
    /// The id must be unique to this application: a process that starts with it fences every other process that uses
    /// it. After a change, the old id is fenced too.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millpond_kafka::{KafkaSink, Partitioner};
    ///
    /// let sink = KafkaSink::to("localhost:9092", "counts")
    ///     .transactional_id("word-count-2")
    ///     .cursor_topic("word-count-cursors")
    ///     .offsets_group("word-count-offsets")
    ///     .partitioner(Partitioner::Crc32)
    ///     .broker_timeout(Duration::from_secs(60))
    ///     .setting("linger.ms", "20")
    ///     .json();
    /// ```
    pub fn transactional_id(mut self, id: impl Into<String>) -> Self {
        self.options.transactional_id = Some(id.into());
        self
    }

    /// Sets the topic that stores the application's cursors. Default: the application's name followed by
    /// `.millpond-cursor`.
    ///
    /// The topic is created if it is missing, compacted and with one partition. An existing topic with another cleanup
    /// policy is rejected.
    pub fn cursor_topic(mut self, topic: impl Into<String>) -> Self {
        let topic = topic.into();
        named_cursor_topics().insert(topic.clone());
        self.options.cursor_topic = Some(topic);
        self
    }

    /// Sets the consumer group under which source offsets are published for monitoring. Recovery never reads them.
    /// Default: the application's name followed by `.millpond`.
    ///
    /// No consumer may use this group. A group with members is rejected at startup, because the published offsets would
    /// make them skip records.
    pub fn offsets_group(mut self, group: impl Into<String>) -> Self {
        self.options.offsets_group = Some(group.into());
        self
    }

    /// Sets how records are assigned to partitions. Default: [`Partitioner::Murmur2`], like the Java client.
    pub fn partitioner(mut self, partitioner: Partitioner) -> Self {
        self.options.placement = Placement::By(partitioner);
        self
    }

    /// Maximum time that the start waits for an unavailable broker. Default: 5 minutes.
    pub fn broker_timeout(mut self, limit: Duration) -> Self {
        (self.options.broker_timeout, self.options.has_time_limit) = (limit, true);
        self
    }

    /// Sets any librdkafka producer property. Properties that would break exactly-once are rejected by name when the
    /// context starts.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.options.settings.set(key.into(), value.into());
        self
    }

    /// Writes each record as JSON, without a key. Call it last.
    ///
    /// Without this call, records are written as text, and pairs as key and value.
    pub fn json(self) -> Encoded<Self, Json> {
        Encoded(self, Json)
    }

    /// Writes pairs: the first element as a text key, the second as a JSON value. `None` is a tombstone. Call it last.
    pub fn keyed_json(self) -> Encoded<Self, KeyedJson> {
        Encoded(self, KeyedJson)
    }

    /// Replaces the cluster, for simulations.
    #[cfg(feature = "model")]
    pub(crate) fn on(mut self, clients: impl Cluster + 'static) -> Self {
        self.clients = Arc::new(clients);
        self
    }

    /// Returns `None` for a sink without transactions.
    fn joined(&mut self) -> Result<Option<&mut Joined>> {
        self.plain.is_none().then(|| self.joined.as_mut().ok_or_else(not_started)).transpose()
    }
}

fn not_started() -> Error {
    Error::new(ErrorKind::Stopped, "the Kafka sink is not started")
}

impl Options {
    /// Refuses what is wrong whatever the brokers say. A sink without transactions has no cursor topic of its own.
    fn check(&self, application: &str, has_transactions: bool) -> Result<()> {
        let wrong = |why: String| Err(Error::configuration(why));
        self.settings.check_sink()?;
        if self.brokers.trim().is_empty() {
            return wrong("a Kafka sink needs the address of a broker: `host:port`".into());
        }
        if let Some(topic) = self.topics().find(|topic| !is_topic_name(topic)) {
            return wrong(format!("`{topic}` is not a valid name of a Kafka topic"));
        }
        let cursor_topic = self.cursor_topic(application);
        if has_transactions && !is_topic_name(&cursor_topic) {
            return wrong(format!(
                "`{cursor_topic}` is not a valid name for the cursor topic: set one with {} on the sink",
                option("cursor_topic", "")
            ));
        }
        if self.topics().any(|topic| *topic == cursor_topic) {
            return wrong(format!("topic {cursor_topic} is the cursor topic, which cannot be used for output"));
        }
        Ok(())
    }

    /// Each task has an id of its own.
    pub(crate) fn transactional_id(&self, application: &str) -> String {
        match (&self.transactional_id, &self.task) {
            (None, _) => application.to_owned(),
            (Some(id), Some(task)) if task.count > 1 => format!("{id}-{}", task.number),
            (Some(id), _) => id.clone(),
        }
    }

    /// The tasks of an application share the topic, with a partition for each.
    pub(crate) fn cursor_topic(&self, application: &str) -> String {
        let application = self.whole(application);
        self.cursor_topic.clone().unwrap_or_else(|| format!("{application}{CURSOR_TOPIC_SUFFIX}"))
    }

    /// Returns where the cursors are.
    pub(crate) fn cursors(&self, application: &str) -> Place {
        let (partition, partitions) = self.task.as_ref().map_or((0, 1), |task| (task.number as i32, task.count as i32));
        Place { topic: self.cursor_topic(application), partition, partitions }
    }

    pub(crate) fn offsets_group(&self, application: &str) -> String {
        self.offsets_group.clone().unwrap_or_else(|| offsets_group::name(self.task.as_ref(), application))
    }

    /// Returns the id of the whole application, if `application` is the id of a task.
    fn whole<'a>(&'a self, application: &'a str) -> &'a str {
        self.task.as_ref().map_or(application, |task| &task.application)
    }
}

impl fmt::Debug for KafkaSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaSink").field("options", &self.options).finish_non_exhaustive()
    }
}

/// After any error, the sink can recover by going through `read_cursor` and `fence` again.
impl<T, M> EncodedSink<T, M> for KafkaSink
where
    Text: Encode<T, M>,
{
    type Sink = Self;
    type Encoder = Text;

    fn into_parts(self) -> (Self, Text) {
        (self, Text)
    }
}

impl Sink for KafkaSink {
    fn guarantee(&self) -> Guarantee {
        if self.plain.is_some() { Guarantee::AtLeastOnce } else { Guarantee::Transactional }
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities {
            is_at_least_once_by_name: self.plain.is_some(),
            has_time_limit: self.options.has_time_limit,
            transaction: self.joined.as_ref().map(|joined| Arc::as_ptr(&joined.group).addr() as u64),
            takes_several_batches: true,
            takes_pieces: true,
            has_tombstones: true,
            ..SinkCapabilities::default()
        }
    }

    fn describe(&self) -> String {
        let id = match (&self.joined, &self.options.transactional_id) {
            (Some(joined), _) => joined.group.transactional_id().to_owned(),
            (None, Some(id)) => id.clone(),
            (None, None) => return format!("Kafka topic {}", self.options.topic),
        };
        format!("Kafka topic {}, transactional id {id}", self.options.topic)
    }

    fn join(&mut self, task: &Task) {
        self.options.task = Some(task.clone());
        if matches!(self.options.placement, Placement::By(_)) && is_topic_name(&self.options.topic) {
            let output = (task.application.clone(), self.options.topic.clone());
            OUTPUTS.lock().unwrap_or_else(PoisonError::into_inner).insert(output);
        }
    }

    fn needs(&self, application: &str) -> Result<Vec<millpond_connector::Need>> {
        self.options.needs(application, self.plain.is_none())
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.options.check(&start.application, self.plain.is_none())?;
        if let Some(plain) = &mut self.plain {
            return plain.connect(&self.options, start).map(|()| None);
        }
        let group = start.shared.get::<Groups>().join(&self.clients, &self.options, start)?;
        let mut remembered = Remembered::decode(&start.remembered)?;
        remembered.check(group.cluster_id(), &self.options.brokers)?;
        remembered.add(group.cluster_id(), group.transactional_id());
        // A recovering sink keeps its generation.
        let generation = self.joined.as_ref().map_or(0, |joined| joined.generation);
        self.joined = Some(Joined {
            name: start.name.clone(),
            group: Arc::clone(&group),
            remembered,
            generation,
            has_committed: false,
        });
        let cursor = group.peek(&start.name)?;
        if cursor.is_none() {
            self.check_mirror(start, group.state().limits.get(&self.options.topic))?;
        }
        Ok(cursor)
    }

    fn fence(&mut self, _start: &SinkStart) -> Result<Option<Cursor>> {
        let Some(joined) = self.joined()? else { return Ok(None) };
        let old_ids = joined.remembered.other_ids(joined.group.transactional_id());
        let (generation, cursor) = joined.group.fence(&joined.name, joined.generation, &old_ids)?;
        joined.generation = generation;
        Ok(cursor)
    }

    fn remember(&self) -> Vec<u8> {
        let Some(joined) = &self.joined else { return Vec::new() };
        match joined.has_committed {
            true => joined.remembered.only(joined.group.transactional_id()).encode(),
            false => joined.remembered.encode(),
        }
    }

    fn would_publish(&self, positions: &[SourcePositions]) -> bool {
        self.joined.as_ref().is_some_and(|joined| joined.group.has_new_offsets(positions))
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        let Some(joined) = self.joined()? else { return Ok(()) };
        joined.group.begin(&joined.name, batch, positions)
    }

    fn idle_until(&self) -> Option<BatchTime> {
        Some(BatchTime::NEVER)
    }

    fn write(&mut self, _: BatchTime, records: Records) -> Result<()> {
        self.options.route(records, |topic, records| match &self.plain {
            Some(plain) => plain.write(topic, records, self.options.broker_timeout),
            None => self.joined.as_ref().ok_or_else(not_started)?.group.write(topic, records),
        })
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.plain.iter().try_for_each(|plain| plain.drain(self.options.broker_timeout))?;
        let Some(joined) = self.joined()? else { return Ok(()) };
        joined.group.prepare(&joined.name, cursor)
    }

    fn commit(&mut self) -> Result<()> {
        let Some(joined) = self.joined()? else { return Ok(()) };
        joined.group.commit(&joined.name)?;
        joined.has_committed = true;
        Ok(())
    }

    fn abort(&mut self) -> Result<()> {
        let Some(joined) = self.joined()? else { return Ok(()) };
        joined.group.abort(&joined.name)
    }

    fn close(&mut self) {
        self.plain.iter_mut().for_each(plain::Plain::close);
        if let Some(joined) = self.joined.take() {
            joined.group.close();
        }
    }
}
