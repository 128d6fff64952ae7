//! Windows over event time: the same results however the input is cut into batches, and each record counted or late.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond::event::{Late, Watermarks, Window};
use millpond::{BatchTime, Builder, ErrorKind, StreamingContext, milliseconds, seconds};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::support::*;

/// A key and a time in ms.
type Event = (u8, u64);

type Results = Vec<((u8, Window), u64)>;

/// Batches after the input, in which all windows close.
const QUIET: usize = 30;

struct Plan {
    bound: Duration,
    size: Duration,
    slide: Duration,
    /// The context dies every so many batches.
    crash_every: usize,
}

impl Plan {
    /// Counts the events of each key and window. Returns the results and the late events.
    fn run(&self, batches: &[Vec<Event>]) -> (Results, Vec<Late<Event>>) {
        let bench = Bench::new();
        let queue = queue_of(batches.to_vec());
        let Plan { bound, size, slide, crash_every } = *self;
        let count = batches.len() + QUIET;
        bench.tick_with_crashes(count as u64, crash_every as u64, || {
            bench.builder().partitions(3).checkpoint_interval(seconds(15)).open(|graph| {
                let marks = Watermarks::bounded_out_of_orderness(bound).idle_after(seconds(2)).keep_pace();
                let marks = marks.at_most_ahead(Duration::MAX);
                let events = graph.source("events", source(&queue)).event_time("time", |(_, time_ms)| *time_ms, marks);
                let windows = events.map(|(key, time_ms)| (key, time_ms)).sliding(size, slide);
                let counts = windows.fold("counts", 0_u64, |count, _| count + 1, |a, b| a + b);
                let (counts, late) = counts.split_late::<Event>();
                counts.sink("counts-out", bench.collection.sink());
                late.sink("late-out", bench.collection.sink());
                Ok(())
            })
        });
        let all = |sink| bench.outputs(sink, count as u64).concat();
        (all("counts-out"), bench.outputs("late-out", count as u64).concat())
    }

    /// Counts by the definition alone.
    fn expected(&self, events: &[Event]) -> BTreeMap<(u8, Window), u64> {
        let (size_ms, slide_ms) = (self.size.as_millis() as u64, self.slide.as_millis() as u64);
        let mut counts = BTreeMap::new();
        for (key, time_ms) in events {
            let starts = (0..=*time_ms).step_by(slide_ms as usize).filter(|start| *time_ms < start + size_ms);
            starts.for_each(|start_ms| {
                *counts.entry((*key, Window { start_ms, end_ms: start_ms + size_ms })).or_default() += 1;
            });
        }
        counts
    }
}

fn once(results: Results) -> BTreeMap<(u8, Window), u64> {
    let count = results.len();
    let results: BTreeMap<_, _> = results.into_iter().collect();
    assert_eq!(results.len(), count, "a window has two results");
    results
}

fn shapes() -> impl Strategy<Value = (u64, u64)> {
    prop_oneof![Just((5000, 5000)), Just((5000, 1000)), Just((5000, 300)), Just((700, 300))]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..millpond_test_support::cases(6) })]

    /// Events at most two seconds out of order, cut anywhere.
    #[test]
    fn the_results_are_those_of_the_sorted_input_however_it_is_cut(
        events in vec((0..4_u8, 0..2000_u64), 1..60),
        cuts in vec(0..60_usize, 0..10),
        (size_ms, slide_ms) in shapes(),
        crash_every in prop_oneof![Just(5), Just(17), Just(usize::MAX)],
    ) {
        let events: Vec<Event> =
            events.into_iter().enumerate().map(|(n, (key, jitter))| (key, 10_000 + n as u64 * 250 + jitter)).collect();
        let mut cuts: Vec<usize> = cuts.into_iter().filter(|cut| *cut < events.len()).collect();
        cuts.extend([0, events.len()]);
        cuts.sort_unstable();
        // Equal cuts make empty batches.
        let batches: Vec<Vec<Event>> = cuts.windows(2).map(|cut| events[cut[0]..cut[1]].to_vec()).collect();
        // Empty batches before the end must not be taken for silence.
        prop_assume!(batches.windows(3).all(|three| three.iter().any(|batch| !batch.is_empty())));
        let plan = Plan { bound: seconds(2), size: milliseconds(size_ms), slide: milliseconds(slide_ms), crash_every };
        let (results, late) = plan.run(&batches);
        prop_assert!(late.is_empty(), "late: {late:?}");
        prop_assert_eq!(once(results), plan.expected(&events));
    }

    /// Without any bound, each event is in its window or late.
    #[test]
    fn et18_each_event_is_counted_or_late(
        batches in vec(vec((0..4_u8, 10_000..40_000_u64), 0..8), 1..12),
        crash_every in prop_oneof![Just(2), Just(11), Just(usize::MAX)],
    ) {
        let plan = Plan { bound: Duration::ZERO, size: seconds(5), slide: seconds(5), crash_every };
        let (results, late) = plan.run(&batches);
        let mut counted: Vec<Event> = batches.concat();
        for late in late {
            prop_assert!(late.record.1 < late.watermark_ms && late.time_ms == late.record.1);
            let place = counted.iter().position(|event| *event == late.record);
            counted.remove(place.expect("a late event was sent"));
        }
        prop_assert_eq!(once(results), plan.expected(&counted));
    }
}

#[test]
fn et20_windows_of_another_size_need_another_name() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![(1_u8, 10_000_u64)]]);
    let start = |builder: Builder, name: &str, size| {
        let context = builder.accept_changed_program().open(|graph| {
            let events = graph.source("events", source(&queue));
            let events = events.event_time("time", |(_, time_ms)| *time_ms, Watermarks::ascending());
            events.tumbling(size).reduce(name, |a, b| a + b).sink("out", bench.collection.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    let running = start(bench.builder(), "counts", seconds(5)).expect("it starts");
    bench.tick(&running);
    running.stop_gracefully().expect("it stops with a checkpoint");
    let error = start(bench.builder(), "counts", seconds(7)).expect_err("the state does not fit");
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(
        error.to_string().contains("had windows every 5000 ms, 5000 ms long, and has windows every 7000 ms"),
        "{error}"
    );
    // What the error says.
    assert!(error.to_string().contains("another name, and call .removed(\"counts\")"), "{error}");
    let running = start(bench.builder().removed("counts"), "other-counts", seconds(7)).expect("it starts");
    bench.tick(&running);
    running.stop().expect("it stops");
}

#[test]
fn windows_can_be_hidden_from_tools() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![("4111-1111".to_owned(), 12_000_u64)]]);
    let running = bench.start(|graph| {
        let events = graph.source("events", source(&queue)).event_time("time", |(_, ms)| *ms, Watermarks::ascending());
        events.tumbling(seconds(5)).reduce("cards", |a, b| a + b).hidden().into_stream().print();
        Ok(())
    });
    bench.tick(&running);
    running.stop_gracefully().expect("it stops");
    let saved = millpond::inspect::read_state(&bench.directory.path().join("pond")).expect("it can be read");
    let refused = saved.scan("cards", |_| Ok(true)).expect_err("it is hidden");
    assert!(refused.to_string().contains("hides the state of `cards`"), "{refused}");
}

#[test]
fn results_have_the_last_time_of_their_window_and_records_their_own() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![("a".to_owned(), 12_000_u64), ("a".to_owned(), 21_000)]]);
    let running = bench.start(|graph| {
        let events = graph.source("events", source(&queue)).event_time("time", |(_, ms)| *ms, Watermarks::ascending());
        events.tumbling(seconds(5)).reduce("sums", |a, b| a + b).sink("out", bench.collection.sink());
        Ok(())
    });
    bench.tick(&running);
    let committed = bench.collection.committed("out");
    let times: Vec<_> = committed.iter().flat_map(|batch| &batch.records).map(|record| record.timestamp_ms).collect();
    assert_eq!(times, [Some(14_999)], "the other window is still open");
    running.stop().expect("it stops");
}

/// Batches are missed while the context is down. Whether they are computed one by one must not matter.
#[test]
fn et5_downtime_is_not_silence() {
    for needs_every_batch in [false, true] {
        let bench = Bench::new();
        let queue = queue_of(vec![vec![(1_u8, 100_000_u64)]]);
        let start = || {
            bench.start(|graph| {
                let marks = Watermarks::ascending().idle_after(seconds(3)).keep_pace().at_most_ahead(Duration::MAX);
                let events = graph.source("events", source(&queue)).event_time("time", |(_, ms)| *ms, marks);
                let counts = events.map(|(key, _)| (key, 1_u64)).tumbling(seconds(10)).reduce("counts", |a, b| a + b);
                let (counts, late) = counts.split_late::<(u8, u64)>();
                let late = late.map(|_| 1_u64);
                let late = if needs_every_batch { late.count() } else { late };
                late.sink("late-out", bench.collection.sink());
                counts.sink("counts-out", bench.collection.sink());
                Ok(())
            })
        };
        let running = start();
        bench.tick(&running);
        running.stop().expect("it stops");
        bench.clock.advance(seconds(100));
        let running = start();
        running.await_committed(BatchTime::from_ms(101_000), LIMIT).expect("the missed batches commit");
        for time_ms in [105_000, 120_000] {
            queue.push(vec![(1, time_ms)]);
            bench.tick(&running);
        }
        running.stop().expect("it stops");
        let late: Vec<u64> = bench.outputs("late-out", 103).concat();
        assert_eq!(late.iter().sum::<u64>(), 0, "every batch: {needs_every_batch}");
        let window = Window { start_ms: 100_000, end_ms: 110_000 };
        assert_eq!(bench.outputs::<((u8, Window), u64)>("counts-out", 103).concat(), [((1, window), 2)]);
    }
}
