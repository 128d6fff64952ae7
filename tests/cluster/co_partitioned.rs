//! Topics that need no shuffle.

use std::task::{Context, Waker};

use millpond::ClusterContext;
use millpond::prelude::*;
use millpond_chaos::{LIMIT, Outgoing, Producer, wait_until};
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions};

use crate::support::{TwoTasks, brokers, topic, values};

fn read<'g>(graph: &Graph<'g>, topic: &str) -> DStream<'g, (String, u64)> {
    let source = KafkaSource::subscribe(brokers(), [topic]).discovery_interval(milliseconds(100));
    graph.source(topic, source.json().skip_malformed().co_partitioned())
}

/// Writes a 1 for each of 20 keys of different lengths.
fn write(topic: &str) {
    let records = (1..=20).map(|length| Outgoing::value("1").key(format!("{}é", "k".repeat(length))));
    Producer::new(brokers()).unwrap().produce(topic, records).unwrap();
}

fn set_partitions(topic: &str, count: usize) {
    let admin: AdminClient<_> = rdkafka::ClientConfig::new().set("bootstrap.servers", brokers()).create().unwrap();
    let (partitions, options) = ([NewPartitions::new(topic, count)], AdminOptions::new());
    let mut request = std::pin::pin!(admin.create_partitions(&partitions, &options));
    let mut context = Context::from_waker(Waker::noop());
    wait_until(LIMIT, "the answer", || Ok(request.as_mut().poll(&mut context).is_ready().then_some(()))).unwrap();
    let found = || admin.inner().fetch_metadata(Some(topic), LIMIT).unwrap().topics()[0].partitions().len();
    wait_until(LIMIT, "the partitions", || Ok((found() == count).then_some(()))).unwrap();
}

/// Returns the error that ends a process.
fn failure(running: millpond::RunningCluster) -> String {
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(running.await_termination()));
    ended.recv_timeout(LIMIT).expect("it ends").unwrap_err().to_string()
}

#[test]
fn cl15_partitions_that_would_move_keys_to_other_tasks_are_refused() {
    let (app, two, six, output) = (TwoTasks::new(), topic(2), topic(6), topic(1));
    let pipeline = move |graph: &Graph<'_>| {
        let totals = read(graph, two).union(read(graph, six)).fold_state("totals", 0, |total, one| total + one);
        totals.filter(|(_, total)| *total > 1).sink("out", KafkaSink::to(brokers(), output));
    };
    write(two);
    write(six);
    let running = app.start(pipeline);
    assert_eq!(values(output, 20), ["2"; 20]);
    set_partitions(two, 3);
    let error = failure(running);
    assert!(error.contains(&format!("topic {two} has 3 partitions")), "{error}");
    set_partitions(two, 4);
    write(two);
    let running = app.start(pipeline);
    assert_eq!(values(output, 40)[20..], ["3"; 20]);
    running.stop_gracefully().unwrap();

    let shuffled = app.open(move |graph| {
        let totals =
            read(graph, two)
                .union(read(graph, six))
                .shuffle("by-key")
                .fold_state("totals", 0, |total, one| total + one);
        totals.sink("out", KafkaSink::to(brokers(), output));
    });
    let error = failure(shuffled.and_then(ClusterContext::start).unwrap());
    assert!(error.contains("the keys of `totals` are divided among the tasks in another way"), "{error}");
}

#[test]
fn cl15_a_record_in_the_wrong_task_is_neither_counted_nor_skipped() {
    let (input, output) = (topic(2), topic(1));
    let records = [0, 1].map(|partition| Outgoing::value("1").key("key").partition(partition));
    Producer::new(brokers()).unwrap().produce(input, records).unwrap();
    let app = TwoTasks::new();
    let opened =
        app.open(move |graph| read(graph, input).filter(|_| false).sink("out", KafkaSink::to(brokers(), output)));
    let error = failure(opened.and_then(ClusterContext::start).unwrap());
    assert!(error.contains("offset 0: its key belongs to task"), "{error}");

    let app = TwoTasks::new();
    let running = app.start(move |graph| {
        let (ones, misplaced) = read(graph, input).split_malformed();
        let totals = ones.fold_state("totals", 0, |total, one| total + one).map(|(_, total)| total);
        totals.union(misplaced.map(|_| 0)).sink("out", KafkaSink::to(brokers(), output));
    });
    let mut found = values(output, 2);
    found.sort();
    assert_eq!(found, ["0", "1"]);
    running.stop().unwrap();
}

#[test]
fn keys_of_a_topic_are_not_mixed_with_those_of_a_shuffle() {
    let refused = |pipeline: fn(&Graph<'_>), expected: &str| {
        let error = TwoTasks::new().open(pipeline).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    refused(|graph| read(graph, "a").join(read(graph, "b").shuffle("by-key")).print(), "Shuffle both");
    refused(|graph| read(graph, "a").map(|(key, n)| (n, key)).group_by_key().print(), ".shuffle(");
    refused(
        |graph| read(graph, "a").fold_state("sums", 0, |a, b| a + b).initial_state([("key", 1_u64)]).print(),
        "co_partitioned()",
    );
}
