//! Compares `map_async` with a bare loop of futures, and `map_recorded` with the same function in a `map`.

use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::mpsc::channel;
use std::time::SystemTime;

use futures_util::StreamExt;
use millpond::calls::Calls;
use millpond::prelude::*;
use serde::{Deserialize, Serialize};

use crate::Failure;
use crate::report::Report;
use crate::usage::{Meter, Used};

const IN_FLIGHT: usize = 256;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of payments for `map_async`. `map_recorded` gets twenty times as many.
    #[arg(long, default_value_t = 400_000)]
    records: u64,
}

#[derive(Serialize, Deserialize)]
struct Payment {
    id: u64,
    card: String,
    cents: u64,
}

async fn call(id: u64) -> Result<u64, Failure> {
    tokio::time::sleep(milliseconds(10)).await;
    Ok(id)
}

fn now_us() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_micros() as u64)
}

pub(crate) fn run(&Options { records }: &Options, place: &Path) -> Result<Report, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let meter = Meter::start()?;
    runtime.block_on(futures_util::stream::iter(0..records).map(call).buffered(IN_FLIGHT).count());
    let (bare, calls) = (meter.used()?, Calls::on(runtime.handle().clone()).in_flight(IN_FLIGHT));
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    let called = copy(place, records, &|payments| {
        payments
            .map_async("calls", calls.clone(), |payment| payment.id, call)
            .try_map(|(payment, answer)| answer.map(|answer| (payment, answer)))
    })?;
    let plain = copy(place, 20 * records, &|payments| payments.map(|payment| (payment, now_us())))?;
    let recorded =
        copy(place, 20 * records, &|payments| payments.map_recorded("now", |payment| payment.id, |_| now_us()))?;
    Ok(Report::new("calls", records, &called, &[], &[])
        .with("async_of_bare", bare.wall.div_duration_f64(called.wall))
        .with("recorded_of_map_by_time", plain.wall.div_duration_f64(recorded.wall))
        .with("recorded_of_map_by_cpu", plain.cpu.div_duration_f64(recorded.cpu)))
}

type Operator<'o> = &'o dyn Fn(DStream<'_, Payment>) -> DStream<'_, (Payment, u64)>;

/// Copies a backlog of JSON lines from files to files, through an operator.
fn copy(place: &Path, records: u64, operator: Operator<'_>) -> Result<Used, Failure> {
    let place = tempfile::tempdir_in(place)?;
    let [input, pond, output] = ["in", "pond", "out"].map(|name| place.path().join(name));
    std::fs::create_dir(&input)?;
    let mut file = BufWriter::new(std::fs::File::create(input.join("payments.json"))?);
    (0..records)
        .try_for_each(|id| writeln!(file, r#"{{"id":{id},"card":"card {}","cents":{}}}"#, id % 997, id % 10_000))?;
    file.into_inner()?.sync_all()?;
    let (counts, counted) = channel();
    let context =
        StreamingContext::builder("calls").directory(pond).batch_interval(milliseconds(250)).open(|graph| {
            let payments = graph.source("payments", FileSource::directory(&input).json());
            operator(payments)
                .try_map_chunks(move |chunk| counts.send(chunk.len() as u64).map(|()| chunk))
                .sink("out", FileSink::json(output));
            Ok(())
        })?;
    let (meter, running, mut seen) = (Meter::start()?, context.start()?, 0);
    while seen < records {
        seen += counted.recv_timeout(seconds(60))?;
    }
    running.stop_gracefully()?;
    meter.used()
}
