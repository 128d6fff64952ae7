//! Counts the words of a sliding minute, from Flume agents to HDFS.
//!
//! Agents deliver their events to the address, and each line of the output is a word, its count in the last minute, and the
//! end of that minute.

use clap::Parser;
use millpond::prelude::*;
use millpond::receivers::FlumeSource;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Counts the words of the last minute, from Flume to HDFS, exactly once from the log on")]
struct Options {
    /// Where Flume's Avro sinks connect to
    #[arg(long, default_value = "0.0.0.0:4141")]
    listen: String,
    /// Directory for the output, such as hdfs://namenode:8020/counts
    #[arg(long)]
    output: String,
    /// Directory for log and checkpoints; created if it is missing
    #[arg(long)]
    directory: std::path::PathBuf,
}

fn main() -> millpond::Result<()> {
    let Options { listen, output, directory } = Options::parse();
    StreamingContext::builder("flume-to-hdfs")
        .directory(directory)
        .open(|graph| {
            graph
                .source("events", FlumeSource::listen(listen).utf8())
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_i64))
                .reduce_by_key_and_window_incremental_filtered(
                    "counts",
                    |a, b| a + b,
                    |a, b| a - b,
                    |_, count| *count > 0,
                    minutes(1),
                    seconds(10),
                )
                .sink("counts-out", ObjectSink::text(output));
            Ok(())
        })?
        .run_until_signal_with(|_| eprintln!("ready"))
}
