//! Each rule with an example, and what holds for any status.

use super::*;
use crate::status::{Batch, Busy, Partition, Stage, Start, Wait};

/// An application with batches of 1 s that runs for a minute, and needs `busy_ms` for `counts` and `out`.
fn running(busy_ms: [u64; 2]) -> Status {
    let batch = |n: u64| Batch {
        time_ms: n * 1000,
        end_ms: n * 1000 + 100,
        records: 100,
        computed_ms: busy_ms[0],
        committed_in_ms: busy_ms[1],
        busy: [("lines", 5), ("counts", busy_ms[0]), ("out", busy_ms[1])]
            .map(|(name, ms)| Busy { name: name.into(), busy_ms: ms as f64, records: 100 })
            .into(),
        ..Batch::default()
    };
    let stage = |(name, role): (&str, Role)| Stage { name: name.into(), role, ..Stage::default() };
    Status {
        phase: Phase::Running,
        now_ms: 60_200,
        active_ms: 60_200,
        batch_interval_ms: 1000,
        missed_batches: 1,
        stages: [("lines", Role::Source), ("counts", Role::Operator), ("out", Role::Sink)].map(stage).into(),
        batches: (1..=60).map(batch).collect(),
        ..Status::default()
    }
}

fn sentence(status: &Status) -> String {
    Summary::of(status).verdict.sentence
}

#[test]
fn a_pipeline_that_keeps_up_is_good() {
    let verdict = Summary::of(&running([300, 20])).verdict;
    assert_eq!((verdict.level, &*verdict.sentence), (Level::Good, "Keeping up: a batch takes 30 % of its interval."));
}

#[test]
fn the_slow_operator_or_sink_has_a_name() {
    assert!(sentence(&running([1500, 20])).ends_with("Slowest: `counts` (98 %)."));
    let verdict = Summary::of(&running([20, 1500])).verdict;
    assert_eq!((verdict.level, &*verdict.title), (Level::Bad, "out is slow"));
}

#[test]
fn a_wait_longer_than_a_batch_comes_first() {
    let wait = |since_ms| Wait { stage: "out".into(), what: "broker a:9092".into(), since_ms };
    let slow = Status { waits: vec![wait(50_200)], ..running([1500, 20]) };
    assert_eq!(sentence(&slow), "`out` is waiting for broker a:9092.");
    let short = Status { waits: vec![wait(60_100)], ..running([300, 20]) };
    assert!(sentence(&short).starts_with("Keeping up"));
}

#[test]
fn two_recoveries_in_five_minutes_are_one_too_many() {
    let start = |at_ms, recovered| Start { at_ms, recovered, why: "`counts` panicked".into(), ..Start::default() };
    let once = Status { starts: vec![start(50_000, true), start(100, false)], ..running([300, 20]) };
    assert!(sentence(&once).starts_with("Keeping up"));
    let twice = Status { starts: vec![start(55_000, true), start(50_000, true)], ..running([300, 20]) };
    assert_eq!(sentence(&twice), "Keeps failing: 2 recoveries in 5 minutes, the last because `counts` panicked");
}

#[test]
fn an_error_of_a_source_matters_while_it_is_current() {
    let problem = |last_ms| Problem { stage: "lines".into(), text: "no topic".into(), last_ms, ..Problem::default() };
    let current = Status { problems: vec![problem(59_000)], ..running([300, 20]) };
    assert_eq!(sentence(&current), "Source `lines` reports an error: no topic");
    let old = Status { problems: vec![problem(1_000)], ..running([300, 20]) };
    assert!(sentence(&old).starts_with("Keeping up"));
}

#[test]
fn a_backlog_is_one_only_while_it_shrinks() {
    let mut status = running([990, 20]);
    for (n, batch) in status.batches.iter_mut().enumerate() {
        batch.records_behind = Some(100_000 - n as u64);
    }
    assert!(sentence(&status).starts_with("Working off a backlog: 99,941 records are waiting"));
    status.batches.iter_mut().for_each(|batch| batch.records_behind = batch.records_behind.map(|n| 200_000 - n));
    assert_eq!(
        sentence(&status),
        "Falling behind: 100,059 records are waiting, and their number grows. Slowest: `counts`."
    );
    // The next batches take that many.
    status.batches.iter_mut().for_each(|batch| batch.records_behind = batch.records_behind.map(|n| n - 99_900));
    assert!(sentence(&status).starts_with("Keeping up, with little room"));
}

#[test]
fn files_that_wait_are_judged_by_their_age() {
    let with_age = |age_ms| {
        let (records_behind, behind_ms) = (Some(0), Some(age_ms));
        let files = Partition { source: "lines".into(), records_behind, behind_ms, ..Partition::default() };
        sentence(&Status { partitions: vec![files], ..running([300, 20]) })
    };
    assert!(with_age(2000).starts_with("Keeping up"));
    assert!(with_age(17_000).starts_with("Behind its input: the oldest that waits in `lines` is 17"));
}

#[test]
fn with_a_tiny_interval_the_age_of_the_results_decides() {
    for active_ms in [60_190, 60_200] {
        let mut status = Status { batch_interval_ms: 1, missed_batches: 0, active_ms, ..running([3, 2]) };
        status.cursors.committed_ms = 60_190;
        assert_eq!(sentence(&status), "Keeping up: results are less than 50 ms old.");
    }
}

#[test]
fn what_stopped_the_application_is_said() {
    let stopped = Status { phase: Phase::Stopped, failure: Some("no disk".into()), ..running([300, 20]) };
    assert_eq!(sentence(&stopped), "Stopped by an error: no disk");
}

#[test]
fn the_step_that_hangs_is_marked_and_not_the_slowest() {
    let stalled = Status { missed_batches: 7, running: Some("counts".into()), ..running([20, 300]) };
    let verdict = Summary::of(&stalled).verdict;
    assert_eq!((verdict.level, verdict.stage.as_deref(), verdict.since_ms), (Level::Bad, Some("counts"), Some(54_200)));
}

#[test]
fn a_long_error_is_cut_and_blames_the_function() {
    let error = format!("output `out`: operator `counts`, batch 1: {}\nStart again", "x".repeat(800));
    let verdict = Summary::of(&Status { failure: Some(error.clone()), ..running([300, 20]) }).verdict;
    assert!(verdict.sentence.chars().count() < 340);
    assert_eq!((verdict.stage.as_deref(), verdict.detail), (Some("counts"), error));
}

#[test]
fn late_records_and_a_silent_source_are_named() {
    let with = |time| sentence(&Status { event_times: vec![time], ..running([300, 20]) });
    let time = EventTime {
        operator: "counts".into(),
        held_back_by: "lines".into(),
        recent_records: 9,
        ..EventTime::default()
    };
    assert!(
        with(EventTime { recently_dropped: 2, standing_ms: Some([0, 9000]), ..time.clone() }).starts_with("Keeping up")
    );
    assert_eq!(
        with(EventTime { recently_dropped: 9, ..time.clone() }),
        "`counts` has dropped 9 of its last 9 records as late."
    );
    assert!(with(EventTime { standing_ms: Some([0, 20_000]), ..time }).ends_with("It waits for `lines`."));
}

#[test]
fn no_status_is_green_while_results_are_overdue_and_each_mark_is_a_stage() {
    let mut state = 1_u64;
    let mut one_of = |values: &[u64]| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        values[(state >> 33) as usize % values.len()]
    };
    let (times, mut green) = ([0, 0, 1, 40, 900, 2500, 20_000, 59_000], 0);
    for _ in 0..20_000 {
        let mut status = running([one_of(&times), one_of(&[0, 0, 20, 1500])]);
        status.batches.truncate(one_of(&[0, 1, 7, 60]) as usize);
        status.batches.iter_mut().for_each(|batch| batch.records_behind = one_of(&[0, 1, 5000]).checked_sub(1));
        status.phase =
            [Phase::Running, Phase::Starting, Phase::Stopping, Phase::Stopped][one_of(&[0, 0, 0, 0, 1, 2, 3]) as usize];
        status.batch_interval_ms = one_of(&[1, 20, 1000, 10_000]);
        // The driver has last looked when the oldest batch that is not committed had been due for so long, if one was.
        let (unseen_ms, due_ms) = (one_of(&times), one_of(&[0, 0, 0, 1, 41, 901, 2501, 20_001]).checked_sub(1));
        status.active_ms = status.now_ms - unseen_ms;
        status.missed_batches = due_ms.map_or(0, |due_ms| due_ms / status.batch_interval_ms + 1);
        status.cursors.committed_ms = status.now_ms - one_of(&times);
        let (records_behind, behind_ms) = (Some(one_of(&[0, 5000])), Some(one_of(&times)));
        status.partitions =
            vec![Partition { source: "lines".into(), records_behind, behind_ms, ..Partition::default() }];
        let wait = Wait { what: "sink `out`".into(), since_ms: status.now_ms - one_of(&times), ..Wait::default() };
        status.waits.extend((one_of(&[0, 0, 0, 1]) == 1).then_some(wait));
        status.running = (one_of(&[0, 1]) == 1).then(|| "counts".into());
        status.lead_ms = one_of(&[0, 0, 0, 9000]).checked_sub(1);

        let Verdict { level, stage, .. } = Summary::of(&status).verdict;
        assert!(stage.is_none_or(|name| status.stages.iter().any(|stage| stage.name == name)));
        if level == Level::Good {
            green += 1;
            let late_ms = due_ms.map_or(0, |due_ms| due_ms + unseen_ms);
            assert!(late_ms < 2000 + 3 * status.batch_interval_ms, "{status:?}");
            assert!(
                behind_ms < Some(5000 + 5 * status.batch_interval_ms) && status.phase == Phase::Running,
                "{status:?}"
            );
        }
    }
    assert!(green > 500, "{green}");
}
