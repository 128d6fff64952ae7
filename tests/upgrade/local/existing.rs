//! A file that was there at the first start. The releases have skipped it, unless they had the edition.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use millpond::StateBackend;
use millpond::prelude::*;
use millpond_chaos::wait_until;
use millpond_engine::testing::TestHooks;
use millpond_testkit::ManualClock;
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, has_edition, kill_self};

use crate::stored::committed;

const ZERO_MS: u64 = 1_700_000_000_000;

fn add_file(name: &str, modified_ms: u64) {
    let mut file = File::create("new").expect("a file");
    writeln!(file, "{name}").expect("it is written");
    file.set_modified(SystemTime::UNIX_EPOCH + milliseconds(modified_ms)).expect("a time");
    fs::rename("new", Path::new("in").join(name)).expect("it is moved");
}

/// Adds a file after the first batch of a life, and ends once it is committed. Only a graceful stop writes a checkpoint.
fn program(child: &Child) {
    let life: u64 = child.arguments[0].parse().expect("a number");
    let mut time = BatchTime::from_ms(ZERO_MS) + minutes(30 * life);
    if life == 0 {
        fs::create_dir("in").expect("a folder");
        add_file("existing", ZERO_MS - 10_000);
    }
    let clock = Arc::new(ManualClock::at_ms(time.as_ms()));
    let builder = crate::api::builder("existing").directory("pond").clock(clock.clone()).partitions(1);
    let builder = builder.state_backend(StateBackend::Memory).log_segment_bytes(1 << 20);
    let builder = builder.test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() });
    let context = builder.checkpoint_interval(minutes(6000)).graceful_stop_timeout(LIMIT).open(|graph| {
        graph.needs_every_batch();
        graph.source("in", FileSource::directory("in")).sink("out", FileSink::text("out"));
        Ok(())
    });
    let running = context.expect("it opens").start().expect("it starts");
    let name = format!("life-{life}");
    let mut is_added = false;
    let batch = || {
        clock.advance(seconds(1));
        time = time + seconds(1);
        running.await_committed(time, LIMIT).expect("it commits");
        if !std::mem::replace(&mut is_added, true) {
            add_file(&name, time.as_ms() + 500);
        }
        Ok(committed(Path::new("out")).iter().any(|(_, line)| *line == name).then_some(()))
    };
    wait_until(LIMIT, "the new file", batch).expect("it is read");
    match child.ending {
        Ending::Killed => kill_self(),
        Ending::Stopped => running.stop_gracefully().expect("it stops"),
    }
}

fn resume(fixture: &Fixture) {
    // The second life has only what this build has stored.
    fixture.run(Ending::Stopped, &["1"]);
    fixture.run(Ending::Stopped, &["2"]);
    let mut lines = Vec::from_iter(committed(&fixture.path("out")).into_iter().map(|(_, line)| line));
    lines.sort();
    assert_eq!(lines, ["existing", "life-0", "life-1", "life-2"][usize::from(!has_edition())..]);
}

fn test(ending: Ending) {
    let write = &|fixture: &Fixture| {
        fixture.run(fixture.ending, &["0"]);
        fs::remove_dir_all(fixture.path("pond/live")).expect("every start deletes it");
    };
    Scenario { name: "existing-files", covers: &["FileSource"], program: &program, write, resume: &resume }
        .test(ending);
}

#[test]
fn a_file_that_the_first_start_has_skipped_stays_skipped_after_a_kill() {
    test(Ending::Killed);
}

#[test]
fn a_file_that_the_first_start_has_skipped_stays_skipped_after_a_stop() {
    test(Ending::Stopped);
}
