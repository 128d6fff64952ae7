//! A program whose function draws random numbers is killed. Its state and both its sinks must agree with one attempt of each batch.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use millpond::prelude::*;
use millpond_chaos::Dice;
use millpond_test_support::{repetitions, seed};

/// The directory of a test, the point at which its process dies, how often it passes that before, and the number of records.
const ORDER: &str = "MILLPOND_RESULTS_ORDER";
const LIMIT: Duration = Duration::from_secs(120);
const POINTS: [&str; 9] = [
    "task-done",
    "result-written",
    "result-sealed",
    "before-commit",
    "after-commit",
    "state-applied",
    "manifest-written",
    "manifest-renamed",
    "recovery-state-opened",
];
const RECORDS_PER_LIFE: u64 = 150;

/// A number of the input, with the key and the amount that were drawn for it.
type Draw = (u64, u64, u64);

fn random(below: u64) -> u64 {
    RandomState::new().hash_one(()) % below
}

fn committed<T: serde::de::DeserializeOwned>(directory: &Path) -> Vec<T> {
    let sorted = |directory: &Path| {
        let mut paths =
            Vec::from_iter(fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()));
        paths.sort();
        paths
    };
    let batches = sorted(directory).into_iter().filter(|path| path.to_string_lossy().contains("/batch-"));
    let texts =
        Vec::from_iter(batches.flat_map(|batch| sorted(&batch)).map(|file| fs::read_to_string(file).expect("text")));
    texts.iter().flat_map(|text| text.lines()).map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
#[ignore = "the program of a process that other tests start"]
fn program() {
    let Ok(order) = env::var(ORDER) else { return };
    let (place, point, passes, records): (String, String, u64, usize) = serde_json::from_str(&order).expect("an order");
    let (place, passed) = (Path::new(&place), AtomicU64::new(0));
    let die = move || {
        if passed.fetch_add(1, Ordering::Relaxed) == passes {
            Command::new("kill").args(["-KILL", &std::process::id().to_string()]).status().expect("it is killed");
            thread::sleep(LIMIT);
        }
    };
    fail::cfg_callback(point, die).expect("a failpoint");
    let builder = StreamingContext::builder("draws").directory(place.join("pond")).partitions(4);
    let context = builder.batch_interval(milliseconds(10)).checkpoint_interval(milliseconds(200)).open(|graph| {
        let numbers = graph.source("in", FileSource::directory(place.join("in")).batch_limit_bytes(150).json::<u64>());
        let draws = numbers.map(|number| (number, random(20), random(1000)));
        let totals = draws.clone().map(|(_, key, amount)| (key, amount)).fold_state("totals", 0_u64, |sum, x| sum + x);
        draws.sink("draws", FileSink::json(place.join("draws")));
        totals.sink("totals-out", FileSink::json(place.join("totals")));
        Ok(())
    });
    let (running, began) = (context.expect("it opens").start().expect("it starts"), Instant::now());
    while committed::<Draw>(&place.join("draws")).len() < records {
        assert!(began.elapsed() < LIMIT && !running.await_termination_for(milliseconds(20)).expect("it runs"));
    }
    running.stop_gracefully().expect("it stops");
}

#[test]
fn nc1_random_numbers_agree_in_state_and_two_sinks_through_kills() {
    let (place, mut dice) = (tempfile::tempdir().expect("a temporary directory"), Dice::new(seed()));
    let (place, lives) =
        (place.path(), env::var("MILLPOND_KILLS").map_or(repetitions(18), |kills| kills.parse().expect("a number")));
    fs::create_dir(place.join("in")).expect("a directory");
    let (mut kills, mut records) = (0, 0);
    while kills <= lives {
        let lines = String::from_iter((records..records + RECORDS_PER_LIFE).map(|number| format!("{number}\n")));
        fs::write(place.join("new"), lines).expect("it is written");
        fs::rename(place.join("new"), place.join(format!("in/{records:08}.jsonl"))).expect("it is moved");
        records += RECORDS_PER_LIFE;
        let point = if kills < lives { dice.one_of(&POINTS) } else { "never" };
        let order = serde_json::json!([place, point, dice.below(if point.starts_with("re") { 2 } else { 6 }), records]);
        let mut command = Command::new(env::current_exe().expect("this program"));
        command.args(["--exact", "results::program", "--ignored", "--nocapture"]).env(ORDER, order.to_string());
        let output = command.output().expect("it runs");
        let is_killed = output.status.signal() == Some(9);
        assert!(is_killed || output.status.success(), "{order}: {}", String::from_utf8_lossy(&output.stderr));
        if is_killed || point == "never" {
            kills += 1;
        }
    }
    let mut draws = committed::<Draw>(&place.join("draws"));
    draws.sort_unstable();
    assert!(draws.iter().map(|draw| draw.0).eq(0..records), "each number comes out once");
    let mut expected = BTreeMap::new();
    draws.iter().for_each(|(_, key, amount)| *expected.entry(*key).or_insert(0) += amount);
    assert_eq!(BTreeMap::from_iter(committed::<(u64, u64)>(&place.join("totals"))), expected);
}
