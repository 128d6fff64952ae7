//! `postgres-changes`: how fast rows and changes get from Postgres into keyed state.
//!
//! The changes are written while the pipeline is stopped. Each time runs from the start of the pipeline until the last change
//! can be read from its state.

use std::path::Path;
use std::time::Instant;

use millpond::prelude::*;
use millpond_chaos::PostgresServer;

use crate::Failure;
use crate::report::Report;
use crate::usage::Meter;

/// Maximum time of one measurement.
const LIMIT: Duration = Duration::from_secs(600);
const SETTINGS: [&str; 4] = ["wal_level=logical", "shared_buffers=256MB", "max_wal_size=4GB", "synchronous_commit=off"];
const INSERT: &str =
    "INSERT INTO orders SELECT id, id % 1000, id * 7, 'new', lpad(id::text, 72, 'x') FROM generate_series";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Number of rows, and of changes of each kind. A multiple of 100.
    #[arg(long, default_value_t = 1_000_000)]
    records: i64,
    /// Connect over the server's Unix socket instead of TCP.
    #[arg(long)]
    unix_socket: bool,
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Order {
    id: i64,
    customer: i64,
    cents: i64,
    status: String,
    note: String,
}

pub(crate) fn run(options: &Options, directory: &Path) -> Result<Report, Failure> {
    let (rows, server) = (options.records, PostgresServer::start(&SETTINGS)?);
    let mut database = server.connection("postgres");
    if options.unix_socket {
        database = database.replace("127.0.0.1", &server.directory().display().to_string());
    }
    let sql = |sql: &str| server.query("postgres", sql);
    let in_transactions = |each: i64, statement: &str| {
        sql(&format!("DO $$ BEGIN FOR n IN 1..{rows} BY {each} LOOP {statement}; COMMIT; END LOOP; END $$"))
    };
    let measure = |last_id: i64, status: &str| -> Result<f64, Failure> {
        sql("CHECKPOINT")?;
        Ok(rows as f64 / time_to_state(&database, directory, last_id, status)?.as_secs_f64())
    };
    let meter = Meter::start()?;
    sql("CREATE TABLE orders (id bigint PRIMARY KEY, customer bigint, cents bigint, status text, note text)")?;
    sql(&format!("{INSERT}(1, {rows}) id; ANALYZE orders"))?;
    let copied = measure(rows, "new")?;
    in_transactions(100, "UPDATE orders SET status = 'paid' WHERE id BETWEEN n AND n + 99")?;
    let updates = measure(rows, "paid")?;
    in_transactions(100, &format!("{INSERT}({rows} + n, {rows} + n + 99) id"))?;
    let inserts = measure(2 * rows, "new")?;
    in_transactions(1, "UPDATE orders SET status = 'sent' WHERE id = n")?;
    let single = measure(rows, "sent")?;
    Ok(Report::new("postgres-changes", 4 * rows as u64, &meter.used()?, &[], &[])
        .with("copied_per_second", copied)
        .with("updates_per_second", updates)
        .with("inserts_per_second", inserts)
        .with("single_updates_per_second", single))
}

/// Starts the pipeline, and returns how long it takes until the order `last_id` has this status in its state.
fn time_to_state(database: &str, directory: &Path, last_id: i64, status: &str) -> Result<Duration, Failure> {
    let began = Instant::now();
    let context = StreamingContext::builder("bench").directory(directory.join("pond")).open(|graph| {
        let source = PostgresSource::table(database, "orders").slot("bench");
        let orders = graph.source("orders", source.changes::<Order>()).as_table(|row| row.id);
        orders.differences().count().sink("counts", FileSink::text(directory.join("counts")));
        Ok(())
    })?;
    let running = context.start()?;
    let orders = running.state::<i64, Order>("orders.table")?;
    while orders.get(&last_id)?.is_none_or(|order| order.status != status) {
        if began.elapsed() > LIMIT {
            return Err(format!("order {last_id} is not {status} after {LIMIT:?}").into());
        }
        running.await_termination_for(milliseconds(20))?;
    }
    let took = began.elapsed();
    running.stop_gracefully()?;
    Ok(took)
}
