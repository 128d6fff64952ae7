//! `tables`: a join by time beside `join_table`, and changes to a large group beside those to a small one.

use std::path::Path;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond_benches::loaded::{measure, medians};

use crate::Failure;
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
    let [newest, by_time] = medians(options.rounds, &|side| join(options, directory, side == 1))?;
    let mut figures = vec![
        ("by_time_per_second".to_owned(), options.records as f64 / by_time),
        ("by_time_to_newest".to_owned(), newest / by_time),
    ];
    for aggregate in ["sum", "max", "count_distinct"] {
        let [small, large] = medians(options.rounds, &|side| group(directory, aggregate, GROUPS[side]))?;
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
