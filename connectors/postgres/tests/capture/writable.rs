//! A publication can make the server refuse `UPDATE` and `DELETE`. That of the source must not. PostgreSQL 18 has the most rules.

use std::sync::{Arc, LazyLock};

use millpond::prelude::*;
use millpond_chaos::{LIMIT, PostgresServer};

use crate::support::{SETTINGS, Shop, assert_says, until};

const FULL: &str = "ALTER TABLE orders REPLICA IDENTITY FULL";
const STORED: &str = "ALTER TABLE orders ADD twice bigint NOT NULL GENERATED ALWAYS AS (id * 2) STORED";
const VIRTUAL: &str = "ALTER TABLE orders ADD thrice bigint GENERATED ALWAYS AS (id * 3) VIRTUAL";
const NOTHING: &str = "ALTER TABLE orders REPLICA IDENTITY NOTHING";
const NO_KEY: &str = "ALTER TABLE orders DROP CONSTRAINT orders_pkey";
const BY_INDEX: &str = "ALTER TABLE orders REPLICA IDENTITY USING INDEX other";
const WRITE: &str = "UPDATE orders SET version = version + 1 WHERE id = 1; DELETE FROM orders WHERE id = 2";

/// Statements after which a plain publication blocks writes, and the reason why the table cannot be captured.
const UNUSABLE: [(&[&str], &str); 7] = [
    (&[FULL, VIRTUAL], "has a virtual generated column and REPLICA IDENTITY FULL"),
    (&[NOTHING], "does not log its primary key"),
    (&[NO_KEY], "has no primary key"),
    (&[NO_KEY, "ALTER TABLE orders ADD PRIMARY KEY (id) DEFERRABLE"], "has a deferrable primary key"),
    (&[NO_KEY, STORED, "ALTER TABLE orders ADD PRIMARY KEY (twice)"], "has a generated or skipped column"),
    (&[STORED, "CREATE UNIQUE INDEX other ON orders (twice)", BY_INDEX], "does not log its primary key"),
    (&["CREATE UNIQUE INDEX other ON orders (id)", BY_INDEX, "DROP INDEX other"], "does not log its primary key"),
];

/// Creates the table with the rows 1 and 2, and runs statements.
fn shop(statements: &[&str]) -> Shop {
    static SERVER: LazyLock<Arc<PostgresServer>> =
        LazyLock::new(|| Arc::new(PostgresServer::start_version(18, &SETTINGS).unwrap()));
    Shop::on(SERVER.clone(), &format!("INSERT INTO orders VALUES (1), (2); {}", statements.join("; ")))
}

/// Creates the publication with the statement of release fdf0251.
fn publish_plainly(shop: &Shop) {
    shop.sql(&format!("CREATE PUBLICATION {} FOR TABLE ONLY orders", shop.database));
}

fn is_writable(shop: &Shop) -> bool {
    let written = shop.server.query(&shop.database, &format!("BEGIN; {WRITE}; ROLLBACK"));
    written.inspect_err(|error| assert_says(&error.to_string(), "cannot update table")).is_ok()
}

#[test]
fn tables_with_generated_columns_parents_or_children_are_captured_and_stay_writable() {
    let parent = "CREATE TABLE parent (LIKE orders INCLUDING GENERATED) PARTITION BY RANGE (id);
                  ALTER TABLE parent ATTACH PARTITION orders FOR VALUES FROM (0) TO (10)";
    let tables: [&[&str]; 4] = [
        &[FULL, STORED, "ALTER TABLE orders DROP note, ADD note text DEFAULT 'after the generated column'"],
        &[STORED, VIRTUAL],
        &[FULL, STORED, parent],
        &[FULL, STORED, "CREATE TABLE keyless () INHERITS (orders)"],
    ];
    for statements in tables {
        let shop = shop(statements);
        let running = shop.copied(PostgresSource::table(shop.connection(), "ONLY orders").slot(&shop.database));
        shop.sql(WRITE);
        shop.await_change(&running, "delete 2");
        shop.stop(running);
        assert_eq!(shop.changes(), ["started", "copied 1", "copied 2", "finished", "update 1", "delete 2"]);
    }
}

#[test]
fn a_column_can_become_a_generated_one_while_the_pipeline_is_down() {
    let shop = shop(&[FULL]);
    shop.stop(shop.copied(shop.source()));
    shop.sql("INSERT INTO orders VALUES (3, 0, 'written')");
    shop.sql("ALTER TABLE orders DROP note, ADD note text GENERATED ALWAYS AS (NULL) STORED");
    shop.sql(WRITE);
    let running = shop.start(shop.source().follow_rewrites(false));
    until("the delete", || shop.changes().contains(&"delete 2".to_owned()));
    shop.stop(running);
    assert_eq!(shop.folded()[&3].note.as_deref(), Some("written"));
}

#[test]
fn an_unusable_table_is_refused_before_anything_is_created() {
    for (statements, reason) in UNUSABLE {
        let shop = shop(statements);
        assert_says(&shop.refusal(shop.source()), reason);
        assert_eq!([shop.sql("SELECT count(*) FROM pg_publication"), shop.of_slot("count(*)")], ["0", "0"]);
    }
}

#[test]
fn a_start_unblocks_an_unusable_table_that_an_earlier_release_has_published() {
    for (statements, reason) in UNUSABLE {
        let shop = shop(statements);
        publish_plainly(&shop);
        assert!(!is_writable(&shop), "{statements:?}");
        assert_says(&shop.refusal(shop.source()), reason);
        assert!(is_writable(&shop), "{statements:?}");
    }
}

#[test]
fn a_publication_without_the_comment_is_corrected_without_a_gap() {
    let shop = shop(&[STORED]);
    publish_plainly(&shop);
    let source = shop.source();
    shop.stop(shop.copied(source.clone()));
    shop.sql(&format!("{FULL}; INSERT INTO orders VALUES (3)"));
    assert!(!is_writable(&shop));
    let running = shop.start(source.clone());
    shop.await_change(&running, "insert 3");
    shop.stop(running);
    shop.sql(WRITE);
    let running = shop.start(source.clone());
    shop.await_change(&running, "delete 2");
    shop.stop(running);
    // The generated column is published now, so a copy brings its values in between.
    let mut changes = shop.changes();
    changes.retain(|change| ["insert", "update", "delete"].iter().any(|kind| change.starts_with(kind)));
    assert_eq!(changes, ["insert 3", "update 1", "delete 2"]);

    shop.sql(&format!("ALTER PUBLICATION {} SET (publish = 'insert, update, delete, truncate')", shop.database));
    assert_says(&shop.refusal(source), "was altered");
}

#[test]
fn a_running_source_drops_its_publication_when_that_begins_to_block_writes() {
    let shops = [(shop(&[FULL]), VIRTUAL), (Shop::with("INSERT INTO orders VALUES (1), (2)"), NOTHING)];
    for (shop, statement) in shops {
        let source = shop.skipping().publication("Its 'own'");
        let running = shop.copied(source.clone());
        shop.sql(statement);
        assert_says(&running.await_termination_for(LIMIT).unwrap_err().to_string(), "so the source has dropped it");
        shop.sql(WRITE);

        shop.sql("ALTER TABLE orders REPLICA IDENTITY DEFAULT; INSERT INTO orders VALUES (3)");
        let running = shop.start(source);
        shop.await_error("are lost. The table is copied again");
        shop.await_change(&running, "copied 3");
        shop.stop(running);
    }
}

#[test]
fn a_publication_of_others_is_left_alone_and_reported_with_a_statement_that_helps() {
    let shop = shop(&[STORED, "CREATE PUBLICATION theirs FOR TABLE orders"]);
    let running = shop.copied(shop.source().publication("theirs"));
    shop.sql(FULL);
    let error = shop.await_error("publication theirs makes the server refuse UPDATE and DELETE");
    shop.stop(running);
    assert!(!is_writable(&shop));
    shop.sql(error.split('`').find(|part| part.starts_with("ALTER")).expect(&error));
    assert!(is_writable(&shop));
}

#[test]
fn a_publication_with_another_owner_or_a_second_table_is_not_dropped() {
    let shop = shop(&[NOTHING, "CREATE ROLE reader LOGIN REPLICATION; CREATE TABLE second (id int)"]);
    publish_plainly(&shop);
    let reader = PostgresSource::table(shop.connection() + " user=reader", "orders").slot(&shop.database);
    assert_says(&shop.refusal(reader), "or take the table out of the publication");
    shop.sql(&format!("ALTER PUBLICATION {} ADD TABLE second", shop.database));
    assert_says(&shop.refusal(shop.source()), "or take the table out of the publication");
    assert_eq!(shop.sql("SELECT count(*) FROM pg_publication_tables"), "2");
}
