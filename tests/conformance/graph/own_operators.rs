//! What operators of other crates build on: a name and a description for a stream, and its graph.

use millpond::{BatchTime, DStream, Running, StreamingContext, seconds};

use crate::support::*;

/// Keeps the words with at least `shortest` letters.
fn long_words(words: DStream<'_, String>, shortest: usize) -> DStream<'_, String> {
    words
        .named("long-words", &format!("with at least {shortest} letters"))
        .transform(move |words, _time| words.filter(move |word| word.len() >= shortest))
}

#[test]
fn h17_a_description_that_has_changed_while_batches_are_to_be_replayed_is_named() {
    let bench = Bench::replaying();
    let queue = queue_of(words("a, bb, ccc | dddd"));
    let start = |shortest: usize| -> millpond::Result<Running> {
        let context = bench.builder().open(|graph| {
            long_words(graph.source("in", source(&queue)), shortest).sink("out", bench.collection.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    let running = start(2).expect("it starts");
    (0..2).for_each(|_| bench.tick(&running));
    running.stop().expect("it stops");
    let refused = start(3).expect_err("another description").to_string();
    for part in ["`long-words`", "with at least 2 letters", "with at least 3 letters", "2000 ms"] {
        assert!(refused.contains(part), "{refused}");
    }
    start(2).and_then(|running| running.stop()).expect("the description is the same again");
    assert_eq!(bench.outputs::<String>("out", 2), [vec!["bb", "ccc"], vec!["dddd"]]);
}

#[test]
fn an_error_in_a_transform_shows_where_that_was_called() {
    let bench = Bench::new();
    let queue = queue_of(words("a"));
    let running = bench.start(|graph| {
        let named = graph.source("in", source(&queue)).named("parsed", "");
        let parsed = named.transform(|words, _time| words.try_map(|word| word.parse::<u64>()));
        parsed.sink("out", bench.collection.sink());
        Ok(())
    });
    bench.clock.advance(seconds(1));
    let error = running.await_committed(BatchTime::from_ms(1000), LIMIT).expect_err("`a` is no number").to_string();
    assert!(error.contains("transform at graph/own_operators.rs:") && error.contains(".try_map`"), "{error}");
}

#[test]
fn names_and_descriptions_are_checked_when_the_context_opens() {
    let bench = Bench::new();
    let queue = queue_of(words("a"));
    let opened = bench.builder().open(|graph| {
        let twice = long_words(long_words(graph.source("in", source(&queue)), 1), 2);
        twice.named("long", &"x".repeat(10_001)).sink("out", bench.collection.sink());
        Ok(())
    });
    let error = opened.expect_err("both are wrong").to_string();
    assert!(error.contains("two parts are named `long-words`"), "{error}");
    assert!(error.contains("the description of `long` has 10001 bytes"), "{error}");
}

#[test]
fn a_stream_in_fewer_partitions_keeps_its_records_and_their_order() {
    let numbers = vec![(0..10).collect::<Vec<u64>>()];
    let partitions = run_ordered(numbers.clone(), 1, |numbers| numbers.glom());
    assert_eq!(partitions[0].len(), 2);
    assert_eq!(run_ordered(numbers, 1, |numbers| numbers.coalesce(1).glom()), [[partitions[0].concat()]]);
}

#[test]
fn a_function_of_a_partition_can_fail() {
    let bench = Bench::new();
    let queue = queue_of(words("1, 2 | 3, x"));
    let running = bench.start(|graph| {
        let words = graph.source("in", source(&queue));
        let numbers =
            words.try_map_partitions(|words| words.map(|word| word.parse::<u64>()).collect::<Result<Vec<_>, _>>());
        numbers.sink("out", bench.collection.sink());
        Ok(())
    });
    bench.tick(&running);
    bench.clock.advance(seconds(1));
    let error = running.await_committed(BatchTime::from_ms(2000), LIMIT).expect_err("`x` is no number").to_string();
    assert!(error.contains("try_map_partitions at graph/") && error.contains("invalid digit"), "{error}");
    assert_eq!(bench.outputs::<u64>("out", 2), [vec![1, 2], vec![]]);
}
