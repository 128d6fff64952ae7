//! A running word count from files to a table of a Postgres database, exactly once.
//!
//! Create the table with `CREATE TABLE counts (word text PRIMARY KEY, total bigint)`, start the program, and put files into
//! the input directory. Each word has one row with its count so far. Kill the program with `kill -9` and restart it: the counts
//! stay right.

use std::path::PathBuf;

use clap::Parser;
use millpond::prelude::*;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Counts the words of files in a Postgres table, exactly once")]
struct Options {
    /// The database, such as postgres://localhost/shop
    #[arg(long)]
    database: String,
    /// Directory with text files
    #[arg(long)]
    input: PathBuf,
    /// Directory for log and checkpoints; created if it is missing
    #[arg(long)]
    directory: PathBuf,
}

fn main() -> millpond::Result<()> {
    let Options { database, input, directory } = Options::parse();
    StreamingContext::builder("postgres-word-count")
        .directory(directory)
        .open(|graph| {
            graph
                .source("lines", FileSource::directory(input))
                .flat_map_into(|line, words| words.extend(line.split_whitespace().map(String::from)))
                .map(|word| (word, 1_u64))
                .fold_state("totals", 0, |total, one| total + one)
                .sink("counts", PostgresSink::to(database, "counts").upsert(["word"]));
            Ok(())
        })?
        .run_until_signal_with(|_| eprintln!("ready"))
}
