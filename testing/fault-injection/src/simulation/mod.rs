//! Deterministic simulation: runs the engine's real code for planning, log, cursors, checkpoints and recovery on one
//! thread, under a virtual clock, with faults derived from a seed. The same seed always replays the same run, so every
//! finding can be reproduced.
//!
//! tests/README.md describes what is simulated. A run has one application with its directory, input
//! and sinks, and restarts it repeatedly. The process dies, the machine loses power, the disk fails, requests are lost
//! or delayed, user functions panic and the clock jumps. At the end all faults are removed, and the output must match
//! the input. `cluster` does the same for several processes.

mod changes;
mod cluster;
mod copies;
mod draws;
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
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, Once, mpsc};
use std::time::Duration;

use millpond::sink::{Cursor, Sink};

pub use cluster::{cases, requests_per_second};
pub use scheduler::{Scheduler, point};

/// Real time for one run. The scheduler's own limit cannot end a step that blocks.
const RUN_LIMIT: Duration = Duration::from_secs(600);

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
    /// What was simulated.
    pub subject: Subject,
    /// Seed to replay the run.
    pub seed: u64,
    /// The violation.
    pub what: String,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Broken { subject, seed, what } = self;
        let goal = match subject {
            Subject::Application => "simulate",
            Subject::Cluster => "simulate-cluster",
            Subject::Store => "simulate-store",
        };
        write!(f, "SEED={seed}: {what} (make {goal} SEED={seed} shows how)")
    }
}

/// What a run simulates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subject {
    /// One application with its directory.
    Application,
    /// Several processes that share an application.
    Cluster,
    /// One process at a time, with its log in a store.
    Store,
}

/// The result of many runs.
#[derive(Debug, Default)]
pub struct Search {
    /// Number of runs that passed.
    pub passed: u64,
    /// Their combined statistics.
    pub sum: Outcome,
    /// The other runs.
    pub broken: Vec<Broken>,
}

impl Subject {
    /// Runs this seed.
    ///
    /// # Errors
    /// A violated guarantee.
    pub fn run(self, seed: u64) -> Result<Outcome, Broken> {
        self.play(seed, false).0
    }

    /// Like [`run`](Self::run), but also returns a log of all events.
    pub fn replay(self, seed: u64) -> (Result<Outcome, Broken>, Vec<String>) {
        self.play(seed, true)
    }

    fn play(self, seed: u64, logs: bool) -> (Result<Outcome, Broken>, Vec<String>) {
        arm();
        let run = || match self {
            Subject::Application => world::run(seed, logs),
            Subject::Cluster | Subject::Store => cluster::run(self, seed, logs),
        };
        let (outcome, events) = watched(RUN_LIMIT, run, || {
            let broken = Broken { subject: self, seed, what: format!("the run has not ended after {RUN_LIMIT:?}") };
            // A thread cannot be stopped, and a test's captured output would end with the process.
            let _ = writeln!(std::io::stderr(), "{broken}");
            std::process::exit(1)
        });
        (outcome.map_err(|what| Broken { subject: self, seed, what }), events)
    }

    /// Runs consecutive seeds on `workers` threads. Before each, `continues` gets the numbers of begun runs and of violations.
    pub fn search(self, first_seed: u64, workers: usize, continues: impl Fn(u64, usize) -> bool + Sync) -> Search {
        // Violations are returned as results, so a panic is an error in the test suite.
        const PANICKED: &str = "a worker has panicked";
        let (next, search) = (AtomicU64::new(0), Mutex::new(Search::default()));
        let work = || {
            let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            for nth in numbers.take_while(|nth| continues(*nth, search.lock().expect(PANICKED).broken.len())) {
                let outcome = self.run(first_seed.wrapping_add(nth));
                let mut search = search.lock().expect(PANICKED);
                search.passed += u64::from(outcome.is_ok());
                match outcome {
                    Ok(outcome) => search.sum.add(&outcome),
                    Err(broken) => search.broken.push(broken),
                }
            }
        };
        std::thread::scope(|scope| (0..workers).for_each(|_| drop(scope.spawn(work))));
        search.into_inner().expect(PANICKED)
    }
}

/// Calls `on_overdue` on another thread if `run` takes longer than `limit`.
fn watched<T>(limit: Duration, run: impl FnOnce() -> T, on_overdue: impl FnOnce() + Send) -> T {
    std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || (ended.recv_timeout(limit) == Err(mpsc::RecvTimeoutError::Timeout)).then(on_overdue));
        run()
    })
}

/// Makes a simulated process able to die at every failpoint. Threads without a simulation ignore them.
fn arm() {
    static ARMED: Once = Once::new();
    ARMED.call_once(|| {
        for (name, _) in millpond::failpoints::NAMES.iter().filter(|(name, _)| !name.starts_with("break-")) {
            // Configuring a callback cannot fail.
            let _ = fail::cfg_callback(*name, || {
                point(name);
                cluster::point(name);
            });
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_run_that_blocks_is_reported() {
        let (report, reported) = mpsc::channel();
        assert_eq!(watched(RUN_LIMIT, || 7, || report.send("early").unwrap()), 7);
        assert_eq!(watched(Duration::ZERO, || reported.recv(), || report.send("overdue").unwrap()), Ok("overdue"));
    }
}
