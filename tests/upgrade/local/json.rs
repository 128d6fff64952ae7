//! Replays of batches that a release has computed with another JSON parser and encoder.
//!
//! Each application copies one entry per batch, and only its first entry is unusual. The killed process has committed three
//! batches and planned a fourth, without a checkpoint.

use std::collections::HashMap;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use millpond::sink::FileSink;
use millpond::source::{OwnedRecord, ReceiverSource};
use millpond::{BatchTime, Result, StateBackend, seconds};
use millpond_chaos::wait_until;
use millpond_engine::testing::TestHooks;
use millpond_testkit::ManualClock;
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario, block_at, kill_self};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::connectors::Handover;
use crate::stored::committed;

/// The names of the applications, with the fields of their first entries.
const APPLICATIONS: [(&str, &str); 4] = [
    ("plain", r#""note":19.99"#),
    // Today's parser would call the second number malformed.
    ("doubles", r#""note":[9.726027397260275,89490200001234567891]"#),
    ("own-parser", r#""note":"[9.726027397260275]""#),
    ("maps", r#""tags":{"a":1,"b":2,"c":3,"d":4,"e":5,"f":6,"g":7,"h":8}"#),
];

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Entry {
    number: u64,
    note: Value,
    tags: HashMap<String, u8>,
}

/// Runs a step of an application. `now` is the number of its newest planned batch.
fn step(name: &str, step: &str, now: u64) -> Result<()> {
    let batch = |number| BatchTime::from_ms(1_700_000_000_000) + seconds(number);
    let (clock, (handover, handles)) = (Arc::new(ManualClock::at_ms(batch(now).as_ms())), mpsc::channel());
    let (is_interrupted, is_changed) = (step == "interrupted", step == "changed");
    let copy = move |mut entry: Entry| {
        if is_interrupted && entry.number == 2 {
            thread::sleep(LIMIT);
        }
        entry.note = entry.note.as_str().and_then(|json| serde_json::from_str(json).ok()).unwrap_or(entry.note);
        entry.number += u64::from(is_changed);
        entry
    };
    let context = crate::api::builder(name)
        .directory(format!("{name}.pond"))
        .state_backend(StateBackend::Memory)
        .clock(clock.clone())
        .log_segment_bytes(1 << 20)
        .checkpoint_interval(seconds(if is_interrupted { 1 } else { 1000 }))
        .test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() })
        .open(|graph| {
            let entries = graph.source("in", ReceiverSource::raw(Handover(handover)).json::<Entry>());
            entries.map(copy).sink("out", FileSink::json(name));
            Ok(())
        });
    let running = context?.start()?;
    if is_changed {
        return running.stop_gracefully();
    }
    let receiver = handles.recv_timeout(LIMIT).expect("the receiver starts");
    let plan = |number: u64, fields: &str| {
        let value = Some(format!(r#"{{"number":{number},{fields}}}"#).into());
        receiver.store_batch_with_position(&[OwnedRecord { value, ..OwnedRecord::default() }], &[1])?;
        clock.advance(seconds(1));
        Result::<_>::Ok(batch(number))
    };
    match step {
        "begin" => {
            let (plain, own) = (APPLICATIONS[0].1, HashMap::from(APPLICATIONS)[name]);
            for (number, fields) in (1..).zip([own, plain, plain]) {
                running.await_committed(plan(number, fields)?, LIMIT)?;
            }
            let commit = block_at("before-commit");
            plan(4, plain)?;
            commit.recv_timeout(LIMIT).expect("a commit begins");
        }
        "interrupted" => {
            let is_saved = || Ok((running.progress().snapshot == batch(1)).then_some(()));
            wait_until(LIMIT, "a checkpoint in the replay", is_saved).expect("it is written");
        }
        _ => running.await_committed(plan(now + 1, r#""note":9.726027397260275"#)?, LIMIT)?,
    }
    kill_self()
}

fn program(child: &Child) {
    let [name, what, now] = &child.arguments[..] else { panic!("three arguments") };
    step(name, what, now.parse().expect("a number")).expect("it is killed, or it stops");
}

/// Later releases have today's parser and encoder, so their replays have nothing unusual.
fn applications(fixture: &Fixture) -> impl Iterator<Item = &str> {
    APPLICATIONS.into_iter().map(|(name, _)| name).filter(|name| *name == "plain" || fixture.commit == "fdf0251")
}

fn test(resume: impl Fn(&Fixture)) {
    let scenario = Scenario {
        name: "json",
        covers: &[],
        program: &program,
        write: &|fixture| applications(fixture).for_each(|name| fixture.run(Ending::Killed, &[name, "begin", "0"])),
        resume: &resume,
    };
    scenario.test(Ending::Killed);
}

/// Runs an application twice for one more batch.
fn assert_continues(fixture: &Fixture, name: &str) {
    let before = committed(&fixture.path(name));
    fixture.run(Ending::Killed, &[name, "next", "4"]);
    fixture.run(Ending::Killed, &[name, "next", "5"]);

    let after = committed(&fixture.path(name));
    assert_eq!(after[..3], before);
    let added = [(4, 19.99), (5, 9.726_027_397_260_275), (6, 9.726_027_397_260_275)];
    let added = added.map(|(number, note)| format!(r#"{{"number":{number},"note":{note},"tags":{{}}}}"#));
    assert_eq!(after[3..].iter().map(|(_, line)| &**line).collect::<Vec<_>>(), added);
}

#[test]
fn committed_output_stays_and_a_changed_function_continues_after_it() {
    test(|fixture| {
        for name in applications(fixture) {
            assert_continues(fixture, name);
            let before = committed(&fixture.path(name));
            fixture.run(Ending::Stopped, &[name, "changed", "6"]);
            assert_eq!(committed(&fixture.path(name)), before);
        }
    });
}

#[test]
fn a_replay_continues_from_a_checkpoint_in_its_middle() {
    test(|fixture| {
        for name in applications(fixture) {
            fixture.run(Ending::Killed, &[name, "interrupted", "4"]);
            assert_continues(fixture, name);
        }
    });
}
