//! Applies every fault of the table once, one after the other to the same lineage, and then checks the output. Also
//! applies a few random faults.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{Fault, faults as standard};
use millpond_fault_injection::arena::is_possible;
use millpond_fault_injection::victim::Pipeline;
use millpond_fault_injection::{Arena, faults};

/// Returns a broker with a proxy that may be killed, for one test at a time.
fn broker() -> MutexGuard<'static, KafkaBroker> {
    static BROKER: OnceLock<Mutex<KafkaBroker>> = OnceLock::new();
    let start = || Mutex::new(KafkaBroker::builder().with_proxy().start().expect("a broker"));
    BROKER.get_or_init(start).lock().unwrap_or_else(PoisonError::into_inner)
}

/// Applies all faults that the table lists for this test, in order.
fn inflict(test: &str, pipeline: Pipeline, broker: Option<&KafkaBroker>) {
    let seed = crate::seed();
    let rows = faults::of_test(test);
    assert!(!rows.is_empty(), "the table has no fault for {test}");
    let mut arena = Arena::new(pipeline, broker, seed).unwrap();
    println!("{:?}", arena.setup().recipe);
    let began = std::time::Instant::now();
    let tell = |fault: &str, _: &_| println!("{:7.1?} {fault}", began.elapsed());
    let report = arena.chaos().faults(rows.clone()).seed(seed).progress(tell).run();
    report.assert_clean();
    assert_eq!(report.faults.values().sum::<u64>(), rows.len() as u64);
    assert!(report.results_judged > 0);
}

#[test]
fn each_fault_of_a_process_leaves_receivers_to_files_exactly_once() {
    inflict("each_fault_of_a_process_leaves_receivers_to_files_exactly_once", Pipeline::Receivers, None);
}

#[test]
fn each_fault_of_the_disk_and_the_clock_leaves_receivers_to_files_exactly_once() {
    inflict("each_fault_of_the_disk_and_the_clock_leaves_receivers_to_files_exactly_once", Pipeline::Receivers, None);
}

#[test]
fn each_fault_of_transactions_leaves_a_window_over_kafka_exactly_once() {
    let test = "each_fault_of_transactions_leaves_a_window_over_kafka_exactly_once";
    inflict(test, Pipeline::KafkaWindow, Some(KafkaBroker::shared()));
}

#[test]
fn each_fault_of_the_broker_leaves_a_word_count_exactly_once() {
    inflict("each_fault_of_the_broker_leaves_a_word_count_exactly_once", Pipeline::KafkaCount, Some(&broker()));
}

#[test]
fn each_fault_of_the_network_leaves_a_pipeline_of_a_seed_exactly_once() {
    inflict(
        "each_fault_of_the_network_leaves_a_pipeline_of_a_seed_exactly_once",
        Pipeline::KafkaRandom,
        Some(&broker()),
    );
}

/// Number of lines of the backlog, each with one to eight common words and one of its own.
const BACKLOG: usize = 250_000;

/// The state does not fit into memory, and each process dies before it has worked off the backlog.
#[test]
fn kills_while_a_large_backlog_is_worked_off_with_little_memory() {
    let seed = crate::seed();
    let mut arena = Arena::loaded(Pipeline::KafkaCount, Some(KafkaBroker::shared()), seed, BACKLOG).unwrap();
    arena.setup_mut().memory_bytes = Some(24 << 20);
    let kills = standard::of_processes().into_iter().filter(|fault| fault.name() == "killed-at-random");
    let report = arena.chaos().faults(kills).at_random(8).seed(seed).run();
    report.assert_clean();
    assert!(report.results_judged > BACKLOG as u64, "{} results", report.results_judged);
}

#[test]
fn faults_drawn_by_a_seed_leave_pipelines_of_a_seed_exactly_once() {
    let seed = crate::seed();
    let drawn = |fault: &Fault| is_possible(fault, Pipeline::KafkaRandom);
    for seed in (0..crate::repetitions(2)).map(|number| seed.wrapping_add(number.into())) {
        let mut arena = Arena::new(Pipeline::KafkaRandom, Some(KafkaBroker::shared()), seed).unwrap();
        println!("{:?}", arena.setup().recipe);
        let faults = standard::of_processes().into_iter().filter(drawn);
        arena.chaos().faults(faults).at_random(8).seed(seed).run().assert_clean();
    }
}

#[test]
fn the_faults_have_different_names() {
    let mut names: Vec<String> = faults::table().iter().map(|row| row.fault.name().to_owned()).collect();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), faults::table().len(), "the table contains a duplicate name");
}
