//! Benchmarks of Millpond. Runs one workload and prints one JSON object on one line.
//!
//! `cargo run --release -p millpond-benches -- WORKLOAD [options]`. `benches/README.md` describes the workloads, and
//! `docs/benchmarks.md` has results.

mod bare;
mod batchwise;
mod calls;
mod checkpoint;
mod cli;
mod cluster;
mod csv_rows;
mod disk;
mod event_close;
mod event_count;
mod files;
mod kafka_latency;
mod kafka_throughput;
mod keyed_count;
mod kill;
mod large_batch;
mod moves;
mod pauses;
mod pipeline;
mod postgres;
mod postgres_changes;
mod reads;
mod recover;
mod report;
mod resident;
mod sales;
mod shapes;
mod tables;
mod tasks;
mod ten_fields;
mod timeouts;
mod wal;
mod window;

use std::process::ExitCode;

use clap::Parser;
use millpond_benches::{Failure, generated, usage};

// As the guide recommends for services.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // RUST_LOG shows what the pipelines log.
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    match cli::Arguments::parse().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("Error: {failure}");
            ExitCode::FAILURE
        }
    }
}
