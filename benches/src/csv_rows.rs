//! Reads a CSV file into structs, with a pipeline and with a bare loop over the `csv` crate.

use std::fs::File;
use std::hint::black_box;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::mpsc::channel;
use std::time::Duration;

use millpond::prelude::*;

use crate::Failure;
use crate::report::Report;
use crate::usage::Meter;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of rows.
    #[arg(long, default_value_t = 10_000_000)]
    records: u64,
    /// Quote the text of each row.
    #[arg(long)]
    quoted: bool,
}

#[derive(serde::Deserialize)]
struct Order {
    id: u64,
    name: String,
    cents: u32,
    price: f64,
    day: String,
}

fn consume(Order { id, name, cents, price, day }: Order) {
    black_box((id, name, cents, price, day));
}

pub(crate) fn run(options: &Options, place: &Path) -> Result<Report, Failure> {
    let (input, quote) = (place.join("in"), if options.quoted { "\"" } else { "" });
    std::fs::create_dir(&input)?;
    let mut file = BufWriter::new(File::create(input.join("orders.csv"))?);
    writeln!(file, "id,name,cents,price,day")?;
    for id in 0..options.records {
        let cents = id * 7919 % 100_000;
        writeln!(
            file,
            "{id},{quote}Green tea {}{quote},{cents},{}.5,2026-03-{:02}",
            id % 997,
            cents / 100,
            id % 28 + 1
        )?;
    }
    file.into_inner()?.sync_all()?;

    let meter = Meter::start()?;
    csv::Reader::from_path(input.join("orders.csv"))?.deserialize().try_for_each(|order| order.map(consume))?;
    let bare = meter.used()?;

    let (counts, counted) = channel();
    let builder = StreamingContext::builder("csv").directory(place.join("pond"));
    let context = builder.batch_interval(Duration::from_millis(100)).open(|graph| {
        let orders = graph.source("orders", FileSource::directory(&input).csv::<Order>());
        orders.map(consume).for_each_rdd(move |rdd, _| Ok(counts.send(rdd.count()?)?));
        Ok(())
    })?;
    let (meter, mut records) = (Meter::start()?, 0);
    let running = context.start()?;
    while records < options.records {
        records += counted.recv_timeout(Duration::from_secs(60))?;
    }
    let used = meter.used()?;
    running.stop()?;
    Ok(Report::new("csv", records, &used, &[], &[])
        .with("bare_cpu_seconds", bare.cpu.as_secs_f64())
        .with("of_bare_by_cpu", bare.cpu.div_duration_f64(used.cpu))
        .with("of_bare_by_time", bare.wall.div_duration_f64(used.wall)))
}
