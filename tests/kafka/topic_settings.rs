//! Pipelines whose topics have unusual settings.

use millpond::prelude::*;
use millpond::{Builder, Cluster, Result, StateBackend};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer, read_committed};
use tempfile::TempDir;

use crate::input::{LIMIT, eventually};

fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

/// Creates a topic with one record of 1970.
fn input(settings: &[(&str, &str)], value: &'static str) -> &'static str {
    let topic = unique_name("input").leak();
    KafkaBroker::shared().create_topic(topic, 1, &[settings, &[("retention.ms", "-1")]].concat()).unwrap();
    Producer::new(brokers()).unwrap().produce(topic, [Outgoing::value(value).key("key").timestamp_ms(1000)]).unwrap();
    topic
}

fn builder(name: &str, place: &TempDir) -> Builder {
    let builder = StreamingContext::builder(name).directory(place.path().join("pond")).threads(1);
    builder.state_backend(StateBackend::Memory).batch_interval(milliseconds(200))
}

fn cluster(place: &TempDir, tasks: u32) -> Cluster {
    Cluster::on(brokers()).tasks(tasks).only(0..1).checkpoints(place.path().join("store").display().to_string())
}

/// Copies a topic with a new application. Returns the number of records.
fn copy(topic: &'static str, is_cluster: bool) -> Result<usize> {
    let (name, place) = (&*unique_name("settings").leak(), TempDir::new().unwrap());
    KafkaBroker::shared().create_topic(name, 1, &[]).unwrap();
    let pipeline = move |graph: &Graph<'_>| {
        let source = KafkaSource::subscribe(brokers(), [topic]).utf8();
        graph.source("in", source).sink("out", KafkaSink::to(brokers(), name));
        Ok(())
    };
    let output = |running: &Running| {
        let count = |_| Some(read_committed(brokers(), name).unwrap().len()).filter(|count| *count > 0);
        eventually("the output", || running.await_termination_for(milliseconds(300)).map(count).transpose())
    };
    if is_cluster {
        let running = builder(name, &place).cluster(cluster(&place, 1)).open(pipeline)?.start()?;
        running.await_tasks(1, LIMIT)?;
        let count = output(&running.tasks()[&0])?;
        running.stop().map(|()| count)
    } else {
        let running = builder(name, &place).open(pipeline)?.start()?;
        let count = output(&running)?;
        running.stop_gracefully().map(|()| count)
    }
}

#[test]
fn one_process_and_a_cluster_read_a_compacted_topic_without_a_setting() {
    let topic = input(&[("cleanup.policy", "compact")], "tea");
    assert_eq!([false, true].map(|is_cluster| copy(topic, is_cluster).unwrap()), [1, 1]);
}

#[test]
fn own_topics_that_could_lose_records_are_refused() {
    let (topic, output) = (input(&[], "tea"), input(&[], "jam"));
    // The process checks the first topic, and its task the second.
    for (suffix, partitions, setting) in
        [("millpond-members", 1, ("cleanup.policy", "compact")), ("by-word", 2, ("retention.ms", "3600000"))]
    {
        let (name, place) = (unique_name("settings"), TempDir::new().unwrap());
        let own = format!("{name}.{suffix}");
        KafkaBroker::shared().create_topic(&own, partitions, &[setting]).unwrap();
        let context = builder(&name, &place).cluster(cluster(&place, 2)).open(move |graph| {
            let words = graph.source("in", KafkaSource::subscribe(brokers(), [topic]).utf8());
            words.map(|word| (word, 1_u64)).shuffle("by-word").sink("out", KafkaSink::to(brokers(), output));
            Ok(())
        });
        let error = context.unwrap().start().and_then(|running| running.await_tasks(1, LIMIT)).unwrap_err().to_string();
        assert!(error.contains(&own) && error.contains("own_topic_setting"), "{error}");
    }
}
