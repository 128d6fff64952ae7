//! Offsets in a consumer group are only for monitoring. They affect neither other services nor recovery.

use std::time::{Duration, Instant};

use millpond::ErrorKind;
use millpond::sink::SourcePositions;
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer};
use millpond_kafka::{KafkaSink, KafkaSource};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};

use crate::admin;
use crate::input::{Input, eventually, expect_error};
use crate::output::{Output, seen, topic};

fn sink(brokers: &str, topic: &str) -> KafkaSink {
    KafkaSink::to(brokers, topic).broker_timeout(Duration::from_secs(20))
}

/// Writes one record to each partition of a topic, and returns the positions of a source that has read them.
fn read_all(brokers: &str, topic: &str, partitions: i32) -> [SourcePositions; 1] {
    let records = (0..partitions).map(|partition| Outgoing::value("x").partition(partition));
    Producer::new(brokers).expect("a producer").produce(topic, records).expect("records");
    let mut input = Input::start(KafkaSource::subscribe(brokers, [topic]).utf8()).expect("a start");
    let plan = input.plan_until(partitions as u64).pop().expect("a plan");
    [SourcePositions { source: "in".into(), kind: "kafka", positions: plan.positions }]
}

#[test]
fn the_consumer_group_of_the_applications_name_is_left_alone() {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let (app, input, out) = (unique_name("app"), topic(1), topic(1));
    let positions = read_all(brokers, &input, 1);
    let mut output = Output::new(&app, "out", sink(brokers, &out));
    output.open().expect("a start");
    output.batch_from(1000, &[], &positions).expect("a batch");
    admin::await_markers(KafkaBroker::shared(), &app);
    assert_eq!(admin::group_offset(brokers, &app, &input, 0), None, "it may be that of the service before");
    assert_eq!(admin::group_offset(brokers, &format!("{app}.millpond"), &input, 0), Some(1));
}

#[test]
fn a_consumer_group_that_another_service_uses_is_refused() {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let (input, out) = (topic(1), topic(1));
    for protocol in ["classic", "consumer"] {
        let group = unique_name("billing");
        let service: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", brokers)
            .set("group.id", &group)
            .set("group.protocol", protocol)
            .create()
            .expect("a consumer");
        service.subscribe(&[&input]).expect("a subscription");
        eventually("a member of the group", || {
            service.poll(Duration::from_millis(50));
            (service.assignment().expect("an assignment").count() > 0).then_some(())
        });
        let mut output = Output::new(&unique_name("app"), "out", sink(brokers, &out).offsets_group(&group));
        output.peek().expect("a peek");
        let error = expect_error(output.fence());
        assert_eq!(error.kind(), ErrorKind::Configuration, "{error}");
        assert!(error.to_string().contains(&group) && error.to_string().contains("offsets_group()"), "{error}");
        drop(service);
        output.open().expect("the group is free");
    }
}

#[test]
fn output_is_committed_though_a_broker_refuses_the_offsets() {
    // The broker stores a transaction's offsets as one batch of records, which this one rejects as too large.
    let broker = KafkaBroker::builder().setting("message.max.bytes", "20000").start().expect("a broker");
    let brokers = broker.bootstrap_servers();
    let name = format!("a-long-name-{}", "x".repeat(200));
    broker.create_topic(&name, 100, &[]).expect("a topic");
    broker.create_topic("out", 1, &[]).expect("a topic");
    let positions = read_all(brokers, &name, 100);
    let mut output = Output::new("app", "out", sink(brokers, "out"));
    output.open().expect("a start");
    // The engine recovers after an error and repeats the batch.
    eventually("a commit", || match output.batch_from(1000, &[("a", "1")], &positions) {
        Ok(()) => Some(()),
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Retry, "{error}");
            output.open().expect("a recovery");
            None
        }
    });
    assert_eq!(seen(brokers, "out"), ["a=1"]);
}

#[test]
fn a_sink_continues_after_its_cluster_has_named_no_broker() {
    let broker = KafkaBroker::builder().with_proxy().start().expect("a broker");
    let (proxy, direct) = (broker.proxy().expect("one was asked for"), broker.bootstrap_servers());
    broker.create_topic("in", 1, &[]).expect("a topic");
    broker.create_topic("out", 1, &[]).expect("a topic");
    let mut output = Output::new("app", "out", sink(&proxy.address().to_string(), "out"));
    output.open().expect("a start");
    output.batch_from(1000, &[("a", "1")], &read_all(direct, "in", 1)).expect("a batch");

    let positions = read_all(direct, "in", 1);
    // The clients ask for brokers when they connect. They forget all of them once this has lasted for a while.
    proxy.hide_brokers(true);
    proxy.cut();
    std::thread::sleep(Duration::from_secs(2));
    proxy.hide_brokers(false);
    // If the offsets are given up, the sink needs a new producer, and commits without them.
    let began = Instant::now();
    if output.batch_from(2000, &[("a", "2")], &positions).is_err() {
        assert_eq!(output.open().expect("a recovery"), 1000);
        output.batch_from(2000, &[("a", "2")], &positions).expect("a batch without offsets");
    }
    assert!(began.elapsed() < Duration::from_secs(25), "{:?}", began.elapsed());
    assert_eq!(output.open().expect("a start"), 2000);
    assert_eq!(seen(direct, "out"), ["a=1", "a=2"]);
}
