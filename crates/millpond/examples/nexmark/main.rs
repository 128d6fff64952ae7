//! The queries 0 to 13 of Nexmark, a benchmark about an auction site. `benches/README.md` describes them.

mod auctions;
mod events;
mod queries;
mod run;

use std::path::PathBuf;
use std::time::Instant;

use clap::Parser;
use run::Input;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Parser)]
#[command(about = "Runs a query of the Nexmark benchmark over generated events")]
struct Options {
    /// Number of the query. Default: none, and the events themselves are the results
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=13))]
    query: Option<u8>,
    /// Number of events, one per ms of event time
    #[arg(long, default_value_t = 1_000_000)]
    events: u64,
    /// Events arrive up to this many ms later than newer ones
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u64).range(0..=951))]
    disorder_ms: u64,
    /// Number of events per batch
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    batch: u64,
    /// File for all results, as sorted lines of JSON. Default: prints the first ones
    #[arg(long)]
    output: Option<PathBuf>,
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let options = Options::parse();
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "warn".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();

    let since = Instant::now();
    let input = Input { events: options.events, disorder: options.disorder_ms + 1, batch: options.batch };
    let results = run::run(options.query, input)?;
    let seconds = since.elapsed().as_secs_f64();

    match options.output {
        Some(path) => std::fs::write(path, results.iter().flat_map(|line| [line, "\n"]).collect::<String>())?,
        None => results.iter().take(10).for_each(|line| println!("{line}")),
    }
    let rate = options.events as f64 / seconds;
    println!("{} results in {seconds:.1} s, {rate:.0} events per second", results.len());
    Ok(())
}
