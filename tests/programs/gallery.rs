//! Runs the services of `examples/gallery` as processes. Their rules are tested in their own folders.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{Outgoing, Producer, read_committed};
use serde_json::{Value, json};

use crate::program::{Program, until};

const WITH_PAGE: [&str; 5] = ["fraud_flags", "fraud_rings", "sensor_anomalies", "trending_hashtags", "live_kmeans"];

fn start(directory: &Path, arguments: &[&str]) -> Program {
    let arguments = [arguments, &["--quiet", "--directory", ".", "--console", "127.0.0.1:0"]].concat();
    // Cargo puts binaries one folder above the examples.
    let mut program = Program::start_in(directory, "../gallery", &arguments, &[]);
    program.await_ready();
    program
}

/// Returns the committed values of a file sink, in order, with their keys.
fn results(sink: &Path) -> Vec<(String, Value)> {
    let entries = std::fs::read_dir(sink).unwrap().map(Result::unwrap);
    let batches = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with("batch-"));
    let mut parts: Vec<PathBuf> = batches.map(|batch| batch.path().join("part-00000")).collect();
    parts.sort();
    let text: String = parts.iter().map(|part| std::fs::read_to_string(part).unwrap()).collect();
    let pairs = text.lines().map(|line| line.split_once('\t').expect("key, tab, value"));
    pairs.map(|(key, value)| (key.to_owned(), serde_json::from_str(value).unwrap())).collect()
}

/// A start fails if its replay computes other results than the killed process committed.
#[test]
fn the_services_find_results_in_generated_input_and_start_again_after_sigkill() {
    for (service, sink) in [
        ("fraud_flags", "flags"),
        ("fraud_rings", "rings"),
        ("shop_sessions", "abandoned-carts"),
        ("sensor_anomalies", "anomalies"),
        ("trending_hashtags", "trends"),
        ("live_kmeans", "zones"),
        ("log_alerts", "alerts"),
        ("model_features", "training-rows"),
        ("leaderboard", "boards"),
    ] {
        let place = tempfile::tempdir().unwrap();
        let program = start(place.path(), &[service]);
        until(sink, || results(&place.path().join(service).join("out").join(sink)).pop());
        if WITH_PAGE.contains(&service) {
            until(&format!("a drawing of {service}"), || rendered_results(&program).contains("<svg").then_some(()));
        }
        program.kill();
        assert_eq!(start(place.path(), &[service]).stop(), Some(0), "{service}");
    }
}

#[test]
fn the_order_book_numbers_its_trades_without_gap_or_repeat_through_sigkill() {
    let place = tempfile::tempdir().unwrap();
    let numbers = || -> Vec<u64> {
        let trades = results(&place.path().join("order_book/out/trades")).into_iter();
        trades.filter(|(symbol, _)| symbol == "ACME").map(|(_, trade)| trade["number"].as_u64().unwrap()).collect()
    };
    for _ in 0..2 {
        let program = start(place.path(), &["order_book"]);
        let before = numbers().len();
        until("another trade", || (numbers().len() > before).then_some(()));
        program.kill();
    }
    let numbers = numbers();
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>());
}

#[test]
fn the_leaderboard_runs_on_kafka_and_answers_over_http_after_sigkill() {
    let (broker, place) = (KafkaBroker::shared(), tempfile::tempdir().unwrap());
    let servers = broker.bootstrap_servers();
    for topic in ["scores", "boards"] {
        broker.create_topic(topic, 1, &[]).unwrap();
    }
    let score = json!({ "game": "darts", "player": "ann", "points": 60 }).to_string();
    for (boards, expected) in [(1, r#"{"points":60}"#), (2, r#"{"points":120}"#)] {
        let program = start(place.path(), &["leaderboard", "--brokers", servers]);
        Producer::new(servers).unwrap().produce("scores", [Outgoing::value(&*score)]).unwrap();
        until("a board", || (read_committed(servers, "boards").unwrap().len() == boards).then_some(()));
        until(expected, || get(&program, "/api/darts/players/ann").contains(expected).then_some(()));
        assert!(get(&program, "/api/darts/players/bob").starts_with("HTTP/1.1 404"));
        program.kill();
    }
}

fn address(program: &Program) -> String {
    program.said().lines().find_map(|line| line.strip_prefix("console: http://")).expect("the address").to_owned()
}

/// Returns what a browser has put into the main part of a service's page.
fn rendered_results(program: &Program) -> String {
    let mut browser = Command::new("timeout");
    // Chromium refuses to run as root with its sandbox.
    browser.args(["120", "chromium-headless-shell", "--no-sandbox", "--virtual-time-budget=900", "--dump-dom"]);
    let output = browser.arg(format!("http://{}/results", address(program))).output().unwrap();
    let page = String::from_utf8_lossy(&output.stdout);
    let main = page.split_once("<main").and_then(|(_, rest)| rest.split_once("</main>"));
    main.unwrap_or_else(|| panic!("{output:?}")).0.to_owned()
}

fn get(program: &Program, path: &str) -> String {
    let (mut connection, mut answer) = (TcpStream::connect(address(program)).unwrap(), String::new());
    write!(connection, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    connection.read_to_string(&mut answer).unwrap();
    answer
}
