//! Decimals, ids, times, maps and JSON values, as other programs read them.

use std::collections::HashMap;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, Utc};
use millpond::objects::{ColumnType, FieldType, ObjectSink, Parquet};
use millpond::sink::{Encode, EncodedSink, Records};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::columns::shown;
use crate::support::{Machine, NEVER, Order, Table, assert_says, sink};

const MONEY: ColumnType = ColumnType::Decimal { precision: 9, scale: 2 };

#[derive(Default, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    #[default]
    Opened,
    Paid {
        amount: Decimal,
    },
}

#[derive(Serialize, Deserialize)]
struct Line {
    price: Decimal,
    day: NaiveDate,
}

#[derive(Default, Serialize, Deserialize)]
struct Sale {
    id: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tip: Option<Decimal>,
    price: Decimal,
    prices: Vec<Option<Decimal>>,
    taxes: HashMap<String, Decimal>,
    line: Option<Line>,
    uid: Uuid,
    times: Vec<DateTime<Utc>>,
    local: NaiveDateTime,
    clock: NaiveTime,
    spans: Vec<TimeDelta>,
    event: Event,
    extra: Value,
}

fn sale() -> Sale {
    let (price, at) = (Decimal::new(-125, 1), DateTime::from_timestamp_millis(90_500).unwrap());
    Sale {
        id: 1,
        tip: Some(price),
        price,
        prices: vec![None, Some(price)],
        taxes: ["a", "b", "c"].map(|name| (name.into(), price)).into(),
        line: Some(Line { price, day: at.date_naive() }),
        uid: Uuid::from_bytes(*b"0123456789abcdef"),
        times: vec![at],
        local: at.naive_utc(),
        clock: at.time(),
        spans: vec![TimeDelta::seconds(90)],
        event: Event::Paid { amount: price },
        extra: json!("123"),
    }
}

#[test]
fn usual_types_are_columns_alone_optional_and_in_lists() {
    let full = json!({
        "id": 1, "tip": "-12.50", "price": "-12.500000000000000000", "prices": [null, "-12.50"], "line": {"price": "-12.50", "day": "1970-01-01"},
        "taxes": [["a", "-12.50"], ["b", "-12.50"], ["c", "-12.50"]], "times": [90.5],
        "spans": [{"_1": 90, "_2": 0}],
        "event": r#"{"type":"Paid","amount":"-12.5"}"#, "extra": "\"123\"",
    });
    for table in Table::both() {
        let machine = Machine::new();
        let sink = sink!(
            table,
            commit_interval(NEVER),
            column_type("tip", MONEY),
            column_type("prices", MONEY),
            column_type("taxes", MONEY),
            column_type("line.price", MONEY),
            column_type("line.day", ColumnType::Date),
            column_type("times", ColumnType::Timestamp)
        );
        let mut copies = Records::new();
        (0..10).for_each(|_| Encode::<Sale, _>::encode(&sink.1, &sale(), &mut copies).unwrap());
        assert!(copies.iter().all(|copy| copy.value() == copies.iter().next().unwrap().value()));
        machine.start(sink).unwrap().commit(&[Sale::default(), sale()]).unwrap();
        // A program without the type appends what was staged.
        machine.start(sink!(table)).unwrap().commit_each(2..3);
        let row = table.python("print(*read('id = 1').select(['local', 'clock', 'uid']).to_pylist()[0].values())");
        let clock = if matches!(table, Table::Delta { .. }) { "00:01:30.500" } else { "00:01:30.500000" };
        assert_eq!(row, format!("1970-01-01 00:01:30.500000 {clock} {}", sale().uid));
        let rows = shown(&table, "read().drop_columns(['shop', 'local', 'clock', 'uid'])");
        assert_eq!(rows[1], full);
        assert_eq!(
            json!(["tip", "line", "price", "extra"].map(|name| &rows[0][name])),
            json!([null, null, "0E-18", "null"])
        );
    }
}

#[test]
fn values_take_the_types_of_existing_columns() {
    let common = "('price', pyarrow.decimal128(9, 2)), ('local', pyarrow.timestamp('us'))";
    let iceberg = "('clock', pyarrow.time64('us')), ('uid', pyarrow.uuid())";
    for (table, more, seen) in [
        (Table::delta(), "", "00:01:30.500 30313233-3435-3637-3839-616263646566"),
        (Table::iceberg(), iceberg, "00:01:30.500000 30313233-3435-3637-3839-616263646566"),
    ] {
        table.python(&format!("create(more=[{common}, {more}])"));
        let machine = Machine::new();
        let refused =
            machine.start(sink!(table)).unwrap().commit(&[Sale { price: Decimal::from(10_000_000), ..sale() }]);
        assert_says(refused.unwrap_err(), "column `price`: a value is not a number of at most 9 digits, 2 of them");
        machine.start(sink!(table)).unwrap().commit(&[Sale { price: Decimal::new(-12_495, 3), ..sale() }]).unwrap();
        let row = table.python("print(*read().select(['price', 'local', 'clock', 'uid']).to_pylist()[0].values())");
        assert_eq!(row, format!("-12.50 1970-01-01 00:01:30.500000 {seen}"));
    }
}

#[test]
fn an_empty_text_is_no_decimal() {
    let (table, machine) = (Table::delta(), Machine::new());
    let mut started = machine.start(sink!(table, column_type("shop", MONEY))).unwrap();
    assert_says(started.commit(&[Order { id: 1, shop: String::new() }]).unwrap_err(), "a value is not a number");
}

#[test]
fn new_columns_can_be_local_timestamps_and_uuids() {
    let Sale { local, uid, .. } = sale();
    for create in ["pass", "create(properties={'delta.enableChangeDataFeed': 'true'})"] {
        for table in Table::both() {
            table.python(create);
            let machine = Machine::new();
            let sink = sink!(
                table,
                columns(["id", "local", "uid", "texts"]),
                column_type("local", ColumnType::LocalTimestamp),
                column_type("uid", ColumnType::Uuid),
                column_type("texts", ColumnType::Uuid)
            );
            let mut started = machine.start(sink).unwrap();
            started
                .commit(&[
                    (1_i64, local, Some(uid), vec![uid.simple().to_string()]),
                    (2, NaiveDateTime::default(), None, vec![]),
                ])
                .unwrap();
            assert_says(started.commit(&[(3, local, None, vec!["7".into()])]).unwrap_err(), "a text is not a UUID");
            let is_delta = matches!(table, Table::Delta { .. });
            for reader in ["read"].into_iter().chain(is_delta.then_some("duck")) {
                let code = format!(
                    r#"[r] = {reader}("local > '1970-01-01T00:01:30'").to_pylist(); print(r['local'], r['uid'], *r['texts'])"#
                );
                assert_eq!(table.python(&code), format!("1970-01-01 00:01:30.500000 {uid} {uid}"));
            }
            if is_delta {
                let features = table.python("print(table().protocol().writer_features)");
                assert_says(&features, "timestampNtz");
                assert_eq!(features.contains("changeDataFeed"), create != "pass");
            }
        }
    }
}

#[test]
fn dynamic_records_fill_a_declared_schema_or_fail_their_batch() {
    use FieldType::{F64, I32, I64, Json, List, Map, Optional, Struct, Text};
    let line = Struct(vec![("unit:price".into(), F64), ("at".into(), Optional(Text.into()))]);
    let fields = [
        ("id", I64),
        ("lines", List(line.into())),
        ("counts", Optional(Map(Text.into(), I32.into()).into())),
        ("extra", Json),
    ];
    for table in Table::both() {
        let machine = Machine::new();
        let sink = sink!(table, schema(fields.clone()), column_type("lines.at", ColumnType::Timestamp));
        let mut started = machine.start(sink).unwrap();
        let lines = json!([{"unit:price": 2, "at": "1970-01-01T01:00:09+01:00[Europe/Zurich]"}]);
        started.commit(&[json!({"lines": lines, "id": 1, "extra": [1]}), json!([2, [], {"a": -3}, "x"])]).unwrap();
        for (record, says) in [
            (json!({"id": 1, "lnies": []}), "`lnies` is not a declared field"),
            (json!({"id": 1.5}), "field `id`: this float does not fit the type I64"),
            (json!({"id": 1}), "field `lines`: null is not allowed"),
            (json!([1, [], {"a": u32::MAX}, 0]), "does not fit the type I32"),
            (json!([1, [["1", null]], null, 0]), "does not fit the type F64"),
            (json!([1, []]), "does not fit a record of 4 fields"),
        ] {
            assert_says(started.commit(&[record]).unwrap_err(), says);
        }
        let rows = json!([
            {"id": 1, "lines": [{"unit:price": 2.0, "at": 9.0}], "counts": null, "extra": "[1]"},
            {"id": 2, "lines": [], "counts": [["a", -3]], "extra": "\"x\""},
        ]);
        assert_eq!(shown(&table, "read()"), rows);
    }
}

#[test]
fn plain_parquet_files_take_a_schema_and_column_types() {
    let (place, machine) = (Table::delta(), Machine::new());
    let sink: ObjectSink<Parquet<Value>> = ObjectSink::parquet(place.files())
        .column_type("price", MONEY)
        .column_type("uid", ColumnType::Uuid)
        .column_type("clock", ColumnType::Time)
        .schema(["price", "uid", "clock"].map(|name| (name, FieldType::Text)))
        .object_interval(std::time::Duration::ZERO);
    let (mut started, uid) = (machine.start(sink.into_parts()).unwrap(), sale().uid);
    started.commit(&[json!(["1.5", uid, "13:00:14"])]).unwrap();
    assert_says(started.commit(&[json!(["", uid, "13:00:14"])]).unwrap_err(), "a value is not a number");
    let row = place.python(r#"import duckdb; print(*duckdb.sql(f"from '{DELTA}/*.parquet'").fetchall())"#);
    assert_eq!(row, format!("(Decimal('1.50'), UUID('{uid}'), datetime.time(13, 0, 14))"));
}
