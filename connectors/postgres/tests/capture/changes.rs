//! Each kind of change, as a record and in `as_table`.

use millpond::postgres::Change;

use crate::support::{Order, Shop, assert_says, until};

const LARGE: &str = "INSERT INTO orders VALUES (1, 0, repeat('x', 5000))";

#[test]
fn rows_come_first_and_then_committed_changes_with_deletes_that_carry_only_the_key() {
    let shop = Shop::with("INSERT INTO orders VALUES (1, 0, 'a'), (2, 0, 'b')");
    let running = shop.copied(shop.source());
    shop.sql("BEGIN; INSERT INTO orders VALUES (9); ROLLBACK");
    shop.sql(
        "INSERT INTO orders VALUES (3); UPDATE orders SET note = NULL WHERE id = 1; DELETE FROM orders WHERE id = 2",
    );
    shop.await_change(&running, "delete 2");
    assert_eq!(shop.changes(), ["started", "copied 1", "copied 2", "finished", "insert 3", "update 1", "delete 2"]);
    let orders = running.state::<i64, Order>("orders.table").unwrap();
    assert_eq!([1, 2].map(|id| orders.get(&id).unwrap()), [Some(Order { id: 1, version: 0, note: None }), None]);

    shop.sql("CREATE TABLE other AS SELECT generate_series(1, 1000)");
    let end = shop.sql("SELECT pg_current_wal_lsn()");
    // The slot follows at once when the log has grown by a whole file.
    shop.sql("SELECT pg_switch_wal(); INSERT INTO other VALUES (0); SELECT pg_switch_wal()");
    until("the slot of an idle table to follow the log", || {
        shop.of_slot(&format!("confirmed_flush_lsn >= '{end}'")) == "t"
    });
}

#[test]
fn an_omitted_toast_value_is_never_read_as_null() {
    let shop = Shop::with(LARGE);
    let running = shop.copied(shop.source());
    shop.sql("UPDATE orders SET version = 1");
    shop.await_change(&running, "partial update 1");
    // The previous value is in the same batch.
    shop.sql("INSERT INTO orders VALUES (2, 0, repeat('y', 5000)); UPDATE orders SET version = 1 WHERE id = 2");
    shop.await_change(&running, "partial update 2");
    shop.sql("ALTER TABLE orders REPLICA IDENTITY FULL; UPDATE orders SET version = 2");
    shop.await_change(&running, "update 2");
    assert!(shop.differences().into_iter().all(|(_, row)| row.after.unwrap().note.unwrap().len() == 5000));
}

#[test]
fn a_changed_primary_key_moves_the_row_with_its_toast_value() {
    let shop = Shop::with(LARGE);
    let running = shop.copied(shop.source());
    shop.sql("UPDATE orders SET id = 2");
    shop.await_change(&running, "insert 2");
    shop.sql("UPDATE orders SET id = 3; UPDATE orders SET version = 1; UPDATE orders SET id = 4");
    shop.await_change(&running, "insert 4");
    let expected = ["delete 1", "insert 2", "delete 2", "partial insert 3", "partial update 3", "delete 3", "insert 4"];
    assert_eq!(shop.changes()[3..], expected);
}

#[test]
fn truncate_removes_the_rows_before_it_and_keeps_those_after_it() {
    let shop = Shop::with("INSERT INTO orders SELECT generate_series(1, 20)");
    // After a restart, the rows are not in memory.
    shop.stop(shop.copied(shop.source()));
    shop.sql("INSERT INTO orders VALUES (30); TRUNCATE orders; INSERT INTO orders VALUES (1), (40)");
    let running = shop.start(shop.source());
    shop.await_change(&running, "truncate");
    shop.stop(running);
    assert_eq!(shop.state().into_keys().collect::<Vec<_>>(), [1, 40]);
    assert_eq!(shop.differences().len(), 20 + 19 + 1);
}

#[test]
fn a_schema_change_is_reported_once_and_a_row_that_no_longer_fits_stops_the_pipeline() {
    let shop = Shop::with("");
    let source = || shop.source().follow_rewrites(false);
    let running = shop.copied(source());
    shop.sql("ALTER TABLE orders ADD code varchar(5), DROP note; INSERT INTO orders VALUES (1)");
    let text =
        "the schema of table orders has changed: it has lost column note text, gained column code character varying(5)";
    shop.await_error(text);
    shop.stop(running);
    shop.sql("INSERT INTO orders VALUES (2)");
    let running = shop.start(source());
    shop.await_change(&running, "insert 2");
    assert_eq!(shop.changes()[2..], [text, "insert 1", "insert 2"]);
    shop.stop(running);
    shop.sql("ALTER TABLE orders ALTER version TYPE text; INSERT INTO orders VALUES (3, 'three')");
    assert_says(&shop.refusal(source()), "column version: it does not fit i64");
}

#[test]
fn a_transaction_of_many_blocks_is_in_one_batch() {
    let shop = Shop::with("ALTER TABLE orders ADD padding text");
    let running = shop.copied(shop.source());
    shop.sql("INSERT INTO orders SELECT generate_series(1, 5), 0, '', repeat('x', 1000000)");
    shop.await_change(&running, "insert 5");
    assert_eq!(shop.batches::<Change<Order>>("changes").last().unwrap().len(), 5);
}

#[test]
fn a_row_that_is_too_large_stops_the_pipeline_until_its_column_is_skipped() {
    let shop =
        Shop::with("ALTER TABLE orders ADD scan text; INSERT INTO orders VALUES (1, 0, 'a', repeat('x', 8000000))");
    assert_says(&shop.refusal(shop.source()), "Leave its large columns out with skip_columns()");
    assert_says(&shop.refusal(shop.source().skip_columns(["scam"])), "has no column scam");
    let running = shop.copied(shop.skipping().skip_columns(["scan"]));
    shop.sql("UPDATE orders SET scan = scan || 'y', version = 1");
    shop.await_change(&running, "update 1");
}

#[test]
fn a_bad_value_after_an_omitted_one_is_a_malformed_record() {
    let shop = Shop::with(&format!("{LARGE}; ALTER TABLE orders DROP version, ADD version bigint DEFAULT 0"));
    shop.stop(shop.copied(shop.source()));
    shop.sql("UPDATE orders SET version = NULL");
    assert_says(&shop.refusal(shop.source()), "the record is malformed: column version: it is NULL");
}

#[test]
fn a_column_that_is_no_longer_skipped_is_copied() {
    let shop = Shop::with(LARGE);
    let running = shop.start(shop.source().skip_columns(["note"]));
    until("a row without its note", || shop.folded().get(&1).is_some_and(|row| row.note.is_none()));
    shop.stop(running);
    shop.copied(shop.skipping());
}
