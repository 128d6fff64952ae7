//! The rows of sources and sinks. A server runs in another process, whose time does not count.

use std::fs::File;
use std::hint::black_box;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::time::Duration;

use millpond::postgres::PostgresSink;
use millpond::prelude::*;
use millpond_benches::Failure;
use millpond_chaos::PostgresServer;
use millpond_chaos::broker::KafkaBroker;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use crate::orders::{Load, Order};
use crate::rows::{Measure, run, timed};

const TOPIC: &str = "orders";
const LIMIT: Duration = Duration::from_secs(600);

type Times = Result<[Duration; 2], Failure>;
type Done = Result<(), Failure>;

/// Runs a pipeline by the real clock until it has committed all orders.
fn read(load: Load, place: &Path, describe: impl for<'g> FnOnce(&Graph<'g>)) -> Done {
    let context = StreamingContext::builder("wide").directory(place.join("pond")).open(|graph| {
        describe(graph);
        Ok(())
    })?;
    let (running, began) = (context.start()?, std::time::Instant::now());
    while running.progress().records < load.records && began.elapsed() < LIMIT {
        std::thread::sleep(milliseconds(50));
    }
    let records = running.progress().records;
    running.stop_gracefully()?;
    if records == load.records { Ok(()) } else { Err(format!("{records} of {} orders were read", load.records).into()) }
}

fn write_json(load: Load, path: &Path) -> Done {
    let mut out = BufWriter::new(File::create(path)?);
    for order in load.orders() {
        serde_json::to_writer(&mut out, &order)?;
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}

fn write_csv(load: Load, path: &Path) -> Done {
    let mut out = csv::Writer::from_path(path)?;
    load.orders().try_for_each(|order| out.serialize(order))?;
    Ok(out.flush()?)
}

/// Returns a file of orders, and a source for it.
fn input(load: Load, place: &Path, write: fn(Load, &Path) -> Done) -> Result<(File, FileSource), Failure> {
    let directory = place.join("in");
    std::fs::create_dir(&directory)?;
    write(load, &directory.join("orders"))?;
    Ok((File::open(directory.join("orders"))?, FileSource::directory(directory).existing_files(true)))
}

fn from_text(load: Load, place: &Path) -> Times {
    let (file, source) = input(load, place, write_json)?;
    let ours = timed(|| read(load, place, |graph| graph.source("in", source).discard()))?;
    Ok([ours, timed(|| Ok(BufReader::new(file).lines().try_for_each(|line| black_box(line).map(drop))?))?])
}

fn from_json(load: Load, place: &Path) -> Times {
    let (file, source) = input(load, place, write_json)?;
    let ours = timed(|| read(load, place, |graph| graph.source("in", source.json::<Order>()).discard()))?;
    let parse = |line: std::io::Result<String>| Ok(black_box(serde_json::from_str::<Order>(&line?)).map(drop)?);
    Ok([ours, timed(|| BufReader::new(file).lines().try_for_each(parse))?])
}

fn from_csv(load: Load, place: &Path) -> Times {
    let (file, source) = input(load, place, write_csv)?;
    let ours = timed(|| read(load, place, |graph| graph.source("in", source.csv::<Order>()).discard()))?;
    let rows = csv::Reader::from_reader(file).into_deserialize::<Order>();
    Ok([ours, timed(|| Ok(rows.map(black_box).try_for_each(|order| order.map(drop))?))?])
}

fn to_json(load: Load, place: &Path) -> Times {
    let ours = timed(|| run(load, place, |orders| orders.sink("out", FileSink::json(place.join("out")))))?;
    Ok([ours, timed(|| write_json(load, &place.join("floor")))?])
}

fn to_csv(load: Load, place: &Path) -> Times {
    let ours = timed(|| run(load, place, |orders| orders.sink("out", FileSink::csv(place.join("out")))))?;
    Ok([ours, timed(|| write_csv(load, &place.join("floor")))?])
}

/// The floor writes the text that `COPY` would get.
fn to_postgres(load: Load, place: &Path) -> Times {
    let server = PostgresServer::start(&[])?;
    server
        .query("postgres", r#"CREATE TABLE orders (id bigint, "user" text, item text, cents bigint, at_ms bigint)"#)?;
    let sink = PostgresSink::to(server.connection("postgres"), "orders");
    Ok([
        timed(|| run(load, place, |orders| orders.sink("out", sink)))?,
        timed(|| write_csv(load, &place.join("floor")))?,
    ])
}

fn broker() -> Result<(KafkaBroker, ClientConfig), Failure> {
    let (broker, mut config) = (KafkaBroker::builder().heap_limit_mib(1024).start()?, ClientConfig::new());
    broker.create_topic(TOPIC, 4, &[])?;
    config.set("bootstrap.servers", broker.bootstrap_servers());
    Ok((broker, config))
}

fn produce(load: Load, config: &ClientConfig) -> Done {
    let producer: BaseProducer = config.create()?;
    for batch in load.batches() {
        for order in batch {
            let value = serde_json::to_vec(&order)?;
            producer.send(BaseRecord::<(), _>::to(TOPIC).payload(&value)).map_err(|(error, _)| error)?;
        }
        producer.flush(LIMIT)?;
    }
    Ok(())
}

fn from_kafka(load: Load, place: &Path) -> Times {
    let (broker, mut config) = broker()?;
    produce(load, &config)?;
    let source = KafkaSource::subscribe(broker.bootstrap_servers(), [TOPIC]).json::<Order>();
    let ours = timed(|| read(load, place, |graph| graph.source("in", source).discard()))?;
    let floor = timed(|| {
        config.set("group.id", "floor").set("enable.auto.commit", "false").set("fetch.queue.backoff.ms", "5");
        let (consumer, mut partitions): (BaseConsumer, _) = (config.create()?, TopicPartitionList::new());
        (0..4).try_for_each(|number| partitions.add_partition_offset(TOPIC, number, Offset::Beginning))?;
        consumer.assign(&partitions)?;
        (0..load.records).try_for_each(|_| {
            let message = consumer.poll(LIMIT).ok_or("the topic lacks orders")??;
            Ok(black_box(serde_json::from_slice::<Order>(message.payload().unwrap_or_default())).map(drop)?)
        })
    })?;
    Ok([ours, floor])
}

fn to_kafka(load: Load, place: &Path) -> Times {
    let (broker, config) = broker()?;
    let sink = KafkaSink::to(broker.bootstrap_servers(), TOPIC).json();
    Ok([timed(|| run(load, place, |orders| orders.sink("out", sink)))?, timed(|| produce(load, &config))?])
}

pub(crate) fn all() -> Vec<(&'static str, Measure)> {
    vec![
        ("from-text", Box::new(from_text)),
        ("from-json", Box::new(from_json)),
        ("from-csv", Box::new(from_csv)),
        ("from-kafka", Box::new(from_kafka)),
        ("to-json", Box::new(to_json)),
        ("to-csv", Box::new(to_csv)),
        ("to-kafka", Box::new(to_kafka)),
        ("to-postgres", Box::new(to_postgres)),
    ]
}
