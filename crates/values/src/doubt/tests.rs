//! Tests of the gate and the table.

use super::*;
use crate::error::ErrorKind;

fn edition(number: u32, allowed: &[(Doubt, &str)]) -> Edition {
    let allowed = allowed.iter().map(|(doubt, place)| (*doubt, (*place).into())).collect();
    Edition { number, allowed }
}

#[test]
fn a_refusal_fails_the_work_that_has_swallowed_it() {
    let doubts = Doubts::new(edition(2, &[])).at("time");
    let error = doubts.run(|| Ok(Doubt::TIME_UNIT.raise("seconds").is_ok())).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().ends_with(r#"call allow(Doubt::TIME_UNIT, "time") on the builder"#), "{error}");
    assert!(Doubt::TIME_UNIT.raise("seconds").is_ok(), "the thread has left the context");
}

#[test]
fn an_allowance_covers_one_doubt_at_one_place_with_its_parts() {
    let doubts = Doubts::new(edition(2, &[(Doubt::TIME_UNIT, "out"), (Doubt::TIME_UNIT, "in:a")]));
    let prevented = ["out", "out:a", "outer", "in", "in:a", "in:b"].map(|at| doubts.at(at).prevents(Doubt::TIME_UNIT));
    assert_eq!(prevented, [false, false, true, true, false, true]);
    assert!(doubts.at("out").prevents(Doubt::LATE_RECORDS));
}

#[test]
fn a_default_follows_the_plan_and_a_refusal_also_needs_the_program_and_an_open_batch() {
    for (program, plan, is_committed, expected) in [
        (2, 2, false, [true, true]),
        (2, 2, true, [true, false]),
        (1, 2, false, [true, false]),
        (2, 1, false, [false, false]),
    ] {
        let doubts = Doubts::new(edition(program, &[])).of_batch(edition(plan, &[]), is_committed);
        assert_eq!([Doubt::UNESCAPED_TEXT, Doubt::TIME_UNIT].map(|doubt| doubts.prevents(doubt)), expected);
    }
}

#[test]
fn discarded_work_does_not_count_and_a_process_counts_for_its_tasks() {
    let process = Doubts::default();
    let tasks = [process.of_task(), process.of_task()];
    for task in &tasks {
        assert_eq!(task.watch(|| Doubt::TIME_UNIT.raise("lost")).1.len(), 1);
        // As a source does for its own thread.
        let kept = task.run(|| Doubt::TIME_UNIT.raise("first").map(|()| Doubts::here())).unwrap();
        kept.note(Doubt::TIME_UNIT, 2, "later");
    }
    let [task, all] = [&tasks[0], &process].map(|doubts| doubts.raised().remove(0));
    assert_eq!((task.count, all.count, &*all.detail), (3, 6, "first"));
}

#[test]
fn parts_beyond_the_limit_count_for_their_place() {
    let doubts = Doubts::default().at("out");
    (0..1500).for_each(|column| doubts.part(&column.to_string()).note(Doubt::TIME_UNIT, 1, ""));
    let raised = doubts.raised();
    assert_eq!((raised.len(), &*raised[1000].place, raised[1000].count), (1001, "out", 500));
}

#[test]
fn an_edition_of_a_later_release_is_not_decoded() {
    for bytes in [&b"\x03"[..], b"\x02\xffunknown\xffout", b"\x02\xffunescaped_text", b"\xff"] {
        assert_eq!(Edition::decode(bytes), None, "{bytes:?}");
    }
}
