//! One table of types goes through every sink and comes back through every source, with a kill in between.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::process::Command;

use chrono::{DateTime, NaiveDate, NaiveTime, TimeDelta, Utc};
use millpond::objects::FieldType::{self, Bool, Bytes, F32, F64, I32, I64, List, Map, Optional, Struct, Text};
use millpond::objects::{ColumnType, ObjectSink};
use millpond_chaos::Process;
use rust_decimal::Decimal;
use uuid::Uuid;

use super::*;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Open,
    Paid,
}

struct Column {
    name: &'static str,
    postgres: &'static str,
    avro: Value,
    protobuf: &'static str,
    declared: FieldType,
    /// The documented forms in the `LAKES`, if they differ from those in JSON.
    in_lakes: Option<Value>,
}

/// Each field has a value for even rows and one for odd rows, and then the parts of its `Column`.
macro_rules! table {
    ($($(#[$note:meta])? $name:ident: $type:ty = $values:expr,
        $postgres:literal, $avro:expr, $protobuf:literal, $declared:expr $(=> $in_lakes:tt)?;)*) => {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        struct Row {
            id: u32,
            $($(#[$note])? $name: $type,)*
        }

        fn row(id: u32) -> Row {
            Row { id, $($name: $values.into_iter().nth(id as usize % 2).unwrap(),)* }
        }

        fn columns() -> Vec<Column> {
            vec![$(Column {
                name: stringify!($name),
                postgres: $postgres,
                avro: json!($avro),
                protobuf: $protobuf,
                declared: $declared,
                in_lakes: [$(json!($in_lakes))?].into_iter().next(),
            }),*]
        }
    };
}

table! {
    whole: i64 = [i64::MAX, i64::MIN], "bigint", "long", "int64", I64;
    ratio: f64 = [0.1 + 0.2, -1e300], "float8", "double", "double", F64;
    small: f32 = [0.1, -2.5], "float4", "float", "float", F32;
    flag: bool = [true, false], "bool", "boolean", "bool", Bool;
    words: String = parsed([" a,\"b\";'c'\t\\N\r\n{é🦆} ", ""]), "text", "string", "string", Text;
    photo: Vec<u8> = [vec![0, 255, 92, 10], vec![]], "bytea", "bytes", "bytes", Bytes;
    price: Decimal = parsed(["-12345678901234567890.12", "0.01"]),
        "numeric", json!({"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}), "string", Text;
    day: NaiveDate = parsed(["1969-12-31", "9999-02-28"]), "date", logical("int", "date"), "google.type.Date", Text;
    clock: NaiveTime = parsed(["23:59:59.999999", "00:00:00"]),
        "time", logical("long", "time-micros"), "google.type.TimeOfDay", Text;
    instant: DateTime<Utc> = parsed(["1969-12-31T23:59:59.999999Z", "2026-07-01T00:00:00Z"]),
        "timestamptz", logical("long", "timestamp-micros"), "google.protobuf.Timestamp", Text
        => ["1969-12-31 23:59:59.999999+00:00", "2026-07-01 00:00:00+00:00"];
    wait: Duration = [Duration::from_millis(172_890_005), Duration::ZERO],
        "interval", avro_duration("Wait"), "google.protobuf.Duration", fields([("secs", I64), ("nanos", I64)]);
    span: TimeDelta = [TimeDelta::milliseconds(90_500), TimeDelta::zero()],
        "interval", avro_duration("Span"), "google.protobuf.Duration", fields([("_1", I64), ("_2", I32)])
        => [{"_1": 90, "_2": 500_000_000}, {"_1": 0, "_2": 0}];
    uid: Uuid = [Uuid::from_u128(u128::MAX - 1), Uuid::nil()], "uuid", logical("string", "uuid"), "string", Text;
    status: Status = [Status::Paid, Status::Open],
        "status", json!({"type": "enum", "name": "Status", "symbols": ["open", "paid"]}), "Status", Text;
    maybe: Option<i64> = [Some(0), None], "bigint", ["null", "long"], "optional int64", Optional(I64.into());
    items: Vec<String> = [parsed(["NULL", "a,\"}", ""]).into(), vec![]],
        "text[]", json!({"type": "array", "items": "string"}), "repeated string", List(Text.into());
    tags: HashSet<String> = [('a'..='h').map(String::from).collect(), HashSet::new()],
        "text[]", json!({"type": "array", "items": "string"}), "repeated string", List(Text.into())
        => [["a", "b", "c", "d", "e", "f", "g", "h"], []];
    stock: HashMap<String, i64> = [('a'..).map(String::from).zip([i64::MAX, -1, 0, 1]).collect(), HashMap::new()],
        "jsonb", json!({"type": "map", "values": "long"}), "map<string, int64>", Map(Text.into(), I64.into())
        => [[["a", i64::MAX], ["b", -1], ["c", 0], ["d", 1]], []];
    line: Line = [Line { count: -2, item: "tea".into() }, Line { count: 0, item: String::new() }],
        "jsonb", record("Line", json!({"count": "long", "item": "string"})), "Line", fields([("count", I64), ("item", Text)]);
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String> = [Some("n".into()), None], "text", ["null", "string"], "optional string", Optional(Text.into());
    // Postgres and Avro never see the 0, so they need it as their default. CSV gets an empty cell, which its source refuses.
    #[serde(default, skip_serializing_if = "is_zero")]
    debt: i64 = [500, 0], "bigint DEFAULT 0", "long", "int64", Optional(I64.into()) => [500, 0];
}

fn parsed<T: std::str::FromStr<Err: std::fmt::Debug>, const N: usize>(texts: [&str; N]) -> [T; N] {
    texts.map(|text| text.parse().unwrap())
}

fn fields(fields: [(&str, FieldType); 2]) -> FieldType {
    Struct(fields.map(|(name, of)| (name.into(), of)).into())
}

fn schemas() -> [(&'static str, Schema); 3] {
    let mut avro = vec![json!({"name": "id", "type": "long"})];
    let mut protobuf =
        "enum Status { open = 0; paid = 1; } message Line { int64 count = 1; string item = 2; } uint32 id = 1;"
            .to_owned();
    for (Column { name, avro: of, protobuf: kind, .. }, number) in columns().into_iter().zip(2..) {
        avro.push(match name {
            "debt" => json!({"name": name, "type": of, "default": 0}),
            "note" => json!({"name": name, "type": of, "default": null}),
            _ => json!({"name": name, "type": of}),
        });
        protobuf += &format!(" {kind} {name} = {number};");
    }
    let checked = json!({"$schema": "http://json-schema.org/draft-07/schema#", "type": "object", "required": ["id"]});
    [
        ("avro", Schema::avro(json!({"type": "record", "name": "Row", "fields": avro}).to_string())),
        ("protobuf", proto(&protobuf)),
        ("json-schema", Schema::json(checked.to_string())),
    ]
}

const SOURCES: [&str; 7] = ["json", "csv", "postgres", "kafka", "avro", "protobuf", "json-schema"];
const SETTINGS: &str = "MILLPOND_TABLE_OF_TYPES";

#[derive(Serialize, Deserialize)]
struct Settings {
    place: PathBuf,
    brokers: String,
    topics: [String; 4],
    registry: String,
    postgres: String,
    catalog: String,
}

/// Only a graceful stop makes a checkpoint, so a start after a kill replays every batch.
fn start(Settings { place, brokers, topics, registry, postgres, catalog }: &Settings) -> Result<Running> {
    let builder = StreamingContext::builder(&topics[0]).directory(place.join("pond")).partitions(1);
    let builder = builder.batch_interval(milliseconds(200)).checkpoint_interval(minutes(60));
    let context = builder.graceful_stop_timeout(LIMIT).open(|graph| {
        let rows = graph.source("in", FileSource::directory(place.join("in")).json::<u32>()).map(row);
        let files = |name: &str| FileSource::glob(format!("{}/{name}/batch-*/*", place.display()));
        let kafka = |topic: &str| KafkaSource::subscribe(brokers, [topic]);
        rows.clone().sink("json", FileSink::json(place.join("json")));
        // CSV cannot carry a skipped 0.
        rows.clone().map(|row| Row { debt: row.debt + 1, ..row }).sink("csv", FileSink::csv(place.join("csv")));
        rows.clone().sink("postgres", PostgresSink::to(postgres, "t"));
        rows.clone().sink("kafka", KafkaSink::to(brokers, &topics[0]).json());
        let changes = PostgresSource::table(postgres, "t").slot("table_of_types").changes::<Row>();
        let mut back = vec![
            graph.source("from-json", files("json").json::<Row>()),
            graph.source("from-csv", files("csv").csv::<Row>()).map(|row| Row { debt: row.debt - 1, ..row }),
            graph.source("from-postgres", changes).flat_map(new_row),
            graph.source("from-kafka", kafka(&topics[0]).json::<Row>()),
        ];
        let registry = SchemaRegistry::at(registry);
        for ((name, schema), topic) in schemas().into_iter().zip(&topics[1..]) {
            rows.clone().sink(name, KafkaSink::to(brokers, topic).values(registry.format(schema)?));
            back.push(graph.source(&format!("from-{name}"), kafka(topic).with_decoder(registry.decoder::<Row>())));
        }
        for (rows, name) in back.into_iter().zip(SOURCES.map(|name| format!("back-{name}"))) {
            rows.sink(&name, FileSink::json(place.join(&name)));
        }
        macro_rules! lake {
            ($lake:literal, $sink:expr) => {
                for name in [$lake, concat!($lake, "-declared")] {
                    let declared = columns().into_iter().map(|column| (column.name, column.declared));
                    let sink = $sink(&place.join(name));
                    let sink = if name == $lake { sink } else { sink.schema(declared.chain([("id", I64)])) };
                    let sink = sink.column_type("price", ColumnType::Decimal { precision: 30, scale: 2 });
                    let sink = sink.column_type("day", ColumnType::Date).column_type("clock", ColumnType::Time);
                    let sink = sink.column_type("instant", ColumnType::Timestamp).column_type("uid", ColumnType::Uuid);
                    rows.clone().sink(name, sink);
                }
            };
        }
        lake!("parquet", |path: &Path| ObjectSink::parquet(path).object_interval(milliseconds(200)));
        lake!("delta", |path: &Path| DeltaSink::to(path).commit_interval(Duration::ZERO));
        lake!("iceberg", |path: &Path| IcebergSink::to(catalog, iceberg_name(path)).commit_interval(Duration::ZERO));
        Ok(())
    });
    context?.start()
}

#[test]
#[ignore = "the program of a process that another test kills"]
fn victim() {
    if let Ok(settings) = std::env::var(SETTINGS) {
        start(&serde_json::from_str(&settings).unwrap()).unwrap().await_termination().unwrap();
    }
}

#[test]
fn a_table_of_types_passes_every_sink_and_every_source_with_a_kill() {
    let types =
        Vec::from_iter(columns().iter().map(|column| format!("{} {}", column.name, column.postgres))).join(", ");
    let sql = format!("CREATE TYPE status AS ENUM ('open', 'paid'); CREATE TABLE t (id int PRIMARY KEY, {types})");
    let place = TempDir::new().unwrap();
    let settings = Settings {
        place: place.path().into(),
        brokers: brokers().into(),
        topics: [(); 4].map(|()| topic()),
        registry: registry_url().into(),
        postgres: Database::with(&sql).connection(),
        catalog: IcebergCatalog::shared().url(),
    };
    for ((_, schema), topic) in schemas().into_iter().zip(&settings.topics[1..]) {
        registered(topic, schema);
    }
    let at = |name: &str| place.path().join(name);
    let back = |source: &str| lines_in(&at(&format!("back-{source}")));
    let all_have = |count: usize| SOURCES.iter().all(|source| back(source).len() >= count);

    std::fs::create_dir(at("in")).unwrap();
    std::fs::write(at("in/a"), "0\n1\n").unwrap();
    let mut victim = Command::new(std::env::current_exe().unwrap());
    victim.args(["values::table::victim", "--exact", "--ignored", "--nocapture"]);
    victim.env(SETTINGS, json!(settings).to_string());
    let mut victim = Process::start(victim, "", &at("said")).unwrap();
    victim.wait_while_alive(LIMIT, "two rows from each source", || Ok(all_have(2))).unwrap();
    victim.kill().unwrap();

    std::fs::write(at("in/b"), "2\n3\n").unwrap();
    let running = start(&settings).unwrap();
    let look = || Ok((running.await_termination_for(milliseconds(50)).unwrap() || all_have(4)).then_some(()));
    wait_until(LIMIT, "four rows from each source", look).unwrap();
    running.stop_gracefully().unwrap();

    for source in SOURCES {
        let mut rows = Vec::from_iter(back(source).iter().map(|line| serde_json::from_str::<Row>(line).unwrap()));
        rows.sort_by_key(|row| row.id);
        assert_eq!(rows, [0, 1, 2, 3].map(row), "{source}");
    }
    for (lake, name) in LAKES.into_iter().flat_map(|lake| [(lake, lake.into()), (lake, format!("{lake}-declared"))]) {
        let mut rows = rows_in(lake, &at(&name));
        rows.sort_by_key(|row| row["id"].as_u64());
        assert_eq!(Vec::from_iter(rows.iter().map(|row| row["id"].clone())), [0, 1, 2, 3], "{name}");
        for (found, id) in rows.iter().zip(0..) {
            for Column { name: column, in_lakes, .. } in columns() {
                let wanted = in_lakes.map_or(json!(row(id))[column].clone(), |forms| forms[id as usize % 2].clone());
                assert_eq!(found.get(column), Some(&wanted), "{column} of row {id} in {name}");
            }
        }
    }
}

#[test]
fn the_csv_source_refuses_the_empty_cell_of_a_skipped_number() {
    let place = TempDir::new().unwrap();
    write(FileSink::csv(place.path()), &[row(1)]).unwrap();
    let files = FileSource::glob(format!("{}/batch-*/*", place.path().display()));
    let error = first(|graph| graph.source("in", files.csv::<Row>())).unwrap_err();
    assert!(format!("{error:#}").contains("column `debt` is empty"), "{error:#}");
}

#[test]
fn a_declared_column_keeps_the_variant_of_an_enum() {
    #[derive(Clone, Serialize, Deserialize)]
    enum Entry {
        Closed,
        Deposit(i64),
        Moved(i64, i64),
        Withdrawal { sum: i64 },
    }
    let entries =
        [Entry::Closed, Entry::Deposit(5), Entry::Moved(1, 2), Entry::Withdrawal { sum: 5 }].map(|v| One { v });
    let wanted = [r#""Closed""#, r#"{"Deposit":5}"#, r#"{"Moved":[1,2]}"#, r#"{"Withdrawal":{"sum":5}}"#];
    let place = TempDir::new().unwrap();
    write(DeltaSink::to(place.path()).schema([("v", FieldType::Json)]), &entries).unwrap();
    assert_eq!(rows_in("delta", place.path()), wanted.map(|text| json!({"v": text})));
}

#[test]
fn a_signed_column_refuses_the_largest_unsigned_integer() {
    let (places, large) = ([(); 2].map(|()| TempDir::new().unwrap()), &[One { v: u64::MAX }]);
    let kafka = |schema| KafkaSink::to(brokers(), topic()).values(registry().format(schema).unwrap());
    let outcomes = [
        write(DeltaSink::to(places[0].path()), large),
        write(DeltaSink::to(places[1].path()).schema([("v", I64)]), large),
        write(PostgresSink::to(Database::with("CREATE TABLE t (v bigint)").connection(), "t"), large),
        write(kafka(Schema::avro(record("Row", json!({"v": "long"})).to_string())), large),
        write(kafka(proto("int64 v = 1;")), large),
    ];
    for error in outcomes.map(|outcome| format!("{:#}", outcome.unwrap_err())) {
        assert!(error.contains("does not fit") || error.contains("out of range"), "{error}");
    }
}
