//! Two clusters of two tasks in the Kafka fixture, with their checkpoints on S3 and records that wait in their shuffles.
//!
//! Only task 1 runs after the first round, so what it sends to task 0 stays in the topics.

use std::fs;

use millpond::Cluster;
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond_chaos::broker::KafkaBroker;
use millpond_upgrade::{Ending, Fixture, LIMIT};

use crate::bucket::{self, Bucket};
use crate::database::Database;
use crate::kafka::{produce, stable_values, values};
use crate::pipeline::{KEYS, Pipeline, Step, expected, line_of, lines_in};
use crate::program::{NEVER, Phase, Program, Row, ShiftedClock, sums, wait_for_stop};

/// Continues from the directories of its tasks.
const KEPT: &str = "kept";
/// Loses its directories, and continues from the topics and the store. It also has sinks outside Kafka.
const LOST: &str = "lost";
const SHUFFLES: [&str; 4] = ["by-key", "all", "events-by-key", "all-events"];

pub(crate) fn program(program: Program) {
    let store = bucket::files(&program.servers[1], &format!("{}-checkpoints", program.name));
    let cluster = Cluster::on(&program.servers[0]).tasks(2).checkpoints_in(store).member_address("fixture:80");
    let (cluster, tasks) = if program.phase == Phase::Second { (cluster.only(1..2), 1) } else { (cluster, 2) };
    let builder = program.builder().clock(ShiftedClock::batches_by_ms(program.shift_ms()));
    let context = builder.cluster(cluster).open(move |graph| {
        describe(&program, graph);
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    wait_for_stop(|| running.await_tasks(tasks, LIMIT).unwrap());
    running.stop_gracefully().unwrap();
}

fn describe(program: &Program, graph: &Graph<'_>) {
    let (name, brokers) = (&program.name, &program.servers[0]);
    let input = || KafkaSource::subscribe(brokers, [format!("{name}-in")]).utf8();
    let sink = |topic: &str| KafkaSink::to(brokers, format!("{name}-{topic}"));

    let numbers = program.keyed(graph.source("in", input()));
    let lines = sums(numbers.clone().shuffle("by-key"));
    if name == LOST {
        let objects = ObjectSink::text(bucket::files(&program.servers[1], "text"));
        lines.clone().sink("objects", objects.object_interval(NEVER));
        lines.clone().map(|line| Row { line }).sink("rows", PostgresSink::to(&program.servers[2], "output"));
    }
    lines.sink("out", sink("out"));

    // A number is its own time in seconds, so a window has two rounds.
    let events = |name: &str| {
        let marks = Watermarks::ascending().wait_for_idle();
        graph.source(name, input().json::<u64>()).event_time(&format!("{name}-time"), |number| number * 1000, marks)
    };
    let by_key = events("keyed").key_by(|number| number % KEYS).shuffle("events-by-key");
    let by_key = by_key.tumbling(seconds(32)).reduce("windows", |a, b| a + b).into_stream();
    let all = events("unkeyed").gather("all-events").key_by(|_| ());
    let all = all.tumbling(seconds(32)).reduce("totals", |a, b| a + b).into_stream();

    by_key.map(|(_, sum)| format!("window {sum}")).sink("windows-out", sink("more"));
    all.map(|(_, sum)| format!("total {sum}")).sink("totals-out", sink("more"));
    numbers.gather("all").map(|(_, number)| format!("gathered {number}")).sink("all-out", sink("more"));
    graph.source_for_every_task("every", input()).map(|line| format!("every {line}")).sink("every-out", sink("more"));
}

/// Returns the output besides the running sums. The third window stays open.
fn expected_more() -> Vec<String> {
    let mut lines = vec!["total 496".to_owned(), "total 1520".to_owned()];
    lines.extend((0..16).chain(32..48).map(|first| format!("window {}", first + first + 16)));
    lines.extend((0..80).flat_map(|number| ["gathered", "every", "every"].map(|what| format!("{what} {number}"))));
    lines.sort();
    lines
}

pub(crate) fn write(fixture: &Fixture, broker: &KafkaBroker) {
    for name in [KEPT, LOST] {
        for (topic, partitions) in [("in", 2), ("out", 1), ("more", 1)] {
            broker.create_topic(&format!("{name}-{topic}"), partitions, &[]).unwrap();
        }
    }
    let (bucket, database) = (Bucket::empty(), Database::empty());
    each_cluster(fixture, broker.bootstrap_servers(), &bucket, &database, |cluster| {
        (cluster.feed)(0..16);
        cluster.run(Phase::First, |child| child.wait_for(16, cluster.output));
        cluster.run(Phase::Second, |child| {
            (cluster.feed)(16..32);
            child.wait_for(17, cluster.output);
            for shuffle in SHUFFLES {
                child.wait_for(1, || waiting_in(cluster, shuffle));
            }
            (cluster.feed)(32..48);
            if cluster.fixture.ending == Ending::Stopped {
                child.wait_for(16, || waiting_in(cluster, "all-events"));
            }
        });
    });
    bucket.save(fixture);
    database.save(fixture);
    fs::remove_dir_all(fixture.path(LOST)).unwrap();
}

pub(crate) fn resume(fixture: &Fixture, brokers: &str) {
    assert!(fixture.path(KEPT).exists() && !fixture.path(LOST).exists());
    let (bucket, database) = (Bucket::restore(fixture), Database::restore(fixture));
    each_cluster(fixture, brokers, &bucket, &database, |cluster| {
        let more = || values(&cluster.servers[0], &format!("{}-more", cluster.name));
        for shuffle in SHUFFLES {
            assert!(!waiting_in(cluster, shuffle).is_empty(), "no record waits in {shuffle}");
        }
        let before = (cluster.output)();
        assert!(waiting_in(cluster, "by-key").iter().all(|line| !before.contains(line)), "{before:?}");
        assert!(!more().iter().any(|line| line.starts_with("window") || line == "gathered 17"));

        // After a kill, the count of the waiting records would wait for an open transaction.
        if cluster.name == LOST && cluster.fixture.ending == Ending::Stopped {
            assert_refused(cluster, &SHUFFLES[1..], "shuffle `by-key` is not in the program any more");
            assert_refused(cluster, &SHUFFLES, "are divided among the tasks in another way");
        }
        cluster.finish(|child| child.wait_for(expected_more().len(), more));
        assert_eq!(more(), expected_more(), "{}", cluster.name);
    });
    assert_eq!(lines_in(&bucket.path("text")), expected(80));
    assert_eq!(database.output(), expected(80));
}

/// Starts a program that computes the sums without their shuffle.
fn assert_refused(of: &Pipeline<'_>, removed: &[&str], words: &str) {
    let (brokers, store) = (of.servers[0].clone(), bucket::files(&of.servers[1], &format!("{}-checkpoints", of.name)));
    let cluster = Cluster::on(&brokers).tasks(2).only(0..1).checkpoints_in(store).program_version(words);
    let builder = StreamingContext::builder(of.name).directory(of.fixture.path("changed"));
    let builder = removed.iter().fold(builder, |builder, name| builder.removed(*name));
    let context = builder.cluster(cluster).open(move |graph| {
        let numbers = graph.source("in", KafkaSource::subscribe(&brokers, ["lost-in"]).json::<u64>());
        sums(numbers.map(|number| (number % KEYS, number)).per_task()).print();
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let refusal = || {
        let ended = running.await_tasks(1, milliseconds(50)).expect_err("the task must not run");
        let ended = (ended.kind() != millpond::ErrorKind::Retry).then(|| ended.to_string());
        Ok(ended.or_else(|| running.status().tasks[0].parked.clone()))
    };
    let error = millpond_chaos::wait_until(LIMIT, "a refusal", refusal).unwrap();
    assert!(error.contains(words), "{error}");
    let _ = running.stop();
}

fn each_cluster(fixture: &Fixture, brokers: &str, bucket: &Bucket, database: &Database, step: Step) {
    for name in [KEPT, LOST] {
        step(&Pipeline {
            fixture,
            name,
            servers: vec![brokers.into(), bucket.settings(), database.connection()],
            feed: &|numbers| produce(brokers, &format!("{name}-in"), numbers),
            output: &|| values(brokers, &format!("{name}-out")),
        });
    }
}

/// Returns the lines of the numbers that a shuffle has taken for task 0 since that task stopped.
fn waiting_in(cluster: &Pipeline<'_>, shuffle: &str) -> Vec<String> {
    let values = stable_values(&cluster.servers[0], &format!("{}.{shuffle}", cluster.name)).into_iter();
    // A label has 18 bytes. One of kind 2 only ends a batch.
    let values = values.filter_map(|value| match value.strip_prefix(b"\xFF\xC1mfrom") {
        Some(label) => (label[0] == 1).then(|| value[18..].to_vec()),
        None => Some(value),
    });
    // With event time, variant 1 is a watermark. A small number is encoded as one byte, and comes last.
    let values = values.filter(|value| !shuffle.contains("events") || value[0] == 0);
    values.map(|value| u64::from(value[value.len() - 1])).filter(|number| *number >= 16).map(line_of).collect()
}
