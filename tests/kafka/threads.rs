//! Processes without address space for more threads: no Kafka client is created, and nothing waits for one.

use std::process::Command;
use std::time::Duration;

use millpond::{BatchContext, ErrorKind};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Ended, Process, wait_until};
use millpond_chaos::{Outgoing, Producer};
use millpond_kafka::{KafkaSource, OffsetRange};

const BROKERS: &str = "MILLPOND_TEST_BROKERS_WITHOUT_THREADS";
const TOPIC: &str = "MILLPOND_TEST_TOPIC_WITHOUT_THREADS";
const LIMIT: Duration = Duration::from_secs(30);

/// Returns a limit of this process in bytes, or `None` if it is unlimited.
fn soft_limit(name: &str) -> Option<u64> {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap();
    let line = limits.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    line.split_whitespace().next().unwrap().parse().ok()
}

/// Not a test: a process that reads a range after its address space was limited.
#[test]
#[ignore = "the program of a process that other tests start"]
fn victim() {
    let (Ok(brokers), Ok(topic)) = (std::env::var(BROKERS), std::env::var(TOPIC)) else { return };
    eprintln!("ready");
    let is_limited = || Ok(soft_limit("Max address space").map(drop));
    wait_until(LIMIT, "a limit", is_limited).unwrap();
    let source = KafkaSource::subscribe(&brokers, [&topic]).broker_timeout(LIMIT).utf8();
    match BatchContext::new().source(source.ranges([OffsetRange::new(&topic, 0, 0..1)])).and_then(|rdd| rdd.collect()) {
        Ok(records) => eprintln!("read {records:?}"),
        Err(error) => {
            eprintln!("refused: {error}");
            assert_eq!(error.kind(), ErrorKind::Retry);
        }
    }
    // Exit immediately, because memory usage during a normal exit is not under test.
    std::process::exit(0);
}

#[test]
fn a_client_that_the_machine_has_no_threads_for_is_an_error_that_says_so_and_no_wait_without_end() {
    let broker = KafkaBroker::shared();
    let topic = unique_name("threads");
    broker.create_topic(&topic, 1, &[]).unwrap();
    Producer::new(broker.bootstrap_servers()).unwrap().produce(&topic, [Outgoing::value("first")]).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (mut refused, mut read) = (0, 0);
    let stack = soft_limit("Max stack size").unwrap_or(2 << 20);
    // From less than one thread's stack to enough for a client.
    for stacks in 0..8 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--ignored", "--exact", "threads::victim", "--nocapture"]);
        command.env(BROKERS, broker.bootstrap_servers()).env(TOPIC, &topic);
        let mut process = Process::start(&command, "", &directory.path().join(stacks.to_string())).unwrap();
        process.wait_ready(LIMIT).unwrap();
        process.limit_address_space(stacks * stack + stack / 2).unwrap();
        let ended = process.wait(LIMIT * 2).unwrap();
        let said = process.said();
        println!("{stacks} stacks: {ended:?}: {}", said.lines().last().unwrap_or_default());
        // If an allocation fails, the process aborts.
        let died = matches!(ended, Ended::Otherwise(_));
        assert!(
            died || said.contains(r#"read ["first"]"#) || said.contains("cannot start 6 threads for a Kafka client"),
            "{said}"
        );
        refused += u32::from(said.contains("cannot start 6 threads"));
        read += u32::from(said.contains("read "));
    }
    assert!(refused > 2 && read > 0, "{refused} were refused, {read} succeeded");
}
