//! Generated input over tiny domains, and what DuckDB computes from it.

use std::collections::BTreeMap;
use std::process::Command;

use chrono::DateTime;
use millpond_chaos::{Dice, python_package};
use serde_json::json;

use super::program::{DELAY_MS, Edit, INPUTS, Item};
use super::queries::Query;

/// The records of each of the `INPUTS`.
pub(super) type Batch = [Vec<Edit>; 4];

fn item(dice: &mut Dice, second: u64) -> Item {
    Item {
        a: *dice.one_of(&[None, Some(-1), Some(0), Some(1), Some(1), Some(2)]),
        b: dice.below(3) as i32,
        c: dice.one_of(&[None, Some(""), Some("x"), Some("x"), Some("xy"), Some("é")]).map(String::from),
        d: dice.one_of(&["null", "1.5", "1.50", "-0.25", "10", "2.00", "0"]).parse().ok(),
        f: *dice.one_of(&[None, Some(0.0), Some(-0.0), Some(0.5), Some(-2.25), Some(1.0)]),
        ts: DateTime::from_timestamp(second as i64, 0).unwrap(),
        list: (0..dice.below(3)).map(|_| dice.below(3) as i64).collect(),
    }
}

/// No event is late, and the last two have the newest time.
pub(super) fn batches(dice: &mut Dice, count: usize) -> Vec<Batch> {
    let (mut now, mut batches) = (100, vec![Batch::default(); count]);
    for batch in &mut batches {
        for (input, edits) in INPUTS.into_iter().zip(batch) {
            let is_table = matches!(input, "t" | "u");
            for _ in 0..*dice.one_of(if is_table { &[0, 1, 3, 5, 9] } else { &[0, 1, 2, 3, 4] }) {
                now += if input == "e" { *dice.one_of(&[0, 0, 1, 1, 4]) } else { 0 };
                let second = if input == "e" { now } else { 102 } - dice.below(3);
                let row = match (dice.below(8), edits.last()) {
                    (0, Some(last)) => last.1.clone(),
                    (1 | 2, _) if is_table => None,
                    _ => Some(item(dice, second)),
                };
                edits.push((dice.below(7) as i64, row));
            }
            if is_table && dice.below(12) == 0 {
                edits.extend((0..7).map(|key| (key, None)));
            }
        }
    }
    batches[count - 1][1].extend([0, 1].map(|key| (key, Some(item(dice, now + 6)))));
    batches
}

/// Returns the rows of each input after these batches.
pub(super) fn snapshot(batches: &[Batch]) -> Batch {
    std::array::from_fn(|at| {
        let edits = batches.iter().flat_map(|batch| batch[at].clone());
        match INPUTS[at] {
            "t" | "u" => BTreeMap::from_iter(edits).into_iter().filter(|edit| edit.1.is_some()).collect(),
            _ => edits.collect(),
        }
    })
}

/// Returns the sorted rows for each query and snapshot.
pub(super) fn duckdb(queries: &[Query], snapshots: &[Batch]) -> Vec<Vec<Vec<String>>> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let queries = Vec::from_iter(queries.iter().map(|query| &query.theirs));
    std::fs::write(&file, json!([INPUTS, DELAY_MS, queries, snapshots]).to_string()).unwrap();
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", python_package("duckdb", "2.0.1").unwrap());
    let output = python.args(["-c", include_str!("answers.py")]).arg(file.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}
