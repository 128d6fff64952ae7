//! Event time over real partitions: neither downtime nor a silent partition makes a record late.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use millpond::event::Watermarks;
use millpond::kafka::{KafkaSink, KafkaSource};
use millpond::prelude::*;
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{LIMIT, Outgoing, Producer, Record, read_committed, wait_until};
use millpond_testkit::{Collected, CollectedRecord, Collection, TestPond, json};

use crate::output::topic;

/// A full hour in 2024.
const HOUR_S: u64 = 1_714_996_800;
const IDLE: Duration = Duration::from_millis(400);

/// Counts the events of each minute. An event is its time in seconds.
fn start(name: &str, directory: &Path, input: &str, output: &str, late: &str) -> Running {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let context = StreamingContext::builder(name)
        .directory(directory)
        .batch_interval(milliseconds(50))
        .open(|graph| {
            let marks = Watermarks::bounded_out_of_orderness(seconds(5)).idle_after(IDLE);
            let events = graph.source("events", KafkaSource::subscribe(brokers, [input]).json::<u64>());
            let events = events.event_time("time", |time_s| time_s * 1000, marks).map(|time_s| ((), time_s));
            let counts = events.tumbling(minutes(1)).fold("counts", 0_u64, |count, _| count + 1, |a, b| a + b);
            let (counts, late_events) = counts.split_late::<((), u64)>();
            counts
                .map(|((_, window), count)| (window.start_ms / 1000, count))
                .sink("out", KafkaSink::to(brokers, output));
            late_events.map(|late| late.record.1).sink("late", KafkaSink::to(brokers, late));
            Ok(())
        })
        .expect("the pipeline opens");
    context.start().expect("it starts")
}

/// Writes an event a second, one partition after the other. The last partition gets none.
fn write(producer: &mut Producer, input: &str, minutes: Range<u64>) {
    for partition in 0..3 {
        let mine = (minutes.start * 60..minutes.end * 60).filter(|second| second % 3 == partition);
        let events = mine.map(|second| Outgoing::value((HOUR_S + second).to_string()).partition(partition as i32));
        producer.produce(input, events).expect("the events are written");
    }
}

#[test]
fn et5_neither_downtime_nor_a_silent_partition_makes_a_record_late() {
    let (input, output, late) = (topic(4), unique_name("out"), topic(1));
    // The results have the times of their windows, which are older than a broker keeps records by default.
    KafkaBroker::shared().create_topic(&output, 2, &[("retention.ms", "-1")]).expect("a topic");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let mut producer = Producer::new(brokers).expect("a producer");
    let wait_for = |minutes: u64| {
        wait_until(LIMIT, "the minutes", || {
            let counts = read_committed(brokers, &output)?;
            Ok((counts.len() as u64 >= minutes).then_some(counts))
        })
        .expect("the windows close")
    };
    let expect = |counts: Vec<Record>, minutes: u64| {
        let found: BTreeMap<String, String> =
            counts.iter().map(|record| (record.key_text(), record.value_text())).collect();
        assert_eq!(found.len(), counts.len(), "each window has one result");
        let expected = (0..minutes).map(|minute| ((HOUR_S + 60 * minute).to_string(), "60".to_owned()));
        assert_eq!(found, expected.collect());
        assert!(counts.iter().all(|record| record.timestamp_ms.is_some_and(|ms| ms % 60_000 == 59_999)));
        assert_eq!(read_committed(brokers, &late).expect("the topic can be read"), []);
    };

    write(&mut producer, &input, 0..3);
    let running = start("minutes", directory.path(), &input, &output, &late);
    // The last minute is open, because event time has come to five seconds before its end.
    expect(wait_for(2), 2);
    running.stop_gracefully().expect("it stops");
    write(&mut producer, &input, 3..30);
    // Longer than a partition may be silent.
    std::thread::sleep(2 * IDLE);
    let running = start("minutes", directory.path(), &input, &output, &late);
    expect(wait_for(29), 29);
    running.stop_gracefully().expect("it stops");
}

#[test]
fn et26_the_first_records_of_a_new_partition_are_not_late() {
    let (input, output, late) = (topic(1), unique_name("out"), topic(1));
    KafkaBroker::shared().create_topic(&output, 1, &[("retention.ms", "-1")]).expect("a topic");
    let (directory, brokers) = (tempfile::tempdir().expect("a directory"), KafkaBroker::shared().bootstrap_servers());
    let write = |partition, seconds: Range<u64>| {
        let events = seconds.map(|second| Outgoing::value((HOUR_S + second).to_string()).partition(partition));
        Producer::new(brokers).expect("a producer").produce(&input, events).expect("the events are written");
    };
    let count = |minute: usize| {
        wait_until(LIMIT, "a minute", || Ok(read_committed(brokers, &output)?.get(minute).map(Record::value_text)))
            .expect("it closes")
    };
    write(0, 0..70);
    let running = start("more-partitions", directory.path(), &input, &output, &late);
    assert_eq!(count(0), "60");
    crate::admin::set_partitions(brokers, &input, 2);
    write(1, 70..80);
    write(0, 80..130);
    assert_eq!(count(1), "60");
    running.stop_gracefully().expect("it stops");
}

/// After an outage of ten hours, a topic with a record a minute does not run ahead of one with a record a second.
#[test]
fn et24_a_topic_that_is_far_ahead_waits() {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    let mut producer = Producer::new(brokers).expect("a producer");
    let (topics, steps_s) = ([unique_name("sparse"), unique_name("dense")], [60, 1]);
    for (topic, step_s) in topics.iter().zip(steps_s) {
        KafkaBroker::shared().create_topic(topic, 2, &[("retention.ms", "-1")]).expect("a topic");
        let event = |time_s: u64| {
            let event = Outgoing::value(time_s.to_string()).partition((time_s / step_s % 2) as i32);
            event.timestamp_ms((time_s * 1000) as i64)
        };
        producer
            .produce(topic, (HOUR_S..HOUR_S + 36_000).step_by(step_s as usize).map(event))
            .expect("they are written");
    }
    let (collection, directory) = (Collection::new(), tempfile::tempdir().expect("a temporary directory"));
    let builder = StreamingContext::builder("aligned").directory(directory.path()).batch_interval(milliseconds(20));
    let context = builder.align_sources(minutes(10)).open(|graph| {
        for topic in &topics {
            let times = graph.source(topic, KafkaSource::subscribe(brokers, [topic.as_str()]).json::<u64>());
            times.sink(&format!("{topic}-out"), collection.sink());
        }
        Ok(())
    });
    let running = context.and_then(StreamingContext::start).expect("it starts");
    let read = || {
        topics.clone().map(|topic| {
            let batches = collection.committed(&format!("{topic}-out")).into_iter();
            let times = |batch: Collected| {
                let time = |record: &CollectedRecord| serde_json::from_slice::<u64>(record.value.as_deref()?).ok();
                (batch.batch, batch.records.iter().filter_map(time).collect::<Vec<_>>())
            };
            batches.map(times).collect::<BTreeMap<_, _>>()
        })
    };
    let [sparse, dense] = wait_until(LIMIT, "all records", || {
        let read = read();
        let counts = read.each_ref().map(|batches| batches.values().map(Vec::len).sum::<usize>());
        Ok((counts == [600, 36_000]).then_some(read))
    })
    .expect("no source waits for ever");
    running.stop().expect("it stops");
    let newest = |batches: &BTreeMap<BatchTime, Vec<u64>>, until: BatchTime| {
        batches.range(..=until).flat_map(|(_, times)| times).max().copied().unwrap_or(HOUR_S)
    };
    for batch in sparse.keys().chain(dense.keys()) {
        let (sparse_s, dense_s) = (newest(&sparse, *batch), newest(&dense, *batch));
        assert!(sparse_s.abs_diff(dense_s) <= 600 + 120, "{sparse_s} and {dense_s} after batch {batch}");
    }
}

#[test]
fn a_test_feeds_event_time_without_a_broker() {
    let hour_ms = HOUR_S * 1000;
    let mut pond = TestPond::starting_at(hour_ms, |graph| {
        let events = graph.source("events", KafkaSource::subscribe("nowhere:9092", ["events"]).json::<u64>());
        let events = events.event_time("time", |time_ms| *time_ms, Watermarks::ascending()).map(|_| ((), 1_u64));
        let counts = events.tumbling(minutes(1)).reduce("counts", |a, b| a + b);
        counts.map(|(_, count)| count).sink("out", KafkaSink::to("nowhere:9092", "counts"));
        Ok(())
    });
    pond.feed("events", [json(hour_ms), json(hour_ms + 1)]).tick().tick();
    assert_eq!(pond.output("out"), [0_u64; 0]);
    pond.feed("events", [json(hour_ms + 60_000)]).tick();
    assert_eq!(pond.output("out"), [2]);
}
