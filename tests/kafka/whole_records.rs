//! Typed keys, tombstones, routes and outages, from a topic to others.

use std::sync::atomic::{AtomicU32, Ordering};

use millpond::kafka::{KafkaOutput, StartingOffsets};
use millpond::prelude::*;
use millpond::{Error, ErrorKind, sink, source};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{LIMIT, Outgoing, Producer, Record, read_committed, wait_until};

use crate::output::topic;

fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

fn filled(records: impl IntoIterator<Item = Outgoing>) -> String {
    let topic = topic(1);
    Producer::new(brokers()).unwrap().produce(&topic, records).unwrap();
    topic
}

/// Runs a pipeline until the topic has this many records. It may not recover from a failure.
fn run(output: &str, count: usize, pipeline: impl FnOnce(&Graph<'_>)) -> millpond::Result<Vec<Record>> {
    let place = tempfile::tempdir().unwrap();
    let builder =
        StreamingContext::builder(&unique_name("whole")).directory(place.path()).batch_interval(milliseconds(100));
    let context = builder.task_attempts(2).recovery_attempts(0).open(|graph| {
        pipeline(graph);
        Ok(())
    })?;
    let running = context.start()?;
    let has_ended = || running.await_termination_for(Duration::ZERO).is_err();
    wait_until(LIMIT, "the output", || {
        Ok((has_ended() || read_committed(brokers(), output)?.len() >= count).then_some(()))
    })
    .unwrap();
    running.stop_gracefully().map(|()| read_committed(brokers(), output).unwrap())
}

#[test]
fn a_decoder_a_function_and_an_encoder_that_say_later_lose_and_double_nothing() {
    static CALLS: [AtomicU32; 3] = [const { AtomicU32::new(0) }; 3];
    let ask = |place: usize| match CALLS[place].fetch_add(1, Ordering::Relaxed) {
        0..2 => Err(Error::new(ErrorKind::Retry, "the server answers 503")),
        _ => Ok(()),
    };
    let (input, output) = (filled([Outgoing::value("a")]), topic(1));
    let written = run(&output, 1, |graph| {
        let source = KafkaSource::subscribe(brokers(), [&input]).decode(move |_| ask(0).map(|()| (0_u8, 5_u64)));
        let sums = graph.source("in", source.skip_malformed()).fold_state("sums", 0, |sum, one| sum + one);
        sums.try_map(move |(_, sum)| ask(1).map(|()| sum)).sink_records(
            "out",
            KafkaSink::to(brokers(), &output),
            move |sum, _, out| ask(2).map(|()| out.record().value(sum.to_string()).end()),
        );
    });
    assert_eq!(Vec::from_iter(written.unwrap().iter().map(Record::value_text)), ["5"]);
}

#[test]
fn a_tombstone_is_none_in_both_directions_and_other_sinks_keep_their_null() {
    let (input, output, files) =
        (filled([Outgoing::value("1").key("a"), Outgoing::tombstone("a")]), topic(1), tempfile::tempdir().unwrap());
    let written = run(&output, 2, |graph| {
        let pairs =
            graph.source("in", KafkaSource::subscribe(brokers(), [&input]).json::<Option<u64>>().co_partitioned());
        pairs
            .clone()
            .filter(|(_, value)| value.is_none())
            .sink("files", sink::Encoded(FileSink::text(files.path()), sink::KeyedJson));
        pairs.sink("out", KafkaSink::to(brokers(), &output).keyed_json());
    });
    assert_eq!(Vec::from_iter(written.unwrap().into_iter().map(|record| record.value)), [Some(b"1".to_vec()), None]);
    let batches = files
        .path()
        .read_dir()
        .unwrap()
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with("batch-"));
    let parts = batches.flat_map(|batch| batch.path().read_dir().unwrap().flatten());
    assert_eq!(String::from_iter(parts.map(|part| std::fs::read_to_string(part.path()).unwrap())), "a\tnull\n");
}

#[test]
fn a_record_chooses_among_the_topics_and_partitions_that_exist() {
    let (input, outputs) = (filled([Outgoing::tombstone("7").header("h", "1")]), [topic(1), topic(3)]);
    let routed = |topic: String, partition| {
        run(&outputs[1], 1, |graph| {
            let records = KafkaSource::subscribe(brokers(), [&input]).utf8().records(source::Json::<u8>::default());
            let routed = graph.source("in", records).map(move |one| {
                KafkaOutput::new(one.key, one.value.clone())
                    .header("h", one.header("h").unwrap())
                    .topic(&topic)
                    .partition(partition)
            });
            routed.sink("out", KafkaSink::to_topics(brokers(), &outputs).records(sink::Json, sink::Json));
        })
    };
    for (topic, partition, why) in
        [("other", 0, "Add it to the topics of the sink"), (&outputs[1], 3, "names a partition")]
    {
        let error = routed(topic.into(), partition).unwrap_err();
        assert!(error.to_string().contains(why), "{error}");
    }
    let [record] = &routed(outputs[1].clone(), 2).unwrap()[..] else { panic!("one record") };
    assert_eq!((&*record.key_text(), &record.value, record.header("h"), record.partition), ("7", &None, Some("1"), 2));
}

#[test]
fn a_group_without_offsets_is_not_continued() {
    let (input, output) = (filled([Outgoing::value("a")]), topic(1));
    let outcome = run(&output, 1, |graph| {
        let source =
            KafkaSource::subscribe(brokers(), [&input]).starting_offsets(StartingOffsets::OfGroup("misspelt".into()));
        graph.source("in", source.utf8()).sink("out", KafkaSink::to(brokers(), &output).at_least_once());
    });
    assert!(
        outcome.as_ref().is_err_and(|error| error.to_string().contains("group `misspelt` has no offsets")),
        "{outcome:?}"
    );
}

#[test]
fn both_kinds_of_sink_check_the_names_and_the_keys_of_all_their_topics() {
    let (input, first, compacted) = (filled([Outgoing::value("a")]), topic(1), unique_name("compacted"));
    KafkaBroker::shared().create_topic(&compacted, 1, &[("cleanup.policy", "compact")]).unwrap();
    for kind in [std::convert::identity, KafkaSink::at_least_once] {
        for (second, why) in [("a b".to_owned(), "not a valid name"), (compacted.clone(), "is compacted, so each")] {
            let outcome = run(&first, 1, |graph| {
                let sink = kind(KafkaSink::to_topics(brokers(), [&first, &second])).records(sink::Json, sink::Json);
                let lines = graph.source("in", KafkaSource::subscribe(brokers(), [&input]).utf8());
                lines.map(move |line| KafkaOutput::<u8, _>::without_key(line).topic(&second)).sink("out", sink);
            });
            assert!(outcome.as_ref().is_err_and(|error| error.to_string().contains(why)), "{outcome:?}");
        }
    }
}

#[test]
fn a_removed_key_becomes_a_tombstone() {
    let (input, output) = (filled([Outgoing::tombstone("never"), Outgoing::tombstone("a")]), topic(1));
    let written = run(&output, 1, |graph| {
        let source = KafkaSource::subscribe(brokers(), [&input]).json::<Option<u64>>().co_partitioned();
        let rows = graph.source("in", source).update_active_by_key_with_removals("rows", |new, _| new.last()?);
        rows.initial_state([("a".to_owned(), 1_u64)]).sink("out", KafkaSink::to(brokers(), &output).keyed_json());
    });
    let [record] = &written.unwrap()[..] else { panic!("one record") };
    assert_eq!((&*record.key_text(), &record.value), ("a", &None));
}

#[test]
fn the_error_for_an_unexpected_tombstone_has_its_key_and_a_way_to_read_it() {
    let (input, output) = (filled([Outgoing::tombstone("a")]), topic(1));
    let outcome = run(&output, 1, |graph| {
        let numbers = graph.source("in", KafkaSource::subscribe(brokers(), [&input]).json::<u64>());
        numbers.sink("out", KafkaSink::to(brokers(), &output).at_least_once());
    });
    let advice = "It is a tombstone, which needs an optional type";
    assert!(outcome.as_ref().is_err_and(|error| error.to_string().contains(advice)), "{outcome:?}");
}
