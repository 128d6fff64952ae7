//! Small pipelines that run in this process, with a console.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millpond::console::Request;
use millpond::sink::{Cursor, Encoded, Guarantee, Json, Records, Sink, SinkStart, SourcePositions};
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource, Queue, QueueSource};
use millpond::{BatchTime, Builder, Result, Running, StreamingContext, milliseconds};
use millpond_testkit::{CollectingSink, Collection};
use serde_json::Value;

pub(crate) const INTERVAL_MS: u64 = 500;
pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// How long an operator and a sink take per batch, in ms. Can be changed while the pipeline runs.
#[derive(Clone, Default)]
pub(crate) struct Delays {
    pub(crate) operator: Arc<AtomicU64>,
    pub(crate) sink: Arc<AtomicU64>,
}

fn sleep(ms: &AtomicU64) {
    std::thread::sleep(Duration::from_millis(ms.load(Ordering::Relaxed)));
}

pub(crate) fn builder(application: &str, directory: &Path) -> Builder {
    let builder = StreamingContext::builder(application).directory(directory.join(application));
    builder.batch_interval(milliseconds(INTERVAL_MS)).console("127.0.0.1:0")
}

/// Counts words: `words`, `counts`, `out`. Each of the first 60 batches has one record.
pub(crate) fn count_words(
    application: &str,
    directory: &Path,
    delays: &Delays,
    collection: &Collection,
) -> Result<Running> {
    let queue = Queue::new();
    (0..60).for_each(|_| queue.push(vec!["word".to_owned()]));
    let (delays, collection) = (delays.clone(), collection.clone());
    let context = builder(application, directory).open(|graph| {
        let words = graph.source("words", QueueSource::one_at_a_time(&queue).replayable());
        let counts = words.map(|word| (word, 1_u64)).fold_state("counts", 0, move |count, one| {
            sleep(&delays.operator);
            count + one
        });
        counts.sink("out", Encoded(Slow { sink: collection.sink(), ms: delays.sink.clone() }, Json));
        Ok(())
    });
    context?.start()
}

/// Returns what the console's page gets.
pub(crate) fn status(running: &Running) -> Value {
    let answer = running.console().respond(&Request::get("/status").with_header("Host", "localhost"));
    serde_json::from_slice(&answer.body).expect("JSON")
}

/// Waits until the status is as wanted, and returns it.
pub(crate) fn status_when(running: &Running, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    let since = Instant::now();
    loop {
        let status = status(running);
        if wanted(&status) {
            return status;
        }
        let verdict = &status["summary"]["verdict"];
        assert!(since.elapsed() < LIMIT, "not {what}: {verdict}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A sink that takes time to commit.
struct Slow {
    sink: CollectingSink,
    ms: Arc<AtomicU64>,
}

impl Sink for Slow {
    fn guarantee(&self) -> Guarantee {
        self.sink.guarantee()
    }
    fn describe(&self) -> String {
        self.sink.describe()
    }
    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.sink.read_cursor(start)
    }
    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.sink.fence(start)
    }
    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.sink.begin(batch, positions)
    }
    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        self.sink.write(batch, records)
    }
    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.sink.prepare(cursor)
    }
    fn commit(&mut self) -> Result<()> {
        sleep(&self.ms);
        self.sink.commit()
    }
    fn abort(&mut self) -> Result<()> {
        self.sink.abort()
    }
}

/// A log in memory with one partition of many records.
struct Backlog;

impl PartitionedLog for Backlog {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(vec!["orders/0".into()])
    }

    fn fetch(&mut self, _: &str, from: i64, max_records: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        let end = self.ends("orders/0")?.end;
        if from >= end {
            std::thread::sleep(wait);
        }
        let record = |offset| OwnedRecord { offset, value: Some("order".into()), ..OwnedRecord::default() };
        Ok((from..end).take(max_records.min(1000)).map(record).collect())
    }

    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        Ok(0..100_000)
    }
}

/// Reads a log of 100,000 records, 100 of them per batch.
pub(crate) fn backlog(directory: &Path) -> Running {
    let context = builder("backlog", directory).open(|graph| {
        let orders = PartitionedSource::new("backlog", || Ok(Backlog)).utf8().max_records_per_partition(100);
        graph.source("orders", orders).sink("out", Collection::new().sink());
        Ok(())
    });
    context.unwrap().start().unwrap()
}
