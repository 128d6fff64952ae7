//! Batches that were missed, because of downtime or because the clock jumped forward.

use millpond::{BatchTime, DStream, Graph, MissedSlides, Result, Running, minutes, seconds};
use serde::Serialize;

use crate::support::*;

/// Advances the clock by several seconds at once, and waits for the newest batch.
fn jump(bench: &Bench, running: &Running, seconds_on: u64) {
    let newest = BatchTime::from_ms(running.progress().planned.as_ms() + seconds_on * 1000);
    bench.clock.advance(seconds(seconds_on));
    running.await_committed(newest, LIMIT).expect("the missed batches commit");
}

#[test]
fn elements_of_a_queue_belong_to_their_batches_when_several_are_due_at_once() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1], vec![], vec![3, 4], vec![], vec![], vec![6]]);
    let running = bench.start(|graph| {
        graph.source("in", source(&queue)).sink("out", bench.collection.sink());
        Ok(())
    });
    jump(&bench, &running, 6);
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<i32>("out", 6), [vec![1], vec![], vec![3, 4], vec![], vec![], vec![6]]);
}

#[test]
fn long_downtime_is_caught_up_in_pieces_that_are_committed_one_by_one() {
    const MISSED: u64 = 5000;
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1]]);
    let count = |graph: &Graph| {
        graph.source("in", source(&queue)).count().sink("out", bench.collection.sink());
        Ok(())
    };
    let running = bench.start(count);
    bench.tick(&running);
    running.stop().expect("it stops");
    bench.clock.advance(seconds(MISSED));
    let running = bench.start(count);
    running.await_committed(BatchTime::from_ms((MISSED + 1) * 1000), LIMIT).expect("it catches up");
    assert_eq!(running.progress().missed_batches, 0);
    running.stop().expect("it stops");
    let committed = bench.collection.committed("out");
    let counts: usize = committed.iter().map(|batch| batch.records.len()).sum();
    assert_eq!(counts as u64, MISSED + 1, "a count for each batch");
    assert!(committed.len() > 3, "all of it in {} commits", committed.len());
}

#[test]
fn files_that_came_during_downtime_belong_to_the_batches_of_their_times() {
    let bench = Bench::new();
    let (input, output) = (bench.directory.path().join("in"), bench.directory.path().join("out"));
    std::fs::create_dir(&input).expect("a directory");
    let put = |name: &str, second: u64| {
        let path = input.join(name);
        std::fs::write(&path, format!("{name}\n")).expect("written");
        let file = std::fs::File::options().write(true).open(&path).expect("opened");
        file.set_modified(std::time::UNIX_EPOCH + seconds(second)).expect("its time is set");
    };
    let start = || {
        bench.start(|graph| {
            let lines = graph.source("lines", millpond::source::FileSource::directory(&input).existing_files(true));
            lines.clone().sink("out", bench.collection.sink());
            lines.sink("files", millpond::sink::FileSink::text(&output));
            Ok(())
        })
    };
    let running = start();
    put("first", 1);
    bench.tick(&running);
    running.stop().expect("it stops");
    [("seventh", 7), ("eighth", 8), ("ninth", 9)].into_iter().for_each(|(name, second)| put(name, second));
    bench.clock.advance(seconds(10));
    let running = start();
    running.await_committed(BatchTime::from_ms(11_000), LIMIT).expect("it catches up");
    running.stop().expect("it stops");
    let mut expected = vec![Vec::<String>::new(); 11];
    [(1, "first"), (7, "seventh"), (8, "eighth"), (9, "ninth")]
        .into_iter()
        .for_each(|(at, name)| expected[at - 1].push(name.into()));
    assert_eq!(bench.outputs::<String>("out", 11), expected);
}

#[test]
fn each_missed_slide_of_a_window_has_a_directory_of_its_own() {
    let bench = Bench::new();
    let output = bench.directory.path().join("out");
    let queue = queue_of(vec![vec!["a".to_owned()]]);
    let start = || {
        bench.start(|graph| {
            let counts = graph.source("in", source(&queue)).count_by_window("recent", seconds(4), seconds(2));
            counts.sink("files", millpond::sink::FileSink::text(&output));
            Ok(())
        })
    };
    let running = start();
    bench.tick(&running);
    running.stop().expect("it stops");
    bench.clock.advance(seconds(8));
    let running = start();
    running.await_committed(BatchTime::from_ms(9000), LIMIT).expect("it catches up");
    running.stop().expect("it stops");
    let count = |second: u64| std::fs::read_to_string(output.join(format!("batch-{:013}/part-00000", second * 1000)));
    let counts: Vec<_> = (1..=9).map(|second| count(second).ok()).collect();
    let expected = [None, Some("1\n"), None, Some("1\n"), None, Some("0\n"), None, Some("0\n"), None];
    assert_eq!(counts, expected.map(|count| count.map(str::to_owned)));
}

/// Starts a pipeline with a window, sends it keys, and then has downtime. Returns the output of each batch after that.
fn down_for<U: Serialize + serde::de::DeserializeOwned + Send + Ord + 'static>(
    down_s: u64,
    missed: MissedSlides,
    window: impl for<'g> Fn(DStream<'g, (u64, u64)>) -> DStream<'g, U>,
) -> Vec<(u64, Vec<U>)> {
    let bench = Bench::new();
    let queue = queue_of(vec![(0..50).map(|n| (n, 1)).collect(), vec![(1, 5)]]);
    let open = || -> Result<Running> {
        let builder = bench.builder().missed_slides(missed);
        let context = builder.open(|graph| {
            window(graph.source("in", source(&queue))).sink("out", bench.collection.sink());
            Ok(())
        })?;
        context.start()
    };
    let running = open().expect("it starts");
    (0..3).for_each(|_| bench.tick(&running));
    running.stop().expect("it stops");
    let before = bench.collection.committed("out").len();
    bench.clock.advance(seconds(down_s));
    let running = open().expect("it starts again");
    running.await_committed(BatchTime::from_ms((3 + down_s) * 1000), LIMIT).expect("it catches up");
    running.stop().expect("it stops");
    let since = bench.collection.committed("out").split_off(before);
    let decode = |value: &Option<Vec<u8>>| serde_json::from_slice(value.as_deref().unwrap_or_default()).expect("JSON");
    let output =
        |batch: &millpond_testkit::Collected| batch.records.iter().map(|record| decode(&record.value)).collect();
    let mut outputs: Vec<(u64, Vec<U>)> =
        since.iter().map(|batch| (batch.batch.as_ms() / 1000, output(batch))).collect();
    outputs.retain(|(_, output)| !output.is_empty());
    outputs.iter_mut().for_each(|(_, output)| output.sort());
    outputs
}

#[test]
fn of_the_missed_slides_of_a_window_only_the_newest_is_computed_if_that_is_wanted() {
    fn sums(pairs: DStream<'_, (u64, u64)>) -> DStream<'_, (u64, u64)> {
        pairs.reduce_by_key_and_window_incremental("sums", |a, b| a + b, |a, b| a - b, minutes(1), seconds(10))
    }
    // 43 s after the start the window still contains everything. The slides at 10, 20, 30 and 40 s were missed.
    let newest = down_for(40, MissedSlides::Newest, sums);
    let expected: Vec<(u64, u64)> = (0..50).map(|n| (n, if n == 1 { 6 } else { 1 })).collect();
    // Committed together with the other batches missed until the restart.
    assert_eq!(newest, [(43, expected)]);
    let all: usize = down_for(40, MissedSlides::All, sums).iter().map(|(_, output)| output.len()).sum();
    assert_eq!(all, 4 * 50);
}

#[test]
fn a_week_of_missed_slides_takes_little_if_only_the_newest_is_wanted() {
    fn most(pairs: DStream<'_, (u64, u64)>) -> DStream<'_, (u64, u64)> {
        pairs.reduce_by_key_and_window("most", u64::max, minutes(10), seconds(1))
    }
    assert_eq!(down_for(7 * 86_400, MissedSlides::Newest, most), [], "the window is empty after a week");
}

#[test]
fn a_pipeline_without_windows_and_counts_commits_its_downtime_as_one() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1], vec![2]]);
    let start = || {
        bench.start(|graph| {
            graph.source("in", source(&queue)).sink("out", bench.collection.sink());
            Ok(())
        })
    };
    let running: Running = start();
    bench.tick(&running);
    running.stop().expect("it stops");
    bench.clock.advance(seconds(100_000));
    let running = start();
    running.await_committed(BatchTime::from_ms(100_001_000), LIMIT).expect("it catches up");
    running.stop().expect("it stops");
    assert!(bench.collection.committed("out").len() <= 4);
    assert_eq!(bench.outputs::<i32>("out", 2), [[1], [2]]);
}

#[test]
fn a_graceful_stop_takes_all_that_waits_at_once_and_stays_with_the_clock() {
    let bench = Bench::new();
    let queue = queue_of((0..1000_i64).map(|n| vec![n]).collect());
    let control = millpond::rate::Backpressure::pid(millpond::rate::PidSettings::default()).initial_rate(10.0);
    let context = bench.builder().backpressure(control).open(|graph| {
        let waiting = millpond::source::QueueSource::all_waiting(&queue).replayable();
        graph.source("in", waiting).sink("out", bench.collection.sink());
        Ok(())
    });
    let running = context.and_then(millpond::StreamingContext::start).expect("it starts");
    bench.tick(&running);
    running.stop_gracefully().expect("it stops");
    let committed = bench.collection.committed("out");
    assert_eq!(committed.iter().map(|batch| batch.records.len()).sum::<usize>(), 1000);
    let newest = running.progress().planned;
    assert!(newest <= BatchTime::from_ms(2000), "batches up to {newest}, the clock shows 1 s");
}
