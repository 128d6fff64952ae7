//! The doubts of the sink.

use std::collections::BTreeMap;

use millpond::prelude::*;
use millpond::source::channel;
use millpond::{Datum, Result};
use serde::Serialize;
use serde_json::json;
use tempfile::TempDir;

use crate::Database;
use crate::harness::three_ways;

/// Writes a record twice to the table `t`, which `sql` creates. Returns its distinct rows.
fn written<T>(doubt: Doubt, place: &'static str, sql: &str, record: T) -> String
where
    T: Serialize + Clone + Send + Sync + 'static,
{
    let database = Database::with("CREATE TABLE other (n int)");
    let rows = || database.query("SELECT DISTINCT * FROM t").trim_end_matches('\n').replace('\t', "|");
    let run = |way: crate::harness::Way| -> Result<_> {
        database.query(&format!("DROP TABLE IF EXISTS t, millpond_cursors; {sql}"));
        let (directory, (pusher, source), before, record) =
            (TempDir::new().unwrap(), channel::<u8>(), rows(), record.clone());
        let sink = if sql.contains("KEY") { database.sink("t").upsert(["id"]) } else { database.sink("t") };
        let builder = StreamingContext::builder("shop").directory(directory.path().join("pond"));
        let context = way.apply(builder).batch_interval(milliseconds(20)).open(|graph| {
            let numbers = graph.source("in", source);
            numbers.clone().flat_map(move |_| vec![record.clone(); 2]).sink("out", sink);
            // This sink sends the rows of both.
            numbers.sink("second", database.sink("other"));
            Ok(())
        });
        let running = context?.start()?;
        pusher.push_blocking(1)?;
        running.stop_gracefully().inspect_err(|_| assert_eq!(rows(), before))?;
        Ok((running.doubts(), rows()))
    };
    three_ways(doubt, place, 2, run).0
}

fn value(doubt: Doubt, column: &str, value: serde_json::Value) -> String {
    written(doubt, "out:v", &format!("CREATE TABLE t (v {column})"), BTreeMap::from([("v", value)]))
}

#[test]
fn doubt_untyped_none() {
    let table = "CREATE TABLE t (item text, discount int, cents int, shipped int DEFAULT 0)";
    assert_eq!(written(Doubt::UNTYPED_NONE, "out", table, ("tea", Datum::default(), 300)), "tea||300|0");
    let table = "CREATE TABLE t (id int PRIMARY KEY, discount int, note text); INSERT INTO t VALUES (1, 5, 'kept')";
    assert_eq!(written(Doubt::UNTYPED_NONE, "out", table, (1, Datum::default())), "1||kept");
}

#[test]
fn doubt_dropped_offset() {
    assert_eq!(value(Doubt::DROPPED_OFFSET, "timestamp", json!("2026-03-01T11:00:00+01:00")), "2026-03-01 11:00:00");
    assert_eq!(value(Doubt::DROPPED_OFFSET, "time[]", json!(["12:00 EST", "13:00Z"])), "{12:00:00,13:00:00}");
    assert_eq!(value(Doubt::DROPPED_OFFSET, "date", json!("2026-03-01T23:00:00-05:00")), "2026-03-01");
}

#[test]
fn a_numeric_that_rounds_is_a_doubt_and_one_that_only_drops_zeros_is_none() {
    let table = "CREATE TABLE t (v numeric(9, 2), a numeric(9, 2), b numeric(9, 2), c numeric(9), d numeric)";
    for rounded in ["0.125", "125e-3"] {
        let record = (rounded, "1.2500", "1250E-3", "100", "0.125");
        assert_eq!(written(Doubt::CUT_DECIMAL, "out:v", table, record), "0.13|1.25|1.25|100|0.125");
    }
}

#[test]
fn doubt_day_or_month() {
    for date in [json!("03/04/2026"), json!([3, 4, 2026])] {
        assert_eq!(value(Doubt::DAY_OR_MONTH, "date", date), "2026-03-04");
    }
}

#[test]
fn doubt_number_as_time() {
    assert_eq!(value(Doubt::NUMBER_AS_TIME, "time", json!(1230)), "12:30:00");
}

#[test]
fn doubt_cut_char() {
    assert_eq!(value(Doubt::CUT_CHAR, "\"char\"", json!("ab")), "a");
}

#[test]
fn doubt_range_bounds() {
    assert_eq!(value(Doubt::RANGE_BOUNDS, "int4range", json!([1, 5])), "[1,6)");
}

#[test]
fn doubt_bytea_escapes() {
    assert_eq!(value(Doubt::BYTEA_ESCAPES, "bytea", json!(r"\\a")), r"\x5c61");
}

#[test]
fn doubt_bytes_as_text() {
    let bytes = std::ffi::CString::from(c"a");
    assert_eq!(
        written(Doubt::BYTES_AS_TEXT, "out:v", "CREATE TABLE t (v text, w bytea)", (bytes.clone(), bytes)),
        r"\x61|\x61"
    );
}

#[test]
fn a_float_that_rounds_a_decimal_is_a_doubt() {
    let record = (rust_decimal::Decimal::new(123_456_789, 2), rust_decimal::Decimal::new(123_456_789, 2), 1.0 / 3.0);
    let table = "CREATE TABLE t (v real, w float8, third real)";
    assert_eq!(written(Doubt::CUT_DECIMAL, "out:v", table, record), "1.2345679e+06|1234567.89|0.33333334");
}

#[test]
fn doubt_list_as_bytea() {
    assert_eq!(value(Doubt::LIST_AS_BYTEA, "bytea", json!(["a"])), r"\x5b2261225d");
}

#[test]
fn doubt_list_as_dimension() {
    let row = std::collections::BTreeMap::from([("v", vec![vec![1, 2]])]);
    assert_eq!(written(Doubt::LIST_AS_DIMENSION, "out:v", "CREATE TABLE t (v jsonb[])", row), "{{1,2}}");
}
