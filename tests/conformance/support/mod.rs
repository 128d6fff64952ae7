//! Runs given batches through a pipeline on a manual clock, and returns the output of each batch.

pub(crate) mod interrupted_log;
pub(crate) mod unpack;
pub(crate) mod warnings;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millpond::source::{Queue, QueueSource};
use millpond::{BatchTime, Builder, DStream, Graph, Result, Running, StreamingContext};
use millpond_connector::clock::{Clock, SystemClock};
use millpond_engine::testing::TestHooks;
use millpond_testkit::{Collection, ManualClock};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

pub(crate) const LIMIT: Duration = Duration::from_secs(60);

/// The real clock, whose wall time can be set ahead.
#[derive(Default)]
pub(crate) struct Wall {
    system: SystemClock,
    pub(crate) ahead_ms: AtomicU64,
}

impl Clock for Wall {
    fn now_ms(&self) -> u64 {
        self.system.now_ms()
    }

    fn until(&self, time_ms: u64) -> Option<Duration> {
        self.system.until(time_ms)
    }

    fn wall_ms(&self) -> u64 {
        self.now_ms() + self.ahead_ms.load(Ordering::Relaxed)
    }
}

/// A context on a manual clock that starts at 0, with batches of 1 s, two input partitions and a temporary directory.
pub(crate) struct Bench {
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) directory: TempDir,
    pub(crate) collection: Collection,
    pub(crate) replays: bool,
}

impl Bench {
    pub(crate) fn new() -> Self {
        Bench {
            clock: Arc::new(ManualClock::at_ms(0)),
            directory: tempfile::tempdir().expect("a temporary directory"),
            collection: Collection::new(),
            replays: false,
        }
    }

    /// Returns one whose starts compute committed batches again, like those of an earlier release.
    pub(crate) fn replaying() -> Self {
        Bench { replays: true, ..Bench::new() }
    }

    pub(crate) fn builder(&self) -> Builder {
        StreamingContext::builder("conformance")
            .directory(self.directory.path().join("pond"))
            .clock(self.clock.clone())
            .verify_in_background(false)
            .threads(2)
            .test_hooks(TestHooks { replays: self.replays, ..TestHooks::default() })
    }

    /// Opens and starts a pipeline.
    pub(crate) fn start(&self, pipeline: impl FnOnce(&Graph) -> Result<()>) -> Running {
        self.builder().open(pipeline).and_then(StreamingContext::start).expect("the pipeline starts")
    }

    /// Advances the clock by one batch, and waits until it is committed.
    pub(crate) fn tick(&self, running: &Running) {
        let next = BatchTime::from_ms(running.progress().planned.as_ms() + 1000);
        self.clock.advance(Duration::from_secs(1));
        running.await_committed(next, LIMIT).expect("the batch commits");
    }

    /// Runs `count` batches. The context dies after every `crash_every` of them, and is opened again.
    pub(crate) fn tick_with_crashes(&self, count: u64, crash_every: u64, open: impl Fn() -> Result<StreamingContext>) {
        let mut running = None;
        for number in 1..=count {
            let context =
                running.get_or_insert_with(|| open().and_then(StreamingContext::start).expect("the pipeline starts"));
            self.tick(context);
            if number % crash_every == 0 || number == count {
                context.stop().expect("it stops");
                running = None;
            }
        }
    }

    /// Returns what the sink committed for each batch from 1 s to `batches` s, in the order in which its tasks wrote
    /// it.
    pub(crate) fn outputs<U: DeserializeOwned>(&self, sink: &str, batches: u64) -> Vec<Vec<U>> {
        let committed = self.collection.committed(sink);
        let of_batch = |second: u64| {
            let batch = committed.iter().filter(|batch| batch.batch.as_ms() == second * 1000);
            batch
                .flat_map(|batch| &batch.records)
                .map(|record| serde_json::from_slice(record.value.as_deref().unwrap_or_default()).expect("JSON"))
                .collect()
        };
        (1..=batches).map(of_batch).collect()
    }
}

pub(crate) fn queue_of<T>(batches: Vec<Vec<T>>) -> Queue<T> {
    let queue = Queue::new();
    batches.into_iter().for_each(|batch| queue.push(batch));
    queue
}

pub(crate) fn source<T: Clone + Send + Sync + 'static>(queue: &Queue<T>) -> QueueSource<T> {
    QueueSource::one_at_a_time(queue).replayable().partitions(2)
}

/// Runs the given batches, followed by empty ones, through the operator. Returns the output of each batch in order.
pub(crate) fn run_ordered<T, U>(
    batches: Vec<Vec<T>>,
    count: u64,
    operator: impl for<'g> Fn(DStream<'g, T>) -> DStream<'g, U>,
) -> Vec<Vec<U>>
where
    T: Clone + Send + Sync + 'static,
    U: Serialize + DeserializeOwned + Send + 'static,
{
    let bench = Bench::new();
    let queue = queue_of(batches);
    let running = bench.start(|graph| {
        operator(graph.source("in", source(&queue))).sink("out", bench.collection.sink());
        Ok(())
    });
    (0..count).for_each(|_| bench.tick(&running));
    running.stop().expect("it stops");
    bench.outputs("out", count)
}

/// Like [`run_ordered`], but sorts each batch, for operators without a defined order.
pub(crate) fn run<T, U>(
    batches: Vec<Vec<T>>,
    count: u64,
    operator: impl for<'g> Fn(DStream<'g, T>) -> DStream<'g, U>,
) -> Vec<Vec<U>>
where
    T: Clone + Send + Sync + 'static,
    U: Serialize + DeserializeOwned + Send + Ord + 'static,
{
    sorted(run_ordered(batches, count, operator))
}

pub(crate) fn sorted<U: Ord>(mut batches: Vec<Vec<U>>) -> Vec<Vec<U>> {
    batches.iter_mut().for_each(|batch| batch.sort());
    batches
}

/// Parses `a,b | b | ·` into batches of words. `""` is the empty word.
pub(crate) fn words(text: &str) -> Vec<Vec<String>> {
    let batch = |batch: &str| match batch.trim() {
        "·" => Vec::new(),
        batch => batch.split(',').map(|word| word.trim().trim_matches('"').to_owned()).collect(),
    };
    text.split('|').map(batch).collect()
}

/// Parses `a1 b2 | ·` into sorted batches of keyed numbers.
pub(crate) fn keyed(text: &str) -> Vec<Vec<(String, i64)>> {
    let pair = |pair: &str| {
        let at = pair.find(|c: char| c.is_ascii_digit() || c == '-').expect("a number");
        (pair[..at].trim_matches('"').to_owned(), pair[at..].parse().expect("a number"))
    };
    let batch = |batch: &str| batch.split_whitespace().filter(|text| *text != "·").map(pair).collect();
    sorted(text.split('|').map(batch).collect())
}

/// Waits until a condition holds. Panics after [`LIMIT`].
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let since = Instant::now();
    while !holds() {
        assert!(since.elapsed() < LIMIT, "waited for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
