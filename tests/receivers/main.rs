//! Sources that receive from real servers: each record arrives, and is acknowledged only once it is in the log.

mod flume;
mod http;
mod kinesis;
mod kinesis_faults;
mod mqtt;

use millpond::extend::ReceiverSourceHints;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond::listen::{ReceiverInfo, StreamingListener};
use millpond::prelude::*;
use millpond::source::{OwnedRecord, Receiver, ReceiverHandle, ReceiverSource};
use millpond_chaos::{LIMIT, wait_until};
use millpond_connector::clock::{Clock, SystemClock};
use tempfile::TempDir;

/// Collects what a source reports.
#[derive(Clone, Default)]
struct Reports(Arc<Mutex<String>>);

impl StreamingListener for Reports {
    fn on_receiver_error(&mut self, receiver: &ReceiverInfo) {
        *self.0.lock().unwrap() += &format!("{}\n", receiver.error.as_deref().unwrap_or_default());
    }
}

/// Stores the position of a partition, as an earlier run would have.
struct StorePosition(&'static str, String);

impl Receiver for StorePosition {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        handle.partition(self.0).store_batch_with_position(&[], self.1.as_bytes()).unwrap();
        handle.report_error("the position is stored");
    }

    fn on_stop(&mut self) {}
}

fn hours_ago(hours: u64) -> u64 {
    SystemClock::new().wall_ms() - hours * 3_600_000
}

fn wait_for_lost(running: &Running, count: u64) {
    let has_count =
        |line: &str| line.starts_with("millpond_lost_records_total") && line.ends_with(&format!(" {count}"));
    wait_until(LIMIT, "the lost records", || Ok(running.prometheus().lines().any(has_count).then_some(()))).unwrap();
}

/// A pipeline that writes what it receives to files, in one directory over several starts.
struct Copy(TempDir, Reports);

impl Copy {
    fn new() -> Self {
        Copy(TempDir::new().unwrap(), Reports::default())
    }

    fn with_position(kind: &'static str, partition: &'static str, position: String) -> Self {
        let copy = Copy::new();
        let running = copy.start(ReceiverSource::raw(StorePosition(partition, position)).of_kind(kind).utf8());
        copy.wait_for_report("the position is stored");
        copy.finish(running, &[]);
        copy
    }

    fn start<R: Receiver>(&self, source: ReceiverSource<R, String>) -> Running {
        self.try_start(source).unwrap()
    }

    fn try_start<R: Receiver>(&self, source: ReceiverSource<R, String>) -> millpond::Result<Running> {
        let builder = StreamingContext::builder("copy").directory(self.0.path().join("pond")).listener(self.1.clone());
        let context = builder.batch_interval(Duration::from_millis(50)).open(|graph| {
            graph.source("records", source).sink("out", FileSink::text(self.0.path().join("out")));
            Ok(())
        });
        context?.start()
    }

    /// Expects that the source stops the pipeline with this text.
    fn fails<R: Receiver>(&self, source: ReceiverSource<R, String>, expected: &str) {
        let error =
            self.try_start(source).and_then(|running| running.await_termination_for(LIMIT)).expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");
    }

    /// Waits for these records, stops, and expects no others.
    fn finish(&self, running: Running, expected: &[&str]) {
        self.wait_for(expected);
        running.stop_gracefully().unwrap();
        assert_eq!(self.records(), expected);
    }

    fn reports(&self) -> String {
        self.1.0.lock().unwrap().clone()
    }

    fn wait_for_report(&self, expected: &str) {
        let found = wait_until(LIMIT, expected, || Ok(self.reports().contains(expected).then_some(())));
        assert!(found.is_ok(), "{expected:?} is not among: {}", self.reports());
    }

    /// Returns all records, in the order of their batches.
    fn records(&self) -> Vec<String> {
        let entries = |path: &Path| {
            let entries = std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path());
            let mut entries: Vec<_> = entries.filter(|path| !path.ends_with("_millpond")).collect();
            entries.sort();
            entries
        };
        let parts = entries(&self.0.path().join("out")).into_iter().flat_map(|batch| entries(&batch));
        let text: String = parts.map(|part| std::fs::read_to_string(part).unwrap()).collect();
        text.lines().map(str::to_owned).collect()
    }

    fn wait_for(&self, expected: &[&str]) {
        let found = wait_until(LIMIT, "the records", || {
            let records = self.records();
            Ok((records.len() >= expected.len()).then_some(records))
        });
        assert_eq!(found.unwrap_or_else(|_| self.records()), expected, "{}", self.reports());
    }
}
