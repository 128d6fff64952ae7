//! The state of all operators, on both backends, in full and incremental checkpoints and in savepoints.
//!
//! A fixture has the names of its uses of operators, and what its release computed for them without an interruption.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use millpond::inspect::{inspect, savepoint};
use millpond::sink::FileSink;
use millpond::source::{Pusher, channel};
use millpond::{BatchTime, Builder, Running, StateBackend, seconds};
use millpond_chaos::wait_until;
use millpond_engine::testing::TestHooks;
use millpond_ml::Deploy;
use millpond_testkit::ManualClock;
use millpond_upgrade::{Ending, Fixture, LIMIT, Scenario, block_at, kill_self};

use crate::corrected;
use crate::operators::{self, Record, Text, USES};
use crate::stored::{assert_ended, committed, manifest};

/// The records of the batches 1 to 9. `b2` is out of order, and a word with `=` is a new model.
const INPUT: [&str; 9] = [
    "a3 b5 a8 g9",
    "b12 c15 a17 h18 =second",
    "a22 c25 d28 b26",
    "c31 d36 a27",
    "a44 b2 g41",
    "b57 d51 c55 =third",
    "e64 a66 h68",
    "f200",
    "f201",
];

/// An upgrade after the kill withdraws the plans 5 and 6. Their input and that of batch 7 then make one batch.
const REPLANNED: [&str; 9] = {
    let mut input = INPUT;
    (input[4], input[5], input[6]) = ("", "a44 b2 g41 b57 d51 c55 =third e64 a66 h68", "");
    input
};

/// The lines of each use of an operator with the numbers of their batches, sorted.
type Results = BTreeMap<String, Vec<(u64, String)>>;

/// Where a fixture has its state.
#[derive(Clone, Copy, PartialEq)]
enum Saved {
    Full,
    Incremental,
    Savepoint,
}

struct Program {
    running: Running,
    clock: Arc<ManualClock>,
    pusher: Pusher<Record>,
    deploy: Deploy<Text>,
    output: PathBuf,
    input: [&'static str; 9],
}

impl Program {
    fn start(builder: Builder, directory: &Path, uses: &[String], now_ms: u64) -> Program {
        let (clock, output) = (Arc::new(ManualClock::at_ms(now_ms)), directory.join("out"));
        let (pusher, source) = channel();
        let deploy = Deploy::new("model", "first").expect("a model");
        let context = builder.directory(directory.join("pond")).clock(clock.clone()).open(|graph| {
            let input = graph.source("input", source);
            let mut all = Vec::new();
            for name in uses {
                let prefix = format!("{name} ");
                all.push(operators::apply(name, input.clone(), &deploy)?.map(move |line| prefix.clone() + &line));
            }
            graph.union(all).sink("out", FileSink::text(&output));
            Ok(())
        });
        let running = context.expect("it opens").start().expect("it starts");
        Program { running, clock, pusher, deploy, output, input: INPUT }
    }

    /// Blocks until the input of a batch is in the log.
    fn push(&self, batch: u64) {
        for word in self.input[batch as usize - 1].split_whitespace() {
            let pushed = match word.split_at(1) {
                ("=", model) => self.deploy.replace(model).map(drop),
                (key, value) => self.pusher.push_blocking((key.to_owned(), value.parse().expect("a number"))),
            };
            pushed.expect("it is logged");
        }
    }

    fn commit(&self, batch: u64) {
        self.clock.advance(seconds(1));
        self.running.await_committed(time(batch), LIMIT).expect("the batch commits");
    }

    fn run(&self, batches: RangeInclusive<u64>) {
        for batch in batches {
            self.push(batch);
            self.commit(batch);
        }
    }

    /// Runs the batches from `next` on, and returns everything that was committed.
    fn finish(self, next: u64) -> Results {
        self.run(next..=9);
        let count = (9, format!("accumulator {}", self.running.accumulators()["accumulator"]));
        // The last two records are ahead of the clock, and close all windows once it has reached them.
        (10..=20).for_each(|batch| self.commit(batch));
        self.running.stop().expect("it stops");
        let mut results = Results::new();
        for (batch, line) in committed(&self.output).into_iter().chain([count]) {
            let (name, result) = line.split_once(' ').expect("a name and a result");
            results.entry(name.to_owned()).or_default().push((batch, result.to_owned()));
        }
        with_one_end(results)
    }
}

/// Puts what the last two records have closed into one batch, and leaves out what other operators do meanwhile.
fn with_one_end(mut results: Results) -> Results {
    for (name, lines) in &mut results {
        lines.iter_mut().filter(|_| name.starts_with("event::")).for_each(|line| line.0 = line.0.min(8));
        lines.retain(|line| line.0 <= 9);
        lines.sort();
    }
    results
}

fn time(batch: u64) -> BatchTime {
    BatchTime::from_ms(batch * 1000)
}

/// Returns settings with which only the checkpoint interval causes checkpoints, however slow the machine is.
fn builder(backend: StateBackend) -> Builder {
    let builder = crate::api::builder("operators").state_backend(backend).partitions(2).threads(1);
    builder.graceful_stop_timeout(LIMIT).log_segment_bytes(1 << 20).test_hooks(saving_after(LIMIT))
}

fn saving_after(unsaved: Duration) -> TestHooks {
    TestHooks { unsaved_limit: Some(unsaved), ..TestHooks::default() }
}

fn all_uses() -> Vec<String> {
    USES.iter().map(|names| names[0].to_owned()).collect()
}

/// Returns the results of one process whose batches before `first` are empty.
fn undisturbed(input: [&'static str; 9], first: u64) -> Results {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = Program::start(builder(StateBackend::Memory), directory.path(), &all_uses(), 0);
    let program = Program { input, ..program };
    (1..first).for_each(|batch| program.commit(batch));
    program.finish(first)
}

fn after(batch: u64, mut results: Results) -> Results {
    results.values_mut().for_each(|lines| lines.retain(|line| line.0 > batch));
    results
}

/// Stops after batch 4. Or is killed with batch 3 in a checkpoint, 4 committed, 5 and 6 planned, and 7 logged.
fn run_until(ending: Ending, backend: StateBackend, saved: Saved) {
    let (builder, full) = match (ending, saved) {
        (Ending::Stopped, _) => (builder(backend), 10),
        (_, Saved::Incremental) => (builder(backend).test_hooks(saving_after(Duration::ZERO)), 2),
        _ => (builder(backend), 3),
    };
    let program = Program::start(builder.checkpoint_interval(seconds(full)), Path::new("."), &all_uses(), 0);
    if ending == Ending::Stopped {
        program.run(1..=3);
        program.push(4);
        return program.running.stop_gracefully().expect("it stops");
    }
    for batch in 1..=3 {
        program.run(batch..=batch);
        if batch >= full {
            program.running.await_checkpoint(time(batch), LIMIT).expect("a checkpoint");
        }
    }
    block_at("manifest-written");
    program.run(4..=4);
    let commit = block_at("before-commit");
    for batch in 5..=6 {
        program.push(batch);
        program.clock.advance(seconds(1));
        let is_planned = || program.running.progress().planned >= time(batch);
        wait_until(LIMIT, "a plan", || Ok(is_planned().then_some(()))).expect("it is planned");
    }
    commit.recv_timeout(LIMIT).expect("the commit of batch 5 begins");
    program.push(7);
    kill_self()
}

fn write(fixture: &Fixture, saved: Saved) {
    fixture.run(fixture.ending, &[]);
    // Every start deletes the open database, and RocksDB describes the machine in it.
    let mut unwanted = vec!["pond/live"];
    if saved == Saved::Savepoint {
        savepoint(&fixture.path("pond"), &fixture.path("savepoint")).expect("a savepoint");
        unwanted = vec!["pond", "out"];
    }
    unwanted.iter().for_each(|path| fs::remove_dir_all(fixture.path(path)).expect("it is removed"));
    let expected = serde_json::to_vec(&(all_uses(), undisturbed(INPUT, 1))).expect("JSON");
    fs::write(fixture.path("expected.json"), expected).expect("it is written");
}

/// Replaces the results of a release after its `last` committed batch, where an upgrade has other ones.
fn correct(released: &mut Results, directory: &Path, last: u64, is_replanned: bool) {
    let input = if is_replanned { REPLANNED } else { INPUT };
    let mut today = undisturbed(input, 1);
    let models = corrected::models(directory, &input);
    assert!(released["ml::Regression"].contains(&models[0]), "the checkpoint has the model that the release put out");
    today.insert("ml::Regression".into(), models);
    if is_replanned {
        // What is due in batch 5 waits for the records that were logged by then. So `g` does not time out, and timers see those records.
        let mut replace = |name: &str, gone: &[(u64, &str, u64)], new: &[(&str, u64)]| {
            let (lines, line) =
                (today.get_mut(name).expect("its results"), |key: &str, total: u64| format!("{:?}", (key, total)));
            lines.retain(|other| !gone.iter().any(|(batch, key, total)| *other == (*batch, line(key, *total))));
            lines.extend(new.iter().map(|(key, total)| (6, line(key, *total))));
            lines.sort();
        };
        replace("timeout", &[(5, "g", 9), (6, "g", 41)], &[("g", 50)]);
        replace("timers", &[(5, "a", 77), (5, "b", 43), (5, "g", 9)], &[("a", 187), ("b", 102), ("g", 50)]);
    }
    let mut today = after(last, today);
    // Timers fire after the records of their batch.
    for (name, lines) in released {
        if is_replanned || ["timers", "ml::Regression"].contains(&&**name) {
            lines.retain(|line| line.0 <= last);
            lines.extend(today.remove(name).unwrap_or_default());
        }
    }
}

fn resume(fixture: &Fixture, backend: StateBackend, saved: Saved) {
    let json = fs::read(fixture.path("expected.json")).expect("the results of the release");
    let (uses, expected): (Vec<String>, Results) = serde_json::from_slice(&json).expect("JSON");
    let mut expected = with_one_end(expected);
    let directory = fixture.path(if saved == Saved::Savepoint { "savepoint" } else { "pond" });
    let checkpoint = manifest(&directory);
    assert_eq!((checkpoint.backend(), checkpoint.is_incremental()), (Some(backend), saved == Saved::Incremental));
    let mut last = if fixture.ending == Ending::Killed { 3 } else { 4 };
    assert_eq!(checkpoint.batch, last * 1000);

    let start = |builder, batch| Program::start(builder, fixture.directory(), &uses, time(batch).as_ms());
    let is_replanned = fixture.is_upgrade() && fixture.ending == Ending::Killed && saved != Saved::Savepoint;
    if fixture.is_upgrade() {
        correct(&mut expected, &directory, if is_replanned { 4 } else { last }, is_replanned);
    }
    let program = if saved == Saved::Savepoint {
        expected = after(last, expected);
        start(builder(backend).from_savepoint(directory), last)
    } else {
        let found = inspect(&directory).expect("it can be inspected");
        assert_ended(&found, fixture.ending);
        last = found.planned.as_ms() / 1000;
        let program = start(builder(backend), last);
        if fixture.ending == Ending::Killed {
            program.running.await_committed(time(last), LIMIT).expect("the planned batches commit");
            // The input of the next batch is in the log.
            last += 1;
            program.commit(last);
        }
        program
    };
    let results = program.finish(last + 1);
    let differences = uses.iter().filter(|name| results.get(*name) != Some(&expected[*name]));
    let shown = |name: &String| format!("{name}: {:?}\nexpected {:?}\n", results.get(name), expected[name]);
    let differences: String = differences.map(shown).collect();
    assert!(differences.is_empty(), "{differences}");
}

fn test(name: &str, backend: StateBackend, saved: Saved, ending: Ending) {
    let scenario = Scenario {
        name,
        covers: &USES.concat(),
        program: &|child| run_until(child.ending, backend, saved),
        write: &|fixture| write(fixture, saved),
        resume: &|fixture| resume(fixture, backend, saved),
    };
    scenario.test(ending);
}

#[test]
fn the_results_of_every_operator_depend_on_the_state_in_the_checkpoint() {
    let (with_state, without) = (after(4, undisturbed(INPUT, 1)), after(4, undisturbed(INPUT, 4)));
    let mut same = all_uses();
    same.retain(|name| with_state[name] == without.get(name).cloned().unwrap_or_default());
    assert!(same.is_empty(), "the fixtures would not notice that {same:?} lost their state");
}

#[test]
fn state_in_memory_continues_after_a_kill() {
    test("memory", StateBackend::Memory, Saved::Full, Ending::Killed);
}

#[test]
fn state_in_memory_continues_after_a_stop() {
    test("memory", StateBackend::Memory, Saved::Full, Ending::Stopped);
}

#[test]
fn state_in_memory_continues_from_an_incremental_checkpoint() {
    test("memory-incremental", StateBackend::Memory, Saved::Incremental, Ending::Killed);
}

#[test]
fn state_in_memory_continues_from_a_savepoint() {
    test("memory-savepoint", StateBackend::Memory, Saved::Savepoint, Ending::Killed);
}

#[test]
fn state_in_rocksdb_continues_after_a_kill() {
    test("rocksdb", StateBackend::RocksDb, Saved::Full, Ending::Killed);
}

#[test]
fn state_in_rocksdb_continues_after_a_stop() {
    test("rocksdb", StateBackend::RocksDb, Saved::Full, Ending::Stopped);
}

#[test]
fn state_in_rocksdb_continues_from_an_incremental_checkpoint() {
    test("rocksdb-incremental", StateBackend::RocksDb, Saved::Incremental, Ending::Killed);
}

#[test]
fn state_in_rocksdb_continues_from_a_savepoint() {
    test("rocksdb-savepoint", StateBackend::RocksDb, Saved::Savepoint, Ending::Stopped);
}
