//! Compares the window with the built-in one, and checks its errors.

use fallible_windows::TryReduceByWindow;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_testkit::TestPond;

#[test]
fn the_window_equals_the_built_in_one_also_after_crashes() {
    let mut pond = TestPond::new(|graph| {
        // Joining words depends on their order, within and across the partitions.
        let words = graph.source("words", FileSource::directory("words")).repartition(3);
        let built_in = words.clone().reduce_by_window("built-in", |a, b| a + &b, seconds(3), seconds(1));
        built_in.sink("built-in-out", FileSink::text("built-in"));
        let own = words.try_reduce_by_window("own", |a, b| Ok::<_, String>(a + &b), seconds(3));
        own.sink("own-out", FileSink::text("own"));
        Ok(())
    });
    let mut lengths = Vec::new();
    for batch in ["a b c d e", "f", "", "", "", "g h", "i", "j k l m"] {
        pond.feed("words", batch.split_whitespace()).tick();
        let own = pond.new_output("own-out").values;
        assert_eq!(own, pond.new_output("built-in-out").values, "after the batch {batch:?}");
        lengths.push(own.iter().map(|joined| joined.as_str().map_or(0, str::len)).sum::<usize>());
        pond.crash();
    }
    assert_eq!(lengths, [5, 6, 6, 1, 0, 2, 3, 7]);
}

#[test]
fn an_error_of_the_function_stops_the_context_and_names_its_place() {
    let mut pond = TestPond::new(|graph| {
        let numbers = graph.source("numbers", FileSource::directory("numbers").json::<u8>());
        let sums = numbers.try_reduce_by_window("sum", |a, b| a.checked_add(b).ok_or("the sum overflows"), seconds(2));
        sums.sink("sums", FileSink::text("sums"));
        Ok(())
    });
    pond.feed("numbers", ["200"]).tick();
    let error = pond.feed("numbers", ["100"]).try_tick().expect_err("200 + 100 is no u8").to_string();
    assert!(error.contains("try_map_partitions at src/lib.rs:") && error.contains("the sum overflows"), "{error}");
    assert_eq!(pond.output("sums"), [200]);
}

#[test]
fn a_length_that_is_no_multiple_of_the_slide_is_refused() {
    let opened = StreamingContext::builder("numbers").batch_interval(seconds(2)).open(|graph| {
        let numbers = graph.source("numbers", QueueSource::one_at_a_time(&Queue::<u64>::new()));
        numbers.try_reduce_by_window("sum", |a, b| a.checked_add(b).ok_or("overflow"), seconds(3)).print();
        Ok(())
    });
    let error = opened.expect_err("3 s is no multiple of 2 s").to_string();
    assert!(error.contains("the length of `sum` is 3s"), "{error}");
}
