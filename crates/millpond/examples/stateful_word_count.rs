//! A running word count from text files in a directory to files, exactly once. Add files while it runs, kill it and
//! start it again.

use std::path::PathBuf;

use clap::Parser;
use millpond::prelude::*;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Counts the words of the text files in a directory, into files, exactly once")]
struct Options {
    /// Directory with the text files; add new files by renaming them into it
    #[arg(long)]
    input: PathBuf,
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
    StreamingContext::builder("stateful-word-count")
        .directory(options.directory)
        .batch_interval(milliseconds(500))
        .open(|graph| {
            graph
                .source("lines", FileSource::directory(options.input))
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_u64))
                .fold_state("counts", 0, |total, one| total + one)
                .sink("counts-out", FileSink::text(options.output));
            Ok(())
        })?
        .run_until_signal_with(|_| eprintln!("ready"))
}
