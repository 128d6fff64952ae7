//! Copies of a whole schema, large transactions, corrected rows, and what needs a newer server.

use std::sync::{Arc, LazyLock};

use millpond::prelude::*;
use millpond::{Result, mebibytes};
use millpond_chaos::{LIMIT, PostgresServer};
use serde::{Deserialize, Serialize};

use crate::support::{Order, SETTINGS, Shop, assert_says, own_server, table, until};

fn start(shop: &Shop, pipeline: impl FnOnce(&Graph<'_>)) -> Result<Running> {
    let builder = StreamingContext::builder("mirror").directory(shop.place.path().join("pond")).memory(mebibytes(64));
    let context = builder.batch_interval(milliseconds(100)).graceful_stop_timeout(LIMIT).open(|graph| {
        pipeline(graph);
        Ok(())
    });
    context?.start()
}

fn mirror_all(shop: &Shop, sink: PostgresSink) -> Result<Running> {
    let source = PostgresSource::schema(shop.connection(), "public").slot(&shop.database).all_changes();
    start(shop, |graph| {
        graph.source("shop", source).as_tables("rows").mirror("copy", sink.cursor_table("copy.cursors"))
    })
}

fn into_copy(shop: &Shop) -> PostgresSink {
    PostgresSink::to(shop.connection(), "copy")
}

#[track_caller]
fn await_copies(shop: &Shop, running: &Running, tables: &[&str]) {
    for table in tables {
        let rows = |schema| {
            shop.server.query(&shop.database, &format!("SELECT t::text FROM {schema}.{table} t ORDER BY 1")).ok()
        };
        until(table, || !running.await_termination_for(Duration::ZERO).unwrap() && rows("copy") == rows("public"));
    }
}

fn refusal(started: Result<Running>) -> String {
    started.and_then(|running| running.await_termination_for(LIMIT)).unwrap_err().to_string()
}

#[test]
fn tables_and_columns_are_created_and_a_truncation_leaves_the_other_tables() {
    let shop = Shop::with(
        r#"CREATE SCHEMA copy; INSERT INTO orders VALUES (1, 1, repeat('x', 5000)), (2, 1, NULL);
        CREATE TABLE "Odd name" (a text, b date, c jsonb, d numeric[], e interval, PRIMARY KEY (b, a));
        INSERT INTO "Odd name" VALUES (E'a\tb', 'infinity', 'null', '{{1.50,NaN}}', '1 mon'), ('', '2026-01-01', '"x"', NULL, NULL)"#,
    );
    let (running, odd) = (mirror_all(&shop, into_copy(&shop)).unwrap(), r#""Odd name""#);
    await_copies(&shop, &running, &["orders", odd]);
    shop.sql("CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1); UPDATE orders SET version = 2");
    shop.sql(&format!("TRUNCATE {odd}; ALTER TABLE orders ADD paid bool DEFAULT true"));
    await_copies(&shop, &running, &["later", odd, "orders"]);
    assert_eq!(shop.sql("SELECT count(*), sum(length(note)), bool_and(paid) FROM copy.orders"), "2\t5000\tt");
}

#[test]
fn a_target_with_rows_must_be_shared() {
    let shop = Shop::with(
        "CREATE SCHEMA copy; CREATE TABLE copy.orders (LIKE orders INCLUDING ALL); INSERT INTO copy.orders VALUES (9)",
    );
    shop.sql("INSERT INTO orders VALUES (1)");
    assert_says(&refusal(mirror_all(&shop, into_copy(&shop))), "shared()");
    let _running = mirror_all(&shop, into_copy(&shop).shared()).unwrap();
    until("both rows", || shop.sql("SELECT sum(id) FROM copy.orders") == "10");
}

#[test]
fn a_role_that_cannot_turn_triggers_off_is_told_the_grant() {
    let shop = Shop::with(
        "CREATE SCHEMA copy; CREATE TABLE copy.orders (LIKE orders INCLUDING ALL, parent bigint REFERENCES copy.orders)",
    );
    let role = &shop.database;
    shop.sql(&format!(
        "CREATE ROLE {role} LOGIN; GRANT ALL ON SCHEMA copy TO {role}; GRANT ALL ON copy.orders TO {role}"
    ));
    shop.sql("INSERT INTO orders VALUES (1)");
    let sink = || PostgresSink::to(format!("{} user={role}", shop.connection()), "copy");
    assert_says(&refusal(mirror_all(&shop, sink())), "GRANT SET ON PARAMETER session_replication_role");
    shop.sql(&format!("GRANT SET ON PARAMETER session_replication_role TO {role}"));
    let _running = mirror_all(&shop, sink()).unwrap();
    until("the row", || shop.sql("SELECT id FROM copy.orders") == "1");
}

#[test]
fn a_transaction_beyond_memory_is_committed_whole() {
    let shop = Shop::on(own_server(), "CREATE SCHEMA copy; INSERT INTO orders VALUES (0, 0, '')");
    let source = shop.source().changes::<Order>();
    let running = start(&shop, |graph| {
        let orders = table(graph.source("orders", source));
        orders.mirror("copy", PostgresSink::to(shop.connection(), "copy.orders"));
        let versions = orders.group_by(|_, order| (0, order.version)).sum("versions");
        versions.updates().sink("sums", FileSink::json(shop.place.path().join("sums")));
    });
    let running = running.unwrap();
    await_copies(&shop, &running, &["orders"]);
    shop.sql(
        "INSERT INTO orders SELECT n, 1, repeat(md5(n::text), 50) FROM generate_series(1, 20000) n;
        UPDATE orders SET version = 2 WHERE id > 0; DELETE FROM orders WHERE id > 19000",
    );
    until("the transaction", || match &*shop.sql("SELECT count(*), sum(version) FROM copy.orders") {
        "1\t0" => running.await_termination_for(Duration::ZERO).unwrap(),
        found => found == "19001\t38000" || panic!("a reader has seen {found}"),
    });
    running.stop_gracefully().unwrap();
    let sums = Vec::from_iter(shop.batches::<(i32, i64)>("sums").into_iter().filter_map(|batch| batch.last().copied()));
    assert_eq!(sums, [(0, 0), (0, 38_000)]);
}

#[test]
fn only_the_reader_that_fails_skips_a_row_until_it_is_corrected() {
    let shop = Shop::with("CREATE SCHEMA copy; INSERT INTO orders VALUES (1, 5, repeat('old', 2000)), (3, 10, '')");
    let source = shop.source().changes::<Order>();
    let running = start(&shop, |graph| {
        let orders = table(graph.source("orders", source));
        orders.mirror("copy", PostgresSink::to(shop.connection(), "copy.orders"));
        let shares = orders.group_by(|_, order| (0, 100 / order.version)).sum("shares");
        shares.updates().sink("sums", FileSink::json(shop.place.path().join("sums")));
        graph.dead_letters(10).sink("dead", FileSink::json(shop.place.path().join("dead")));
    });
    let running = running.unwrap();
    for (sql, sum) in [
        ("SELECT 1", 30),
        (
            "UPDATE orders SET version = 0, note = repeat('new', 2000) WHERE id = 1; INSERT INTO orders VALUES (2, 0, repeat('two', 2000))",
            30,
        ),
        ("UPDATE orders SET version = 4 WHERE id < 3", 60),
        ("DELETE FROM orders WHERE id = 1", 35),
    ] {
        shop.sql(sql);
        await_copies(&shop, &running, &["orders"]);
        until(sql, || shop.batches::<(i32, i64)>("sums").concat().last() == Some(&(0, sum)));
    }
    assert_eq!(shop.batches::<serde_json::Value>("dead").concat().len(), 2);
}

#[test]
fn an_added_field_gets_its_values() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Before {
        id: i64,
        version: i64,
    }

    let shop = Shop::with("CREATE SCHEMA copy; INSERT INTO orders VALUES (1, 1, 'a'), (2, 1, 'b')");
    let sink = || PostgresSink::to(shop.connection(), "copy.orders");
    let source = shop.source().changes::<Before>();
    let running =
        start(&shop, |graph| graph.source("orders", source).as_table(|row| row.id).mirror("copy", sink())).unwrap();
    until("the rows", || {
        shop.server.query(&shop.database, "SELECT count(*) FROM copy.orders").is_ok_and(|rows| rows == "2\n")
    });
    shop.stop(running);
    shop.sql("ALTER TABLE copy.orders ADD note text");
    let source = shop.source().changes::<Order>();
    let grown = |Before { id, version }| Order { id, version, note: None };
    let running =
        start(&shop, |graph| table(graph.source("orders", source)).schema(2, grown).mirror("copy", sink())).unwrap();
    await_copies(&shop, &running, &["orders"]);
}

#[test]
fn a_lake_refuses_a_later_table_whose_generated_column_is_not_logged() {
    let shop = Shop::with("INSERT INTO orders VALUES (1)");
    let source = PostgresSource::schema(shop.connection(), "public").slot(&shop.database);
    let lake = shop.place.path().join("lake");
    let sink = DeltaSink::to(format!("file://{}", lake.display()));
    let running =
        start(&shop, |graph| graph.source("shop", source.all_changes()).as_tables("rows").mirror("lake", sink));
    let running = running.unwrap();
    until("the table", || !running.await_termination_for(Duration::ZERO).unwrap() && lake.join("orders").exists());
    shop.sql("CREATE TABLE later (id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) STORED)");
    shop.sql("INSERT INTO later VALUES (1)");
    assert_says(&refusal(Ok(running)), "column `twice` of table later would be missing");
}

fn newest(sql: &str) -> Shop {
    static SHARED: LazyLock<Arc<PostgresServer>> =
        LazyLock::new(|| Arc::new(PostgresServer::start_version(18, &SETTINGS).unwrap()));
    Shop::on(SHARED.clone(), sql)
}

#[test]
fn a_generated_column_arrives_with_its_values() {
    let shop = newest("CREATE SCHEMA copy; ALTER TABLE orders ADD loud text GENERATED ALWAYS AS (upper(note)) STORED");
    shop.sql("INSERT INTO orders VALUES (1, 1, 'a')");
    let running = mirror_all(&shop, into_copy(&shop)).unwrap();
    await_copies(&shop, &running, &["orders"]);
    shop.sql("INSERT INTO orders VALUES (2, 1, 'b')");
    await_copies(&shop, &running, &["orders"]);
    assert_eq!(
        shop.sql("SELECT attgenerated FROM pg_attribute WHERE attrelid = 'copy.orders'::regclass AND attname = 'loud'"),
        ""
    );
}

#[test]
fn a_slot_asks_for_its_copy_on_standbys_also_if_it_was_made_without() {
    let shop = newest("");
    shop.stop(shop.copied(shop.source()));
    assert_eq!(shop.of_slot("failover"), "t");
    let (connection, slot) = (format!("{} replication=database", shop.connection()), &shop.database);
    let alter = format!("ALTER_REPLICATION_SLOT {slot} (FAILOVER false)");
    assert!(std::process::Command::new("psql").args([&connection, "-Xqc", &alter]).status().unwrap().success());
    shop.catch_up(shop.source(), 1);
    assert_eq!(shop.of_slot("failover"), "t");
}
