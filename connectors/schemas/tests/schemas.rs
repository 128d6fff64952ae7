//! The formats without a server: the record brings its schema, as in a plan.

use std::collections::{BTreeMap, HashMap, HashSet};

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use millpond_connector::sink::Format;
use millpond_connector::source::lookup::{Answer, Answered};
use millpond_connector::source::{Decode, KeyedChange, RecordDetails, RecordRef, RowEdit};
use proptest::prelude::*;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use millpond_schemas::{Schema, SchemaDecoder, SchemaRegistry};

fn registry() -> SchemaRegistry {
    SchemaRegistry::at("no server")
}

fn write(schema: &Schema, value: &impl Serialize) -> Result<Vec<u8>, String> {
    let written = registry().format(schema.clone()).and_then(|format| format.write(value));
    written.map(|bytes| bytes.expect("no tombstone")).map_err(|error| error.to_string())
}

fn decode<T: DeserializeOwned + Send + 'static>(
    decoder: SchemaDecoder<T>,
    schema: &Schema,
    record: RecordRef<'_>,
) -> Result<T, String> {
    let answer = Answer::of(serde_json::to_vec(schema).unwrap());
    let answers = [4, 16].map(|bytes| Answered { is_for_key: false, question: vec![0; bytes], answer: answer.clone() });
    decoder.decode(&record.with_answers(&answers)).map_err(|error| error.to_string())
}

fn read<T: DeserializeOwned + Send + 'static>(schema: &Schema, bytes: &[u8]) -> Result<T, String> {
    decode(registry().decoder(), schema, RecordRef::new("t", 0, 0, Some(bytes)))
}

fn record(name: &str, fields: Json) -> Json {
    let fields = fields.as_object().unwrap().iter().map(|(name, of)| json!({"name": name, "type": of}));
    json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
}

fn logical(of: &str, name: &str) -> Json {
    json!({"type": of, "logicalType": name})
}

fn avro(schema: Json) -> Schema {
    Schema::avro(schema.to_string())
}

fn proto(body: &str) -> Schema {
    Schema::protobuf(format!("syntax = \"proto3\"; package shop; {body}"))
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Status {
    Open,
    Paid,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    id: uuid::Uuid,
    sum: Decimal,
    tip: Option<Decimal>,
    at: DateTime<Utc>,
    day: NaiveDate,
    opens: NaiveTime,
    status: Status,
    note: Option<String>,
    rate: f64,
    photo: Vec<u8>,
    counts: HashMap<i32, i64>,
    tags: HashSet<String>,
    parts: Vec<Order>,
}

fn order_schemas() -> [Schema; 3] {
    let fields = json!({
        "id": logical("string", "uuid"),
        "sum": {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 18},
        "tip": ["null", {"type": "fixed", "name": "Tip", "size": 9, "logicalType": "decimal", "precision": 20, "scale": 2}],
        "at": logical("long", "timestamp-micros"), "day": logical("int", "date"), "opens": logical("long", "time-micros"),
        "status": {"type": "enum", "name": "Status", "symbols": ["Open", "Paid"]},
        "note": ["string", "null"], "rate": "double", "photo": "bytes",
        "counts": {"type": "map", "values": "long"}, "tags": {"type": "array", "items": "string"}, "parts": {"type": "array", "items": "Sale"},
    });
    let message = r#"import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto"; import "google/type/date.proto";
        import "google/type/timeofday.proto"; import "confluent/type/decimal.proto"; import "confluent/meta.proto";
        enum Status { Open = 0; Paid = 1; }
        message Sale {
            string id = 1; confluent.type.Decimal sum = 2 [(confluent.field_meta) = { doc: "EUR" }]; optional string tip = 3;
            google.protobuf.Timestamp at = 4; google.type.Date day = 5; google.type.TimeOfDay opens = 6; Status status = 7;
            google.protobuf.StringValue note = 8; double rate = 9; bytes photo = 10; map<int32, sint64> counts = 11;
            repeated string tags = 12; repeated Sale parts = 13;
        }"#;
    [avro(record("shop.Sale", fields)), proto(message), Schema::json(r#"{"required": ["id"]}"#)]
}

fn orders() -> impl Strategy<Value = Order> {
    let maps =
        (prop::collection::hash_map(any::<i32>(), any::<i64>(), 0..5), prop::collection::hash_set(".{0,3}", 0..5));
    let plain = any::<(u128, i64, Option<i64>, Option<String>, f64, Vec<u8>)>();
    (plain, -1_i64 << 55..1 << 57, maps).prop_map(|((id, sum, tip, note, rate, photo), micros, (counts, tags))| {
        let (at, status) =
            (DateTime::from_timestamp_micros(micros).unwrap(), if sum < 0 { Status::Open } else { Status::Paid });
        let (id, sum, tip) = (uuid::Uuid::from_u128(id), Decimal::new(sum, 4), tip.map(|tip| Decimal::new(tip, 2)));
        let part = Order {
            id,
            sum,
            tip,
            at,
            day: at.date_naive(),
            opens: at.time(),
            status,
            note,
            rate,
            photo,
            counts,
            tags,
            parts: Vec::new(),
        };
        Order { parts: vec![part.clone()], ..part }
    })
}

proptest! {
    #![proptest_config(millpond_test_support::cases(24))]

    #[test]
    fn ordinary_types_come_back_with_the_same_bytes_and_damage_causes_no_panic(order in orders(), at: usize, byte: u8) {
        for schema in order_schemas() {
            let mut bytes = write(&schema, &order).unwrap();
            let back: Order = read(&schema, &bytes).unwrap();
            prop_assert_eq!(&back, &order);
            prop_assert_eq!(&write(&schema, &back).unwrap(), &bytes);
            let at = 5 + at % (bytes.len() - 5);
            bytes[at] = byte;
            let _ = read::<Json>(&schema, &bytes);
        }
    }

    #[test]
    fn another_implementation_of_avro_reads_and_writes_the_same(order in orders()) {
        let [schema, ..] = order_schemas();
        let theirs = apache_avro::Schema::parse_str(json!(schema)["text"].as_str().unwrap()).unwrap();
        let reader = apache_avro::reader::datum::GenericDatumReader::builder(&theirs).build().unwrap();
        let value = reader.read_value(&mut &write(&schema, &order).unwrap()[5..]).unwrap();
        let (writer, mut bytes) = (apache_avro::writer::datum::GenericDatumWriter::builder(&theirs).build().unwrap(), vec![0; 5]);
        writer.write_value(&mut bytes, value).unwrap();
        prop_assert_eq!(read::<Order>(&schema, &bytes).unwrap(), order);
    }
}

#[test]
fn the_name_of_a_record_chooses_its_branch() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Entry {
        Deposit { cents: i64 },
        Withdrawal { cents: i64 },
    }
    let referring = |schema: Schema, name| schema.reference(name, name, avro(record(name, json!({"cents": "long"}))));
    let names = ["bank.Deposit", "bank.Withdrawal"];
    let schema = names.into_iter().fold(avro(json!(names)), referring);
    let bytes = write(&schema, &Entry::Withdrawal { cents: 5 }).unwrap();
    assert_eq!((&bytes[5..], read(&schema, &bytes)), (&[2, 10][..], Ok(Entry::Withdrawal { cents: 5 })));
    assert!(write(&schema, &json!({"cents": 5})).unwrap_err().contains("fits both bank.Deposit and bank.Withdrawal"));
}

#[test]
fn what_would_lose_a_part_is_not_written() {
    let cents = json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2});
    let with = |of| avro(record("R", json!({"a": of})));
    let checked = Schema::json(r#"{"properties": {"a": {"$ref": "a.json"}}}"#).reference(
        "a.json",
        "a",
        Schema::json(r#"{"type": "integer"}"#),
    );
    for (schema, value, why) in [
        (with(json!(["null", cents])), json!({"a": "1.234"}), "field `a`: this text does not fit 4 digits with 2"),
        (with(cents), json!({"a": 100}), "4 digits"),
        (with(json!("int")), json!({"a": 1_u64 << 31}), "the type int"),
        (with(json!("double")), json!({"a": "1"}), "the type double"),
        (with(json!("int")), json!({"a": 1, "b": 2}), "field `b`: R has no such field"),
        (with(json!("int")), json!({}), "field `a`: no value"),
        (with(logical("long", "timestamp-millis")), json!({"a": "2026-01-01T00:00:00"}), "with a zone"),
        (proto("message R { int64 a = 1; }"), json!({"a": null}), "not `optional`"),
        (proto("message R { oneof o { int64 a = 1; int64 b = 2; } }"), json!({"a": 0, "b": 0}), "`oneof`"),
        (proto("message R {}").message("S"), json!({}), "no message S"),
        (checked, json!({"a": "1"}), "want integer"),
    ] {
        let error = write(&schema, &value).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_field_gets_the_form_of_its_type() {
    let wide = avro(logical("bytes", "big-decimal"));
    let digits = "12345678901234567890.123456789012345678";
    let bytes = write(&wide, &digits).unwrap();
    assert_eq!((read(&wide, &bytes), read(&wide, &bytes)), (Ok(digits.to_owned()), Ok(digits.parse::<f64>().unwrap())));
    assert_eq!(read::<Decimal>(&wide, &bytes).unwrap().to_string(), "12345678901234567890.123456789");
    let local = avro(json!({"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"}));
    let (bytes, time) = (write(&local, &-1).unwrap(), "1969-12-31T23:59:59.999999".parse::<NaiveDateTime>().unwrap());
    assert_eq!((read(&local, &bytes), read(&local, &bytes)), (Ok(-1_i64), Ok(time)));
}

#[test]
fn a_reader_schema_brings_its_names_and_defaults() {
    let evolved = |old: Schema, value: Json, new| {
        let bytes = write(&old, &value).unwrap();
        decode::<Json>(registry().decoder().reader_schema(new).unwrap(), &old, RecordRef::new("t", 0, 0, Some(&bytes)))
            .unwrap()
    };
    let old = record("R", json!({"old": "int", "gone": "int", "e": {"type": "enum", "name": "E", "symbols": ["NEW"]}}));
    let new = json!({"type": "record", "name": "R", "fields": [
        {"name": "new", "aliases": ["old"], "type": ["null", "long"]},
        {"name": "e", "type": {"type": "enum", "name": "E", "symbols": ["OTHER"], "default": "OTHER"}},
        {"name": "fee", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}, "default": "\u{ff}"},
    ]});
    assert_eq!(
        evolved(avro(old), json!({"old": 1, "gone": 2, "e": "NEW"}), avro(new)),
        json!({"new": 1, "e": "OTHER", "fee": "-0.01"})
    );
    let (old, new) = (proto("message R { int32 old = 1; }"), proto("message R { int64 new = 1; string more = 2; }"));
    assert_eq!(evolved(old, json!({"old": 1}), new), json!({"new": 1, "more": ""}));
}

#[test]
fn a_nested_message_is_found_by_a_prefix_or_a_header() {
    struct Guid(Vec<u8>);
    impl RecordDetails for Guid {
        fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
            (index == 0).then_some(("__value_schema_id", Some(&self.0)))
        }
    }
    let (schema, value) = (
        proto("message A {} message B { message C { int64 c = 1; } }").message("B.C"),
        BTreeMap::from([("c".to_owned(), 5)]),
    );
    let bytes = write(&schema, &value).unwrap();
    assert_eq!((&bytes[5..], read(&schema, &bytes)), (&[4, 2, 0, 8, 5][..], Ok(value.clone())));
    let header = Guid([&[1][..], &[0; 16], &[4, 2, 0]].concat());
    assert_eq!(
        decode(registry().decoder(), &schema, RecordRef::new("t", 0, 0, Some(&[8, 5])).with_details(&header)),
        Ok(value)
    );
}

#[test]
fn a_small_record_cannot_take_all_memory_or_the_stack() {
    let nulls = avro(json!({"type": "array", "items": "null"}));
    assert!(read::<Json>(&nulls, b"\0\0\0\0\0\xfe\xff\xff\xff\x7f\0").unwrap_err().contains("more values"));
    let chain = avro(record("Link", json!({"next": ["null", "Link"]})));
    assert!(read::<Json>(&chain, &[vec![0; 5], vec![2; 100_000]].concat()).unwrap_err().contains("100 levels"));
}

#[test]
fn a_schema_keeps_its_layout_in_plans() {
    let stored = r#"{"kind":"AVRO","text":"a","references":[{"name":"n","subject":"s","schema":{"kind":"JSON","text":"b","references":[]}}]}"#;
    assert_eq!(serde_json::to_string(&Schema::avro("a").reference("n", "s", Schema::json("b"))).unwrap(), stored);
}

#[test]
fn a_password_in_the_url_is_not_shown() {
    assert_eq!(
        format!("{:?}", SchemaRegistry::at("https://ada:s/e@cret@host/")),
        r#"SchemaRegistry { urls: ["https://host"], .. }"#
    );
}

#[test]
fn debezium_keeps_the_order_of_a_key_and_completes_a_row() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Item {
        price: Decimal,
        note: String,
        photo: Vec<u8>,
    }
    type Change = millpond_schemas::DebeziumChange<(u8, u8), Item>;
    let price = record("io.debezium.data.VariableScaleDecimal", json!({"scale": "int", "value": "bytes"}));
    let row = record("Value", json!({"price": price, "note": "string", "photo": "bytes"}));
    let schema = avro(record("Envelope", json!({"op": "string", "after": ["null", row]})));
    let answers = [Answered {
        is_for_key: false,
        question: vec![0; 4],
        answer: Answer::of(serde_json::to_vec(&schema).unwrap()),
    }];
    let edit = |op: &str, cents: u8, large: &str| {
        let after = json!({"price": {"scale": 2, "value": [cents]}, "note": large, "photo": large.as_bytes()});
        let value = write(&schema, &json!({"op": op, "after": after})).unwrap();
        let record =
            RecordRef::new("t", 0, 0, Some(&value)).with_key(Some(br#"{"z": 1, "a": 2}"#)).with_answers(&answers);
        millpond_schemas::Debezium::with_registry(&registry()).decode(&record).and_then(Change::into_edit)
    };
    let old = Item { price: Decimal::new(5, 2), note: "n".into(), photo: b"n".into() };
    assert_eq!(edit("r", 5, "n").unwrap(), ((1, 2), RowEdit::Put(old.clone())));
    let Ok((_, RowEdit::Patch(patch))) = edit("u", 7, "__debezium_unavailable_value") else { panic!("no patch") };
    assert_eq!(Change::patch(Some(&old), &patch).unwrap(), Item { price: Decimal::new(7, 2), ..old });
    assert!(Change::patch(None, &patch).is_err() && edit("t", 0, "").is_err());
    assert_eq!(edit("d", 0, "").unwrap().1, RowEdit::Remove);
}

#[test]
fn a_reader_schema_keeps_the_branch_of_a_union() {
    let schema = avro(json!(["string", "bytes", logical("long", "timestamp-millis")]));
    let read = |body: &[u8]| {
        let decoder = registry().decoder::<()>().reader_schema(schema.clone()).unwrap();
        let answer = Answer::of(serde_json::to_vec(&schema).unwrap());
        let (answers, bytes) =
            ([Answered { is_for_key: false, question: vec![0; 4], answer }], [&[0; 5], body].concat());
        let shown =
            decoder.read(&RecordRef::new("t", 0, 0, Some(&bytes)).with_answers(&answers), |decoded| match decoded {
                millpond_schemas::Decoded::Value(value) => Ok(format!("{value:?}")),
                millpond_schemas::Decoded::Json(..) => Err("it is Avro".into()),
            });
        shown.unwrap()
    };
    for (body, branch) in [(&[0, 2, b'a'][..], "Text"), (&[2, 2, 0xff], "Bytes"), (&[4, 2], "Time")] {
        assert!(read(body).starts_with(branch), "{}", read(body));
    }
}
