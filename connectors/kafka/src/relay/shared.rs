//! Writes pushed records without a transaction, so that a process that dies holds up no reader.

use std::time::{Duration, Instant};

use millpond_connector::source::RelayWriter;
use millpond_connector::{Error, Result};
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use super::{KafkaTopic, random_id};
use crate::client::{Reports, after};
use crate::create::{Connected, create};
use crate::error::kind_of;

/// Time between two checks for acknowledgements.
const POLL: Duration = Duration::from_millis(1);

pub(super) struct SharedWriter {
    topic: KafkaTopic,
    /// The key of all records, which keeps them in one partition.
    key: [u8; 8],
    /// Without it, the key chooses the partition.
    partition: Option<i32>,
    header: Option<(&'static str, &'static str)>,
    /// Replaced after an error.
    producer: Option<Connected<BaseProducer<Reports>>>,
}

impl SharedWriter {
    pub(super) fn new(topic: KafkaTopic, partition: Option<i32>) -> Self {
        SharedWriter { topic, key: random_id(), partition, header: None, producer: None }
    }

    fn connect(&self) -> Result<Connected<BaseProducer<Reports>>> {
        let KafkaTopic { brokers, name, settings, broker_timeout, .. } = &self.topic;
        settings.check_sink()?;
        let settings = crate::limits::fitted(brokers, name, settings, *broker_timeout)?;
        let ours = [("linger.ms", "1"), ("message.timeout.ms", "0"), ("allow.auto.create.topics", "false")];
        let config = settings.client(brokers, &ours, &[("enable.idempotence", "true")]);
        create(&config, Reports::new(format!("the writer of topic {name}")))
    }

    fn send(&self, producer: &BaseProducer<Reports>, values: &[Vec<u8>], keys: &[[u8; 8]]) -> Result<(), Code> {
        let deadline = after(self.topic.broker_timeout);
        let wait = || {
            std::thread::sleep(POLL);
            // Each call serves the report of one batch.
            producer.poll(Duration::ZERO);
            if Instant::now() < deadline { Ok(()) } else { Err(Code::MessageTimedOut) }
        };
        let headers = |(key, value): (_, &str)| OwnedHeaders::new().insert(Header { key, value: Some(value) });
        let record = |number: usize| BaseRecord {
            partition: self.partition,
            headers: self.header.map(headers),
            ..BaseRecord::to(&self.topic.name).key(&keys.get(number).unwrap_or(&self.key)[..])
        };
        for (number, value) in values.iter().enumerate() {
            while let Err((error, _)) = producer.send(record(number).payload(value)) {
                match error.rdkafka_error_code() {
                    Some(Code::QueueFull) => wait()?,
                    code => return Err(code.unwrap_or(Code::Unknown)),
                }
            }
        }
        while producer.in_flight_count() > 0 {
            wait()?;
        }
        // A fatal error purges records, which does not count as undelivered.
        let fatal = producer.client().fatal_error().map(|(code, _)| code);
        producer.client().context().take_undelivered().map(|record| record.code).or(fatal).map_or(Ok(()), Err)
    }
}

impl RelayWriter for SharedWriter {
    fn set_header(&mut self, name: &'static str, value: &'static str) -> bool {
        self.header = Some((name, value));
        true
    }

    fn write(&mut self, values: &[Vec<u8>], _: &[u8]) -> Result<()> {
        self.write_by_key(values, &[])
    }

    fn write_by_key(&mut self, values: &[Vec<u8>], keys: &[[u8; 8]]) -> Result<()> {
        let producer = self.producer.take().map_or_else(|| self.connect(), Ok)?;
        self.send(&producer, values, keys).map_err(|code| {
            let KafkaTopic { brokers, name, .. } = &self.topic;
            let advice = match code {
                Code::MessageSizeTooLarge => "Raise max.message.bytes of the topic, and grant DescribeConfigs on it",
                Code::TopicAuthorizationFailed => "Grant Write on the topic",
                _ => "Check that the brokers are available, and that the topic exists and may be written",
            };
            let what = format!(
                "topic {name} on {brokers} has not confirmed pushed records, which may count or not: {code}. {advice}"
            );
            Error::new(kind_of(Some(code)), what)
        })?;
        self.producer = Some(producer);
        Ok(())
    }
}
