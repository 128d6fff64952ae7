//! A drain before other steps around a shuffle, if an operator has results in every batch.

use millpond::prelude::*;

use super::changed_programs::{Application, Calls, KEYS, NO_CALLS, Pairs, Program};
use crate::support::until;

const DRAINING: Calls<'_> = &|builder| builder.draining();

fn every_count(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs
        .shuffle("by-key")
        .update_state_by_key("counts", |clicks, count| Some(count.unwrap_or(0) + clicks.count() as u64))
}

/// Runs a program until `is_complete`, and stops it so that the last results of task 1 wait for task 0.
fn drain(app: &Application, program: Program, is_complete: impl Fn() -> bool) {
    let (first, second) = (app.start(0..1, program, DRAINING), app.start(1..2, program, DRAINING));
    let batches = |process: &Running| process.tasks().values().map(|task| task.progress().batches).sum::<u64>();
    until("the waiting records", is_complete);
    // Each shuffle in a row takes some batches to pass on what the former run has left.
    for process in [&second, &first, &second, &first] {
        let before = batches(process);
        until("further batches", || batches(process) > before + 4);
    }
    first.stop_gracefully().unwrap();
    let before = batches(&second);
    until("batches of the second task alone", || batches(&second) > before + 2);
    second.stop_gracefully().unwrap();
}

#[test]
fn a_filter_can_be_added_between_update_state_by_key_and_a_gather() {
    let old: Program = |pairs| every_count(pairs).gather("all");
    let new: Program = |pairs| every_count(pairs).filter(|(key, _)| key % 2 == 0).gather("all");
    let app = Application::stopped(old);
    app.assert_refuses(new, NO_CALLS, "have changed, but records wait");
    drain(&app, old, || app.output("out").iter().any(|(_, count)| *count == 2));
    let before = app.output("out").len();
    let _process = app.start(0..2, new, NO_CALLS);
    app.write(3);
    let later = || app.output("out").split_off(before);
    until("the even keys", || (0..KEYS).step_by(2).all(|key| later().contains(&(key, 3))));
    assert_eq!(later().into_iter().find(|(key, _)| key % 2 == 1), None, "a record has missed the filter");
}

#[test]
fn a_shuffle_can_be_removed_after_the_drain_that_its_refusal_names() {
    let (old, new): (Program, Program) = (|pairs| pairs.shuffle("spread"), |pairs| pairs);
    let app = Application::stopped(old);
    app.assert_refuses(new, NO_CALLS, "deploy the former program with .draining()");
    drain(&app, old, || app.output("out").len() == app.output("read").len());
    let _process = app.start(0..2, new, NO_CALLS);
    until("all clicks", || app.output("out").len() as u64 == 2 * KEYS);
}

#[test]
fn a_result_over_all_tasks_lacks_no_task_after_a_drain() {
    fn keys(counts: Pairs<'_>) -> Pairs<'_> {
        counts.map(|_| (0, 1)).gather("all").reduce_by_key(|a, b| a + b)
    }
    let old: Program = |pairs| keys(every_count(pairs));
    let new: Program = |pairs| keys(every_count(pairs).filter(|(key, _)| key % 2 == 0));
    let app = Application::new(2);
    let process = app.start(0..2, old, NO_CALLS);
    app.write(1);
    until("all keys", || app.output("out").last() == Some(&(0, KEYS)));
    process.stop_gracefully().unwrap();
    let first = app.output("out").len();
    drain(&app, old, || app.output("out").len() > first + 10);
    let before = app.output("out").len();
    let _process = app.start(0..2, new, NO_CALLS);
    until("new results", || app.output("out").len() > before + 10);
    let out = app.output("out");
    assert!(out[first..before].iter().all(|keys| *keys == (0, KEYS)), "{out:?}");
    assert!(out[before..].iter().all(|keys| *keys == (0, KEYS / 2)), "{:?}", &out[before..]);
}

#[test]
fn what_a_window_puts_out_in_a_drain_still_has_to_arrive() {
    fn recent(pairs: Pairs<'_>) -> Pairs<'_> {
        every_count(pairs).as_events().reduce_by_key_and_window("recent", u64::max, minutes(1), milliseconds(50))
    }
    let (app, old): (_, Program) = (Application::new(2), |pairs| recent(pairs).gather("all"));
    app.counts_to(1, old, NO_CALLS).stop_gracefully().unwrap();
    drain(&app, old, || true);
    app.assert_refuses(|pairs| recent(pairs).filter(|_| true).gather("all"), NO_CALLS, "records wait in it");
}
