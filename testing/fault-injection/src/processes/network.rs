//! The links of one process to Kafka and to the object store, which can be interrupted without those of the others.

use std::time::Duration;

use millpond_chaos::{Link, Result, S3Server};

use super::Event;
use crate::victim::Setup;

pub(super) struct Network {
    kafka: Link,
    store: Link,
}

impl Network {
    pub(super) fn to(broker: &str, store: &S3Server) -> Result<Network> {
        Ok(Network { kafka: Link::to_kafka(broker)?, store: Link::to(store.port())? })
    }

    /// Lets a process use the links.
    pub(super) fn apply(&self, setup: &mut Setup) {
        setup.brokers = format!("127.0.0.1:{}", self.kafka.port());
        for (_, endpoint) in setup.client.iter_mut().filter(|(key, _)| key == "aws_endpoint") {
            *endpoint = format!("http://127.0.0.1:{}", self.store.port());
        }
    }

    pub(super) fn cut(&self, event: Event, time: Duration) {
        if event == Event::CutFromKafka { &self.kafka } else { &self.store }.interrupt(time);
    }

    /// Returns which links are interrupted.
    pub(super) fn cuts(&self) -> impl Iterator<Item = Event> {
        let links = [(&self.kafka, Event::CutFromKafka), (&self.store, Event::CutFromStore)];
        links.into_iter().filter(|(link, _)| link.is_interrupted()).map(|(_, event)| event)
    }
}
