//! Lost slots, failovers and broken connections.

use std::sync::Arc;

use millpond::prelude::*;
use millpond::source::DataLoss;
use millpond_chaos::{Link, PostgresServer};

use crate::support::{CREATE, Shop, assert_says, own_server, until};

const ROWS: &str = "INSERT INTO orders SELECT generate_series(1, 20)";
const UNSEEN: &str =
    "DELETE FROM orders WHERE id = 3; UPDATE orders SET version = 1 WHERE id = 5; INSERT INTO orders VALUES (21)";

#[test]
fn after_a_lost_slot_the_table_is_copied_again_and_only_differences_are_emitted() {
    let shop = Shop::with(ROWS);
    shop.stop(shop.copied(shop.source()));
    let position = shop.of_slot("confirmed_flush_lsn");
    shop.of_slot("pg_drop_replication_slot(slot_name)");
    shop.sql(UNSEEN);
    let refusal = shop.refusal(shop.source());
    let gap = refusal.split_once("is gone. The changes of table orders from log position ").expect(&refusal).1;
    let words: Vec<&str> = gap.split(' ').collect();
    assert_eq!(
        shop.sql(&format!("SELECT '{0}'::pg_lsn >= '{position}' AND '{0}'::pg_lsn < '{1}'", words[0], words[5])),
        "t"
    );

    let running = shop.start(shop.skipping().copy_range_rows(4));
    shop.await_error("are lost. The table is copied again");
    shop.await_change(&running, "copied 21");
    shop.stop(running);
    assert_says(&shop.changes()[22], "is gone");
    let mut changed: Vec<i64> = shop.differences()[20..].iter().map(|(id, _)| *id).collect();
    changed.sort_unstable();
    assert_eq!(changed, [3, 5, 21]);
    assert_eq!(shop.state(), shop.select());
}

#[test]
fn a_slot_that_fell_behind_is_named_with_its_gap() {
    let shop = Shop::on(own_server(), ROWS);
    shop.stop(shop.copied(shop.source()));
    shop.sql(UNSEEN);
    shop.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0");
    until("an invalid slot", || {
        shop.sql("SELECT pg_reload_conf(), pg_switch_wal(); CHECKPOINT");
        shop.of_slot("wal_status") == "lost"
    });
    let running = shop.start(shop.skipping());
    assert_says(
        &shop.await_error("fell behind"),
        "(max_slot_wal_keep_size). The changes of table orders from log position 0/",
    );
    shop.await_change(&running, "copied 21");
}

#[test]
fn a_failover_to_a_standby_that_was_behind_is_named_and_repaired() {
    let mut shop = Shop::on(Arc::new(PostgresServer::start(&[]).unwrap()), ROWS);
    assert_says(&shop.refusal(shop.source()), "wal_level = logical");
    // The standby inherits this setting.
    shop.sql("ALTER SYSTEM SET wal_level = logical");
    shop.server.restart().unwrap();
    let link = Link::to(shop.server.port()).unwrap();
    let standby = Arc::new(PostgresServer::replica_of(link.port()).unwrap());
    let (ports, database) = (format!("{},{}", standby.port(), shop.server.port()), &shop.database);
    let both = format!("host=127.0.0.1,127.0.0.1 port={ports} user=postgres dbname={database}");
    let running = shop.copied(PostgresSource::table(both, "orders").on_data_loss(DataLoss::Skip));
    link.set_silent(true);
    shop.sql(UNSEEN);
    shop.await_change(&running, "insert 21");

    std::mem::replace(&mut shop.server, standby).kill();
    shop.sql("SELECT pg_promote()");
    assert_says(&shop.await_error("a failover from timeline 1 to 2 at 0/"), "lacks what the pipeline has read since");
    shop.await_change(&running, "finished");
    assert!(shop.folded().into_keys().eq(1..=20));
}

#[test]
fn silence_a_crash_and_a_promotion_that_keeps_the_slot_lose_and_repeat_nothing() {
    let shop = Shop::on(own_server(), "");
    let link = Link::to(shop.server.port()).unwrap();
    let connection =
        format!("host=127.0.0.1 port={} user=postgres dbname={} connect_timeout=2", link.port(), shop.database);
    let running = shop.copied(PostgresSource::table(connection, "orders").statement_timeout(seconds(2)));
    let insert = |id: i64| {
        shop.sql(&format!("INSERT INTO orders VALUES ({id})"));
        shop.await_change(&running, &format!("insert {id}"));
    };
    link.set_silent(true);
    shop.await_error("it is started again");
    link.set_silent(false);
    insert(1);
    // The slot falls back to its last saved position.
    shop.server.restart().unwrap();
    insert(2);
    std::fs::write(shop.server.directory().join("data/standby.signal"), "").unwrap();
    shop.server.restart().unwrap();
    shop.sql("SELECT pg_promote()");
    insert(3);
    assert_eq!(shop.changes(), ["started", "finished", "insert 1", "insert 2", "insert 3"]);
}

#[test]
fn a_replaced_table_a_change_without_the_key_and_a_paused_publication_are_gaps() {
    let shop = Shop::with(ROWS);
    let running = shop.copied(shop.skipping());
    let publish = format!("ALTER PUBLICATION {} ADD TABLE orders", shop.database);
    shop.sql(&format!("DROP TABLE orders; {CREATE}; INSERT INTO orders VALUES (50, 1), (60, 2); {publish}"));
    shop.await_error("or its publication was replaced");
    shop.await_change(&running, "copied 50");
    shop.sql(
        "CREATE UNIQUE INDEX other ON orders (version); ALTER TABLE orders REPLICA IDENTITY USING INDEX other;
         UPDATE orders SET id = 70 WHERE id = 60; ALTER TABLE orders REPLICA IDENTITY DEFAULT",
    );
    shop.await_change(&running, "copied 70");
    let publish = |kinds| format!("ALTER PUBLICATION {} SET (publish = '{kinds}')", shop.database);
    shop.sql(&format!(
        "{}; INSERT INTO orders VALUES (80, 3); {}",
        publish("delete"),
        publish("insert, update, delete, truncate")
    ));
    shop.await_change(&running, "copied 80");
}

#[test]
fn a_table_that_leaves_its_publication_and_returns_has_a_gap() {
    const SCHEMA: &str = "TABLES IN SCHEMA public";
    const ATTACH: &str = "ALTER TABLE parent ATTACH PARTITION orders DEFAULT";
    for (tables, leave, come_back) in [
        (SCHEMA, "ALTER TABLE orders SET SCHEMA away", "ALTER TABLE orders SET SCHEMA public"),
        (SCHEMA, "ALTER PUBLICATION wide SET TABLE other", "ALTER PUBLICATION wide SET TABLES IN SCHEMA public"),
        ("TABLE away.parent", "ALTER TABLE parent DETACH PARTITION orders", ATTACH),
        (SCHEMA, "TRUNCATE orders; ALTER TABLE orders SET UNLOGGED", "ALTER TABLE orders SET LOGGED"),
        (
            "ALL TABLES",
            "ALTER TABLE orders SET UNLOGGED",
            "ALTER TABLE orders SET LOGGED; COMMIT; CLUSTER orders USING orders_pkey",
        ),
    ] {
        let shop = Shop::with(ROWS);
        let sql = |sql: String| shop.sql(&format!("SET search_path = away, public; {sql}"));
        sql(format!(
            "CREATE SCHEMA away; CREATE TABLE other (); CREATE TABLE parent (LIKE orders) PARTITION BY LIST (id); {ATTACH};
             CREATE PUBLICATION wide FOR {tables}"
        ));
        let source = || shop.source().publication("wide");
        shop.stop(shop.copied(source()));
        sql(format!("{leave}; COMMIT; {UNSEEN}; COMMIT; {come_back}"));
        assert_says(&shop.refusal(source()), "out of the publication for a while");
        let running = shop.start(source().on_data_loss(DataLoss::Skip));
        shop.await_change(&running, "copied 21");
        shop.stop(running);
        shop.of_slot("pg_drop_replication_slot(slot_name)");
    }
}

#[test]
fn maintenance_of_a_table_in_a_publication_of_its_schema_is_no_gap() {
    let shop = Shop::with(&format!("{ROWS}; CREATE PUBLICATION wide FOR TABLES IN SCHEMA public"));
    let source = || shop.source().publication("wide");
    shop.stop(shop.copied(source()));
    let others =
        "CREATE SCHEMA more; ALTER PUBLICATION wide ADD TABLES IN SCHEMA more; GRANT SELECT ON orders TO PUBLIC";
    for (id, sql) in (30..).zip([
        "VACUUM FULL orders",
        "TRUNCATE orders",
        &format!("BEGIN; SAVEPOINT s; TRUNCATE orders; {ROWS}; COMMIT"),
        others,
    ]) {
        shop.sql(sql);
        let running = shop.start(source());
        // The second change follows all that the source has checked at its start.
        for id in [id, id + 10] {
            shop.sql(&format!("INSERT INTO orders VALUES ({id})"));
            shop.await_change(&running, &format!("insert {id}"));
        }
        shop.stop(running);
    }
    assert_eq!(*shop.errors.0.lock().unwrap(), [""; 0]);
}

#[test]
fn a_slot_with_another_reader_is_refused() {
    let shop = Shop::with(ROWS);
    shop.stop(shop.copied(shop.source()));
    shop.sql(UNSEEN);
    shop.of_slot("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())");
    assert_says(&shop.refusal(shop.source()), "ahead of this pipeline at 0/");
    let other = Shop { place: tempfile::tempdir().unwrap(), ..shop };
    assert_says(&other.refusal(other.source()), "exists, and this pipeline has not created it");
}
