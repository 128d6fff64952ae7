//! Partitions and topics that are added while a task is down.

use millpond::Running;
use millpond::kafka::StartingOffsets;
use millpond::prelude::*;
use millpond_chaos::{LIMIT, Outgoing, Producer, wait_until};

use crate::support::{TwoTasks, brokers, set_partitions, topic, values};

fn write(topic: &str, partition: i32, value: &str) {
    Producer::new(brokers()).unwrap().produce(topic, [Outgoing::value(value).partition(partition)]).unwrap();
}

/// Starts to copy a source from its end, and waits until each task has committed its positions.
fn copy(app: &TwoTasks, source: impl Fn() -> KafkaSource + Send + Sync + 'static, output: &'static str) -> Running {
    let running = app.start(move |graph| {
        let source = source().starting_offsets(StartingOffsets::Latest);
        graph.source("lines", source.utf8()).sink("out", KafkaSink::to(brokers(), output));
    });
    let has_committed = || running.tasks().values().all(|task| task.progress().batches > 0);
    wait_until(LIMIT, "a batch of each task", || Ok(has_committed().then_some(()))).unwrap();
    running
}

#[test]
fn a_task_reads_its_first_partition_of_a_known_topic_from_the_beginning_and_a_new_topic_from_the_end() {
    let (app, grows, added, output) = (TwoTasks::new(), topic(1), topic(2), topic(1));
    copy(&app, move || KafkaSource::subscribe(brokers(), [grows]), output).stop_gracefully().unwrap();
    set_partitions(grows, 2);
    write(grows, 1, "while down");
    write(added, 1, "before the subscription");
    let running = copy(&app, move || KafkaSource::subscribe(brokers(), [grows, added]), output);
    write(grows, 1, "live");
    write(added, 1, "live");
    let is_complete = |found: &Vec<String>| found.iter().filter(|value| *value == "live").count() == 2;
    let mut found = wait_until(LIMIT, "the last records", || Ok(Some(values(output, 2)).filter(is_complete))).unwrap();
    running.stop().unwrap();
    found.sort();
    assert_eq!(found, ["live", "live", "while down"]);
}

#[test]
fn a_task_for_which_a_pattern_had_no_partition_reads_its_first_one_from_the_beginning() {
    let (app, grows, output) = (TwoTasks::new(), topic(1), topic(1));
    let source = move || KafkaSource::subscribe_pattern(brokers(), grows);
    copy(&app, source, output).stop_gracefully().unwrap();
    set_partitions(grows, 2);
    write(grows, 1, "while down");
    let running = copy(&app, source, output);
    write(grows, 1, "live");
    let first = values(output, 1).remove(0);
    running.stop().unwrap();
    assert_eq!(first, "while down");
}
