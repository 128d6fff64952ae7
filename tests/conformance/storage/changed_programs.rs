//! Programs that change between two starts: sources and sinks are removed, added again or renamed.

use std::path::Path;

use millpond::sink::FileSink;
use millpond::source::Queue;
use millpond::{BatchTime, Builder, Graph, Result, Running, StreamingContext, milliseconds, seconds};

use crate::support::*;

/// Counts the words of the named sources for one batch. Returns the newest counts of `a` and `b`.
fn count(
    bench: &Bench,
    sources: &[(&str, &millpond::source::Queue<String>)],
    set: impl Fn(Builder) -> Builder,
) -> Result<Vec<(String, u64)>> {
    let context = set(bench.builder()).open(|graph: &Graph| {
        let mut streams = sources.iter().map(|(name, queue)| graph.source(name, source(queue)));
        let first = streams.next().expect("a source");
        streams
            .fold(first, |all, one| all.union(one))
            .map(|word| (word, 1_u64))
            .update_active_by_key("counts", |ones, total| Some(total.unwrap_or(0) + ones.sum()))
            .sink("out", bench.collection.sink());
        Ok(())
    })?;
    let running = context.start()?;
    bench.tick(&running);
    running.stop_gracefully()?;
    let newest = running.progress().committed.as_ms() / 1000;
    Ok(bench.outputs("out", newest).into_iter().flatten().collect())
}

fn words(words: &[&str]) -> millpond::source::Queue<String> {
    queue_of(vec![words.iter().map(|word| (*word).to_owned()).collect()])
}

fn pairs(expected: &[(&str, u64)]) -> Vec<(String, u64)> {
    expected.iter().map(|(word, n)| ((*word).to_owned(), *n)).collect()
}

#[test]
fn a_source_that_is_left_out_for_one_start_goes_on_from_its_place() {
    let bench = Bench::new();
    let (first, second) = (words(&["a"]), words(&["b", "b"]));
    let both = [("first", &first), ("second", &second)];
    let mut counted = count(&bench, &both, |builder| builder).expect("both");
    counted.sort();
    assert_eq!(counted, pairs(&[("a", 1), ("b", 2)]));
    assert_eq!(count(&bench, &both[..1], |builder| builder).expect("one of them"), counted);
    assert_eq!(count(&bench, &both, |builder| builder).expect("both again").len(), 2, "nothing is read twice");
}

#[test]
fn a_source_with_another_name_has_to_be_named_and_keeps_its_place() {
    let bench = Bench::new();
    let lines = words(&["a"]);
    count(&bench, &[("lines", &lines)], |builder| builder).expect("it runs");
    let refused = count(&bench, &[("words", &lines)], |builder| builder).expect_err("which source is it?").to_string();
    assert!(refused.contains("`lines`") && refused.contains(".renamed(\"lines\", \"words\")"), "{refused}");
    let renamed = count(&bench, &[("words", &lines)], |builder| builder.renamed("lines", "words")).expect("renamed");
    assert_eq!(renamed, pairs(&[("a", 1)]), "nothing is read twice");
    // The call is only needed once.
    assert_eq!(count(&bench, &[("words", &lines)], |builder| builder).expect("as before"), renamed);
}

#[test]
fn a_new_name_is_refused_for_a_source_that_the_program_still_has() {
    let bench = Bench::new();
    let lines = words(&["a"]);
    count(&bench, &[("lines", &lines)], |builder| builder).expect("it runs");
    let both = [("words", &lines), ("lines", &words(&["b"]))];
    let refused = count(&bench, &both, |builder| builder.renamed("lines", "words")).expect_err("whose place is it?");
    assert!(refused.to_string().contains("has a `lines` too"), "{refused}");
}

#[test]
fn a_source_is_not_left_out_while_batches_that_failed_hold_its_records() {
    let bench = Bench::new();
    let (good, bad) = (words(&["a"]), words(&["b"]));
    let start = |with_good: bool, correct: bool, set: &dyn Fn(Builder) -> Builder| {
        let context = set(bench.builder()).open(|graph| {
            let checked = graph.source("bad", source(&bad)).map(move |word| {
                assert!(correct, "it cannot handle {word}");
                word
            });
            let all = if with_good { checked.union(graph.source("good", source(&good))) } else { checked };
            all.sink("out", bench.collection.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    let running = start(true, false, &|builder| builder).expect("it starts");
    bench.clock.advance(seconds(1));
    assert!(
        running
            .await_committed(BatchTime::from_ms(1000), LIMIT)
            .expect_err("the batch fails")
            .to_string()
            .contains("cannot handle b")
    );
    let refused = start(false, true, &|builder| builder).map(|_| ()).expect_err("its record would be lost").to_string();
    assert!(refused.contains("source `good`") && refused.contains("hold records of it"), "{refused}");
    let running = start(true, true, &|builder| builder).expect("put back");
    running.await_committed(BatchTime::from_ms(1000), LIMIT).expect("the batch is computed again");
    running.stop_gracefully().expect("it stops");
    assert_eq!(bench.outputs::<String>("out", 1).concat().len(), 2);
}

#[test]
fn an_operator_with_another_name_keeps_its_state() {
    let bench = Bench::new();
    let queue = queue_of(Vec::new());
    let run = |name: &str, set: &dyn Fn(Builder) -> Builder| -> Result<()> {
        queue.push(vec![("a".to_owned(), 2_u64)]);
        let context = set(bench.builder()).open(|graph| {
            graph
                .source("in", source(&queue))
                .update_active_by_key(name, |new, sum| Some(sum.unwrap_or(0) + new.sum()))
                .sink("out", bench.collection.sink());
            Ok(())
        })?;
        let running = context.start()?;
        bench.tick(&running);
        running.stop_gracefully()
    };
    run("sums", &|builder| builder).expect("it runs");
    run("totals", &|builder| builder.renamed("sums", "totals")).expect("renamed");
    assert_eq!(bench.outputs::<(String, u64)>("out", 2), [pairs(&[("a", 2)]), pairs(&[("a", 4)])]);
}

#[test]
fn acknowledged_records_are_not_dropped_with_their_source_unless_that_is_said() {
    let bench = Bench::new();
    let start = |name: &str, set: &dyn Fn(Builder) -> Builder| {
        let (context, pusher) = set(bench.builder()).open_with(|graph| {
            let (pusher, source) = millpond::source::channel::<String>();
            let pushed = graph.source(name, source);
            pushed.sink("out", bench.collection.sink());
            Ok(pusher)
        })?;
        context.start().map(|running| (running, pusher))
    };
    let (running, pusher) = start("pushed", &|builder| builder).expect("it starts");
    bench.tick(&running);
    pusher.push_blocking("acknowledged".into()).expect("it is in the log");
    running.stop().expect("it stops");
    let refused = start("others", &|builder| builder).map(|_| ()).expect_err("the record waits").to_string();
    assert!(refused.contains("`pushed`") && refused.contains("acknowledged records"), "{refused}");
    let (running, _pusher) = start("others", &|builder| builder.renamed("pushed", "others")).expect("renamed");
    bench.tick(&running);
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<String>("out", 2)[1], ["acknowledged"]);
}

#[test]
fn a_new_name_is_asked_for_as_long_as_batches_hold_records_of_the_one_before() {
    let bench = Bench::new();
    let start = |name: &str, correct: bool, set: &dyn Fn(Builder) -> Builder| {
        let (context, pusher) = set(bench.builder()).open_with(|graph| {
            let (pusher, source) = millpond::source::channel::<String>();
            let pushed = graph.source(name, source);
            let checked = pushed.map(move |word| {
                assert!(correct, "it cannot handle {word}");
                word
            });
            checked.sink("out", bench.collection.sink());
            Ok(pusher)
        })?;
        context.start().map(|running| (running, pusher))
    };
    let renamed = |builder: Builder| builder.renamed("pushed", "others");
    let (running, pusher) = start("pushed", true, &|builder| builder).expect("it starts");
    bench.tick(&running);
    pusher.push_blocking("acknowledged".into()).expect("it is in the log");
    running.stop().expect("it stops");
    let (running, _pusher) = start("others", false, &renamed).expect("renamed");
    bench.clock.advance(seconds(1));
    running.await_committed(BatchTime::from_ms(2000), LIMIT).expect_err("the batch fails");
    let (running, _pusher) = start("others", true, &|builder| builder).expect("it starts");
    let refused = running.await_committed(BatchTime::from_ms(2000), LIMIT).expect_err("whose is it?").to_string();
    assert!(refused.contains("Put the call .renamed(\"pushed\", \"others\") back"), "{refused}");
    let (running, _pusher) = start("others", true, &renamed).expect("put back");
    running.await_committed(BatchTime::from_ms(2000), LIMIT).expect("the batch is computed");
    running.stop_gracefully().expect("it stops");
    assert_eq!(bench.outputs::<String>("out", 2)[1], ["acknowledged"]);
}

/// Counts one more word with this batch interval, and ends the run with `end`.
fn count_at(bench: &Bench, queue: &Queue<String>, interval_ms: u64, end: impl Fn(&Running) -> Result<()>) {
    queue.push(vec!["a".to_owned()]);
    let builder =
        bench.builder().batch_interval(milliseconds(interval_ms)).checkpoint_interval(milliseconds(1000 * interval_ms));
    let context = builder.open(|graph| {
        graph
            .source("in", source(queue))
            .map(|word| (word, 1_u64))
            .update_active_by_key("counts", |ones, total| Some(total.unwrap_or(0) + ones.sum()))
            .sink("out", bench.collection.sink());
        Ok(())
    });
    let running = context.and_then(StreamingContext::start).expect("it starts");
    let planned = running.progress().planned;
    bench.clock.advance(milliseconds(2 * interval_ms));
    running.await_committed(BatchTime::from_ms(planned.as_ms() + 1), LIMIT).expect("the batch commits");
    end(&running).expect("it stops");
}

#[test]
fn h18_no_record_is_lost_when_the_batch_interval_changes_also_with_batches_to_replay() {
    let ends: [fn(&Running) -> Result<()>; 2] = [Running::stop_gracefully, Running::stop];
    for end in ends {
        let (bench, queue) = (Bench::new(), Queue::new());
        let intervals = [1000, 2000, 700, 3000, 1000, 1100];
        intervals.iter().for_each(|interval_ms| count_at(&bench, &queue, *interval_ms, end));
        let records = bench.collection.committed("out").into_iter().flat_map(|batch| batch.records);
        let counts: Vec<String> =
            records.map(|record| String::from_utf8(record.value.unwrap_or_default()).expect("text")).collect();
        assert_eq!(counts, (1..=intervals.len()).map(|n| format!("[\"a\",{n}]")).collect::<Vec<_>>());
    }
}

#[test]
fn a_sink_that_is_left_out_for_a_while_can_come_back() {
    let bench = Bench::new();
    let queue = queue_of(Vec::new());
    let output = bench.directory.path().join("files");
    let run = |number: u32, with_files: bool, set: &dyn Fn(Builder) -> Builder| -> Result<()> {
        queue.push(vec![number]);
        let context = set(bench.builder()).open(|graph| {
            let numbers = graph.source("in", source(&queue));
            if with_files {
                numbers.clone().sink("files", FileSink::text(&output));
            }
            numbers.sink("out", bench.collection.sink());
            Ok(())
        })?;
        let running: Running = context.start()?;
        bench.tick(&running);
        running.stop_gracefully()
    };
    run(1, true, &|builder| builder).expect("both sinks");
    run(2, false, &|builder| builder.removed("files")).expect("one of them");
    run(3, true, &|builder| builder).expect("both again");
    assert_eq!(texts(&output), ["1\n", "3\n"]);
}

#[test]
fn a_file_sink_that_was_removed_can_come_back_with_another_directory() {
    let bench = Bench::new();
    let queue = queue_of(Vec::new());
    let at = |name: &str| bench.directory.path().join(name);
    let run = |number: u32, output: Option<&str>, set: &dyn Fn(Builder) -> Builder| -> Result<()> {
        queue.push(vec![number]);
        let context = set(bench.builder()).open(|graph| {
            let numbers = graph.source("in", source(&queue));
            if let Some(output) = output {
                numbers.clone().sink("files", FileSink::text(at(output)));
            }
            numbers.sink("out", bench.collection.sink());
            Ok(())
        })?;
        let running = context.start()?;
        bench.tick(&running);
        running.stop_gracefully()
    };
    run(1, Some("old"), &|builder| builder).expect("both sinks");
    let moved = run(2, Some("new"), &|builder| builder).expect_err("its cursor is elsewhere").to_string();
    assert!(moved.contains("copy") && moved.contains("/old/_millpond"), "{moved}");
    run(3, None, &|builder| builder.removed("files")).expect("one of them");
    run(4, Some("new"), &|builder| builder).expect("both again");
    // The start without the sink processed two words, because one was pushed for the refused start.
    assert_eq!((texts(&at("old")), texts(&at("new"))), (vec!["1\n".to_owned()], vec!["4\n".to_owned()]));
}

#[test]
fn a_start_that_fails_while_a_sink_comes_back_can_be_made_again() {
    let bench = Bench::new();
    let queue = queue_of(Vec::new());
    let start = |with_second: bool| {
        let context = bench.builder().open(|graph| {
            let numbers = graph.source("in", source(&queue));
            if with_second {
                numbers.clone().sink("second", bench.collection.sink());
            }
            numbers.sink("out", bench.collection.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    for (number, with_second) in [(1, true), (2, false)] {
        queue.push(vec![number]);
        let running = start(with_second).expect("it starts");
        bench.tick(&running);
        running.stop_gracefully().expect("it stops");
    }
    queue.push(vec![3]);
    bench.collection.fail_next_commit("second");
    start(true).map(|_| ()).expect_err("the sink fails");
    let running = start(true).expect("it is back");
    bench.tick(&running);
    running.stop_gracefully().expect("it stops");
    assert_eq!(bench.outputs::<u32>("second", 3).concat(), [1, 3]);
}

#[test]
fn each_sink_that_is_gone_after_a_crash_is_asked_for_and_only_once() {
    let bench = Bench::new();
    let queue = queue_of(vec![vec![1_u32]]);
    let start = |sinks: &[&str], set: &dyn Fn(Builder) -> Builder| {
        let context = set(bench.builder().checkpoint_interval(seconds(1000))).open(|graph| {
            let numbers = graph.source("in", source(&queue));
            sinks.iter().for_each(|sink| numbers.clone().sink(sink, bench.collection.sink()));
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    // Each stop leaves a batch to be replayed.
    let run = |sinks: &[&str], set: &dyn Fn(Builder) -> Builder| {
        let running = start(sinks, set).expect("it starts");
        bench.tick(&running);
        running.stop().expect("it stops");
    };
    run(&["first", "second", "out"], &|builder| builder);
    let one = |builder: Builder| builder.accept_changed_program().removed("first");
    let refused = start(&["out"], &one).map(|_| ()).expect_err("the other is gone too").to_string();
    assert!(refused.contains("sink `second` is not in the program any more"), "{refused}");
    run(&["out"], &|builder| one(builder).removed("second"));
    run(&["out"], &|builder| builder.batch_interval(milliseconds(500)));
}

/// Returns the content of all files that readers of a file sink see, in batch order.
fn texts(output: &Path) -> Vec<String> {
    let mut batches: Vec<_> =
        std::fs::read_dir(output).expect("output").map(|entry| entry.expect("an entry").path()).collect();
    batches.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("batch-")));
    batches.sort();
    let parts = batches.iter().flat_map(|batch| std::fs::read_dir(batch).expect("a batch"));
    parts.map(|part| std::fs::read_to_string(part.expect("a part").path()).expect("text")).collect()
}

#[test]
fn after_a_fall_back_to_an_older_checkpoint_a_failure_is_recovered_from() {
    let bench = Bench::new();
    let queue = queue_of((0..10_u64).map(|n| vec![("a".to_owned(), n)]).collect());
    let start = |checkpoint_s: u64| {
        let context = bench.builder().checkpoint_interval(seconds(checkpoint_s)).open(|graph| {
            graph
                .source("in", source(&queue))
                .update_active_by_key("sums", |new, sum| Some(sum.unwrap_or(0) + new.sum()))
                .sink("out", bench.collection.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start).expect("it starts")
    };
    let running = start(1);
    for second in 1..=4 {
        bench.tick(&running);
        running.await_checkpoint(BatchTime::from_ms(second * 1000), LIMIT).expect("a checkpoint");
    }
    running.stop().expect("it stops");
    let manifests = bench.directory.path().join("pond/checkpoints/manifests");
    let mut found: Vec<_> =
        std::fs::read_dir(manifests).expect("manifests").map(|entry| entry.expect("one").path()).collect();
    found.sort();
    let newest = found.last().expect("a manifest");
    let mut bytes = std::fs::read(newest).expect("bytes");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(newest, bytes).expect("written");

    let running = start(1000);
    bench.tick(&running);
    bench.collection.fail_next_commit("out");
    bench.tick(&running);
    assert_eq!(running.progress().recoveries, 1);
    running.stop().expect("it stops");
    assert_eq!(bench.outputs::<(String, u64)>("out", 6)[5], [("a".to_owned(), 15)]);
}
