//! The hard cases of event time, tests/CASES.md. Tables are written as in `event_cases`.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millpond::event::{Late, Watermarks, Window};
use millpond::sink::FileSink;
use millpond::source::{FileSource, Queue};
use millpond::{DStream, ErrorKind, StreamingContext, milliseconds, minutes, seconds};
use millpond_testkit::{Collection, TestPond, json};

use super::cases::Marks::{Bounds, Given};
use super::cases::{check, numbers, sums};
use super::scripted::{Parts, ScriptedSource, UNSURVEYED};
use crate::support::warnings::Warnings;
use crate::support::*;

/// An hour in 2024.
const NOON_MS: u64 = 1_714_996_800_000;

#[test]
fn et1_disorder_within_a_batch_makes_nothing_late() {
    let of_ten =
        |steps: &[_]| check("ET1", Bounds(0, 0), steps, |events, _| sums(numbers(events).tumbling(seconds(10))));
    of_ten(&[("a@50s a@10s a@30s", "a=1[10s-20s] a=1[30s-40s]"), ("a@60s", "a=1[50s-60s]")]);
    of_ten(&[("a@50s", ""), ("a@10s a@30s", "!a@10s !a@30s"), ("a@60s", "a=1[50s-60s]")]);
}

#[test]
fn et2_a_record_older_than_the_watermark_counts_while_its_window_is_open() {
    let steps = &[("a@19s", ""), ("a@10s a@9999", "!a@9999"), ("a@20s", "a=2[10s-20s]")];
    check("ET2", Bounds(0, 0), steps, |events, _| sums(numbers(events).tumbling(seconds(10))));
    // The first of its windows has closed, also for a key that had no record then.
    let steps = &[
        ("a@19s", ""),
        ("a@20s", "a=1[5s-20s]"),
        ("a@16s b@16s", ""),
        ("a@30s", "a=3[10s-25s] b=1[10s-25s] a=3[15s-30s] b=1[15s-30s]"),
    ];
    check("ET2", Bounds(0, 0), steps, |events, _| sums(numbers(events).sliding(seconds(15), seconds(5))));
}

/// The beginnings of windows with their counts, by batch.
type Windows = Vec<Vec<(u64, u64)>>;

/// Counts the records of each ten seconds. Returns the windows and the late records of each batch.
fn count_tens(batches: &'static [Parts], crash_every: u64) -> (Windows, Vec<Vec<Late<u64>>>) {
    count_tens_with(Watermarks::ascending().keep_pace(), batches, crash_every)
}

fn count_tens_with(marks: Watermarks, batches: &'static [Parts], crash_every: u64) -> (Windows, Vec<Vec<Late<u64>>>) {
    let bench = Bench::new();
    bench.tick_with_crashes(batches.len() as u64, crash_every, || {
        bench.builder().partitions(3).checkpoint_interval(seconds(4)).open(|graph| {
            let marks = marks.idle_after(seconds(2)).at_most_ahead(Duration::MAX);
            let times = graph.source("times", ScriptedSource(batches)).event_time("time", |at_s| at_s * 1000, marks);
            let counts = times.map(|at_s| ((), at_s)).tumbling(seconds(10));
            let counts = counts.fold("counts", 0_u64, |count, _| count + 1, |a, b| a + b);
            let (counts, late) = counts.split_late::<((), u64)>();
            counts.map(|((_, window), count)| (window.start_ms / 1000, count)).sink("out", bench.collection.sink());
            let late =
                late.map(|Late { record, time_ms, watermark_ms }| Late { record: record.1, time_ms, watermark_ms });
            late.sink("late", bench.collection.sink());
            Ok(())
        })
    });
    let count = batches.len() as u64;
    (bench.outputs("out", count), bench.outputs("late", count))
}

/// Partition `b` falls silent, all do, and `b` returns with old records.
#[test]
fn et7_after_any_crash_watermarks_and_silence_are_those_of_the_checkpoint() {
    const BATCHES: &[Parts] = &[
        &[("a", &[11]), ("b", &[5])],
        &[("a", &[21]), ("b", &[])],
        &[("a", &[22]), ("b", &[])],
        &[("a", &[23]), ("b", &[])],
        &[("a", &[]), ("b", &[])],
        &[("a", &[]), ("b", &[9, 20])],
        &[("a", &[]), ("b", &[])],
        &[("a", &[]), ("b", &[])],
        &[("a", &[]), ("b", &[])],
        &[("a", &[]), ("b", &[])],
        &[("a", &[]), ("b", &[24, 19])],
        &[("a", &[35]), ("b", &[36])],
    ];
    let expected = count_tens(BATCHES, u64::MAX);
    let windows: Vec<(u64, u64)> = expected.0.concat();
    assert_eq!(windows, [(0, 1), (10, 1), (20, 5)]);
    let late: Vec<(u64, u64)> = expected.1.concat().iter().map(|late| (late.record, late.watermark_ms)).collect();
    assert_eq!(late, [(9, 23_000), (19, 25_000)]);
    for crash_every in 1..BATCHES.len() as u64 {
        assert_eq!(count_tens(BATCHES, crash_every), expected, "crash after every {crash_every}");
    }
}

#[test]
fn et6_et27_an_idle_partition_is_awaited_after_a_pause_and_without_a_survey() {
    const FIRST: Parts = &[("a", &[18]), ("b", &[18])];
    const SILENT: Parts = &[("a", &[]), ("b", &[])];
    const AWAY: Parts = &[("a", &[]), ("b", &[]), UNSURVEYED];
    const LAST: Parts = &[("a", &[36]), ("b", &[19, 36])];
    const PAUSE: &[Parts] = &[FIRST, SILENT, SILENT, SILENT, SILENT, &[("a", &[35]), ("b", &[])], LAST];
    const OUTAGE: &[Parts] = &[
        FIRST,
        SILENT,
        SILENT,
        SILENT,
        AWAY,
        AWAY,
        &[("a", &[35]), ("b", &[]), UNSURVEYED],
        AWAY,
        AWAY,
        AWAY,
        SILENT,
        LAST,
    ];
    for (marks, batches) in [(Watermarks::ascending().stand_still(), PAUSE), (Watermarks::ascending(), OUTAGE)] {
        let (windows, late) = count_tens_with(marks, batches, 3);
        assert_eq!((windows.concat(), late.concat()), (vec![(10, 3)], vec![]));
    }
}

#[test]
fn et11_a_new_partition_holds_the_watermark_until_it_has_a_record_or_is_idle() {
    const WITH_RECORDS: &[Parts] = &[
        &[("a", &[15])],
        &[("a", &[25])],
        &[("a", &[35]), ("b", &[])],
        &[("a", &[45]), ("b", &[26, 12])],
        &[("a", &[55]), ("b", &[41])],
    ];
    let (windows, late) = count_tens(WITH_RECORDS, u64::MAX);
    assert_eq!(windows, [vec![], vec![(10, 1)], vec![], vec![], vec![(20, 2), (30, 1)]]);
    assert_eq!(late.concat(), [Late { record: 12, time_ms: 12_000, watermark_ms: 25_000 }]);
    const IDLE: &[Parts] =
        &[&[("a", &[25])], &[("a", &[35]), ("b", &[])], &[("a", &[36]), ("b", &[])], &[("a", &[37]), ("b", &[])]];
    let (windows, _) = count_tens(IDLE, u64::MAX);
    assert_eq!(windows, [vec![], vec![], vec![], vec![(20, 1)]]);
}

/// Counts the events of each ten seconds. The clock begins at noon.
fn pond(queue: &Queue<u64>, name: &'static str, marks: Watermarks) -> TestPond {
    let queue = queue.clone();
    TestPond::starting_at(NOON_MS, move |graph| {
        let events = graph.source("events", source(&queue)).event_time(name, |at_ms| *at_ms, marks);
        let counts = events.map(|_| ((), 1_u64)).tumbling(seconds(10)).reduce(&format!("{name}-counts"), |a, b| a + b);
        let (counts, late) = counts.split_late::<((), u64)>();
        counts.map(|((_, window), count)| (window.start_ms, count)).sink("out", Collection::new().sink());
        late.map(|late| late.time_ms).sink("late", Collection::new().sink());
        Ok(())
    })
}

#[test]
fn et8_a_record_from_the_future_counts_and_does_not_advance_the_watermark() {
    let queue = queue_of(vec![vec![NOON_MS, NOON_MS + 12_000]]);
    let mut pond = pond(&queue, "et8", Watermarks::ascending().at_most_ahead(seconds(3)));
    (1..=19).for_each(|second| queue.push(vec![NOON_MS + second * 1000]));
    (0..20).for_each(|_| {
        pond.tick();
    });
    assert_eq!(pond.output("out"), [(NOON_MS, 10_u64)]);
    queue.push(vec![NOON_MS + 20_000]);
    pond.tick();
    assert_eq!(pond.output("out"), [(NOON_MS, 10_u64), (NOON_MS + 10_000, 11)]);
    assert_eq!(pond.output("late"), [0_u64; 0]);
}

#[test]
fn et9_if_the_clock_is_slow_the_watermark_stands_and_a_warning_says_why() {
    let warnings = Warnings::listen();
    let hour_ms = 3_600_000;
    let queue = queue_of((0..30).map(|second| vec![NOON_MS + hour_ms + second * 1000]).collect());
    let mut pond = pond(&queue, "et9", Watermarks::ascending().idle_after(seconds(2)).keep_pace());
    (0..30).for_each(|_| {
        pond.tick();
    });
    // Taken for silence, the windows would close.
    assert_eq!(pond.output("out"), [(0_u64, 0_u64); 0]);
    let warnings = warnings.of("et9: ");
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert_eq!(
        millpond_test_support::incidents(&pond.running().unwrap().prometheus(), "wrong_clock")
            .into_values()
            .sum::<u64>(),
        30
    );
    assert!(warnings[0].contains("so far ahead of their batch that they do not advance the watermark"), "{warnings:?}");
}

#[test]
fn late_records_that_the_program_reads_are_not_warned_of() {
    let warnings = Warnings::listen();
    let queue = queue_of(vec![vec![NOON_MS], vec![NOON_MS - 60_000]]);
    let mut pond = pond(&queue, "split", Watermarks::ascending());
    pond.tick();
    pond.tick();
    assert_eq!(pond.output("late"), [NOON_MS - 60_000]);
    assert_eq!(warnings.of("split-counts: "), [""; 0]);
}

#[test]
fn et6_silence_closes_a_window_only_if_the_watermark_keeps_pace() {
    let marks = Watermarks::ascending().idle_after(seconds(1));
    for (marks, windows) in [(marks, vec![]), (marks.stand_still(), vec![]), (marks.keep_pace(), vec![(NOON_MS, 1)])] {
        let mut pond = pond(&queue_of(vec![vec![NOON_MS]]), "et6", marks);
        (0..15).for_each(|_| _ = pond.tick());
        assert_eq!(pond.output("out"), windows, "{marks:?}");
    }
}

#[test]
fn et10_first_times_in_another_unit_stop_the_pipeline() {
    let (noon, long_ago) = (NOON_MS / 1000, NOON_MS / 1000 - 15 * 365 * 86_400);
    let cases = [
        ([noon; 2], "seconds"),
        ([0, noon], "seconds"),
        ([long_ago; 2], "seconds"),
        ([NOON_MS * 1000; 2], "microseconds"),
    ];
    for (times, unit) in cases {
        let error = pond(&queue_of(vec![times.to_vec()]), "et10", Watermarks::ascending()).try_tick().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Configuration);
        assert!(error.to_string().contains(&format!("the first times of `et10` look like {unit}")), "{error}");
    }
}

#[test]
fn et10_small_and_old_times_are_milliseconds_and_a_stray_unit_is_a_wrong_clock() {
    for first in [1000, NOON_MS - 40 * 365 * 86_400_000, NOON_MS - 60_000] {
        let queue = queue_of(vec![vec![NOON_MS * 1000, first]]);
        let mut pond = pond(&queue, "et10", Watermarks::ascending());
        pond.tick().stop_gracefully().unwrap();
        // It is all that this start has seen.
        queue.push(vec![NOON_MS * 1000]);
        pond.tick();
        queue.push(vec![first + 10_000]);
        assert_eq!(pond.tick().output("out"), [(first - first % 10_000, 1)]);
    }
}

/// Returns a pond that drops the pairs of an id and a time which repeat an id within an hour.
fn deduplicating(splits_late: bool) -> TestPond {
    let mut pond = TestPond::starting_at(NOON_MS, move |graph| {
        let events = graph.source("in", FileSource::directory("in").json::<(char, u64)>());
        let events = events.event_time("time", |(_, ago)| NOON_MS - 60_000 * ago, Watermarks::ascending());
        let mut once = events.drop_duplicates_within("once", |(id, _)| *id, minutes(60));
        if splits_late {
            let late;
            (once, late) = once.split_late::<(char, (char, u64))>();
            late.map(|late| late.record.0).sink("late", FileSink::json("late"));
        }
        once.map(|(id, _)| id).sink("out", FileSink::json("out"));
        Ok(())
    });
    // A crash resets the counts of incidents.
    splits_late.then(|| pond.crash_after_each_batch());
    for event in [('a', 10), ('b', 0), ('a', 10), ('c', 5), ('c', 5), ('c', 0)] {
        pond.feed("in", [json(event)]).tick();
    }
    pond
}

#[test]
fn the_id_of_a_late_record_decides_whether_it_is_a_duplicate() {
    let mut pond = deduplicating(true);
    assert_eq!(pond.output("out"), ['a', 'b']);
    assert_eq!(pond.output("late"), ['c']);
}

#[test]
fn a_late_record_that_is_dropped_is_counted_and_makes_no_other_a_duplicate() {
    let mut pond = deduplicating(false);
    assert_eq!(pond.output("out"), ['a', 'b', 'c']);
    assert_eq!(millpond_test_support::incidents(&pond.running().unwrap().prometheus(), "late_records")["once"], 2);
}

#[test]
fn et17_a_late_record_between_two_sessions_joins_only_open_ones() {
    let steps = &[
        ("a=1@10s a=2@20s W16s", "a=1[10s-15s]"),
        // In reach of both, and the first one is out.
        ("a=4@14999 a=8@16s W16s", ""),
        // Late by itself, but now it belongs to a session.
        ("a=16@11s b=16@11s W16s", "!b@11s"),
        ("W25s", "a=30[11s-25s]"),
    ];
    check("ET17", Given, steps, |events, _| sums(numbers(events).session(seconds(5))));
    let steps = &[("a=1@10s a=2@20s W16s", "a=1[10s-15s]"), ("a=4@12s W17s", "a=4[12s-17s]"), ("W25s", "a=2[20s-25s]")];
    check("ET17", Given, steps, |events, _| sums(numbers(events).session(seconds(5))));
}

/// An operator that went through the time between would never end.
#[test]
fn et19_the_watermark_jumps_by_thousands_of_years() {
    let steps = &[
        ("a@10s b@10s", ""),
        ("a@253402300800s", "a=1[9999-10001] a=1[10s-10002] b=1[9999-10001] b=1[10s-10002]"),
        ("b@253402300801s", "a=1[253402300799999-253402300800001] a=1[253402300800s-253402300800002]"),
    ];
    let windows = milliseconds(2);
    check("ET19", Bounds(0, 0), steps, |events, _| sums(numbers(events).sliding(windows, milliseconds(1))));
    let steps = &[
        ("a@10s", ""),
        ("b@253402300800s", "a=1[10s-10001]"),
        ("b@253402300801s", "b=1[253402300800s-253402300800001]"),
    ];
    check("ET19", Bounds(0, 0), steps, |events, _| sums(numbers(events).session(milliseconds(1))));
}

/// The size of a window is tested in `event_time`.
#[test]
fn et20_another_bound_does_not_take_the_watermark_back() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![12_000_u64, 20_000]]);
    let open = |bound| {
        bench.builder().open(|graph| {
            let marks = Watermarks::bounded_out_of_orderness(bound);
            let events = graph.source("events", source(&queue)).event_time("time", |at_ms| *at_ms, marks);
            let counts = events.map(|_| ((), 1_u64)).tumbling(seconds(10)).reduce("counts", |a, b| a + b);
            let (counts, late) = counts.split_late::<((), u64)>();
            counts.map(|((_, window), count)| (window.start_ms, count)).sink("out", bench.collection.sink());
            late.map(|late| (late.time_ms, late.watermark_ms)).sink("late", bench.collection.sink());
            Ok(())
        })
    };
    let start = |bound| open(bound).and_then(StreamingContext::start);
    let running = start(seconds(0)).expect("it starts");
    bench.tick(&running);
    running.stop().expect("it stops");
    [vec![15_000, 29_000], vec![30_000]].into_iter().for_each(|batch| queue.push(batch));
    let running = start(seconds(10)).expect("it starts");
    bench.tick(&running);
    bench.tick(&running);
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<(u64, u64)>("out", 3).concat(), [(10_000, 1)], "the watermark stands at 20 s");
    assert_eq!(bench.outputs::<(u64, u64)>("late", 3).concat(), [(15_000, 20_000)]);
}

#[test]
fn et21_a_graceful_stop_closes_no_window() {
    let queue = queue_of(vec![vec![NOON_MS, NOON_MS + 9000]]);
    let mut pond = pond(&queue, "et21", Watermarks::ascending());
    pond.tick().stop_gracefully().expect("it stops");
    assert_eq!(pond.output("out"), [(0_u64, 0_u64); 0]);
    queue.push(vec![NOON_MS + 1000, NOON_MS + 10_000]);
    pond.tick();
    assert_eq!(pond.output("out"), [(NOON_MS, 3_u64)]);
    assert_eq!(pond.output("late"), [0_u64; 0]);
}

#[test]
fn et22_a_sink_stores_times_that_brokers_accept() {
    let bench = Bench::new();
    let hour_ms = 3_600_000;
    let queue = queue_of(vec![vec![hour_ms, u64::MAX, 7]]);
    let running = bench.start(|graph| {
        let events = graph.source("events", millpond::source::QueueSource::one_at_a_time(&queue).replayable());
        events.event_time("time", |at_ms| *at_ms, Watermarks::ascending()).sink("out", bench.collection.sink());
        Ok(())
    });
    bench.tick(&running);
    running.stop().expect("it stops");
    let committed = bench.collection.committed("out");
    let times: Vec<_> = committed.iter().flat_map(|batch| &batch.records).map(|record| record.timestamp_ms).collect();
    let latest_ms = 1000 + minutes(50).as_millis() as u64;
    assert_eq!(times, [Some(latest_ms), Some(latest_ms), Some(7)]);
}

/// `print` reads a few records only. The watermark and the windows need all of them.
#[test]
fn et23_windows_count_all_records_though_only_the_first_result_is_read() {
    for takes_input in [false, true] {
        let bench = Bench::new();
        // Each batch has 20 keys at its own second.
        let queue =
            queue_of((1..=12_u64).map(|second| (0..20_u64).map(|key| (key, second * 1000)).collect()).collect());
        let found = Arc::new(Mutex::new(Vec::new()));
        let all = found.clone();
        let running = bench.builder().partitions(3).open(|graph| {
            let events: DStream<(u64, u64)> = graph.source("events", source(&queue));
            if takes_input {
                take_one(events.clone());
            }
            let events = events.event_time("time", |event| event.1, Watermarks::ascending());
            let counts = events.map(|(key, _)| (key, 1_u64)).tumbling(seconds(5)).reduce("counts", |a, b| a + b);
            counts.into_stream().for_each_rdd(move |rdd, batch| {
                // The last batch of each window reads everything.
                let some = if batch.as_ms() % 5000 == 0 { rdd.collect()? } else { rdd.take(1)? };
                all.lock().unwrap_or_else(PoisonError::into_inner).extend(some);
                Ok(())
            });
            Ok(())
        });
        let running = running.and_then(StreamingContext::start).expect("it starts");
        (0..12).for_each(|_| bench.tick(&running));
        running.stop().expect("it stops");
        let mut found = found.lock().unwrap_or_else(PoisonError::into_inner).clone();
        found.sort();
        let window = |start_ms| Window { start_ms, end_ms: start_ms + 5000 };
        let mut expected: Vec<((u64, Window), u64)> =
            (0..20).flat_map(|key| [((key, window(0)), 4), ((key, window(5000)), 5)]).collect();
        expected.sort();
        assert_eq!(found, expected, "takes input: {takes_input}");
    }
}

fn take_one(events: DStream<'_, (u64, u64)>) {
    events.for_each_rdd(|rdd, _| {
        assert_eq!(rdd.take(1)?.len(), 1);
        Ok(())
    });
}
/// All records of `b` come from one device whose clock is a day ahead.
#[test]
fn et8_a_partition_with_records_from_the_future_only_does_not_hold_the_others_back() {
    const BATCHES: &[Parts] = &[
        &[("a", &[1]), ("b", &[86_401])],
        &[("a", &[2]), ("b", &[86_402])],
        &[("a", &[3]), ("b", &[86_403])],
        &[("a", &[4]), ("b", &[86_404])],
        &[("a", &[5]), ("b", &[86_405])],
        &[("a", &[12]), ("b", &[86_406])],
        &[("a", &[13]), ("b", &[86_407])],
    ];
    let bench = Bench::new();
    let running = bench.start(|graph| {
        let marks = Watermarks::ascending().idle_after(seconds(2)).at_most_ahead(seconds(60));
        let times = graph.source("times", ScriptedSource(BATCHES)).event_time("time", |at_s| at_s * 1000, marks);
        let counts = times.map(|_| ((), 1_u64)).tumbling(seconds(10)).reduce("counts", |a, b| a + b);
        counts.map(|((_, window), count)| (window.start_ms / 1000, count)).sink("out", bench.collection.sink());
        Ok(())
    });
    (0..BATCHES.len()).for_each(|_| bench.tick(&running));
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<(u64, u64)>("out", BATCHES.len() as u64).concat(), [(0, 5)]);
}
