//! The doubts about topics and their records.

use millpond::prelude::*;
use millpond::{Builder, Cluster, RaisedDoubt, Result, StateBackend};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer, read_committed};
use tempfile::TempDir;

use crate::harness::{Way, three_ways};
use crate::input::{LIMIT, eventually};

fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

/// Creates a topic with one record of 1970.
fn input(settings: &[(&str, &str)], value: &'static str) -> &'static str {
    let topic = unique_name("doubted").leak();
    KafkaBroker::shared().create_topic(topic, 1, &[settings, &[("retention.ms", "-1")]].concat()).unwrap();
    Producer::new(brokers()).unwrap().produce(topic, [Outgoing::value(value).key("key").timestamp_ms(1000)]).unwrap();
    topic
}

fn builder(way: Way, name: &str, place: &TempDir) -> Builder {
    let builder = StreamingContext::builder(name).directory(place.path().join("pond")).threads(1);
    way.apply(builder).state_backend(StateBackend::Memory).batch_interval(milliseconds(200))
}

fn cluster(place: &TempDir, tasks: u32) -> Cluster {
    Cluster::on(brokers()).tasks(tasks).only(0..1).checkpoints(place.path().join("store").display().to_string())
}

/// Copies a topic with a new application. Returns its doubts, and the number of records.
fn copy(way: Way, topic: &'static str, is_cluster: bool) -> Result<(Vec<RaisedDoubt>, usize)> {
    let (name, place) = (&*unique_name("doubts").leak(), TempDir::new().unwrap());
    KafkaBroker::shared().create_topic(name, 1, &[]).unwrap();
    let pipeline = move |graph: &Graph<'_>| {
        let source = KafkaSource::subscribe(brokers(), [topic]).utf8().skip_malformed();
        graph.source("in", source).sink("out", KafkaSink::to(brokers(), name));
        Ok(())
    };
    let output = |running: &Running| {
        let count = |_| Some(read_committed(brokers(), name).unwrap().len()).filter(|count| *count > 0);
        eventually("the output", || running.await_termination_for(milliseconds(300)).map(count).transpose())
    };
    if is_cluster {
        let running = builder(way, name, &place).cluster(cluster(&place, 1)).open(pipeline)?.start()?;
        running.await_tasks(1, LIMIT)?;
        let count = output(&running.tasks()[&0])?;
        running.stop().map(|()| (running.doubts(), count))
    } else {
        let running = builder(way, name, &place).open(pipeline)?.start()?;
        let count = output(&running)?;
        running.stop_gracefully().map(|()| (running.doubts(), count))
    }
}

#[test]
fn doubt_compacted_input() {
    let topic = input(&[("cleanup.policy", "compact")], "tea");
    for is_cluster in [false, true] {
        assert_eq!(
            three_ways(Doubt::COMPACTED_INPUT, format!("in:{topic}").leak(), 1, |way| copy(way, topic, is_cluster)).0,
            1
        );
    }
}

#[test]
fn doubt_possible_compaction() {
    let topic = input(&[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "86400000")], "tea");
    let place = format!("in:{topic}").leak();
    assert_eq!(three_ways(Doubt::POSSIBLE_COMPACTION, place, 1, |way| copy(way, topic, true)), (1, Some(1)));
}

#[test]
fn doubt_schema_id_as_text() {
    let topic = input(&[], "\0\0\0\0\u{1}{}");
    assert_eq!(three_ways(Doubt::SCHEMA_ID_AS_TEXT, "in", 1, |way| copy(way, topic, false)).0, 1);
}

#[test]
fn doubt_unsafe_own_topic() {
    let (topic, output) = (input(&[], "tea"), input(&[], "jam"));
    // The process checks the first topic, and its task the second.
    for (suffix, partitions, setting) in
        [("millpond-members", 1, ("cleanup.policy", "compact")), ("by-word", 2, ("retention.ms", "3600000"))]
    {
        let (name, place) = (unique_name("doubts"), TempDir::new().unwrap());
        let own = format!("{name}.{suffix}").leak();
        KafkaBroker::shared().create_topic(own, partitions, &[setting]).unwrap();
        three_ways(Doubt::UNSAFE_OWN_TOPIC, own, 1, |way| {
            let context = builder(way, &name, &place).cluster(cluster(&place, 2)).open(move |graph| {
                let words = graph.source("in", KafkaSource::subscribe(brokers(), [topic]).utf8());
                words.map(|word| (word, 1_u64)).shuffle("by-word").sink("out", KafkaSink::to(brokers(), output));
                Ok(())
            });
            let running = context?.start()?;
            running.await_tasks(1, LIMIT)?;
            running.stop().map(|()| (running.doubts(), ()))
        });
    }
}
