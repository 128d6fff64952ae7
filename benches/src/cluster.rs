//! A Kafka broker for a run, with functions to write its input and read its output.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use millpond_chaos::broker::KafkaBroker;
use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use rdkafka::types::RDKafkaErrorCode;
use xxhash_rust::xxh3::xxh3_64;

use crate::Failure;
use crate::pipeline::{INPUT, OUTPUT};

/// Number of partitions of input and output.
pub(crate) const PARTITIONS: i32 = 4;

/// Maximum time for any operation of the broker.
const LIMIT: Duration = Duration::from_secs(300);

/// Starts a broker with an empty input topic and an empty output topic.
pub(crate) fn start() -> Result<KafkaBroker, Failure> {
    start_with(PARTITIONS as u32)
}

/// Like [`start`], with another number of input partitions.
pub(crate) fn start_with(partitions: u32) -> Result<KafkaBroker, Failure> {
    let broker = KafkaBroker::builder().heap_limit_mib(1024).start()?;
    broker.create_topic(INPUT, partitions, &[])?;
    broker.create_topic(OUTPUT, PARTITIONS as u32, &[])?;
    Ok(broker)
}

/// Length of a key, unless an option says otherwise.
pub(crate) const KEY_BYTES: usize = 11;

/// Returns the key with this number.
pub(crate) fn key(number: u64) -> String {
    key_of(number, KEY_BYTES)
}

/// Returns the key with this number, `bytes` long.
pub(crate) fn key_of(number: u64, bytes: usize) -> String {
    format!("key{number:0digits$}", digits = bytes.saturating_sub(3))
}

/// Writes to the input topic.
pub(crate) struct Input(BaseProducer<Deliveries>);

/// Stores the first delivery failure.
#[derive(Default)]
struct Deliveries(std::sync::Mutex<Option<String>>);

impl ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();
    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            self.0.lock().expect("no panic").get_or_insert(error.to_string());
        }
    }
}

impl Input {
    /// Creates a producer. `linger_ms` is how long it collects records before it sends them.
    pub(crate) fn new(broker: &KafkaBroker, linger_ms: u32) -> Result<Input, Failure> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", broker.bootstrap_servers());
        config.set("enable.idempotence", "true").set("partitioner", "murmur2_random");
        config.set("linger.ms", linger_ms.to_string()).set("batch.size", "1000000");
        config.set("queue.buffering.max.messages", "500000");
        Ok(Input(config.create_with_context(Deliveries::default())?))
    }

    pub(crate) fn send(&self, key: &str, value: &[u8]) -> Result<(), Failure> {
        self.send_at(key, value, None)
    }

    /// Like [`send`](Self::send), with a timestamp in ms.
    pub(crate) fn send_at(&self, key: &str, value: &[u8], time_ms: Option<u64>) -> Result<(), Failure> {
        let mut record = BaseRecord::to(INPUT).key(key).payload(value);
        record.timestamp = time_ms.map(u64::cast_signed);
        while let Err((error, unsent)) = self.0.send(record) {
            if error.rdkafka_error_code() != Some(RDKafkaErrorCode::QueueFull) {
                return Err(error.into());
            }
            self.0.poll(Duration::from_millis(10));
            record = unsent;
        }
        Ok(())
    }

    /// Calls `send` with 0, 1, 2 and so on, `rate` times per second, until `is_done`. Returns the number of calls.
    pub(crate) fn send_at_rate(
        &self,
        rate: u64,
        is_done: &AtomicBool,
        send: &dyn Fn(u64) -> Result<(), Failure>,
    ) -> Result<u64, Failure> {
        let (started, mut sent) = (Instant::now(), 0);
        while rate > 0 && !is_done.load(Ordering::Relaxed) {
            let due = (started.elapsed().as_secs_f64() * rate as f64) as u64;
            (sent..due).try_for_each(send)?;
            sent = due;
            self.poll();
            std::thread::sleep(Duration::from_millis(2));
        }
        self.flush().map(|()| sent)
    }

    /// Returns the number of records in each partition.
    pub(crate) fn ends(&self, partitions: u32) -> Result<Vec<u64>, Failure> {
        let end = |partition| Ok(self.0.client().fetch_watermarks(INPUT, partition, LIMIT)?.1.unsigned_abs());
        (0..partitions as i32).map(end).collect()
    }

    /// Handles delivery reports. Call it regularly.
    pub(crate) fn poll(&self) {
        self.0.poll(Duration::ZERO);
    }

    /// Blocks until the broker has acknowledged all records.
    pub(crate) fn flush(&self) -> Result<(), Failure> {
        self.0.flush(LIMIT)?;
        match self.0.context().0.lock().expect("no panic").take() {
            None => Ok(()),
            Some(error) => Err(format!("the broker rejected a record: {error}").into()),
        }
    }
}

/// Reads the committed records of the output topic.
pub(crate) struct Output(BaseConsumer);

impl Output {
    /// Starts at the beginning of all partitions.
    pub(crate) fn new(broker: &KafkaBroker) -> Result<Output, Failure> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", broker.bootstrap_servers()).set("group.id", "bench-reader");
        config.set("isolation.level", "read_committed").set("enable.auto.commit", "false");
        config.set("enable.partition.eof", "false").set("fetch.wait.max.ms", "10").set("fetch.queue.backoff.ms", "1");
        let consumer: BaseConsumer = config.create()?;
        let mut partitions = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            partitions.add_partition_offset(OUTPUT, partition, Offset::Beginning)?;
        }
        consumer.assign(&partitions)?;
        Ok(Output(consumer))
    }

    /// Returns the next record, or `None` at the time limit.
    pub(crate) fn next<R>(&self, limit: Duration, of: impl FnOnce(&str, &[u8]) -> R) -> Result<Option<R>, Failure> {
        match self.0.poll(limit) {
            None => Ok(None),
            Some(Err(error)) => Err(error.into()),
            Some(Ok(message)) => {
                let key = std::str::from_utf8(message.key().unwrap_or_default())?;
                Ok(Some(of(key, message.payload().unwrap_or_default())))
            }
        }
    }

    /// Returns the partition of the next record and a hash of its key, or `None` at the time limit.
    pub(crate) fn next_key(&self, limit: Duration) -> Result<Option<(u32, u64)>, Failure> {
        let message = self.0.poll(limit).transpose()?;
        Ok(message.map(|message| (message.partition().unsigned_abs(), xxh3_64(message.key().unwrap_or_default()))))
    }

    /// Reads all records. Returns their number, and the sum of the highest count of each of `keys` keys.
    pub(crate) fn counted(&self, keys: u64) -> Result<(u64, u64), Failure> {
        let (mut records, mut counts) = (0_u64, vec![0_u64; keys as usize]);
        self.read_all(|key, value| {
            records += 1;
            let number = key.get(3..).and_then(|number| number.parse::<usize>().ok());
            let count = std::str::from_utf8(value).ok().and_then(|value| value.parse().ok());
            if let (Some(number), Some(count)) = (number, count) {
                counts[number] = counts[number].max(count);
            }
        })?;
        Ok((records, counts.iter().sum()))
    }

    /// Reads all records up to the current committed end of each partition.
    pub(crate) fn read_all(&self, mut each: impl FnMut(&str, &[u8])) -> Result<(), Failure> {
        let ends: Vec<i64> = (0..PARTITIONS)
            .map(|partition| Ok(self.0.fetch_watermarks(OUTPUT, partition, LIMIT)?.1))
            .collect::<Result<_, Failure>>()?;
        let started = Instant::now();
        loop {
            let mut some = false;
            while let Some(()) = self.next(Duration::from_millis(100), &mut each)? {
                some = true;
            }
            let position = self.0.position()?;
            let at_end = (0..PARTITIONS).all(|partition| {
                let at = position.find_partition(OUTPUT, partition).map(|found| found.offset());
                let end = ends[partition as usize];
                end == 0 || matches!(at, Some(Offset::Offset(at)) if at >= end - 1)
            });
            // The last offset of a partition is a commit marker, which readers do not receive.
            if at_end && !some {
                return Ok(());
            }
            if started.elapsed() > LIMIT {
                return Err("could not read the whole output in time".into());
            }
        }
    }
}
