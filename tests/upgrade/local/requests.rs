//! The ids of requests with their digests and failures, which are schema 2 of the state `SOURCE.ids`.

use std::fs;
use std::path::Path;

use millpond::prelude::*;
use millpond::source::{Asker, requests};
use millpond::{ErrorKind, StateBackend};
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, kill_self};

/// Answers with a share of `total`.
fn start(directory: &Path, total: u64) -> (Running, Asker<u64, u64>) {
    let (asker, source) = requests(minutes(100 * 365 * 24 * 60));
    let builder = crate::api::builder("requests").directory(directory.join("pond")).partitions(2);
    let builder = builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20);
    let context = builder.checkpoint_interval(minutes(60)).graceful_stop_timeout(LIMIT).open(|graph| {
        let shares = graph.source("in", source).map_values(move |people| total.checked_div(people).expect("nobody"));
        shares.answer("in", &asker);
        Ok(())
    });
    (context.expect("it opens").start().expect("it starts"), asker)
}

/// The first life ends with a checkpoint. After a kill, the ids of the second are only in its results.
fn program(child: &Child) {
    for (life, ending) in [(1, Ending::Stopped), (2, child.ending)] {
        let (running, asker) = start(Path::new("."), 100);
        asker.ask(&format!("good {life}"), 4, LIMIT).wait().expect("an answer");
        asker.ask(&format!("bad {life}"), 0, LIMIT).wait().expect_err("it fails");
        match ending {
            Ending::Killed => kill_self(),
            Ending::Stopped => running.stop_gracefully().expect("it stops"),
        }
    }
}

fn resume(fixture: &Fixture) {
    let (running, asker) = start(fixture.directory(), 200);
    for life in [1, 2] {
        let ask = |kind, people| asker.ask(&format!("{kind} {life}"), people, LIMIT).wait();
        assert_eq!(ask("good", 4).expect("the first answer"), 25);
        assert_eq!(ask("good", 5).expect_err("another request").kind(), ErrorKind::Configuration);
        let failure = ask("bad", 0).expect_err("the first failure").to_string();
        assert!(failure.contains("has changed nothing") && failure.contains("nobody"), "{failure}");
    }
    assert_eq!(asker.ask("new", 4, LIMIT).wait().expect("an answer"), 50);
    running.stop_gracefully().expect("it stops");
}

fn test(ending: Ending) {
    let write = &|fixture: &Fixture| {
        fixture.run(fixture.ending, &[]);
        fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
    };
    Scenario { name: "requests", covers: &["answer"], program: &program, write, resume: &resume }.test(ending);
}

#[test]
fn digests_and_failures_continue_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn digests_and_failures_continue_after_a_stop() {
    test(Ending::Stopped);
}
