//! Sessions, joins, order and duplicates over event time: the results of a model that sees all records at once, however the input is
//! cut into batches, and over crashes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use millpond::event::{EventStream, Side, Watermarks, Window};
use millpond::seconds;
use millpond::source::Queue;
use proptest::collection::vec;
use proptest::prelude::*;
use serde::{Serialize, de::DeserializeOwned};

use crate::support::*;

/// A key, a time in ms and a number of its own.
pub(crate) type Event = (u8, u64, u32);

const BOUND_MS: u64 = 2000;
/// Batches after the input, in which all that waits is completed.
const QUIET: usize = 40;

#[derive(Clone, Debug)]
pub(crate) struct Input {
    left: Vec<Vec<Event>>,
    right: Vec<Vec<Event>>,
    crash_every: usize,
}

impl Input {
    pub(crate) fn all(&self) -> Vec<Event> {
        self.left.concat()
    }
}

/// Events whose disorder the bound covers, cut into batches anywhere.
fn cut_events() -> impl Strategy<Value = Vec<Vec<Event>>> {
    (vec((0..3_u8, 0..BOUND_MS, 50..900_u64), 1..50), vec(0..50_usize, 0..8)).prop_map(|(steps, mut cuts)| {
        let mut now_ms = 10_000;
        let event = |(number, (key, jitter_ms, pause_ms))| {
            now_ms += pause_ms;
            (key, now_ms + jitter_ms, number)
        };
        let events: Vec<Event> = (0..).zip(steps).map(event).collect();
        cuts.retain(|cut| *cut < events.len());
        cuts.extend([0, events.len()]);
        cuts.sort_unstable();
        cuts.windows(2).map(|cut| events[cut[0]..cut[1]].to_vec()).collect()
    })
}

pub(crate) fn input() -> impl Strategy<Value = Input> {
    let crash_every = prop_oneof![Just(5), Just(17), Just(usize::MAX)];
    (cut_events(), cut_events(), crash_every).prop_map(|(left, right, crash_every)| Input { left, right, crash_every })
}

pub(crate) type Events<'g> = EventStream<'g, (u8, Event)>;

/// Returns what the operator puts out, in order.
pub(crate) fn run<U: Clone + Serialize + DeserializeOwned + Send + 'static>(
    input: &Input,
    operator: impl for<'g> Fn(Events<'g>, Events<'g>) -> EventStream<'g, U>,
) -> Vec<U> {
    let bench = Bench::new();
    let queues = [queue_of(input.left.clone()), queue_of(input.right.clone())];
    let count = input.left.len().max(input.right.len()) + QUIET;
    bench.tick_with_crashes(count as u64, input.crash_every as u64, || {
        bench.builder().partitions(3).checkpoint_interval(seconds(15)).open(|graph| {
            // Longer than a source can have empty batches before its end.
            let marks = Watermarks::bounded_out_of_orderness(seconds(2)).idle_after(seconds(10)).keep_pace();
            let marks = marks.at_most_ahead(seconds(1000));
            let events = |name: &str, queue: &Queue<Event>| {
                let events =
                    graph.source(name, source(queue)).event_time(&format!("{name}-time"), |event| event.1, marks);
                events.key_by(|event| event.0)
            };
            operator(events("left", &queues[0]), events("right", &queues[1])).sink("out", bench.collection.sink());
            Ok(())
        })
    });
    bench.outputs("out", count as u64).concat()
}

fn sorted<T: Ord>(mut all: Vec<T>) -> Vec<T> {
    all.sort();
    all
}

/// The times of each key, ascending.
pub(crate) fn by_key(events: Vec<Event>) -> BTreeMap<u8, Vec<Event>> {
    let mut by_key: BTreeMap<u8, Vec<Event>> = BTreeMap::new();
    events.into_iter().for_each(|event| by_key.entry(event.0).or_default().push(event));
    by_key
}

fn pairs(left: &[Event], right: &[Event], before_ms: u64, after_ms: u64) -> Vec<(u32, Option<u32>)> {
    let range = |at_ms: u64| -> Range<u64> { at_ms - before_ms..at_ms + after_ms + 1 };
    let of = |one: &Event| {
        let partners = right.iter().filter(|other| other.0 == one.0 && range(one.1).contains(&other.1));
        let partners: Vec<_> = partners.map(|other| (one.2, Some(other.2))).collect();
        if partners.is_empty() { vec![(one.2, None)] } else { partners }
    };
    left.iter().flat_map(of).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..millpond_test_support::cases(6) })]

    #[test]
    fn sessions_end_with_their_silence(input in input(), gap_s in 1..4_u64) {
        let found = run(&input, |events, _| {
            let sessions = events.session(seconds(gap_s));
            sessions.fold("visits", 0_u64, |count, _| count + 1, |a, b| a + b)
        });
        let gap_ms = gap_s * 1000;
        let mut expected = Vec::new();
        for (key, events) in by_key(input.all()) {
            let times = sorted(events.iter().map(|event| event.1).collect());
            for session in times.chunk_by(|one, next| next - one < gap_ms) {
                let window = Window { start_ms: session[0], end_ms: session[session.len() - 1] + gap_ms };
                expected.push(((key, window), session.len() as u64));
            }
        }
        prop_assert_eq!(sorted(found), sorted(expected));
    }

    #[test]
    fn records_come_in_the_order_of_their_times(input in input()) {
        let found = run(&input, |events, _| events.in_time_order("ordered").map(|(_, event)| event));
        for (key, mut events) in by_key(input.all()) {
            // Of records with the same time, the order is that of arrival.
            events.sort_by_key(|event| event.1);
            let found: Vec<Event> = found.iter().copied().filter(|event| event.0 == key).collect();
            let times = |events: &[Event]| events.iter().map(|event| event.1).collect::<Vec<_>>();
            prop_assert_eq!(times(&found), times(&events));
            prop_assert_eq!(sorted(found), sorted(events));
        }
    }

    #[test]
    fn et16_a_record_has_its_partners_or_none_once(input in input(), before_s in 0..3_u64, after_s in 0..4_u64) {
        let (before, after) = (seconds(before_s), seconds(after_s));
        let (left, right) = (input.left.concat(), input.right.concat());
        let expected = sorted(pairs(&left, &right, before_s * 1000, after_s * 1000));
        let found = run(&input, |left, right| {
            let joined = left.left_join_between("joined", right, before, after);
            joined.map(|(_, (left, right))| (left.2, right.map(|right| right.2)))
        });
        prop_assert_eq!(sorted(found), expected.clone());
        let found = run(&input, |left, right| {
            left.join_between("joined", right, before, after).map(|(_, (left, right))| (left.2, Some(right.2)))
        });
        let expected: Vec<_> = expected.into_iter().filter(|(_, right)| right.is_some()).collect();
        prop_assert_eq!(sorted(found), expected);
    }

    /// Unmatched records are older than the watermark. A window after the join must still count them.
    #[test]
    fn windows_after_a_left_join_count_every_record(input in input(), after_s in 0..4_u64) {
        let found = run(&input, |left, right| {
            let joined = left.left_join_between("joined", right, seconds(0), seconds(after_s));
            joined.map(|_| ((), 1_u64)).tumbling(seconds(1)).reduce("counts", |a, b| a + b).map(|(_, count)| count)
        });
        let expected = pairs(&input.left.concat(), &input.right.concat(), 0, after_s * 1000).len();
        prop_assert_eq!(found.iter().sum::<u64>(), expected as u64);
    }

    #[test]
    fn the_first_of_duplicates_stays(events in cut_events(), length_s in 1..4_u64, crash_every in 5..50_usize) {
        let input = Input { left: events, right: Vec::new(), crash_every };
        let found = run(&input, |events, _| {
            events.map(|(_, event)| event).drop_duplicates_within("once", |event| event.0, seconds(length_s))
        });
        let mut expected: Vec<Event> = Vec::new();
        // One partition: the order of arrival is that of the numbers.
        for event in input.all() {
            let is_duplicate = |kept: &Event| kept.0 == event.0 && kept.1.abs_diff(event.1) <= length_s * 1000;
            if !expected.iter().any(is_duplicate) {
                expected.push(event);
            }
        }
        prop_assert_eq!(sorted(found), sorted(expected));
    }
}

#[test]
fn a_late_record_of_a_join_says_from_which_side_it_is() {
    let bench = Bench::new();
    let left = queue_of(vec![vec![(1_u8, 50_000_u64)], vec![(1, 10_000)]]);
    let right = queue_of(vec![vec![(1_u8, 50_000_u64)], vec![(1, 20_000)]]);
    let running = bench.start(|graph| {
        let marks = Watermarks::ascending().at_most_ahead(seconds(1000));
        let left = graph.source("left", source(&left)).event_time("left-time", |(_, ms)| *ms, marks);
        let right = graph.source("right", source(&right)).event_time("right-time", |(_, ms)| *ms, marks);
        let joined = left.join_between("joined", right, seconds(1), seconds(1));
        let (joined, late) = joined.split_late::<(u8, Side<u64, u64>)>();
        joined.sink("out", bench.collection.sink());
        late.map(|late| late.record.1).sink("late", bench.collection.sink());
        Ok(())
    });
    bench.tick(&running);
    bench.tick(&running);
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<(u8, (u64, u64))>("out", 2).concat(), [(1, (50_000, 50_000))]);
    let late: Vec<Side<u64, u64>> = bench.outputs("late", 2).concat();
    assert_eq!(late.len(), 2);
    assert!(late.contains(&Side::Left(10_000)) && late.contains(&Side::Right(20_000)), "{late:?}");
}

/// Refunds are rare. Orders must not wait for them.
#[test]
fn a_source_without_records_does_not_hold_the_other_back() {
    let bench = Bench::new();
    let orders = queue_of((0..10).map(|second| vec![(1_u8, 50_000 + second * 1000_u64)]).collect());
    let refunds = queue_of(Vec::<Vec<(u8, u64)>>::new());
    let running = bench.start(|graph| {
        let marks = Watermarks::ascending().at_most_ahead(seconds(1000)).idle_after(seconds(3));
        let orders = graph.source("orders", source(&orders)).event_time("order-time", |(_, ms)| *ms, marks);
        let refunds = graph.source("refunds", source(&refunds)).event_time("refund-time", |(_, ms)| *ms, marks);
        let joined = orders.left_join_between("refunded", refunds, seconds(0), seconds(1));
        joined.map(|(_, (order, refund))| (order, refund)).sink("out", bench.collection.sink());
        Ok(())
    });
    (0..10).for_each(|_| bench.tick(&running));
    running.stop().expect("it stops");
    let found: Vec<(u64, Option<u64>)> = bench.outputs("out", 10).concat();
    let expected: Vec<_> = (50..58).map(|second| (second * 1000, None)).collect();
    assert_eq!(found, expected);
}

/// Some programs send -1 as a time.
#[test]
fn the_end_of_time_stops_nothing() {
    let bench = Bench::new();
    let events = queue_of(vec![vec![(1_u8, 1000_u64), (1, u64::MAX), (2, u64::MAX)], vec![(1, u64::MAX)]]);
    let running = bench.start(|graph| {
        let marks = Watermarks::ascending().at_most_ahead(Duration::MAX);
        let events = graph.source("events", source(&events)).event_time("time", |(_, ms)| *ms, marks);
        let events = events.drop_duplicates_within("once", |event| *event, Duration::MAX).in_time_order("ordered");
        events.session(Duration::MAX).reduce("sessions", |a, _| a).sink("sessions-out", bench.collection.sink());
        Ok(())
    });
    (0..3).for_each(|_| bench.tick(&running));
    running.stop().expect("it stops");
}
