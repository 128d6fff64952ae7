//! Keeps the turnover of each shop in a Postgres table, from orders in a Kinesis stream.
//!
//! An order is a JSON object: `{"shop": "north", "cents": 1250}`. Create the table with `CREATE TABLE turnover (shop text PRIMARY
//! KEY, cents bigint)`.

use clap::Parser;
use millpond::prelude::*;
use millpond::receivers::KinesisSource;
use serde::Deserialize;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Sums orders by shop, from Kinesis to Postgres, exactly once")]
struct Options {
    /// Name of the stream
    #[arg(long)]
    stream: String,
    /// The database, such as postgres://localhost/shop
    #[arg(long)]
    database: String,
    /// Directory for log and checkpoints; created if it is missing
    #[arg(long)]
    directory: std::path::PathBuf,
}

#[derive(Deserialize)]
struct Order {
    shop: String,
    cents: i64,
}

fn main() -> millpond::Result<()> {
    let Options { stream, database, directory } = Options::parse();
    StreamingContext::builder("kinesis-to-postgres")
        .directory(directory)
        .open(|graph| {
            graph
                .source("orders", KinesisSource::stream(stream).json::<Order>().skip_malformed())
                .map(|order| (order.shop, order.cents))
                .fold_state("turnover", 0, |total, cents| total + cents)
                .sink("turnover-out", PostgresSink::to(database, "turnover").upsert(["shop"]));
            Ok(())
        })?
        .run_until_signal_with(|_| eprintln!("ready"))
}
