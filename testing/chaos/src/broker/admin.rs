//! Broker requests through librdkafka's admin client: metadata, and creating and deleting topics.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::types::RDKafkaErrorCode as Code;

use super::process::wait_until;
use super::{Error, ErrorKind, Result};

const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// Returns whether the broker answers a metadata request in time, is listed itself, and every partition has a leader.
pub(crate) fn answers(bootstrap_servers: &str, limit: Duration) -> bool {
    let Ok(client) = client(bootstrap_servers) else { return false };
    match client.inner().fetch_metadata(None, limit) {
        Ok(metadata) => {
            let mut partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
            !metadata.brokers().is_empty() && partitions.all(|partition| partition.leader() >= 0)
        }
        Err(_) => false,
    }
}

/// Returns whether the broker answers in time and its cluster lists this node as a member.
pub(crate) fn is_member(bootstrap_servers: &str, node: u32, limit: Duration) -> bool {
    let Ok(client) = client(bootstrap_servers) else { return false };
    let metadata = client.inner().fetch_metadata(None, limit);
    metadata.is_ok_and(|metadata| metadata.brokers().iter().any(|broker| broker.id().unsigned_abs() == node))
}

/// Returns the topics with out-of-sync replicas, among those with several replicas; `None` if there is no answer in
/// time.
pub(crate) fn out_of_sync(bootstrap_servers: &str, limit: Duration) -> Option<Vec<String>> {
    let metadata = client(bootstrap_servers).ok()?.inner().fetch_metadata(None, limit).ok()?;
    let is_in_sync = |topic: &&rdkafka::metadata::MetadataTopic| {
        let mut several = topic.partitions().iter().filter(|found| found.replicas().len() > 1);
        several.all(|found| found.leader() >= 0 && found.isr().len() == found.replicas().len())
    };
    Some(metadata.topics().iter().filter(|topic| !is_in_sync(topic)).map(|topic| topic.name().to_owned()).collect())
}

/// Returns whether this specific broker knows the topic, with the given number of usable partitions.
pub(crate) fn knows_topic(bootstrap_servers: &str, name: &str, partitions: u32) -> bool {
    // librdkafka asks any broker that it has learned of, so this is a raw request: Metadata, version 4, for one topic.
    let text = [&(name.len() as u16).to_be_bytes(), name.as_bytes()].concat();
    let request = [&[0, 3, 0, 4, 0, 0, 0, 1, 0xff, 0xff, 0, 0, 0, 1], &text[..], &[0]].concat();
    // The entry of a topic begins with its error code.
    let entry = [&[0, 0], &text[..]].concat();
    let addresses = std::net::ToSocketAddrs::to_socket_addrs(bootstrap_servers);
    let answer =
        addresses.into_iter().flatten().find_map(|broker| super::transactions::exchange(broker, &request).ok());
    answer.is_some_and(|answer| answer.windows(entry.len()).any(|part| part == entry))
        && client(bootstrap_servers)
            .and_then(|client| partition_count(&client, name))
            .is_ok_and(|count| count == partitions as usize)
}

/// Returns the node id of a partition's leader; `None` if there is no leader or no answer.
pub(crate) fn leader(bootstrap_servers: &str, topic: &str, partition: i32) -> Option<u32> {
    let metadata = client(bootstrap_servers).ok()?.inner().fetch_metadata(Some(topic), REQUEST_LIMIT).ok()?;
    let found = metadata.topics().first()?.partitions().iter().find(|found| found.id() == partition)?.leader();
    u32::try_from(found).ok()
}

pub(crate) fn create_topic(
    bootstrap_servers: &str,
    name: &str,
    partitions: u32,
    replication: TopicReplication<'_>,
    config: &[(&str, &str)],
    limit: Duration,
) -> Result<()> {
    let failed = |why: String| {
        Error::new(ErrorKind::Failed, format!("cannot create topic {name} on {bootstrap_servers}: {why}"))
    };
    let partitions_signed = i32::try_from(partitions).map_err(|_| {
        Error::new(ErrorKind::Configuration, format!("topic {name}: {partitions} partitions are too many"))
    })?;
    let mut topic = NewTopic::new(name, partitions_signed, replication);
    for (key, value) in config {
        topic = topic.set(key, value);
    }
    let client = client(bootstrap_servers)?;
    let results = block_on(limit, client.create_topics([&topic], &options()))
        .ok_or_else(|| timed_out(format!("topic {name} was not created"), limit))?
        .map_err(|error| failed(error.to_string()))?;
    for result in results {
        result.map_err(|(_, code)| failed(code.to_string()))?;
    }
    // The answer comes from the controller. The broker itself learns of the topic slightly later.
    let there = wait_until(limit, || Ok::<_, Error>(partition_count(&client, name)? == partitions as usize))?;
    if there { Ok(()) } else { Err(timed_out(format!("topic {name} was created but not seen by clients"), limit)) }
}

pub(crate) fn delete_topic(bootstrap_servers: &str, name: &str, limit: Duration) -> Result<()> {
    let failed = |why: String| {
        Error::new(ErrorKind::Failed, format!("cannot delete topic {name} on {bootstrap_servers}: {why}"))
    };
    let client = client(bootstrap_servers)?;
    let results = block_on(limit, client.delete_topics(&[name], &options()))
        .ok_or_else(|| timed_out(format!("topic {name} was not deleted"), limit))?
        .map_err(|error| failed(error.to_string()))?;
    for result in results {
        result.map_err(|(_, code)| failed(code.to_string()))?;
    }
    let gone = wait_until(limit, || Ok::<_, Error>(partition_count(&client, name)? == 0))?;
    if gone { Ok(()) } else { Err(timed_out(format!("topic {name} was deleted but clients still see it"), limit)) }
}

/// Returns the number of partitions that clients see; 0 if the topic does not exist.
fn partition_count(client: &AdminClient<DefaultClientContext>, topic: &str) -> Result<usize> {
    let metadata = match client.inner().fetch_metadata(Some(topic), REQUEST_LIMIT) {
        Ok(metadata) => metadata,
        Err(error) if error.rdkafka_error_code() == Some(Code::UnknownTopicOrPartition) => return Ok(0),
        Err(error) => return Err(Error::new(ErrorKind::Retry, format!("no metadata of topic {topic}")).because(error)),
    };
    let Some(topic) = metadata.topics().iter().find(|found| found.name() == topic) else { return Ok(0) };
    if topic.error().is_some() {
        return Ok(0);
    }
    // A partition without a leader is not usable yet.
    Ok(topic.partitions().iter().filter(|partition| partition.leader() >= 0).count())
}

fn client(bootstrap_servers: &str) -> Result<AdminClient<DefaultClientContext>> {
    ClientConfig::new()
        .set("bootstrap.servers", bootstrap_servers)
        // Errors are expected while a broker is still starting.
        .set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg)
        .create()
        .map_err(|error| Error::new(ErrorKind::Configuration, "cannot make a Kafka admin client").because(error))
}

fn options() -> AdminOptions {
    AdminOptions::new().request_timeout(Some(REQUEST_LIMIT)).operation_timeout(Some(REQUEST_LIMIT))
}

fn timed_out(what: String, limit: Duration) -> Error {
    Error::new(ErrorKind::Retry, format!("{what} within {limit:?}"))
}

/// Runs a future on this thread; `None` at the time limit. Admin requests are the only futures here and do not justify
/// a runtime.
fn block_on<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let deadline = Instant::now() + limit;
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(output);
        }
        let left = deadline.checked_duration_since(Instant::now())?;
        thread::park_timeout(left);
    }
}
