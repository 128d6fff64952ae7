//! The source on a log in memory that fails, shrinks and loses partitions on demand.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::time::{Duration, Instant};

use super::position::End;
use super::{PartitionedLog, PartitionedSource};
use crate::clock::SystemClock;
use crate::error::{Error, ErrorKind, Result};
use crate::log::{BlockLog, Budget, MemoryBatchLog};
use crate::source::pacing::Pacing;
use crate::source::{
    DataLoss, MalformedRecord, NextTime, OwnedRecord, PartitionPosition, Plan, PlanRequest, Source, SourceEvent,
    SourceEvents, SourceOutput, SourceStart, Utf8,
};
use crate::time::BatchTime;

const LIMIT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Content {
    /// Values by offset, and the end of the partition.
    partitions: BTreeMap<String, (BTreeMap<i64, String>, i64)>,
    /// Errors of the next fetches.
    errors: Vec<Error>,
    connections: usize,
}

#[derive(Clone, Default)]
struct TestLog(Arc<Mutex<Content>>);

impl TestLog {
    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap()
    }

    fn append(&self, partition: &str, values: impl IntoIterator<Item = impl ToString>) {
        let mut content = self.content();
        let (records, end) = content.partitions.entry(partition.into()).or_default();
        for value in values {
            records.insert(*end, value.to_string());
            *end += 1;
        }
    }

    fn source(&self) -> PartitionedSource<TestLog, Utf8> {
        let log = self.clone();
        let connect = move || {
            log.content().connections += 1;
            Ok(log.clone())
        };
        PartitionedSource::new("test", connect).utf8().discovery_interval(Duration::from_millis(5))
    }
}

impl PartitionedLog for TestLog {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(self.content().partitions.keys().cloned().collect())
    }

    fn fetch(&mut self, partition: &str, from: i64, max: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        let error = self.content().errors.pop();
        if let Some(error) = error {
            assert_ne!(error.message(), "panic", "as asked for");
            return Err(error);
        }
        let record = |(offset, value): (&i64, &String)| OwnedRecord {
            offset: *offset,
            timestamp_ms: Some(offset * 1000),
            value: Some(if value == "malformed" { vec![0xff] } else { value.clone().into_bytes() }),
            ..OwnedRecord::default()
        };
        let found: Vec<_> = match self.content().partitions.get(partition) {
            Some((records, _)) => records.range(from..).take(max).map(record).collect(),
            None => Vec::new(),
        };
        if found.is_empty() {
            std::thread::sleep(wait);
        }
        Ok(found)
    }

    fn ends(&mut self, partition: &str) -> Result<Range<i64>> {
        let content = self.content();
        let gone = || Error::new(ErrorKind::Retry, "no such partition");
        let (records, end) = content.partitions.get(partition).ok_or_else(gone)?;
        Ok(records.keys().next().copied().unwrap_or(*end)..*end)
    }
}

/// A started source, and what it reports.
struct Started {
    source: PartitionedSource<TestLog, Utf8>,
    events: mpsc::Receiver<SourceEvent>,
    budget: Arc<Budget>,
    newest: u64,
}

impl Started {
    fn new(source: PartitionedSource<TestLog, Utf8>, positions: Option<Vec<PartitionPosition>>) -> Self {
        Started::try_new(source, positions).unwrap()
    }

    fn try_new(
        mut source: PartitionedSource<TestLog, Utf8>,
        positions: Option<Vec<PartitionPosition>>,
    ) -> Result<Self> {
        let (send, events) = mpsc::channel();
        let budget = Budget::new(1 << 20);
        source.start(SourceStart {
            name: "in".into(),
            application: "test".into(),
            positions,
            unplanned: Vec::new(),
            blocks: BlockLog::new(Arc::new(MemoryBatchLog::new()), "in", Arc::clone(&budget)),
            first_start: BatchTime::from_ms(0),
            batch_interval: Duration::from_secs(1),
            clock: Arc::new(SystemClock::new()),
            events: SourceEvents::new(move |event| drop(send.send(event))),
        })?;
        Ok(Started { source, events, budget, newest: 0 })
    }

    fn plan(&mut self) -> Result<Plan> {
        self.newest += 1;
        let time = BatchTime::from_ms(self.newest);
        self.source.plan(&PlanRequest { time, interval: Duration::from_secs(1), ..PlanRequest::default() })
    }

    /// Plans until a condition holds for all values so far, and returns these and the last plan.
    fn read_until(&mut self, is_complete: impl Fn(&[String]) -> bool) -> (Vec<String>, Plan) {
        let (mut values, deadline) = (Vec::new(), Instant::now() + LIMIT);
        loop {
            let plan = self.plan().unwrap();
            values.extend(self.read(&plan).unwrap());
            if is_complete(&values) {
                return (values, plan);
            }
            assert!(Instant::now() < deadline, "only {values:?}");
            std::thread::yield_now();
        }
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<String>> {
        let mut values = Values::default();
        for partition in self.source.read(plan)? {
            partition.compute(&mut values)?;
        }
        Ok(values.0)
    }

    /// Returns the next reported error, and whether it is fatal.
    fn error(&self) -> (String, bool) {
        match self.events.recv_timeout(LIMIT).unwrap() {
            SourceEvent::Error(error) => (error.to_string(), false),
            SourceEvent::Fatal(error) => (error.to_string(), true),
            event => panic!("{event:?}"),
        }
    }
}

#[derive(Default)]
struct Values(Vec<String>);

impl SourceOutput<String> for Values {
    fn records(&mut self, chunk: Vec<String>) -> Result<()> {
        self.0.extend(chunk);
        Ok(())
    }

    fn wants_malformed(&self) -> bool {
        false
    }

    fn malformed(&mut self, _: MalformedRecord) -> Result<()> {
        unreachable!("not wanted")
    }

    fn skipped(&mut self, _: u64, _: &str) {}
}

#[test]
fn partitions_are_read_in_order_and_new_ones_are_found() {
    let log = TestLog::default();
    log.append("a", 0..5000);
    let mut started = Started::new(log.source().max_records_per_partition(700), None);
    let (values, _) = started.read_until(|values| values.len() == 5000);
    assert!(values.iter().map(|value| value.parse::<usize>().unwrap()).eq(0..5000));
    log.append("b", ["late"]);
    assert_eq!(started.read_until(|values| !values.is_empty()).0, ["late"]);
}

#[test]
fn the_newest_record_can_be_the_beginning() {
    let log = TestLog::default();
    log.append("a", ["old"]);
    let mut started = Started::new(log.source().start_at_latest(), None);
    log.append("a", ["new"]);
    log.append("b", ["also new"]);
    let (mut values, _) = started.read_until(|values| values.len() == 2);
    values.sort();
    assert_eq!(values, ["also new", "new"]);
}

#[test]
fn a_replay_notices_missing_records() {
    let log = TestLog::default();
    log.append("a", ["one", "two", "three"]);
    let mut first = Started::new(log.source(), None);
    let (_, plan) = first.read_until(|values| values.len() == 3);
    drop(first);
    let positions = Some(plan.positions.clone());
    let mut next = Started::new(log.source(), positions.clone());
    assert_eq!(next.read(&plan).unwrap(), ["one", "two", "three"], "one fetch returns all");

    log.content().partitions.get_mut("a").unwrap().0.remove(&1);
    let error = next.read(&plan).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert!(error.to_string().contains("partition a has 2 records between offsets 0 and 3"), "{error}");
    let mut lenient = Started::new(log.source().on_data_loss(DataLoss::Skip), positions);
    assert_eq!(lenient.read(&plan).unwrap(), ["one", "three"]);
}

#[test]
fn deleted_records_stop_the_source_or_are_skipped() {
    let log = TestLog::default();
    log.append("a", ["one"]);
    let mut started = Started::new(log.source(), None);
    let (_, plan) = started.read_until(|values| values.len() == 1);
    drop(started);
    log.append("a", ["two", "three", "four"]);
    log.content().partitions.get_mut("a").unwrap().0.retain(|offset, _| *offset == 3);

    let positions = Some(plan.positions);
    let error = Started::try_new(log.source(), positions.clone()).err().unwrap();
    assert_eq!(error.kind(), ErrorKind::Restore);
    assert!(
        error.to_string().contains("partition a now begins at offset 3, reading goes on at 1: 2 offsets"),
        "{error}"
    );
    let mut started = Started::new(log.source().on_data_loss(DataLoss::Skip), positions);
    assert!(matches!(started.error(), (text, false) if text.contains("2 offsets are lost")));
    assert_eq!(started.read_until(|values| !values.is_empty()).0, ["four"]);
}

#[test]
fn a_log_that_is_shorter_than_before_has_lost_records() {
    let log = TestLog::default();
    log.append("a", ["one", "two"]);
    let (_, plan) = Started::new(log.source(), None).read_until(|values| values.len() == 2);
    log.content().partitions.clear();
    log.append("a", ["another"]);
    let error = Started::try_new(log.source(), Some(plan.positions)).err().unwrap();
    assert!(error.to_string().contains("partition a ends at offset 1, but was read up to 2"), "{error}");
}

#[test]
fn a_partition_may_be_deleted_after_it_was_read_to_its_end() {
    let log = TestLog::default();
    log.append("a", ["one"]);
    log.append("b", ["two"]);
    let mut started = Started::new(log.source(), None);
    started.read_until(|values| values.len() == 2);
    let at_end = |plan: &Plan| plan.positions.iter().all(|position| position.position[1] == 2);
    let deadline = Instant::now() + LIMIT;
    while !at_end(&started.plan().unwrap()) {
        assert!(Instant::now() < deadline, "the end is never met");
    }
    log.content().partitions.remove("a");
    while started.plan().unwrap().positions.len() > 1 {
        assert!(Instant::now() < deadline, "the partition stays in the plans");
    }
    let unfinished =
        vec![PartitionPosition { partition: "c".into(), position: super::position::encode(1, End::NotReached) }];
    let error = Started::try_new(log.source(), Some(unfinished)).err().unwrap();
    assert!(error.to_string().contains("partition c was deleted"), "{error}");
}

#[test]
fn an_unavailable_server_is_reported_and_reconnected() {
    let log = TestLog::default();
    log.append("a", ["one"]);
    log.content().errors.push(Error::new(ErrorKind::Retry, "the server is away"));
    let mut started = Started::new(log.source(), None);
    assert_eq!(started.error(), ("a: the server is away".into(), false));
    assert_eq!(started.read_until(|values| !values.is_empty()).0, ["one"]);
    assert_eq!(log.content().connections, 2);
}

#[test]
fn a_failure_is_reported_after_the_records_before_it_are_planned() {
    for (kind, message) in [(ErrorKind::Configuration, "not allowed"), (ErrorKind::Retry, "panic")] {
        let log = TestLog::default();
        log.append("a", ["one"]);
        let mut started = Started::new(log.source(), None);
        while started.budget.used_bytes() == 0 {
            std::thread::yield_now();
        }
        log.content().errors.push(Error::new(kind, message));
        while !log.content().errors.is_empty() {
            std::thread::yield_now();
        }
        assert!(started.events.recv_timeout(Duration::from_millis(50)).is_err(), "the record was not planned yet");
        assert_eq!(started.read_until(|values| !values.is_empty()).0, ["one"]);
        let (text, fatal) = started.error();
        assert!(fatal && (text.contains("not allowed") || text.contains("as asked for")), "{text}");
        assert!(started.plan().is_err());
    }
}

#[test]
fn the_fetcher_stays_within_the_budget_and_gives_it_back() {
    let log = TestLog::default();
    log.append("a", (0..200).map(|_| "x".repeat(100_000)));
    let mut started = Started::new(log.source(), None);
    let (mut count, deadline) = (0, Instant::now() + LIMIT);
    while count < 200 {
        count += started.plan().unwrap().records;
        // One fetch may exceed the limit.
        assert!(started.budget.used_bytes() < 8 << 20, "{} bytes", started.budget.used_bytes());
        started.source.release(BatchTime::from_ms(started.newest));
        assert!(Instant::now() < deadline, "only {count} records");
    }
    assert_eq!(started.budget.used_bytes(), 0, "after the release");
    log.append("a", ["one"]);
    while started.budget.used_bytes() == 0 {
        assert!(Instant::now() < deadline, "nothing is fetched");
    }
    started.source.stop();
    assert_eq!(started.budget.used_bytes(), 0, "after the stop");
}

#[test]
fn a_batch_that_was_planned_under_a_larger_limit_is_read_again_with_a_warning() {
    for (records, warnings) in [(5, 0), (15, 1)] {
        let log = TestLog::default();
        for partition in ["a", "b"] {
            log.append(partition, (0..records).map(|_| "x".repeat(100_000)));
        }
        let mut started = Started::new(log.source(), None);
        started.budget.set_limit(1 << 30);
        let deadline = Instant::now() + LIMIT;
        while started.budget.used_bytes() < 2 * records * 100_000 {
            assert!(Instant::now() < deadline, "not everything is fetched");
            std::thread::yield_now();
        }
        let plan = started.plan().unwrap();
        assert_eq!(plan.records, 2 * records);

        let mut again = Started::new(log.source(), Some(plan.positions.clone()));
        let said = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(Mutex::new(said.reopen().unwrap())).finish();
        let values = tracing::subscriber::with_default(subscriber, || again.read(&plan)).unwrap();
        assert_eq!(values.len() as u64, plan.records);
        let said = std::fs::read_to_string(said.path()).unwrap();
        assert_eq!(said.matches("was planned under a larger limit").count(), warnings, "{said}");
    }
}

#[test]
fn a_malformed_record_is_named_or_skipped() {
    let log = TestLog::default();
    log.append("a", ["one", "malformed", "three"]);
    let mut started = Started::new(log.source(), None);
    let deadline = Instant::now() + LIMIT;
    let error = loop {
        let plan = started.plan().unwrap();
        if let Err(error) = started.read(&plan) {
            break error.to_string();
        }
        assert!(Instant::now() < deadline, "it is accepted");
    };
    assert!(error.contains("partition a, offset 1: the record is malformed: not UTF-8"), "{error}");
    let mut lenient = Started::new(log.source().skip_malformed(), None);
    assert_eq!(lenient.read_until(|values| values.len() == 2).0, ["one", "three"]);
}

#[test]
fn records_after_a_given_time_wait() {
    let log = TestLog::default();
    log.append("a", 0..100);
    log.append("b", 0..50);
    let mut started = Started::new(log.source(), None);
    // The timestamp of each record is its offset in seconds. `b` ends first and does not hold back `a`.
    for (until_s, count, newest, next_s) in [(9, 20, 9, Some(10)), (59, 90, 59, Some(60)), (1000, 40, 99, None)] {
        let (mut values, deadline) = (Vec::new(), Instant::now() + LIMIT);
        while values.len() < count {
            assert!(Instant::now() < deadline, "only {values:?}");
            started.newest += 1;
            let (time, interval) = (BatchTime::from_ms(started.newest), Duration::from_secs(1));
            let request = PlanRequest { time, interval, max_records: None, until_ms: Some(until_s * 1000) };
            let plan = started.source.plan(&request).unwrap();
            values.extend(started.read(&plan).unwrap());
        }
        assert_eq!(values.iter().map(|value| value.parse::<u64>().unwrap()).max(), Some(newest));
        // An end is known a moment after the records before it.
        let next = next_s.map(|next_s| NextTime { earliest_ms: next_s * 1000, is_awaited: false });
        while started.source.next_time() != next {
            assert!(Instant::now() < deadline, "{:?}, expected {next:?}", started.source.next_time());
            std::thread::yield_now();
        }
    }
}
