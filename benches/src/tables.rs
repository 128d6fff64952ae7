//! `tables`: a join by time beside `join_table`, and changes to a large group beside those to a small one.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};

use millpond::event::Watermarks;
use millpond::prelude::*;

use crate::Failure;
use crate::disk::Discard;
use crate::generated::{Generated, batches, mix, uniform};
use crate::report::Report;
use crate::usage::Meter;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of records to join.
    #[arg(long, default_value_t = 5_000_000)]
    records: u64,
    /// Number of rows that they are joined with.
    #[arg(long, default_value_t = 100_000)]
    rows: u64,
    /// Number of alternating runs. Each ratio is that of the medians.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// The sizes of the two groups.
const GROUPS: [u64; 2] = [1000, 1_000_000];
/// Number of changes to a group, in batches as large as the small group.
const CHANGES: u64 = 100_000;

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let meter = Meter::start()?;
    let medians = |run: &dyn Fn(usize) -> Result<f64, Failure>| -> Result<[f64; 2], Failure> {
        let runs = (0..options.rounds.max(1)).map(|_| Ok([run(0)?, run(1)?])).collect::<Result<Vec<_>, Failure>>()?;
        Ok([0, 1].map(|side| {
            let mut times = Vec::from_iter(runs.iter().map(|run| run[side]));
            times.sort_by(f64::total_cmp);
            times[times.len() / 2]
        }))
    };
    let [newest, by_time] = medians(&|side| join(options, directory, side == 1))?;
    let mut figures = vec![
        ("by_time_per_second".to_owned(), options.records as f64 / by_time),
        ("by_time_to_newest".to_owned(), newest / by_time),
    ];
    for aggregate in ["sum", "max", "count_distinct"] {
        let [small, large] = medians(&|side| group(directory, aggregate, GROUPS[side]))?;
        figures.push((format!("{aggregate}_large_to_small"), large / small));
    }
    let report = Report::new("tables", options.records, &meter.used()?, &[], &[]);
    Ok(figures.into_iter().fold(report, |report, (name, figure)| report.with(&name, figure)))
}

/// Each row has two versions, of which the second begins at a random record.
fn join(&Options { records, rows, .. }: &Options, directory: &Path, is_by_time: bool) -> Result<f64, Failure> {
    let (seconds, results) = measure(directory, rows, batches(records, 250_000), |numbers| {
        let versions = Generated::new([2 * rows], 8, move |n| (n % rows, n / rows * uniform(n, records)));
        let table = numbers.graph().source("versions", versions).into_table("rows");
        let keyed = move |n| (n >= rows).then(|| (uniform(n, rows), n));
        if !is_by_time {
            return numbers.flat_map(keyed).join_table(&table).map(drop);
        }
        let events = numbers.event_time("time", |n| *n, Watermarks::ascending().wait_for_idle());
        events.flat_map(keyed).join_table(&table.versioned(Duration::ZERO).valid_from(|n| *n)).into_stream().map(drop)
    })?;
    if results == records { Ok(seconds) } else { Err(format!("{results} of {records} records were joined").into()) }
}

fn group(directory: &Path, aggregate: &str, rows: u64) -> Result<f64, Failure> {
    let measured = measure(directory, rows, batches(CHANGES, GROUPS[0]), |numbers| {
        // The prime spreads the changes, and gives each one of a batch another row.
        let values =
            numbers.map(move |n| (n * 7919 % rows, mix(n) >> 32)).into_table("rows").group_by(|_, value| ((), value));
        let results = match aggregate {
            "sum" => values.sum("results"),
            "max" => values.max("results"),
            _ => values.count_distinct("results"),
        };
        results.updates().map(drop)
    });
    Ok(measured?.0)
}

/// Loads the first `rows` numbers. Returns the seconds that the further batches take, and the number of all results.
fn measure(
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
        counts.sink_records("out", at_least_once(Discard), move |count, _, _: &mut _| {
            counted.fetch_add(*count, Ordering::Relaxed);
            Ok::<_, Failure>(())
        });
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
