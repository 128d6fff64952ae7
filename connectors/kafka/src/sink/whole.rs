//! Encoders with a format for the key and one for the value, and records that choose their headers, topic and partition.

use millpond_connector::Result;
use millpond_connector::sink::{Encode, Encoded, Format, KeyValue, RecordWriter, Records, Text, ValueOnly};
use serde::{Deserialize, Serialize};

/// A record for [`KafkaSink::records`](crate::KafkaSink::records).
///
/// ```
/// use millpond_kafka::KafkaOutput;
///
/// let paid = KafkaOutput::new("ada", 12).header("unit", "EUR").topic("paid").partition(0).timestamp_ms(1_715_000_414_000);
/// let others: [KafkaOutput<&str, u64>; 2] = [KafkaOutput::tombstone("alan"), KafkaOutput::without_key(7).header_unchecked("span", "a1")];
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KafkaOutput<K, V> {
    /// The key, if there is one.
    pub key: Option<K>,
    /// The value; `None` for a tombstone.
    pub value: Option<V>,
    /// The headers in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// Further headers, which follow the others.
    pub unchecked_headers: Vec<(String, Vec<u8>)>,
    /// One of the sink's topics. Default: its first one.
    pub topic: Option<String>,
    /// Default: the sink's partitioner decides.
    pub partition: Option<u32>,
    /// Default: the event time, or else the time of the write.
    pub timestamp_ms: Option<u64>,
}

impl<K, V> Default for KafkaOutput<K, V> {
    fn default() -> Self {
        KafkaOutput {
            key: None,
            value: None,
            headers: Vec::new(),
            unchecked_headers: Vec::new(),
            topic: None,
            partition: None,
            timestamp_ms: None,
        }
    }
}

impl<K, V> KafkaOutput<K, V> {
    /// Returns a record with a key and a value.
    pub fn new(key: K, value: V) -> Self {
        KafkaOutput { key: Some(key), value: Some(value), ..KafkaOutput::default() }
    }

    /// Returns a record that deletes its key from a compacted topic.
    pub fn tombstone(key: K) -> Self {
        KafkaOutput { key: Some(key), ..KafkaOutput::default() }
    }

    /// Returns a record that has only a value.
    pub fn without_key(value: V) -> Self {
        KafkaOutput { value: Some(value), ..KafkaOutput::default() }
    }

    /// Adds a header.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    /// Adds a header that follows those of [`header`](Self::header).
    pub fn header_unchecked(mut self, name: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        self.unchecked_headers.push((name.into(), value.into()));
        self
    }

    /// Chooses one of the topics of [`KafkaSink::to_topics`](crate::KafkaSink::to_topics).
    pub fn topic(self, topic: impl Into<String>) -> Self {
        KafkaOutput { topic: Some(topic.into()), ..self }
    }

    /// Chooses the partition.
    pub fn partition(self, partition: u32) -> Self {
        KafkaOutput { partition: Some(partition), ..self }
    }

    /// Sets the timestamp, in milliseconds since the epoch.
    pub fn timestamp_ms(self, time_ms: u64) -> Self {
        KafkaOutput { timestamp_ms: Some(time_ms), ..self }
    }
}

/// Encodes pairs and [`KafkaOutput`]s.
#[derive(Debug)]
pub struct Formats<K, V> {
    topics: Vec<String>,
    keys: K,
    values: V,
}

/// Encodes each record as a value without a key.
#[derive(Debug)]
pub struct ValueFormat<V>(Formats<Text, V>);

impl<KF, VF> Formats<KF, VF> {
    /// `rest` has all but the key and the value.
    fn write<K, V>(&self, key: Option<&K>, value: Option<&V>, rest: &KafkaOutput<K, V>, out: &mut Records) -> Result<()>
    where
        KF: Format<K>,
        VF: Format<V>,
    {
        let topic = super::routes::topic_of(self.topics.iter(), rest.topic.as_deref())?;
        // Readers prefer the id of a schema in a header to that in the bytes.
        let is_stale = |name: &str| match name {
            "__key_schema_id" => key.is_some_and(|key| self.keys.encodes(key)),
            "__value_schema_id" => value.is_some_and(|value| self.values.encodes(value)),
            _ => false,
        };
        let key = key.map_or(Ok(None), |key| self.keys.write(key)).map_err(|error| error.context("a key"))?;
        let value = value.map_or(Ok(None), |value| self.values.write(value))?;
        let record = value.iter().fold(key.iter().fold(out.record(), RecordWriter::key), RecordWriter::value);
        let record = record.headers(
            rest.headers.iter().filter(|(name, _)| !is_stale(name)).map(|(name, value)| (&**name, value.as_deref())),
        );
        let record = rest
            .unchecked_headers
            .iter()
            .filter(|(name, _)| !is_stale(name))
            .fold(record, |record, (name, value)| record.header_unchecked(name, value));
        let record = rest.topic.as_deref().into_iter().fold(record, RecordWriter::topic);
        let record = rest.partition.into_iter().fold(record, RecordWriter::partition);
        rest.timestamp_ms.into_iter().fold(record, RecordWriter::timestamp_ms).end();
        out.complete_last(|is_key, bytes| match is_key {
            true => self.keys.complete(topic, true, bytes),
            false => self.values.complete(topic, false, bytes),
        })
    }
}

impl<K, V, KF: Format<K>, VF: Format<V>> Encode<KafkaOutput<K, V>, KeyValue> for Formats<KF, VF> {
    fn encode(&self, record: &KafkaOutput<K, V>, out: &mut Records) -> Result<()> {
        self.write(record.key.as_ref(), record.value.as_ref(), record, out)
    }
}

impl<K, V, KF: Format<K>, VF: Format<V>> Encode<(K, V), KeyValue> for Formats<KF, VF> {
    fn encode(&self, (key, value): &(K, V), out: &mut Records) -> Result<()> {
        self.write(Some(key), Some(value), &KafkaOutput::default(), out)
    }
}

impl<V, VF: Format<V>> Encode<V, ValueOnly> for ValueFormat<VF> {
    fn encode(&self, value: &V, out: &mut Records) -> Result<()> {
        self.0.write(None::<&String>, Some(value), &KafkaOutput::default(), out)
    }
}

impl super::KafkaSink {
    /// Writes pairs or [`KafkaOutput`]s, with a format for their keys and one for their values. A value that is `None` is a tombstone.
    /// Call it last.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// use millpond::kafka::KafkaOutput;
    /// use millpond::sink::{Json, Text};
    /// # fn f(totals: DStream<'_, (String, i64)>) {
    /// let routed = totals.map(|(card, cents)| KafkaOutput::new(card, cents).topic(if cents < 0 { "debts" } else { "credits" }));
    /// routed.sink("totals", KafkaSink::to_topics("kafka:9092", ["credits", "debts"]).records(Text, Json));
    /// # }
    /// # fn g(totals: DStream<'_, i64>) {
    /// totals.sink("all", KafkaSink::to("kafka:9092", "totals").values(Json));
    /// # }
    /// ```
    pub fn records<K, V>(self, keys: K, values: V) -> Encoded<Self, Formats<K, V>> {
        let topics = self.options.topics().cloned().collect();
        Encoded(self, Formats { topics, keys, values })
    }

    /// Writes each record as a value in a format, without a key. Call it last.
    pub fn values<V>(self, values: V) -> Encoded<Self, ValueFormat<V>> {
        let Encoded(sink, formats) = self.records(Text, values);
        Encoded(sink, ValueFormat(formats))
    }
}
