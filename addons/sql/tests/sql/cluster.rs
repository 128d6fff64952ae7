//! A query in an application with two tasks, over a real Kafka.

use millpond::Cluster;
use millpond::prelude::*;
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{LIMIT, Outgoing, Producer, read_committed, wait_until};
use millpond_sql::Sql;

use crate::{Order, assert_contains};

#[test]
fn a_query_is_refused_until_it_sees_the_records_of_all_tasks() {
    let (kafka, place) = (KafkaBroker::shared(), tempfile::tempdir().unwrap());
    let (brokers, [input, output]) = (kafka.bootstrap_servers(), ["in", "out"].map(unique_name));
    [&input, &output].into_iter().for_each(|topic| kafka.create_topic(topic, 2, &[]).unwrap());
    let open = |name: &str, gathers: bool| {
        let (input, output, place) = (input.clone(), output.clone(), place.path().join(name));
        let checkpoints = place.join("checkpoints").display().to_string();
        let builder = StreamingContext::builder(name).directory(place.join("pond")).batch_interval(milliseconds(250));
        builder.cluster(Cluster::on(brokers).tasks(2).only(0..2).checkpoints(checkpoints)).open(move |graph| {
            let cards = graph.source("cards", KafkaSource::subscribe(brokers, [&input]).utf8());
            let orders = cards.map(|card| Order { card, cents: 1 });
            let orders = if gathers { orders.gather("all").window("hour", minutes(60), seconds(1)) } else { orders };
            let sums = orders.sql::<Order>("select card, sum(cents) as cents from batch group by card")?;
            sums.map(|sum| sum.cents).sink("out", KafkaSink::to(brokers, &output));
            Ok(())
        })
    };
    assert_contains(open("shares", false).err().unwrap(), ".gather(");

    let cards = (0..100).map(|number| Outgoing::value("a").partition(number % 2));
    Producer::new(brokers).unwrap().produce(&input, cards).unwrap();
    let running = open("gathered", true).unwrap().start().unwrap();
    let has_all = || Ok(read_committed(brokers, &output)?.into_iter().find(|sum| sum.value_text() == "100"));
    wait_until(LIMIT, "a sum of both partitions", has_all).unwrap();
    running.stop().unwrap();
}
