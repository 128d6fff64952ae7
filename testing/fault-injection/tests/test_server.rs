//! Test programs share one broker. Because of this file, `cargo test` also builds the programs of this package, which
//! `make test` starts.

use std::path::Path;
use std::process::{Command, Output};

use millpond_chaos::broker::{KafkaBroker, unique_name};

fn attach(data: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_test_server")).arg("kafka").env("MILLPOND_SHARED_KAFKA", data).output().unwrap()
}

#[test]
fn another_process_uses_the_shared_broker_and_leaves_it_running() {
    let broker = KafkaBroker::shared();
    let address: serde_json::Value = serde_json::from_slice(&attach(&broker.data_directory()).stdout).unwrap();
    assert_eq!(address["brokers"], broker.bootstrap_servers());
    broker.create_topic(&unique_name("afterwards"), 1, &[]).unwrap();
}

#[test]
fn a_directory_without_a_broker_is_refused() {
    let output = attach(&tempfile::tempdir().unwrap().path().join("data"));
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("where no broker has its data"));
}
