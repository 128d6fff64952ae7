//! Counts visits by page: reads the topic `visits` and writes `counts`, exactly once.

use std::convert::Infallible;
use std::path::PathBuf;

use clap::Parser;
use millpond::prelude::*;
use millpond::sink::Records;

/// Counts visits by page.
#[derive(Parser)]
struct Arguments {
    /// Address of the broker, as HOST:PORT.
    #[arg(long)]
    brokers: String,
    /// Directory for the service's log and state.
    #[arg(long)]
    directory: PathBuf,
}

fn main() {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    if let Err(error) = run(&Arguments::parse()) {
        eprintln!("Error: {error}");
        std::process::exit(1);
    }
}

fn run(arguments: &Arguments) -> millpond::Result<()> {
    // Lets tests kill this process at a failpoint. Does nothing unless the environment variable is set.
    millpond::failpoints::arm_from_env()?;
    StreamingContext::builder("visits")
        .directory(&arguments.directory)
        .batch_interval(milliseconds(50))
        .checkpoint_interval(milliseconds(200))
        .open(|graph| {
            graph
                .source("visits", KafkaSource::subscribe(&arguments.brokers, ["visits"]).utf8())
                .map(|page: String| (page, 1_u64))
                .update_active_by_key("counts", |ones, total: Option<u64>| Some(total.unwrap_or(0) + ones.sum()))
                .sink_records("out", KafkaSink::to(&arguments.brokers, "counts"), encode);
            Ok(())
        })?
        // The test suite waits for this line.
        .run_until_signal_with(|_| eprintln!("ready"))
}

fn encode((page, count): &(String, u64), at: BatchTime, out: &mut Records) -> Result<(), Infallible> {
    out.record().key(page).value(count.to_string()).header("batch", at.as_ms().to_string()).end();
    Ok(())
}
