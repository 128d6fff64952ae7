//! The doubts about values, at each place that raises them. `schemas` has those of Avro and Protobuf.

use millpond::objects::{ColumnType, FieldType, ObjectSink};
use millpond::sink::Json;
use millpond_chaos::read_committed;
use rust_decimal::Decimal;

use super::harness::three_ways;
use super::*;

#[derive(Clone, Serialize, Deserialize)]
struct Account {
    id: i64,
    #[serde(default, skip_serializing_if = "is_zero")]
    debt: i64,
}

const PAID: Account = Account { id: 1, debt: 0 };
const ACCOUNTS: &str =
    "CREATE TABLE t (id bigint PRIMARY KEY, debt bigint DEFAULT 0, note text); INSERT INTO t VALUES (1, 300, 'kept')";

/// Writes to one of the `LAKES` with further settings. Returns the doubts and the rows.
macro_rules! into_lake {
    ($way:expr, $lake:expr, $records:expr $(, $setting:ident($($value:expr),*))?) => {{
        let (place, catalog) = (TempDir::new().unwrap(), IcebergCatalog::shared().url());
        let raised = match $lake {
            "parquet" => write($way, ObjectSink::parquet(place.path())$(.$setting($($value),*))?, $records),
            "delta" => write($way, DeltaSink::to(place.path())$(.$setting($($value),*))?, $records),
            _ => write($way, IcebergSink::to(catalog, iceberg_name(place.path()))$(.$setting($($value),*))?, $records),
        };
        raised.map(|raised| (raised, rows_in($lake, place.path())))
    }};
}

pub(super) use into_lake;

pub(super) fn into_column<T: Record>(way: Way, column: &str, v: T) -> Result<(Vec<RaisedDoubt>, String)> {
    let database = Database::with(&format!("CREATE TABLE t (v {column})"));
    let raised = write(way, PostgresSink::to(database.connection(), "t"), &[One { v }]);
    Ok((raised.inspect_err(|_| assert_eq!(database.rows(), ""))?, database.rows()))
}

/// Reads a row whose `v` is 2^53 + 1.
fn from_postgres<T: Record>(way: Way) -> Result<(Vec<RaisedDoubt>, T)> {
    let database =
        Database::with("CREATE TABLE t (id int PRIMARY KEY, v bigint); INSERT INTO t VALUES (1, 9007199254740993)");
    let changes = PostgresSource::table(database.connection(), "t").slot(&database.0).changes::<T>();
    first(way, |graph| graph.source("in", changes).flat_map(new_row))
}

#[test]
fn doubt_skipped_field() {
    for (records, old) in [(&[PAID][..], "1|300|kept"), (&[Account { id: 1, debt: 500 }, PAID], "1|500|kept")] {
        let run = |way| {
            let database = Database::with(ACCOUNTS);
            Ok((write(way, PostgresSink::to(database.connection(), "t").upsert(["id"]), records)?, database.rows()))
        };
        assert_eq!(three_ways(Doubt::SKIPPED_FIELD, "out:debt", 1, run), (old.into(), Some("1|0|kept".into())));
    }
}

#[test]
fn a_skipped_field_is_no_doubt_in_an_optional_column_or_without_an_upsert() {
    let database = Database::with(ACCOUNTS);
    let sink = || PostgresSink::to(database.connection(), "t");
    assert_eq!(write(Way::Without, sink().upsert(["id"]).optional_columns(["debt"]), &[PAID]).unwrap(), []);
    assert_eq!(write(Way::Without, sink(), &[Account { id: 2, debt: 0 }]).unwrap(), []);
    assert_eq!(database.rows(), "1|0|kept\n2|0|");
}

#[test]
fn doubt_guessed_field() {
    let wanted = (vec![json!({"id": 1, "debt": 0})], None);
    let fields = || [("id", FieldType::I64), ("debt", FieldType::Optional(FieldType::I64.into()))];
    assert_eq!(three_ways(Doubt::GUESSED_FIELD, "out:debt", 1, |way| into_lake!(way, "delta", &[PAID])), wanted);
    let declared = |way| into_lake!(way, "delta", &[PAID], schema(fields()));
    assert_eq!(three_ways(Doubt::GUESSED_FIELD, "out:debt", 1, declared), wanted);
}

#[test]
fn a_skipped_none_is_no_guess() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Noted {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<i64>,
    }
    let (records, wanted) = (&[Noted { note: None }], (vec![], vec![json!({"note": null})]));
    let fields = [("note", FieldType::Optional(FieldType::I64.into()))];
    assert_eq!(into_lake!(Way::Without, "delta", records).unwrap(), wanted);
    assert_eq!(into_lake!(Way::Without, "delta", records, schema(fields)).unwrap(), wanted);
}

#[test]
fn doubt_field_without_column() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Misspelled {
        id: i32,
        value: Option<i64>,
    }
    assert_eq!(three_ways(Doubt::FIELD_WITHOUT_COLUMN, "in:value", 1, from_postgres::<Misspelled>).0.value, None);
}

#[test]
fn an_alias_has_its_column() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "v", alias = "amount")]
        value: Option<i64>,
    }
    assert_eq!(from_postgres(Way::With).unwrap(), (vec![], Renamed { value: Some((1 << 53) + 1) }));
}

#[test]
fn an_alias_has_its_column_beside_a_field_without_one() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "v")]
        value: i64,
        note: Option<String>,
    }
    let (raised, _) = from_postgres::<Renamed>(Way::Without).unwrap();
    assert_eq!(Vec::from_iter(raised.iter().map(|one| &one.place)), ["in:note"]);
}

#[test]
fn doubt_rounded_integer() {
    assert_eq!(three_ways(Doubt::ROUNDED_INTEGER, "in", 1, from_postgres::<One<f64>>).0.v, 9_007_199_254_740_992.0);
}

#[test]
fn doubt_rounded_integer_from_csv() {
    let run = |way, text: &str| {
        let place = TempDir::new().unwrap();
        std::fs::write(place.path().join("a"), text).unwrap();
        first(way, |graph| {
            graph.source("in", FileSource::directory(place.path()).existing_files(true).csv::<One<f32>>())
        })
    };
    assert_eq!(three_ways(Doubt::ROUNDED_INTEGER, "in", 1, |way| run(way, "v\n-16777217\n")).0.v, -16_777_216.0);
    assert_eq!(run(Way::With, "v\n16777218\n").unwrap(), (vec![], One { v: 16_777_218.0 }));
}

#[test]
fn doubt_rounded_integer_into_postgres() {
    for (column, exact) in [("float8", 1_i64 << 53), ("float4", 1 << 24)] {
        let (rounded, _) = three_ways(Doubt::ROUNDED_INTEGER, "out:v", 1, |way| into_column(way, column, exact + 1));
        assert_eq!(into_column(Way::With, column, exact).unwrap(), (vec![], rounded));
    }
}

#[test]
fn a_large_float_is_no_rounded_integer() {
    assert_eq!(into_column(Way::With, "float8", 1.234_567_890_123_456_7e25_f64).unwrap().0, []);
    assert_eq!(into_column(Way::With, "float4", 1.234_567e12_f32).unwrap().0, []);
}

#[test]
fn doubt_nan_as_null() {
    for (is_csv, wanted) in [(false, r#"{"v":[null]}"#), (true, "[null]")] {
        let run = |way| {
            let (place, records) = (TempDir::new().unwrap(), &[One { v: vec![f64::NAN] }]);
            let raised = match is_csv {
                true => write(way, FileSink::csv(place.path()), records)?,
                false => write(way, FileSink::json(place.path()), records)?,
            };
            Ok((raised, lines_in(place.path()).pop().unwrap()))
        };
        assert_eq!(three_ways(Doubt::NAN_AS_NULL, "out", 1, run).0, wanted);
    }
}

#[test]
fn doubt_nan_as_null_in_kafka() {
    for is_keyed in [false, true] {
        let run = |way| {
            let (topic, value) = (topic(), One { v: f32::INFINITY });
            let raised = match is_keyed {
                true => write(way, KafkaSink::to(brokers(), &topic).keyed_json(), &[(1, value)])?,
                false => write(way, KafkaSink::to(brokers(), &topic).values(Json), &[value])?,
            };
            Ok((raised, first_value(&topic)))
        };
        assert_eq!(three_ways(Doubt::NAN_AS_NULL, "out", 1, run).0, r#"{"v":null}"#);
    }
}

fn first_value(topic: &str) -> String {
    let look = || Ok(read_committed(brokers(), topic).unwrap().first().map(|record| record.value_text()));
    wait_until(LIMIT, "a record", look).unwrap()
}

#[test]
fn doubt_nan_as_null_in_postgres() {
    assert_eq!(into_column(Way::With, "float8[]", vec![f64::NAN]).unwrap(), (vec![], "{NaN}".into()));
    assert_eq!(three_ways(Doubt::NAN_AS_NULL, "out:v", 1, |way| into_column(way, "jsonb", vec![f64::NAN])).0, "[null]");
}

#[test]
fn doubt_cut_decimal() {
    let (prices, cents) =
        (&[12_390, 12_300].map(|n| One { v: Decimal::new(n, 4) }), ColumnType::Decimal { precision: 6, scale: 2 });
    for lake in LAKES {
        let run = |way| into_lake!(way, lake, prices, column_type("v", cents));
        assert_eq!(three_ways(Doubt::CUT_DECIMAL, "out:v", 1, run).0, vec![json!({"v": "1.23"}); 2]);
    }
}
