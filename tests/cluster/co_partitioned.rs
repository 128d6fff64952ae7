//! Topics that need no shuffle.

use millpond::prelude::*;
use millpond::{Running, StreamingContext};
use millpond_chaos::{LIMIT, Outgoing, Producer, wait_until};

use crate::support::{TwoTasks, brokers, failure, set_partitions, topic, values};

fn read<'g>(graph: &Graph<'g>, topic: &str) -> DStream<'g, (String, u64)> {
    let source = KafkaSource::subscribe(brokers(), [topic]).discovery_interval(milliseconds(100));
    graph.source(topic, source.json().skip_malformed().co_partitioned())
}

fn key_of_length(length: usize) -> String {
    format!("{}é", "k".repeat(length))
}

/// Writes a 1 for each of 20 keys of different lengths.
fn write(topic: &str) {
    let records = (1..=20).map(|length| Outgoing::value("1").key(key_of_length(length)));
    Producer::new(brokers()).unwrap().produce(topic, records).unwrap();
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
    let error = failure(shuffled.and_then(StreamingContext::start).unwrap());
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
    let error = failure(opened.and_then(StreamingContext::start).unwrap());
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

#[test]
fn a_key_after_co_partitioned_or_gather_is_answered_by_its_owner_and_the_other_process_names_that_one() {
    let (app, input, output) = (TwoTasks::new(), topic(4), topic(1));
    let pipeline = move |graph: &Graph<'_>| {
        let (ones, add) = (read(graph, input), |total, one| total + one);
        ones.clone().fold_state("by-topic", 0, add).sink("first", KafkaSink::to(brokers(), output));
        ones.clone().gather("all").fold_state("gathered", 0, add).sink("second", KafkaSink::to(brokers(), output));
        ones.per_task().fold_state("own", 0, add).sink("third", KafkaSink::to(brokers(), output));
    };
    write(input);
    let all = [0..1, 1..2].map(|tasks| app.open_only(tasks, pipeline).and_then(StreamingContext::start).unwrap());
    values(output, 60);
    let knows_owners = |one: &Running| one.status().tasks.iter().all(|task| task.owner.is_some());
    wait_until(LIMIT, "the heartbeats", || Ok(all.iter().all(knows_owners).then_some(()))).unwrap();
    for operator in ["by-topic", "gathered"] {
        let states = all.each_ref().map(|process| process.state::<String, u64>(operator).unwrap());
        for length in 1..=30 {
            let key = key_of_length(length);
            let owner = usize::from(states[0].owner_of(&key).unwrap().is_some());
            assert_eq!(states[owner].get(key.as_str()).unwrap(), (length <= 20).then_some(1), "{operator} {key}");
            let error = states[1 - owner].get(&key).unwrap_err().to_string();
            assert!(error.contains(&format!("runs at host-{owner}:80")), "{error}");
        }
    }
    let error = all[0].state::<String, u64>("own").unwrap_err().to_string();
    assert!(error.contains("running.tasks()"), "{error}");
    all.iter().for_each(|process| process.stop().unwrap());
}
