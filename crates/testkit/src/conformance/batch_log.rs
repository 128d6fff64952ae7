//! Conformance suite for [`BatchLog`]s.

use std::collections::BTreeMap;
use std::sync::mpsc::channel;
use std::time::Duration;

use millpond::BatchTime;
use millpond::source::{BlockId, PartitionPosition, Plan};
use millpond_connector::log::{BatchLog, BatchPlan, Block, LogEntry, ShortPlan, SourcePlan};

/// Maximum time to wait for an append.
const LIMIT: Duration = Duration::from_secs(60);

/// Gives the suite access to a log.
pub trait BatchLogHarness {
    /// The log under test.
    type Log: BatchLog;

    /// Opens the log. All incarnations of a harness use the same place, which is empty at first. The previous one was
    /// dropped, like in a crash.
    fn open(&mut self) -> Self::Log;
}

/// Runs all cases, each on a new harness.
///
/// # Panics
/// If the log violates the contract of the trait.
pub fn run<H: BatchLogHarness>(mut new: impl FnMut() -> H) {
    what_is_appended_comes_back_in_order(&mut new());
    what_was_appended_outlives_a_crash(&mut new());
    a_second_recovery_reads_what_is_durable(&mut new());
    every_submitted_entry_is_called_back_once(&mut new());
    many_threads_append_at_once(&mut new());
    what_is_released_may_go_and_the_rest_stays(&mut new());
    the_end_is_behind_every_entry(&mut new());
    a_position_of_nothing_is_an_error(&mut new());
    after_close_appends_fail_and_none_hangs(&mut new());
}

/// Entries of every kind are returned unchanged and in order, by recovery and by individual reads.
pub fn what_is_appended_comes_back_in_order<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    assert!(entries(&log).is_empty(), "a new log must be empty");
    let all = samples();
    let positions: Vec<_> = all.iter().map(|entry| log.append(entry).expect("an append")).collect();
    assert!(positions.is_sorted_by(|a, b| a < b), "positions must increase with each append");
    for (position, entry) in positions.iter().zip(&all) {
        assert_eq!(log.read(*position).expect("an entry that was appended"), *entry);
    }
    drop(log);
    let found = entries(&harness.open());
    assert_eq!(
        found,
        positions.into_iter().zip(all).collect::<Vec<_>>(),
        "recovery must return all entries in order, with their positions"
    );
}

/// An entry is still there after a crash if its append has returned. Later appends follow it.
pub fn what_was_appended_outlives_a_crash<H: BatchLogHarness>(harness: &mut H) {
    let mut expected = Vec::new();
    for round in 0..5_u64 {
        let log = harness.open();
        assert_eq!(entries(&log), expected, "round {round}");
        for n in 0..3 {
            let entry = block(round * 10 + n, 100);
            expected.push((log.append(&entry).expect("an append"), entry));
        }
    }
    assert!(expected.is_sorted_by_key(|(position, _)| *position), "positions must increase across restarts");
}

/// Recovery within a process reads the stored entries, not cached ones. Appends continue afterwards.
pub fn a_second_recovery_reads_what_is_durable<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    entries(&log);
    log.append(&block(1, 10)).expect("an append");
    assert_eq!(entries(&log).len(), 1);
    log.append(&block(2, 10)).expect("an append after the second recovery");
    assert_eq!(entries(&log).len(), 2);
    let error = log.recover(&mut |_, _| Err(millpond::Error::new(millpond::ErrorKind::Program, "not this one")));
    assert!(
        error.is_err_and(|error| error.to_string().contains("not this one")),
        "recover must return the visitor's error"
    );
}

/// `submit` calls back exactly once per entry, with the entry's position.
pub fn every_submitted_entry_is_called_back_once<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    entries(&log);
    let (done, outcomes) = channel();
    for n in 0..100 {
        let done = done.clone();
        log.submit(block(n, 1000), Box::new(move |outcome| drop(done.send((n, outcome)))));
    }
    drop(done);
    let mut positions = BTreeMap::new();
    for _ in 0..100 {
        let (n, outcome) = outcomes.recv_timeout(LIMIT).expect("a callback within the time limit");
        let position = outcome.expect("an append");
        assert_eq!(positions.insert(n, position), None, "entry {n} had two callbacks");
        assert_eq!(log.read(position).expect("a durable entry"), block(n, 1000));
    }
    assert!(outcomes.recv_timeout(LIMIT).is_err(), "unexpected additional callback");
    assert!(positions.values().is_sorted(), "entries submitted by one thread must stay in order");
}

/// Concurrent appends are all stored, and those of one thread stay in order.
pub fn many_threads_append_at_once<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    entries(&log);
    std::thread::scope(|scope| {
        for thread in 0..8_u64 {
            let log = &log;
            scope.spawn(move || {
                for n in 0..50 {
                    log.append(&block(thread * 1000 + n, 200)).expect("an append");
                }
            });
        }
    });
    drop(log);
    let mut next = [0; 8];
    for (_, entry) in entries(&harness.open()) {
        let LogEntry::Block(block) = entry else { panic!("not a block: {entry:?}") };
        let thread = (block.records / 1000) as usize;
        assert_eq!(block.records % 1000, next[thread], "the entries of thread {thread} must stay in order");
        next[thread] += 1;
    }
    assert_eq!(next, [50; 8], "all entries must be stored");
}

/// Entries before a released position may be deleted. Later ones stay, at the same positions.
pub fn what_is_released_may_go_and_the_rest_stays<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    entries(&log);
    let positions: Vec<_> = (0..200).map(|n| log.append(&block(n, 10_000)).expect("an append")).collect();
    log.release(positions[150]).expect("a release");
    log.release(positions[20]).expect("release of an earlier position");
    assert_eq!(log.read(positions[150]).expect("an entry that was not released"), block(150, 10_000));
    let next = log.append(&block(200, 10)).expect("an append after a release");
    assert!(next > positions[199]);
    drop(log);
    let log = harness.open();
    let found = entries(&log);
    let kept: Vec<_> = found.iter().filter(|(position, _)| *position >= positions[150]).collect();
    assert_eq!(kept.len(), 51, "all entries from the released position on must be kept");
    assert_eq!((&kept[0].1, kept[0].0), (&block(150, 10_000), positions[150]));
    log.release(log.end()).expect("release of the whole log");
    log.append(&block(300, 10)).expect("an append to a log that was released to its end");
    drop(log);
    assert_eq!(entries(&harness.open()).last().map(|(_, entry)| entry.clone()), Some(block(300, 10)));
}

/// The end is after every existing entry, and not after the next one.
pub fn the_end_is_behind_every_entry<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    entries(&log);
    for n in 0..10 {
        let end = log.end();
        let position = log.append(&block(n, 10)).expect("an append");
        assert!(end <= position && position < log.end(), "entry {n}");
    }
}

/// Reading a position without an entry returns an error instead of panicking.
pub fn a_position_of_nothing_is_an_error<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    entries(&log);
    let position = log.append(&block(1, 10)).expect("an append");
    for nothing in [log.end(), BlockId([0xff; 16])] {
        assert!(log.read(nothing).is_err(), "reading {nothing:?}, where there is no entry, must fail");
    }
    assert_eq!(log.read(position).expect("the entry that is there"), block(1, 10));
}

/// After `close`, appends fail, and the callbacks of all earlier submissions are called.
pub fn after_close_appends_fail_and_none_hangs<H: BatchLogHarness>(harness: &mut H) {
    let log = harness.open();
    entries(&log);
    let (done, outcomes) = channel();
    for n in 0..20 {
        let done = done.clone();
        log.submit(block(n, 100), Box::new(move |outcome| drop(done.send(outcome))));
    }
    log.close().expect("a close");
    let durable =
        (0..20).filter(|_| outcomes.recv_timeout(LIMIT).expect("a callback within the time limit").is_ok()).count();
    assert!(log.append(&block(100, 10)).is_err(), "append must fail after close");
    log.submit(block(101, 10), Box::new(move |outcome| drop(done.send(outcome))));
    assert!(outcomes.recv_timeout(LIMIT).expect("a callback within the time limit").is_err());
    drop(log);
    assert_eq!(entries(&harness.open()).len(), durable, "the log must contain exactly the acknowledged entries");
}

fn entries(log: &impl BatchLog) -> Vec<(BlockId, LogEntry)> {
    let mut found = Vec::new();
    let recovered = log.recover(&mut |position, entry| {
        found.push((position, entry));
        Ok(())
    });
    recovered.expect("a recovery");
    found
}

fn block(n: u64, bytes: usize) -> LogEntry {
    let payload = (0..bytes).map(|at| (at as u64 + n) as u8).collect();
    LogEntry::Block(Block { source: "lines".into(), records: n, position: n.to_le_bytes().to_vec(), payload })
}

/// Entries of all kinds, including empty and large ones.
fn samples() -> Vec<LogEntry> {
    let plan = Plan {
        read: vec![7; 300],
        blocks: vec![BlockId([1; 16]), BlockId([2; 16])],
        positions: vec![PartitionPosition { partition: "topic/3".into(), position: vec![9; 8] }],
        records: 12,
        watermark_ms: Some(900),
    };
    let (first, last) = (BatchTime::from_ms(1000), BatchTime::from_ms(4000));
    let sources = vec![SourcePlan { source: "lines".into(), plan }];
    let short = BatchPlan { first, last, sources: sources.clone(), chain: 98, ..BatchPlan::default() };
    vec![
        LogEntry::Run([5; 16]),
        block(1, 0),
        block(2, 3 << 20),
        LogEntry::Plan(BatchPlan { first, last, sources, chain: 99, ..BatchPlan::default() }),
        LogEntry::Plan(BatchPlan { first: last, last, sources: Vec::new(), chain: 100, ..BatchPlan::default() }),
        LogEntry::ShortPlan(ShortPlan { whole: BlockId([3; 16]), indexes: vec![vec![5]], plan: short }),
        LogEntry::SinkIntroduced("counts-out".into()),
        block(3, 1),
    ]
}
