//! A running word count from a TCP server to files, exactly once. Try it with `nc -lk 9999`.
//!
//! Each batch with input creates a directory `OUTPUT/batch-<ms>/`, which appears atomically and contains a line
//! `word<TAB>count so far` for each word of the batch. Lines count as received once they are in the log, within 200 ms.
//! A crash before that loses them, because the server cannot send them again.

use std::path::PathBuf;

use clap::Parser;
use millpond::prelude::*;
use millpond::source::SocketSource;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Counts the words that a TCP server sends, into files, exactly once")]
struct Options {
    /// Server that sends the lines; the program reconnects until it is available
    #[arg(long, value_name = "HOST:PORT")]
    listen_to: String,
    /// Directory to write the counts to
    #[arg(long)]
    output: PathBuf,
    /// Directory for log and checkpoints; created if it is missing
    #[arg(long)]
    directory: PathBuf,
}

fn main() -> millpond::Result<()> {
    let options = Options::parse();
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    millpond::failpoints::arm_from_env()?; // For tests that kill this program at named points.

    let context = StreamingContext::builder("socket-word-count")
        .directory(options.directory)
        .batch_interval(milliseconds(500))
        .open(|graph| {
            graph
                .source("lines", SocketSource::connect(options.listen_to))
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_u64))
                .fold_state("counts", 0, |total, one| total + one)
                .sink("counts-out", FileSink::text(options.output));
            Ok(())
        })?;
    context.run_until_signal_with(|_| eprintln!("ready"))
}
