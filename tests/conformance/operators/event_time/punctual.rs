//! Punctual records are not late: wrong clocks, pauses and new operators. Also windows of the calendar.

use std::ops::Range;
use std::sync::mpsc::{Sender, channel};

use millpond::event::{Period, Watermarks};
use millpond::listen::{BatchInfo, StreamingListener};
use millpond::prelude::*;
use millpond_testkit::{Collection, TestPond, json};

use crate::support::*;

const DAY_S: u64 = 86_400;

fn marks() -> Watermarks {
    Watermarks::bounded_out_of_orderness(seconds(5)).idle_after(seconds(3)).keep_pace()
}

/// Counts the records of each minute, a month after their times. A record is its time in seconds.
fn backlog(marks: Watermarks, sources: &'static [&str]) -> TestPond {
    TestPond::starting_at(30 * DAY_S * 1000, move |graph| {
        let timed = |name: &&str| {
            graph.source(name, FileSource::directory(*name).json::<u64>()).event_time(
                &format!("{name}-time"),
                |at_s| at_s * 1000,
                marks,
            )
        };
        let events = sources.iter().map(timed).reduce(|all, one| all.union(one)).expect("a source");
        let counts = events.map(|_| ((), 1_u64)).tumbling(minutes(1)).reduce("counts", |a, b| a + b);
        let (counts, late) = counts.split_late::<((), u64)>();
        counts.map(|(_, count)| count).sink("out", Collection::new().sink());
        late.map(|late| late.time_ms).sink("late", Collection::new().sink());
        Ok(())
    })
}

fn pause(pond: &mut TestPond, batches: usize) {
    for _ in 0..batches {
        pond.tick();
    }
}

#[test]
fn et25_a_wrong_clock_in_a_backlog_makes_nothing_late() {
    let often = || (3..180).step_by(4).collect();
    let cases: [(&str, Vec<usize>, u64, usize); 8] = [
        ("the first record", vec![0], DAY_S, 30),
        ("early in a large batch", vec![10], 7200, 100),
        ("the last of a batch", vec![29], DAY_S, 30),
        ("alone in its batch", vec![20], DAY_S, 1),
        ("a burst", (40..45).collect(), 7200, 15),
        ("four minutes", vec![10], 240, 30),
        ("a device", often(), 7200, 20),
        ("a device, four minutes", often(), 240, 20),
    ];
    for (case, places, ahead_s, batch) in cases {
        let mut times: Vec<u64> = (0..150).collect();
        places.into_iter().for_each(|place| times.insert(place, times[place] + ahead_s));
        let mut pond = backlog(marks(), &["in"]);
        for (number, times) in times.chunks(batch).enumerate() {
            pond.feed("in", times.iter().map(json)).tick();
            match number {
                0 => pond.stop_gracefully().expect("it stops"),
                2 => _ = pond.crash(),
                _ => {}
            }
        }
        assert_eq!(pond.output("late"), [0_u64; 0], "{case}");
        assert_eq!(pond.output("out"), [60, 60], "{case}");
    }
}

#[test]
fn et25_a_clock_that_is_minutes_ahead_makes_no_live_record_late() {
    let now_s = 30 * DAY_S;
    for (ahead_s, every_s) in [(20, 1), (240, 1), (240, 2), (240, 15)] {
        let mut pond = backlog(Watermarks::bounded_out_of_orderness(seconds(5)), &["in"]);
        for number in 0..40 {
            let at_s = now_s + number * every_s;
            pond.feed("in", [json(if number == 20 { at_s + ahead_s } else { at_s })]);
            pause(&mut pond, every_s as usize);
        }
        assert_eq!(pond.output("late"), [0_u64; 0], "{ahead_s} s ahead, a record every {every_s} s");
    }
}

#[test]
fn et25_a_time_in_the_near_future_counts_once_the_clock_has_reached_it() {
    let (now_s, mut pond) = (30 * DAY_S, backlog(Watermarks::bounded_out_of_orderness(seconds(5)), &["in"]));
    (0..20).chain([70]).for_each(|second| _ = pond.feed("in", [json(now_s + second)]).tick());
    pause(&mut pond, 40);
    assert_eq!(pond.output("out"), [0_u64; 0]);
    pause(&mut pond, 10);
    assert_eq!(pond.output("out"), [20]);
}

#[test]
fn et25_a_real_jump_and_unsorted_input_advance_the_watermark() {
    let feed = |marks, pieces: [Range<u64>; 2]| {
        let mut pond = backlog(marks, &["in"]);
        pond.feed("in", pieces.into_iter().flatten().map(json)).tick();
        pond
    };
    assert_eq!(feed(marks(), [0..60, DAY_S..DAY_S + 40]).output("out"), [60]);
    assert_eq!(feed(marks(), [0..60, DAY_S..DAY_S + 1]).tick().output("out"), [60]);
    assert_eq!(feed(marks().wait_for_idle(), [600..670, 0..60]).tick().output("out"), [60, 60]);
    let mut pond = feed(marks().stand_still(), [0..60, DAY_S..DAY_S + 1]);
    pause(&mut pond, 3);
    assert_eq!(pond.output("out"), [0_u64; 0], "further records could still refute it");
    assert_eq!(pond.tick().output("out"), [60]);
}

#[test]
fn et6_a_watermark_that_stands_still_waits_for_all_that_return_after_a_pause() {
    let mut pond = backlog(marks().stand_still(), &["a", "b", "empty"]);
    pond.feed("a", (0..119).map(json)).feed("b", (0..119).map(json));
    pause(&mut pond, 20);
    assert_eq!(pond.output("out"), [120], "the empty source is passed over");
    pond.feed("a", (119..200).map(json)).tick().crash().tick();
    pond.feed("b", (119..200).map(json)).tick();
    assert_eq!(pond.output("late"), [0_u64; 0]);
    assert_eq!(pond.output("out"), [120; 3]);
    pause(&mut pond, 5);
    for at_s in 250..255 {
        pond.feed("a", [json(at_s)]).tick();
    }
    assert_eq!(pond.output("out"), [120, 120, 120, 40], "a source that stays away is passed over again");
}

struct Lates(Sender<(u64, u64)>);

impl StreamingListener for Lates {
    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        for operator in batch.operators.iter().filter(|operator| operator.late_records > 0) {
            let _ = self.0.send((operator.late_records, operator.late_by_pacing));
        }
    }
}

#[test]
fn et6_records_that_pacing_made_late_are_counted_apart() {
    let (bench, (sender, lates)) = (Bench::new(), channel());
    let queue = queue_of([vec![vec![20_u64]], vec![vec![]; 15], vec![vec![3, 21, 22, 40]]].concat());
    bench.tick_with_crashes(17, 6, || {
        bench.builder().listener(Lates(sender.clone())).open(|graph| {
            let events = graph.source("in", source(&queue)).event_time("time", |at_s| at_s * 1000, marks());
            events.key_by(|at_s| *at_s).in_time_order("ordered").sink("out", bench.collection.sink());
            Ok(())
        })
    });
    assert_eq!(lates.recv_timeout(LIMIT), Ok((3, 2)));
}

#[test]
fn et28_the_results_of_a_new_operator_are_not_late_for_the_next() {
    let bench = Bench::new();
    let queues = [queue_of(Vec::<Vec<u64>>::new()), queue_of(Vec::new())];
    for (name, other, times) in [("old", "new", 1..9), ("new", "old", 9..17)] {
        times.for_each(|at_s| queues[0].push(vec![at_s]));
        let context = bench.builder().removed(other).open(|graph| {
            let marks = Watermarks::ascending().idle_after(seconds(3));
            let timed = |name, queue| {
                graph.source(name, source(queue)).event_time(&format!("{name}-time"), |at_s| at_s * 1000, marks)
            };
            let events = timed("busy", &queues[0]).union(timed("idle", &queues[1])).key_by(|_| ());
            events.in_time_order(name).in_time_order("next").map(|(_, at_s)| at_s).sink("out", bench.collection.sink());
            Ok(())
        });
        let running = context.and_then(StreamingContext::start).expect("it starts");
        (0..8).for_each(|_| bench.tick(&running));
        running.stop_gracefully().expect("it stops");
    }
    let found = bench.outputs::<u64>("out", 16).concat();
    assert!(found.ends_with(&[9, 10, 11, 12, 13, 14, 15]), "{found:?}");
}

fn calendar(period: Period, zone: &'static str) -> TestPond {
    TestPond::new(move |graph| {
        let marks = Watermarks::ascending().stand_still().at_most_ahead(Duration::MAX);
        let events =
            graph.source("in", FileSource::directory("in").json::<u64>()).event_time("time", |at_ms| *at_ms, marks);
        let counts = events.map(|_| ((), 1_u64)).calendar(period, zone).reduce("counts", |a, b| a + b);
        counts
            .map(|((_, window), count)| (window.start_ms, window.end_ms, count))
            .sink("out", Collection::new().sink());
        Ok(())
    })
}

#[test]
fn calendar_windows_go_from_local_midnight_to_local_midnight() {
    for (period, zone, start, hours) in [
        (Period::Day, "Europe/Berlin", "2026-03-29T00:00:00+01:00", 23),
        (Period::Day, "Europe/Berlin", "2026-10-25T00:00:00+02:00", 25),
        (Period::Day, "America/Sao_Paulo", "2018-11-04T01:00:00-02:00", 23),
        (Period::Day, "America/St_Johns", "2006-10-29T00:00:00-02:30", 25),
        (Period::Day, "Pacific/Apia", "2011-12-29T00:00:00-10:00", 24),
        (Period::Week, "Asia/Kathmandu", "2025-12-29T00:00:00+05:45", 168),
        (Period::WeekFromSunday, "America/New_York", "2026-03-08T00:00:00-05:00", 167),
        (Period::Month, "UTC", "2024-02-01T00:00:00Z", 29 * 24),
        (Period::Week, "UTC", "1970-01-01T00:00:00Z", 4 * 24),
    ] {
        let start_ms = chrono::DateTime::parse_from_rfc3339(start).expect("a time").timestamp_millis() as u64;
        let end_ms = start_ms + hours * 3_600_000;
        let mut pond = calendar(period, zone);
        pond.feed("in", [start_ms + 120_000, end_ms - 1].map(json)).tick().stop_gracefully().expect("it stops");
        pond.feed("in", [start_ms, end_ms].map(json)).tick().crash();
        pond.feed("in", [json(end_ms - 1)]).tick();
        assert_eq!(pond.output("out"), [(start_ms, end_ms, 3_u64)], "{start} in {zone}");
    }
    assert_eq!(
        calendar(Period::Month, "UTC").feed("in", [0, u64::MAX].map(json)).tick().output("out"),
        [(0, 31 * DAY_S * 1000, 1)]
    );
}

#[test]
#[should_panic(expected = "the time zone \"Berlin\" is unknown")]
fn an_unknown_time_zone_is_refused() {
    calendar(Period::Day, "Berlin");
}
