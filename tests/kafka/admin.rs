//! Admin requests for tests: delete records, add partitions, and read a group's offsets.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use millpond_chaos::broker::KafkaBroker;
use rdkafka::admin::{
    AdminClient, AdminOptions, ConfigSource, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::input::eventually;

const LIMIT: Duration = Duration::from_secs(20);

fn client(brokers: &str) -> AdminClient<DefaultClientContext> {
    ClientConfig::new().set("bootstrap.servers", brokers).create().expect("an admin client")
}

fn wait<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        thread::park_timeout(LIMIT);
    }
}

/// Deletes all records before an offset, like retention.
pub(crate) fn delete_records(brokers: &str, topic: &str, partition: i32, before: i64) {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, Offset::Offset(before)).expect("an offset");
    let options = AdminOptions::new().operation_timeout(Some(LIMIT));
    let result = wait(client(brokers).delete_records(&list, &options)).expect("records can be deleted");
    result.elements()[0].error().expect("records were deleted");
}

/// Increases the number of partitions of a topic.
pub(crate) fn set_partitions(brokers: &str, topic: &str, count: usize) {
    let options = AdminOptions::new().operation_timeout(Some(LIMIT));
    let more = NewPartitions::new(topic, count);
    let results = wait(client(brokers).create_partitions([&more], &options)).expect("partitions can be made");
    results.into_iter().for_each(|result| drop(result.expect("partitions were made")));
    crate::input::eventually("metadata with all partitions", || {
        let consumer: BaseConsumer =
            ClientConfig::new().set("bootstrap.servers", brokers).create().expect("a consumer");
        let metadata = consumer.fetch_metadata(Some(topic), LIMIT).expect("metadata");
        (metadata.topics()[0].partitions().iter().filter(|partition| partition.leader() >= 0).count() == count)
            .then_some(())
    });
}

/// Creates a topic whose replicas are on the given brokers.
pub(crate) fn create_on(brokers: &str, topic: &str, replicas: &[&[i32]]) {
    let options = AdminOptions::new().operation_timeout(Some(LIMIT));
    let new = NewTopic::new(topic, replicas.len() as i32, TopicReplication::Variable(replicas));
    let results = wait(client(brokers).create_topics([&new], &options)).expect("topics can be made");
    results.into_iter().for_each(|result| drop(result.expect("the topic was made")));
    crate::input::eventually("a leader of each partition", || {
        (0..replicas.len() as i32).all(|partition| leader(brokers, topic, partition) >= 0).then_some(())
    });
}

/// Returns the broker that leads a partition, or a negative number if there is none.
pub(crate) fn leader(brokers: &str, topic: &str, partition: i32) -> i32 {
    let consumer: BaseConsumer = ClientConfig::new().set("bootstrap.servers", brokers).create().expect("a consumer");
    let metadata = consumer.fetch_metadata(Some(topic), LIMIT).expect("metadata");
    let found = metadata.topics()[0].partitions().iter().find(|found| found.id() == partition);
    found.map_or(-1, |found| found.leader())
}

/// Returns a setting that a topic does not take from the brokers.
pub(crate) fn own_setting(brokers: &str, topic: &str, key: &str) -> Option<String> {
    let all = wait(client(brokers).describe_configs(&[ResourceSpecifier::Topic(topic)], &AdminOptions::new()));
    let settings = all.expect("an answer").remove(0).expect("settings");
    settings.get(key).filter(|entry| entry.source == ConfigSource::DynamicTopic)?.value.clone()
}

/// Returns the number of replicas of a topic's first partition.
pub(crate) fn replicas(brokers: &str, topic: &str) -> usize {
    let consumer: BaseConsumer = ClientConfig::new().set("bootstrap.servers", brokers).create().expect("a consumer");
    consumer.fetch_metadata(Some(topic), LIMIT).expect("metadata").topics()[0].partitions()[0].replicas().len()
}

/// Waits until the decided transaction of an id has all its markers. Kafka confirms a commit or an abort before that.
pub(crate) fn await_markers(broker: &KafkaBroker, id: &str) {
    eventually("the markers", || {
        let open = broker.open_transactions().expect("an answer");
        open.iter().all(|open| open.transactional_id != id || open.state == "Ongoing").then_some(())
    });
}

/// Returns the committed offset of a group, or `None` if there is none.
pub(crate) fn group_offset(brokers: &str, group: &str, topic: &str, partition: i32) -> Option<i64> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("group.id", group)
        // Otherwise the response is delayed until no transaction is open.
        .set("isolation.level", "read_uncommitted")
        .create()
        .expect("a consumer");
    let mut list = TopicPartitionList::new();
    list.add_partition(topic, partition);
    let found = consumer.committed_offsets(list, LIMIT).expect("offsets can be read");
    found.elements()[0].offset().to_raw().filter(|offset| *offset >= 0)
}

/// Blocks until a new reader has reached the end of a partition.
pub(crate) fn read_to_the_end(brokers: &str, topic: &str, partition: i32) {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("group.id", "end")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .create()
        .expect("a consumer");
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, Offset::Beginning).expect("an offset");
    consumer.assign(&list).expect("a partition");
    crate::input::eventually("the end of a partition", || {
        let polled = consumer.poll(Duration::from_millis(100));
        matches!(polled, Some(Err(KafkaError::PartitionEOF(_)))).then_some(())
    });
}

/// Returns the offset after the last record that a reader with this isolation level may read.
pub(crate) fn end(brokers: &str, topic: &str, partition: i32, isolation: &str) -> i64 {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("isolation.level", isolation)
        .create()
        .expect("a consumer");
    consumer.fetch_watermarks(topic, partition, LIMIT).expect("watermarks").1
}
