//! State that outlives its machine, over a real Kafka and real object stores. A machine is a directory, which is deleted.
//!
//! `tests/conformance/cluster/lost_machines.rs` has the cases that need no servers. The chaos suite kills processes (`kafka-cluster`).

mod co_partitioned;
mod killed;
mod models;
mod new_partitions;
mod requests;
mod rescale;
mod results;
mod savepoints;
mod sinks;
mod support;
mod tasks;
mod through;
mod trailing;

use millpond::extend::OneTask;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use millpond::files::{FileStore, LocalFiles};
use millpond::objects::ObjectFiles;
use millpond::prelude::*;
use millpond::{Builder, Cluster, Result};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{
    AzureServer, GcsServer, HdfsCluster, LIMIT, Outgoing, Point, Producer, S3Server, Transaction, faults,
    read_committed, wait_until,
};
use millpond_connector::cluster::IntoClusterStorage;
use millpond_fault_injection::arena::Arena;
use millpond_fault_injection::victim::{Pipeline, run_if_asked};
use millpond_fault_injection::{Dice, points};
use millpond_testkit::ManualClock;

/// Not a test: the program of the processes that the tests start and kill.
#[test]
#[ignore = "the program of a process that other tests start"]
fn victim() {
    run_if_asked();
}

/// A word count with its topics.
struct WordCount {
    application: String,
    input: String,
    output: String,
    producer: Producer,
    written: u64,
    checkpoint_interval: Duration,
}

impl WordCount {
    fn new() -> Self {
        let broker = KafkaBroker::shared();
        let (application, input, output) = (unique_name("words"), unique_name("in"), unique_name("out"));
        [&input, &output].into_iter().for_each(|topic| broker.create_topic(topic, 2, &[]).expect("a topic"));
        let producer = Producer::new(broker.bootstrap_servers()).expect("a producer");
        WordCount { application, input, output, producer, written: 0, checkpoint_interval: milliseconds(200) }
    }

    /// Writes lines with one new word and one that they share.
    fn write(&mut self, lines: u64) {
        let line = |number| Outgoing::value(format!("all word{number}"));
        let written = self.producer.produce(&self.input, (self.written..self.written + lines).map(line));
        written.expect("the lines are written");
        self.written += lines;
    }

    fn builder(&self, machine: &Path) -> Builder {
        StreamingContext::builder(&self.application)
            .directory(machine)
            .batch_interval(milliseconds(50))
            .checkpoint_interval(self.checkpoint_interval)
    }

    fn open(&self, machine: &Path, cluster: Cluster) -> Result<StreamingContext> {
        self.open_with(self.builder(machine), cluster)
    }

    fn open_with(&self, builder: Builder, cluster: Cluster) -> Result<StreamingContext> {
        let brokers = KafkaBroker::shared().bootstrap_servers();
        builder.one_task(cluster.into_storage()?.of_task(&self.application, 0)).open(|graph| {
            graph
                .source("lines", KafkaSource::subscribe(brokers, [self.input.as_str()]).utf8())
                .flat_map(|line: String| line.split_whitespace().map(String::from).collect::<Vec<_>>())
                .map(|word| (word, 1_u64))
                .fold_state("counts", 0, |total, one| total + one)
                .sink("out", KafkaSink::to(brokers, &self.output));
            Ok(())
        })
    }

    fn start(&self, machine: &Path, cluster: Cluster) -> Running {
        self.open(machine, cluster).and_then(StreamingContext::start).expect("it starts")
    }

    /// Waits until the newest counts are those of all lines. No count may come twice.
    fn check(&self) {
        let counts = wait_until(LIMIT, "the counts", || {
            let records = read_committed(KafkaBroker::shared().bootstrap_servers(), &self.output)?;
            let mut counts: BTreeMap<String, u64> = BTreeMap::new();
            for record in &records {
                let count = record.value_text().parse().expect("a count");
                let before = counts.insert(record.key_text(), count).unwrap_or_default();
                assert!(count > before, "{} was {before} and then {count}", record.key_text());
            }
            Ok((counts.get("all") == Some(&self.written)).then_some(counts))
        });
        let counts = counts.expect("all lines are counted");
        assert_eq!(counts.len() as u64, self.written + 1);
    }
}

fn cluster() -> Cluster {
    Cluster::on(KafkaBroker::shared().bootstrap_servers())
}

fn with_settings<const N: usize>(url: String, settings: [(&'static str, String); N]) -> ObjectFiles {
    settings.into_iter().fold(ObjectFiles::at(url), |files, (key, value)| files.setting(key, value))
}

/// Runs on one machine after the other. Each is lost before the next one starts.
fn machines_are_lost(files: impl FileStore + Clone) {
    let (machine, mut words) = (tempfile::tempdir().expect("a directory"), WordCount::new());
    for number in 0..3 {
        words.write(100);
        let directory = machine.path().join(number.to_string());
        let running = words.start(&directory, cluster().checkpoints_in(files.clone()));
        words.check();
        words.write(50);
        words.check();
        running.stop().expect("it stops");
        std::fs::remove_dir_all(directory).expect("the machine is lost");
    }
    let uploaded = files.list(&mut |path| path.extension().is_none_or(|end| end != "checkpoint"));
    assert!(!uploaded.expect("a list").is_empty());
}

#[test]
fn state_outlives_its_machine_on_s3() {
    let server = S3Server::shared();
    let bucket = server.create_bucket().expect("a bucket");
    machines_are_lost(with_settings(format!("s3://{bucket}/state/words"), server.settings()));
}

#[test]
fn state_outlives_its_machine_on_google_cloud_storage_and_azure() {
    let gcs = GcsServer::start().expect("a server");
    machines_are_lost(with_settings(format!("gs://{}/state", gcs.create_bucket().expect("a bucket")), gcs.settings()));
    let azure = AzureServer::start().expect("a server");
    let container = azure.create_container().expect("a container");
    machines_are_lost(with_settings(format!("az://{container}/state"), azure.settings()));
}

#[test]
fn state_outlives_its_machine_on_hdfs() {
    machines_are_lost(ObjectFiles::at(format!("{}/{}", HdfsCluster::shared().url(), unique_name("state"))));
}

#[test]
fn state_outlives_its_machine_in_a_shared_directory() {
    let shared = tempfile::tempdir().expect("a directory");
    machines_are_lost(LocalFiles::directory(shared.path()));
}

#[test]
fn cl1_the_process_that_was_replaced_stops_and_the_successor_goes_on() {
    let (place, mut words) = (tempfile::tempdir().expect("a directory"), WordCount::new());
    let shared = place.path().join("checkpoints").display().to_string();
    // A living owner deletes plans after two checkpoints. A process would fetch again then, but `one_task` has one attempt.
    words.checkpoint_interval = LIMIT;
    words.write(100);
    let replaced = words.start(&place.path().join("one"), cluster().checkpoints(&shared));
    words.check();
    let successor = words.start(&place.path().join("two"), cluster().checkpoints(&shared));
    words.write(100);
    let error = replaced.await_termination_for(LIMIT).expect_err("it was replaced");
    assert!(error.to_string().contains("another process has taken over application"), "{error}");
    words.check();
    successor.stop_gracefully().expect("it stops");
}

#[test]
fn cl17_a_task_topic_that_was_deleted_is_noticed() {
    let (place, mut words) = (tempfile::tempdir().expect("a directory"), WordCount::new());
    let shared = place.path().join("checkpoints").display().to_string();
    words.write(10);
    let running = words.start(&place.path().join("one"), cluster().checkpoints(&shared));
    words.check();
    running.stop_gracefully().expect("it stops");
    KafkaBroker::shared().delete_topic(&format!("{}.millpond-tasks", words.application)).expect("it is deleted");
    // Another machine finds neither plans nor state, but the output has a cursor.
    let error = words.open(&place.path().join("two"), cluster().checkpoints(&shared)).and_then(StreamingContext::start);
    let error = error.expect_err("it would begin anew").to_string();
    assert!(error.contains("has committed batch"), "{error}");
    // The first machine still has everything.
    words.write(10);
    let running = words.start(&place.path().join("one"), cluster().checkpoints(&shared));
    words.check();
    running.stop_gracefully().expect("it stops");
}

#[test]
fn a_cluster_without_a_place_for_checkpoints_is_refused() {
    let place = tempfile::tempdir().expect("a directory");
    let error = WordCount::new().open(&place.path().join("one"), cluster()).expect_err("it is refused");
    assert!(error.to_string().contains(".checkpoints("), "{error}");
}

/// The directory is lost at almost every start, and sometimes an old one comes back.
#[test]
fn kills_that_cost_the_machine_lose_and_double_nothing() {
    let seed = Dice::seed_of_now();
    println!("MILLPOND_SEED={seed}");
    let mut arena = Arena::new(Pipeline::KafkaCluster, Some(KafkaBroker::shared()), seed).expect("an arena");
    let kills = [points::CLUSTER, &[Point::new("after-commit", 3), Point::new("recovery-run-logged", 1)]];
    let faults = kills.concat().into_iter().map(faults::killed_at);
    let random = (0..6).map(|_| faults::killed_at_random());
    let report = arena.chaos().faults(faults.chain(random)).seed(seed).run();
    assert!(report.findings.is_empty(), "{:?}", report.findings);
    assert!(report.kill_count() >= 10, "{} kills", report.kill_count());
}

#[test]
fn an_unreachable_object_store_is_named() {
    let (place, mut words) = (tempfile::tempdir().expect("a directory"), WordCount::new());
    words.write(1);
    let nowhere = ObjectFiles::at("s3://nowhere/state")
        .setting("aws_endpoint", "http://127.0.0.1:9")
        .setting("aws_allow_http", "true")
        .setting("aws_access_key_id", "a")
        .setting("aws_secret_access_key", "b")
        .setting("aws_region", "eu-central-1");
    let began = std::time::Instant::now();
    let started = words.open(place.path(), cluster().checkpoints_in(nowhere)).and_then(StreamingContext::start);
    let error = started.expect_err("there is no store");
    assert!(error.to_string().contains("s3://nowhere/state"), "{error}");
    assert!(began.elapsed() < Duration::from_secs(120));
}

#[test]
fn cl7_the_next_owner_ends_the_transaction_that_holds_up_readers() {
    let (place, mut words) = (tempfile::tempdir().expect("a directory"), WordCount::new());
    // The broker would end it long after the test has given up.
    let mut left_open = Transaction::begin(support::brokers(), &words.application, minutes(10)).expect("a transaction");
    left_open.produce(&words.output, (0..20).map(|_| Outgoing::value("no count"))).expect("it is written");
    let checkpoints = place.path().join("checkpoints").display().to_string();
    let running = words.start(&place.path().join("machine"), cluster().checkpoints(checkpoints));
    words.write(50);
    words.check();
    running.stop().expect("it stops");
}

/// A producer that fails leaves such a transaction, and so does a successor that dies before its first commit.
#[test]
fn cl7_an_owner_that_recovers_ends_an_open_transaction_of_its_task_instead_of_waiting_for_it() {
    let (place, mut words) = (tempfile::tempdir().expect("a directory"), WordCount::new());
    let checkpoints = place.path().join("checkpoints").display().to_string();
    // The owner notices the fence only at its next batch, when the transaction is open.
    let clock = Arc::new(ManualClock::at_ms(UNIX_EPOCH.elapsed().expect("a time").as_millis() as u64));
    let builder = words.builder(&place.path().join("machine")).clock(clock.clone());
    let opened = words.open_with(builder, cluster().checkpoints(checkpoints));
    let running = opened.and_then(StreamingContext::start).expect("it starts");
    let mut left_open = Transaction::begin(support::brokers(), &words.application, minutes(10)).expect("a transaction");
    let task_topic = format!("{}.millpond-tasks", words.application);
    left_open.produce(&task_topic, [Outgoing::value("no record")]).expect("it is written");
    words.write(50);
    let planned = wait_until(LIMIT, "the plans of all lines", || {
        clock.advance(milliseconds(50));
        Ok((running.progress().records == 50).then_some(()))
    });
    planned.expect("the owner continues");
    words.check();
    assert!(running.progress().recoveries > 0);
    running.stop().expect("it stops");
}

#[test]
fn a_task_gives_up_waiting_for_a_transaction_that_its_fence_has_not_ended() {
    let waits_in = |topic: &str| {
        let (place, words) = (tempfile::tempdir().expect("a directory"), WordCount::new());
        let start = || {
            let cluster = cluster().checkpoints(place.path().join("checkpoints").display().to_string());
            words.open_with(words.builder(&place.path().join("machine")), cluster).and_then(StreamingContext::start)
        };
        start().expect("it starts").stop().expect("it stops");
        let mut rival = Transaction::begin(support::brokers(), &unique_name("rival"), minutes(10)).expect("it begins");
        rival
            .produce(&format!("{}.{topic}", words.application), [Outgoing::value("no record").key("none")])
            .expect("written");
        let error = start().expect_err("the transaction is open");
        assert_eq!(error.kind(), millpond::ErrorKind::Retry, "{error}");
        assert!(error.to_string().contains("still open after 10s"), "{error}");
        rival.abort().expect("it ends");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| waits_in("millpond-cursor"));
        waits_in("millpond-tasks");
    });
}

#[test]
fn the_task_log_is_read_to_its_end_while_its_owner_deletes_old_records() {
    let application = unique_name("trimmed");
    let place = tempfile::tempdir().expect("a directory");
    let storage = || {
        cluster()
            .broker_timeout(LIMIT)
            .checkpoints_in(LocalFiles::directory(place.path()))
            .into_storage()
            .expect("it is valid")
    };
    let (owner, reader) = (storage().of_task(&application, 0).log, storage().of_task(&application, 0).log);
    owner.read(&mut |_, _| Ok(())).expect("the topic is created");
    let mut producer = Producer::new(KafkaBroker::shared().bootstrap_servers()).expect("a producer");
    // The client fetches 64 MB ahead.
    let records = (0..130).map(|_| Outgoing::value("x".repeat(600_000)));
    producer.produce(&format!("{application}.millpond-tasks"), records).expect("the records are written");

    let mut positions = Vec::new();
    let read = reader.read(&mut |position, _| {
        positions.push(position);
        if position == 0 { owner.delete_before(128) } else { Ok(()) }
    });
    read.expect("the log is read");
    assert!(positions.ends_with(&[128, 129]) && !positions.contains(&127), "{positions:?}");
}
