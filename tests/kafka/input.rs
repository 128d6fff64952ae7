//! Calls a source like the engine does: starts it, plans, reads, releases, and restarts it after the last plan.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use millpond::source::{
    BlockId, MalformedRecord, Plan, PlanRequest, Source, SourceEvent, SourceEvents, SourceOutput, SourceStart,
};
use millpond::{BatchTime, Error, ErrorKind, Result};
use millpond_connector::Legacy;
use millpond_connector::clock::SystemClock;
use millpond_connector::log::{BatchLog, BlockLog, Budget, Done, LogEntry, MemoryBatchLog};
use millpond_kafka::{Decode, KafkaSource};

/// Maximum time to wait for an expected event.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);
const INTERVAL: Duration = Duration::from_secs(1);

/// A source, and the log with its plans.
pub(crate) struct Input<D: Decode> {
    pub(crate) source: KafkaSource<D>,
    pub(crate) log: MemoryBatchLog,
    pub(crate) budget: Arc<Budget>,
    pub(crate) plans: Vec<Plan>,
    /// Number of further blocks that fit on the log's disk.
    pub(crate) room: Arc<AtomicU64>,
    events: Arc<Mutex<Vec<String>>>,
}

/// A log on a disk that may be full.
struct SmallDisk {
    log: MemoryBatchLog,
    room: Arc<AtomicU64>,
}

impl BatchLog for SmallDisk {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        self.log.recover(visit)
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        let less = |room: u64| room.checked_sub(1);
        match self.room.try_update(Ordering::SeqCst, Ordering::SeqCst, less) {
            Ok(_) => self.log.append(entry),
            Err(_) => Err(Error::new(ErrorKind::Retry, "the test made the disk full")),
        }
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        done(self.append(&entry));
    }

    fn read(&self, position: BlockId) -> Result<LogEntry> {
        self.log.read(position)
    }

    fn release(&self, position: BlockId) -> Result<()> {
        self.log.release(position)
    }

    fn end(&self) -> BlockId {
        self.log.end()
    }

    fn close(&self) -> Result<()> {
        self.log.close()
    }
}

impl<D: Decode> Input<D> {
    /// Starts a source for the first time.
    pub(crate) fn start(source: KafkaSource<D>) -> Result<Self> {
        let mut input = Input::new(source);
        input.start_again()?;
        Ok(input)
    }

    pub(crate) fn new(source: KafkaSource<D>) -> Self {
        Input {
            source,
            log: MemoryBatchLog::new(),
            budget: Budget::new(64 << 20),
            plans: Vec::new(),
            room: Arc::new(AtomicU64::new(u64::MAX)),
            events: Arc::default(),
        }
    }

    /// Simulates a crash: another source continues from the log.
    pub(crate) fn crash(self, source: KafkaSource<D>) -> Result<Self> {
        let (log, budget, plans) = (self.log.clone(), Arc::clone(&self.budget), self.plans.clone());
        drop(self);
        let mut input = Input { log, budget, plans, ..Input::new(source) };
        input.start_again()?;
        Ok(input)
    }

    pub(crate) fn start_again(&mut self) -> Result<()> {
        self.source.start(self.starting())
    }

    pub(crate) fn starting(&self) -> SourceStart {
        let events = Arc::clone(&self.events);
        let disk = SmallDisk { log: self.log.clone(), room: Arc::clone(&self.room) };
        let report = move |event| {
            let text = match event {
                SourceEvent::Error(error) => format!("error {error}"),
                SourceEvent::Fatal(error) => format!("fatal {error}"),
                _ => return,
            };
            events.lock().expect("no panic").push(text);
        };
        SourceStart {
            name: "in".into(),
            application: "test".into(),
            positions: self.plans.last().map(|plan| plan.positions.clone()),
            unplanned: self.unplanned(),
            blocks: BlockLog::new(Arc::new(disk), "in", Arc::clone(&self.budget)),
            first_start: BatchTime::from_ms(0),
            batch_interval: INTERVAL,
            clock: Arc::new(SystemClock::new()),
            events: SourceEvents::new(report),
        }
    }

    fn unplanned(&self) -> Vec<BlockId> {
        let planned: Vec<BlockId> = self.plans.iter().flat_map(|plan| plan.blocks.clone()).collect();
        let mut unplanned = Vec::new();
        self.log
            .recover(&mut |id, entry| {
                if matches!(entry, LogEntry::Block(_)) && !planned.contains(&id) {
                    unplanned.push(id);
                }
                Ok(())
            })
            .expect("the log can be read");
        unplanned
    }

    /// Returns the events that the source has reported.
    pub(crate) fn events(&self) -> Vec<String> {
        self.events.lock().expect("no panic").clone()
    }

    pub(crate) fn wait_for_event(&self, part: &str) -> String {
        eventually(&format!("an event with `{part}`"), || self.events().into_iter().find(|event| event.contains(part)))
    }

    /// Returns the time of the batch whose plan is at `index`.
    pub(crate) fn time(index: usize) -> BatchTime {
        BatchTime::from_ms((index as u64 + 1) * 1000)
    }

    pub(crate) fn plan(&mut self) -> Result<Plan> {
        self.plan_at_most(None)
    }

    pub(crate) fn plan_at_most(&mut self, max_records: Option<u64>) -> Result<Plan> {
        let time = Self::time(self.plans.len());
        let plan =
            self.source.plan(&PlanRequest { time, interval: INTERVAL, max_records, ..PlanRequest::default() })?;
        self.plans.push(plan.clone());
        Ok(plan)
    }

    /// Plans batches until they contain `records` records. Returns the plans that are not empty.
    pub(crate) fn plan_until(&mut self, records: u64) -> Vec<Plan> {
        let mut plans = Vec::new();
        let what = format!("{records} records");
        eventually(&what, || {
            let plan = self.plan().expect("a plan");
            if plan.records > 0 {
                plans.push(plan);
            }
            (plans.iter().map(|plan| plan.records).sum::<u64>() >= records).then_some(())
        });
        plans
    }

    /// Reads a plan, and returns the records of each partition.
    pub(crate) fn read(&mut self, plan: &Plan) -> Result<Vec<Got<D::Item>>> {
        let partitions = self.source.read(plan)?;
        partitions
            .into_iter()
            .map(|partition| {
                let mut got = Got::default();
                partition.compute(&mut got)?;
                got.records = partition.records();
                Ok(got)
            })
            .collect()
    }

    /// Returns the items of several plans, partition by partition.
    pub(crate) fn items(&mut self, plans: &[Plan]) -> Vec<D::Item> {
        plans.iter().flat_map(|plan| self.read(plan).expect("a plan can be read")).flat_map(|got| got.items).collect()
    }

    /// Plans batches until they contain `records` records, and reads them.
    pub(crate) fn take(&mut self, records: u64) -> Vec<D::Item> {
        let plans = self.plan_until(records);
        self.items(&plans)
    }

    /// Checks that no records arrive for a while, long enough for a complete fetch.
    pub(crate) fn expect_nothing(&mut self) {
        let until = Instant::now() + Duration::from_millis(700);
        while Instant::now() < until {
            assert_eq!(self.plan().expect("a plan").records, 0);
            thread::sleep(Duration::from_millis(20));
        }
    }
}

/// The records of one partition of a batch.
#[derive(Debug)]
pub(crate) struct Got<T> {
    pub(crate) items: Vec<T>,
    pub(crate) refused: Vec<MalformedRecord>,
    pub(crate) skipped: u64,
    pub(crate) records: u64,
    wants_malformed: bool,
    is_committed: bool,
}

impl<T> Default for Got<T> {
    fn default() -> Self {
        Got {
            items: Vec::new(),
            refused: Vec::new(),
            skipped: 0,
            records: 0,
            wants_malformed: false,
            is_committed: false,
        }
    }
}

impl<T> Got<T> {
    /// Like in a program that reads malformed records as a second stream.
    pub(crate) fn with_refused() -> Self {
        Got { wants_malformed: true, ..Got::default() }
    }

    /// Like in the replay of a batch that an earlier release has committed.
    pub(crate) fn of_committed_batch() -> Self {
        Got { is_committed: true, ..Got::default() }
    }
}

impl<T> SourceOutput<T> for Got<T> {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        assert!(!chunk.is_empty() && chunk.len() <= 4096, "a chunk of {}", chunk.len());
        self.items.extend(chunk);
        Ok(())
    }

    fn legacy(&self) -> Arc<Legacy> {
        Arc::new(Legacy { is_committed: self.is_committed, ..Legacy::default() })
    }

    fn wants_malformed(&self) -> bool {
        self.wants_malformed
    }

    fn malformed(&mut self, record: MalformedRecord) -> Result<()> {
        self.refused.push(record);
        Ok(())
    }

    fn skipped(&mut self, count: u64, _: &str) {
        self.skipped += count;
    }
}

/// Polls a condition until it returns a value.
pub(crate) fn eventually<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(Instant::now() < deadline, "{what} did not come within {LIMIT:?}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Returns how often each item occurs.
pub(crate) fn counts<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeMap<T, usize> {
    items.into_iter().fold(BTreeMap::new(), |mut counts, item| {
        *counts.entry(item).or_default() += 1;
        counts
    })
}

pub(crate) fn expect_error<T>(result: Result<T>) -> Error {
    match result {
        Ok(_) => panic!("an error was expected"),
        Err(error) => error,
    }
}
