//! What topics accept, and the settings of a producer that follow from it.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_connector::sink::Records;
use millpond_connector::{Error, Result};
use rdkafka::client::Client;

use crate::asker::Asker;
use crate::client::{REQUEST_LIMIT, Reports, retry};
use crate::native::topic_settings;
use crate::settings::Settings;

/// librdkafka's default for a batch of records, and Kafka's for a record. Topics with the defaults thus need no other producer.
const DEFAULT_BYTES: (u64, u64) = (1_000_000, 1_048_588);
/// Largest record without the setting `message.max.bytes`. Consumers take responses of 100 MB.
const LARGEST_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Limits {
    /// `max.message.bytes`, which is for a batch of records after compression.
    pub(crate) bytes: Option<u64>,
    pub(crate) is_compacted: bool,
    /// Its retention removes records that no other has replaced.
    pub(crate) expires: bool,
}

impl Limits {
    /// Reads the limits of a topic. The right for that is optional.
    pub(crate) fn read(client: &Client<Reports>, topic: &str) -> Option<Limits> {
        let settings = retry(REQUEST_LIMIT, |limit| topic_settings(client, topic, limit), || ()).inspect_err(|error| {
            tracing::warn!(%error, "cannot read the size limit of topic {topic}, which needs the right DescribeConfigs on it. 1 MB is assumed");
        });
        let settings = settings.ok()?;
        let has = |word| settings.get("cleanup.policy").is_some_and(|policy| policy.contains(word));
        let bytes = settings.get("max.message.bytes").and_then(|bytes| bytes.parse().ok());
        Some(Limits { bytes, is_compacted: has("compact"), expires: has("delete") })
    }
}

/// Refuses records without a key for a compacted topic. The broker would refuse their neighbours too, and not say why.
pub(crate) fn check_keys(limits: &BTreeMap<String, Limits>, topic: &str, records: &Records) -> Result<()> {
    if limits.get(topic).is_some_and(|limits| limits.is_compacted)
        && records.iter().any(|record| record.key().is_none())
    {
        return Err(Error::configuration(format!(
            "topic {topic} is compacted, so each record needs a key: write pairs whose key is not None, or set cleanup.policy=delete"
        )).of_record());
    }
    Ok(())
}

/// Returns the size of a batch that all these topics accept, and of the largest record that one of them may accept.
pub(crate) fn sizes<'a>(topics: impl IntoIterator<Item = &'a Limits>) -> (u64, u64) {
    topics.into_iter().filter_map(|topic| topic.bytes).fold(DEFAULT_BYTES, |(batch, record), bytes| {
        // Compression can enlarge a batch.
        (batch.min(bytes - bytes / 32).max(1), record.max(bytes).min(LARGEST_BYTES))
    })
}

/// Sets the [`sizes`] of a producer, unless the program does.
pub(crate) fn fit(settings: &mut Settings, (batch, record): (u64, u64)) {
    settings.set_default("batch.size", batch);
    settings.set_default("message.max.bytes", record);
}

/// Waits for a broker, and returns the settings of a producer that writes to one topic.
pub(crate) fn fitted(brokers: &str, topic: &str, settings: &Settings, limit: Duration) -> Result<Settings> {
    let (asker, mut settings) = (Asker::connect(format!("topic {topic}"), brokers, settings, limit)?, settings.clone());
    if asker.describe(topic)?.error.is_none() {
        fit(&mut settings, sizes(&Limits::read(asker.client(), topic)));
    }
    Ok(settings)
}
