//! Helpers for the unit tests of this crate's sources: starting them without an engine, and reading plans.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchLog, BlockLog, Budget, Done, LogEntry, MemoryBatchLog};
use millpond_connector::source::{
    BlockId, MalformedRecord, PartitionPosition, Plan, Source, SourceEvents, SourceOutput, SourcePartition, SourceStart,
};
use millpond_connector::time::BatchTime;

/// A start at time 0 with an in-memory log.
pub(crate) fn start(positions: Option<Vec<PartitionPosition>>) -> SourceStart {
    SourceStart {
        name: "test".into(),
        application: "tests".into(),
        positions,
        unplanned: Vec::new(),
        blocks: BlockLog::new(Arc::new(MemoryBatchLog::new()), "test", Budget::new(64 << 20)),
        first_start: BatchTime::from_ms(0),
        batch_interval: Duration::from_secs(1),
        clock: Arc::new(SystemClock::new()),
        events: SourceEvents::new(drop),
    }
}

/// Starts a source.
pub(crate) fn started<S: Source>(source: S, positions: Option<Vec<PartitionPosition>>) -> S {
    started_with(source, positions, |_| ())
}

/// Starts a source with changed start parameters.
pub(crate) fn started_with<S: Source>(
    mut source: S,
    positions: Option<Vec<PartitionPosition>>,
    change: impl FnOnce(&mut SourceStart),
) -> S {
    let mut start = start(positions);
    change(&mut start);
    source.start(start).unwrap();
    source
}

/// Output of partitions, in order.
#[derive(Debug)]
pub(crate) struct Collected<T> {
    pub(crate) records: Vec<T>,
    pub(crate) refused: Vec<MalformedRecord>,
    pub(crate) skipped: u64,
    wants_malformed: bool,
}

impl<T> Collected<T> {
    pub(crate) fn new(wants_malformed: bool) -> Self {
        Collected { records: Vec::new(), refused: Vec::new(), skipped: 0, wants_malformed }
    }

    /// Computes one partition.
    pub(crate) fn of(partition: &dyn SourcePartition<T>) -> Result<Self> {
        let mut collected = Collected::new(false);
        partition.compute(&mut collected)?;
        Ok(collected)
    }

    /// Reads a plan like a program that reads malformed records as a second stream.
    pub(crate) fn with_refused<S: Source<Item = T>>(source: &mut S, plan: &Plan) -> Result<Self> {
        let mut collected = Collected::new(true);
        source.read(plan)?.iter().try_for_each(|partition| partition.compute(&mut collected))?;
        Ok(collected)
    }
}

impl<T> SourceOutput<T> for Collected<T> {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        self.records.extend(chunk);
        Ok(())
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

/// Reads a plan, partition by partition.
pub(crate) fn collect<S: Source>(source: &mut S, plan: &Plan) -> Result<Collected<S::Item>> {
    let mut collected = Collected::new(false);
    source.read(plan)?.iter().try_for_each(|partition| partition.compute(&mut collected))?;
    Ok(collected)
}

/// Maximum time that a test waits for an expected event.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// Waits until a condition holds that another thread fulfils.
pub(crate) fn eventually(what: &str, condition: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !condition() {
        assert!(began.elapsed() < PATIENCE, "never: {what}");
        std::thread::yield_now();
    }
}

/// A clock that only the test advances.
#[derive(Default)]
pub(crate) struct ManualClock {
    now_ms: AtomicU64,
    wakers: Mutex<Vec<Arc<dyn Fn() + Send + Sync>>>,
}

impl ManualClock {
    pub(crate) fn set_ms(&self, now_ms: u64) {
        self.now_ms.store(now_ms, Ordering::SeqCst);
        // Called without the lock, because a waker may read the clock.
        let wakers = self.wakers.lock().unwrap().clone();
        wakers.iter().for_each(|wake| wake());
    }
}

impl ManualClock {
    /// Advances the clock without calling wakers, for clocks built on this one.
    pub(crate) fn set_ms_quietly(&self, now_ms: u64) {
        self.now_ms.fetch_max(now_ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::SeqCst)
    }

    fn until(&self, _time_ms: u64) -> Option<Duration> {
        None
    }

    fn on_change(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.wakers.lock().unwrap().push(wake.into());
    }
}

/// An in-memory log that reports every append, and can reject or delay appends.
#[derive(Clone)]
pub(crate) struct TestLog {
    pub(crate) kept: MemoryBatchLog,
    behaviour: Arc<Mutex<Behaviour>>,
    appended: Sender<LogEntry>,
}

enum Behaviour {
    Pass,
    Refuse(ErrorKind),
    Hold(Vec<(LogEntry, Done)>),
}

impl TestLog {
    pub(crate) fn new() -> (Self, Receiver<LogEntry>) {
        let (appended, seen) = channel();
        let behaviour = Arc::new(Mutex::new(Behaviour::Pass));
        (TestLog { kept: MemoryBatchLog::new(), behaviour, appended }, seen)
    }

    pub(crate) fn refuse(&self, kind: ErrorKind) {
        *self.behaviour.lock().unwrap() = Behaviour::Refuse(kind);
    }

    pub(crate) fn hold(&self) {
        *self.behaviour.lock().unwrap() = Behaviour::Hold(Vec::new());
    }

    /// Appends the delayed entries, then all later ones.
    pub(crate) fn pass(&self) {
        let mut behaviour = self.behaviour.lock().unwrap();
        if let Behaviour::Hold(held) = std::mem::replace(&mut *behaviour, Behaviour::Pass) {
            held.into_iter().for_each(|(entry, done)| self.append_and_tell(entry, done));
        }
    }

    /// Fails the delayed entries, waiting for one if necessary, then appends all later ones.
    pub(crate) fn fail_held(&self, kind: ErrorKind) {
        eventually(
            "an append is held",
            || matches!(&*self.behaviour.lock().unwrap(), Behaviour::Hold(held) if !held.is_empty()),
        );
        let behaviour = std::mem::replace(&mut *self.behaviour.lock().unwrap(), Behaviour::Pass);
        if let Behaviour::Hold(held) = behaviour {
            held.into_iter().for_each(|(_, done)| done(Err(Error::new(kind, "the log fails, for a test"))));
        }
    }

    fn append_and_tell(&self, entry: LogEntry, done: Done) {
        let outcome = self.kept.append(&entry);
        let _ = self.appended.send(entry);
        done(outcome);
    }

    /// Returns the source's blocks that are in no plan, and the positions of the newest plan.
    pub(crate) fn recovered(&self) -> (Vec<BlockId>, Option<Vec<PartitionPosition>>) {
        let (mut unplanned, mut positions) = (Vec::new(), None);
        self.kept
            .recover(&mut |id, entry| {
                match entry {
                    LogEntry::Block(_) => unplanned.push(id),
                    LogEntry::Plan(plan) => {
                        let plan = &plan.sources[0].plan;
                        unplanned.retain(|id| !plan.blocks.contains(id));
                        positions = Some(plan.positions.clone());
                    }
                    _ => {}
                }
                Ok(())
            })
            .unwrap();
        (unplanned, positions)
    }
}

impl BatchLog for TestLog {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        self.kept.recover(visit)
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        self.kept.append(entry)
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        match &mut *self.behaviour.lock().unwrap() {
            Behaviour::Hold(held) => return held.push((entry, done)),
            Behaviour::Refuse(kind) => {
                let refusal = Error::new(*kind, "the log refuses, for a test");
                return done(Err(refusal));
            }
            Behaviour::Pass => {}
        }
        self.append_and_tell(entry, done);
    }

    fn read(&self, position: BlockId) -> Result<LogEntry> {
        self.kept.read(position)
    }

    fn release(&self, position: BlockId) -> Result<()> {
        self.kept.release(position)
    }

    fn end(&self) -> BlockId {
        self.kept.end()
    }

    fn close(&self) -> Result<()> {
        self.kept.close()
    }
}
