//! Groups sinks by cluster id, whatever host names they use, and checks that their settings are compatible.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millpond_connector::sink::SinkStart;
use millpond_connector::{Error, ErrorKind, Result};

use super::Options;
use super::client::{Cluster, deadline};
use super::group::Group;
use super::own_topic::OwnTopic;
use crate::limits::sizes;
use crate::offsets_group;
use crate::position::cluster_hash;
use crate::purpose::CURSOR_TOPIC;

/// Maximum time that an output topic may be unknown: brokers learn of new topics with a delay.
pub(super) const UNKNOWN_TOPIC_LIMIT: Duration = Duration::from_secs(10);

/// The sink groups of one context.
#[derive(Default)]
pub(crate) struct Groups {
    groups: Mutex<Vec<Arc<Group>>>,
}

impl Groups {
    /// Returns the group of the sink's cluster, creating it for the first sink. Clusters are identified by id, because
    /// one cluster can have several names (H4).
    pub(crate) fn join(&self, clients: &Arc<dyn Cluster>, options: &Options, start: &SinkStart) -> Result<Arc<Group>> {
        let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        let known = groups.iter().find(|group| group.knows(&options.brokers)).cloned();
        let group = match known {
            Some(group) => group,
            None => {
                let (cursors, offsets) =
                    (options.cursors(&start.application), options.offsets_group(&start.application));
                let (cursors, cluster_id) = OwnTopic::connect(
                    &CURSOR_TOPIC,
                    clients,
                    &options.brokers,
                    cursors,
                    &offsets,
                    &options.settings.for_application(&start.application),
                    options.broker_timeout,
                )?;
                if options.task.as_ref().is_none_or(|task| task.count == 1) {
                    cursors.check_ids(&options.transactional_id(&start.application), 1)?;
                }
                match groups.iter().find(|group| group.cluster_id == cluster_id && !cluster_id.is_empty()) {
                    Some(group) => Arc::clone(group),
                    None => {
                        let cursors = cursors.with_rivals(options.task.is_some());
                        let group = Arc::new(Group::new(clients, cluster_id, cursors, options, start));
                        groups.push(Arc::clone(&group));
                        group
                    }
                }
            }
        };
        group.add(options, start)?;
        Ok(group)
    }
}

impl Group {
    fn new(
        clients: &Arc<dyn Cluster>,
        cluster_id: String,
        cursors: OwnTopic,
        options: &Options,
        start: &SinkStart,
    ) -> Self {
        Group {
            clients: Arc::clone(clients),
            cluster: cluster_hash(&cluster_id),
            cluster_id,
            transactional_id: options.transactional_id(&start.application),
            offsets_group: options.offsets_group(&start.application),
            application: start.application.clone(),
            brokers: options.brokers.clone(),
            broker_timeout: options.broker_timeout,
            is_in_cluster: options.task.is_some(),
            buffer_bytes: start.buffer_bytes,
            cursors,
            state: Mutex::default(),
        }
    }

    fn knows(&self, brokers: &str) -> bool {
        self.brokers == brokers
    }

    /// Adds a sink after checking that it is compatible with the others.
    fn add(&self, options: &Options, start: &SinkStart) -> Result<()> {
        let cluster_id = self.cursors.reconnect()?;
        if cluster_id != self.cluster_id {
            let what = format!(
                "the id of the Kafka cluster at {} was {} and is now {cluster_id}",
                self.brokers, self.cluster_id
            );
            return Err(Error::new(ErrorKind::Restore, what));
        }
        let differs = |what: &str, ours: &str, other: &str| {
            Err(Error::new(
                ErrorKind::Configuration,
                format!(
                    "{what} is `{other}`, and `{ours}` for another sink that writes to the same cluster: they share one \
                     transaction"
                ),
            ))
        };
        let (id, topic, group) = (
            options.transactional_id(&start.application),
            options.cursor_topic(&start.application),
            options.offsets_group(&start.application),
        );
        if id != self.transactional_id {
            return differs("the transactional id", &self.transactional_id, &id);
        }
        if topic != self.cursors.topic() {
            return differs("the cursor topic", self.cursors.topic(), &topic);
        }
        if group != self.offsets_group {
            return differs("the offsets group", &self.offsets_group, &group);
        }
        let describe = |topic: &String| Ok((topic.clone(), self.output_replicas(topic)?, self.cursors.limits(topic)));
        let topics = options.topics().map(describe).collect::<Result<Vec<_>>>()?;
        let mut state = self.state();
        let sizes_before = sizes(state.limits.values());
        let before = state.settings.clone();
        state.settings.merge(&options.settings)?;
        for (topic, replicas, limits) in topics {
            state.limits.extend(limits.map(|limits| (topic.clone(), limits)));
            state.replicas = state.replicas.max(replicas);
            if let Some(placement) = state.topics.insert(topic.clone(), options.placement)
                && placement != options.placement
            {
                let (ours, other) = (format!("{placement:?}"), format!("{:?}", options.placement));
                return differs(&format!("the partitioner of topic {topic}"), &ours, &other);
            }
        }
        state.offsets_claim = Some(offsets_group::claim(&start.application, self.cluster));
        state.names.insert(start.name.clone());
        // A producer's settings are fixed, so the next fence creates a new one.
        if state.settings != before || sizes(state.limits.values()) != sizes_before {
            state.producer = None;
            state.spare.clear();
        }
        Ok(())
    }

    /// Returns a topic's replica count. Fails if the topic does not exist.
    fn output_replicas(&self, topic: &str) -> Result<usize> {
        let deadline = deadline(&*self.clients, UNKNOWN_TOPIC_LIMIT.min(self.broker_timeout));
        loop {
            if let Some(found) = self.cursors.describe(topic)? {
                return Ok(found.replicas);
            }
            if self.clients.now() >= deadline {
                return Err(Error::new(ErrorKind::Configuration, format!("topic {topic} does not exist: create it")));
            }
            self.clients.sleep(Duration::from_millis(100));
        }
    }
}
