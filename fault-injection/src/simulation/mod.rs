//! Deterministic simulation: runs the engine's real code for planning, log, cursors, checkpoints and recovery on one
//! thread, under a virtual clock, with faults derived from a seed. The same seed always replays the same run, so every
//! finding can be reproduced.
//!
//! docs/testing.md describes what is simulated. [`run`] runs one application with its directory, input
//! and sinks, and restarts it repeatedly. The process dies, the machine loses power, the disk fails, requests are lost
//! or delayed, user functions panic and the clock jumps. At the end all faults are removed, and the output must match
//! the input.

mod changes;
mod copies;
mod events;
mod judge;
mod kafka;
mod log;
mod model;
mod pipeline;
mod plan;
mod scheduler;
mod sinks;
mod sources;
mod start;
mod world;

use std::fmt;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millpond::sink::{Cursor, Sink};

pub use scheduler::{Scheduler, point};

/// The external system that sinks write to.
pub trait Outside {
    /// Creates the named sink for the next process.
    fn sink(&self, name: &str) -> Box<dyn Sink>;

    /// Returns what readers of a sink see: batches with output, in commit order.
    fn committed(&self, sink: &str) -> Vec<Batch>;

    /// Returns the committed cursor of a sink.
    fn cursor(&self, sink: &str) -> Option<Cursor>;

    /// Lets something happen outside the process: a delayed request arrives, or a broker fails.
    fn turn(&self);

    /// Removes all faults and delivers pending requests.
    fn heal(&self);

    /// Returns what is still open at the end of a run, if anything.
    fn left_open(&self) -> Option<String>;
}

/// The output that one batch committed to a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The batch time.
    pub time_ms: u64,
    /// The values of its records.
    pub values: Vec<Vec<u8>>,
}

/// Statistics of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Number of actor steps.
    pub steps: u64,
    /// Number of processes started.
    pub starts: u64,
    /// Number of processes that died or were killed.
    pub deaths: u64,
    /// Number of committed batches with output.
    pub batches: u64,
    /// Number of failures of disk, sinks and functions.
    pub faults: u64,
    /// Hash of all events in order.
    pub trace: u64,
}

impl Outcome {
    /// Adds the statistics of another run.
    fn add(&mut self, other: &Outcome) {
        self.steps += other.steps;
        self.starts += other.starts;
        self.deaths += other.deaths;
        self.batches += other.batches;
        self.faults += other.faults;
    }
}

/// A guarantee that was violated in a run.
#[derive(Debug)]
pub struct Broken {
    /// Seed to replay the run.
    pub seed: u64,
    /// The violation.
    pub what: String,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SEED={}: {} (make simulate SEED={} shows how)", self.seed, self.what, self.seed)
    }
}

/// Runs the application of this seed.
///
/// # Errors
/// A violated guarantee.
pub fn run(seed: u64) -> Result<Outcome, Broken> {
    arm();
    world::run(seed, false).0
}

/// Like [`run`], but also returns a log of all events.
pub fn replay(seed: u64) -> (Result<Outcome, Broken>, Vec<String>) {
    arm();
    world::run(seed, true)
}

/// Runs consecutive seeds for the given time on `workers` threads. Returns the number of runs and their combined
/// statistics.
///
/// # Errors
/// A violated guarantee. If several are found at once, the one with the smallest seed.
pub fn run_for(time: Duration, first_seed: u64, workers: usize) -> Result<(u64, Outcome), Broken> {
    let (since, next, stopped) = (Instant::now(), AtomicU64::new(0), AtomicBool::new(false));
    let work = || {
        let mut sum = Outcome::default();
        while since.elapsed() < time && !stopped.load(Ordering::Relaxed) {
            let nth = next.fetch_add(1, Ordering::Relaxed);
            let outcome = run(first_seed.wrapping_add(nth)).inspect_err(|_| stopped.store(true, Ordering::Relaxed));
            sum.add(&outcome.map_err(|broken| (nth, broken))?);
        }
        Ok(sum)
    };
    let ends: Vec<Result<Outcome, (u64, Broken)>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        // Violations are returned as results, so a panic is an error in the test suite.
        threads.into_iter().map(|thread| thread.join().expect("a worker has panicked")).collect()
    });
    let mut sum = Outcome::default();
    let mut first: Option<(u64, Broken)> = None;
    for end in ends {
        match end {
            Ok(outcome) => sum.add(&outcome),
            Err(broken) if first.as_ref().is_none_or(|first| broken.0 < first.0) => first = Some(broken),
            Err(_) => {}
        }
    }
    match first {
        None => Ok((next.into_inner(), sum)),
        Some((_, broken)) => Err(broken),
    }
}

/// Makes a simulated process able to die at every failpoint. Threads without a simulation ignore them.
fn arm() {
    static ARMED: Once = Once::new();
    ARMED.call_once(|| {
        for (name, _) in millpond::failpoints::NAMES.iter().filter(|(name, _)| !name.starts_with("break-")) {
            // Configuring a callback cannot fail.
            let _ = fail::cfg_callback(*name, || point(name));
        }
    });
}
