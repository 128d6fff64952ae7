//! User code that fails, with a panic or an error, once or always, at every place where engine threads call it.
//!
//! The guard (`crates/connector/src/guard.rs`) knows these places, and which of them a thread is in. One pipeline full
//! of code that may fail is therefore enough: the fault occurs whenever a thread is in the given place. Calls outside
//! the guard are detected too, and fail the test.

mod fault;

use millpond::sink::{Encoded, Json};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, UNIX_EPOCH};

use millpond::listen::{BatchInfo, StreamingListener};
use millpond::rate::{Backpressure, RateEstimator};
use millpond::sink::{Cursor, Guarantee, Records, Sink, SinkStart, SourcePositions};
use millpond::source::{
    Backlog, FileSource, NextTime, OwnedRecord, Pacing, PartitionedLog, PartitionedSource, Plan, PlanRequest, Prefetch,
    Pusher, Queue, QueueSource, Receiver, ReceiverHandle, ReceiverSource, Replay, Source, SourcePartition, SourceStart,
    SourceStatus,
};
use millpond::{BatchTime, ContextState, Graph, Result, minutes, seconds};
use millpond_connector::guard::Place;
use millpond_testkit::CollectingSink;

use self::fault::{FAULTS, Fault, How, IS_OURS, Total, WORDS};
use crate::support::*;

/// The effect on the context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// It continues, however often the code fails, because nothing depends on it.
    GoesOn,
    /// It recovers from a single failure, and stops if the code always fails.
    Recovers,
    /// It stops, and the next start recovers.
    Stops,
}
use Outcome::{GoesOn, Recovers, Stops};

/// Returns the expected outcomes of a panic, and of an error if the code can return one, and what the message must
/// name.
fn expected(place: Place) -> (Outcome, Option<Outcome>, &'static str) {
    match place {
        Place::Task => (Recovers, Some(Recovers), "operator `"),
        Place::TaskEnd => (Recovers, None, "operator `"),
        Place::Output => (Recovers, Some(Recovers), "output `"),
        Place::OpenState => (Stops, None, "operator `sums`"),
        Place::SourceStart | Place::SourceStopReceiving => (Stops, Some(Stops), "source `in`"),
        Place::SourcePendingSince | Place::SourcePlan => (Stops, Some(Recovers), "source `in`"),
        Place::SourceRead => (Recovers, Some(Recovers), "source `in`"),
        Place::SourceRelease | Place::SourceHasPending => (Stops, None, "source `in`"),
        Place::FileFilter => (Recovers, None, "source `files`"),
        Place::PartitionedLog => (Stops, Some(Stops), "source `log`"),
        Place::ReceiverStart | Place::ReceiverStop => (Stops, None, "source `received`"),
        Place::SinkDescribe | Place::SinkRemember => (Stops, None, "sink `out`"),
        Place::SinkReadCursor | Place::SinkFence => (Stops, Some(Stops), "sink `out`"),
        Place::SinkBegin | Place::SinkWrite | Place::SinkPrepare | Place::SinkCommit => {
            (Recovers, Some(Recovers), "sink `out`")
        }
        Place::SinkAbort => (GoesOn, Some(GoesOn), ""),
        Place::SourcePrefetch | Place::SourceNextTime | Place::SourceStatus | Place::SourceStop => (GoesOn, None, ""),
        Place::CloseState | Place::SinkClose | Place::Drop => (GoesOn, None, ""),
        Place::Listener | Place::RateEstimator | Place::Waker | Place::ReadState => (GoesOn, None, ""),
    }
}

/// A source, sink, receiver, listener or estimator that may fail in each of its methods.
struct Faulty<T>(T, Arc<Fault>);

impl<T> Drop for Faulty<T> {
    fn drop(&mut self) {
        self.1.may_panic();
    }
}

impl Source for Faulty<QueueSource<u64>> {
    type Item = u64;

    fn kind(&self) -> &'static str {
        self.0.kind()
    }

    fn identity(&self) -> String {
        self.0.identity()
    }

    fn replay(&self) -> Replay {
        self.0.replay()
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.1.strike()?;
        self.0.start(start)
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.1.strike()?;
        self.0.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
        self.1.strike()?;
        self.0.read(plan)
    }

    fn release(&mut self, committed: BatchTime) {
        self.1.may_panic();
        self.0.release(committed);
    }

    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        self.1.strike()?;
        self.0.stop_receiving(limit)
    }

    fn backlog(&self) -> Backlog {
        self.1.may_panic();
        Backlog { has_pending: self.0.backlog().has_pending, ..Backlog::default() }
    }

    fn status(&self) -> SourceStatus {
        self.1.may_panic();
        self.0.status()
    }

    fn stop(&mut self) {
        self.1.may_panic();
        self.0.stop();
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }
}

impl Pacing for Faulty<QueueSource<u64>> {
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        self.1.may_panic();
        self.0.prefetch(prefetch);
    }

    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        self.1.strike()?;
        self.0.pending_since(request)
    }

    fn next_time(&self) -> Option<NextTime> {
        self.1.may_panic();
        self.0.next_time()
    }
}

impl Sink for Faulty<CollectingSink> {
    fn guarantee(&self) -> Guarantee {
        self.1.may_panic();
        self.0.guarantee()
    }
    fn describe(&self) -> String {
        self.1.may_panic();
        self.0.describe()
    }
    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.1.strike()?;
        self.0.read_cursor(start)
    }
    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.1.strike()?;
        self.0.fence(start)
    }
    fn remember(&self) -> Vec<u8> {
        self.1.may_panic();
        self.0.remember()
    }
    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.1.strike()?;
        self.0.begin(batch, positions)
    }
    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        self.1.strike()?;
        self.0.write(batch, records)
    }
    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.1.strike()?;
        self.0.prepare(cursor)
    }
    fn commit(&mut self) -> Result<()> {
        self.1.strike()?;
        self.0.commit()
    }
    fn abort(&mut self) -> Result<()> {
        self.1.strike()?;
        self.0.abort()
    }
    fn close(&mut self) {
        self.1.may_panic();
        self.0.close();
    }
}

/// Receives a single record.
impl Receiver for Faulty<u64> {
    type Item = u64;

    fn on_start(&mut self, handle: ReceiverHandle<u64>) {
        self.1.may_panic();
        if handle.last_position().is_none() {
            handle.store_batch_with_position(&[self.0], b"done").expect("it is stored");
        }
    }
    fn on_stop(&mut self) {
        self.1.may_panic();
    }
}

/// A log with one record.
impl PartitionedLog for Faulty<u64> {
    fn partitions(&mut self) -> Result<Vec<String>> {
        self.1.strike()?;
        Ok(vec!["all".into()])
    }
    fn fetch(&mut self, _: &str, from: i64, _: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        self.1.strike()?;
        if from > 0 {
            std::thread::sleep(wait);
            return Ok(Vec::new());
        }
        Ok(vec![OwnedRecord { value: Some(self.0.to_string().into()), ..OwnedRecord::default() }])
    }
    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        self.1.strike()?;
        Ok(0..1)
    }
}

impl StreamingListener for Faulty<()> {
    fn on_batch_completed(&mut self, _: &BatchInfo) {
        self.1.may_panic();
    }
}

impl RateEstimator for Faulty<()> {
    fn compute(&mut self, _: i64, _: i64, _: i64, _: i64) -> Option<f64> {
        self.1.may_panic();
        None
    }
}

/// The waker of a push's future.
struct Alarm(Arc<Fault>);

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.0.may_panic();
    }
}

/// An application in which all user code may fail, and its input.
struct World {
    bench: Bench,
    number: usize,
    fault: Arc<Fault>,
    queue: Queue<u64>,
    /// The next input number.
    next: AtomicU64,
    /// All input numbers. Each must be in the output once.
    given: Mutex<Vec<u64>>,
    pushes: AtomicU64,
    /// The schema version of the state.
    version: AtomicU32,
}

/// Uses an in-memory file system if possible, because syncs would take most of the time and these faults do not concern
/// the disk.
fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).expect("a temporary directory")
}

impl World {
    fn new(place: Place, how: How) -> Self {
        let (left, struck) = (AtomicU32::new(0), AtomicBool::new(false));
        let fault = Arc::new(Fault { place, how, left, struck, strayed: Mutex::default() });
        let number = {
            let mut faults = FAULTS.lock().unwrap_or_else(PoisonError::into_inner);
            faults.push(fault.clone());
            faults.len() - 1
        };
        let bench = Bench { directory: directory(), ..Bench::new() };
        let files = bench.directory.path().join("files");
        std::fs::create_dir(&files).expect("made");
        std::fs::write(files.join("one"), "1000000\n").expect("written");
        let file = std::fs::File::options().write(true).open(files.join("one")).expect("there");
        file.set_modified(UNIX_EPOCH + Duration::from_millis(500)).expect("dated");
        World {
            bench,
            number,
            fault,
            queue: Queue::new(),
            next: AtomicU64::new(1),
            given: Mutex::new(vec![1_000_000, 2_000_000, 4_000_000]),
            pushes: AtomicU64::new(0),
            version: AtomicU32::new(1),
        }
    }

    fn give(&self) -> u64 {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.given.lock().expect("no panic").push(number);
        number
    }

    fn describe(&self, graph: &Graph) -> Result<Pusher<u64>> {
        let fault = || self.fault.clone();
        let queue = QueueSource::all_waiting(&self.queue).replayable().partitions(2);
        let numbers = graph.source("in", Faulty(queue, fault()));
        let filter = fault();
        let files = FileSource::directory(self.bench.directory.path().join("files")).filter(move |_| {
            filter.may_panic();
            true
        });
        let files = graph.source("files", files).try_map(|line: String| line.parse::<u64>());
        let received = graph.source("received", ReceiverSource::new(Faulty(2_000_000, fault())));
        let log = fault();
        let log = PartitionedSource::new("log", move || {
            log.strike()?;
            Ok(Faulty(4_000_000, log.clone()))
        });
        let log = graph.source("log", log.json::<u64>());
        let (pusher, source) = millpond::source::channel::<u64>();
        let pushed = graph.source("pushed", source);
        let (mapped, transformed, looked_at) = (fault(), fault(), fault());
        let all = graph.union([numbers, files, received, log, pushed]);
        let all = all.try_map(move |n| mapped.strike().map(|()| n)).transform(move |rdd, _| {
            transformed.may_panic();
            rdd
        });
        all.clone().for_each_rdd(move |_, _| looked_at.strike().map_err(Into::into));
        all.clone().sink("out", Encoded(Faulty(self.bench.collection.sink(), fault()), Json));
        // Only large states stay decoded until they are closed.
        let (world, ballast) = (self.number, "x".repeat(2000));
        let sums = all.map(|n| (0_u8, n)).update_active_by_key("sums", move |new, old: Option<Total>| {
            Some(Total(world, old.map_or(0, |old| old.1) + new.sum(), ballast.clone()))
        });
        let migrated = fault();
        let sums = match self.version.load(Ordering::Relaxed) {
            1 => sums,
            version => sums.schema(version, move |old: Total| {
                migrated.may_panic();
                old
            }),
        };
        sums.map(|(_, total)| total.1).sink("sums-out", self.bench.collection.sink());
        Ok(pusher)
    }

    /// Runs the application once, with every kind of input.
    fn live(&self) -> Result<()> {
        let fault = self.fault.clone();
        let estimators =
            Backpressure::estimators(move |_, _| Ok(Box::new(Faulty((), fault.clone())) as Box<dyn RateEstimator>));
        let builder = self.bench.builder().checkpoint_interval(seconds(1)).align_sources(minutes(1));
        let builder = builder.backpressure(estimators);
        let builder = builder.memory(128 << 20).listener(Faulty((), self.fault.clone()));
        let (context, pusher) = builder.open_with(|graph| self.describe(graph))?;
        let running = context.start()?;
        let work = || {
            self.push(&pusher)?;
            self.queue.push(vec![self.give(), self.give()]);
            if self.fault.place == Place::SinkAbort {
                self.bench.collection.fail_next_commit("out");
            }
            // Several batches are due at once.
            self.bench.clock.advance(seconds(3));
            let now_ms = millpond_connector::clock::Clock::now_ms(&*self.bench.clock);
            running.await_committed(BatchTime::from_ms(now_ms), LIMIT)?;
            if self.fault.place == Place::ReadState
                && let Err(error) = running.state::<u8, Total>("sums")?.get(&0)
            {
                assert!(error.to_string().contains(WORDS), "{error}");
            }
            running.stop_gracefully()
        };
        // The error that stopped the context is more informative than its consequences.
        let outcome = work().or_else(|error| running.stop().and(Err(error)));
        assert_eq!(running.context_state(), ContextState::Stopped);
        outcome
    }

    /// Pushes a number, and repeats the push until the number is known to be in the log.
    fn push(&self, pusher: &Pusher<u64>) -> Result<()> {
        loop {
            let sequence = self.pushes.load(Ordering::Relaxed);
            let number = 3_000_000 + sequence;
            let waker = Waker::from(Arc::new(Alarm(self.fault.clone())));
            let mut push = Box::pin(pusher.push_once("till", sequence, number));
            let _ = push.as_mut().poll(&mut Context::from_waker(&waker));
            pusher.push_once_blocking("till", sequence, number)?;
            self.pushes.store(sequence + 1, Ordering::Relaxed);
            self.given.lock().expect("no panic").push(number);
            // A push that is durable immediately wakes no task.
            let is_armed = self.fault.place == Place::Waker && self.fault.left.load(Ordering::SeqCst) > 0;
            if !is_armed || self.fault.struck.load(Ordering::SeqCst) {
                return Ok(());
            }
        }
    }

    /// Runs the application once, with code that fails `times` times.
    fn live_with(&self, times: u32) -> Result<()> {
        self.fault.struck.store(false, Ordering::SeqCst);
        self.fault.left.store(times, Ordering::SeqCst);
        let outcome = self.live();
        self.fault.left.store(0, Ordering::SeqCst);
        assert!(self.fault.struck.load(Ordering::SeqCst), "the code has not failed: {outcome:?}");
        outcome
    }

    /// Runs the corrected program once.
    fn live_well(&self) {
        self.live().expect("the corrected program goes on");
        if self.fault.place == Place::OpenState {
            self.version.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn check_output(&self) {
        let numbers = |sink: &str| -> Vec<u64> {
            let committed = self.bench.collection.committed(sink);
            let values = committed.iter().flat_map(|batch| &batch.records).flat_map(|record| &record.value);
            values.map(|value| serde_json::from_slice(value).expect("a number")).collect()
        };
        let mut given = self.given.lock().expect("no panic").clone();
        given.sort_unstable();
        let mut seen = numbers("out");
        seen.sort_unstable();
        assert_eq!(seen, given, "every number comes out once");
        assert_eq!(numbers("sums-out").pop(), Some(given.iter().sum()), "the state has each number once");
    }
}

/// Makes code fail in one place, once and always. The corrected program must then continue.
fn fail_at(place: Place, how: How, outcome: Outcome, names: &str) {
    let world = World::new(place, how);
    world.live_well();
    let once = world.live_with(1);
    assert_eq!(once.is_err(), outcome == Stops, "once: {once:?}");
    world.live_well();
    let always = world.live_with(u32::MAX);
    assert_eq!(always.is_err(), outcome != GoesOn, "always: {always:?}");
    world.live_well();
    for error in [once, always].into_iter().filter_map(Result::err) {
        let text = error.to_string();
        assert!(text.contains(WORDS) && text.contains(names) && !text.contains("mistake in Millpond"), "{text}");
    }
    world.check_output();
    let strayed = world.fault.strayed.lock().expect("no panic").clone();
    assert!(strayed.is_empty(), "code was called outside of the guard by {strayed:?}");
}

#[test]
fn code_of_the_program_that_fails_at_any_place_costs_no_result_and_is_named() {
    let cases: Vec<_> = Place::ALL
        .iter()
        .flat_map(|&place| {
            let (panics, errs, names) = expected(place);
            let errs = errs.map(|outcome| (place, How::ReturnsAnError, outcome, names));
            [Some((place, How::Panics, panics, names)), errs].into_iter().flatten()
        })
        .collect();
    let next = AtomicUsize::new(0);
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                IS_OURS.set(true);
                while let Some(&(place, how, outcome, names)) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let run = || fail_at(place, how, outcome, names);
                    if std::panic::catch_unwind(run).is_err() {
                        failed.lock().expect("no panic").push((place, how));
                    }
                }
            });
        }
    });
    let failed = failed.into_inner().expect("no panic");
    assert!(failed.is_empty(), "{failed:?}: what was wrong stands above");
}
