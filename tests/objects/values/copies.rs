//! Values that a copy would change, because its target cannot tell them from others.

use millpond::objects::{FieldType, ObjectSink};
use rust_decimal::Decimal;

use super::doubts::{into_column, into_lake};
use super::harness::three_ways;
use super::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Move {
    Credit(f64),
    Debit { v: f64 },
}

#[test]
fn doubt_dropped_variant() {
    let fields = || [("v", FieldType::Optional(FieldType::F64.into()))];
    let field = |way| into_lake!(way, "delta", &[One { v: Move::Credit(5.0) }], schema(fields()));
    assert_eq!(three_ways(Doubt::DROPPED_VARIANT, "out:v", 1, field).0, [json!({"v": 5.0})]);
    let whole = |way| into_lake!(way, "parquet", &[Move::Debit { v: 5.0 }], schema(fields()));
    assert_eq!(three_ways(Doubt::DROPPED_VARIANT, "out", 1, whole).0, [json!({"v": 5.0})]);
    let kept = into_lake!(Way::With, "delta", &[One { v: Move::Credit(5.0) }], schema([("v", FieldType::Json)]));
    assert_eq!(kept.unwrap(), (vec![], vec![json!({"v": r#"{"Credit":5.0}"#})]));
}

#[test]
fn nan_is_a_doubt_in_a_column_of_json_text_but_not_beside_it() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        Rate { v: f32 },
    }
    let plain = |way| into_lake!(way, "delta", &[One { v: Move::Credit(f64::NAN) }]);
    assert_eq!(three_ways(Doubt::NAN_AS_NULL, "out", 1, plain).0, [json!({"v": r#"{"Credit":null}"#})]);
    let tagged = |way| into_lake!(way, "parquet", &[One { v: Tagged::Rate { v: f32::INFINITY } }]);
    three_ways(Doubt::NAN_AS_NULL, "out", 1, tagged);
    let place = TempDir::new().unwrap();
    assert_eq!(write(Way::With, ObjectSink::parquet(place.path()), &[(f64::NAN, Move::Credit(1.0))]).unwrap(), []);
}

#[test]
fn doubt_omitted_column() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Customer {
        id: i32,
        #[serde(flatten)]
        more: Option<One<i32>>,
    }
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Event {
        Paid { id: i32, v: i32 },
        Cancelled { id: i32 },
    }
    fn check<T: Record>(records: &[T]) {
        let run = |way, optional: &[&str]| {
            let database = Database::with("CREATE TABLE t (id int PRIMARY KEY, v int, other int DEFAULT 9)");
            let sink = PostgresSink::to(database.connection(), "t").upsert(["id"]);
            Ok((write(way, sink.optional_columns(optional.iter().copied()), records)?, database.rows()))
        };
        assert_eq!(three_ways(Doubt::OMITTED_COLUMN, "out:v", 1, |way| run(way, &[])).0, "1|5|9");
        assert_eq!(run(Way::With, &["v"]).unwrap(), (vec![], "1||9".into()));
    }
    check(&[Customer { id: 1, more: Some(One { v: 5 }) }, Customer { id: 1, more: None }]);
    check(&[Event::Paid { id: 1, v: 5 }, Event::Cancelled { id: 1 }]);
}

#[test]
fn doubt_text_as_document() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(untagged)]
    enum Setting {
        Number(i64),
        Text(String),
    }
    let written = |way, text: &str| into_column(way, "jsonb", Setting::Text(text.into()));
    assert_eq!(three_ways(Doubt::TEXT_AS_DOCUMENT, "out:v", 1, |way| written(way, "[1]")).0, "[1]");
    assert_eq!(written(Way::With, "5").unwrap(), (vec![], r#""5""#.into()));
}

#[test]
fn an_interval_of_any_form_is_a_doubt_if_its_column_cuts_it() {
    let span = std::time::Duration::from_millis(90_500);
    assert_eq!(three_ways(Doubt::CUT_TIME, "out:v", 1, |way| into_column(way, "interval minute", span)).0, "00:01:00");
    let iso = |way, column| into_column(way, column, "P1DT1M30.5S".to_owned());
    assert_eq!(three_ways(Doubt::CUT_TIME, "out:v", 1, |way| iso(way, "interval(0)")).0, "1 day 00:01:31");
    assert_eq!(iso(Way::With, "interval(1)").unwrap().0, []);
    assert!(into_column(Way::Without, "time", span).unwrap_err().to_string().contains("make the column an interval"));
}

#[test]
fn a_time_without_a_zone_is_a_doubt_in_a_column_with_one() {
    for (column, local) in [("timestamptz", "2026-07-01T12:00:00"), ("timestamptz", "2026-07-01"), ("timetz", "12:00")]
    {
        three_ways(Doubt::ASSUMED_ZONE, "out:v", 1, |way| into_column(way, column, local.to_owned()));
    }
    for zoned in ["2026-07-01T12:00:00Z", "2026-07-01 12:00-00", "2026-07-01 12:00 UTC", "infinity"] {
        assert_eq!(into_column(Way::With, "timestamptz", zoned.to_owned()).unwrap().0, []);
    }
}

fn from_numeric<T: Record>(way: Way, number: &str) -> Result<(Vec<RaisedDoubt>, One<T>)> {
    let database =
        Database::with(&format!("CREATE TABLE t (id int PRIMARY KEY, v numeric); INSERT INTO t VALUES (1, {number})"));
    let changes = PostgresSource::table(database.connection(), "t").slot(&database.0).changes();
    first(way, |graph| graph.source("in", changes).flat_map(new_row))
}

#[test]
fn a_field_that_rounds_a_numeric_is_a_doubt() {
    let long = "0.12345678901234567890123456789012345";
    three_ways(Doubt::CUT_DECIMAL, "in", 1, |way| from_numeric::<Decimal>(way, long));
    three_ways(Doubt::CUT_DECIMAL, "in", 1, |way| from_numeric::<f64>(way, long));
    assert_eq!(from_numeric(Way::With, "0.10").unwrap(), (vec![], One { v: 0.1 }));
}

#[test]
fn a_number_of_a_larger_unit_is_a_doubt_in_a_timestamp_of_avro() {
    let run = |way, unit, v: i64| {
        let (topic, schema) = (topic(), Schema::avro(record("Row", json!({"v": logical("long", unit)})).to_string()));
        Ok((write(way, KafkaSink::to(brokers(), &topic).values(registered(&topic, schema)), &[One { v }])?, ()))
    };
    let (seconds, ms) = (1_800_000_000, 1_800_000_000_000);
    for (unit, number) in [("timestamp-millis", seconds), ("timestamp-micros", ms)] {
        three_ways(Doubt::SECONDS_AS_TIMESTAMP, "out", 1, |way| run(way, unit, number));
    }
    assert_eq!(run(Way::With, "timestamp-millis", ms).unwrap().0, []);
}
