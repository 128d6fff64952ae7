//! Checks the queries of the example program `nexmark` against a model, and against what Flink's SQL gave for the same events.

#[path = "../../crates/millpond/examples/nexmark/auctions.rs"]
mod auctions;
#[path = "../../crates/millpond/examples/nexmark/events.rs"]
mod events;
mod model;
#[path = "../../crates/millpond/examples/nexmark/queries.rs"]
mod queries;
#[path = "../../crates/millpond/examples/nexmark/run.rs"]
mod run;

use std::path::Path;
use std::process::Command;

use model::Site;
use run::{Input, run};

/// Runs all queries, and compares complete results with the model's. Writes them to files, as the program does.
fn check(input: Input, output: &Path) {
    let arrivals: Vec<u64> = events::arrivals(input.events, input.disorder).collect();
    let batches: Vec<&[u64]> = arrivals.chunks(input.batch as usize).collect();
    let site = Site::new(input.events);
    for query in 0..=13 {
        let (found, expected) = (run(Some(query), input).expect("the query runs"), site.answer(query, &batches));
        let first = found.iter().zip(&expected).find(|(found, expected)| found != expected);
        assert!(
            found == expected,
            "query {query}: {} results instead of {}. The first difference: {first:?}",
            found.len(),
            expected.len()
        );
        assert!(!expected.is_empty(), "query {query} has no result, so it shows nothing");
        let text: String = found.iter().flat_map(|line| [line, "\n"]).collect();
        std::fs::write(output.join(format!("q{query}.json")), text).expect("it can be written");
    }
}

#[test]
fn all_queries_give_what_the_model_gives() {
    let output = tempfile::tempdir().expect("a temporary directory");
    check(Input { events: 100_000, disorder: 700, batch: 3_000 }, output.path());
}

#[test]
#[ignore = "for a release build: benches/README.md has the command"]
fn a_million_events_give_what_the_model_and_flink_give() {
    let output = tempfile::tempdir().expect("a temporary directory");
    check(Input { events: 1_000_000, disorder: 1, batch: 10_000 }, output.path());
    let hashes = Path::new(env!("CARGO_MANIFEST_DIR")).join("../nexmark/flink.sha256");
    let mut sha256sum = Command::new("sha256sum");
    let checked = sha256sum.args(["--check", "--strict"]).arg(hashes).current_dir(output.path()).output();
    let checked = checked.expect("sha256sum can be started");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stdout));
}
