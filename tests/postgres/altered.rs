//! Tables that are altered while the sink runs.

use millpond_chaos::{LIMIT, wait_until};

use crate::{Database, Writer};

#[test]
fn widened_columns_get_the_given_values_just_before_a_stop() {
    let database = Database::with("CREATE TABLE t (id int PRIMARY KEY, price numeric(10, 2), at date)");
    let writer = Writer::<(i32, f64, String)>::start(database.sink("t").upsert(["id"])).unwrap();
    writer.pusher.push_blocking(vec![(1, 1.5, "2026-01-01".into())]).unwrap();
    wait_until(LIMIT, "the first row", || Ok(database.query("TABLE t").pop())).unwrap();
    database.query("ALTER TABLE t ALTER price TYPE numeric(12, 4), ALTER at TYPE timestamp");
    writer.write(vec![(1, 1.2345, "2026-01-01 12:30".into())]).unwrap();
    assert_eq!(database.query("TABLE t"), "1\t1.2345\t2026-01-01 12:30:00\n");
}
