//! The topic in which the processes of an application say what they do. It has one partition, and no transactions.

use std::time::{Duration, Instant};

use millpond_connector::cluster::{MemberLog, Tail};
use millpond_connector::remedy::setting;
use millpond_connector::{Error, Result};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use super::members_name;
use super::tail::{KafkaTail, Tails};
use crate::client::{Reports, after, retry, wait_for_cluster};
use crate::create::{Connected, create};
use crate::error::{failed, grant};
use crate::native::describe_topics;
use crate::sink::Options;

/// Maximum time that the topic may be unknown: brokers learn of new topics with a delay.
const UNKNOWN_TOPIC_LIMIT: Duration = Duration::from_secs(2);

pub(super) struct Heartbeats {
    producer: Connected<BaseProducer<Reports>>,
    options: Options,
    tails: Tails,
    application: String,
    topic: String,
}

impl Heartbeats {
    pub(super) fn connect(options: &Options, tails: &Tails, application: &str) -> Result<Self> {
        let Options { brokers, broker_timeout, .. } = options;
        let topic = members_name(application);
        // An old heartbeat is worthless, and must not overtake a newer one.
        let must = [("linger.ms", "0"), ("message.timeout.ms", "5000"), ("max.in.flight", "1")];
        let config = options.settings.for_application(application).common().client(brokers, &[], &must);
        let producer: Connected<BaseProducer<Reports>> = create(&config, Reports::new(format!("topic `{topic}`")))?;
        let serve = || producer.poll(Duration::ZERO);
        wait_for_cluster(producer.client(), brokers, *broker_timeout, serve, || true)?;
        let deadline = after(UNKNOWN_TOPIC_LIMIT);
        loop {
            let describe = |limit| describe_topics(producer.client(), std::slice::from_ref(&topic), limit);
            let found = retry(*broker_timeout, describe, serve)
                .map_err(|error| failed(format!("cannot describe topic {topic}"), error))?;
            let Some(code) = found.iter().find_map(|found| found.error) else { break };
            if Instant::now() >= deadline {
                return Err(Error::configuration(format!(
                    "topic {topic} at {brokers}: {code}. Has an application `{application}` run there with {cluster}?",
                    cluster = setting("cluster", "")
                )));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(Heartbeats {
            producer,
            options: options.clone(),
            tails: tails.clone(),
            application: application.to_owned(),
            topic,
        })
    }
}

impl MemberLog for Heartbeats {
    fn append(&self, key: &str, value: Option<&[u8]>, limit: Duration) {
        let record = BaseRecord { payload: value, ..BaseRecord::to(&self.topic).partition(0).key(key) };
        if let Err((error, _)) = self.producer.send(record) {
            tracing::warn!(topic = self.topic, %error, "a heartbeat could not be sent{}", grant(error.rdkafka_error_code(), "Write"));
        }
        let deadline = after(limit);
        loop {
            // Each call serves one event.
            (0..self.producer.in_flight_count()).for_each(|_| self.producer.poll(Duration::ZERO));
            if self.producer.in_flight_count() == 0 || Instant::now() >= deadline {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        if let Some(lost) = self.producer.context().take_undelivered() {
            match grant(Some(lost.code), "Write") {
                advice if advice.is_empty() => {
                    tracing::debug!(topic = self.topic, code = %lost.code, "a heartbeat was lost")
                }
                advice => tracing::warn!(topic = self.topic, "a heartbeat was refused{advice}"),
            }
        }
    }

    fn tail(&self) -> Result<Box<dyn Tail>> {
        KafkaTail::open(&self.tails, &self.options, &self.application, (self.topic.clone(), 0))
    }
}
