//! A backlog does not wait for the clock, unless the program depends on regular batches.

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::channel;

use super::real_time::{App, Numbers, start};
use crate::support::until;

const RECORDS: usize = 60_000;

/// The interval is longer than any wait of the tests.
fn hourly(app: &App, pipeline: impl FnOnce(&Graph<'_>)) -> Running {
    start(app.builder().batch_interval(minutes(60)), pipeline).unwrap()
}

#[test]
fn a_backlog_is_read_to_its_end_once_also_across_a_kill() {
    let (app, log) = (App::new(), Numbers::default());
    for count in [1, 2 * RECORDS] {
        let running = hourly(&app, |graph| app.sink(graph.source("in", log.add(RECORDS).source())));
        app.output::<u64>(count);
        running.stop().unwrap();
    }
    let mut numbers = Vec::from_iter(app.output::<usize>(0).into_iter().map(|(_, number)| number));
    numbers.sort_unstable();
    assert!(numbers.into_iter().eq(0..2 * RECORDS));
    assert!(app.out.lock().batches.is_sorted_by(|a, b| a < b));
}

#[test]
fn a_backlog_that_is_fetched_slowly_is_read_to_its_end() {
    let (app, log) = (App::new(), Numbers::slow(milliseconds(30)));
    let running = hourly(&app, |graph| app.sink(graph.source("in", log.add(RECORDS).source())));
    assert_eq!(app.output::<u64>(RECORDS).len(), RECORDS);
    running.stop().unwrap();
}

#[test]
fn a_push_does_not_wait_behind_the_backlog_of_another_source() {
    let (app, log) = (App::new(), Numbers::slow(milliseconds(30)));
    for (interval, count) in [(milliseconds(10), 1), (minutes(60), 2)] {
        let (pusher, pushes) = channel::<u64>();
        let running = start(app.builder().batch_interval(interval), |graph| {
            let backlog = graph.source("in", log.source()).filter(|_| false);
            app.sink(backlog.union(graph.source("pushes", pushes)));
        });
        let running = running.unwrap();
        pusher.push_blocking(7).unwrap();
        assert_eq!(app.output::<u64>(count).len(), count);
        if count == 1 { running.stop_gracefully() } else { running.stop() }.unwrap();
        log.add(2 * RECORDS);
    }
}

#[test]
fn windows_of_event_time_are_complete() {
    let (app, log) = (App::new(), Numbers::default());
    let running = hourly(&app, |graph| {
        let times = graph.source("in", log.add(RECORDS + 10).source());
        let ones = times.event_time("time", |ms| *ms, Watermarks::ascending()).map(|_| (0_u8, 1_u64));
        app.sink(ones.tumbling(seconds(6)).reduce("counts", |a, b| a + b).into_stream().map(|(_, count)| count));
    });
    assert_eq!(Vec::from_iter(app.output::<u64>(10).into_iter().map(|(_, count)| count)), [6000; 10]);
    running.stop().unwrap();
}

#[test]
fn limits_windows_and_whatever_sees_each_batch_keep_the_interval() {
    let started = ["rate", "records", "window", "for_each_rdd", "sink"].map(|case| {
        let (app, source) = (App::new(), Numbers::default().add(RECORDS).source());
        app.out.lock().needs_every_batch = case == "sink";
        let source = match case {
            "rate" => source.max_rate_per_partition(20_000),
            "records" => source.max_records_per_partition(20_000),
            _ => source,
        };
        let running = start(app.builder().batch_interval(seconds(1)), |graph| {
            let few = graph.source("in", source).filter(|number| number % 1000 == 0);
            if case == "for_each_rdd" {
                few.clone().for_each_rdd(|_, _| Ok(()));
            }
            app.sink(if case == "window" { few.window("recent", seconds(2), seconds(1)) } else { few });
        });
        (case, app, running.unwrap())
    });
    for (case, app, running) in started {
        until("two batches", || app.out.lock().batches.len() >= 2);
        running.stop().unwrap();
        assert!(app.out.lock().batches.iter().all(|ms| ms % 1000 == 0), "{case}");
    }
}

#[test]
fn pushes_that_fill_the_memory_do_not_wait_for_the_clock() {
    let (app, (pusher, pushes)) = (App::new(), channel::<String>());
    let builder = app.builder().batch_interval(minutes(60)).memory(mebibytes(32));
    let running = start(builder, |graph| app.sink(graph.source("in", pushes).map(|text| text.len()))).unwrap();
    let pushing = std::thread::spawn(move || (0..100).try_for_each(|_| pusher.push_blocking("x".repeat(400_000))));
    until("all pushes", || pushing.is_finished());
    pushing.join().unwrap().unwrap();
    running.stop_gracefully().unwrap();
    assert_eq!(app.output::<u64>(100).len(), 100);
}

#[test]
fn only_a_sink_that_takes_pieces_gets_the_output_of_a_task_in_several_writes() {
    for takes_pieces in [false, true] {
        let (app, (pusher, pushed)) = (App::new(), channel());
        let mut seen = app.out.lock();
        (seen.shares_commits, seen.takes_pieces) = (true, takes_pieces);
        drop(seen);
        let running = start(app.builder().memory(64 << 20), |graph| {
            app.sink(graph.source("in", pushed).flat_map(|count| std::iter::repeat_n("x".repeat(1000), count)));
        });
        pusher.push(20_000).wait().unwrap();
        assert_eq!(app.output::<String>(20_000).len(), 20_000);
        assert_eq!(app.out.lock().writes > 1, takes_pieces);
        running.unwrap().stop().unwrap();
    }
}
