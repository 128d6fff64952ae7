//! Several processes that share the tasks of an application over a real Kafka.

use std::time::Duration;

use millpond_chaos::broker::KafkaBroker;
use millpond_fault_injection::Dice;
use millpond_fault_injection::processes::{Event, Processes};

#[test]
fn cl8_shuffled_records_stay_until_no_checkpoint_needs_them() {
    let mut processes = Processes::start(KafkaBroker::shared(), 1, 2, (0, 0), 1).expect("it starts");
    processes.settle().expect("the tasks run");
    processes.calm(Duration::from_secs(10)).expect("it works");
    let report = processes.finish().expect("every result once");
    assert!(report.left < report.results, "{report}");
}

/// `make chaos-cluster` does the same with more faults and for longer.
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
