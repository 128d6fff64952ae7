//! Values that get the form of their column, and those whose meaning a column would lose.

use std::net::IpAddr;

use chrono::{DateTime, NaiveDate, Utc};
use millpond::objects::{ColumnType, FieldType, ObjectSink};
use rust_decimal::Decimal;

use super::*;

/// Writes to one of the `LAKES` with further settings. Returns the rows.
macro_rules! into_lake {
    ($lake:expr, $records:expr $(, $setting:ident($($value:expr),*))?) => {{
        let place = TempDir::new().unwrap();
        let written = match $lake {
            "parquet" => write(ObjectSink::parquet(place.path())$(.$setting($($value),*))?, $records),
            "delta" => write(DeltaSink::to(place.path())$(.$setting($($value),*))?, $records),
            _ => {
                let sink = IcebergSink::to(IcebergCatalog::shared().url(), iceberg_name(place.path()));
                write(sink$(.$setting($($value),*))?, $records)
            }
        };
        written.map(|()| rows_in($lake, place.path()))
    }};
}

#[track_caller]
fn assert_stops(outcome: Result<Vec<Value>>, part: &str) {
    let error = outcome.unwrap_err();
    assert!(error.kind() == ErrorKind::Configuration && format!("{error:#}").contains(part), "{error:?}");
}

fn optional(of: FieldType) -> FieldType {
    FieldType::Optional(of.into())
}

#[test]
fn a_column_gets_the_value_that_its_field_skips() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Account {
        #[serde(default, skip_serializing_if = "is_zero")]
        debt: i64,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<i64>,
    }
    let (records, wanted) = (&[Account { debt: 0, note: None }], [json!({"debt": 0, "note": null})]);
    let fields = ["debt", "note"].map(|name| (name, optional(FieldType::I64)));
    assert_eq!(into_lake!("delta", records).unwrap(), wanted);
    assert_eq!(into_lake!("delta", records, schema(fields)).unwrap(), wanted);
}

#[test]
fn a_skipped_value_that_is_not_found_fails_its_record() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Terms {
        #[serde(default = "two_weeks", skip_serializing_if = "is_two_weeks")]
        days: i64,
    }
    fn two_weeks() -> i64 {
        14
    }
    fn is_two_weeks(days: &i64) -> bool {
        *days == 14
    }
    let (records, fields) = (&[Terms { days: 14 }], [("days", optional(FieldType::I64))]);
    for outcome in [into_lake!("delta", records), into_lake!("delta", records, schema(fields))] {
        assert!(format!("{:#}", outcome.unwrap_err()).contains("skips field `days`"));
    }
}

#[test]
fn a_decimal_is_rounded_to_its_column() {
    let prices = &[59_381, -12_350].map(|number| One { v: Decimal::new(number, 4) });
    for lake in LAKES {
        let rows = into_lake!(lake, prices, column_type("v", ColumnType::Decimal { precision: 6, scale: 2 }));
        assert_eq!(rows.unwrap(), [json!({"v": "5.94"}), json!({"v": "-1.24"})]);
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    at: DateTime<Utc>,
    prices: Vec<One<Option<Decimal>>>,
    #[serde(alias = "date")]
    day: NaiveDate,
}

fn sale() -> Sale {
    let at: DateTime<Utc> = "2026-12-01T10:00:00.123456789Z".parse().unwrap();
    Sale { at, prices: vec![One { v: Some(Decimal::TWO / Decimal::from(3)) }, One { v: None }], day: at.date_naive() }
}

#[test]
fn times_and_decimals_get_columns_of_their_types() {
    let prices = json!([{"v": "0.666666666666666667"}, {"v": null}]);
    let wanted = json!({"at": "2026-12-01 10:00:00.123456+00:00", "prices": prices, "day": "2026-12-01"});
    for lake in LAKES {
        assert_eq!(into_lake!(lake, &[sale()]).unwrap(), std::slice::from_ref(&wanted), "{lake}");
    }
    let texts = into_lake!("delta", &[sale()], column_type("at", ColumnType::Text)).unwrap();
    assert_eq!(texts[0]["at"], json!(sale().at));
}

#[test]
fn a_time_leaves_the_other_columns_of_a_parquet_file_as_they_are() {
    let rows = into_lake!("parquet", &[(u64::MAX, sale().at)]).unwrap();
    assert_eq!(rows, [json!({"_1": u64::MAX, "_2": "2026-12-01 10:00:00.123456+00:00"})]);
}

#[test]
fn a_prefix_whose_files_have_times_as_text_keeps_them() {
    let place = TempDir::new().unwrap();
    let (lake, owner) = (place.path().join("lake"), place.path().join("lake/_millpond/.owner"));
    let run = |count: usize| {
        let (pusher, source) = channel::<usize>();
        let builder = StreamingContext::builder("sales").directory(place.path().join("pond"));
        let context = builder.batch_interval(milliseconds(20)).open(|graph| {
            let sales = graph.source("in", source).flat_map(|count| vec![sale(); count]);
            sales.sink("out", ObjectSink::parquet(&*lake));
            Ok(())
        });
        let running = context.unwrap().start().unwrap();
        pusher.push_blocking(count).unwrap();
        running.stop_gracefully().unwrap();
    };
    run(0);
    let note = std::fs::read_to_string(&owner).unwrap();
    std::fs::write(&owner, note.strip_suffix("typed columns\n").unwrap()).unwrap();
    run(1);
    assert_eq!(rows_in("parquet", &lake), [json!(sale())]);
}

#[derive(Clone, Serialize, Deserialize)]
enum Move {
    Credit(f64),
    Debit { v: f64 },
}

#[test]
fn a_declared_column_refuses_the_content_of_a_variant_without_its_name() {
    let (fields, credit) = (|| [("v", optional(FieldType::F64))], &[One { v: Move::Credit(5.0) }]);
    assert_stops(into_lake!("delta", credit, schema(fields())), "variant `Credit`");
    assert_stops(into_lake!("parquet", &[Move::Debit { v: 5.0 }], schema(fields())), "variant `Debit`");
}

#[test]
fn nan_is_null_in_a_column_of_json_text() {
    let (records, wanted) = (&[One { v: Move::Credit(f64::NAN) }], [json!({"v": r#"{"Credit":null}"#})]);
    assert_eq!(into_lake!("delta", records).unwrap(), wanted);
    assert_eq!(into_lake!("delta", records, schema([("v", FieldType::Json)])).unwrap(), wanted);
}

#[test]
fn a_type_that_shows_more_than_its_columns_needs_a_schema() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    struct Tagged {
        v: i64,
    }
    #[derive(Clone, Serialize, Deserialize)]
    struct Renamed {
        #[serde(rename(serialize = "userId"))]
        user: i64,
    }
    let address = &[One { v: Some(IpAddr::from([10, 0, 0, 1])) }];
    assert_stops(into_lake!("parquet", &[Tagged { v: 1 }]), "field `kind`");
    assert_stops(into_lake!("delta", &[One { v: Renamed { user: 1 } }]), "field `userId`");
    assert_stops(into_lake!("delta", address), "network address");
    let fields = [("kind", FieldType::Text), ("v", FieldType::I64)];
    assert_eq!(into_lake!("delta", &[Tagged { v: 1 }], schema(fields)).unwrap(), [json!({"kind": "Tagged", "v": 1})]);
    assert_eq!(into_lake!("delta", address, schema([("v", FieldType::Text)])).unwrap(), [json!({"v": "10.0.0.1"})]);
}

#[test]
fn an_error_names_the_field_and_its_type_but_not_the_value() {
    let (card, place) = (&[One { v: "4111".to_owned() }], TempDir::new().unwrap());
    std::fs::write(place.path().join("a.json"), "{\"v\": \"4111\"}\n").unwrap();
    let files = FileSource::directory(place.path()).existing_files(true);
    for (error, wanted) in [
        (into_lake!("delta", card, schema([("v", FieldType::I64)])).unwrap_err(), "I64"),
        (into_lake!("delta", card, column_type("v", ColumnType::Date)).unwrap_err(), "a date"),
        (into_lake!("delta", card, column_type("v", ColumnType::Uuid)).unwrap_err(), "a UUID"),
        (first(|graph| graph.source("in", files.json::<One<u8>>())).unwrap_err(), "expected u8"),
    ] {
        let said = format!("{error:#}");
        let quotes = ["`4111`", "\"4111\""].iter().any(|value| said.contains(value));
        assert!(said.contains("`v`") && said.contains(wanted) && !quotes, "{said}");
    }
}
