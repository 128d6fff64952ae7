//! Reads one partition from its oldest record on, and waits for new ones. The readers of a process share a consumer.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_connector::cluster::{Tail, TailRecord};
use millpond_connector::{Error, Result};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::client::{Consumer, Reports, client_of, retry, serve, wait_for_cluster};
use crate::create::create;
use crate::error::{failed, grant, stops_reader};
use crate::native::{FetchQueue, Fetched};
use crate::registry::Registry;
use crate::sink::Options;

/// Maximum number of records that are taken from the client at once.
const FETCH: usize = 64;

/// The shared consumers, by application.
pub(super) type Tails = Arc<Registry<String, Client>>;

pub(super) struct Client {
    consumer: Arc<Consumer>,
    /// The partitions that have a reader.
    assigned: Mutex<BTreeSet<(String, i32)>>,
}

impl Client {
    fn connect(options: &Options, application: &str) -> Result<Client> {
        let must = [
            ("group.id", &*options.offsets_group(application)),
            ("enable.auto.commit", "false"),
            ("enable.auto.offset.store", "false"),
            // A follower notices missing plans by their hashes.
            ("auto.offset.reset", "earliest"),
            ("enable.partition.eof", "true"),
            ("isolation.level", "read_committed"),
        ];
        let ours = [("fetch.wait.max.ms", "200")];
        let config = options.settings.for_application(application).common().client(&options.brokers, &ours, &must);
        let consumer: Consumer = create(&config, Reports::new(format!("heartbeats and plans of `{application}`")))?;
        wait_for_cluster(client_of(&consumer), &options.brokers, options.broker_timeout, || serve(&consumer), || true)?;
        Ok(Client { consumer: Arc::new(consumer), assigned: Mutex::default() })
    }

    fn assigned(&self) -> MutexGuard<'_, BTreeSet<(String, i32)>> {
        self.assigned.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) struct KafkaTail {
    client: Arc<Client>,
    place: (String, i32),
    queue: FetchQueue,
    arrived: VecDeque<TailRecord>,
    /// The end when the reader was opened. The client reports none while records keep arriving.
    end: i64,
    has_fetched_end: bool,
    has_reached_end: bool,
}

impl KafkaTail {
    /// Begins to read a topic and partition.
    pub(super) fn open(
        tails: &Tails,
        options: &Options,
        application: &str,
        place: (String, i32),
    ) -> Result<Box<dyn Tail>> {
        let (topic, partition) = place.clone();
        let cannot = |error| failed(format!("cannot read topic {topic}"), error);
        let mut client = tails.get(application.to_owned(), || Client::connect(options, application))?;
        if !client.assigned().insert(place.clone()) {
            client = Arc::new(Client::connect(options, application)?);
        }
        let consumer = Arc::clone(&client.consumer);
        let queue = FetchQueue::of_partition(Arc::clone(&consumer), &topic, partition).map_err(cannot)?;
        let arrived = VecDeque::new();
        let mut tail =
            KafkaTail { client, place, queue, arrived, end: 0, has_fetched_end: false, has_reached_end: false };
        let ask = |limit| consumer.fetch_watermarks(&topic, partition, limit);
        let (low, end) = retry(options.broker_timeout, ask, || serve(&consumer))
            .map_err(|error| failed(format!("cannot query the end of topic {topic}"), error))?;
        tail.end = end;
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&topic, partition, Offset::Offset(low)).map_err(cannot)?;
        consumer.incremental_assign(&list).map_err(cannot)?;
        Ok(Box::new(tail))
    }

    fn fetch(&mut self, limit: Duration) -> Result<()> {
        let mut errors = Vec::from_iter(self.client.consumer.poll(Duration::ZERO).and_then(Result::err));
        self.queue.fetch(FETCH, limit, |fetched| match fetched {
            Fetched::Messages { messages, .. } => {
                self.has_fetched_end |= messages.last_offset() >= Some(self.end - 1);
                self.arrived.extend(messages.iter().map(|message| TailRecord {
                    key: message.key().unwrap_or_default().to_vec(),
                    value: message.value().unwrap_or_default().to_vec(),
                    time_ms: message.timestamp_ms().unwrap_or_default().unsigned_abs(),
                }));
            }
            Fetched::Event { code: Code::PartitionEOF, .. } => self.has_fetched_end = true,
            Fetched::Event { code, .. } => errors.push(KafkaError::MessageConsumption(code)),
        });
        if !errors.is_empty()
            && let Some(reason) = self.client.consumer.context().refusal()
        {
            return Err(Error::configuration(format!("cannot read topic {}: {reason}", self.place.0)));
        }
        // After other errors, the client reconnects by itself.
        let lasting = errors.into_iter().find(|error| stops_reader(error.rdkafka_error_code()));
        lasting.map_or(Ok(()), |error| {
            Err(failed(
                format!("cannot read topic {}{}", self.place.0, grant(error.rdkafka_error_code(), "Read")),
                error,
            ))
        })
    }
}

impl Tail for KafkaTail {
    fn next(&mut self, limit: Duration) -> Result<Option<TailRecord>> {
        if self.arrived.is_empty() {
            self.fetch(limit)?;
        }
        let record = self.arrived.pop_front();
        self.has_reached_end |= self.has_fetched_end && self.arrived.is_empty();
        Ok(record)
    }

    fn has_reached_end(&self) -> bool {
        self.has_reached_end
    }
}

impl Drop for KafkaTail {
    fn drop(&mut self) {
        let mut list = TopicPartitionList::new();
        list.add_partition(&self.place.0, self.place.1);
        // Fails only if the partition was never assigned.
        let _ = self.client.consumer.incremental_unassign(&list);
        self.client.assigned().remove(&self.place);
    }
}
