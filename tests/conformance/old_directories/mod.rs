//! Directories that an earlier version left after SIGKILL. This version opens them without `accept_changed_program()`,
//! computes the batches that were not committed, and continues.
//!
//! `fixtures/0.1` has a file per stateful operator of that version. The fixtures of later ones are in `tests/upgrade`.
//!
//! `fixtures/0.1/README.md` describes how the fixtures of 0.1 were made, which had other names for some operators.
//!
//! - `program`: the program that is killed and started again, with one operator at a time
//! - `killed`: runs and kills it
//! - `fixture`: directories as text

pub(crate) mod fixture;
mod killed;
pub(crate) mod program;

use std::fs;
use std::path::Path;

use millpond::{BatchTime, Result};

use program::{INPUT, LIMIT, OPERATORS, Program, Results};

fn folder() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns an operator's name in 0.1. `fold_state` is new and reads the state of `update_touched_by_key`.
fn name_in_0_1(operator: &str) -> &str {
    match operator {
        "fold_state" | "update_active_by_key" => "update_touched_by_key",
        "reduce_by_key_and_window" => "reduce_by_key_and_window_without_inverse",
        "reduce_by_key_and_window_incremental" => "reduce_by_key_and_window",
        "reduce_by_key_and_window_incremental_filtered" => "reduce_by_key_and_window_filtered",
        "reduce_by_window" => "reduce_by_window_without_inverse",
        "reduce_by_window_incremental" => "reduce_by_window",
        "update_active_by_key_with" => "update_touched_by_key_with",
        same => same,
    }
}

/// Returns the results of a process that runs without interruption.
fn undisturbed(operator: &str, name: &str, input: &[&str]) -> Result<Results> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = Program::start(directory.path(), operator, name, 0)?;
    program.run(1, input)?;
    program.stop(directory.path())
}

/// Returns the results after this version has continued from a fixture.
fn resumed(fixture: &str, operator: &str, name: &str) -> Result<Results> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixture::unpack(fixture, directory.path());
    let committed = program::committed(directory.path());
    assert_eq!(committed.keys().next_back().map(String::as_str), Some("batch-0000000004000"), "{operator}");
    let program = Program::start(directory.path(), operator, name, 6000)?;
    // The log has the records of batches 5 and 6, and the first one of 7.
    program.running.await_committed(BatchTime::from_ms(6000), LIMIT)?;
    program.run(7, &["f1"])?;
    program.stop(directory.path())
}

/// Returns the results after an upgrade, which withdraws the uncommitted plans 5 and 6. One batch then gets all that is in the log.
fn replanned(operator: &str, name: &str) -> Result<Results> {
    let mut results = undisturbed(operator, name, &[&INPUT[..4], &["a1 b7 d1 e9", "", "f1"]].concat())?;
    // With a timeout, that is the batch of the start. No key times out before it.
    let [fourth, fifth, sixth] = [4, 5, 6].map(|batch| format!("batch-{:013}", batch * 1000));
    if ["timeout", "state_snapshots"].contains(&operator) {
        let moved = results.batches.remove(&fifth).expect("the results of the logged records");
        results.batches.insert(sixth, moved);
    }
    if operator == "state_snapshots" {
        results.batches.insert(fifth, results.batches[&fourth].clone());
    }
    Ok(results)
}

/// Checks that a fixture leads to the `expected` results.
fn check(fixture: &str, operator: &str, name: &str, expected: Result<Results>) -> Result<(), String> {
    let expected = expected.expect("it runs");
    match resumed(fixture, operator, name) {
        Ok(results) if results == expected => Ok(()),
        Ok(results) => Err(format!("{operator}: {results:#?}\nexpected {expected:#?}")),
        Err(error) => Err(format!("{operator}: {error}")),
    }
}

#[test]
fn a_killed_process_of_0_1_is_resumed_for_every_stateful_operator() {
    let resume = |operator: &str| {
        let name = name_in_0_1(operator);
        let path = folder().join(format!("fixtures/0.1/{name}.txt"));
        let fixture = fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        check(&fixture, operator, name, replanned(operator, name))
    };
    let problems: Vec<String> = OPERATORS.iter().filter_map(|operator| resume(operator).err()).collect();
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn a_killed_process_of_this_version_is_resumed() {
    let operator = "map_with_state";
    let expected = undisturbed(operator, operator, &INPUT);
    assert_eq!(check(&killed::left_by_killed_process(operator), operator, operator, expected), Ok(()));
}
