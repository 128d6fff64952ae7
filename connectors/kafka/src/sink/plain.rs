//! A sink without transactions, for brokers that have none.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millpond_connector::sink::{Records, SinkStart};
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::producer::Producer as _;

use super::producer::{refused, refused_at};
use super::{KafkaSink, Options};
use crate::asker::Asker;
use crate::client::{Reports, after};
use crate::create::create;
use crate::error::failed;
use crate::limits::{Limits, check_keys, fit, sizes};
use crate::native::Outputs;

/// Interval at which a wait looks for failed records.
const STEP: Duration = Duration::from_millis(20);

impl KafkaSink {
    /// Writes without transactions, so readers see the output since the last checkpoint again after a crash. The sink then needs no
    /// transactional id and no cursor topic. It waits up to `broker_timeout` until all replicas in sync have a batch.
    pub fn at_least_once(mut self) -> Self {
        self.plain = Some(Plain::default());
        self
    }
}

#[derive(Default)]
pub(super) struct Plain {
    outputs: Option<Outputs>,
    /// Those of the topics that could be read.
    limits: BTreeMap<String, Limits>,
}

impl Plain {
    /// Replaces the producer, and with it the records that wait in it.
    pub(super) fn connect(&mut self, options: &Options, start: &SinkStart) -> Result<()> {
        let Options { brokers, broker_timeout, .. } = options;
        let mut settings = options.settings.for_application(&start.application);
        settings.limit_queue(start.buffer_bytes);
        let of = format!("sink `{}`", start.name);
        let asker = Asker::connect(of.clone(), brokers, &settings, *broker_timeout)?;
        let deadline = after(super::join::UNKNOWN_TOPIC_LIMIT.min(*broker_timeout));
        for topic in options.topics() {
            while let Some(code) = asker.describe(topic)?.error {
                if code == Code::TopicAuthorizationFailed || Instant::now() >= deadline {
                    return Err(Error::configuration(format!(
                        "topic {topic}: {code}. Create it, and grant Write on it"
                    )));
                }
                std::thread::sleep(STEP);
            }
            self.limits.extend(Limits::read(asker.client(), topic).map(|limits| (topic.clone(), limits)));
        }
        fit(&mut settings, sizes(self.limits.values()));
        // Without idempotence, which some brokers lack too, a second request could overtake one that is repeated.
        let must = [
            ("acks", "all"),
            ("max.in.flight", "1"),
            ("delivery.report.only.error", "true"),
            ("allow.auto.create.topics", "false"),
        ];
        let outputs =
            self.outputs.insert(Outputs::new(create(&settings.client(brokers, &[], &must), Reports::new(of))?));
        options.topics().try_for_each(|topic| {
            outputs
                .add_topic(topic, options.placement)
                .map_err(|error| failed(format!("cannot write to topic {topic}"), error))
        })
    }

    pub(super) fn close(&mut self) {
        self.outputs = None;
    }

    fn outputs(&self) -> Result<&Outputs> {
        self.outputs.as_ref().ok_or_else(super::not_started)
    }

    pub(super) fn write(&self, topic: &str, records: &Records, limit: Duration) -> Result<()> {
        check_keys(&self.limits, topic, records)?;
        let mut done = 0;
        loop {
            let (taken, error) = self.outputs()?.produce(topic, records, done);
            done += taken;
            match error {
                None => return Ok(()),
                Some(Code::QueueFull) => self.drain(limit)?,
                Some(code) => return Err(refused_at(topic, records, done, code)),
            }
        }
    }

    /// Waits until the brokers have all records.
    pub(super) fn drain(&self, limit: Duration) -> Result<()> {
        let (outputs, deadline) = (self.outputs()?, after(limit));
        while Instant::now() < deadline {
            outputs.flush(STEP);
            outputs.serve();
            // A failure counts as in flight until it is served.
            let is_drained = outputs.producer().in_flight_count() == 0;
            if let Some(record) = outputs.producer().context().take_undelivered() {
                return Err(refused(&record));
            } else if is_drained {
                return Ok(());
            }
        }
        Err(Error::new(ErrorKind::Retry, format!("the brokers have not acknowledged the output within {limit:?}")))
    }
}
