//! The doubts of the source.

use millpond::prelude::*;
use millpond::{RaisedDoubt, Result};
use millpond_postgres::PostgresSource;

use crate::harness::{Way, three_ways};
use crate::support::{Shop, open_with, until};

const ROW: &str = "INSERT INTO orders VALUES (1, 0, repeat('x', 5000))";

/// Runs the pipeline until it has this many changes. Returns its doubts, and the id and version of each row.
fn run(shop: &Shop, way: Way, changes: usize) -> Result<(Vec<RaisedDoubt>, String)> {
    run_source(shop, shop.source(), way, changes)
}

fn run_source(shop: &Shop, source: PostgresSource, way: Way, changes: usize) -> Result<(Vec<RaisedDoubt>, String)> {
    let running = open_with(way, shop.place.path(), source, shop.errors.clone()).start()?;
    until("the changes", || running.await_termination_for(Duration::ZERO).is_err() || shop.changes().len() >= changes);
    running.stop_gracefully()?;
    until("a free slot", || shop.of_slot("active") == "f");
    // The shared server has few slots.
    shop.of_slot("pg_drop_replication_slot(slot_name)");
    let rows = Vec::from_iter(shop.folded().values().map(|row| format!("{}={}", row.id, row.version)));
    Ok((running.doubts(), rows.join(" ")))
}

/// Copies one row without the edition, which gives three changes. Then runs SQL while the pipeline is down.
fn after(sql: &str) -> Shop {
    let shop = Shop::with(ROW);
    shop.stop(shop.copied(shop.source()));
    shop.sql(sql);
    shop
}

#[test]
fn doubt_lost_changes() {
    let sql = "SELECT pg_drop_replication_slot(current_database()); UPDATE orders SET version = 7";
    assert_eq!(three_ways(Doubt::LOST_CHANGES, "orders", 1, |way| run(&after(sql), way, 6)).0, "1=7");
}

#[test]
fn doubt_rewritten_rows() {
    let sql = "ALTER TABLE orders ALTER version TYPE bigint USING 7";
    let rows = |way| run(&after(sql), way, if way == Way::With { 6 } else { 4 });
    assert_eq!(three_ways(Doubt::REWRITTEN_ROWS, "orders", 1, rows), ("1=0".into(), Some("1=7".into())));
}

#[test]
fn doubt_child_tables() {
    let sql = format!("{ROW}; CREATE TABLE child () INHERITS (orders); INSERT INTO child VALUES (2)");
    assert_eq!(three_ways(Doubt::CHILD_TABLES, "orders", 1, |way| run(&Shop::with(&sql), way, 3)).0, "1=0");
}

#[test]
fn doubt_moved_row_value() {
    let sql = "UPDATE orders SET id = 2";
    assert_eq!(three_ways(Doubt::MOVED_ROW_VALUE, "orders", 1, |way| run(&after(sql), way, 5)).0, "2=0");
}

#[test]
fn doubt_bits_as_digits() {
    let sql = format!("{ROW}; ALTER TABLE orders DROP version, ADD version bit(4) DEFAULT '0101'");
    assert_eq!(three_ways(Doubt::BITS_AS_DIGITS, "orders:version", 1, |way| run(&Shop::with(&sql), way, 3)).0, "1=101");
}

#[test]
fn doubt_divided_transaction() {
    let sql = "ALTER TABLE orders ADD padding text; INSERT INTO orders SELECT generate_series(2, 6), 0, '', repeat('x', 1000000)";
    let all = "1=0 2=0 3=0 4=0 5=0 6=0";
    let rows = |way| {
        let shop = after(sql);
        run_source(&shop, shop.source().transaction_limit_bytes(1000), way, 9).inspect_err(|_| {
            assert_eq!(shop.folded().len(), 1);
            until("a free slot", || shop.of_slot("active") == "f");
            assert_eq!(run(&shop, way, 9).unwrap(), (Vec::new(), all.into()));
        })
    };
    assert_eq!(three_ways(Doubt::DIVIDED_TRANSACTION, "orders", 1, rows).0, all);
}
