//! A run to the end of the input, over real files.

use std::path::Path;

use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond::{Builder, ErrorKind};

use crate::support::{queue_of, source};

fn builder(place: &Path) -> Builder {
    StreamingContext::builder("end").directory(place.join("pond")).batch_interval(milliseconds(50))
}

fn write(place: &Path, name: &str, text: &str) {
    std::fs::create_dir_all(place.join("in")).unwrap();
    std::fs::write(place.join("in").join(name), text).unwrap();
}

fn numbers<'g>(graph: &Graph<'g>, place: &Path) -> DStream<'g, u64> {
    graph.source("in", FileSource::directory(place.join("in")).json().quiet_time(milliseconds(300)))
}

const START_S: u64 = 1_700_000_040;

/// Each number is a count of seconds.
fn timed(numbers: DStream<'_, u64>) -> EventStream<'_, ((), u64)> {
    let watermarks = Watermarks::bounded_out_of_orderness(minutes(60));
    numbers.event_time("time", |second| (START_S + second) * 1000, watermarks).key_by(|_| ())
}

#[test]
fn without_event_time_the_next_run_continues() {
    let place = tempfile::tempdir().unwrap();
    let total = || {
        let totals = builder(place.path()).collect(|graph| {
            Ok(numbers(graph, place.path()).map(|number| ((), number)).fold_state("total", 0, |sum, one| sum + one))
        });
        totals.unwrap().pop().map(|(_, total)| total)
    };
    write(place.path(), "a.json", &"1\n".repeat(20_000));
    assert_eq!(total(), Some(20_000));
    assert_eq!(total(), None);
    // The last line has no line end.
    write(place.path(), "b.json", "2\n3");
    assert_eq!(total(), Some(20_005));
}

#[test]
fn all_windows_close_and_further_input_is_refused() {
    let place = tempfile::tempdir().unwrap();
    let sums = || {
        builder(place.path()).collect(|graph| {
            let by_minute = timed(numbers(graph, place.path())).tumbling(minutes(1)).reduce("minutes", |a, b| a + b);
            let by_day = by_minute.map(|(_, sum)| ((), sum)).session(minutes(5)).reduce("sessions", |a, b| a + b);
            Ok(by_day.map(|(_, sum)| sum).into_stream())
        })
    };
    write(place.path(), "a.json", "1\n70\n1000\n2\n");
    assert_eq!(sums().unwrap(), [73, 1000]);
    assert_eq!(sums().unwrap(), [0; 0]);
    write(place.path(), "b.json", "9000\n");
    let error = sums().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration);
    assert!(error.to_string().contains("`time` has run to its end") && error.to_string().contains("new directory"));
}

#[test]
fn timers_go_on_up_to_the_newest_record_and_the_last_ones_fire_once() {
    let (place, queue) = (tempfile::tempdir().unwrap(), queue_of(vec![vec![0], vec![35]]));
    let calls = builder(place.path()).collect(|graph| {
        let by_number = timed(graph.source("in", source(&queue))).map(|(_, second)| (second, ()));
        let calls = by_number.map_with_state("ticks", |time_ms, key, _, state: &mut State<'_, ()>| {
            state.update(());
            state.set_timer(time_ms + 10_000);
            Some((*key, time_ms / 1000 - START_S))
        });
        Ok(calls.into_stream())
    });
    let mut calls = calls.unwrap();
    calls.sort();
    assert_eq!(calls, [(0, 0), (0, 10), (0, 20), (0, 30), (35, 35), (35, 45)]);
}
