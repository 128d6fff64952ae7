//! `window`: sums each key over a sliding window, and outputs every key at each batch.
//!
//! The benchmark controls the clock, so that each pane contains a batch of a fixed size, regardless of how long it
//! takes. It measures the batches once the window is full: each adds a batch of records, removes one, and outputs every
//! key.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond::{BatchTime, StreamingContext, seconds, sink::at_least_once};
use millpond_testkit::ManualClock;

use crate::Failure;
use crate::disk::Discard;
use crate::generated::{Generated, key, uniform_key};
use crate::report::{Report, spread_ms};
use crate::usage::Meter;

/// Maximum time of a batch.
const LIMIT: Duration = Duration::from_secs(600);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of keys. Every batch outputs all of them.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Number of records per batch, each with a random key.
    #[arg(long, default_value_t = 100_000)]
    batch: u64,
    /// Length of the window in batches.
    #[arg(long, default_value_t = 60)]
    panes: u64,
    /// Number of batches to measure after the window is full. Should exceed the window length; otherwise the turns of a
    /// window without an inverse are not fully represented.
    #[arg(long, default_value_t = 120)]
    batches: u64,
    /// Compute the maximum instead of the sum, which has no inverse.
    #[arg(long)]
    without_inverse: bool,
    /// Maximum size of decoded state in memory, in bytes.
    #[arg(long, default_value_t = 4 << 30)]
    memory_bytes: u64,
}

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let Options { keys, batch, panes, batches, without_inverse, memory_bytes } = *options;
    let clock = Arc::new(ManualClock::at_ms(0));
    // The first pane contains every key, so that all keys are output from the beginning. It leaves when the window is
    // full.
    let sizes = std::iter::once(keys).chain(std::iter::repeat_n(batch, (panes + batches) as usize));
    let make = move |n| if n < keys { key(n) } else { uniform_key(n, keys) };
    let context = StreamingContext::builder("window")
        .directory(directory.join("window"))
        .batch_interval(seconds(1))
        .clock(clock.clone())
        .memory(memory_bytes)
        .open(|graph| {
            let ones = graph.source("records", Generated::new(sizes, 8, make).by_the_clock()).map(|key| (key, 1_u64));
            let windowed = match without_inverse {
                true => ones.reduce_by_key_and_window("w", |a, b| a.max(b), seconds(panes), seconds(1)),
                false => ones.reduce_by_key_and_window_incremental(
                    "w",
                    |a, b| a + b,
                    |a, b| a - b,
                    seconds(panes),
                    seconds(1),
                ),
            };
            windowed.sink_records("out", at_least_once(Discard), |_: &_, _, _: &mut _| Ok::<_, Failure>(()));
            Ok(())
        })?;
    let running = context.start()?;
    let next = |time: u64| {
        clock.advance(seconds(1));
        running.await_committed(BatchTime::from_ms(time * 1000), LIMIT)
    };
    (1..=panes + 1).try_for_each(next)?;
    let meter = Meter::start()?;
    let mut batches_us = Vec::new();
    for time in panes + 2..=panes + batches + 1 {
        let begun = Instant::now();
        next(time)?;
        batches_us.push(begun.elapsed().as_micros() as u64);
    }
    let used = meter.used()?;
    running.stop()?;
    let (computed_us, checkpoints_us) = running.durations_us();
    // Without the sync of the plan, which can wait for the writes of a checkpoint.
    let computed_us = &computed_us[computed_us.len().saturating_sub(batches as usize)..];
    let mean_ms = batches_us.iter().sum::<u64>() as f64 / 1000.0 / batches_us.len().max(1) as f64;
    Ok(Report::new("window", batch * batches, &used, &checkpoints_us, &batches_us)
        .with("mean_batch_ms", mean_ms)
        .with("computed_ms", spread_ms(computed_us))
        .with("panes", panes)
        .with("with_inverse", !without_inverse))
}
