//! Complete pipelines on a cluster of three brokers, with killed processes. Readers see each result once.

use std::ops::Range;
use std::time::Duration;

use millpond::prelude::{KafkaSink, KafkaSource, StreamingContext};
use millpond_chaos::broker::{KafkaCluster, unique_name};
use millpond_chaos::{Outgoing, Producer};
use millpond_fault_injection::kafka::Kafka;
use millpond_fault_injection::victim::Pipeline;
use millpond_fault_injection::{Lineage, Process, World, kill_at, points};

use crate::admin;
use crate::input::eventually;
use crate::several_brokers::cluster;

const LIMIT: Duration = Duration::from_secs(60);

/// A word count on the cluster. Its input partitions have `replicas` replicas, all others three. The second broker
/// leads the cursor topic.
fn counting(cluster: &KafkaCluster, partitions: u32, replicas: u32, seed: u64) -> (Kafka<'_>, Lineage) {
    let (input, output) = (unique_name("in"), unique_name("out"));
    cluster.create_topic(&input, partitions, replicas, &[]).unwrap();
    cluster.create_topic(&output, 3, 3, &[]).unwrap();
    let world = Kafka::between(cluster.broker(1), input, output, Pipeline::KafkaCount, seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    lineage.setup_mut().brokers = cluster.bootstrap_servers();
    cluster.create_topic_on(&cursors(&lineage), &[&[2, 3, 1]], &[("cleanup.policy", "compact")]).unwrap();
    (world, lineage)
}

fn cursors(lineage: &Lineage) -> String {
    format!("{}.millpond-cursor", lineage.application())
}

/// Provides more input, and waits for its output.
fn goes_on(process: &mut Process, world: &mut Kafka<'_>, when: &str) {
    world.feed().unwrap();
    process.wait_while_alive(LIMIT, when, || world.is_complete()).unwrap();
}

#[test]
fn the_coordinator_is_away_and_comes_back_with_an_empty_disk_and_each_result_is_there_once() {
    let cluster = cluster();
    let (second, third) = (cluster.broker(2), cluster.broker(3));
    let (mut world, mut lineage) = counting(&cluster, 6, 3, 71);
    let cursors = cursors(&lineage);
    let mut process = lineage.start("").unwrap();
    goes_on(&mut process, &mut world, "output with all brokers");
    second.pause().unwrap();
    cluster.wait_for_other_leader("__transaction_state", 0, 2).unwrap();
    second.resume().unwrap();
    goes_on(&mut process, &mut world, "output after the coordinator has stalled");

    // A partition without any other replica in sync has no leader until the broker is back.
    cluster.wait_in_sync().unwrap();
    for topic in ["__transaction_state", &cursors] {
        eventually("the return of the preferred leader", || cluster.leader(topic, 0).filter(|leader| *leader == 2));
    }
    second.kill().unwrap();
    goes_on(&mut process, &mut world, "output while the coordinator is lost");
    for topic in ["__transaction_state", &cursors] {
        cluster.wait_for_other_leader(topic, 0, 2).unwrap();
    }
    process.kill().unwrap();
    let mut process = lineage.start("").unwrap();
    goes_on(&mut process, &mut world, "output of a start without the broker");

    second.empty_disk().unwrap();
    second.restart().unwrap();
    goes_on(&mut process, &mut world, "output while the disk is filled");
    cluster.wait_in_sync().unwrap();
    // Now everything led by the third broker must come from the disk that was empty.
    third.kill().unwrap();
    process.kill().unwrap();
    assert_ne!(cluster.wait_for_other_leader(&cursors, 0, 3).unwrap(), 3);
    lineage.finish(&mut world).unwrap();
    third.restart().unwrap();
}

#[test]
fn a_slow_broker_makes_results_late_and_none_wrong() {
    let cluster = cluster();
    let (mut world, mut lineage) = counting(&cluster, 6, 3, 72);
    // The second broker is the coordinator, which is then slow too.
    let slow = cluster.broker(2).throttle(Duration::from_millis(150)).unwrap();
    kill_at(&mut lineage, &mut world, points::SINK[1], "").unwrap();
    kill_at(&mut lineage, &mut world, points::SINK[2], "").unwrap();
    assert!(slow.stops() > 5, "{slow:?}");
    drop(slow);
    lineage.finish(&mut world).unwrap();
}

#[test]
fn the_topics_of_an_application_in_a_cluster_get_three_replicas_although_input_and_output_have_fewer() {
    assert_three_replicas(true);
    assert_three_replicas(false);
}

fn assert_three_replicas(has_sink: bool) {
    let (cluster, place) = (cluster(), tempfile::tempdir().unwrap());
    let [application, input, output] = ["copies", "in", "out"].map(unique_name);
    cluster.create_topic(&input, 2, 1, &[]).unwrap();
    cluster.create_topic(&output, 1, 2, &[]).unwrap();
    let brokers = cluster.bootstrap_servers();
    let tasks =
        millpond::Cluster::on(&brokers).tasks(2).only(0..1).checkpoints(format!("{}/store", place.path().display()));
    let opened = StreamingContext::builder(&application).directory(place.path().join("machine")).cluster(tasks).open(
        move |graph| {
            let lines = graph.source("in", KafkaSource::subscribe(&brokers, [&input]).utf8());
            match has_sink {
                true => lines.gather("all").sink("out", KafkaSink::to(&brokers, &output)),
                false => lines.gather("all").discard(),
            }
            Ok(())
        },
    );
    let running = opened.unwrap().start().unwrap();
    running.await_tasks(1, LIMIT).unwrap();
    running.stop().unwrap();
    for topic in ["millpond-tasks", "millpond-members", "millpond-cursor", "all"] {
        let (brokers, topic) = (cluster.bootstrap_servers(), format!("{application}.{topic}"));
        assert_eq!(admin::replicas(&brokers, &topic), 3, "{topic}");
        assert_eq!(admin::own_setting(&brokers, &topic, "min.insync.replicas").as_deref(), Some("2"), "{topic}");
    }
}

/// Returns the maximum memory usage of a process, in MiB.
fn peak_memory_mib(process: &Process) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
    peak.map_or_else(|| panic!("no peak in {status}"), |kib: u64| kib / 1024)
}

#[test]
fn five_hundred_partitions_are_replayed_in_bounded_memory_and_idle_ones_take_no_room_in_the_log() {
    let cluster = cluster();
    let (mut world, mut lineage) = counting(&cluster, 500, 1, 73);
    {
        let mut setup = lineage.setup_mut();
        setup.discover_every_ms = Some(300);
        setup.log_segment_bytes = 1 << 20;
        // No checkpoints, so each start replays everything.
        setup.checkpoint_every = 10_000;
        setup.saves_changes = false;
        setup.needs_every_batch = true;
    }
    let (brokers, input) = (cluster.broker(1).bootstrap_servers(), world.setup().input);
    let count_in = |process: &mut Process, world: &mut Kafka<'_>, partitions: Range<i32>| {
        let line = |partition| format!("all partition{partition}");
        let records = partitions.clone().map(|partition| Outgoing::value(line(partition)).partition(partition));
        Producer::new(brokers).unwrap().produce(&input, records).unwrap();
        partitions.clone().for_each(|partition| world.note(line(partition)));
        process
            .wait_while_alive(LIMIT, &format!("output of partitions {partitions:?}"), || world.is_complete())
            .unwrap();
    };
    let mut process = lineage.start("").unwrap();
    // The replay has to come back to partitions, for more than it has fetched ahead.
    for partitions in [0..500, 0..200, 0..200] {
        count_in(&mut process, &mut world, partitions);
    }
    process.kill().unwrap();
    let mut process = lineage.start("").unwrap();
    goes_on(&mut process, &mut world, "output after a replay");

    admin::set_partitions(brokers, &input, 510);
    count_in(&mut process, &mut world, 500..510);

    let directory = world.setup().directory;
    let log = || millpond::inspect::inspect(&directory).unwrap().log;
    let (mut before, mut bytes_a_plan) = (log(), 0);
    // Positions change once more when a partition is known to be at its end.
    process
        .wait_while_alive(LIMIT, "short plans for batches without input", || {
            let after = log();
            if after.plans < before.plans + 20 {
                return Ok(false);
            }
            bytes_a_plan = (after.payload_bytes - before.payload_bytes) / (after.plans - before.plans);
            before = after;
            Ok(bytes_a_plan < 400)
        })
        .unwrap();
    let peak = peak_memory_mib(&process);
    println!("{bytes_a_plan} bytes per plan, at most {peak} MiB");
    assert!(peak < 500, "{peak} MiB");
    process.kill().unwrap();
    // Only new output shows that the replay has ended. A stop before that would have to fit all of it into its time limit.
    world.feed().unwrap();
    lineage.finish(&mut world).unwrap();
    cluster.broker(1).delete_topic(&input).unwrap();
}
