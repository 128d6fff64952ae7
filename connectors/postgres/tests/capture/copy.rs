//! The copy of a table that changes at the worst moments. `killed` adds random writes.

use crate::support::{Shop, own_server, until};
use millpond::seconds;

/// Makes each mark of a source run the SQL that the table `script` has for its number. Mark 2 ends the first range, so its
/// SQL commits after the range was read.
pub(crate) const SCRIPTED_MARKS: &str = "CREATE SEQUENCE marks; CREATE TABLE script (mark int, sql text);
    CREATE FUNCTION pg_logical_emit_message(bool, text, text) RETURNS pg_lsn LANGUAGE plpgsql AS $$
    DECLARE number int := nextval('marks');
    BEGIN
        EXECUTE coalesce((SELECT sql FROM script WHERE mark = number), 'SELECT');
        RETURN pg_catalog.pg_logical_emit_message($1, $2, $3);
    END $$;
    DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET search_path = public, pg_catalog', current_database()); END $$;
    INSERT INTO orders SELECT generate_series(10, 70, 10), 0, repeat('x', 3000)";

#[test]
fn rows_that_change_between_the_marks_are_taken_from_the_log_and_come_once() {
    let shop = Shop::with(SCRIPTED_MARKS);
    // The second range has 40, 50 and 60.
    shop.sql(
        "INSERT INTO script VALUES (3, 'UPDATE orders SET version = 1 WHERE id IN (10, 40, 70); DELETE FROM orders WHERE id = 50;
         INSERT INTO orders VALUES (45), (80); UPDATE orders SET id = 15 WHERE id = 60; UPDATE orders SET id = 55 WHERE id = 20')",
    );
    shop.copied(shop.source().copy_range_rows(3));
    let expected = "started, copied 10, copied 20, copied 30, partial update 10, insert 15, delete 20, copied 40, copied 45, copied 55, \
                    copied 70, copied 80, finished";
    assert_eq!(shop.changes().join(", "), expected);
}

#[test]
fn a_range_is_read_again_after_a_truncate_or_a_schema_change() {
    let shop = Shop::with(SCRIPTED_MARKS);
    shop.sql(
        "INSERT INTO script VALUES (3, 'TRUNCATE orders; INSERT INTO orders VALUES (20), (50)'),
         (4, 'ALTER TABLE orders ALTER version TYPE int USING id / 50; INSERT INTO orders VALUES (60)')",
    );
    shop.copied(shop.source().follow_rewrites(false).copy_range_rows(3));
    let changes = shop.changes();
    assert_eq!(
        [&changes[4..6], &changes[7..]].concat(),
        ["truncate", "insert 20", "copied 50", "copied 60", "finished"]
    );
}

#[test]
fn the_copy_waits_for_a_commit_that_is_in_the_log_but_not_visible() {
    let shop = Shop::on(own_server(), SCRIPTED_MARKS);
    shop.sql("INSERT INTO script VALUES (2, 'SELECT stop_here')");
    shop.refusal(shop.source().copy_range_rows(3));
    shop.sql("ALTER SYSTEM SET synchronous_standby_names = 'absent'");
    shop.server.restart().unwrap();
    let of_writer = |what: &str| shop.sql(&format!("SELECT {what} FROM pg_stat_activity WHERE wait_event = 'SyncRep'"));
    let (server, database) = (shop.server.clone(), shop.database.clone());
    let writer = std::thread::spawn(move || server.query(&database, "UPDATE orders SET version = 1 WHERE id = 70"));
    until("a commit that waits", || of_writer("count(*)") == "1");
    let running = shop.start(shop.source().statement_timeout(seconds(2)));
    shop.await_error("a committed transaction to become visible");
    of_writer("pg_cancel_backend(pid)");
    writer.join().unwrap().unwrap();
    shop.await_change(&running, "finished");
    assert_eq!(shop.folded()[&70].version, 1);
}

#[test]
fn the_copy_ends_although_rows_are_appended_faster_than_it_reads_them() {
    let shop = Shop::with(SCRIPTED_MARKS);
    shop.sql(
        "INSERT INTO script SELECT mark, format('INSERT INTO orders SELECT generate_series(%s01, %1$s04)', mark)
         FROM generate_series(2, 100) mark; UPDATE script SET sql = 'SELECT stop_here' WHERE mark = 7",
    );
    shop.refusal(shop.source().copy_range_rows(3));
    shop.copied(shop.source().copy_range_rows(3));
    assert_eq!(shop.sql("SELECT last_value < 20 FROM marks"), "t");
    let mut ids: Vec<u32> = shop.changes().iter().filter_map(|change| change.split_once(' ')?.1.parse().ok()).collect();
    ids.sort_unstable();
    assert_eq!(format!("{ids:?}"), shop.sql("SELECT jsonb_agg(id ORDER BY id) FROM orders"));
}
