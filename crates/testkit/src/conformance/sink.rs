//! Conformance suite for [`Sink`]s.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use millpond::BatchTime;
use millpond::sink::{Cursor, Guarantee, Records, Shared, Sink, SinkStart};

use super::Random;

/// Gives the suite access to a sink, and to what its readers see.
pub trait SinkHarness {
    /// The sink under test.
    type Sink: Sink;

    /// Creates a new incarnation of the sink. All incarnations of a harness write to the same place, which is empty at
    /// first.
    fn open(&mut self) -> Self::Sink;

    /// Returns the values of all records that a reader sees, in any order.
    fn visible(&mut self) -> Vec<Vec<u8>>;

    /// Returns [`SinkStart::directory`], which must be the same for all incarnations of a harness. Default: a path that
    /// cannot be created, for sinks that keep no files there.
    fn directory(&self) -> PathBuf {
        "/dev/null/override-SinkHarness-directory".into()
    }
}

/// Runs all cases that apply to the sink's guarantee, each on a new harness.
///
/// # Panics
/// If the sink violates the contract of the trait or its own guarantee.
pub fn run<H: SinkHarness>(mut new: impl FnMut() -> H) {
    if new().open().guarantee() == Guarantee::AtLeastOnce {
        return at_least_once_writes_every_batch(&mut new());
    }
    a_new_place_has_no_cursor(&mut new());
    a_committed_batch_is_seen_once_and_leaves_its_cursor(&mut new());
    an_empty_batch_moves_the_cursor(&mut new());
    a_batch_that_died_is_written_again_and_seen_once(&mut new());
    a_fence_during_a_commit_finds_output_and_cursor_or_neither(&mut new(), 30);
    an_aborted_batch_is_never_seen(&mut new());
    a_look_disturbs_nobody(&mut new());
    of_two_incarnations_one_commits(&mut new());
    recovery_inside_the_process(&mut new());
    random_lives(&mut new(), 200);
}

/// Without commits there is no cursor, however often it is read.
pub fn a_new_place_has_no_cursor<H: SinkHarness>(harness: &mut H) {
    for _ in 0..2 {
        let mut sink = harness.open();
        assert_eq!(sink.read_cursor(&start(harness, 1)).expect("read_cursor"), None);
        assert_eq!(sink.fence(&start(harness, 1)).expect("fence"), None);
    }
    assert_eq!(harness.visible(), none());
}

/// Output becomes visible with its cursor at the commit, not before. Both survive a crash.
pub fn a_committed_batch_is_seen_once_and_leaves_its_cursor<H: SinkHarness>(harness: &mut H) {
    let mut sink = opened(harness, 1, None);
    let transactional = sink.guarantee() == Guarantee::Transactional;
    sink.begin(BatchTime::from_ms(1000), &[]).expect("begin");
    sink.write(BatchTime::from_ms(1000), records(&["a", "b"])).expect("write");
    sink.write(BatchTime::from_ms(1000), records(&["c"])).expect("write of another task");
    sink.write(BatchTime::from_ms(1000), records(&[])).expect("write of a task without output");
    if transactional {
        assert_eq!(harness.visible(), none(), "output must not be visible before prepare");
    }
    sink.prepare(&cursor(1, 1000)).expect("prepare");
    if transactional {
        assert_eq!(harness.visible(), none(), "output must not be visible before the commit");
    }
    sink.commit().expect("commit");
    assert_eq!(visible(harness), ["a", "b", "c"]);
    drop(sink);
    let mut sink = opened(harness, 2, Some(&cursor(1, 1000)));
    assert_eq!(visible(harness), ["a", "b", "c"]);
    write(&mut sink, 2, 2000, &["d"]);
    sink.close();
    drop(sink);
    opened(harness, 3, Some(&cursor(2, 2000)));
    assert_eq!(visible(harness), ["a", "b", "c", "d"]);
}

/// A batch without output still commits its cursor.
pub fn an_empty_batch_moves_the_cursor<H: SinkHarness>(harness: &mut H) {
    let mut sink = opened(harness, 1, None);
    write(&mut sink, 1, 1000, &[]);
    drop(sink);
    let mut sink = opened(harness, 2, Some(&cursor(1, 1000)));
    write(&mut sink, 2, 2000, &[]);
    write(&mut sink, 2, 3000, &["a"]);
    write(&mut sink, 2, 4000, &[]);
    drop(sink);
    opened(harness, 3, Some(&cursor(2, 4000)));
    assert_eq!(visible(harness), ["a"]);
}

/// A crash at any step before the commit leaves the cursor unchanged. The batch is written again, and its records are
/// seen once.
pub fn a_batch_that_died_is_written_again_and_seen_once<H: SinkHarness>(harness: &mut H) {
    let mut committed: Option<Cursor> = None;
    let mut expected = Vec::new();
    for (step, batch) in (0..4).zip(1..) {
        let mut sink = opened(harness, batch as u8, committed.as_ref());
        let time = BatchTime::from_ms(batch * 1000);
        let value = format!("of batch {batch}");
        if step >= 1 {
            sink.begin(time, &[]).expect("begin");
        }
        if step >= 2 {
            sink.write(time, records(&[&value])).expect("write");
        }
        if step >= 3 {
            sink.prepare(&cursor(batch as u8, batch * 1000)).expect("prepare");
        }
        drop(sink);
        let mut sink = opened(harness, batch as u8 + 100, committed.as_ref());
        if sink.guarantee() == Guarantee::Transactional {
            assert_eq!(visible(harness), expected, "output of a batch that crashed at step {step} must not be visible");
        }
        write(&mut sink, batch as u8 + 100, batch * 1000, &[&value]);
        expected.push(value);
        assert_eq!(visible(harness), expected);
        committed = Some(cursor(batch as u8 + 100, batch * 1000));
    }
}

/// Another incarnation fences the sink while it commits, like a restart right after a crash. Output and cursor of the
/// batch are then both committed, or neither is.
///
/// This detects a sink that writes its cursor after the output instead of in the same transaction. A crash in between
/// would make the engine write the batch twice. `commits` is the number of commits to disturb, at most 100, each at
/// another random moment. Does nothing if the sink is not [`Guarantee::Transactional`].
pub fn a_fence_during_a_commit_finds_output_and_cursor_or_neither<H: SinkHarness>(harness: &mut H, commits: u8) {
    let mut random = Random::new("fences during commits of a sink");
    let mut sink = opened(harness, 0, None);
    if sink.guarantee() != Guarantee::Transactional {
        return;
    }
    let since = Instant::now();
    write(&mut sink, 0, 1000, &["000"]);
    // At least as long as a commit.
    let write_ns = since.elapsed().as_nanos() as u64;
    drop(sink);
    let mut committed = cursor(0, 1000);
    let mut expected = vec!["000".to_owned()];
    for run in 1..=commits {
        let (next, value) = (cursor(run, 1000 + u64::from(run) * 1000), format!("{run:03}"));
        let mut sink = opened(harness, run, Some(&committed));
        sink.begin(next.batch, &[]).expect("a begin");
        sink.write(next.batch, records(&[&value])).expect("a task's output");
        sink.prepare(&next).expect("a prepare");
        let (mut other, start) = (harness.open(), start(harness, run + 100));
        other.read_cursor(&start).expect("a look");
        let delay = Duration::from_nanos(random.below(write_ns + 1));
        let (outcome, fenced) = while_committing(&mut sink, delay, || other.fence(&start));
        let is_committed = match fenced {
            Ok(found) if found.as_ref() == Some(&next) => true,
            Ok(found) => {
                assert_eq!(found.as_ref(), Some(&committed), "the cursor after a fence during a commit");
                false
            }
            // Rejected, because the first incarnation still lives.
            Err(_) => {
                outcome.expect("the commit of the only owner");
                true
            }
        };
        if is_committed {
            expected.push(value);
            committed = next;
        }
        assert_eq!(
            visible(harness),
            expected,
            "a fence during a commit must find the output of a batch if and only if it finds its cursor"
        );
    }
}

/// Commits on another thread, and calls `disturb` with a delay after the commit has begun. Returns both results.
fn while_committing<R>(
    sink: &mut impl Sink,
    delay: Duration,
    disturb: impl FnOnce() -> R,
) -> (millpond::Result<()>, R) {
    let has_begun = AtomicBool::new(false);
    thread::scope(|scope| {
        let commit = scope.spawn(|| {
            has_begun.store(true, Ordering::Release);
            sink.commit()
        });
        while !has_begun.load(Ordering::Acquire) {
            thread::yield_now();
        }
        let since = Instant::now();
        while since.elapsed() < delay {
            thread::yield_now();
        }
        let disturbed = disturb();
        (commit.join().expect("a commit without a panic"), disturbed)
    })
}

/// An aborted batch leaves no output. Only its next attempt is visible.
pub fn an_aborted_batch_is_never_seen<H: SinkHarness>(harness: &mut H) {
    let mut sink = opened(harness, 1, None);
    sink.abort().expect("abort without a batch");
    for step in 0..3 {
        sink.begin(BatchTime::from_ms(1000), &[]).expect("begin");
        if step >= 1 {
            sink.write(BatchTime::from_ms(1000), records(&["of an aborted attempt"])).expect("write");
        }
        if step >= 2 {
            sink.prepare(&cursor(1, 1000)).expect("prepare");
        }
        sink.abort().expect("abort");
        if sink.guarantee() == Guarantee::Transactional {
            assert_eq!(harness.visible(), none(), "step {step}");
        }
    }
    write(&mut sink, 1, 1000, &["a"]);
    assert_eq!(visible(harness), ["a"]);
    drop(sink);
    opened(harness, 2, Some(&cursor(1, 1000)));
    assert_eq!(visible(harness), ["a"]);
}

/// `read_cursor` of another incarnation does not affect a batch in progress.
pub fn a_look_disturbs_nobody<H: SinkHarness>(harness: &mut H) {
    let mut sink = opened(harness, 1, None);
    write(&mut sink, 1, 1000, &["a"]);
    sink.begin(BatchTime::from_ms(2000), &[]).expect("begin");
    sink.write(BatchTime::from_ms(2000), records(&["b"])).expect("write");
    let mut other = harness.open();
    assert_eq!(other.read_cursor(&start(harness, 2)).expect("read_cursor"), Some(cursor(1, 1000)));
    sink.prepare(&cursor(1, 2000)).expect("prepare");
    assert_eq!(other.read_cursor(&start(harness, 2)).expect("read_cursor"), Some(cursor(1, 1000)));
    sink.commit().expect("read_cursor of another incarnation must not disturb this commit");
    assert_eq!(visible(harness), ["a", "b"]);
}

/// A second incarnation is either rejected while the first one lives, or fences it permanently.
pub fn of_two_incarnations_one_commits<H: SinkHarness>(harness: &mut H) {
    let mut first = opened(harness, 1, None);
    first.begin(BatchTime::from_ms(1000), &[]).expect("begin");
    first.write(BatchTime::from_ms(1000), records(&["of the first"])).expect("write");
    first.prepare(&cursor(1, 1000)).expect("prepare");
    let mut second = harness.open();
    second.read_cursor(&start(harness, 2)).expect("read_cursor");
    match second.fence(&start(harness, 2)) {
        Err(_) => {
            first
                .commit()
                .expect("the fence of the second incarnation failed, so the first one must be able to commit");
            assert_eq!(visible(harness), ["of the first"]);
        }
        Ok(found) => {
            assert_eq!(found, None);
            assert!(first.commit().is_err(), "a fenced incarnation was able to commit");
            write(&mut second, 2, 1000, &["of the second"]);
            assert_eq!(visible(harness), ["of the second"]);
        }
    }
}

/// The engine can recover within its process using the same sink: abort, read the cursor, fence, continue.
pub fn recovery_inside_the_process<H: SinkHarness>(harness: &mut H) {
    let mut sink = opened(harness, 1, None);
    write(&mut sink, 1, 1000, &["a"]);
    sink.begin(BatchTime::from_ms(2000), &[]).expect("begin");
    sink.write(BatchTime::from_ms(2000), records(&["b"])).expect("write");
    sink.abort().expect("abort");
    assert_eq!(sink.read_cursor(&start(harness, 1)).expect("read_cursor"), Some(cursor(1, 1000)));
    assert_eq!(sink.fence(&start(harness, 1)).expect("fence"), Some(cursor(1, 1000)));
    write(&mut sink, 1, 2000, &["b"]);
    assert_eq!(visible(harness), ["a", "b"]);
}

/// Commits, aborts, crashes and recoveries in random order. The visible output must always match the expected output.
pub fn random_lives<H: SinkHarness>(harness: &mut H, steps: u64) {
    let mut random = Random::new("random lifecycle of a sink");
    let mut committed: Option<Cursor> = None;
    let mut expected: Vec<String> = Vec::new();
    let mut sink = opened(harness, 0, None);
    let mut run = 0;
    for step in 1..=steps {
        let values: Vec<String> = (0..random.below(4)).map(|n| format!("{step}-{n}")).collect();
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        let reached = random.below(5);
        if reached >= 1 {
            sink.begin(BatchTime::from_ms(step * 1000), &[]).expect("begin");
        }
        if reached >= 2 {
            values
                .iter()
                .for_each(|value| sink.write(BatchTime::from_ms(step * 1000), records(&[value])).expect("write"));
        }
        let next = cursor(run, step * 1000);
        if reached >= 3 {
            sink.prepare(&next).expect("prepare");
        }
        if reached == 4 {
            sink.commit().expect("commit");
            expected.extend(values.iter().map(|value| (*value).to_owned()));
            committed = Some(next);
        }
        match random.below(3) {
            0 if reached == 4 => {}
            0 | 1 => sink.abort().expect("abort"),
            _ => {
                drop(sink);
                run = run.wrapping_add(1);
                sink = opened(harness, run, committed.as_ref());
            }
        }
    }
    drop(sink);
    opened(harness, run.wrapping_add(1), committed.as_ref());
    expected.sort();
    assert_eq!(visible(harness), expected);
}

/// A sink without cursors returns none, and shows everything that was written.
pub fn at_least_once_writes_every_batch<H: SinkHarness>(harness: &mut H) {
    let mut sink = opened(harness, 1, None);
    write(&mut sink, 1, 1000, &["a", "b"]);
    write(&mut sink, 1, 2000, &["c"]);
    drop(sink);
    opened(harness, 2, None);
    let seen = visible(harness);
    assert!(["a", "b", "c"].iter().all(|value| seen.iter().any(|seen| seen == value)), "{seen:?}");
}

/// Opens the next incarnation, reads its cursor and fences. Both must return the expected cursor.
fn opened<H: SinkHarness>(harness: &mut H, run: u8, expected: Option<&Cursor>) -> H::Sink {
    let mut sink = harness.open();
    let peeked = sink.read_cursor(&start(harness, run)).expect("read_cursor");
    // A commit in doubt may be resolved between the two calls, so the second result counts.
    let fenced = sink.fence(&start(harness, run)).expect("fence");
    assert_eq!(fenced.as_ref(), expected, "wrong cursor after the fence");
    assert!(peeked.is_none() || peeked.as_ref() == expected, "wrong cursor before the fence: {peeked:?}");
    sink
}

fn write(sink: &mut impl Sink, run: u8, batch_ms: u64, values: &[&str]) {
    sink.begin(BatchTime::from_ms(batch_ms), &[]).expect("begin");
    sink.write(BatchTime::from_ms(batch_ms), records(values)).expect("write");
    sink.prepare(&cursor(run, batch_ms)).expect("prepare");
    sink.commit().expect("commit");
}

fn start(harness: &impl SinkHarness, run: u8) -> SinkStart {
    SinkStart {
        name: "out".into(),
        application: "conformance".into(),
        deployment: [7; 16],
        run: [run; 16],
        epoch: 0,
        remembered: Vec::new(),
        directory: harness.directory(),
        shared: Arc::new(Shared::default()),
        buffer_bytes: 32 << 20,
    }
}

fn cursor(run: u8, batch_ms: u64) -> Cursor {
    let batch = BatchTime::from_ms(batch_ms);
    Cursor { deployment: [7; 16], run: [run; 16], batch, plans: batch_ms + 1, digest: batch_ms + 2, records: 3 }
}

fn records(values: &[&str]) -> Records {
    let mut records = Records::new();
    values.iter().for_each(|value| records.push(None, Some(value.as_bytes())));
    records
}

fn none() -> Vec<Vec<u8>> {
    Vec::new()
}

/// The values that a reader sees, as sorted text.
fn visible(harness: &mut impl SinkHarness) -> Vec<String> {
    let mut values: Vec<_> =
        harness.visible().into_iter().map(|value| String::from_utf8_lossy(&value).into_owned()).collect();
    values.sort();
    values
}
