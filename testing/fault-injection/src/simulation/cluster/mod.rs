//! Simulates the processes of a cluster, with the engine's real code from placement down to checkpoints (tests/README.md).
//!
//! - `stack` and `threads` run the threads of all processes, one at a time
//! - `broker` and `store` are models of the servers; `client`, `sink` and `source` connect a process to them
//! - `program` is the pipeline and its expected output, and `process` runs it
//! - `world` checks safety and progress, and `episodes` injects the faults; `cases` are fixed sequences of them
//! - `alone` runs one process with a store on the same parts, and `pushes` is its client

mod alone;
mod broker;
pub mod cases;
mod client;
mod episodes;
mod process;
mod program;
mod pushes;
mod sink;
mod source;
mod stack;
mod store;
mod threads;
mod world;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tracing_subscriber::EnvFilter;
use tracing_subscriber::util::SubscriberInitExt;

use super::{Outcome, Subject};
pub(super) use threads::point;
use threads::{Timeline, lock};
use world::World;

/// The size and the settings of a cluster. Batches are one second long.
#[derive(Clone, Copy, Debug)]
struct Shape {
    processes: usize,
    tasks: u32,
    followers: usize,
    standbys: usize,
    partitions: u32,
    keys: u64,
    records_per_second: u64,
    /// There is a second shuffle.
    shuffles_results: bool,
    /// Each batch has an incremental checkpoint.
    saves_changes: bool,
    checkpoint_ms: u64,
    heartbeat_ms: u64,
    retention_ms: u64,
}

impl Shape {
    /// Most clusters are small, because these take less time, and their faults meet more often.
    fn random(time: &Timeline) -> Shape {
        let is_large = time.one_in(8);
        Shape {
            processes: if is_large { 1 + time.below(4) } else { 2 } as usize,
            tasks: if is_large { 1 + time.below(5) } else { 2 } as u32,
            followers: time.below(2) as usize,
            standbys: time.one_in(3).into(),
            partitions: 1 + time.below(4) as u32,
            keys: 7,
            records_per_second: 1 + time.below(6),
            shuffles_results: time.one_in(4),
            saves_changes: time.one_in(8),
            checkpoint_ms: 1_000 * (1 + time.below(4)),
            heartbeat_ms: 2_000,
            retention_ms: if time.one_in(2) { 3_000 } else { 600_000 },
        }
    }
}

/// Runs the processes of a seed, and returns its events too. With `logs`, they include what `RUST_LOG` selects of the engine's log.
pub(super) fn run(subject: Subject, seed: u64, logs: bool) -> (Result<Outcome, String>, Vec<String>) {
    let time = Timeline::new(seed);
    let _logging = logs.then(|| {
        let (time, format) = (time.clone(), tracing_subscriber::fmt().without_time().with_target(false));
        let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("off"));
        format.with_env_filter(filter).with_writer(move || Remarks(time.clone())).finish().set_default()
    });
    let outcome = if subject == Subject::Store { alone::play(&time) } else { play(&time, seed) };
    (outcome, std::mem::take(&mut lock(&time.events)))
}

fn play(time: &Arc<Timeline>, seed: u64) -> Result<Outcome, String> {
    let mut world = World::new(time, Shape::random(time));
    world.play(seed).map(|()| Outcome {
        steps: time.steps.load(Ordering::Relaxed),
        starts: world.processes.len() as u64,
        deaths: world.processes.iter().filter(|one| !one.is_alive() && one.exit.get().is_none()).count() as u64,
        batches: world.take_requests().remove("broker: commit").unwrap_or(0),
        faults: world.faults,
        trace: time.trace(),
    })
}

struct Remarks(Arc<Timeline>);

impl std::io::Write for Remarks {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        self.0.remark(String::from_utf8_lossy(line).trim_end());
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Counts the requests per second of a cluster without faults. It has the default intervals, one shuffle and one follower.
///
/// # Errors
/// A violated guarantee.
pub fn requests_per_second(processes: usize, tasks: u32) -> Result<BTreeMap<&'static str, f64>, String> {
    const CHECKPOINT_MS: u64 = 10_000;
    // Enough for each task to send records to each other one in each batch.
    let records_per_second = 8 * u64::from(tasks * tasks);
    let shape = Shape {
        processes,
        tasks,
        followers: 1,
        standbys: 0,
        partitions: tasks,
        keys: 1_009,
        records_per_second,
        shuffles_results: false,
        saves_changes: false,
        checkpoint_ms: CHECKPOINT_MS,
        heartbeat_ms: 500,
        retention_ms: 600_000,
    };
    let mut world = World::new(&Timeline::new(0), shape);
    world.settle()?;
    // Nothing is deleted before the third checkpoint.
    world.run(3 * CHECKPOINT_MS)?;
    world.take_requests();
    world.run(2 * CHECKPOINT_MS)?;
    let per_second = |(what, count)| (what, count as f64 * 1000.0 / (2 * CHECKPOINT_MS) as f64);
    Ok(world.take_requests().into_iter().map(per_second).collect())
}
