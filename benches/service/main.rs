//! What a service pays outside of full load: requests, silence, a start and a backlog. `make bench ONLY=service` runs it.

mod backlog;
mod cluster;
mod requests;

use std::path::Path;
use std::time::Instant;

use clap::Parser;
use millpond::postgres::PostgresSink;
use millpond::prelude::*;
use millpond::rdd::Key;
use millpond::source::channel;
use millpond_benches::Failure;
use millpond_benches::generated::{Generated, batches};
use millpond_benches::usage::Meter;
use millpond_chaos::PostgresServer;
use serde::{Deserialize, Serialize};
use serde_json::json;

const LIMIT: Duration = Duration::from_secs(600);

/// Prints lines of JSON.
#[derive(Parser)]
enum Workload {
    /// Requests that add to a balance and return it, with the default interval.
    Requests {
        clients: Vec<u64>,
        /// A client sends a request that fails after this many good ones.
        #[arg(long, default_value_t = usize::MAX)]
        bad_every: usize,
        /// So many events wait in a topic meanwhile, and each takes half a millisecond.
        #[arg(long)]
        backlog: Option<usize>,
    },
    /// The same requests from one client to a cluster of so many tasks, and then its idle CPU time, with each of the intervals.
    Cluster { tasks: u32, batch_ms: Vec<u64> },
    /// A pipeline without input, after its first checkpoint.
    Idle {
        batch_ms: u64,
        seconds: u64,
        #[arg(long)]
        postgres: bool,
    },
    /// Starts with this many keys of three types.
    Start { keys: Vec<u64> },
    /// Reads events from Kafka with each of the intervals, and with a bare loop.
    Backlog { events: usize, batch_ms: Vec<u64> },
}

#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Card {
    bank: u16,
    number: u64,
}

fn main() -> Result<(), Failure> {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| "off".into());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();
    match Workload::parse() {
        Workload::Requests { clients, bad_every, backlog } => {
            let broker = backlog.map(backlog::broker_with).transpose()?;
            let brokers = broker.as_ref().map(|broker| broker.bootstrap_servers());
            clients.into_iter().try_for_each(|clients| requests::run(clients, bad_every, brokers))
        }
        Workload::Cluster { tasks, batch_ms } => cluster::run(tasks, &batch_ms),
        Workload::Idle { batch_ms, seconds, postgres } => idle(batch_ms, seconds, postgres),
        Workload::Start { keys } => keys.into_iter().try_for_each(|keys| {
            start(keys, |number| format!("key-{number}"))?;
            start(keys, |number| format!("key-{number}").into_bytes())?;
            start(keys, |number| Card { bank: 7, number })
        }),
        Workload::Backlog { events, batch_ms } => backlog::run(events, &batch_ms),
    }
}

fn place() -> std::io::Result<tempfile::TempDir> {
    tempfile::Builder::new().prefix("millpond-bench-").tempdir_in(".")
}

fn builder(place: &Path, batch_ms: u64) -> millpond::Builder {
    StreamingContext::builder("service")
        .directory(place.join("pond"))
        .batch_interval(milliseconds(batch_ms))
        .graceful_stop_timeout(LIMIT)
}

fn idle(batch_ms: u64, time: u64, has_postgres: bool) -> Result<(), Failure> {
    let (place, (pusher, source)) = (place()?, channel::<(i64, i64)>());
    let server = has_postgres.then(|| PostgresServer::start(&[])).transpose()?;
    if let Some(server) = &server {
        server.query("postgres", "create table sums (account bigint, cents bigint)")?;
    }
    let context = builder(place.path(), batch_ms).open(|graph| {
        let sums = graph.source("in", source).fold_state("sums", 0, |sum, cents| sum + cents);
        match &server {
            Some(server) => sums.sink("out", PostgresSink::to(server.connection("postgres"), "sums")),
            None => sums.sink("out", FileSink::json(place.path().join("out"))),
        }
        Ok(())
    })?;
    let running = context.start()?;
    pusher.push_blocking((1, 1))?;
    std::thread::sleep(seconds(12));
    let meter = Meter::start()?;
    std::thread::sleep(seconds(time));
    let used = meter.used()?;
    println!(
        "{}",
        json!({ "batch_ms": batch_ms, "cpu_ms": used.cpu.as_millis(), "bytes_written": used.bytes_written })
    );
    Ok(running.stop_gracefully()?)
}

fn start<K: Key + Clone>(keys: u64, key: fn(u64) -> K) -> Result<(), Failure> {
    let (place, mut starts_ms) = (place()?, Vec::new());
    for records in [keys, 0, 0, 0] {
        let began = Instant::now();
        let context = builder(place.path(), 100).open(|graph| {
            let ones = graph.source("in", Generated::new(batches(records, 500_000), 2, |number| number));
            ones.map(move |number| (key(number), 1_u64)).fold_state("counts", 0, |sum, one| sum + one).discard();
            Ok(())
        })?;
        let running = context.start()?;
        starts_ms.extend((records == 0).then(|| began.elapsed().as_millis()));
        await_records(&running, records)?;
    }
    println!("{}", json!({ "keys": keys, "type": std::any::type_name::<K>(), "starts_ms": starts_ms }));
    Ok(())
}

/// Stops a context once it has planned this many records.
fn await_records(running: &Running, records: u64) -> Result<(), Failure> {
    let began = Instant::now();
    while running.progress().records < records {
        if running.await_termination_for(milliseconds(20))? || began.elapsed() > LIMIT {
            return Err(format!("{records} records were not read within {LIMIT:?}").into());
        }
    }
    Ok(running.stop_gracefully()?)
}
