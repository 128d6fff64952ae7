//! Joins a stream of sales with a Postgres table of prices, and appends the result to a Delta table.
//!
//! Run it with `make example-postgres-to-delta`. It starts a PostgreSQL server of its own, sells tea, raises its price and sells
//! more. An argument names a new directory for the output.

use std::path::PathBuf;

use millpond::BoxError;
use millpond::prelude::*;
use millpond::source::channel;
use millpond_chaos::{LIMIT, PostgresServer, wait_until};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Product {
    id: i64,
    name: String,
    cents: i64,
}

/// The sale of an unknown product has only its pieces.
#[derive(Clone, Serialize, Deserialize)]
struct Revenue {
    product: Option<String>,
    pieces: i64,
    cents: Option<i64>,
}

fn main() -> Result<(), BoxError> {
    let directory = match std::env::args_os().nth(1) {
        Some(directory) => PathBuf::from(directory),
        None => tempfile::tempdir()?.keep(),
    };
    let delta = directory.join("revenue");
    let server = PostgresServer::start(&["wal_level=logical"])?;
    let sql = |sql: &str| server.query("postgres", sql).map(|_| println!("{sql}"));
    sql("CREATE TABLE products (id bigint PRIMARY KEY, name text NOT NULL, cents bigint NOT NULL)")?;
    sql("INSERT INTO products VALUES (1, 'tea', 300)")?;

    // A sale is the id of a product and a number of pieces.
    let (till, sales) = channel::<(i64, i64)>();
    let context = StreamingContext::builder("revenue").directory(directory.join("pond")).open(|graph| {
        let products = PostgresSource::table(server.connection("postgres"), "products").changes::<Product>();
        let products = graph.source("products", products).as_table(|row| row.id);
        graph
            .source("sales", sales)
            .left_join_table(&products)
            .map(|(_id, (pieces, product))| Revenue {
                cents: product.as_ref().map(|product| pieces * product.cents),
                product: product.map(|product| product.name),
                pieces,
            })
            .sink("revenue", DeltaSink::to(delta.as_path()));
        Ok(())
    })?;
    let running = context.start()?;

    let products = running.state::<i64, Product>("products.table")?;
    let sell = |pieces: i64, cents: i64| -> Result<(), BoxError> {
        // A join does not wait for its row, so the till does.
        wait_until(LIMIT, "the price", || Ok(products.get(&1)?.filter(|tea| tea.cents == cents)))?;
        till.push_blocking((1, pieces))?;
        println!("sold {pieces} pieces");
        Ok(running.await_committed(BatchTime::from_ms(running.clock().now_ms() + 1), LIMIT)?)
    };
    sell(2, 300)?;
    sql("UPDATE products SET cents = 350 WHERE id = 1")?;
    sell(3, 350)?;

    running.stop_gracefully()?;
    println!("Read the result: duckdb -c \"FROM delta_scan('{}')\"", delta.display());
    Ok(())
}
