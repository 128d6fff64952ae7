//! A client for a few questions. It belongs to no group, and writes nothing.

use std::time::Duration;

use millpond_connector::Result;
use rdkafka::client::Client;

use crate::client::{Consumer, Reports, client_of, retry, serve, wait_for_cluster};
use crate::create::create;
use crate::error::failed;
use crate::native::{TopicInfo, describe_topics};
use crate::settings::Settings;

pub(crate) struct Asker {
    consumer: Consumer,
    limit: Duration,
}

impl Asker {
    /// Waits up to `limit` for a broker.
    pub(crate) fn connect(of: String, brokers: &str, settings: &Settings, limit: Duration) -> Result<Self> {
        let consumer: Consumer = create(&settings.common().client(brokers, &[], &[]), Reports::new(of))?;
        wait_for_cluster(client_of(&consumer), brokers, limit, || serve(&consumer), || true)?;
        Ok(Asker { consumer, limit })
    }

    pub(crate) fn client(&self) -> &Client<Reports> {
        client_of(&self.consumer)
    }

    pub(crate) fn describe(&self, topic: &str) -> Result<TopicInfo> {
        let found = retry(self.limit, |limit| describe_topics(self.client(), &[topic.to_owned()], limit), || ());
        Ok(found.map_err(|error| failed(format!("cannot describe topic {topic}"), error))?.pop().unwrap_or_default())
    }
}
