//! Checks that the tests named in the failure matrix exist, and that docs/cases.md names all tests of the hard cases.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_owned()
}

/// Collects the names of all functions marked `#[test]` in a directory tree.
fn tests_in(folder: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            if !path.ends_with("target") {
                tests_in(&path, found);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            for after in text.split("#[test]").skip(1) {
                let name = after.split("fn ").nth(1).and_then(|rest| rest.split('(').next());
                found.extend(name.map(str::to_owned));
            }
            // In `proptest!`, the attribute is followed by a function with arguments, which works too.
        }
    }
}

/// Returns the words in backticks that look like names of tests: lower case, with many underscores.
fn named(text: &str) -> Vec<&str> {
    let is_name = |word: &&str| {
        word.matches('_').count() >= 3 && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_')
    };
    text.split('`').skip(1).step_by(2).filter(is_name).collect()
}

#[test]
fn every_test_that_the_failure_matrix_names_is_there_and_every_hard_case_has_one() {
    let mut found = BTreeSet::new();
    for folder in ["crates", "tests", "fault-injection"] {
        tests_in(&root().join(folder), &mut found);
    }
    let page = |name: &str| fs::read_to_string(root().join("docs").join(name)).unwrap();
    let (matrix, cases) = (page("failure-matrix.md"), page("cases.md"));
    let (in_matrix, in_cases) = (named(&matrix), named(&cases));
    assert!(in_matrix.len() > 100, "the failure matrix names only {} tests", in_matrix.len());
    let missing: Vec<&&str> = in_matrix.iter().chain(&in_cases).filter(|name| !found.contains(**name)).collect();
    assert!(missing.is_empty(), "these tests are named, but do not exist: {missing:#?}");
    for case in 1..=28 {
        let prefix = format!("h{case}_");
        assert!(
            in_cases.iter().any(|name| name.starts_with(&prefix)),
            "docs/cases.md names no test of hard case H{case}"
        );
        let unnamed: Vec<&String> =
            found.iter().filter(|name| name.starts_with(&prefix) && !in_cases.contains(&name.as_str())).collect();
        assert!(unnamed.is_empty(), "docs/cases.md does not name these tests of hard case H{case}: {unnamed:#?}");
    }
}

#[test]
fn every_failpoint_that_there_is_is_killed_at() {
    use millpond_fault_injection::points;
    let lists = [
        points::ENGINE,
        points::RECEIVER,
        points::SINK,
        points::FILE_SINK,
        points::OBJECT_SINK,
        points::TABLE_SINK,
        points::ANSWERS,
        points::KAFKA_SINK,
        points::CLUSTER,
        points::RECOVERY,
    ];
    let swept: BTreeSet<&str> = lists.concat().iter().map(|point| point.name).collect();
    let names = millpond::failpoints::NAMES.iter().map(|(name, _)| *name);
    let there: BTreeSet<&str> = names.filter(|name| !name.starts_with("break-")).collect();
    assert_eq!(swept, there, "left: in the sweeps; right: in the list of all failpoints");
}
