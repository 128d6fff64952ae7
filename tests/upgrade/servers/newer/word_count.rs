//! The example `kafka_word_count` of 581ced1, killed while it had committed batches in no checkpoint.
//!
//! The scenarios do not compile with that commit, so its own example has written the fixture. To write it again, delete
//! it, and run this test with the path of the example's binary in `MILLPOND_OLD_WORD_COUNT`.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

use millpond::prelude::*;
use millpond_chaos::{Ended, Outgoing, Process, Producer, read_committed, wait_until};
use millpond_upgrade::{LIMIT, fixtures, pack, unpack};

use crate::kafka::{broker_in, values};
use crate::program::ShiftedClock;

#[test]
fn the_killed_word_count_of_581ced1_continues_unless_it_was_changed() {
    let archive = fixtures().join("581ced1/kafka-word-count-killed.tar.gz");
    if let Some(example) = env::var_os("MILLPOND_OLD_WORD_COUNT").filter(|_| !archive.exists()) {
        write(example.as_ref(), &archive);
    }
    let place = tempfile::tempdir().unwrap();
    unpack(&archive, place.path());
    let (broker, directory) = (broker_in(place.path()), place.path().join("pond"));
    let brokers = broker.bootstrap_servers();
    let found = millpond::inspect::inspect(&directory).unwrap();
    assert_eq!((found.sources[0].description.as_str(), found.records_to_replay), ("kafka source topics lines", 1));
    assert_eq!(values(brokers, "counts").len(), 4);

    let start = |is_changed: bool| {
        // An hour after the kill, whatever today's date is.
        let shift_ms = found.planned.as_ms() as i64 + 3_600_000 - ShiftedClock::by_ms(0).now_ms() as i64;
        let builder = StreamingContext::builder("kafka-word-count-counts").clock(ShiftedClock::by_ms(shift_ms));
        let builder = builder.directory(&directory).batch_interval(milliseconds(500)).graceful_stop_timeout(LIMIT);
        let context = builder.open(|graph| {
            let lines = graph.source("lines", KafkaSource::subscribe(brokers, ["lines"]).utf8());
            let lines = if is_changed { lines.clone().union(lines) } else { lines };
            lines
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_u64))
                .fold_state("counts", 0, |total, one| total + one)
                .sink_records("counts-out", KafkaSink::to(brokers, "counts"), |(word, count), batch, out| {
                    out.record().key(word).value(count.to_string()).header("batch", batch.as_ms().to_string()).end();
                    Ok::<_, millpond::Error>(())
                });
            Ok(())
        });
        context.and_then(StreamingContext::start)
    };
    let refusal = start(true).unwrap_err().to_string();
    assert!(refusal.contains("the program was changed") && refusal.contains("`counts` was"), "{refusal}");

    let running = start(false).unwrap();
    count(brokers, "mill pond stream", 7);
    running.stop_gracefully().unwrap();
    let records = read_committed(brokers, "counts").unwrap();
    let mut counts: Vec<_> = records.iter().map(|record| record.key_text() + " " + &record.value_text()).collect();
    counts.sort();
    assert_eq!(counts, ["mill 1", "mill 2", "pond 1", "pond 2", "pond 3", "stream 1", "stream 2"]);
}

/// Writes a line, and waits until the output has `total` records.
fn count(brokers: &str, line: &str, total: usize) {
    Producer::new(brokers).unwrap().produce("lines", [Outgoing::value(line)]).unwrap();
    wait_until(LIMIT, "the counts", || Ok((values(brokers, "counts").len() >= total).then_some(()))).unwrap();
}

fn write(example: &Path, archive: &Path) {
    let (place, log) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    let broker = broker_in(place.path());
    let brokers = broker.bootstrap_servers();
    broker.create_topic("lines", 2, &[]).unwrap();
    broker.create_topic("counts", 1, &[]).unwrap();
    let start = || {
        let mut command = Command::new(example);
        command.current_dir(place.path()).args(["--brokers", brokers, "--input", "lines", "--output", "counts"]);
        command.args(["--directory", "pond", "--checkpoint-every", "1000"]);
        Process::start(command, "", log.path()).unwrap()
    };
    let mut stopped = start();
    count(brokers, "mill pond", 2);
    stopped.terminate().unwrap();
    assert_eq!(stopped.wait(LIMIT).unwrap(), Ended::Well);
    let mut killed = start();
    count(brokers, "pond stream", 4);
    killed.kill().unwrap();
    broker.stop().unwrap();
    fs::create_dir_all(archive.parent().unwrap()).unwrap();
    pack(place.path(), archive);
}
