//! A cluster of three brokers, some of which are unavailable. The tests use it one after the other.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond::source::Source;
use millpond_chaos::broker::KafkaCluster;
use millpond_chaos::{Outgoing, Producer};
use millpond_kafka::{KafkaSink, KafkaSource, StartingOffsets, Utf8};

use crate::admin;
use crate::input::{Input, eventually};
use crate::output::Output;
use millpond_connector::source::Pacing;

/// Returns the cluster with all brokers running.
pub(crate) fn cluster() -> MutexGuard<'static, KafkaCluster> {
    static CLUSTER: LazyLock<Mutex<KafkaCluster>> =
        LazyLock::new(|| Mutex::new(KafkaCluster::start().expect("three brokers")));
    let cluster = CLUSTER.lock().unwrap_or_else(PoisonError::into_inner);
    // An earlier test that failed may have left one stopped.
    for broker in [2, 3].map(|number| cluster.broker(number)) {
        if broker.resume().is_err() {
            broker.restart().expect("a restart");
        }
    }
    cluster
}

fn write(brokers: &str, topic: &str, partition: i32, value: &str) {
    let record = Outgoing::value(value).partition(partition);
    Producer::new(brokers).expect("a producer").produce(topic, [record]).expect("a record");
}

#[test]
fn partitions_without_a_leader_hold_up_no_others() {
    let cluster = cluster();
    let (brokers, third) = (cluster.broker(1).bootstrap_servers(), cluster.broker(3));
    let source = || -> KafkaSource<Utf8> {
        let source =
            KafkaSource::subscribe_pattern(brokers, r"logs\..*").discovery_interval(Duration::from_millis(200));
        source.broker_timeout(Duration::from_secs(8)).utf8()
    };
    admin::create_on(brokers, "logs.busy", &[&[1]]);
    admin::create_on(brokers, "logs.known", &[&[3]]);
    write(brokers, "logs.busy", 0, "a");
    write(brokers, "logs.known", 0, "b");
    let mut input = Input::start(source()).expect("a start");
    assert_eq!(input.take(2).len(), 2);
    input.source.stop();
    // Both a partition that was read before and a new one lose their only broker.
    admin::create_on(brokers, "logs.new", &[&[3]]);
    write(brokers, "logs.new", 0, "c");
    third.kill().expect("a kill");
    eventually("partitions without a leader", || (admin::leader(brokers, "logs.new", 0) < 0).then_some(()));
    let mut input = input.crash(source()).expect("a start without the broker");
    write(brokers, "logs.busy", 0, "d");
    assert_eq!(input.take(1), ["d"]);
    input.wait_for_event("has no leader");
    // They are read once the broker is back.
    third.restart().expect("a restart");
    write(brokers, "logs.known", 0, "e");
    let mut items = input.take(2);
    items.sort();
    assert_eq!(items, ["c", "e"]);
}

#[test]
fn a_partition_without_a_leader_at_the_first_start_begins_at_its_time() {
    let cluster = cluster();
    let (brokers, third) = (cluster.broker(1).bootstrap_servers(), cluster.broker(3));
    admin::create_on(brokers, "latest", &[&[1], &[3]]);
    write(brokers, "latest", 1, "old");
    third.kill().expect("a kill");
    eventually("a partition without a leader", || (admin::leader(brokers, "latest", 1) < 0).then_some(()));
    let source = || {
        let source = KafkaSource::subscribe(brokers, ["latest"]).discovery_interval(Duration::from_millis(200));
        source.broker_timeout(Duration::from_secs(2)).starting_offsets(StartingOffsets::Latest).utf8()
    };
    let mut input = Input::start(source()).expect("a start without the broker");
    assert_eq!(input.plan().expect("a plan").positions.len(), 2, "also of the partition that cannot be read yet");
    input.source.stop();
    third.restart().expect("a restart");
    write(brokers, "latest", 1, "new");
    // Neither a partition that is discovered later, which is read from its beginning, nor one whose start is determined
    // now.
    let mut input = input.crash(source()).expect("a start");
    assert_eq!(input.take(1), ["new"]);
    input.expect_nothing();
}

#[test]
fn et27_no_batch_is_confirmed_while_a_leader_does_not_answer() {
    let cluster = cluster();
    let (brokers, third) = (cluster.broker(1).bootstrap_servers(), cluster.broker(3));
    admin::create_on(brokers, "surveyed", &[&[1], &[3]]);
    let mut producer = Producer::new(brokers).expect("a producer");
    let mut write = |value| producer.produce("surveyed", [Outgoing::value(value).partition(0)]).expect("a record");
    write("before");
    let mut source = KafkaSource::subscribe(brokers, ["surveyed"]).utf8();
    assert!(source.survey_partitions());
    let mut input = Input::start(source).expect("a start");
    let confirm = |input: &mut Input<Utf8>, since_ms| {
        eventually("a survey", || input.plan().expect("a plan").watermark_ms.filter(|at_ms| *at_ms >= since_ms))
    };
    assert_eq!(input.take(1), ["before"]);
    confirm(&mut input, 1);
    third.pause().expect("a pause");
    write("meanwhile");
    let paused_ms = Input::<Utf8>::time(input.plans.len()).as_ms();
    assert_eq!(input.take(1), ["meanwhile"]);
    input.expect_nothing();
    assert!(input.plans.iter().all(|plan| plan.watermark_ms < Some(paused_ms)));
    third.resume().expect("it resumes");
    confirm(&mut input, paused_ms);
}

/// Each client is told a random broker for its questions, and for a moment that can be the dead one.
#[test]
fn sources_and_sinks_start_right_after_a_broker_has_died() {
    let cluster = cluster();
    let (brokers, third) = (cluster.broker(1).bootstrap_servers(), cluster.broker(3));
    cluster.create_topic_on("sudden", &[&[1]], &[]).expect("a topic");
    write(brokers, "sudden", 0, "a");
    let names = Vec::from_iter((0..5).map(|number| format!("sudden{number}")));
    for name in &names {
        let cursors = format!("{name}.millpond-cursor");
        cluster.create_topic_on(&cursors, &[&[1]], &[("cleanup.policy", "compact")]).expect("a topic");
    }
    cluster.wait_in_sync().expect("all replicas");
    third.kill().expect("a kill");
    // The clients would find out by themselves after five minutes.
    let limit = Duration::from_secs(60);
    std::thread::scope(|scope| {
        for name in &names {
            scope.spawn(move || {
                let source = KafkaSource::subscribe(brokers, ["sudden"]).setting("client.id", name).utf8();
                assert_eq!(Input::start(source.broker_timeout(limit)).expect("a source").take(1), ["a"]);
            });
            let sink = KafkaSink::to(brokers, "sudden").setting("client.id", name).broker_timeout(limit);
            scope.spawn(move || assert_eq!(Output::new(name, "out", sink).open().expect("a sink"), 0));
        }
    });
    third.restart().expect("a restart");
}

#[test]
fn the_cursor_topic_has_three_replicas_although_the_output_has_fewer() {
    let cluster = cluster();
    let brokers = cluster.broker(1).bootstrap_servers();
    admin::create_on(brokers, "out", &[&[1, 2]]);
    let mut output = Output::new("app", "out", KafkaSink::to(brokers, "out"));
    output.open().expect("a start");
    assert_eq!(admin::replicas(brokers, "app.millpond-cursor"), 3);
}
