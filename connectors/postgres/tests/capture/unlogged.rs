//! What queries see and the log does not show: child tables, rewritten rows, and altered publications.

use millpond::prelude::*;
use millpond::source::DataLoss;
use millpond_chaos::LIMIT;

use crate::support::{Shop, assert_says, until};

const ROWS: &str = "INSERT INTO orders VALUES (1, 0, 'new'), (2, 0, 'new')";
const ENUM: &str = "CREATE TYPE state AS ENUM ('new'); CREATE DOMAIN wrapped AS state;
                    ALTER TABLE orders ALTER note TYPE wrapped USING note::state";
const RENAME: &str = "ALTER TYPE state RENAME VALUE 'new' TO 'open'";

#[test]
fn a_new_child_table_stops_the_source_unless_only_the_own_rows_are_wanted() {
    let shop = Shop::with(ROWS);
    let source = |table| PostgresSource::table(shop.connection(), table);
    let running = shop.copied(source("orders"));
    shop.sql("CREATE TABLE child () INHERITS (orders)");
    assert_says(&running.await_termination_for(LIMIT).unwrap_err().to_string(), "name it `ONLY orders`");
    drop(running);
    shop.sql("DELETE FROM orders WHERE id = 2");
    let running = shop.start(source("ONLY orders"));
    shop.await_change(&running, "delete 2");
}

#[test]
fn a_renamed_value_of_an_enum_is_a_schema_change() {
    let shop = Shop::with(&format!("{ROWS}; {ENUM}"));
    shop.stop(shop.copied(shop.source()));
    shop.sql(RENAME);
    let _running = shop.start(shop.source().follow_rewrites(false));
    shop.await_error("follow_rewrites");
    until("the record", || shop.changes().len() == 5);
    assert_says(&shop.changes()[4], "rows of table orders have changed outside the log");
}

#[test]
fn a_generated_column_that_becomes_an_ordinary_one_has_changed_the_rows() {
    let shop = Shop::with(&format!("{ROWS}; ALTER TABLE orders ADD twice bigint GENERATED ALWAYS AS (id * 2) STORED"));
    shop.stop(shop.copied(shop.source()));
    shop.sql("ALTER TABLE orders ALTER twice DROP EXPRESSION");
    let _running = shop.start(shop.source().follow_rewrites(false));
    shop.await_error("follow_rewrites");
}

#[test]
fn a_new_owner_of_the_publication_is_no_gap_and_hides_none() {
    let shop = Shop::with(&format!("{ROWS}; CREATE ROLE heir SUPERUSER"));
    let source = || shop.source().publication("p");
    shop.stop(shop.copied(source()));
    shop.sql("DELETE FROM orders WHERE id = 2; ALTER PUBLICATION p OWNER TO heir");
    shop.catch_up(source(), 3);
    assert_eq!(shop.changes()[4..], ["delete 2", "insert 3"]);

    shop.sql(
        "DELETE FROM orders WHERE id = 3; ALTER PUBLICATION p SET (publish = ''); INSERT INTO orders VALUES (4);
         ALTER PUBLICATION p SET (publish = 'insert, update, delete, truncate'); ALTER PUBLICATION p OWNER TO postgres",
    );
    assert_says(&shop.refusal(source()), "publication p was altered");
    shop.await_change(&shop.start(source().on_data_loss(DataLoss::Skip)), "copied 4");
    assert_eq!(shop.changes()[6], "delete 3", "what the slot has is kept");
}

#[test]
fn a_publication_that_had_another_name_for_a_while_is_a_gap() {
    let shop = Shop::with(ROWS);
    shop.stop(shop.copied(shop.source().publication("p")));
    shop.sql("ALTER PUBLICATION p RENAME TO q; INSERT INTO orders VALUES (3); ALTER PUBLICATION q RENAME TO p");
    shop.await_change(&shop.start(shop.skipping().publication("p")), "copied 3");
}

#[test]
fn a_truncate_in_the_backlog_does_not_hide_set_unlogged() {
    let truncate = "TRUNCATE orders; INSERT INTO orders VALUES (5)";
    let unlogged = "ALTER TABLE orders SET UNLOGGED; DELETE FROM orders; ALTER TABLE orders SET LOGGED";
    // Without a column that can be large, the table has no TOAST table.
    for (note, first, second) in [("varchar(9)", truncate, unlogged), ("text", unlogged, truncate)] {
        let shop =
            Shop::with(&format!("ALTER TABLE orders ALTER note TYPE {note}; CREATE PUBLICATION p FOR ALL TABLES"));
        let source = || shop.source().publication("p");
        shop.stop(shop.copied(source()));
        shop.sql(truncate);
        shop.catch_up(source(), 6);
        shop.sql(&format!("{first}; COMMIT; {second}"));
        assert_says(&shop.refusal(source()), "out of the publication for a while");
    }
}

#[test]
fn only_statements_that_change_rows_cause_a_copy() {
    let shop = Shop::with(&format!("{ROWS}; {ENUM}"));
    let source = || shop.source();
    shop.stop(shop.copied(source()));
    let harmless = "ALTER TYPE state ADD VALUE 'more'; ALTER TABLE orders ADD extra state, ALTER version SET DEFAULT 1;
                    CLUSTER orders USING orders_pkey";
    for (copies, sql) in (1..).zip([
        harmless,
        RENAME,
        "ALTER TABLE orders ALTER version TYPE bigint USING id * 2",
        "ALTER TABLE orders DROP note",
        "ALTER TABLE orders ADD note text DEFAULT 'filled'",
    ]) {
        shop.sql(sql);
        shop.catch_up(source(), 10 + copies as i64);
        assert_eq!(shop.changes().iter().filter(|change| *change == "finished").count(), copies, "{sql}");
    }
}
