//! Seven pipelines, six of them in trouble: the console's title and first sentence name the cause.

use std::sync::atomic::Ordering;
use std::time::Duration;

use millpond::Running;
use millpond::kafka::KafkaSink;
use millpond::source::{Queue, QueueSource, channel};
use millpond_chaos::broker::KafkaBroker;
use millpond_testkit::Collection;
use serde_json::Value;

use crate::support::*;

/// Returns title and first sentence.
fn verdict(status: &Value) -> (String, String) {
    let verdict = &status["summary"]["verdict"];
    let text = |name: &str| verdict[name].as_str().expect("a text").to_owned();
    (text("title"), text("sentence"))
}

/// How long a slow operator or sink takes per batch.
const SLOW_MS: u64 = 4 * INTERVAL_MS;

/// Waits until the verdict is bad, and checks that it names `cause` in title and sentence. Returns the number of slow batches
/// until then.
fn names(running: &Running, cause: &str) -> usize {
    let status = status_when(running, cause, |status| status["summary"]["verdict"]["level"] == "bad");
    let (title, sentence) = verdict(&status);
    assert!(title.contains(cause) && sentence.contains(cause), "`{cause}` is not in: {title}. {sentence}");
    let batches = status["batches"].as_array().expect("batches").iter();
    let is_slow =
        |batch: &&Value| batch["computed_ms"].as_u64().max(batch["committed_in_ms"].as_u64()) >= Some(SLOW_MS);
    batches.filter(is_slow).count()
}

/// Waits until the pipeline keeps up, and returns its status.
fn is_good(running: &Running) -> Value {
    status_when(running, "good", |status| {
        status["batches"].as_array().is_some_and(|all| all.len() > 5) && status["summary"]["verdict"]["level"] == "good"
    })
}

#[test]
fn a_healthy_pipeline_keeps_up() {
    let place = tempfile::tempdir().unwrap();
    let running = count_words("healthy", place.path(), &Delays::default(), &Collection::new()).unwrap();
    assert_eq!(verdict(&is_good(&running)).0, "keeping up");
    running.stop().unwrap();
}

#[test]
fn a_slow_operator_and_a_slow_sink_are_named_within_two_batches() {
    let place = tempfile::tempdir().unwrap();
    for (application, cause) in [("slow-operator", "counts"), ("slow-sink", "out")] {
        let delays = Delays::default();
        let running = count_words(application, place.path(), &delays, &Collection::new()).unwrap();
        is_good(&running);
        let slow = if cause == "out" { &delays.sink } else { &delays.operator };
        slow.store(SLOW_MS, Ordering::Relaxed);
        let batches = names(&running, cause);
        assert!(batches <= 2, "{cause} was named after {batches} batches");
        slow.store(0, Ordering::Relaxed);
        running.stop().unwrap();
    }
}

#[test]
fn a_sink_whose_broker_is_away_is_named() {
    let place = tempfile::tempdir().unwrap();
    let broker = KafkaBroker::builder().start().unwrap();
    broker.create_topic("words", 1, &[]).unwrap();
    let queue = Queue::new();
    (0..10_000).for_each(|_| queue.push(vec!["word".to_owned()]));
    let context = builder("no-broker", place.path()).open(|graph| {
        let words = graph.source("words", QueueSource::one_at_a_time(&queue).replayable());
        words.sink("to-kafka", KafkaSink::to(broker.bootstrap_servers(), "words"));
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    is_good(&running);
    broker.kill().unwrap();
    names(&running, "to-kafka");
    broker.restart().unwrap();
    is_good(&running);
    running.stop().unwrap();
}

#[test]
fn a_full_disk_is_named_and_waited_for() {
    millpond_test_support::on_small_disk("40m", fill_the_disk);
}

fn fill_the_disk(place: &std::path::Path) {
    let (pusher, source) = channel::<String>();
    let collection = Collection::new();
    let context = builder("full-disk", place).log_segment_bytes(1 << 20).open(|graph| {
        let lengths = graph.source("texts", source).map(|text| (0, text.len()));
        lengths.fold_state("total", 0, |total, length| total + length).sink("lengths", collection.sink());
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    let push = std::thread::spawn(move || {
        // About a megabyte per second. Pushes are refused while the disk is full.
        while !pusher.push_blocking("a".repeat(10_000)).is_err_and(|error| error.kind() != millpond::ErrorKind::Retry) {
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    is_good(&running);
    // Another program fills the disk.
    let _ = std::fs::write(place.join("others"), vec![1; 64 << 20]);
    let status = status_when(&running, "full", |status| verdict(status).1.to_lowercase().contains("no space"));
    assert_eq!(status["summary"]["verdict"]["level"], "bad");
    assert!(!running.await_termination_for(Duration::from_secs(8)).unwrap());
    std::fs::remove_file(place.join("others")).unwrap();
    let records = running.progress().records;
    status_when(&running, "going on", |_| running.progress().records > records);
    running.await_committed(running.progress().planned, LIMIT).unwrap();
    running.stop().unwrap();
    push.join().unwrap();
}

#[test]
fn a_backlog_is_named_with_its_size() {
    let place = tempfile::tempdir().unwrap();
    let running = backlog(place.path());
    let status = status_when(&running, "working off", |status| verdict(status).0 == "working off a backlog");
    assert!(verdict(&status).1.contains("records are waiting"), "{}", verdict(&status).1);
    let partition = &status["partitions"][0];
    assert_eq!((&partition["source"], &partition["partition"]), (&"orders".into(), &"orders/0".into()));
    assert!(partition["records_behind"].as_u64() > Some(90_000), "{partition}");
    running.stop().unwrap();
}

#[test]
fn a_pipeline_that_keeps_failing_says_why_and_its_next_process_remembers() {
    let place = tempfile::tempdir().unwrap();
    let collection = Collection::new();
    let running = count_words("failing", place.path(), &Delays::default(), &collection).unwrap();
    is_good(&running);
    for recoveries in 1..=2 {
        collection.fail_next_commit("out");
        status_when(&running, "recovered", |_| running.progress().recoveries == recoveries);
        let committed = running.progress().committed;
        status_when(&running, "the end of the outage", |_| running.progress().committed > committed);
    }
    let failing = status_when(&running, "failing", |status| verdict(status).0 == "keeps failing");
    assert!(verdict(&failing).1.contains("sink `out`"), "{}", verdict(&failing).1);
    running.stop_gracefully().unwrap();

    let running = count_words("failing", place.path(), &Delays::default(), &collection).unwrap();
    let shown = status(&running);
    let recovered = shown["starts"].as_array().unwrap().iter().map(|start| start["recovered"] == true);
    assert_eq!(recovered.collect::<Vec<_>>(), [false, true, true, false]);
    running.stop().unwrap();
}
