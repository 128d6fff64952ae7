//! A running word count from one Kafka topic to another, exactly once.
//!
//! After each batch, writes one record for each word in it: the key is the word, the value its count so far, and the
//! header `batch` the batch time in ms. Kill the program with `kill -9` and restart it with the same arguments:
//! `read_committed` readers see each count exactly once.

use std::path::PathBuf;

use clap::Parser;
use millpond::prelude::*;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Counts words, from Kafka to Kafka, exactly once")]
struct Options {
    /// Addresses of one or more brokers: HOST:PORT, separated by commas
    #[arg(long)]
    brokers: String,
    /// Topic with lines of text
    #[arg(long)]
    input: String,
    /// Topic to write the counts to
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
    /// Identifies this application and its transactions in the cluster [default: kafka-word-count-OUTPUT]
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

    let id = options.transactional_id.unwrap_or_else(|| format!("kafka-word-count-{}", options.output));
    let wait = seconds(options.wait_for_broker_seconds);
    let source = KafkaSource::subscribe(&options.brokers, [&options.input]).utf8().broker_timeout(wait);
    let sink = KafkaSink::to(&options.brokers, &options.output).broker_timeout(wait);

    let mut builder =
        StreamingContext::builder(&id).directory(options.directory).batch_interval(milliseconds(options.batch_ms));
    if let Some(batches) = options.checkpoint_every {
        builder = builder.checkpoint_interval(milliseconds(options.batch_ms) * batches);
    }
    let context = builder.open(|graph| {
        graph
            .source("lines", source)
            .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
            .map(|word| (word, 1_u64))
            .fold_state("counts", 0, |total, one| total + one)
            .sink_records("counts-out", sink, |(word, count), batch, out| {
                let count = count.to_string();
                out.record().key(word).value(count).header("batch", batch.as_ms().to_string()).end();
                Ok::<_, millpond::Error>(())
            });
        Ok(())
    })?;
    context.run_until_signal_with(|_| eprintln!("ready"))
}
