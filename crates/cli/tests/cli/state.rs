//! `state`: keys and values of running, killed and copied applications.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::support::{Pond, command, millpond};

/// Returns the lines of the output in order.
fn lines(arguments: &[&str]) -> Vec<String> {
    let out = millpond(arguments.iter().copied()).succeeded().out;
    let mut lines: Vec<String> = out.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

const COUNTS: [&str; 4] = [
    r#"{"key":"be","value":[2,2]}"#,
    r#"{"key":"not","value":[1,1]}"#,
    r#"{"key":"or","value":[1,1]}"#,
    r#"{"key":"to","value":[2,2]}"#,
];

#[test]
fn the_state_of_a_running_application_is_printed() {
    let pond = Pond::new();
    let mut application = pond.start();
    pond.feed("first.txt", "to be or not to be\n");
    application.wait_for(&pond, "a checkpoint of all words", |found| found["operators"][0]["keys"] == 4);
    // Checkpoints are replaced and deleted meanwhile.
    for _ in 0..20 {
        assert_eq!(lines(&["state", &pond.shown(), "counts"]), COUNTS);
    }
    let listed = millpond(["state", &pond.shown()]).succeeded().out;
    assert!(listed.starts_with("checkpoint of 2"), "{listed}");
    assert!(listed.contains("counts   4 keys   ") && listed.contains("String -> [u64; 2]"), "{listed}");
}

#[test]
fn csv_guards_formulas_unless_it_is_exact() {
    let pond = Pond::new();
    let mut application = pond.start();
    pond.feed("first.txt", "=1+1\n");
    application.wait_for(&pond, "a checkpoint of the word", |found| found["operators"][0]["keys"] == 1);
    assert_eq!(lines(&["state", &pond.shown(), "counts", "--csv"])[0], "'=1+1,\"[1,1]\"");
    assert_eq!(lines(&["state", &pond.shown(), "counts", "--csv", "--exact"])[0], "=1+1,\"[1,1]\"");
}

#[test]
fn a_killed_application_and_its_savepoint_are_read_and_left_as_they_are() {
    let pond = Pond::killed();
    let savepoint = pond.directory().with_file_name("saved").display().to_string();
    millpond(["savepoint", &pond.shown(), &savepoint]).succeeded();
    let before = pond.everything();
    for directory in [&pond.shown(), &savepoint] {
        assert_eq!(lines(&["state", directory, "counts"]), COUNTS);
        assert_eq!(lines(&["state", directory, "counts", "be"]), COUNTS[..1]);
        assert_eq!(lines(&["state", directory, "counts", "be", "--csv"]), ["be,\"[2,2]\"", "key,value"]);
        assert_eq!(lines(&["state", directory, "counts", "--prefix", "n"]), COUNTS[1..2]);
        assert_eq!(lines(&["state", directory, "counts", "--limit", "3"]).len(), 3);
        assert_eq!(
            lines(&["state", directory, "counts", "--csv"]),
            ["be,\"[2,2]\"", "key,value", "not,\"[1,1]\"", "or,\"[1,1]\"", "to,\"[2,2]\""]
        );
    }
    assert!(before == pond.everything(), "the directory is unchanged");
}

#[test]
fn what_is_not_there_is_an_error_that_names_it() {
    let pond = Pond::killed();
    millpond(["state", &pond.shown(), "counts", "question"]).failed(1, &["operator `counts` has no key `question`"]);
    let unknown = millpond(["state", &pond.shown(), "count"]);
    unknown.failed(1, &["there is no operator `count`", "Operators with state: `counts`"]);
    let input = pond.input().display().to_string();
    millpond(["state", &input, "counts"]).failed(1, &["is not the directory of an application"]);
    millpond(["state", &pond.shown(), "--csv"]).failed(2, &["<OPERATOR>"]);
}

#[test]
fn a_reader_that_has_seen_enough_ends_the_output() {
    let pond = Pond::new();
    let text: Vec<String> = (0..20_000).map(|number| format!("word{number}")).collect();
    pond.run("many.txt", &(text.join(" ") + "\n"), 20_000);
    let mut child =
        command(["state", &pond.shown(), "counts"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.starts_with(r#"{"key":"word"#), "{line}");
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}
