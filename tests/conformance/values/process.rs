//! Runs the pipelines of some places in one process after another. Each process ends with SIGKILL, or with an error.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::env;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use millpond::prelude::*;
use millpond::source::channel;
use millpond_testkit::ManualClock;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::places::{self, EARLY_MS, END_MS, KEYS, LOGS, Migrations, PROBE_MS, WAITING_MS};
use super::tables::{TABLE, Table};
use crate::old_directories::program::committed;
use crate::support::LIMIT;

/// The variable with the [`Plan`] of a process.
const PLAN: &str = "MILLPOND_VALUES_PLAN";

#[derive(Serialize, Deserialize)]
struct Plan {
    directory: PathBuf,
    places: Vec<String>,
    table: Table,
    migrations: Migrations,
    now_ms: u64,
    /// The event times at which each batch gets the table.
    batches: Vec<Vec<u64>>,
}

/// A directory, and the places that its program has.
pub(super) struct Pond {
    directory: TempDir,
    places: Vec<String>,
    now_ms: u64,
}

impl Pond {
    pub(super) fn new(places: &[&str]) -> Self {
        let places = places.iter().map(ToString::to_string).collect();
        Pond { directory: tempfile::tempdir().expect("a temporary directory"), places, now_ms: 0 }
    }

    pub(super) fn with(places: &[&str], table: Table) -> Self {
        let mut pond = Pond::new(places);
        assert_eq!(pond.write(table), Ok(()), "{table:?}");
        pond
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Stores a table in each place.
    pub(super) fn write(&mut self, table: Table) -> Result<(), String> {
        self.run(table, Migrations::None, vec![vec![EARLY_MS, WAITING_MS], vec![]])
    }

    /// Runs a batch that touches no state.
    pub(super) fn idle(&mut self, table: Table, migrations: Migrations) -> Result<(), String> {
        self.run(table, migrations, vec![vec![]])
    }

    /// Checks that each place puts out all values of a table, and no other.
    #[track_caller]
    pub(super) fn assert_has(mut self, table: Table, migrations: Migrations) {
        let before = committed(self.path());
        assert_eq!(self.run(table, migrations, vec![vec![PROBE_MS, END_MS], vec![]]), Ok(()), "{table:?}");
        let batches = committed(self.path()).into_iter().filter(|(batch, _)| !before.contains_key(batch));
        let found: BTreeSet<String> = batches.flat_map(|(_, lines)| lines).collect();
        let of_place = |place| (0..table.values().len()).map(move |number| format!("{place} has value {number}"));
        let expected: BTreeSet<String> = self.places.iter().flat_map(of_place).collect();
        assert!(found == expected, "{table:?}: missing {:#?}, wrong {:#?}", &expected - &found, &found - &expected);
    }

    fn run(&mut self, table: Table, migrations: Migrations, batches: Vec<Vec<u64>>) -> Result<(), String> {
        let (directory, places, now_ms) = (self.path().into(), self.places.clone(), self.now_ms);
        let plan = Plan { directory, places, table, migrations, now_ms, batches };
        let output = Command::new(env::current_exe().expect("this program"))
            .args(["--exact", "values::process::runs_until_it_is_killed", "--ignored", "--nocapture"])
            .env(PLAN, serde_json::to_string(&plan).expect("JSON"))
            .output()
            .expect("it ran");
        if output.status.signal() != Some(9) {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        self.now_ms += 1000 * plan.batches.len() as u64;
        Ok(())
    }
}

/// At the kill, the last batch is in a checkpoint, and the logs have the table for the next one.
#[test]
#[ignore = "run by `Pond`"]
fn runs_until_it_is_killed() -> Result<(), String> {
    let plan: Plan = serde_json::from_str(&env::var(PLAN).expect("a plan")).expect("JSON");
    let table = *TABLE.get_or_init(|| plan.table);
    let clock = Arc::new(ManualClock::at_ms(plan.now_ms));
    let builder = StreamingContext::builder("values").directory(plan.directory.join("pond")).clock(clock.clone());
    let builder = builder.checkpoint_interval(seconds(1)).log_segment_bytes(mebibytes(1)).partitions(2).threads(2);
    let (pushers, mut stores) = (RefCell::new(Vec::new()), Vec::new());
    let context = builder.task_attempts(1).verify_in_background(false).open(|graph| {
        let new_source = |name: &str| {
            let (pusher, times) = channel::<u64>();
            pushers.borrow_mut().push(pusher);
            graph.source(name, times)
        };
        let input = places::Input { table, times: new_source("times"), new_source: &new_source };
        let mut lines = input.times.clone().flat_map(|_| None);
        for place in plan.places.clone() {
            let output = if LOGS.contains(&&*place) {
                let (store, records) = places::log(graph, &place, table, plan.migrations);
                stores.push(store);
                records
            } else {
                places::operator(&place, &input, plan.migrations)
            };
            let values = table.values();
            lines = lines.union(output.map(move |(number, value)| {
                // Equality ignores the trailing zeros of decimals, which only keys may lose.
                let has_zeros = format!("{value:?}").len() == format!("{:?}", values[number]).len();
                match value == values[number] && (has_zeros || KEYS.contains(&&*place)) {
                    true => format!("{place} has value {number}"),
                    false => format!("{place} has {value:?} for value {number}"),
                }
            }));
        }
        lines.sink("out", FileSink::text(plan.directory.join("out")));
        Ok(())
    });
    let running = context.and_then(StreamingContext::start).map_err(|error| format!("not started: {error:#}"))?;
    for (number, times) in (1..).zip(plan.batches) {
        let batch = BatchTime::from_ms(plan.now_ms + 1000 * number);
        for pusher in &*pushers.borrow() {
            times.iter().for_each(|ms| pusher.push_blocking(*ms).expect("it is logged"));
        }
        clock.advance(seconds(1));
        running.await_committed(batch, LIMIT).map_err(|error| format!("batch {number} not committed: {error:#}"))?;
        running.await_checkpoint(batch, LIMIT).expect("a checkpoint");
    }
    stores
        .iter()
        .try_for_each(|store| store(table.values()))
        .map_err(|error| format!("not acknowledged: {error:#}"))?;
    let killed = Command::new("kill").args(["-KILL", &std::process::id().to_string()]).status();
    Err(format!("not killed: {killed:?}"))
}
