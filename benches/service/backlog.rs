//! Reads and parses a topic of Nexmark's events, and does nothing else.

use millpond::prelude::*;
use millpond_chaos::broker::KafkaBroker;
use nexmark::event::Event;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::json;

use crate::{Failure, LIMIT, Meter, await_records, builder, place};

pub(crate) const TOPIC: &str = "events";
const PARTITIONS: i32 = 4;

/// Starts a broker whose topic has this many events.
pub(crate) fn broker_with(events: usize) -> Result<KafkaBroker, Failure> {
    let broker = KafkaBroker::builder().heap_limit_mib(1024).start()?;
    broker.create_topic(TOPIC, PARTITIONS as u32, &[])?;
    let producer: BaseProducer = ClientConfig::new().set("bootstrap.servers", broker.bootstrap_servers()).create()?;
    for (number, event) in (0..).zip(nexmark::EventGenerator::default().take(events)) {
        let value = serde_json::to_vec(&event)?;
        producer
            .send(BaseRecord::<(), _>::to(TOPIC).partition(number % PARTITIONS).payload(&value))
            .map_err(|(error, _)| error)?;
        if number % 50_000 == 0 {
            producer.flush(LIMIT)?;
        }
    }
    producer.flush(LIMIT)?;
    rustix::fs::sync();
    Ok(broker)
}

pub(crate) fn run(events: usize, intervals_ms: &[u64]) -> Result<(), Failure> {
    let broker = broker_with(events)?;
    let runs = intervals_ms.iter().map(Some).chain([None]);
    for batch_ms in runs.cycle().take(3 * (intervals_ms.len() + 1)) {
        let meter = Meter::start()?;
        match batch_ms {
            Some(batch_ms) => pipeline(broker.bootstrap_servers(), events, *batch_ms)?,
            None => bare(broker.bootstrap_servers(), events)?,
        }
        let used = meter.used()?;
        println!(
            "{}",
            json!({ "batch_ms": batch_ms, "ms": used.wall.as_millis(), "cpu_ms": used.cpu.as_millis(), "mib": used.max_resident_bytes >> 20 })
        );
    }
    Ok(())
}

fn pipeline(brokers: &str, events: usize, batch_ms: u64) -> Result<(), Failure> {
    let place = place()?;
    let context = builder(place.path(), batch_ms).open(|graph| {
        let events = graph.source("events", KafkaSource::subscribe(brokers, [TOPIC]).json::<Event>());
        events
            .filter(|event| matches!(event, Event::Bid(_)))
            .count()
            .sink("out", FileSink::json(place.path().join("out")));
        Ok(())
    })?;
    await_records(&context.start()?, events as u64)
}

fn bare(brokers: &str, events: usize) -> Result<(), Failure> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", brokers);
    config.set("group.id", "bare").set("enable.auto.commit", "false").set("fetch.queue.backoff.ms", "5");
    let (consumer, mut partitions): (BaseConsumer, _) = (config.create()?, TopicPartitionList::new());
    (0..PARTITIONS).try_for_each(|number| partitions.add_partition_offset(TOPIC, number, Offset::Beginning))?;
    consumer.assign(&partitions)?;
    for _ in 0..events {
        let message = consumer.poll(LIMIT).ok_or("the topic lacks events")??;
        std::hint::black_box(serde_json::from_slice::<Event>(message.payload().unwrap_or_default())?);
    }
    Ok(())
}
