//! Reads the cursor topic of a model cluster.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::cluster::ModelCluster;
use crate::client::Time;
use crate::native::{NewTopic, TopicInfo, TopicSettings};
use crate::sink::client::{CallError, GroupMetadata, Isolation, Polled, TopicReader};

/// Pause between attempts to reach the broker.
const REST: Duration = Duration::from_millis(50);

pub(super) struct ModelReader {
    cluster: Arc<ModelCluster>,
    topic: String,
    group: String,
    /// The next offset; `None` if nothing is assigned.
    next: Mutex<Option<i64>>,
}

impl ModelReader {
    pub(super) fn new(cluster: &Arc<ModelCluster>, topic: &str, group: &str) -> Self {
        let (topic, group) = (topic.to_owned(), group.to_owned());
        ModelReader { cluster: Arc::clone(cluster), topic, group, next: Mutex::default() }
    }
}

pub(super) fn wait_for_cluster(cluster: &Arc<ModelCluster>, limit: Duration) -> Result<String> {
    let deadline = cluster.now() + limit;
    while cluster.ask("DescribeCluster", |_| ()).is_err() {
        if cluster.now() >= deadline {
            return Err(Error::new(ErrorKind::Retry, format!("the model broker did not answer within {limit:?}")));
        }
        cluster.sleep(REST);
    }
    Ok("model".into())
}

impl TopicReader for ModelReader {
    fn wait_for_cluster(&self, limit: Duration) -> Result<String> {
        wait_for_cluster(&self.cluster, limit)
    }

    fn describe(&self, topic: &str, _: Duration) -> Result<Vec<TopicInfo>, CallError> {
        let found = self.cluster.ask("DescribeTopics", |broker| broker.has_topic(topic))?;
        let info = TopicInfo { name: topic.to_owned(), partitions: vec![0], replicas: 1, ..TopicInfo::default() };
        Ok(vec![if found { info } else { TopicInfo { error: Some(Code::UnknownTopicOrPartition), ..info } }])
    }

    fn topic_settings(&self, _: &str, _: Duration) -> Result<TopicSettings, CallError> {
        self.cluster.ask("DescribeConfigs", |_| [("cleanup.policy".into(), "compact".into())].into())
    }

    fn group_has_members(&self, _: Duration) -> Result<bool, CallError> {
        Ok(false)
    }

    fn create_topic(&self, topic: &NewTopic<'_>, _: Duration) -> Result<(), CallError> {
        match self.cluster.ask("CreateTopics", |broker| broker.create_topic(topic.name))? {
            true => Ok(()),
            false => Err(Code::TopicAlreadyExists.into()),
        }
    }

    fn watermarks(&self, isolation: Isolation, _: Duration) -> Result<(i64, i64), CallError> {
        let ends = self.cluster.ask("ListOffsets", |broker| broker.ends(&self.topic))?;
        let (high, stable) = ends.ok_or(Code::UnknownTopicOrPartition)?;
        Ok((0, if isolation == Isolation::Committed { stable } else { high }))
    }

    fn delete_before(&self, _: &str, _: i32, _: i64, _: Duration) -> Result<(), CallError> {
        Err(Code::UnsupportedFeature.into())
    }

    fn assign(&self, offset: i64) -> Result<(), CallError> {
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = Some(offset);
        Ok(())
    }

    fn unassign(&self) -> Result<(), CallError> {
        *self.next.lock().unwrap_or_else(PoisonError::into_inner) = None;
        Ok(())
    }

    fn poll(&self, limit: Duration) -> Option<Polled> {
        let next = (*self.next.lock().unwrap_or_else(PoisonError::into_inner))?;
        match self.cluster.ask("Fetch", |broker| broker.next_committed(&self.topic, next)) {
            Ok(Some((offset, (key, value)))) => {
                *self.next.lock().unwrap_or_else(PoisonError::into_inner) = Some(offset + 1);
                Some(Polled::Record { offset, key: key.unwrap_or_default(), value })
            }
            Ok(None) => Some(Polled::End),
            Err(error) => {
                self.cluster.sleep(limit);
                Some(Polled::Failed(error))
            }
        }
    }

    fn serve(&self) {}

    fn group(&self) -> Option<GroupMetadata> {
        Some(GroupMetadata::Named(self.group.clone()))
    }
}
