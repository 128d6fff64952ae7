//! `event-close`: the time of a batch in which a window of event time closes for all keys. It has one record and no sink.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use millpond::event::Watermarks;
use millpond::{BatchTime, StreamingContext, milliseconds, seconds};
use millpond_chaos::wait_until;
use millpond_testkit::ManualClock;

use crate::Failure;
use crate::generated::{Generated, key};
use crate::report::Report;
use crate::usage::Meter;

/// Maximum time of a batch or a checkpoint.
const LIMIT: Duration = Duration::from_secs(600);
const WINDOW_MS: u64 = 60_000;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of keys. Each has a record in every window.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Number of windows.
    #[arg(long, default_value_t = 15)]
    windows: u64,
}

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let Options { keys, windows } = *options;
    let (clock, results) = (Arc::new(ManualClock::at_ms(0)), Arc::new(AtomicU64::new(0)));
    // A batch with a record of each key is followed by one with the first record of the next window.
    let sizes = (0..windows).flat_map(|_| [keys, 1]);
    let make = move |n: u64| (key(n % (keys + 1) % keys), (n + 1) / (keys + 1) * WINDOW_MS + 1);
    let counted = results.clone();
    let context = StreamingContext::builder("event-close")
        .directory(directory.join("event-close"))
        .batch_interval(seconds(1))
        .checkpoint_interval(seconds(1))
        .clock(clock.clone())
        .open(|graph| {
            graph
                .source("records", Generated::new(sizes, 8, make).by_the_clock())
                .event_time("time", |(_, time_ms)| *time_ms, Watermarks::ascending().at_most_ahead(Duration::MAX))
                .map_values(|_| 1_u64)
                .tumbling(milliseconds(WINDOW_MS))
                .reduce("counts", |a, b| a + b)
                .into_stream()
                .for_each_rdd(move |results, _| {
                    counted.fetch_add(results.count()?, Ordering::Relaxed);
                    Ok(())
                });
            Ok(())
        })?;
    let (running, meter) = (context.start()?, Meter::start()?);
    let mut closing_us = Vec::new();
    for second in 1..=2 * windows {
        let (batch, begun) = (BatchTime::from_ms(second * 1000), Instant::now());
        clock.advance(seconds(1));
        running.await_committed(batch, LIMIT)?;
        if second % 2 == 0 {
            closing_us.push(begun.elapsed().as_micros() as u64);
        }
        wait_until(LIMIT, "a checkpoint", || Ok((running.progress().snapshot >= batch).then_some(())))?;
    }
    let used = meter.used()?;
    running.stop()?;
    let results = results.load(Ordering::Relaxed);
    if results != keys * windows {
        return Err(format!("{results} windows have closed, not {}", keys * windows).into());
    }
    Ok(Report::new("event-close", results, &used, &running.durations_us().1, &closing_us))
}
