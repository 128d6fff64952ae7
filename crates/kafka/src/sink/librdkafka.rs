//! Implements the sink's calls with librdkafka. An abort runs on a second thread, because it blocks until its delivery
//! reports are served.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use millpond_connector::Result;
use millpond_connector::sink::Records;
use rdkafka::Message as _;
use rdkafka::admin::{ConfigResourceResult, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::admin::Admin;
use super::client::{CallError, Cluster, GroupMetadata, Isolation, Place, Polled, Producer, TopicReader};
use super::on_demand::OnDemand;
use super::partitioner::Placement;
use crate::client::{Reports, Time, client_of, serve, wait_for_cluster};
use crate::create::create;
use crate::native::{Outputs, TopicInfo, describe_topics, has_members};
use crate::settings::Settings;

/// Time for the result of a call to arrive after the time limit of the call.
const DELIVERY: Duration = Duration::from_secs(1);
/// Maximum pause while serving delivery reports.
const REST: Duration = Duration::from_millis(1);

/// Creates librdkafka clients for real clusters.
#[derive(Debug)]
pub(crate) struct Librdkafka;

impl Time for Librdkafka {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn sleep(&self, time: Duration) {
        thread::sleep(time);
    }
}

impl Cluster for Librdkafka {
    fn producer(&self, brokers: &str, id: &str, settings: &Settings, reports: &Reports) -> Result<Box<dyn Producer>> {
        let ours = [
            // The commit flushes, so this delays no result. librdkafka spins while records have lingered long enough and their
            // partition waits for an acknowledgement.
            ("linger.ms", "500"),
            // It spins as well while a flush waits to send the next request of a partition. With this, `batch.size` is the only limit.
            ("batch.num.messages", "100000"),
            // Records without a key move on to another partition this often. The default is twice the linger.
            ("sticky.partitioning.linger.ms", "2"),
            // Interval for retrying requests that wait for the previous transaction's markers.
            ("retry.backoff.ms", "1"),
        ];
        let must = [
            ("transactional.id", id),
            ("enable.idempotence", "true"),
            // Success reports are not needed, and would take a third of the producing time.
            ("delivery.report.only.error", "true"),
        ];
        let config = settings.client(brokers, &ours, &must);
        let producer = create(&config, reports.clone())?;
        Ok(Box::new(Outputs::new(producer)))
    }

    fn reader(&self, brokers: &str, place: &Place, group: &str, settings: &Settings) -> Result<Box<dyn TopicReader>> {
        let settings = settings.common();
        let of = format!("topic `{}`", place.topic);
        let config = |isolation: &str| {
            let must = [
                ("group.id", group),
                ("enable.auto.commit", "false"),
                ("enable.auto.offset.store", "false"),
                ("auto.offset.reset", "error"),
                ("enable.partition.eof", "true"),
                ("isolation.level", isolation),
            ];
            let ours = [
                // The response at the end of the topic is delayed by this time, and a start waits for two of them.
                ("fetch.wait.max.ms", "5"),
                // Offset requests go to the cached leader, even if it is dead. The client looks for a new leader only
                // after this time.
                ("metadata.max.age.ms", "2000"),
            ];
            settings.client(brokers, &ours, &must)
        };
        let uncommitted = OnDemand::new(config("read_uncommitted"), Reports::new(of.clone()));
        let committed = OnDemand::new(config("read_committed"), Reports::new(of.clone()));
        let admin = Admin::new(settings.client(brokers, &[], &[]), Reports::new(of));
        let (place, brokers, group) = (place.clone(), brokers.to_owned(), group.to_owned());
        Ok(Box::new(Reader { uncommitted, committed, admin, place, brokers, group, metadata: OnceLock::new() }))
    }

    fn write_outside(&self, brokers: &str, topic: &str, records: &Records) -> Result<(), CallError> {
        let producer: BaseProducer = Settings::default().client(brokers, &[], &[]).create()?;
        for record in records.iter() {
            let message =
                BaseRecord::to(topic).key(record.key().unwrap_or_default()).payload(record.value().unwrap_or_default());
            producer.send(message).map_err(|(error, _)| error)?;
        }
        Ok(producer.flush(Duration::from_secs(30))?)
    }
}

impl Producer for Outputs {
    fn wait_for_cluster(&self, brokers: &str, limit: Duration) -> Result<String> {
        wait_for_cluster(self.producer().client(), brokers, limit, || self.serve(), || true)
    }

    fn add_topic(&mut self, topic: &str, placement: Placement) -> Result<(), CallError> {
        Ok(Outputs::add_topic(self, topic, placement)?)
    }

    fn init_transactions(&self, limit: Duration) -> Result<(), CallError> {
        Ok(self.producer().init_transactions(limit)?)
    }

    fn begin_transaction(&self) -> Result<(), CallError> {
        Ok(self.producer().begin_transaction()?)
    }

    fn produce(&self, topic: &str, records: &Records, from: usize) -> (usize, Option<Code>) {
        Outputs::produce(self, topic, records, from)
    }

    fn in_flight(&self) -> usize {
        self.producer().in_flight_count().max(0) as usize
    }

    fn flush(&self, limit: Duration) {
        Outputs::flush(self, limit);
    }

    fn send_offsets(
        &self,
        offsets: &[(&str, i32, i64)],
        group: &GroupMetadata,
        limit: Duration,
    ) -> Result<(), CallError> {
        let GroupMetadata::Librdkafka(group) = group else { return Err(Code::InvalidArgument.into()) };
        let mut list = TopicPartitionList::with_capacity(offsets.len());
        for (topic, partition, offset) in offsets {
            list.add_partition_offset(topic, *partition, Offset::Offset(*offset))?;
        }
        within(limit + DELIVERY, Arc::clone(self.producer()), {
            let group = Arc::clone(group);
            move |producer| producer.send_offsets_to_transaction(&list, &group, limit)
        })
    }

    fn commit_transaction(&self, limit: Duration) -> Result<(), CallError> {
        Ok(self.producer().commit_transaction(limit)?)
    }

    fn abort_transaction(&self, limit: Duration) -> Result<(), CallError> {
        let done = AtomicBool::new(false);
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    self.serve();
                    thread::sleep(REST);
                }
            });
            let result = self.producer().abort_transaction(limit);
            done.store(true, Ordering::Relaxed);
            result
        });
        Ok(result?)
    }

    fn fatal_error(&self) -> Option<(Code, String)> {
        self.producer().client().fatal_error()
    }

    fn serve(&self) {
        Outputs::serve(self);
    }
}

/// Calls a client on another thread, and gives up after a time limit. The thread then keeps the client until the call
/// returns.
///
/// This is for a call that ignores its own limit. librdkafka (2.16) remembers a group's coordinator even if it has
/// decommissioned that broker, and then waits for it until some connection opens or closes.
fn within<T: Send + Sync + 'static>(
    limit: Duration,
    client: Arc<T>,
    call: impl FnOnce(&T) -> Result<(), KafkaError> + Send + 'static,
) -> Result<(), CallError> {
    let (answer, result) = channel();
    let call = move || {
        let result = call(&client);
        // Closes the client here only if it was given up.
        drop(client);
        let _ = answer.send(result);
    };
    thread::Builder::new().name("kafka offsets".into()).spawn(call).map_err(|_| CallError::from(Code::Fail))?;
    match result.recv_timeout(limit) {
        Ok(result) => Ok(result?),
        Err(_) => Err(Code::OperationTimedOut.into()),
    }
}

/// The clients that read a partition and query the cluster.
struct Reader {
    /// Sees the high watermark. Its consumer group is the one that offsets are committed to.
    uncommitted: OnDemand<BaseConsumer<Reports>>,
    /// Sees committed records only.
    committed: OnDemand<BaseConsumer<Reports>>,
    admin: Admin,
    place: Place,
    brokers: String,
    group: String,
    metadata: OnceLock<GroupMetadata>,
}

impl TopicReader for Reader {
    fn wait_for_cluster(&self, limit: Duration) -> Result<String> {
        let consumer = &self.uncommitted.get()?;
        // They connect meanwhile.
        self.committed.get()?;
        self.admin.get()?;
        wait_for_cluster(client_of(consumer), &self.brokers, limit, || serve(consumer), || true)
    }

    fn describe(&self, topic: &str, limit: Duration) -> Result<Vec<TopicInfo>, CallError> {
        Ok(describe_topics(client_of(&*self.uncommitted.get()?), &[topic.to_owned()], limit)?)
    }

    fn cleanup_policy(&self, topic: &str, limit: Duration) -> Result<Option<String>, CallError> {
        let resource = [ResourceSpecifier::Topic(topic)];
        let found = self.admin.ask(limit, |client, options| client.describe_configs(&resource, options))?;
        cleanup_policy_in(found).map(Some).map_err(CallError::from)
    }

    fn group_has_members(&self, limit: Duration) -> Result<bool, CallError> {
        Ok(has_members(client_of(&*self.uncommitted.get()?), &self.group, limit)?)
    }

    fn create_topic(
        &self,
        topic: &str,
        partitions: i32,
        replicas: usize,
        settings: &[(&str, &str)],
        limit: Duration,
    ) -> Result<(), CallError> {
        // -1 is the cluster's default. Never request fewer replicas than that.
        let replicas = if replicas <= 1 { -1 } else { i32::try_from(replicas).unwrap_or(i32::MAX) };
        let new = NewTopic::new(topic, partitions, TopicReplication::Fixed(replicas));
        let new = settings.iter().fold(new, |topic, (key, value)| topic.set(key, value));
        let results = self.admin.ask(limit, |client, options| client.create_topics([&new], options))?;
        match results.into_iter().next() {
            None | Some(Ok(_)) => Ok(()),
            Some(Err((_, code))) => Err(code.into()),
        }
    }

    fn watermarks(&self, isolation: Isolation, limit: Duration) -> Result<(i64, i64), CallError> {
        let consumer = match isolation {
            Isolation::Uncommitted => &self.uncommitted,
            Isolation::Committed => &self.committed,
        };
        Ok(consumer.get()?.fetch_watermarks(&self.place.topic, self.place.partition, limit)?)
    }

    fn delete_before(&self, topic: &str, partition: i32, offset: i64, limit: Duration) -> Result<(), CallError> {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, partition, Offset::Offset(offset))?;
        let deleted = self.admin.ask(limit, |client, options| client.delete_records(&list, options))?;
        let refused = deleted.elements().into_iter().find_map(|partition| partition.error().err());
        refused.map_or(Ok(()), |error| Err(error.into()))
    }

    fn assign(&self, offset: i64) -> Result<(), CallError> {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.place.topic, self.place.partition, Offset::Offset(offset))?;
        Ok(self.committed.get()?.assign(&list)?)
    }

    fn unassign(&self) -> Result<(), CallError> {
        Ok(self.committed.get()?.unassign()?)
    }

    fn poll(&self, limit: Duration) -> Option<Polled> {
        Some(match self.committed.open()?.poll(limit)? {
            Ok(message) => Polled::Record {
                offset: message.offset(),
                key: message.key().unwrap_or_default().to_vec(),
                value: message.payload().map(<[u8]>::to_vec),
            },
            Err(KafkaError::PartitionEOF(_)) => Polled::End,
            Err(error) => Polled::Failed(error.into()),
        })
    }

    fn serve(&self) {
        self.uncommitted.open().iter().for_each(|consumer| serve(consumer));
    }

    fn move_to(&mut self, partition: i32) {
        self.place.partition = partition;
    }

    fn rest(&self) {
        // Transactions need it.
        self.group();
        self.uncommitted.close();
        self.committed.close();
        self.admin.close();
    }

    fn group(&self) -> Option<GroupMetadata> {
        let ask = || Some(GroupMetadata::Librdkafka(Arc::new(self.uncommitted.get().ok()?.group_metadata()?)));
        self.metadata.get().cloned().or_else(|| ask().inspect(|metadata| drop(self.metadata.set(metadata.clone()))))
    }
}

/// Returns the cleanup policy from a topic's settings. Without the right DescribeConfigs, the broker returns an error
/// instead.
///
/// Every topic has a cleanup policy. If it is missing, the broker does not know the new topic yet, and can be asked
/// again.
fn cleanup_policy_in(found: Vec<ConfigResourceResult>) -> Result<String, Code> {
    let settings = found.into_iter().collect::<Result<Vec<_>, Code>>()?;
    let policy = settings.iter().find_map(|config| config.get("cleanup.policy")?.value.clone());
    policy.ok_or(Code::LeaderNotAvailable)
}

#[cfg(test)]
mod tests {
    use millpond_connector::ErrorKind;

    use super::*;
    use crate::error::kind_of;

    #[test]
    fn settings_that_may_not_be_read_are_not_taken_for_missing_ones() {
        let refused = cleanup_policy_in(vec![Err(Code::TopicAuthorizationFailed)]);
        assert_eq!(refused, Err(Code::TopicAuthorizationFailed));
    }

    #[test]
    fn a_broker_that_does_not_know_a_new_topic_yet_is_asked_again() {
        let none = cleanup_policy_in(Vec::new()).expect_err("no settings");
        assert_eq!(kind_of(Some(none)), ErrorKind::Retry);
    }
}
