//! Several processes that share the tasks of an application over a real Kafka.

use std::time::Duration;

use millpond::prelude::{Graph, KafkaSink, KafkaSource};
use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{LIMIT, Outgoing, Producer, wait_until};
use millpond_fault_injection::Dice;
use millpond_fault_injection::processes::{Event, Processes};
use rdkafka::consumer::{BaseConsumer, Consumer};

use crate::support::{TwoTasks, brokers, failure, topic, values};

#[test]
fn cl8_shuffled_records_stay_until_no_checkpoint_needs_them() {
    let mut processes = Processes::start(KafkaBroker::shared(), 1, 2, (0, 0), 1).expect("it starts");
    processes.settle().expect("the tasks run");
    processes.calm(Duration::from_secs(10)).expect("it works");
    let report = processes.finish().expect("every result once");
    assert!(report.left < report.results, "{report}");
}

/// `make chaos ONLY=cluster` does the same with more faults and for longer.
#[test]
fn processes_that_are_killed_paused_and_replaced_lose_and_double_nothing() {
    let seed = Dice::seed_of_now();
    println!("MILLPOND_SEED={seed}");
    let mut processes = Processes::start(KafkaBroker::shared(), 4, 4, (1, 0), seed).expect("they start");
    while processes.kills() < 10 {
        processes.trouble(1).expect("nothing but what was done to them");
    }
    let report = processes.finish().expect("every result once");
    println!("{report}");
    assert!(report.results > 1_000, "{report}");
}

#[test]
fn cl14_an_old_program_refuses_a_task_that_has_state_of_a_new_operator() {
    let mut processes = Processes::start(KafkaBroker::shared(), 2, 2, (0, 0), 1).expect("they start");
    processes.settle().expect("the tasks run");
    processes.happen(Event::Changed, 0).expect("it stops gracefully");
    processes.settle().expect("the new program gets a task");
    processes.calm(Duration::from_secs(2)).expect("both work");
    processes.happen(Event::Removed, 0).expect("it stops gracefully");
    // The old process is replaced with a new one when it has parked the task.
    let report = processes.finish().expect("every result once");
    assert_eq!(report.refusals, 1, "{report}");
}

#[test]
fn a_second_process_in_the_same_directory_is_refused_and_disturbs_nothing() {
    let mut processes = Processes::start(KafkaBroker::shared(), 1, 2, (0, 0), 1).expect("it starts");
    processes.happen(Event::SecondInstance, 0).expect("the directory is in use");
    processes.finish().expect("every result once");
}

#[test]
fn cl13_a_task_that_kills_its_owners_is_parked_until_the_program_is_corrected() {
    let mut processes = Processes::start(KafkaBroker::shared(), 1, 2, (0, 0), 1).expect("it starts");
    let (status, aborted) = processes.poison().expect("a task is parked");
    let parked: Vec<&String> = status.tasks.iter().flat_map(|task| &task.parked).collect();
    assert!(parked.len() == 1 && parked[0].contains("`lines` in-") && parked[0].contains("at offsets"), "{status}");
    assert!(aborted >= 3, "{aborted}");
    processes.finish().expect("every result once");
}

#[test]
fn cl13_a_task_whose_output_a_sink_refuses_is_parked_and_the_other_one_continues() {
    let (app, input, output) = (TwoTasks::new(), topic(2), topic(1));
    let write = |partition, length: &str| {
        Producer::new(brokers()).unwrap().produce(input, [Outgoing::value(length).partition(partition)]).unwrap();
    };
    let pipeline = move |graph: &Graph<'_>| {
        let lengths = graph.source("lengths", KafkaSource::subscribe(brokers(), [input]).json::<usize>());
        lengths.map(|length| "x".repeat(length)).sink("out", KafkaSink::to(brokers(), output));
    };
    write(1, "2000000");
    for _ in 0..3 {
        let error = failure(app.open_only(1..2, pipeline).unwrap().start().unwrap());
        assert!(error.contains("is too large"), "{error}");
    }
    let running = app.open(pipeline).unwrap().start().unwrap();
    let parked = running.status().tasks[1].parked.clone().expect("it is parked");
    assert!(parked.contains(&format!("{input}/1 at offsets 0 to 0")), "{parked}");
    write(0, "3");
    assert_eq!(values(output, 1), ["xxx"]);
    running.stop_gracefully().unwrap();
}

#[test]
fn cl9_tasks_get_an_owner_while_a_member_holds_up_the_rebalance() {
    let (app, input, output) = (TwoTasks::new(), topic(2), topic(1));
    let pipeline = move |graph: &Graph<'_>| {
        let lines = graph.source("lines", KafkaSource::subscribe(brokers(), [input]).utf8());
        lines.sink("out", KafkaSink::to(brokers(), output));
    };
    app.start(pipeline).stop().unwrap();
    // It gets both tasks, and then only sends heartbeats.
    let stuck: BaseConsumer = rdkafka::ClientConfig::new()
        .set("bootstrap.servers", brokers())
        .set("group.id", format!("{}.millpond-members", app.application))
        .set("partition.assignment.strategy", "cooperative-sticky")
        .create()
        .unwrap();
    stuck.subscribe(&[&format!("{}.millpond-tasks", app.application)]).unwrap();
    let assigned = wait_until(LIMIT, "the assignment", || {
        stuck.poll(Duration::ZERO);
        Ok((stuck.assignment().unwrap().count() == 2).then_some(()))
    });
    assigned.unwrap();
    let running = app.open_on(crate::cluster(), pipeline).unwrap().start().unwrap();
    let lines = [0, 1].map(|partition| Outgoing::value("line").partition(partition));
    Producer::new(brokers()).unwrap().produce(input, lines).unwrap();
    assert_eq!(values(output, 2), ["line"; 2]);
    running.stop().unwrap();
}
