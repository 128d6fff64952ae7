//! Updates of a primary key, whose large values the log omits, while other rows take the same keys.

use millpond::postgres::{Change, ChangeKind};
use millpond::prelude::*;

use crate::support::{Order, Shop, assert_says, until};

/// Each note repeats the version of its row.
const ROWS: &str = "INSERT INTO orders SELECT n, n, repeat(n::text, 5000) FROM generate_series(1, 2) n";
const TAKE_KEY: &str = "INSERT INTO orders VALUES (3, 7, repeat('7', 5000))";

fn moves(pairs: &[(i64, i64)], between: &str) -> String {
    pairs.iter().map(|(old, new)| format!("UPDATE orders SET id = {new} WHERE id = {old}; {between}")).collect()
}

/// Runs SQL while the pipeline is down. Returns the keys of the partial inserts, and checks the notes of all others.
fn partial_inserts(shop: &Shop, source: impl Fn() -> PostgresSource, sql: &str) -> Vec<i64> {
    shop.stop(shop.copied(source()));
    shop.sql(sql);
    shop.catch_up(source(), 0);
    let mut keys = Vec::new();
    for change in shop.batches::<Change<Order>>("changes").concat() {
        match change.kind {
            ChangeKind::PartialInsert(_) => keys.extend(change.key.get::<i64>("id").unwrap()),
            ChangeKind::Insert(Order { id, version, note: Some(note) }) => {
                assert_eq!(note[..1], version.to_string(), "the note of row {id} after {sql}");
            }
            _ => {}
        }
    }
    keys
}

#[test]
fn a_row_never_gets_the_value_of_the_next_row_with_its_key() {
    let (first, all) = (moves(&[(1, 3)], "COMMIT;"), [(1, 3), (3, 4), (2, 3)]);
    for sql in [
        moves(&all, "COMMIT;"),
        moves(&all, ""),
        format!("BEGIN; {} COMMIT", moves(&all, "SAVEPOINT s;")),
        format!("{first} DELETE FROM orders WHERE id = 3; {TAKE_KEY}"),
        format!("{first} TRUNCATE orders; COMMIT; {TAKE_KEY}"),
        format!("{first} ALTER TABLE orders REPLICA IDENTITY FULL; {}", moves(&all[1..], "")),
    ] {
        let shop = Shop::with(ROWS);
        assert_eq!(partial_inserts(&shop, || shop.source(), &sql), [3], "{sql}");
    }
}

#[test]
fn a_key_of_two_columns_is_followed_in_a_partition_that_loses_a_column() {
    let shop = Shop::with(&format!(
        "DROP TABLE orders; CREATE TABLE orders (id bigint, version bigint DEFAULT 0, note text, spare int, \
         area text DEFAULT 'north', PRIMARY KEY (id, area)) PARTITION BY LIST (area); \
         CREATE TABLE rest PARTITION OF orders DEFAULT; ALTER TABLE rest ALTER note SET STORAGE EXTERNAL; {ROWS}"
    ));
    let run = |inserts: usize| {
        let builder = StreamingContext::builder("shop").directory(shop.place.path().join("pond"));
        let context = builder.batch_interval(milliseconds(200)).open(|graph| {
            let changes = graph.source("orders", shop.source().changes::<Order>());
            changes.sink("changes", FileSink::json(shop.place.path().join("changes")));
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        let found = || shop.changes().into_iter().filter(|change| change.contains("insert")).collect::<Vec<_>>();
        until("the changes", || shop.changes().len() >= 4 && found().len() >= inserts);
        shop.stop(running);
        found()
    };
    run(0);
    shop.sql(&(moves(&[(1, 3)], "COMMIT; ALTER TABLE orders DROP spare;") + &moves(&[(3, 4), (2, 3)], "")));
    assert_eq!(run(3), ["partial insert 3", "insert 4", "insert 3"]);
}

#[test]
fn a_row_that_keeps_its_key_gets_its_value_after_later_updates() {
    let shop = Shop::with(ROWS);
    let touch = "BEGIN; SAVEPOINT s; UPDATE orders SET version = version; COMMIT;";
    let sql = format!("{} ALTER TABLE orders REPLICA IDENTITY FULL; {touch}", moves(&[(2, 3), (1, 2)], touch));
    assert_eq!(partial_inserts(&shop, || shop.source(), &sql), [0; 0]);
    assert_eq!(*shop.errors.0.lock().unwrap(), [""; 0]);
}

#[test]
fn a_value_that_cannot_be_checked_within_the_limit_is_reported() {
    let shop = Shop::with(ROWS);
    let later = "COMMIT; INSERT INTO orders SELECT generate_series(10, 79), 0, repeat('0', 1000000); UPDATE orders SET version = 0 WHERE id = 3";
    assert_eq!(partial_inserts(&shop, || shop.source(), &moves(&[(1, 3)], later)), [0; 0]);
    assert_says(&shop.await_error("may belong to another row"), "REPLICA IDENTITY FULL");
}
