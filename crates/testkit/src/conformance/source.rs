//! Conformance suite for replayable [`Source`]s.

use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use millpond::source::{
    MalformedRecord, PartitionPosition, Plan, PlanRequest, Replay, Source, SourceEvent, SourceEvents, SourceOutput,
    SourceStart,
};
use millpond::{BatchTime, Result};
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::log::{BatchLog, BatchPlan, BlockLog, Budget, LogEntry, MemoryBatchLog, SourcePlan};

/// Maximum time to wait for new records.
const LIMIT: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(100);
/// Maximum time to wait for threads of the source that give back a part of the memory budget.
const GIVE_BACK_LIMIT: Duration = Duration::from_secs(5);
const BUDGET_BYTES: u64 = 64 << 20;
/// How long a source is watched while its memory budget is used up. A correct source does nothing in this time.
const FULL_BUDGET_TIME: Duration = Duration::from_millis(300);

/// Gives the suite access to a source, and to the system that its records come from.
pub trait SourceHarness {
    /// The source under test. Records are compared by their debug output.
    type Source: Source<Item: Debug>;

    /// Creates a new incarnation of the source, without starting it. The previous one was dropped, like in a crash.
    fn open(&mut self) -> Self::Source;

    /// Sends `count` new records, all different, to the started source, and returns them. Once this returns, none of
    /// them may be lost, even if the source crashes immediately.
    fn give(&mut self, count: usize) -> Vec<<Self::Source as Source>::Item>;
}

/// Runs all cases, each on a new harness.
///
/// # Panics
/// If the source violates the contract of the trait.
pub fn run<H: SourceHarness>(mut new: impl FnMut() -> H) {
    assert_ne!(new().open().replay(), Replay::None, "the suite requires a source that can be replayed");
    every_record_is_in_one_batch(new());
    a_plan_is_read_the_same_again(new());
    a_plan_is_read_the_same_by_the_next_process(new());
    a_restart_goes_on_behind_the_newest_plan(new());
    a_plan_that_was_not_durable_loses_nothing(new());
    an_idle_source_keeps_its_positions(new());
    planning_a_batch_again_changes_nothing(new());
    a_limit_on_records_is_kept(new());
    a_stop_hands_over_what_there_is(new());
    the_memory_budget_is_given_back(new());
    a_full_memory_budget_stops_fetching(new());
}

/// Every record arrives in exactly one batch, and plans and partitions have correct record counts.
pub fn every_record_is_in_one_batch<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    for count in [1, 10, 1000] {
        world.give(count);
        world.read_all_given(&mut source);
    }
    let plan = world.plan(&mut source);
    assert_eq!(plan.records, 0, "all records were planned already");
}

/// Reading a batch again returns the same partitions with the same records in the same order, even after its release.
pub fn a_plan_is_read_the_same_again<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    world.give(100);
    let plans = world.plan_all_given(&mut source);
    let first: Vec<_> = plans.iter().map(|plan| read(&mut source, plan)).collect();
    let again: Vec<_> = plans.iter().map(|plan| read(&mut source, plan)).collect();
    assert_eq!(first, again);
    source.release(world.newest);
    let released: Vec<_> = plans.iter().map(|plan| read(&mut source, plan)).collect();
    assert_eq!(first, released, "reading again after the release must return the same records");
}

/// Like after a crash: a new incarnation reads the same plans.
pub fn a_plan_is_read_the_same_by_the_next_process<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    world.give(100);
    let plans = world.plan_all_given(&mut source);
    let first: Vec<_> = plans.iter().map(|plan| read(&mut source, plan)).collect();
    let (kind, identity) = (source.kind(), source.identity());
    for _ in 0..2 {
        drop(source);
        source = world.started();
        assert_eq!((source.kind(), source.identity()), (kind, identity.clone()), "kind and identity must not change");
        let again: Vec<_> = plans.iter().map(|plan| read(&mut source, plan)).collect();
        assert_eq!(first, again);
    }
}

/// After repeated crashes, with or without batches in between, no record is duplicated or missing.
pub fn a_restart_goes_on_behind_the_newest_plan<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    for round in 0..4 {
        let mut source = world.started();
        if round != 2 {
            world.give(20);
            world.read_all_given(&mut source);
        }
        world.give(5);
        // The crash happens before these are planned.
    }
    let mut source = world.started();
    world.read_all_given(&mut source);
    assert_eq!(world.plan(&mut source).records, 0, "all records were planned already");
}

/// After a crash between planning and logging, the next process plans the records again.
pub fn a_plan_that_was_not_durable_loses_nothing<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    world.give(10);
    world.read_all_given(&mut source);
    world.give(10);
    let deadline = Instant::now() + LIMIT;
    while source.plan(&world.request(None)).expect("a plan").records == 0 {
        assert!(Instant::now() < deadline, "the source never planned the records that were sent");
        std::thread::yield_now();
    }
    drop(source);
    let mut source = world.started();
    world.read_all_given(&mut source);
}

/// Plans of idle batches have no records, but contain the position of every partition. Without its position, a
/// partition would fall back to a default.
pub fn an_idle_source_keeps_its_positions<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    world.give(10);
    let newest = world.plan_all_given(&mut source).pop().expect("a plan");
    let names = |plan: &Plan| plan.positions.iter().map(|position| position.partition.clone()).collect::<Vec<_>>();
    assert!(!newest.positions.is_empty(), "a plan must contain positions");
    for _ in 0..3 {
        let idle = world.plan(&mut source);
        assert_eq!(idle.records, 0);
        let keeps_others = idle.positions.first().is_some_and(PartitionPosition::is_changes_only);
        assert!(
            keeps_others || names(&idle) == names(&newest),
            "an idle batch must contain the positions of all partitions"
        );
        assert!(read(&mut source, &idle).concat().is_empty());
        drop(source);
        source = world.started();
    }
    world.give(10);
    world.read_all_given(&mut source);
}

/// Planning the same batch again returns the same plan, even if more records have arrived.
pub fn planning_a_batch_again_changes_nothing<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    world.give(10);
    let request = world.request(None);
    let plan = source.plan(&request).expect("a plan");
    world.give(10);
    assert_eq!(source.plan(&request).expect("the same plan"), plan);
    world.log_plan(&request, &plan);
    world.take(read(&mut source, &plan).concat());
    world.read_all_given(&mut source);
}

/// With a record limit, batches stay within it, and all records arrive. A receiver may exceed the limit, because it
/// takes whole blocks. A partition whose share of the limit is zero may still give one record.
pub fn a_limit_on_records_is_kept<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    world.give(50);
    let deadline = Instant::now() + LIMIT;
    while !world.given.is_empty() {
        assert!(Instant::now() < deadline, "not planned within the time limit: {:?}", world.given);
        let request = world.request(Some(7));
        let plan = source.plan(&request).expect("a plan");
        if source.replay() == Replay::ByPosition {
            let other_partitions = plan.positions.len().saturating_sub(1) as u64;
            assert!(plan.records <= 7 + other_partitions, "a plan has {} records under a limit of 7", plan.records);
        }
        world.log_plan(&request, &plan);
        world.take(read(&mut source, &plan).concat());
    }
}

/// After `stop_receiving`, plans return the remaining records and then nothing. Later records belong to the next
/// process.
pub fn a_stop_hands_over_what_there_is<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    world.give(10);
    if source.replay() == Replay::ByPosition {
        world.read_all_given(&mut source);
    }
    source.stop_receiving(std::time::Duration::from_secs(10)).expect("a stop");
    let deadline = Instant::now() + LIMIT;
    while source.backlog().has_pending {
        assert!(Instant::now() < deadline, "has_pending must become false after stop_receiving");
        let plan = world.plan(&mut source);
        world.take(read(&mut source, &plan).concat());
    }
    assert!(world.given.is_empty(), "not planned after stop_receiving: {:?}", world.given);
    assert_eq!(world.plan(&mut source).records, 0);
    source.stop();
    drop(source);
    let mut source = world.started();
    world.give(10);
    world.read_all_given(&mut source);
}

/// Bytes that the source takes from the context's memory budget are given back: those of a batch when it is released,
/// those of records in no batch when the source stops. A source that keeps them stops all sources of its context.
pub fn the_memory_budget_is_given_back<H: SourceHarness>(harness: H) {
    let mut world = World::new(harness);
    let mut source = world.started();
    for _ in 0..3 {
        world.give(100);
        world.read_all_given(&mut source);
        source.release(world.newest);
        world.await_empty_budget("after all batches were released");
    }
    world.give(100);
    source.stop();
    drop(source);
    world.await_empty_budget("after the source was stopped");
}

/// While other sources use up the context's memory budget, the source takes nothing from it. Once there is room, all
/// records arrive.
///
/// Only for sources that replay by position. Receivers make their senders wait instead.
pub fn a_full_memory_budget_stops_fetching<H: SourceHarness>(mut harness: H) {
    if harness.open().replay() != Replay::ByPosition {
        return;
    }
    let mut world = World::new(harness);
    world.used_by_others = BUDGET_BYTES;
    let mut source = world.started();
    world.give(100);
    let until = Instant::now() + FULL_BUDGET_TIME;
    while Instant::now() < until {
        // A source that holds no records in memory may plan some.
        let plan = world.plan(&mut source);
        world.take(read(&mut source, &plan).concat());
        let taken = world.budget.used_bytes() - BUDGET_BYTES;
        assert_eq!(taken, 0, "the source takes bytes of a memory budget that is used up");
        std::thread::sleep(Duration::from_millis(1));
    }
    world.budget.give_back(BUDGET_BYTES);
    world.read_all_given(&mut source);
}

/// The environment of a source: an in-memory log, and the records that were sent but not read yet.
struct World<H: SourceHarness> {
    harness: H,
    log: MemoryBatchLog,
    clock: Arc<SystemClock>,
    first_start: BatchTime,
    newest: BatchTime,
    given: Vec<String>,
    /// The memory budget of the newest incarnation.
    budget: Arc<Budget>,
    /// Bytes of the memory budget that are taken before the source starts.
    used_by_others: u64,
    /// Events reported by the source, for failure messages.
    events: Arc<Mutex<Vec<String>>>,
}

impl<H: SourceHarness> World<H> {
    fn new(harness: H) -> Self {
        let clock = Arc::new(SystemClock::new());
        // Slightly earlier, so that records sent at the same instant count as later.
        let first_start = BatchTime::from_ms(clock.now_ms() - 1000);
        let (log, events) = (MemoryBatchLog::new(), Arc::default());
        let budget = Budget::new(BUDGET_BYTES);
        World {
            harness,
            log,
            clock,
            first_start,
            newest: first_start,
            given: Vec::new(),
            budget,
            used_by_others: 0,
            events,
        }
    }

    /// Creates the next incarnation, and starts it like the engine.
    fn started(&mut self) -> H::Source {
        let (mut positions, mut unplanned) = (None::<Vec<_>>, Vec::new());
        let recovered = self.log.recover(&mut |id, entry| {
            match entry {
                LogEntry::Block(_) => unplanned.push(id),
                LogEntry::Plan(plan) => {
                    let plan = &plan.sources[0].plan;
                    unplanned.retain(|id| !plan.blocks.contains(id));
                    positions = PartitionPosition::after(positions.as_deref().into_iter().chain([&*plan.positions]));
                }
                _ => {}
            }
            Ok(())
        });
        recovered.expect("recovery of the in-memory log");
        let events = Arc::clone(&self.events);
        self.budget = Budget::new(BUDGET_BYTES);
        self.budget.force(self.used_by_others);
        let mut source = self.harness.open();
        let started = source.start(SourceStart {
            name: "source".into(),
            application: "conformance".into(),
            positions,
            unplanned,
            blocks: BlockLog::new(Arc::new(self.log.clone()), "source", Arc::clone(&self.budget)),
            first_start: self.first_start,
            batch_interval: INTERVAL,
            clock: Arc::<SystemClock>::clone(&self.clock),
            events: SourceEvents::new(move |event| {
                if let SourceEvent::Fatal(error) | SourceEvent::Error(error) = event {
                    events.lock().unwrap_or_else(PoisonError::into_inner).push(error.to_string());
                }
            }),
        });
        started.expect("a start");
        source
    }

    fn give(&mut self, count: usize) {
        let given = self.harness.give(count);
        assert_eq!(given.len(), count, "the harness must send as many records as requested");
        self.given.extend(given.iter().map(|record| format!("{record:?}")));
    }

    /// Returns the request for the next batch.
    fn request(&mut self, max_records: Option<u64>) -> PlanRequest {
        let now = BatchTime::from_ms(self.clock.now_ms());
        self.newest = now.max(self.newest + Duration::from_millis(1));
        PlanRequest { time: self.newest, interval: INTERVAL, max_records, ..PlanRequest::default() }
    }

    /// Plans a batch, and makes the plan durable.
    fn plan(&mut self, source: &mut H::Source) -> Plan {
        let request = self.request(None);
        let plan = source.plan(&request).expect("a plan");
        self.log_plan(&request, &plan);
        plan
    }

    fn log_plan(&self, request: &PlanRequest, plan: &Plan) {
        let sources = vec![SourcePlan { source: "source".into(), plan: plan.clone() }];
        let plan = BatchPlan { first: request.time, last: request.time, sources, ..BatchPlan::default() };
        self.log.append(&LogEntry::Plan(plan)).expect("append to the in-memory log");
    }

    /// Checks that the records were sent and not read before.
    fn take(&mut self, records: Vec<String>) {
        for record in records {
            let found = self.given.iter().position(|given| *given == record);
            self.given.remove(found.unwrap_or_else(|| panic!("read twice, or never sent: {record}")));
        }
    }

    /// Plans batches until they contain everything that was sent.
    fn plan_all_given(&mut self, source: &mut H::Source) -> Vec<Plan> {
        let deadline = Instant::now() + LIMIT;
        let mut plans = Vec::new();
        while !self.given.is_empty() {
            let plan = self.plan(source);
            self.take(read(source, &plan).concat());
            plans.push(plan);
            let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
            assert!(
                Instant::now() < deadline,
                "not planned within the time limit: {:?}; reported: {events:?}",
                self.given
            );
        }
        plans
    }

    fn read_all_given(&mut self, source: &mut H::Source) {
        self.plan_all_given(source);
    }

    fn await_empty_budget(&self, when: &str) {
        let deadline = Instant::now() + GIVE_BACK_LIMIT;
        while self.budget.used_bytes() > 0 {
            let used = self.budget.used_bytes();
            assert!(Instant::now() < deadline, "{when}, the source keeps {used} bytes of the memory budget");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Returns the printed records of a plan by partition, and checks the record counts.
fn read<S: Source<Item: Debug>>(source: &mut S, plan: &Plan) -> Vec<Vec<String>> {
    let partitions = source.read(plan).expect("the partitions of a plan");
    let mut all = Vec::new();
    for partition in &partitions {
        let mut out = Printed::default();
        partition.compute(&mut out).expect("the records of a partition");
        let count = out.records.len() as u64 + out.left_out;
        assert_eq!(partition.records(), count, "wrong record count of a partition");
        all.push(out.records);
    }
    let counted: u64 = partitions.iter().map(|partition| partition.records()).sum();
    assert_eq!(plan.records, counted, "wrong record count of a plan");
    all
}

#[derive(Default)]
struct Printed {
    records: Vec<String>,
    left_out: u64,
}

impl<T: Debug> SourceOutput<T> for Printed {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        self.records.extend(chunk.iter().map(|record| format!("{record:?}")));
        Ok(())
    }

    fn wants_malformed(&self) -> bool {
        false
    }

    fn malformed(&mut self, _: MalformedRecord) -> Result<()> {
        self.left_out += 1;
        Ok(())
    }

    fn skipped(&mut self, count: u64, _: &str) {
        self.left_out += count;
    }
}
