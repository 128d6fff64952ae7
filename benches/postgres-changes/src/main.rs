//! Measures how fast rows and changes get from Postgres into keyed state: `make bench-postgres-changes DATABASE=...`.
//!
//! The changes are written while the pipeline is stopped. Each time runs from the start of the pipeline until the last change
//! can be read from its state.

use std::process::Command;
use std::time::Instant;

use millpond::BoxError;
use millpond::prelude::*;

const ROWS: i64 = 1_000_000;

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Order {
    id: i64,
    customer: i64,
    cents: i64,
    status: String,
    note: String,
}

fn main() -> Result<(), BoxError> {
    let database = std::env::args().nth(1).ok_or("usage: postgres-changes CONNECTION")?;
    let place = tempfile::tempdir()?;
    let psql = |sql: &str| -> Result<(), BoxError> {
        let status =
            Command::new("psql").args(["-Xqt", &database, "-c", "SET synchronous_commit = off", "-c", sql]).status()?;
        if status.success() { Ok(()) } else { Err(format!("psql has failed: {sql}").into()) }
    };
    let measure = |what: &str, last_id: i64, status: &str| -> Result<(), BoxError> {
        psql("CHECKPOINT")?;
        let began = Instant::now();
        let context = StreamingContext::builder("bench").directory(place.path().join("pond")).open(|graph| {
            let source = PostgresSource::table(&database, "millpond_bench").slot("millpond_bench");
            let orders = graph.source("orders", source.changes::<Order>()).as_table(|row| row.id);
            orders.differences().count().sink("counts", FileSink::text(place.path().join("counts")));
            Ok(())
        })?;
        let running = context.start()?;
        let orders = running.state::<i64, Order>("orders.table")?;
        while orders.get(&last_id)?.is_none_or(|order| order.status != status) {
            running.await_termination_for(milliseconds(20))?;
        }
        println!("{what}: {:.0} per second", ROWS as f64 / began.elapsed().as_secs_f64());
        Ok(running.stop_gracefully()?)
    };
    let in_transactions = |rows: i64, sql: &str| {
        psql(&format!("DO $$ BEGIN FOR n IN 1..{ROWS} BY {rows} LOOP {sql}; COMMIT; END LOOP; END $$"))
    };
    let insert =
        "INSERT INTO millpond_bench SELECT id, id % 1000, id * 7, 'new', lpad(id::text, 72, 'x') FROM generate_series";

    psql("CREATE TABLE millpond_bench (id bigint PRIMARY KEY, customer bigint, cents bigint, status text, note text)")?;
    psql(&format!("{insert}(1, {ROWS}) id; ANALYZE millpond_bench"))?;
    measure("copied rows", ROWS, "new")?;
    in_transactions(100, "UPDATE millpond_bench SET status = 'paid' WHERE id BETWEEN n AND n + 99")?;
    measure("updates, 100 per transaction", ROWS, "paid")?;
    in_transactions(100, &format!("{insert}({ROWS} + n, {ROWS} + n + 99) id"))?;
    measure("inserts, 100 per transaction", 2 * ROWS, "new")?;
    in_transactions(1, "UPDATE millpond_bench SET status = 'sent' WHERE id = n")?;
    measure("updates, 1 per transaction", ROWS, "sent")?;
    psql(
        "DROP TABLE millpond_bench; DROP PUBLICATION millpond_bench; SELECT pg_drop_replication_slot('millpond_bench')",
    )
}
