//! The rules as a table: what was changed, what the start found, and the expected outcome.

use super::*;

fn program() -> Program {
    let counts =
        Operator { kind: "counts", version: 1, state: "u64", migrates: None, is_window: false, every_batch: false };
    Program {
        sources: vec![("lines", "files"), ("pushed", "channel")],
        operators: [("totals", counts)].into(),
        sinks: [("copy", None), ("out", Some("totals"))].into(),
        interval_ms: 1000,
        partitions: 2,
        ..Program::default()
    }
}

/// The situation after a graceful stop.
fn settled() -> Found {
    Found { before: program(), ..Found::default() }
}

/// The situation after a crash: sinks have committed batches after the checkpoint.
fn crashed() -> Found {
    Found { has_committed: true, ..settled() }
}

fn outcome(found: &Found, change: impl FnOnce(&mut Program)) -> Expected {
    let mut now = found.before.clone();
    change(&mut now);
    expected(found, &now)
}

fn anew<const N: usize>(names: [Name; N]) -> Expected {
    Expected::GoesOn(names.into())
}

fn refused<const N: usize>(reasons: [Refusal; N]) -> Expected {
    Expected::Refused(reasons.into())
}

fn rename_source(program: &mut Program) {
    program.sources[0].0 = "words";
}

fn more_sinks(program: &mut Program) {
    program.sinks.insert("more", None);
}

fn fewer_sinks(program: &mut Program) {
    program.sinks.remove("copy");
}

fn without_lines(program: &mut Program) {
    program.sources.remove(0);
}

fn says_words(program: &mut Program) {
    program.renamed.insert("lines", "words");
}

fn window(program: &mut Program) {
    let window = Operator { kind: "window", is_window: true, ..program.operators["totals"].clone() };
    program.operators.insert("recent", window);
}

#[test]
fn after_a_graceful_stop_everything_may_change_and_what_is_new_begins_anew() {
    let found = settled();
    assert_eq!(outcome(&found, |_| ()), anew([]));
    assert_eq!(outcome(&found, |now| now.sources.reverse()), anew([]));
    assert_eq!(outcome(&found, more_sinks), anew([]));
    assert_eq!(outcome(&found, fewer_sinks), anew([]));
    assert_eq!(outcome(&found, |now| now.interval_ms = 700), anew([]));
    assert_eq!(outcome(&found, window), anew(["recent"]));
    assert_eq!(outcome(&found, |now| now.sources.push(("more", "kafka"))), anew(["more"]));
}

#[test]
fn a_source_that_is_gone_keeps_its_place_unless_it_is_removed() {
    let found = settled();
    assert_eq!(outcome(&found, without_lines), anew([]));
    let left_out = Found { left_out: ["lines"].into(), ..settled() };
    let back = |now: &mut Program| now.sources = program().sources;
    let mut without = left_out.clone();
    without.before.sources.remove(0);
    assert_eq!(outcome(&without, back), anew([]));
    without.left_out.clear();
    assert_eq!(outcome(&without, back), anew(["lines"]));
}

#[test]
fn a_new_name_has_to_be_said() {
    for found in [settled(), crashed()] {
        assert!(outcome(&found, rename_source).refuses_with("is new: it would be read from its beginning"));
        let said = |now: &mut Program| {
            rename_source(now);
            now.renamed.insert("lines", "words");
        };
        assert_eq!(outcome(&found, said), anew([]));
    }
    let rename_operator = |now: &mut Program| {
        let totals = now.operators.remove("totals").expect("it is there");
        now.operators.insert("sums", totals);
        now.sinks.insert("out", Some("sums"));
    };
    assert_eq!(outcome(&settled(), rename_operator), refused([Refusal::State]));
    let said = |now: &mut Program| {
        rename_operator(now);
        now.renamed.insert("totals", "sums");
    };
    assert_eq!(outcome(&settled(), said), anew([]));
    assert!(outcome(&settled(), says_words).refuses_with(Refusal::OldName.text()));
    assert_eq!(outcome(&Found { untouched: true, ..settled() }, rename_source), anew(["words", "pushed"]));
    // The new source may or may not be the one that was already missing before.
    let mut found = Found { left_out: ["lines"].into(), ..settled() };
    found.before.sources.remove(0);
    assert_eq!(outcome(&found, |now| now.sources.push(("words", "files"))), refused([Refusal::WhichSource]));
}

#[test]
fn nothing_is_lost_unless_it_is_named() {
    let without_pushed = |now: &mut Program| {
        now.sources.remove(1);
    };
    let removed = |now: &mut Program| {
        without_pushed(now);
        now.removed.insert("pushed");
    };
    let waiting = Found { waiting: ["pushed"].into(), ..settled() };
    let planned = Found { planned: ["pushed"].into(), ..settled() };
    assert_eq!(outcome(&waiting, without_pushed), refused([Refusal::Waiting]));
    assert_eq!(outcome(&planned, without_pushed), refused([Refusal::Planned]));
    assert_eq!(outcome(&waiting, removed), anew([]));
    assert_eq!(outcome(&planned, removed), anew([]));
    let without_totals = |now: &mut Program| {
        now.operators.clear();
        now.sinks.remove("out");
    };
    assert_eq!(outcome(&settled(), without_totals), refused([Refusal::State]));
}

#[test]
fn another_graph_continues_after_a_crash_unless_a_sink_is_gone_without_a_word() {
    assert_eq!(outcome(&crashed(), more_sinks), anew([]));
    assert_eq!(outcome(&crashed(), |now| now.sources.reverse()), anew([]));
    assert_eq!(outcome(&crashed(), |now| now.interval_ms = 500), anew([]));
    assert_eq!(outcome(&crashed(), fewer_sinks), refused([Refusal::Sink]));
}

#[test]
fn types_partitions_and_what_windows_stand_on_do_not_change_by_themselves() {
    let retype = |now: &mut Program, version, migrates| {
        let totals = now.operators.get_mut("totals").expect("it is there");
        (totals.state, totals.version, totals.migrates) = ("i64", version, migrates);
    };
    assert_eq!(outcome(&settled(), |now| retype(now, 1, None)), refused([Refusal::Type]));
    assert_eq!(outcome(&settled(), |now| retype(now, 2, None)), refused([Refusal::Type]));
    assert_eq!(outcome(&settled(), |now| retype(now, 2, Some("u64"))), anew([]));
    assert_eq!(outcome(&settled(), |now| now.partitions = 3), refused([Refusal::Partitions]));
    let mut found = settled();
    window(&mut found.before);
    assert_eq!(outcome(&found, |now| now.interval_ms = 500), refused([Refusal::Interval]));
    let mut found = Found { stretched: true, ..settled() };
    assert_eq!(outcome(&found, |now| now.interval_ms = 500), anew([]));
    found.before.operators.get_mut("totals").expect("it is there").every_batch = true;
    assert_eq!(outcome(&found, |now| now.interval_ms = 500), refused([Refusal::Stretch]));
}
