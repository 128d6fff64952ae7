//! Whole records with a decoded key and value.

use std::sync::Arc;

use millpond_connector::source::lookup::Lookups;
use millpond_connector::source::{Decode, KeyedChange, RecordRef, RowEdit, Stamp};
use millpond_connector::{BoxError, Error};
use serde::{Deserialize, Serialize};

use super::KafkaSource;

/// A record of a topic. [`KafkaSource::records`] returns them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaInput<K, V> {
    /// The key, if there is one.
    pub key: Option<K>,
    /// The value; `None` for a tombstone.
    pub value: Option<V>,
    /// The headers in order. Names may repeat.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
    /// The timestamp in milliseconds since the epoch, if there is one.
    pub timestamp_ms: Option<i64>,
    /// The topic.
    pub topic: String,
    /// The partition number.
    pub partition: i32,
    /// The offset in the partition.
    pub offset: i64,
}

impl<K, V> KafkaInput<K, V> {
    /// Returns the value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|(found, _)| found == name)?.1.as_deref()
    }
}

impl<K: Send + 'static, V: Send + 'static> KeyedChange for KafkaInput<K, V> {
    type Key = K;
    type Row = V;
    const HAS_PARTITIONS: bool = true;

    fn stamp(&self) -> Stamp {
        let time_ms = self.timestamp_ms.and_then(|time_ms| time_ms.try_into().ok());
        Stamp { time_ms, partition: self.partition as u16, is_copy: false }
    }

    fn into_edit(self) -> Result<(K, RowEdit<V>), BoxError> {
        let KafkaInput { key, value, topic, partition, offset, .. } = self;
        let lacks_key = || {
            format!(
                "topic {topic}, partition {partition}, offset {offset} has no key. Filter such records before to_table"
            )
        };
        (key.ok_or_else(lacks_key)?, value).into_edit()
    }
}

/// Decodes a [`KafkaInput`] with a decoder for its key and one for its value.
#[derive(Debug)]
pub struct Whole<K, V>(K, Arc<V>);

impl<K: Decode, V: Decode> Decode for Whole<K, V> {
    type Item = KafkaInput<K::Item, V::Item>;

    fn decode(&self, record: &RecordRef<'_>) -> Result<Self::Item, BoxError> {
        let key = record.key().map(|_| self.0.decode(&record.key_as_value())).transpose();
        Ok(KafkaInput {
            key: key.map_err(|error| Error::of_function("its key", error))?,
            value: record.value().map(|_| self.1.decode(record)).transpose()?,
            headers: record.headers().map(|(name, value)| (name.to_owned(), value.map(<[u8]>::to_vec))).collect(),
            timestamp_ms: record.timestamp_ms(),
            topic: record.topic().to_owned(),
            partition: record.partition(),
            offset: record.offset(),
        })
    }

    fn lookups(&self) -> Lookups {
        Lookups { key: self.0.lookups().value, ..self.1.lookups() }
    }
}

impl<D: Decode> KafkaSource<D> {
    /// Returns whole records, tombstones included. Call it after choosing the decoder for values. Any decoder can decode the `keys`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(graph: &Graph<'_>) {
    /// let prices = KafkaSource::subscribe("kafka:9092", ["prices"]).json::<u64>().records(millpond::source::Utf8);
    /// let deleted = graph.source("prices", prices).filter(|price| price.value.is_none() && price.header("test").is_none());
    /// deleted.map(|price| price.key).print();
    /// # }
    /// ```
    pub fn records<K: Decode>(self, keys: K) -> KafkaSource<Whole<K, D>> {
        let decoder = Whole(keys, Arc::clone(&self.decoder));
        self.with_decoder(decoder)
    }
}
