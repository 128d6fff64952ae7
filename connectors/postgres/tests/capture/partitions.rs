//! Partitioned tables.

use crate::support::{Shop, assert_says};

/// Two levels, and a partition with another order of columns.
const PARTITIONED: &str = "ALTER TABLE orders RENAME TO low;
    CREATE TABLE orders (note text, version bigint NOT NULL DEFAULT 0, id bigint PRIMARY KEY) PARTITION BY RANGE (id);
    ALTER TABLE orders ATTACH PARTITION low FOR VALUES FROM (0) TO (100);
    CREATE TABLE high PARTITION OF orders FOR VALUES FROM (100) TO (200) PARTITION BY HASH (id);
    CREATE TABLE leaf PARTITION OF high FOR VALUES WITH (MODULUS 1, REMAINDER 0);
    INSERT INTO orders VALUES (repeat('x', 3000), 0, 1), ('b', 0, 101)";
const NEW: &str = "CREATE TABLE new PARTITION OF orders DEFAULT; INSERT INTO orders (id) VALUES (201)";

#[test]
fn the_changes_of_all_partitions_are_those_of_one_table() {
    let shop = Shop::with(PARTITIONED);
    let running = shop.copied(shop.source().copy_range_rows(1));
    shop.sql(&format!("UPDATE orders SET version = 1; UPDATE orders SET id = 102 WHERE id = 1; {NEW}"));
    shop.await_change(&running, "insert 201");
    shop.stop(running);
    shop.sql("VACUUM FULL orders");
    shop.sql(
        "TRUNCATE orders; CREATE TABLE e (LIKE low); ALTER TABLE orders ATTACH PARTITION e FOR VALUES FROM (-9) TO (0)",
    );
    shop.catch_up(shop.source(), 2);
    let expected = "started, copied 1, copied 101, finished, partial update 1, update 101, delete 1, insert 102, insert 201, \
                    truncate, insert 2";
    assert_eq!(shop.changes().join(", "), expected);
    assert_eq!(*shop.errors.0.lock().unwrap(), [""; 0]);
}

#[test]
fn rows_that_come_or_go_with_their_partition_are_followed_and_no_change_is_lost() {
    let shop = Shop::with(PARTITIONED);
    let source = || shop.source().copy_range_rows(2);
    shop.stop(shop.copied(source()));
    let attach = "ALTER TABLE orders ATTACH PARTITION high FOR VALUES FROM (100) TO (200)";
    for (id, sql) in (10..).zip([
        "UPDATE leaf SET version = 1; ALTER TABLE orders DETACH PARTITION high",
        attach,
        &format!("ALTER TABLE orders DETACH PARTITION high; UPDATE leaf SET version = 2; {attach}"),
        "TRUNCATE low",
        "INSERT INTO leaf (id) VALUES (150); DROP TABLE high",
    ]) {
        shop.sql(sql);
        shop.catch_up(source(), id);
    }
    assert!(["update 101", "insert 150"].iter().all(|change| shop.changes().contains(&change.to_string())));
    assert_eq!(shop.state(), shop.select());

    shop.sql(&format!("{NEW}; DROP TABLE new"));
    assert_says(&shop.refusal(source()), "are lost");
}

#[test]
fn a_partition_that_cannot_be_captured_is_named_and_stays_writable() {
    let shop = Shop::with(&format!("{PARTITIONED}; ALTER TABLE leaf SET UNLOGGED"));
    assert_says(&shop.refusal(shop.source()), "has the partition leaf, which is unlogged");
    shop.sql("ALTER TABLE leaf SET LOGGED; CREATE PUBLICATION root FOR TABLE orders WITH (publish_via_partition_root)");
    assert_says(&shop.refusal(shop.source().publication("root")), "publish_via_partition_root");
    shop.stop(shop.copied(shop.source()));
    shop.sql("DROP PUBLICATION root; ALTER TABLE leaf SET UNLOGGED; DELETE FROM leaf; ALTER TABLE leaf SET LOGGED");
    assert_says(&shop.refusal(shop.source()), "out of the publication for a while");
    shop.sql("ALTER TABLE leaf REPLICA IDENTITY NOTHING");
    assert_says(&shop.refusal(shop.source()), "has the partition leaf, which does not log its primary key");
    shop.sql("UPDATE orders SET version = 1");
}
