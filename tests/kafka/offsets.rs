//! Offsets across restarts, with a complete context.

use millpond::source::DataLoss;
use std::time::Duration;

use millpond::{Running, StreamingContext, milliseconds};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, Producer};
use millpond_kafka::KafkaSource;
use millpond_testkit::Collection;

use crate::input::{LIMIT, eventually};
use crate::output::topic;

#[test]
fn q4_every_record_is_in_the_state_exactly_once_over_a_restart() {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let (input, app, place) = (topic(1), unique_name("app"), tempfile::tempdir().expect("a directory"));
    let collection = Collection::new();
    let start = || -> Running {
        let context = StreamingContext::builder(&app)
            .directory(place.path().join("pond"))
            .batch_interval(milliseconds(50))
            .checkpoint_interval(milliseconds(200))
            .open(|graph| {
                graph
                    .source("numbers", KafkaSource::subscribe(brokers, [&input]).utf8())
                    .map(|number| ((), number.parse::<u64>().expect("a number")))
                    .update_state_by_key("sum", |new, old| Some(old.unwrap_or(0) + new.sum()))
                    .map(|((), sum)| sum)
                    .sink("out", collection.sink());
                Ok(())
            });
        context.and_then(StreamingContext::start).expect("it starts")
    };
    let sums = || -> Vec<u64> {
        let batches = collection.committed("out");
        let records = batches.iter().flat_map(|batch| &batch.records);
        records
            .map(|record| serde_json::from_slice(record.value.as_deref().unwrap_or_default()).expect("a sum"))
            .collect()
    };
    let until = |sum: u64| {
        let since = std::time::Instant::now();
        while sums().last() != Some(&sum) {
            assert!(since.elapsed() < LIMIT, "{sum} did not come: {:?}", sums());
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    let produce = |numbers: std::ops::RangeInclusive<u64>| {
        let records = numbers.map(|number| Outgoing::value(number.to_string()).partition(0));
        Producer::new(brokers).expect("a producer").produce(&input, records).expect("produced");
    };

    let running = start();
    produce(1..=10);
    until(55);
    running.stop().expect("it stops, as killed");
    produce(11..=15);
    let running = start();
    produce(16..=20);
    until(210);
    running.stop_gracefully().expect("it stops");
    let sums = sums();
    assert!(sums.is_sorted() && sums.last() == Some(&210), "nothing twice, nothing missing: {sums:?}");
}

#[test]
fn a_recreated_topic_needs_no_more_after_a_kill_than_after_a_graceful_stop() {
    lose_the_topic(false);
}

#[test]
fn an_application_whose_replay_has_lost_its_topic_starts_when_the_program_accepts_that() {
    lose_the_topic(true);
}

fn lose_the_topic(replays: bool) {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let (input, app, place) = (topic(1), unique_name("app"), tempfile::tempdir().expect("a directory"));
    let collection = Collection::new();
    let start = |lost: DataLoss| {
        let builder = StreamingContext::builder(&app)
            .directory(place.path().join("pond"))
            .batch_interval(milliseconds(50))
            .checkpoint_interval(milliseconds(3_600_000))
            .test_hooks(millpond_engine::testing::TestHooks { replays, ..Default::default() });
        let context = builder.open(|graph| {
            let source = KafkaSource::subscribe(brokers, [&input]).on_data_loss(lost);
            graph.source("texts", source.utf8()).sink_value("out", collection.sink(), String::clone);
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    let seen = || -> Vec<String> {
        let batches = collection.committed("out");
        let values = batches.iter().flat_map(|batch| &batch.records).map(|record| record.value.clone());
        values.map(|value| String::from_utf8(value.unwrap_or_default()).expect("text")).collect()
    };
    let produce = |text: &str| {
        let record = Outgoing::value(text).partition(0);
        Producer::new(brokers).expect("a producer").produce(&input, [record]).expect("produced");
    };
    let running = start(DataLoss::Stop).expect("it starts");
    produce("old");
    eventually("the first output", || (seen() == ["old"]).then_some(()));
    running.stop().expect("it stops, as killed");
    KafkaBroker::shared().delete_topic(&input).expect("a deletion");
    KafkaBroker::shared().create_topic(&input, 1, &[]).expect("a topic");
    produce("new");
    // Each error names the next step.
    let why = |outcome: millpond::Result<Running>| match outcome {
        Err(error) => error.to_string(),
        Ok(running) => running.await_termination_for(LIMIT).expect_err("an error").to_string(),
    };
    // The old topic may have had further records.
    let text = why(start(DataLoss::Stop));
    assert!(text.contains("on_data_loss(DataLoss::Skip)"), "{text}");
    let running = start(DataLoss::Skip).expect("it starts");
    eventually("output of the new topic", || (seen() == ["old", "new"]).then_some(()));
    running.stop_gracefully().expect("it stops");
    // From then on, the setting is not needed.
    start(DataLoss::Stop).expect("it starts").stop_gracefully().expect("it stops");
}

#[test]
fn a_source_with_another_name_goes_on_at_its_offset() {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let (input, app, place) = (topic(1), unique_name("app"), tempfile::tempdir().expect("a directory"));
    let collection = Collection::new();
    let start = |name: &str, renamed: Option<&str>| {
        let mut builder = StreamingContext::builder(&app).directory(place.path().join("pond"));
        if let Some(old) = renamed {
            builder = builder.renamed(old, name);
        }
        let context = builder.batch_interval(milliseconds(50)).open(|graph| {
            graph.source(name, KafkaSource::subscribe(brokers, [&input]).utf8()).sink("out", collection.sink());
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    let produce = |text: &str| {
        let record = Outgoing::value(text).partition(0);
        Producer::new(brokers).expect("a producer").produce(&input, [record]).expect("produced");
    };
    let until = |count: usize| {
        let seen = || collection.committed("out").iter().map(|batch| batch.records.len()).sum::<usize>();
        eventually("output", || (seen() >= count).then_some(()));
        assert_eq!(seen(), count, "nothing is read twice");
    };
    produce("old");
    let running = start("lines", None).expect("it starts");
    until(1);
    running.stop_gracefully().expect("it stops");
    let refused = start("words", None).map(|_| ()).expect_err("it would be read from its beginning").to_string();
    assert!(refused.contains(".renamed(\"lines\", \"words\")"), "{refused}");
    let running = start("words", Some("lines")).expect("it starts");
    produce("new");
    until(2);
    running.stop_gracefully().expect("it stops");
}
