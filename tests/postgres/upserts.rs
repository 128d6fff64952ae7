//! Which columns an upsert resets, and which it spares. Each call of `after` is a start of its own.

use millpond::sink::{Records, SinkStart};
use millpond_connector::cluster::Peers;
use serde::Serialize;
use serde_json::json;

use crate::Database;
use crate::values::{encoded, start};

fn users() -> Database {
    Database::with(
        "CREATE TABLE t (id int PRIMARY KEY, coupon text, debt int DEFAULT 0, note text); INSERT INTO t VALUES (1, NULL, 3, 'kept')",
    )
}

fn full() -> Records {
    encoded(&[json!({"id": 1, "coupon": "X", "debt": 5})])
}

fn bare() -> Records {
    encoded(&[json!({"id": 1})])
}

fn with_older_rows() -> SinkStart {
    let start = start("shop");
    start.inherited().set_older_rows();
    start
}

#[test]
fn an_upsert_resets_the_columns_that_it_has_ever_filled_unless_it_patches() {
    let database = users();
    let sink = || database.sink("t").upsert(["id"]);
    assert_eq!(database.after(sink(), bare()), "1||3|kept");
    assert_eq!(database.after(sink(), full()), "1|X|5|kept");
    assert_eq!(database.after(sink().patches(), bare()), "1|X|5|kept");
    assert_eq!(database.after(sink().patches().optional_columns(["debt"]), bare()), "1|X|0|kept");
    assert_eq!(database.after(sink(), bare()), "1||0|kept");
}

#[test]
fn a_skipped_field_resets_a_column_that_no_record_has_filled() {
    #[derive(Serialize)]
    struct Account {
        id: u8,
        #[serde(skip_serializing_if = "Option::is_none")]
        debt: Option<u8>,
    }
    let (database, paid) = (users(), || encoded(&[Account { id: 1, debt: None }]));
    assert_eq!(database.after(database.sink("t").upsert(["id"]).patches(), paid()), "1||3|kept");
    assert_eq!(database.after(database.sink("t").upsert(["id"]), paid()), "1||0|kept");
}

#[test]
fn a_refused_batch_has_filled_no_column() {
    let database = users();
    let sink = || database.sink("t").upsert(["id"]);
    assert!(database.after(sink(), encoded(&[json!({"id": "one", "note": "new"})])).contains("22P02"));
    assert_eq!(database.after(sink(), bare()), "1||3|kept");
}

#[test]
fn tasks_share_their_columns_through_rescales_and_other_applications_do_not() {
    let database = users();
    let write = |id, applications: &[(&str, u32)], records| {
        let start = start(id);
        start.shared.get::<Peers>().set(applications.iter().copied());
        database.after_start(&start, database.sink("t").upsert(["id"]), records)
    };
    assert_eq!(write("shop-0", &[("shop", 2)], full()), "1|X|5|kept");
    assert_eq!(write("billing", &[], bare()), "1|X|5|kept");
    for (id, applications) in [
        ("shop-1", &[("shop", 2)][..]),
        ("three-2", &[("three", 3), ("shop", 2)]),
        ("one", &[("one", 1), ("three", 3)]),
    ] {
        database.query("UPDATE t SET coupon = 'X'");
        assert_eq!(write(id, applications, bare()), "1||0|kept", "{id}");
    }
}

#[test]
fn with_older_rows_the_program_says_whether_to_keep_or_to_reset() {
    let database = users();
    let sink = || database.sink("t").upsert(["id"]);
    let write = |sink, records| database.after_start(&with_older_rows(), sink, records);
    assert_eq!(write(sink(), full()), "1|X|5|kept");
    let refusal = write(sink(), bare());
    assert!(refusal.contains("lacks `coupon`, `debt`") && refusal.contains("patches()"), "{refusal}");
    assert_eq!(write(sink().patches(), bare()), "1|X|5|kept");
    assert_eq!(write(sink().optional_columns(["coupon", "debt"]), bare()), "1||0|kept");
}

#[test]
fn with_older_rows_a_key_does_not_move_to_utc() {
    let database = Database::with("CREATE TABLE t (at timestamp PRIMARY KEY, seen timestamp)");
    let (sink, berlin) = (|| database.sink("t").upsert(["at"]), "2026-03-01T11:00:00+01:00");
    let write = |at| database.after_start(&with_older_rows(), sink(), encoded(&[(at, berlin)]));
    assert!(write(berlin).contains("a time in the key has an offset"));
    assert_eq!(write("2026-03-01T10:00:00Z"), "2026-03-01 10:00:00|2026-03-01 10:00:00");
    assert_eq!(database.after(sink(), encoded(&[(berlin, None::<&str>)])), "2026-03-01 10:00:00|");
}

#[test]
fn patches_need_an_upsert() {
    let error = crate::write(users().sink("t").patches(), vec![2]).unwrap_err().to_string();
    assert!(error.contains("`patches` needs `upsert`"), "{error}");
}
