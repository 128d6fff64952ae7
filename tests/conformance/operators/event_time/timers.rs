//! `map_with_state` over event time: records and timers in the order of their times, however the input is cut, and over crashes.

use std::collections::BTreeSet;

use millpond::event::Watermarks;
use millpond::prelude::*;
use proptest::prelude::*;

use super::model::{Event, by_key, input, run};
use crate::support::*;

/// A call: its key and time, whether it was for a timer, and how many the key has had since its state was removed.
type Call = (u8, u64, bool, u32);

/// A record sets a timer for before or after its own time. Every seventh removes the state.
fn follow(time_ms: u64, key: &u8, record: Option<Event>, calls: &mut State<'_, u32>) -> Option<Call> {
    let count = calls.get().unwrap_or(&0) + 1;
    assert_eq!(calls.timer_ms(), record.is_none().then_some(time_ms));
    calls.update(count);
    match record {
        Some((_, _, number)) if number % 7 == 6 => calls.remove(),
        Some((_, _, number)) => calls.set_timer(time_ms - 1000 + u64::from(number % 5) * 700),
        // It has passed, so it is called again a millisecond later.
        None if count.is_multiple_of(3) => calls.set_timer(time_ms - 500),
        None => {}
    }
    Some((*key, time_ms, record.is_none(), count))
}

/// Calls by the definition alone: all records are known, and sorted by time.
fn calls(key: u8, mut events: Vec<Event>) -> Vec<Call> {
    events.sort_by_key(|event| event.1);
    let (mut events, mut timers, mut count, mut made) =
        (events.into_iter().peekable(), BTreeSet::new(), 0_u32, Vec::new());
    loop {
        let timer = timers.first().copied().filter(|at_ms| events.peek().is_none_or(|event| *at_ms <= event.1));
        count += 1;
        if let Some(at_ms) = timer {
            timers.remove(&at_ms);
            made.push((key, at_ms, true, count));
            if count.is_multiple_of(3) {
                timers.insert(at_ms + 1);
            }
        } else if let Some((_, at_ms, number)) = events.next() {
            made.push((key, at_ms, false, count));
            if number % 7 == 6 {
                timers.clear();
                count = 0;
            } else {
                timers.insert(at_ms.max(at_ms - 1000 + u64::from(number % 5) * 700));
            }
        } else {
            return made;
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..millpond_test_support::cases(6) })]

    #[test]
    fn et13_records_and_timers_come_in_the_order_of_their_times(input in input()) {
        let found = run(&input, |events, _| events.map_with_state("followed", follow));
        for (key, events) in by_key(input.all()) {
            let found: Vec<Call> = found.iter().copied().filter(|call| call.0 == key).collect();
            prop_assert_eq!(found, calls(key, events));
        }
    }
}

/// Runs one batch with these events, and others that bring the watermark to 100 s. Returns the output.
fn at_100_s(f: impl Fn(u64, &u8, Option<u64>, &mut State<'_, ()>) -> Option<u64> + Send + Sync + 'static) -> Vec<u64> {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![(1_u8, 50_000_u64), (2, 100_000)]]);
    let running = bench.start(|graph| {
        let marks = Watermarks::ascending().at_most_ahead(seconds(1000));
        let events = graph.source("events", source(&queue)).event_time("time", |(_, ms)| *ms, marks);
        events.map_with_state("calls", f).sink("out", bench.collection.sink());
        Ok(())
    });
    bench.tick(&running);
    running.stop().expect("it stops");
    bench.outputs("out", 1).concat()
}

#[test]
fn et14_a_timer_for_the_past_is_called_at_once_and_never_for_ever() {
    let found = at_100_s(|time_ms, _, record, state| {
        state.update(());
        if record.is_some() || time_ms < 50_002 {
            state.set_timer(7_u64);
        }
        Some(time_ms)
    });
    assert_eq!(found, [50_000, 50_000, 50_001, 50_002]);
}

#[test]
fn et15_each_timer_is_called_once_in_order_and_goes_with_the_state() {
    let found = at_100_s(|time_ms, _, record, state| {
        if record.is_some() {
            state.update(());
            [80_000_u64, 60_000, 60_000, 70_000, 65_000, 90_000].into_iter().for_each(|at_ms| state.set_timer(at_ms));
            state.cancel_timer(65_000_u64);
        } else if time_ms == 80_000 {
            state.remove();
        }
        Some(time_ms)
    });
    assert_eq!(found, [50_000, 60_000, 70_000, 80_000]);
}

/// A timer's call may cancel its own time, and set others for the end of time.
#[test]
fn cancelling_a_timer_leaves_the_next_one() {
    let found = at_100_s(|time_ms, _, record, state| {
        if record.is_some() {
            state.update(());
            state.set_timer(60_000_u64);
            state.set_timer(60_001_u64);
        } else {
            state.cancel_timer(time_ms);
            state.set_timer(u64::MAX);
        }
        Some(time_ms)
    });
    assert_eq!(found, [50_000, 60_000, 60_001]);
}

#[test]
fn a_timer_needs_a_state() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![(1_u8, 50_000_u64), (2, 100_000)]]);
    let running = bench.start(|graph| {
        let marks = Watermarks::ascending().at_most_ahead(seconds(1000));
        let events = graph.source("events", source(&queue)).event_time("time", |(_, ms)| *ms, marks);
        let calls = events.map_with_state("calls", |time_ms, _, _, state: &mut State<'_, ()>| {
            state.set_timer(time_ms + 1);
            Some(time_ms)
        });
        calls.sink("out", bench.collection.sink());
        Ok(())
    });
    bench.clock.advance(seconds(1));
    let error = running.await_termination().expect_err("the timer would be lost");
    assert!(error.to_string().contains("`calls` sets a timer for a key without state"), "{error}");
}
