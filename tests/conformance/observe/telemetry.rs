//! Checks metrics and spans against docs/reference/metrics.md. Uses a separate process, because the subscriber is global.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use millpond::event::Watermarks;
use millpond::rate::{Backpressure, PidSettings};
use millpond::source::{
    PartitionStatus, Plan, PlanRequest, Receiver, ReceiverHandle, ReceiverSource, Replay, Source, SourcePartition,
    SourceStart, SourceStatus,
};
use millpond::{BatchTime, Result, Running, Speculation, StreamingContext, milliseconds, seconds};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};

use crate::support::*;

/// The series of a page in the Prometheus text format, as `name{labels}`.
struct Page(BTreeMap<String, f64>);

impl Page {
    fn of(running: &Running) -> Self {
        let page = running.prometheus();
        let lines = page.lines().filter(|line| !line.starts_with('#'));
        Page(
            lines
                .map(|line| line.rsplit_once(' ').expect("a value"))
                .map(|(key, value)| (key.into(), number(value)))
                .collect(),
        )
    }

    /// Returns a value of the application `telemetry`. `label` is its own label, such as `source="lines"`.
    fn get(&self, name: &str, label: &str) -> f64 {
        let own = if label.is_empty() { String::new() } else { format!(",{label}") };
        let key = format!("{name}{{application=\"telemetry\"{own}}}");
        *self.0.get(&key).unwrap_or_else(|| panic!("no {key} in {:#?}", self.0.keys()))
    }
}

fn number(text: &str) -> f64 {
    text.trim_start_matches('+').to_lowercase().parse().expect("a number")
}

/// The names of the spans that were entered, with their parents.
#[derive(Clone, Default)]
struct Spans {
    names: Arc<Mutex<Vec<&'static str>>>,
    paths: Arc<Mutex<BTreeSet<String>>>,
}

thread_local! {
    static ENTERED: std::cell::RefCell<Vec<&'static str>> = const { std::cell::RefCell::new(Vec::new()) };
}

impl Subscriber for Spans {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.is_span()
    }
    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut names = self.names.lock().unwrap();
        names.push(span.metadata().name());
        Id::from_u64(names.len() as u64)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, _: &Event<'_>) {}
    fn enter(&self, id: &Id) {
        let name = self.names.lock().unwrap()[id.into_u64() as usize - 1];
        let path = ENTERED.with_borrow_mut(|entered| {
            entered.push(name);
            entered.join(" > ")
        });
        self.paths.lock().unwrap().insert(path);
    }
    fn exit(&self, _: &Id) {
        ENTERED.with_borrow_mut(Vec::pop);
    }
}

/// A receiver that reports an error when it starts, and sends no records.
struct Grumbles;

impl Receiver for Grumbles {
    type Item = i64;

    fn on_start(&mut self, handle: ReceiverHandle<i64>) {
        handle.report_error("no line");
    }

    fn on_stop(&mut self) {}
}

/// A source whose two partitions cannot be read.
struct Stuck;

impl Source for Stuck {
    type Item = i64;

    fn kind(&self) -> &'static str {
        "stuck"
    }
    fn identity(&self) -> String {
        String::new()
    }
    fn replay(&self) -> Replay {
        Replay::ByPosition
    }
    fn start(&mut self, start: SourceStart) -> Result<()> {
        start.events.unreadable(2);
        Ok(())
    }
    fn plan(&mut self, _: &PlanRequest) -> Result<Plan> {
        Ok(Plan::default())
    }
    fn status(&self) -> SourceStatus {
        let partition = PartitionStatus { partition: "stuck/0".into(), next: 3, end: 10 };
        SourceStatus { partitions: vec![partition], ..SourceStatus::default() }
    }
    fn read(&mut self, _: &Plan) -> Result<Vec<Arc<dyn SourcePartition<i64>>>> {
        Ok(Vec::new())
    }
    fn release(&mut self, _: BatchTime) {}
}

/// Returns the kind and the label of each metric in the table of the operators' manual.
fn documented() -> BTreeMap<String, (String, String)> {
    let text = include_str!("../../../docs/reference/metrics.md");
    let table = text.split("| metric | kind | label | meaning |").nth(1).expect("the table").lines().skip(2);
    let rows = table.take_while(|line| line.starts_with('|')).map(|line| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(|cell| cell.trim().trim_matches('`')).collect();
        (cells[0].to_owned(), (cells[1].to_owned(), cells[2].to_owned()))
    });
    rows.collect()
}

/// Returns the same of a page in the Prometheus text format.
fn described(page: &str) -> BTreeMap<String, (String, String)> {
    let types = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let label = |name: &str| {
        let line = page.lines().find(|line| line.starts_with(name) && line[name.len()..].starts_with(['{', '_']));
        let labels = line.and_then(|line| line.split_once('{')).map_or("", |(_, labels)| labels);
        let own = labels.split(',').filter_map(|label| label.split_once("=\"")).map(|(name, _)| name);
        own.filter(|name| !["application", "le"].contains(name)).collect::<Vec<_>>().join("`, `")
    };
    types.map(|(name, kind)| (name.to_owned(), (kind.to_owned(), label(name)))).collect()
}

#[test]
fn metrics_and_spans_are_those_that_the_manual_names() {
    millpond_test_support::in_own_process(compare_with_the_manual);
}

fn compare_with_the_manual() {
    let spans = Spans::default();
    tracing::subscriber::set_global_default(spans.clone()).expect("no subscriber is set");

    let place = tempfile::tempdir().expect("a place");
    let (queue, collection) = (queue_of(Vec::<Vec<i64>>::new()), millpond_testkit::Collection::new());
    let clicks = queue_of(vec![vec![1000_u64]]);
    let (panics, attempts) = (AtomicBool::new(false), AtomicU64::new(0));
    let running = StreamingContext::builder("telemetry")
        .directory(place.path().join("pond"))
        .batch_interval(milliseconds(20))
        .checkpoint_interval(milliseconds(40))
        .threads(2)
        .task_attempts(2)
        .backpressure(Backpressure::pid(PidSettings::default()))
        .speculation(Speculation { quantile: 0.5, multiplier: 1.5, ..Speculation::default() })
        .open(|graph| {
            graph.source("silent", ReceiverSource::new(Grumbles)).sink("nothing", collection.sink());
            graph.source("stuck", Stuck).sink("none", collection.sink());
            let rows = graph.source("rows", source(&queue_of(vec![vec![(1_u8, None::<u8>)]])));
            let echo = |key: u8| std::future::ready(Ok::<_, &str>(key));
            rows.clone().map_async("echo", crate::service::calls(), |row| row.0, echo).discard();
            rows.clone()
                .join_table(&rows.to_table("table"))
                .sink("joined", millpond::sink::trailing(collection.sink()));
            let clicks = graph.source("clicks", source(&clicks));
            let clicks =
                clicks.event_time("click-time", |at_ms| *at_ms, Watermarks::ascending()).map(|at_ms| ((), at_ms));
            let newest = clicks.tumbling(seconds(1)).reduce("newest-click", u64::max);
            newest.into_stream().map(|(_, at_ms)| at_ms).sink("clicks-out", collection.sink());
            let numbers = graph.source("numbers", source(&queue).partitions(8)).map(move |n| {
                match n {
                    1 => assert!(panics.swap(true, Ordering::Relaxed), "fails once"),
                    2 if attempts.fetch_add(1, Ordering::Relaxed) == 0 => {
                        until("a second attempt", || attempts.load(Ordering::Relaxed) > 1);
                    }
                    3 => panic!("fails always"),
                    _ => {}
                }
                (n % 3, n)
            });
            numbers.clone().filter(|(_, n)| *n >= 0).sink("all", collection.sink());
            numbers
                .update_active_by_key("sums", |new, sum| Some(sum.unwrap_or(0) + new.sum()))
                .sink("sums-out", collection.sink());
            Ok(())
        })
        .and_then(StreamingContext::start)
        .expect("it starts");

    // Every series is there from the start, so that the first change is an increase.
    let first = running.prometheus();
    for series in [
        "recoveries_total{application=\"telemetry\"} 0",
        "state_keys{application=\"telemetry\",operator=\"sums\"} ",
        "lost_records_total{application=\"telemetry\",source=\"numbers\"} 0",
    ] {
        assert!(first.contains(series), "no {series} in {first}");
    }
    let get = |name: &str, label: &str| Page::of(&running).get(name, label);
    until("the error of the receiver", || get("millpond_source_errors_total", "source=\"silent\"") == 1.0);
    assert_eq!(get("millpond_unreadable_partitions", "source=\"stuck\""), 2.0);
    until("the lag", || get("millpond_lag_records", "source=\"stuck\"") == 7.0);
    until("its age", || get("millpond_lag_seconds", "source=\"stuck\"") > 0.0);
    queue.push((10..500).collect());
    until("records", || get("millpond_records_total", "source=\"numbers\"") == 490.0);
    queue.push((1..2).chain(10..99).collect());
    until("a task that is tried again", || get("millpond_task_retries_total", "") >= 1.0);
    queue.push((2..3).chain(10..99).collect());
    until("a task that is started twice", || get("millpond_speculative_tasks_total", "") >= 1.0);
    collection.fail_next_commit("sums-out");
    queue.push(vec![20]);
    until("a recovery", || get("millpond_recoveries_total", "") == 1.0);
    until("checkpoints", || get("millpond_checkpoint_duration_seconds_count", "") >= 2.0);
    until("a rate", || {
        let rate = get("millpond_rate_limit_records_per_second", "source=\"numbers\"");
        rate.is_finite() && rate > 0.0 || {
            queue.push((10..500).collect());
            false
        }
    });
    until("event time", || get("millpond_watermark_timestamp_seconds", "operator=\"newest-click\"") >= 1.0);
    until("the awaited partition", || get("millpond_watermark_waits_for_partition", "partition=\"click-time\"") >= 1.0);
    assert_eq!(get("millpond_late_records_total", "operator=\"newest-click\""), 0.0);
    for cursor in ["planned", "committed", "checkpoint"] {
        until(cursor, || get("millpond_cursor_timestamp_seconds", &format!("cursor=\"{cursor}\"")) > 1.6e9);
    }
    until("state", || get("millpond_state_memory_bytes", "") > 0.0);
    until("keys", || get("millpond_state_keys", "operator=\"sums\"") == 3.0);
    assert!(get("millpond_disk_free_bytes", "") > 0.0);
    // Of one moment, because batches go on.
    let page = Page::of(&running);
    for phase in ["wait", "compute", "commit"] {
        let count = page.get("millpond_batch_duration_seconds_count", &format!("phase=\"{phase}\""));
        let all = format!("phase=\"{phase}\",le=\"+Inf\"");
        assert_eq!(page.get("millpond_batch_duration_seconds_bucket", &all), count);
        assert!(count >= 2.0, "{phase}: {count}");
    }
    assert!(get("millpond_operator_duration_seconds_sum", "operator=\"sums\"") > 0.0);
    assert!(get("millpond_sink_duration_seconds_sum", "sink=\"sums-out\"") > 0.0);
    until("batches", || get("millpond_batches_total", "outcome=\"committed\"") >= 5.0);

    // Another context in the same process has metrics of its own.
    let beside = StreamingContext::builder("beside").directory(place.path().join("beside")).open(|graph| {
        graph.source("in", source(&queue_of(vec![vec![1_i64]]))).sink("out", collection.sink());
        Ok(())
    });
    let beside = beside.and_then(StreamingContext::start).expect("it starts");
    let page = beside.prometheus();
    assert!(
        page.contains("millpond_recoveries_total{application=\"beside\"} 0") && !page.contains("telemetry"),
        "{page}"
    );
    beside.stop().expect("it stops");

    queue.push(vec![3]);
    running.await_termination().expect_err("it fails for good");
    assert_eq!(get("millpond_batches_total", "outcome=\"failed\""), 1.0);
    assert_eq!(described(&running.prometheus()), documented());

    let paths = spans.paths.lock().unwrap().clone();
    for path in ["batch", "batch > output", "batch > output > stage", "checkpoint"] {
        assert!(paths.contains(path), "no span {path} in {paths:?}");
    }
}
