//! Measures batches after their state has been loaded.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use millpond::prelude::*;

use crate::Failure;
use crate::generated::{Generated, batches};

/// Runs the sides 0 and 1 in turn, and returns the median of each.
pub fn medians(rounds: usize, run: &dyn Fn(usize) -> Result<f64, Failure>) -> Result<[f64; 2], Failure> {
    let runs = (0..rounds.max(1)).map(|_| Ok([run(0)?, run(1)?])).collect::<Result<Vec<_>, Failure>>()?;
    Ok([0, 1].map(|side| {
        let mut times = Vec::from_iter(runs.iter().map(|run| run[side]));
        times.sort_by(f64::total_cmp);
        times[times.len() / 2]
    }))
}

/// Loads the first `rows` numbers. Returns the seconds that the further batches take, and the number of all results.
pub fn measure(
    directory: &Path,
    rows: u64,
    sizes: impl Iterator<Item = u64>,
    pipeline: impl for<'g> FnOnce(DStream<'g, u64>) -> DStream<'g, ()>,
) -> Result<(f64, u64), Failure> {
    let (place, (planned_up_to, planned)) = (tempfile::tempdir_in(directory)?, mpsc::channel());
    let (gate, results) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
    let builder = StreamingContext::builder("tables").directory(place.path()).batch_interval(milliseconds(20));
    let context = builder.checkpoint_interval(seconds(1)).graceful_stop_timeout(minutes(10)).open(|graph| {
        let source = Generated::new(batches(rows, 250_000).chain(sizes), 8, |n| n).hold_at(rows, gate.clone());
        let counted = results.clone();
        let counts = pipeline(graph.source("numbers", source.tell(planned_up_to))).count();
        counts.map(move |count| counted.fetch_add(count, Ordering::Relaxed)).discard();
        Ok(())
    })?;
    let running = context.start()?;
    let await_batches = || -> Result<u64, Failure> {
        planned.recv()?;
        running.await_committed(running.progress().planned + milliseconds(200), minutes(10))?;
        Ok(running.durations_us().0.iter().sum())
    };
    let loaded_us = await_batches()?;
    gate.store(true, Ordering::Release);
    let all_us = await_batches()?;
    running.stop_gracefully()?;
    Ok(((all_us - loaded_us) as f64 / 1e6, results.load(Ordering::Relaxed)))
}
