//! The pipelines of the victim.

use millpond::source::DataLoss;
use std::convert::Infallible;
use std::time::Duration;

use millpond::event::{EventStream, Watermarks};
use millpond::kafka::{OwnedRecord, StartingOffsets};
use millpond::objects::ObjectSink;
use millpond::postgres::PostgresSink;
use millpond::prelude::*;
use millpond::rdd::StorageLevel;
use millpond::receivers::{FlumeSource, HttpSource, KinesisSource, MqttSource};
use millpond::sink::Records;
use millpond::source::ReceiverSource;

use super::receivers::{Tcp, push};
use super::spool::Spool;
use super::{Pipeline, Poison, Setup};
use crate::broken::BrokenSink;
use crate::events::{DISORDER_MS, WINDOW_MS};
use crate::{ledger, recipe};

/// Builds the pipeline. If it has a channel, returns the function that starts to push.
pub(super) fn describe(setup: &Setup, graph: &Graph<'_>) -> millpond::Result<Option<Box<dyn FnOnce()>>> {
    match setup.pipeline {
        Pipeline::Files | Pipeline::FilesInMemory => {
            let sink = BrokenSink::new(FileSink::text(&setup.output));
            count(setup, files(setup, graph)).sink_records("out", sink, encode_count);
        }
        Pipeline::PersistedFiles => {
            let counts = count(setup, files(setup, graph)).persist(StorageLevel::Disk);
            counts.sink_records("out", FileSink::text(&setup.output), encode_count);
        }
        Pipeline::TwoFileSinks => {
            let counts = count(setup, files(setup, graph));
            counts.clone().sink_records("out", FileSink::text(&setup.output), encode_count);
            counts.sink_records("second", FileSink::text(&setup.second_output), encode_count);
        }
        Pipeline::Spool => {
            let lines = graph.source(setup.called("lines"), ReceiverSource::new(Spool::of(&setup.input)));
            count(setup, lines).sink_records("out", FileSink::text(&setup.output), encode_count);
        }
        Pipeline::KafkaCount | Pipeline::KafkaContent | Pipeline::KafkaCluster => {
            let counts = count(setup, topic_lines(setup, graph));
            let counts = if setup.serves_counts { counts.served() } else { counts };
            counts.sink_records("out", kafka_sink(setup), encode_count);
        }
        Pipeline::KafkaTasks => {
            let poison = setup.poison;
            let words = topic_lines(setup, graph)
                .filter(move |line| !line.contains("poison") || bear(poison))
                .flat_map(|line| line.split_whitespace().map(String::from).collect::<Vec<_>>())
                .map(|word| (word, 1_u64));
            let counts =
                words
                    .reduce_by_key(|a, b| a + b)
                    .shuffle("by-word")
                    .fold_state("counts", 0_u64, |total, count| total + count);
            let counts = match setup.graph_version {
                0 => counts,
                version => counts.as_events().fold_state(&super::operator_of_version(version), 0_u64, |_, count| count),
            };
            counts.sink_records("out", kafka_sink(setup), encode_count);
        }
        Pipeline::KafkaAndFiles => {
            let counts = count(setup, topic_lines(setup, graph));
            counts.clone().sink_records("out", kafka_sink(setup), encode_count);
            counts.sink_records("second", FileSink::text(&setup.second_output), encode_count);
        }
        Pipeline::KafkaCopy => {
            graph
                .source("records", topic(setup).raw())
                .map(|record: OwnedRecord| (record.key.clone().unwrap_or_default(), record))
                .map_with_state("numbers", number)
                .sink_records("out", kafka_sink(setup), encode_numbered);
        }
        Pipeline::KafkaWindow | Pipeline::KafkaRandom => {
            let lines = topic_lines(setup, graph);
            lines.clone().sink_records("echo", kafka_sink_to(setup, &setup.second_output), encode_line);
            setup.recipe.graph(lines, setup.batch_ms).sink_records("out", kafka_sink(setup), recipe::encode);
        }
        Pipeline::KafkaEvents => {
            let lines = topic_lines(setup, graph);
            // Each event meets itself, and then waits for a timer. No event may get lost on the way, or come twice.
            by_id(lines.clone(), "times")
                .join_between("pairs", by_id(lines, "other-times"), Duration::ZERO, Duration::ZERO)
                .map(|(id, (key, _))| (key, id))
                .map_with_state("waiting", wait)
                .flat_map(|events| events)
                .tumbling(milliseconds(WINDOW_MS))
                .fold("counts", 0_u64, |count, ()| count + 1, |a, b| a + b)
                .map(|((key, window), count)| (format!("{key}@{}", window.start_ms), count))
                .sink("out", kafka_sink(setup));
        }
        Pipeline::Postgres => {
            let counts = count(setup, files(setup, graph));
            let changes = PostgresSink::to(&setup.output, "changes").columns(["word", "total", "batch"]);
            counts.clone().sink_records("changes", changes, encode_row);
            counts.sink("newest", PostgresSink::to(&setup.output, "counts").upsert(["word"]));
        }
        Pipeline::Http => {
            let lines = HttpSource::get(format!("http://{}/lines", setup.input)).utf8();
            count(setup, graph.source(setup.called("lines"), lines)).sink_records(
                "out",
                FileSink::text(&setup.output),
                encode_count,
            );
        }
        Pipeline::Mqtt => {
            let numbers = MqttSource::subscribe(&setup.input, &setup.application, ["numbers"]).utf8();
            graph.source("numbers", numbers).map(|number| (number, 1)).sink("out", FileSink::text(&setup.output));
        }
        Pipeline::Kinesis => {
            let settings = setup.client.iter();
            let stream =
                settings.fold(KinesisSource::stream(&setup.input), |stream, (key, value)| stream.setting(key, value));
            graph.source("numbers", stream.utf8()).map(|number| (number, 1)).sink("out", FileSink::text(&setup.output));
        }
        Pipeline::Flume => {
            let numbers = FlumeSource::listen(&setup.input).utf8();
            graph.source("numbers", numbers).map(|number| (number, 1)).sink("out", FileSink::text(&setup.output));
        }
        Pipeline::S3 | Pipeline::Hdfs => {
            let files = setup.object_files(&setup.output);
            let sink = ObjectSink::text(files).object_limit_bytes(4 << 10).object_interval(Duration::from_millis(200));
            count(setup, self::files(setup, graph)).sink_records("out", sink, encode_row);
        }
        Pipeline::Receivers => {
            let first = setup.input.split(' ').next().unwrap_or_default();
            let lines = graph.source(setup.called("lines"), ReceiverSource::new(Tcp::of(first)));
            let (pusher, source) = millpond::source::channel();
            let pushed = graph.source("pushed", source);
            count(setup, lines.union(pushed)).sink_records("out", FileSink::text(&setup.output), encode_count);
            let address = setup.second_input().to_owned();
            return Ok(Some(Box::new(|| push(address, pusher, |line| Ok(line.to_owned())))));
        }
        Pipeline::Ledger => {
            let ((pusher, source), address) = (millpond::source::channel(), setup.input.clone());
            ledger::describe(graph.source("entries", source), &setup.output);
            return Ok(Some(Box::new(|| push(address, pusher, |line| millpond::json::from_slice(line.as_bytes())))));
        }
    }
    Ok(None)
}

fn files<'g>(setup: &Setup, graph: &Graph<'g>) -> DStream<'g, String> {
    let source = FileSource::directory(&setup.input).batch_limit_bytes(setup.batch_limit_bytes);
    graph.source(setup.called("lines"), source)
}

/// Returns the settings to log in as the user `pond`.
fn login(setup: &Setup) -> impl Iterator<Item = (&'static str, String)> {
    let settings = |password: &String| {
        let fixed = [("security.protocol", "sasl_plaintext"), ("sasl.mechanism", "PLAIN"), ("sasl.username", "pond")];
        fixed.map(|(key, value)| (key, value.to_owned())).into_iter().chain([("sasl.password", password.clone())])
    };
    setup.password.iter().flat_map(settings).collect::<Vec<_>>().into_iter()
}

fn topic(setup: &Setup) -> KafkaSource<millpond::kafka::Raw> {
    let mut source = KafkaSource::subscribe(&setup.brokers, setup.input.split(' '))
        .broker_timeout(Duration::from_millis(setup.wait_for_broker_ms));
    if let Some(ms) = setup.discover_every_ms {
        source = source.discovery_interval(Duration::from_millis(ms));
    }
    if setup.skips_lost {
        source = source.on_data_loss(DataLoss::Skip);
    }
    let source = login(setup).fold(source, |source, (key, value)| source.setting(key, value));
    let source = match setup.partition_limit_records {
        Some(count) => source.max_records_per_partition(count),
        None => source,
    };
    if setup.from_latest { source.starting_offsets(StartingOffsets::Latest) } else { source }
}

fn topic_lines<'g>(setup: &Setup, graph: &Graph<'g>) -> DStream<'g, String> {
    let source = topic(setup).utf8();
    graph.source(
        setup.called("lines"),
        if setup.pipeline == Pipeline::KafkaContent { source.keep_records_in_log() } else { source },
    )
}

fn kafka_sink(setup: &Setup) -> KafkaSink {
    kafka_sink_to(setup, &setup.output)
}

fn kafka_sink_to(setup: &Setup, topic: &str) -> KafkaSink {
    let sink = KafkaSink::to(&setup.brokers, topic).broker_timeout(Duration::from_millis(setup.wait_for_broker_ms));
    let sink = login(setup).fold(sink, |sink, (key, value)| sink.setting(key, value));
    let sink = match setup.transaction_timeout_ms {
        Some(ms) => sink.setting("transaction.timeout.ms", ms.to_string()),
        None => sink,
    };
    match &setup.transactional_id {
        Some(id) => sink.transactional_id(id),
        None => sink,
    }
}

fn count<'g>(setup: &Setup, lines: DStream<'g, String>) -> DStream<'g, (String, u64)> {
    let poison = setup.poison;
    lines
        .filter(move |line| !line.contains("poison") || bear(poison))
        .flat_map(|line| line.split_whitespace().map(String::from).collect::<Vec<_>>())
        .map(|word| (word, 1_u64))
        .update_active_by_key(setup.called("counts"), |ones, total| Some(total.unwrap_or(0) + ones.sum()))
}

/// Returns true, or fails as configured.
fn bear(poison: Poison) -> bool {
    match poison {
        Poison::None => true,
        Poison::Panic => panic!("poison"),
        Poison::Abort => std::process::abort(),
        Poison::StackOverflow => deeper(1) > 0,
    }
}

#[allow(unconditional_recursion, reason = "this is the fault")]
fn deeper(depth: u64) -> u64 {
    // Not a tail call, so each call takes space on the stack.
    let place = std::hint::black_box([depth; 64]);
    deeper(std::hint::black_box(depth + 1)) + place[0]
}

fn encode_count((word, count): &(String, u64), at: BatchTime, out: &mut Records) -> Result<(), Infallible> {
    out.record().key(word).value(count.to_string()).header("batch", at.as_ms().to_string()).end();
    Ok(())
}

/// A row in the format of `COPY`. No word needs an escape.
fn encode_row((word, count): &(String, u64), at: BatchTime, out: &mut Records) -> Result<(), Infallible> {
    out.record().value(format!("{word}\t{count}\t{}", at.as_ms())).end();
    Ok(())
}

fn encode_line(line: &String, at: BatchTime, out: &mut Records) -> Result<(), Infallible> {
    out.record().value(line).header("batch", at.as_ms().to_string()).end();
    Ok(())
}

/// A record, and its number among those with the same key.
type Numbered = (OwnedRecord, u64);

fn number(_: BatchTime, _: &Vec<u8>, record: Option<OwnedRecord>, state: &mut State<'_, u64>) -> Option<Numbered> {
    let n = state.get().copied().unwrap_or(0) + 1;
    state.update(n);
    record.map(|record| (record, n))
}

fn encode_numbered((record, n): &Numbered, _: BatchTime, out: &mut Records) -> Result<(), Infallible> {
    let mut writer = out.record();
    if let Some(key) = &record.key {
        writer = writer.key(key);
    }
    if let Some(value) = &record.value {
        writer = writer.value(value);
    }
    writer.header("n", n.to_string()).end();
    Ok(())
}

/// Returns the ids and keys of events.
fn by_id<'g>(lines: DStream<'g, String>, name: &str) -> EventStream<'g, (u64, u64)> {
    // Nothing but records advances the watermark, so the results follow from the input.
    let marks = Watermarks::bounded_out_of_orderness(milliseconds(DISORDER_MS)).wait_for_idle();
    let events = lines.event_time(name, |line| part(line, 1), marks.at_most_ahead(Duration::MAX));
    events.map(|line| (part(&line, 2), part(&line, 0)))
}

/// Returns a number in a line of numbers.
fn part(line: &str, place: usize) -> u64 {
    line.split(' ').nth(place).and_then(|part| part.parse().ok()).unwrap_or_default()
}

/// Keeps the events of a key until a timer for their own time, which is called at once.
fn wait(time_ms: u64, key: &u64, event: Option<u64>, events: &mut State<'_, Vec<u64>>) -> Option<Vec<(u64, ())>> {
    let mut waiting = events.get().cloned().unwrap_or_default();
    match event {
        Some(event) => {
            waiting.push(event);
            events.update(waiting);
            events.set_timer(time_ms);
            None
        }
        None => {
            events.remove();
            Some(waiting.into_iter().map(|_| (*key, ())).collect())
        }
    }
}
