//! Generated views between the topics of a real Kafka: in a process that is killed, and in a cluster that is rescaled.

use std::process::Command;

use millpond::prelude::*;
use millpond::{Cluster, Result, StateBackend};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Dice, Ended, LIMIT, Outgoing, Process, Producer, read_committed, wait_until};

use super::history::{Batch, batches, duckdb, snapshot};
use super::oracle::definitions;
use super::program::{Change, INPUTS, describe, remaining};
use super::queries::{Query, for_views};
use super::setting;

/// The last one reads only tables, so it can be added later.
fn queries() -> Vec<Query> {
    let dice = &mut Dice::new(setting("MILLPOND_SEED", 0));
    let plain = [
        "select count(*), sum(d), max(c) from t",
        "select a, key from u order by a nulls first, key limit 2",
        "select s.a, count(t.key) from s left join t on s.a = t.a group by s.a",
        "select t.a, count(*), min(u.d) from t full join u on t.b = u.b group by t.a",
    ];
    let windows = for_views(dice).filter(|query| query.ours != query.theirs).take(4);
    windows.chain(plain.map(|sql| Query { ours: sql.into(), theirs: sql.into() })).collect()
}

fn pipeline(graph: &Graph<'_>, brokers: &str, name: &str, queries: &[Query]) -> Result<()> {
    let [s, e, t, u] =
        INPUTS.map(|input| graph.source(input, KafkaSource::subscribe(brokers, [format!("{name}-{input}")]).json()));
    let results = describe([s, e, t.shuffle("t-keys"), u.shuffle("u-keys")], &definitions(queries))?;
    let lines = results
        .into_iter()
        .enumerate()
        .map(|(at, changes)| changes.map(move |change| serde_json::json!([at, change]).to_string()));
    graph.union(lines).sink("out", KafkaSink::to(brokers, format!("{name}-out")));
    Ok(())
}

struct Topics {
    brokers: &'static str,
    name: String,
    producer: Producer,
    batches: Vec<Batch>,
}

impl Topics {
    fn new() -> Self {
        let (kafka, name) = (KafkaBroker::shared(), unique_name("views"));
        INPUTS.iter().chain(&["out"]).for_each(|topic| kafka.create_topic(&format!("{name}-{topic}"), 2, &[]).unwrap());
        let (brokers, batches) = (kafka.bootstrap_servers(), batches(&mut Dice::new(setting("MILLPOND_SEED", 0)), 8));
        Topics { brokers, name, producer: Producer::new(brokers).unwrap(), batches }
    }

    fn write(&mut self, batch: usize) {
        for (input, edits) in INPUTS.iter().zip(&self.batches[batch]) {
            let records = edits
                .iter()
                .map(|edit| Outgoing::value(serde_json::to_vec(edit).unwrap()).partition(edit.0 as i32 % 2));
            self.producer.produce(&format!("{}-{input}", self.name), records).unwrap();
        }
    }

    /// Waits until these views have the results of so many batches.
    fn expect(&self, queries: &[Query], views: std::ops::Range<usize>, batches: usize) {
        let queries = &queries[views.clone()];
        let (expected, mut found) = (duckdb(queries, &[snapshot(&self.batches[..batches])]).concat(), Vec::new());
        let waited = wait_until(LIMIT, "the results of DuckDB", || {
            let records = read_committed(self.brokers, &format!("{}-out", self.name))?;
            let changes: Vec<(usize, Change)> =
                records.iter().map(|record| serde_json::from_str(&record.value_text()).unwrap()).collect();
            let of = |view| remaining(changes.iter().filter(|change| change.0 == view).map(|change| change.1.clone()));
            found = views.clone().map(of).collect();
            Ok((found == expected).then_some(()))
        });
        for ((query, found), expected) in queries.iter().zip(found).zip(expected) {
            assert_eq!(found, expected, "after {batches} batches: {}", query.ours);
        }
        waited.unwrap();
    }
}

#[test]
#[ignore = "the process that the next test kills"]
fn victim() -> Result<()> {
    let [name, brokers, directory] = ["NAME", "BROKERS", "DIRECTORY"].map(|name| std::env::var(name).expect(name));
    millpond::failpoints::arm_from_env()?;
    let builder = StreamingContext::builder(&name).directory(directory).state_backend(StateBackend::RocksDb);
    let builder = builder.batch_interval(seconds(1)).checkpoint_interval(seconds(2)).partitions(2);
    let context = builder
        .graceful_stop_timeout(LIMIT)
        .open(|graph| pipeline(graph, &brokers, &name, &queries()[..setting("VIEWS", 0) as usize]))?;
    context.run_until_signal()
}

#[test]
fn views_in_rocksdb_survive_kills_also_while_a_new_one_gets_its_rows() {
    let (mut topics, place) = (Topics::new(), tempfile::tempdir().unwrap());
    let mut victim = Command::new(std::env::current_exe().unwrap());
    victim.args(["--ignored", "--exact", "--nocapture", "views::processes::victim"]);
    victim.env("NAME", &topics.name).env("BROKERS", topics.brokers).env("DIRECTORY", place.path().join("pond"));
    let mut start = |views, points: &str| {
        Process::start(&*victim.env("VIEWS", views), points, &place.path().join(unique_name("log"))).unwrap()
    };
    (0..3).for_each(|batch| topics.write(batch));
    let mut first = start("7", "");
    topics.expect(&queries(), 4..7, 3);
    first.terminate().unwrap();
    assert_eq!(first.wait(LIMIT).unwrap(), Ended::Well, "{}", first.said());
    for (batch, point) in
        (3..).zip(["state-applied=kill@2", "before-commit=kill@1", "state-written=kill@1", "manifest-renamed=kill@1"])
    {
        topics.write(batch);
        let mut process = start("8", point);
        assert_eq!(process.wait(LIMIT).unwrap(), Ended::Killed, "{}", process.said());
    }
    let _last = start("8", "");
    topics.write(7);
    topics.expect(&queries(), 0..8, 8);
}

#[test]
fn views_in_a_cluster_keep_their_state_through_a_rescale() {
    let (mut topics, place) = (Topics::new(), tempfile::tempdir().unwrap());
    let (brokers, name) = (topics.brokers, topics.name.clone());
    let id = |tasks| format!("{name}-by{tasks}");
    let cluster =
        |tasks| Cluster::on(brokers).tasks(tasks).checkpoints(place.path().join(id(tasks)).display().to_string());
    // A window, and a join with groups. Each shuffle takes a topic, and `tasks` has more queries in memory.
    let chosen = || Vec::from_iter(queries().into_iter().skip(3).step_by(3));
    for (tasks, batches, views) in [(2, 0..4, 1..2), (3, 4..8, 0..2)] {
        let builder = StreamingContext::builder(&id(tasks)).directory(place.path().join(unique_name("machine")));
        let builder = builder.batch_interval(seconds(1)).cluster(cluster(tasks).only(0..tasks));
        let (builder, name) =
            (if tasks == 3 { builder.rescale_from(id(2), cluster(2)) } else { builder }, name.clone());
        let running = builder
            .graceful_stop_timeout(LIMIT)
            .open(move |graph| pipeline(graph, brokers, &name, &chosen()))
            .unwrap()
            .start()
            .unwrap();
        running.await_tasks(tasks as _, LIMIT).unwrap();
        batches.clone().for_each(|batch| topics.write(batch));
        topics.expect(&chosen(), views, batches.end);
        running.stop_gracefully().unwrap();
    }
}
