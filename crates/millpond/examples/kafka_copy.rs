//! Copies a Kafka topic to another one, exactly once, and numbers the records of each key.
//!
//! Key, value and headers are unchanged. A header `n` is added with the number of records of this key so far, including
//! this one. Records without a key are counted together with those that have an empty key. Kill the program with `kill
//! -9` and restart it with the same arguments: no number is missing or duplicated.

use std::path::PathBuf;

use clap::Parser;
use millpond::kafka::OwnedRecord;
use millpond::prelude::*;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Copies a Kafka topic to another, exactly once, and numbers the records of each key")]
struct Options {
    /// Addresses of one or more brokers: HOST:PORT, separated by commas
    #[arg(long)]
    brokers: String,
    /// Topic to copy
    #[arg(long)]
    input: String,
    /// Topic to write the copies to
    #[arg(long)]
    output: String,
    /// Directory for log and checkpoints; created if it is missing
    #[arg(long)]
    directory: PathBuf,
    #[arg(long, default_value_t = 500)]
    batch_ms: u64,
    /// Number of batches between checkpoints [default: as many as fit into 10 s]
    #[arg(long, value_name = "BATCHES", value_parser = clap::value_parser!(u32).range(1..))]
    checkpoint_every: Option<u32>,
    /// Identifies this application and its transactions in the cluster [default: kafka-copy-OUTPUT]
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// How long to wait for an unavailable broker
    #[arg(long, default_value_t = 300)]
    wait_for_broker_seconds: u64,
}

fn main() -> millpond::Result<()> {
    let options = Options::parse();
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    millpond::failpoints::arm_from_env()?; // For tests that kill this program at named points.

    let id = options.transactional_id.unwrap_or_else(|| format!("kafka-copy-{}", options.output));
    let wait = seconds(options.wait_for_broker_seconds);
    let source = KafkaSource::subscribe(&options.brokers, [&options.input]).raw().broker_timeout(wait);
    let sink = KafkaSink::to(&options.brokers, &options.output).broker_timeout(wait);

    let mut builder =
        StreamingContext::builder(&id).directory(options.directory).batch_interval(milliseconds(options.batch_ms));
    if let Some(batches) = options.checkpoint_every {
        builder = builder.checkpoint_interval(milliseconds(options.batch_ms) * batches);
    }
    let context = builder.open(|graph| {
        graph
            .source("records", source)
            .key_by(|record| record.key.clone().unwrap_or_default())
            .map_with_state("numbers", number)
            .sink_records("copies", sink, |(record, n), _, out| {
                let mut copy = out.record();
                if let Some(key) = &record.key {
                    copy = copy.key(key);
                }
                if let Some(value) = &record.value {
                    copy = copy.value(value);
                }
                for (name, value) in &record.headers {
                    copy = match value {
                        Some(value) => copy.header(name, value),
                        None => copy.null_header(name),
                    };
                }
                copy.header("n", n.to_string()).end();
                Ok::<_, millpond::Error>(())
            });
        Ok(())
    })?;
    context.run_until_signal_with(|_| eprintln!("ready"))
}

/// Adds the header with the record's number among those with the same key.
fn number(
    _at: BatchTime,
    _key: &Vec<u8>,
    record: Option<OwnedRecord>,
    count: &mut State<u64>,
) -> Option<(OwnedRecord, u64)> {
    let n = count.get().unwrap_or(&0) + 1;
    count.update(n);
    record.map(|record| (record, n))
}
