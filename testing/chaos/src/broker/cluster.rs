//! A cluster of three brokers, two of which can fail, lose their disks or be slow.

use std::thread;
use std::time::Duration;

use rdkafka::admin::TopicReplication;

use super::process::wait_until;
use super::{Error, ErrorKind, Result};
use super::{KafkaBroker, admin};

const HEAP_LIMIT_MIB: u32 = 192;
/// Maximum time for internal operations of the cluster, such as leader elections and replication.
const LIMIT: Duration = Duration::from_secs(60);

/// Three real Kafka brokers, each in a separate process with a small heap.
///
/// The first is the only controller and must keep running. The second coordinates all transactions and consumer groups
/// while it is running, otherwise the third. Internal topics have three replicas.
///
/// ```no_run
/// use millpond_chaos::broker::KafkaCluster;
///
/// let cluster = KafkaCluster::start()?;
/// cluster.create_topic("lines", 6, 3, &[])?;
/// // One partition, which the second broker leads.
/// cluster.create_topic_on("alerts", &[&[2, 3, 1]], &[])?;
/// assert_eq!(cluster.leader("alerts", 0), Some(2));
/// cluster.broker(2).kill()?;
/// assert_ne!(cluster.wait_for_other_leader("alerts", 0, 2)?, 2);
/// cluster.broker(2).empty_disk()?;
/// cluster.broker(2).restart()?;
/// cluster.wait_in_sync()?;
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct KafkaCluster {
    brokers: [KafkaBroker; 3],
}

impl KafkaCluster {
    /// Starts the brokers, and blocks until each of them answers clients.
    ///
    /// # Errors
    ///
    /// Like [`KafkaBrokerBuilder::start`](super::KafkaBrokerBuilder::start).
    pub fn start() -> Result<Self> {
        let builder = || {
            KafkaBroker::builder()
                .heap_limit_mib(HEAP_LIMIT_MIB)
                .setting("offsets.topic.replication.factor", "3")
                .setting("transaction.state.log.replication.factor", "3")
                .setting("transaction.state.log.min.isr", "2")
                .setting("min.insync.replicas", "2")
                // A broker that stalls on a busy machine loses its partitions, by default for up to five minutes.
                .setting("leader.imbalance.check.interval.seconds", "1")
        };
        let first = builder().start()?;
        let (second, third) = thread::scope(|scope| {
            let second = scope.spawn(|| builder().joining(&first, 2).start());
            let third = builder().joining(&first, 3).start();
            (second.join(), third)
        });
        let second = second.map_err(|_| Error::new(ErrorKind::Failed, "the start of a Kafka broker panicked"))??;
        let cluster = KafkaCluster { brokers: [first, second, third?] };
        // The same settings as when brokers create them on first use, but with the second broker as the preferred
        // leader.
        let internal = [("cleanup.policy", "compact"), ("compression.type", "uncompressed")];
        for topic in ["__transaction_state", "__consumer_offsets"] {
            cluster.create_topic_on(topic, &[&[2, 3, 1]], &internal)?;
        }
        Ok(cluster)
    }

    /// Returns the addresses of all brokers, for clients.
    pub fn bootstrap_servers(&self) -> String {
        self.brokers.each_ref().map(KafkaBroker::bootstrap_servers).join(",")
    }

    /// Returns a broker by its number, from 1 to 3.
    ///
    /// # Panics
    ///
    /// If there is no such broker.
    pub fn broker(&self, number: u32) -> &KafkaBroker {
        &self.brokers[number as usize - 1]
    }

    /// Creates a topic with the given number of replicas per partition, and blocks until clients see it.
    ///
    /// # Errors
    ///
    /// Like [`KafkaBroker::create_topic`].
    pub fn create_topic(&self, name: &str, partitions: u32, replicas: u32, config: &[(&str, &str)]) -> Result<()> {
        self.create(name, partitions, TopicReplication::Fixed(replicas.cast_signed()), config)
    }

    /// Creates a topic with one partition per element of `replicas`, on the brokers listed there. The first one is the
    /// preferred leader.
    ///
    /// # Errors
    ///
    /// Like [`KafkaBroker::create_topic`].
    pub fn create_topic_on(&self, name: &str, replicas: &[&[i32]], config: &[(&str, &str)]) -> Result<()> {
        self.create(name, replicas.len() as u32, TopicReplication::Variable(replicas), config)
    }

    fn create(
        &self,
        name: &str,
        partitions: u32,
        replicas: TopicReplication<'_>,
        config: &[(&str, &str)],
    ) -> Result<()> {
        admin::create_topic(self.broker(1).bootstrap_servers(), name, partitions, replicas, config, LIMIT)?;
        // The other brokers learn of it slightly later.
        for broker in self.brokers.iter().filter(|broker| broker.process().is_some()) {
            let knows = || Ok::<_, Error>(admin::knows_topic(broker.bootstrap_servers(), name, partitions));
            if !wait_until(LIMIT, knows)? {
                let servers = broker.bootstrap_servers();
                return Err(Error::new(
                    ErrorKind::Retry,
                    format!("{servers} knows nothing of topic {name} after {LIMIT:?}"),
                ));
            }
        }
        Ok(())
    }

    /// Returns the number of the broker that leads a partition; `None` if there is no leader.
    pub fn leader(&self, topic: &str, partition: i32) -> Option<u32> {
        admin::leader(self.broker(1).bootstrap_servers(), topic, partition)
    }

    /// Blocks until a broker other than `number` leads a partition, and returns its number.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] after a minute.
    pub fn wait_for_other_leader(&self, topic: &str, partition: i32, number: u32) -> Result<u32> {
        let mut found = None;
        wait_until(LIMIT, || {
            found = self.leader(topic, partition).filter(|leader| *leader != number);
            Ok::<_, Error>(found.is_some())
        })?;
        found.ok_or_else(|| {
            Error::new(ErrorKind::Retry, format!("{topic}/{partition} got no other leader within {LIMIT:?}"))
        })
    }

    /// Blocks until every partition with several replicas has a leader, and all its replicas are in sync.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Retry`] after a minute, with the affected topics.
    pub fn wait_in_sync(&self) -> Result<()> {
        let mut behind = None;
        let is_in_sync = wait_until(LIMIT, || {
            behind = admin::out_of_sync(self.broker(1).bootstrap_servers(), LIMIT);
            Ok::<_, Error>(behind.as_ref().is_some_and(Vec::is_empty))
        })?;
        if is_in_sync {
            return Ok(());
        }
        let behind = behind.unwrap_or_default().join(", ");
        Err(Error::new(ErrorKind::Retry, format!("topics are not in sync after {LIMIT:?}: {behind}")))
    }
}
