//! `event-count`: counts records per key and window of event time in one process, with disorder.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use millpond::event::Watermarks;
use millpond::{StreamingContext, milliseconds, seconds, sink::at_least_once};

use crate::Failure;
use crate::disk::Discard;
use crate::generated::{Generated, batches, mix, uniform_key};
use crate::keyed_count::largest;
use crate::report::Report;
use crate::usage::Meter;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of records to count.
    #[arg(long, default_value_t = 10_000_000)]
    records: u64,
    /// Number of keys, uniformly distributed.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Number of records per batch.
    #[arg(long, default_value_t = 1_000_000)]
    batch: u64,
    /// Number of records per second of event time.
    #[arg(long, default_value_t = 100_000)]
    rate: u64,
    /// Size of the windows in seconds.
    #[arg(long, default_value_t = 20)]
    window_s: u64,
    /// Time between the beginnings of windows in seconds. Default: their size.
    #[arg(long)]
    slide_s: Option<u64>,
    /// Number of partitions of the state.
    #[arg(long, default_value_t = 16)]
    partitions: usize,
}

/// By how much records are out of order.
pub(crate) const DISORDER_MS: u64 = 5000;

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let Options { records, keys, batch, rate, window_s, slide_s, partitions } = *options;
    let slide_s = slide_s.unwrap_or(window_s);
    let time_of = move |n: u64| 1_000_000 + n * 1000 / rate + mix(!n) % DISORDER_MS;
    let (counted, results) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let (sum, number) = (counted.clone(), results.clone());
    let meter = Meter::start()?;
    let (planned_up_to, planned) = mpsc::channel();
    let context = StreamingContext::builder("event-count")
        .directory(directory.join("event-count"))
        .partitions(partitions)
        .batch_interval(milliseconds(50))
        .checkpoint_interval(seconds(1))
        .graceful_stop_timeout(seconds(600))
        .open(|graph| {
            let source = Generated::new(batches(records, batch), 8, move |n| (uniform_key(n, keys), time_of(n)));
            let marks = Watermarks::bounded_out_of_orderness(milliseconds(DISORDER_MS)).at_most_ahead(Duration::MAX);
            graph
                .source("records", source.tell(planned_up_to))
                .event_time("time", |(_, time_ms)| *time_ms, marks.wait_for_idle())
                .map(|(key, _)| (key, 1_u64))
                .sliding(seconds(window_s), seconds(slide_s))
                .reduce("counts", |a, b| a + b)
                .into_stream()
                .sink_records("out", at_least_once(Discard), move |(_, count): &(_, u64), _, _: &mut _| {
                    sum.fetch_add(*count, Ordering::Relaxed);
                    number.fetch_add(1, Ordering::Relaxed);
                    Ok::<_, Failure>(())
                });
            Ok(())
        })?;
    let running = context.start()?;
    planned.recv()?;
    running.stop_gracefully()?;
    let used = meter.used()?;

    // The watermark is the disorder behind the newest record.
    let (size_ms, slide_ms) = (window_s * 1000, slide_s * 1000);
    let watermark_ms = (0..records).map(time_of).max().unwrap_or(0).saturating_sub(DISORDER_MS);
    let closed = |n: u64| {
        let windows = (0..=time_of(n) / slide_ms).rev().map(|window| window * slide_ms + size_ms);
        windows.take_while(|end_ms| *end_ms > time_of(n)).filter(|end_ms| *end_ms <= watermark_ms).count() as u64
    };
    let expected: u64 = (0..records).map(closed).sum();
    let counted = counted.load(Ordering::Relaxed);
    if counted != expected {
        return Err(format!("the closed windows have {counted} records, not {expected}").into());
    }
    let (batches_us, checkpoints_us) = running.durations_us();
    let with_records = largest(batches_us, records.div_ceil(batch));
    Ok(Report::new("event-count", records, &used, &checkpoints_us, &with_records)
        .with("results", results.load(Ordering::Relaxed)))
}
