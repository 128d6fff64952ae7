//! A program whose function draws random keys and amounts is killed, in a directory, with a store and in a cluster. Its state, a Kafka
//! topic and a table in Postgres must agree with one attempt of each batch. `MILLPOND_KILLS` sets the number of kills.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{env, fs, thread};

use millpond::Cluster;
use millpond::prelude::*;
use millpond_chaos::broker::unique_name;
use millpond_chaos::{Dice, LIMIT, Outgoing, PostgresServer, Producer, wait_until};

use crate::support::{brokers, topic, values};

/// The environment variable with the arguments of the process.
const ARGUMENTS: &str = "DRAWING_PIPELINE";
/// Where a process dies, and how often it may pass there before.
const POINTS: [(&str, u64); 10] = [
    ("task-done", 40),
    ("result-written", 6),
    ("result-sealed", 6),
    ("output-written", 10),
    ("before-commit", 12),
    ("after-commit", 12),
    ("state-applied", 6),
    ("manifest-written", 3),
    ("manifest-renamed", 3),
    ("recovery-state-opened", 1),
];

fn random(below: u64) -> u64 {
    RandomState::new().hash_one(()) % below
}

/// Not a test: the process that is killed. It stops gracefully at the end of its standard input.
#[test]
#[ignore = "the program of a process that other tests start"]
fn process() {
    let Ok(arguments) = env::var(ARGUMENTS) else { return };
    let ([mode, application, place, brokers, input, output, database], point, passes): ([String; 7], String, u64) =
        serde_json::from_str(&arguments).unwrap();
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(std::io::stderr).init();
    let passed = AtomicU64::new(0);
    let die = move || {
        if passed.fetch_add(1, Ordering::Relaxed) == passes {
            Command::new("kill").args(["-KILL", &std::process::id().to_string()]).status().unwrap();
            thread::sleep(LIMIT);
        }
    };
    fail::cfg_callback(point, die).unwrap();
    let cluster = Cluster::on(&brokers).tasks(2).only(0..2).checkpoints(format!("{place}/checkpoints"));
    let describe = move |graph: &Graph<'_>| {
        let numbers = graph.source("numbers", KafkaSource::subscribe(&brokers, [&input]).utf8());
        let draws = numbers.map(|number| (random(20), (1 + random(1000), number)));
        let lines = draws.clone().map(|(key, (amount, number))| format!("{number} {key} {amount}"));
        lines.sink("draws", KafkaSink::to(&brokers, &output));
        let totals = draws.shuffle("keys").fold_state("totals", 0_u64, |sum, (amount, _)| sum + amount);
        totals.map(|(key, total)| format!("{key} {total}")).sink("table", PostgresSink::to(&database, "totals"));
        Ok(())
    };
    let builder = StreamingContext::builder(&application).directory(format!("{place}/machine"));
    let builder = builder.batch_interval(milliseconds(50)).checkpoint_interval(milliseconds(400));
    let await_input = || std::io::stdin().read_to_end(&mut Vec::new());
    if mode == "cluster" {
        let running = builder.cluster(cluster).open(describe).unwrap().start().unwrap();
        let stopper = running.clone();
        thread::spawn(move || (await_input(), stopper.stop_gracefully()));
        let on_call = running.clone();
        // Three deaths in a row during a first batch park its task.
        thread::spawn(move || {
            loop {
                let parked = (0..).zip(on_call.status().tasks).filter(|(_, task)| task.parked.is_some());
                parked.for_each(|(task, _)| on_call.unpark(task));
                thread::sleep(milliseconds(200));
            }
        });
        return running.await_termination().unwrap();
    }
    let builder =
        if mode == "store" { builder.store(ObjectFiles::at(format!("file://{place}/store"))) } else { builder };
    let running = builder.open(describe).unwrap().start().unwrap();
    let stopper = running.clone();
    thread::spawn(move || (await_input(), stopper.stop_gracefully()));
    running.await_termination().unwrap();
}

fn fields(line: &str) -> Vec<u64> {
    line.split(' ').map(|field| field.parse().unwrap()).collect()
}

fn kill_again_and_again(mode: &str) {
    let kills = env::var("MILLPOND_KILLS").map_or(6, |kills| kills.parse().unwrap());
    let (place, postgres, mut dice) =
        (tempfile::tempdir().unwrap(), PostgresServer::shared(), Dice::new(millpond_test_support::seed()));
    let (database, input, output) = (postgres.create_database().unwrap(), topic(2), topic(1));
    postgres.query(&database, "CREATE TABLE totals (value text)").unwrap();
    let arguments =
        (mode, unique_name("draws"), place.path(), brokers(), input, output, postgres.connection(&database));
    let start = |point: &str, passes: u64| {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["results::process", "--ignored", "--exact", "--nocapture"]);
        command.env(ARGUMENTS, serde_json::json!([arguments, point, passes]).to_string());
        command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap()
    };
    let (mut producer, mut sent) = (Producer::new(brokers()).unwrap(), 0);
    for _ in 0..kills {
        let (point, most) = dice.one_of(&POINTS);
        let mut process = start(point, dice.below(*most));
        let ended = wait_until(LIMIT, point, || {
            producer.produce(input, (sent..sent + 3).map(|number| Outgoing::value(format!("{number}"))))?;
            sent += 3;
            Ok(process.try_wait().unwrap())
        });
        assert_eq!(ended.unwrap().signal(), Some(9), "{point}");
        if mode != "directory" && dice.below(2) == 0 {
            fs::remove_dir_all(place.path().join("machine")).unwrap();
        }
    }
    let mut process = start("never", 0);
    let mut expected = BTreeMap::new();
    values(output, sent)
        .iter()
        .map(|line| fields(line))
        .for_each(|draw| *expected.entry(draw[1]).or_insert(0) += draw[2]);
    let totals = || {
        let mut rows =
            Vec::from_iter(postgres.query(&database, "SELECT value FROM totals").unwrap().lines().map(fields));
        rows.sort();
        assert!(rows.windows(2).all(|pair| pair[0] != pair[1]), "no total comes twice");
        BTreeMap::from_iter(rows.iter().map(|row| (row[0], row[1])))
    };
    let is_done = || Ok((totals().values().sum::<u64>() >= expected.values().sum()).then_some(()));
    wait_until(LIMIT, "the totals", is_done).unwrap();
    // Closes the standard input first.
    assert!(process.wait().unwrap().success());
    assert_eq!(totals(), expected);
    let mut numbers = Vec::from_iter(values(output, sent).iter().map(|line| fields(line)[0]));
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..sent as u64), "each number comes out once");
}

#[test]
fn random_numbers_agree_through_kills_in_a_directory() {
    kill_again_and_again("directory");
}

#[test]
fn random_numbers_agree_through_kills_with_a_store() {
    kill_again_and_again("store");
}

#[test]
fn random_numbers_agree_through_kills_in_a_cluster() {
    kill_again_and_again("cluster");
}
