//! Everything that needs Kafka, in one fixture with the broker's data, because positions hold cluster and topic ids.

use std::ops::Range;
use std::path::Path;

use millpond::prelude::*;
use millpond::receivers::HttpSource;
use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{Outgoing, Producer, wait_until};
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use crate::pipeline::{self, Pipeline, Step};
use crate::program::{Program, sums};
use crate::receivers::EventServer;
use crate::{cluster, rescaled};

const KAFKA: Scenario = Scenario {
    name: "kafka",
    covers: &[
        "KafkaSource",
        "KafkaSink",
        "KafkaTopic",
        "Through",
        "through",
        "shuffle",
        "gather",
        "event::shuffle",
        "event::gather",
        "source_for_every_task",
    ],
    program: &program,
    write: &write,
    resume: &resume,
};

#[test]
fn killed_pipelines_and_clusters_on_kafka_continue() {
    KAFKA.test_slow(Ending::Killed);
}

#[test]
fn stopped_pipelines_and_clusters_on_kafka_continue() {
    KAFKA.test_slow(Ending::Stopped);
}

const PIPELINES: [&str; 3] = ["ranges", "content", "through"];

fn program(child: &Child) {
    let program = Program::of(child);
    let (name, brokers) = (program.name.as_str(), &program.servers[0]);
    if name == rescaled::NEW {
        return rescaled::program(&program);
    }
    if !PIPELINES.contains(&name) {
        return cluster::program(program);
    }
    let input = format!("{name}-in");
    let source = KafkaSource::subscribe(brokers, [&input]).utf8();
    program.run(|graph| {
        let lines = match name {
            "ranges" => graph.source("in", source),
            "content" => graph.source("in", source.keep_records_in_log()),
            _ => {
                graph.source("in", HttpSource::get(&program.servers[1]).utf8().through(KafkaTopic::on(brokers, input)))
            }
        };
        sums(program.keyed(lines)).sink("out", KafkaSink::to(brokers, format!("{name}-out")));
    });
}

fn write(fixture: &Fixture) {
    let broker = broker_in(fixture.directory());
    for name in PIPELINES {
        broker.create_topic(&format!("{name}-in"), if name == "through" { 1 } else { 2 }, &[]).unwrap();
        broker.create_topic(&format!("{name}-out"), 1, &[]).unwrap();
    }
    each_pipeline(fixture, broker.bootstrap_servers(), pipeline::write);
    cluster::write(fixture, &broker);
    rescaled::write(fixture, &broker);
    broker.stop().unwrap();
}

fn resume(fixture: &Fixture) {
    let broker = broker_in(fixture.directory());
    let brokers = broker.bootstrap_servers();
    assert_eq!(values(brokers, "through-in").len(), 48);
    if fixture.ending == Ending::Killed {
        // The list is empty until the coordinator has read its log.
        let open = || Ok(broker.open_transactions().ok().filter(|open| !open.is_empty()));
        wait_until(LIMIT, "the transactions that the kills left open", open).unwrap();
        assert!(millpond::inspect::inspect(&fixture.path("content")).unwrap().log.blocks > 0);
    }
    each_pipeline(fixture, brokers, pipeline::resume);
    cluster::resume(fixture, brokers);
    rescaled::resume(fixture, brokers);
}

fn each_pipeline(fixture: &Fixture, brokers: &str, step: Step) {
    let events = EventServer::start();
    for name in PIPELINES {
        step(&Pipeline {
            fixture,
            name,
            servers: vec![brokers.into(), events.url.clone()],
            feed: &|numbers| match name {
                "through" => events.publish(numbers),
                _ => produce(brokers, &format!("{name}-in"), numbers),
            },
            output: &|| values(brokers, &format!("{name}-out")),
        });
    }
}

/// Starts the broker of a fixture. It keeps records and open transactions, however old they are.
pub(crate) fn broker_in(fixture: &Path) -> KafkaBroker {
    let builder = KafkaBroker::builder().data_in(fixture.join("broker")).ready_limit(LIMIT);
    let builder = builder.setting("transaction.abort.timed.out.transaction.cleanup.interval.ms", "3600000");
    builder.setting("log.retention.ms", "-1").start().unwrap()
}

/// Writes even numbers to partition 0, and odd ones to partition 1.
pub(crate) fn produce(brokers: &str, topic: &str, numbers: Range<u64>) {
    let records = numbers.map(|number| Outgoing::value(number.to_string()).partition(number as i32 % 2));
    Producer::new(brokers).unwrap().produce(topic, records).unwrap();
}

/// Returns the committed values of partition 0, without waiting for an open transaction.
pub(crate) fn stable_values(brokers: &str, topic: &str) -> Vec<Vec<u8>> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", brokers).set("group.id", "reader").set("enable.auto.commit", "false");
    config.set("isolation.level", "read_committed").set("enable.partition.eof", "true").set("fetch.wait.max.ms", "10");
    let (consumer, mut partitions) = (config.create::<BaseConsumer>().unwrap(), TopicPartitionList::new());
    partitions.add_partition_offset(topic, 0, Offset::Beginning).unwrap();
    consumer.assign(&partitions).unwrap();
    let next = || match consumer.poll(LIMIT).expect("the broker answers") {
        Err(KafkaError::PartitionEOF(_)) => None,
        message => Some(message.unwrap().payload().unwrap().to_vec()),
    };
    std::iter::from_fn(next).collect()
}

/// Returns the [`stable_values`] as sorted text.
pub(crate) fn values(brokers: &str, topic: &str) -> Vec<String> {
    let mut values: Vec<_> =
        stable_values(brokers, topic).iter().map(|value| String::from_utf8_lossy(value).into_owned()).collect();
    values.sort();
    values
}
