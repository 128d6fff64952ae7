//! An application on the real clock, with a log and a sink that let it sleep.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use millpond::prelude::*;
use millpond::sink::{self, Cursor, Guarantee, Records, Sink, SinkCapabilities, SinkStart, SourcePositions};
use millpond::source::{Json, OwnedRecord, PartitionedLog, PartitionedSource};
use millpond::{Builder, Error, ErrorKind, Result, StateBackend};
use millpond_engine::testing::TestHooks;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::support::{LIMIT, until};

pub(super) const INTERVAL_MS: u64 = 10;

pub(super) struct App {
    place: tempfile::TempDir,
    pub(super) out: Probe,
}

impl App {
    pub(super) fn new() -> Self {
        App { place: tempfile::tempdir().unwrap(), out: Probe::default() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.place.path().join(name)
    }

    /// Only a graceful stop makes a checkpoint, so `stop` is like a kill.
    pub(super) fn builder(&self) -> Builder {
        StreamingContext::builder("app")
            .directory(self.path("pond"))
            .state_backend(StateBackend::Memory)
            .partitions(2)
            .log_segment_bytes(1 << 20)
            .batch_interval(milliseconds(INTERVAL_MS))
            .checkpoint_interval(minutes(600))
            .graceful_stop_timeout(LIMIT)
            .test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() })
    }

    pub(super) fn start(&self, pipeline: impl FnOnce(&Graph<'_>)) -> Running {
        start(self.builder(), pipeline).unwrap()
    }

    pub(super) fn sink<T: Serialize + Send + 'static>(&self, stream: DStream<'_, T>) {
        stream.sink_records("out", self.out.clone(), |record, _, out| sink::Encode::encode(&sink::Json, record, out));
    }

    /// Waits for this many records, and returns all with the times of their batches.
    pub(super) fn output<T: DeserializeOwned>(&self, count: usize) -> Vec<(u64, T)> {
        until("the output", || self.out.lock().records.len() >= count);
        self.out.lock().records.iter().map(|(ms, value)| (*ms, serde_json::from_slice(value).unwrap())).collect()
    }

    /// Waits until there has been no commit for 30 intervals.
    pub(super) fn await_sleep(&self) {
        until("a silence", || {
            let before = self.out.lock().batches.len();
            std::thread::sleep(milliseconds(30 * INTERVAL_MS));
            before > 0 && self.out.lock().batches.len() == before
        });
    }
}

pub(super) fn start(builder: Builder, pipeline: impl FnOnce(&Graph<'_>)) -> Result<Running> {
    let context = builder.open(|graph| {
        pipeline(graph);
        Ok(())
    });
    context?.start()
}

#[derive(Clone, Default)]
pub(super) struct Probe(Arc<Mutex<Seen>>);

#[derive(Default)]
pub(super) struct Seen {
    pub(super) batches: Vec<u64>,
    pub(super) is_down: bool,
    pub(super) needs_every_batch: bool,
    pub(super) shares_commits: bool,
    pub(super) takes_pieces: bool,
    /// The calls of `write` with records.
    pub(super) writes: usize,
    records: Vec<(u64, Vec<u8>)>,
    written: Vec<(u64, Vec<u8>)>,
    prepared: Option<Cursor>,
    cursor: Option<Cursor>,
}

impl Probe {
    pub(super) fn lock(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap()
    }
}

impl Sink for Probe {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "probe".into()
    }

    fn capabilities(&self) -> SinkCapabilities {
        let shared = self.lock();
        SinkCapabilities {
            takes_several_batches: shared.shares_commits,
            takes_pieces: shared.takes_pieces,
            ..SinkCapabilities::default()
        }
    }

    fn idle_until(&self) -> Option<BatchTime> {
        (!self.lock().needs_every_batch).then_some(BatchTime::NEVER)
    }

    /// It sees each batch that is computed, also one without output.
    fn would_publish(&self, _: &[SourcePositions]) -> bool {
        true
    }

    fn read_cursor(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
        Ok(self.lock().cursor.clone())
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.read_cursor(start)
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        self.abort()
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        self.lock().writes += usize::from(!records.is_empty());
        self.lock().written.extend(records.iter().map(|record| (batch.as_ms(), record.value().unwrap().to_vec())));
        Ok(())
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.lock().prepared = Some(cursor.clone());
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let seen = &mut *self.lock();
        if seen.is_down {
            return Err(Error::new(ErrorKind::Retry, "it is down"));
        }
        seen.cursor = seen.prepared.take();
        seen.batches.extend(seen.cursor.as_ref().map(|cursor| cursor.batch.as_ms()));
        seen.records.append(&mut seen.written);
        Ok(())
    }

    fn abort(&mut self) -> Result<()> {
        self.lock().written.clear();
        Ok(())
    }
}

/// A log with the numbers from 0 up to its end.
#[derive(Clone, Default)]
pub(super) struct Numbers {
    end: Arc<Mutex<i64>>,
    delay: Duration,
}

impl Numbers {
    /// Each fetch takes this long.
    pub(super) fn slow(delay: Duration) -> Self {
        Numbers { delay, ..Numbers::default() }
    }

    pub(super) fn add(&self, count: usize) -> &Self {
        *self.end.lock().unwrap() += count as i64;
        self
    }

    pub(super) fn source(&self) -> PartitionedSource<Numbers, Json<u64>> {
        let log = self.clone();
        PartitionedSource::new("numbers", move || Ok(log.clone())).json()
    }
}

impl PartitionedLog for Numbers {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(vec!["only".into()])
    }

    fn fetch(&mut self, partition: &str, from: i64, max: usize, _: Duration) -> Result<Vec<OwnedRecord>> {
        let record =
            |offset: i64| OwnedRecord { offset, value: Some(offset.to_string().into()), ..OwnedRecord::default() };
        std::thread::sleep(self.delay);
        Ok((from..self.ends(partition)?.end).take(max.min(1000)).map(record).collect())
    }

    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        Ok(0..*self.end.lock().unwrap())
    }
}
