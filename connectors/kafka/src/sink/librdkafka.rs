//! Implements the sink's calls with librdkafka. An abort runs on a second thread, because it blocks until its delivery
//! reports are served.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use millpond_connector::Result;
use millpond_connector::sink::Records;
use rdkafka::Message as _;
use rdkafka::admin::AdminClient;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use super::client::{CallError, Cluster, GroupMetadata, Isolation, Place, Polled, Producer, TopicReader};
use super::lingering::Lingering;
use super::partitioner::Placement;
use crate::client::{Consumer, REQUEST_LIMIT, Reports, Time, client_of, serve, wait_for_cluster};
use crate::config::Config;
use crate::create::{Connected, create};
use crate::limits::Limits;
use crate::native::{
    NewTopic, Outputs, Rights, TopicInfo, TopicSettings, create_topic, delete_records, describe_topics, has_members,
    topic_rights, topic_settings,
};
use crate::registry::Registry;
use crate::settings::Settings;

/// Time for the result of a call to arrive after the time limit of the call.
const DELIVERY: Duration = Duration::from_secs(1);
/// Maximum pause while serving delivery reports.
const REST: Duration = Duration::from_millis(1);
/// Time that an idle consumer waits for the next read. It has four threads that wake up several times per second.
const LINGER: Duration = Duration::from_secs(3);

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
        static CLIENTS: Registry<(String, String, Settings), Clients> = Registry::new();
        let consumer = |isolation| create(&config(isolation), Reports::new(of.clone()));
        let shared =
            CLIENTS.get((brokers.to_owned(), group.to_owned(), settings.without_client_id()), || -> Result<_> {
                let (uncommitted, committed) = (consumer("read_uncommitted")?, Arc::new(consumer("read_committed")?));
                Ok(Clients {
                    uncommitted,
                    committed,
                    is_reading: AtomicBool::new(false),
                    others: Lingering::new(LINGER),
                    creators: Mutex::new(Lingering::new(Duration::ZERO)),
                    metadata: OnceLock::new(),
                })
            })?;
        let (own, admin) = (config("read_committed"), settings.client(brokers, &[], &[]));
        let (place, brokers, group) = (place.clone(), brokers.to_owned(), group.to_owned());
        Ok(Box::new(Reader { shared, own, reading: Mutex::default(), admin, of, place, brokers, group }))
    }

    fn write_outside(&self, brokers: &str, topic: &str, records: &Records) -> Result<(), CallError> {
        let producer: BaseProducer = Settings::default().client(brokers, &[], &[]).resolve()?.0.create()?;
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

/// The clients that all readers of an application share in a process.
struct Clients {
    /// Sees the high watermark. Its consumer group is the one that offsets are committed to.
    uncommitted: Consumer,
    /// Sees committed records only.
    committed: Arc<Consumer>,
    /// A reader has assigned its partition to `committed`.
    is_reading: AtomicBool,
    /// Those that have read while `committed` was in use.
    others: Lingering<Consumer>,
    /// Locked while a topic is created. None is used twice: librdkafka (2.12) keeps asking the first controller that it knew, even if
    /// that one has died.
    creators: Mutex<Lingering<Connected<AdminClient<Reports>>>>,
    metadata: OnceLock<Option<GroupMetadata>>,
}

/// Reads a partition and queries the cluster.
struct Reader {
    shared: Arc<Clients>,
    /// For a consumer that reads while another reader uses the shared one.
    own: Config,
    /// The consumer that has the partition.
    reading: Mutex<Option<Arc<Consumer>>>,
    admin: Config,
    /// Names its clients in messages.
    of: String,
    place: Place,
    brokers: String,
    group: String,
}

impl Reader {
    fn reading(&self) -> MutexGuard<'_, Option<Arc<Consumer>>> {
        self.reading.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a consumer that no other reader uses.
    fn reserve(&self) -> Result<Arc<Consumer>> {
        if !self.shared.is_reading.swap(true, Ordering::Acquire) {
            return Ok(Arc::clone(&self.shared.committed));
        }
        let new = || create(&self.own, Reports::new(&self.of)).map(Arc::new);
        let own = self.shared.others.take().map_or_else(new, Ok)?;
        // Finds the leader, which a fetch would do only after a pause. The fetch reports what fails here.
        let _ = own.fetch_watermarks(&self.place.topic, self.place.partition, REQUEST_LIMIT);
        Ok(own)
    }
}

impl TopicReader for Reader {
    fn wait_for_cluster(&self, limit: Duration) -> Result<String> {
        wait_for_cluster(client_of(&self.shared.uncommitted), &self.brokers, limit, || self.serve(), || true)
    }

    fn describe(&self, topic: &str, limit: Duration) -> Result<Vec<TopicInfo>, CallError> {
        Ok(describe_topics(client_of(&self.shared.uncommitted), &[topic.to_owned()], limit)?)
    }

    fn topic_settings(&self, topic: &str, limit: Duration) -> Result<TopicSettings, CallError> {
        Ok(topic_settings(client_of(&self.shared.uncommitted), topic, limit)?)
    }

    fn group_has_members(&self, limit: Duration) -> Result<bool, CallError> {
        Ok(has_members(client_of(&self.shared.uncommitted), &self.group, limit)?)
    }

    fn limits(&self, topic: &str) -> Option<Limits> {
        Limits::read(client_of(&self.shared.uncommitted), topic)
    }

    fn brokers(&self) -> usize {
        client_of(&self.shared.uncommitted).fetch_metadata(None, REQUEST_LIMIT).map_or(1, |found| found.brokers().len())
    }

    fn rights(&self, topic: &str) -> Rights {
        topic_rights(client_of(&self.shared.uncommitted), topic, REQUEST_LIMIT)
    }

    fn create_topic(&self, topic: &NewTopic<'_>, limit: Duration) -> Result<(), CallError> {
        // All tasks of a first start miss the same topics.
        let creators = self.shared.creators.lock().unwrap_or_else(PoisonError::into_inner);
        if self.describe(topic.name, limit)?.iter().any(|found| found.error.is_none()) {
            return Err(Code::TopicAlreadyExists.into());
        }
        let admin = create::<AdminClient<Reports>>(&self.admin, Reports::new(&self.of))?;
        let refusal = create_topic(admin.inner(), topic, false, limit);
        creators.put(Arc::new(admin));
        refusal?.map_or(Ok(()), |(code, why)| Err(CallError { text: format!("{code:?}: {why}"), ..code.into() }))
    }

    fn watermarks(&self, isolation: Isolation, limit: Duration) -> Result<(i64, i64), CallError> {
        let consumer = match isolation {
            Isolation::Uncommitted => &self.shared.uncommitted,
            Isolation::Committed => &*self.shared.committed,
        };
        Ok(consumer.fetch_watermarks(&self.place.topic, self.place.partition, limit)?)
    }

    fn delete_before(&self, topic: &str, partition: i32, offset: i64, limit: Duration) -> Result<(), CallError> {
        Ok(delete_records(client_of(&self.shared.uncommitted), topic, partition, offset, limit)?)
    }

    fn assign(&self, offset: i64) -> Result<(), CallError> {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&self.place.topic, self.place.partition, Offset::Offset(offset))?;
        match &mut *self.reading() {
            Some(consumer) => Ok(consumer.assign(&list)?),
            none => Ok(none.insert(self.reserve()?).assign(&list)?),
        }
    }

    fn unassign(&self) -> Result<(), CallError> {
        let Some(consumer) = self.reading().take() else { return Ok(()) };
        consumer.unassign()?;
        match Arc::ptr_eq(&consumer, &self.shared.committed) {
            true => self.shared.is_reading.store(false, Ordering::Release),
            false => self.shared.others.put(consumer),
        }
        Ok(())
    }

    fn poll(&self, limit: Duration) -> Option<Polled> {
        Some(match self.reading().as_ref()?.poll(limit)? {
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
        serve(&self.shared.uncommitted);
    }

    fn group(&self) -> Option<GroupMetadata> {
        let ask = || Some(GroupMetadata::Librdkafka(Arc::new(self.shared.uncommitted.group_metadata()?)));
        self.shared.metadata.get_or_init(ask).clone()
    }
}
