//! Types, partitions and added columns, as other programs read them.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};
use millpond::objects::ColumnType;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::support::{Machine, NEVER, Order, Table, assert_says, order, sink};
use millpond::extend::TableSinkEnums;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Rich {
    id: u64,
    shop: Option<String>,
    small: u8,
    paid: bool,
    weight: f64,
    day: Option<String>,
    at_ms: u64,
    sent: Option<String>,
    price: Option<String>,
    parts: Vec<Order>,
    counts: BTreeMap<String, u32>,
    first: Option<Order>,
}

pub(crate) fn shown(table: &Table, rows: &str) -> Value {
    serde_json::from_str(&table.python(&format!("show({rows})"))).unwrap()
}

#[test]
fn readers_see_all_types_and_partitions_and_skip_no_matching_file() {
    let full = Rich {
        id: 1,
        shop: Some("a/b =%20+ü#?".into()),
        small: 255,
        paid: true,
        weight: 0.5,
        day: Some("2026-05-06".into()),
        at_ms: 1_715_000_414_500,
        sent: Some("1970-01-01T01:00:01.000250+01:00".into()),
        price: Some("-12.50".into()),
        parts: vec![order(7)],
        counts: [("x".into(), u32::MAX)].into(),
        first: Some(order(8)),
    };
    let seen = json!({
        "id": 1, "shop": "a/b =%20+ü#?", "small": 255, "paid": true, "weight": 0.5, "day": "2026-05-06", "at_ms": 1_715_000_414.5,
        "sent": 1.00025, "price": "-12.50", "parts": [order(7)], "counts": [["x", u32::MAX]], "first": order(8),
    });
    let empty = json!({
        "id": 2, "shop": null, "small": 0, "paid": false, "weight": 0.0, "day": null, "at_ms": 0.0, "sent": null, "price": null,
        "parts": [], "counts": [], "first": null,
    });
    for partitions in [&[][..], &["shop", "day", "paid", "small"]] {
        for table in [Table::delta_on_s3(), Table::iceberg()] {
            let machine = Machine::new();
            let sink = sink!(
                table,
                partition_by(partitions.iter().copied()),
                property("delta.checkpointInterval", "1"),
                column_type("day", ColumnType::Date),
                column_type("at_ms", ColumnType::Timestamp),
                column_type("sent", ColumnType::Timestamp),
                column_type("price", ColumnType::Decimal { precision: 9, scale: 2 })
            );
            let mut started = machine.start(sink).unwrap();
            (0..3).for_each(|_| started.commit(&[full.clone(), Rich { id: 2, ..Rich::default() }]).unwrap());
            let mut readers = vec!["read"];
            if matches!(table, Table::Delta { .. }) {
                table.wait_for("actions('remove') and glob.glob(DELTA + '/_delta_log/*4.checkpoint.parquet')");
                let filtered = "table().to_pyarrow_table(filters=[('weight', '>', 0.1), ('id', '=', 1)])";
                assert_eq!(shown(&table, filtered), json!([seen, seen, seen]));
                readers.push("duck");
            }
            let condition = "id = 1 and small = 255 and paid = true and day = '2026-05-06' and shop > 'a' and weight > 0.1 \
                             and sent > '1970-01-01T00:00:01.000100+00:00'";
            for reader in readers {
                assert_eq!(
                    shown(&table, &format!("{reader}()")),
                    json!([seen, seen, seen, empty, empty, empty]),
                    "{reader}"
                );
                assert_eq!(shown(&table, &format!("{reader}({condition:?})")), json!([seen, seen, seen]), "{reader}");
                assert_eq!(
                    shown(&table, &format!("{reader}('shop is null')")),
                    json!([empty, empty, empty]),
                    "{reader}"
                );
            }
        }
    }
}

#[test]
fn a_new_program_adds_columns_and_commits_what_the_old_one_has_staged() {
    for table in Table::both() {
        let machine = Machine::new();
        machine.start(sink!(table)).unwrap().commit_each(0..1);
        machine.start(sink!(table, commit_interval(NEVER))).unwrap().commit_each(1..2);
        machine.start(sink!(table)).unwrap().commit(&[Rich { id: 2, small: 7, ..Rich::default() }]).unwrap();
        // A rollback of the program.
        machine.start(sink!(table)).unwrap().commit_each(3..4);
        let expected =
            [(0, None), (1, None), (2, Some(7)), (3, None)].map(|(id, small)| json!({"id": id, "small": small}));
        assert_eq!(shown(&table, "read().select(['id', 'small'])"), json!(expected));
    }
}

#[test]
fn a_value_that_does_not_fit_fails_its_batch_and_blocks_no_later_one() {
    for table in Table::both() {
        let machine = Machine::new();
        assert_says(
            machine.start(sink!(table)).unwrap().commit(&[order(u64::MAX)]).unwrap_err(),
            "does not fit its column",
        );
        machine.start(sink!(table)).unwrap().commit_each(0..1);
        assert_eq!(table.ids(), [0]);
    }
}

#[test]
fn a_table_that_cannot_take_the_records_is_refused_with_the_column() {
    for (create, says) in [
        ("create(pyarrow.string())", "column `id` is string in the table, and long in the records"),
        ("create(pyarrow.int32())", "column `id` is int"),
        ("create(more=[pyarrow.field('tax', pyarrow.int64(), nullable=False)])", "requires column `tax`"),
        ("create()", "is partitioned by [], not by [\"shop\"]"),
    ] {
        for table in Table::both() {
            table.python(create);
            assert_says(Machine::new().refusal(sink!(table, partition_by(["shop"]))), says);
        }
    }
    for table in Table::both() {
        assert_says(Machine::new().refusal(sink!(table, partition_by(["day"]))), "cannot partition by `day`");
        assert_says(
            Machine::new().refusal(sink!(table, column_type("id", ColumnType::Date))),
            "`id` cannot be converted",
        );
    }
}

#[test]
fn a_table_keeps_its_columns_of_text_and_their_keys_and_commits_what_is_staged() {
    #[derive(Serialize, Deserialize)]
    struct Sale<At, Price, Id> {
        id: u64,
        at: At,
        price: Price,
        uid: Id,
    }
    let (at, price) = ("2026-12-01T10:00:00.123456789Z", "9.50");
    for table in Table::both() {
        let machine = Machine::new();
        let texts =
            |id, at: &str| Sale { id, at: at.to_owned(), price: price.to_owned(), uid: Uuid::nil().to_string() };
        machine.start(sink!(table, upsert(["at"]))).unwrap().commit(&[texts(0, at)]).unwrap();
        machine.start(sink!(table, upsert(["at"]), commit_interval(NEVER))).unwrap().commit(&[texts(1, "")]).unwrap();
        let typed: Sale<DateTime<Utc>, Decimal, Uuid> =
            Sale { id: 2, at: at.parse().unwrap(), price: price.parse().unwrap(), uid: Uuid::nil() };
        machine.start(sink!(table, upsert(["at"]))).unwrap().commit(&[typed]).unwrap();
        assert_eq!(shown(&table, "read()"), json!([texts(1, ""), texts(2, at)]));
    }
}

#[test]
fn a_timestamp_refuses_seconds_and_microseconds() {
    let table = Table::delta();
    let machine = Machine::new();
    let commit =
        |id| machine.start(sink!(table, column_type("id", ColumnType::Timestamp))).unwrap().commit(&[order(id)]);
    for number in [1_700_000_000, 1_700_000_000_000_000] {
        let error = commit(number).unwrap_err();
        assert_eq!(error.kind(), millpond::ErrorKind::Configuration);
        assert_says(error, "column `id`: the timestamp counts milliseconds");
    }
    commit(1_700_000_000_000).unwrap();
    assert_eq!(table.python("print([row['id'].year for row in read().to_pylist()])"), "[2023]");
}

#[test]
fn a_staged_file_begins_with_the_chosen_types() {
    let (table, machine) = (Table::delta(), Machine::new());
    let members = vec![(3, "HIGH".to_owned())];
    let sink = sink!(table, commit_interval(NEVER), enum_members("_2".into(), members.clone()));
    let mut started = machine.start(sink).unwrap();
    started.commit(&[(DateTime::<Utc>::UNIX_EPOCH, 3_i64)]).unwrap();
    let named = |directory: std::path::PathBuf, prefix| {
        let mut entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
        entries.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix)).unwrap().path()
    };
    let file = std::fs::read(named(named(machine.disk.path().join("out"), "batch-"), "part")).unwrap();
    let wanted = br#"["{\"structure\":\"(String, i64)\",\"names\":[]}",{},[],{"_1":{"Type":"Timestamp"},"_2":{"Members":[[3,"HIGH"]]}}]"#;
    assert!(file.starts_with(&[&(wanted.len() as u32).to_le_bytes()[..], wanted].concat()), "{}", file.escape_ascii());
}
