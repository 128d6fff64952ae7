//! Durations and JSON in Avro, Protobuf and Debezium's envelopes. Each type gets the form that it asks for.

use std::collections::BTreeMap;

use chrono::TimeDelta;
use millpond::schemas::Debezium;
use millpond::sink::Json;
use millpond_chaos::{Outgoing, Producer};

use super::*;

fn avro(of: Value) -> Schema {
    Schema::avro(record("Row", json!({"v": of})).to_string())
}

/// Returns the bytes after the id of the schema.
fn bytes(schema: &Schema, v: impl Serialize) -> Result<Vec<u8>> {
    Ok(registry().format(schema.clone())?.write(&One { v })?.unwrap().split_off(5))
}

fn topic_with(schema: Schema, v: Value) -> String {
    let topic = topic();
    write(KafkaSink::to(brokers(), &topic).values(registered(&topic, schema)), &[One { v }]).unwrap();
    topic
}

fn read<T: Record>(topic: &str) -> Result<T> {
    let source = KafkaSource::subscribe(brokers(), [topic]).with_decoder(registry().decoder::<One<T>>());
    first(|graph| graph.source("in", source)).map(|one| one.v)
}

#[test]
fn a_duration_takes_the_unit_of_a_time_in_avro() {
    for (of, name, count) in [("int", "time-millis", 9000), ("long", "time-micros", 9_000_000)] {
        let (schema, wanted) = (avro(logical(of, name)), bytes(&avro(json!(of)), count).unwrap());
        assert_eq!(bytes(&schema, Duration::from_secs(9)).unwrap(), wanted);
        assert_eq!(bytes(&schema, TimeDelta::seconds(9)).unwrap(), wanted);
    }
}

#[test]
fn a_duration_still_fits_a_record_or_a_list_of_its_parts() {
    let parts = avro(record("Parts", json!({"nanos": "int", "secs": "long"})));
    assert_eq!(bytes(&parts, Duration::new(9, 1)).unwrap(), [2, 18]);
    let parts = proto("message Parts { uint64 secs = 1; uint32 nanos = 2; } Parts v = 1;");
    assert_eq!(bytes(&parts, Duration::new(9, 1)).unwrap(), [0, 10, 4, 8, 9, 16, 1]);
    assert_eq!(bytes(&avro(json!({"type": "array", "items": "long"})), TimeDelta::seconds(9)).unwrap(), [4, 18, 0, 0]);
}

#[test]
fn the_durations_of_avro_and_protobuf_are_durations_or_their_records() {
    let (wait, span) = (Duration::from_millis(86_401_500), TimeDelta::milliseconds(86_401_500));
    for (schema, parts) in [
        (avro(avro_duration("Span")), json!({"months": 0, "days": 1, "millis": 1500})),
        (proto("google.protobuf.Duration v = 1;"), json!({"seconds": 86_401, "nanos": 500_000_000})),
    ] {
        assert_eq!(bytes(&schema, wait).unwrap(), bytes(&schema, &parts).unwrap());
        assert_eq!(bytes(&schema, span).unwrap(), bytes(&schema, &parts).unwrap());
        let topic = topic_with(schema, parts.clone());
        assert_eq!(read::<Duration>(&topic).unwrap(), wait);
        assert_eq!(read::<TimeDelta>(&topic).unwrap(), span);
        assert_eq!(read::<Value>(&topic).unwrap(), parts);
    }
}

#[test]
fn only_protobuf_and_time_delta_take_a_negative_duration() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Parts {
        seconds: i64,
        nanos: i32,
    }
    let (span, parts) = (TimeDelta::milliseconds(-1500), Parts { seconds: -1, nanos: -500_000_000 });
    let schema = proto("google.protobuf.Duration v = 1;");
    assert_eq!(bytes(&schema, span).unwrap(), bytes(&schema, &parts).unwrap());
    let topic = topic_with(schema, json!(parts));
    assert_eq!(read::<TimeDelta>(&topic).unwrap(), span);
    assert_eq!(read::<Parts>(&topic).unwrap(), parts);
    read::<Duration>(&topic).unwrap_err();
    bytes(&avro(avro_duration("Span")), span).unwrap_err();
}

#[test]
fn a_month_is_no_duration() {
    let topic = topic_with(avro(avro_duration("Span")), json!({"months": 1, "days": 0, "millis": 0}));
    read::<Duration>(&topic).unwrap_err();
}

#[test]
fn debezium_gives_each_field_the_form_that_it_asks_for() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Call {
        wait: Duration,
        span: Option<TimeDelta>,
        micros: i64,
        line: Line,
        map: BTreeMap<String, Value>,
        text: String,
        any: Value,
    }
    let text = r#"{"item": "tea", "count": 2}"#;
    let durations =
        ["wait", "span", "micros"].map(|field| (field, "int64", "long", "time.MicroDuration", json!(90_000_001)));
    let documents = ["line", "map", "text", "any"].map(|field| (field, "string", "string", "data.Json", json!(text)));
    let (mut after, mut of_avro, mut of_json) = (json!({}), json!({}), Vec::new());
    for (field, in_json, in_avro, name, value) in durations.into_iter().chain(documents) {
        let name = format!("io.debezium.{name}");
        after[field] = value;
        of_avro[field] = json!(["null", {"type": in_avro, "connect.name": name}]);
        of_json.push(json!({"field": field, "type": in_json, "name": name}));
    }
    let (change, topics) = (json!({"after": after, "op": "c"}), [topic(), topic()]);
    let fields = json!([{"field": "after", "type": "struct", "fields": of_json}, {"field": "op", "type": "string"}]);
    let envelope = json!({"schema": {"type": "struct", "fields": fields}, "payload": change}).to_string();
    Producer::new(brokers()).unwrap().produce(&topics[0], [Outgoing::value(envelope).key("7")]).unwrap();
    let envelope = record("Envelope", json!({"after": record("Value", of_avro), "op": "string"})).to_string();
    let sink = KafkaSink::to(brokers(), &topics[1]).records(Json, registered(&topics[1], Schema::avro(envelope)));
    write(sink, &[(7, change)]).unwrap();

    let wanted = Call {
        wait: Duration::from_micros(90_000_001),
        span: Some(TimeDelta::microseconds(90_000_001)),
        micros: 90_000_001,
        line: Line { count: 2, item: "tea".into() },
        map: serde_json::from_str(text).unwrap(),
        text: text.into(),
        any: text.into(),
    };
    for topic in topics {
        let source =
            KafkaSource::subscribe(brokers(), [topic]).with_decoder(Debezium::<i32, Call>::with_registry(&registry()));
        let change = first(|graph| graph.source("in", source)).unwrap();
        assert_eq!((change.key, change.row.as_ref()), (7, Some(&wanted)));
    }
}

#[test]
fn a_float_gets_the_value_that_is_nearest_to_an_integer() {
    let (large, nearest) = ((1_i64 << 53) + 1, 9_007_199_254_740_992.0);
    for schema in [avro(json!("long")), proto("int64 v = 1;")] {
        assert_eq!(read::<f64>(&topic_with(schema, json!(large))).unwrap(), nearest);
    }
    for schema in [avro(json!("double")), proto("double v = 1;")] {
        assert_eq!(bytes(&schema, large).unwrap(), bytes(&schema, nearest).unwrap());
    }
}

#[test]
fn a_time_gets_the_precision_of_its_field() {
    let schema = avro(logical("long", "timestamp-millis"));
    assert_eq!(bytes(&schema, "1970-01-01T00:00:01.002999999Z").unwrap(), bytes(&schema, 1002).unwrap());
}

#[test]
fn a_timestamp_of_avro_refuses_a_number_in_another_unit() {
    let written = |unit, number: i64| bytes(&avro(json!(["null", logical("long", unit)])), number);
    let (seconds, ms, us) = (1_800_000_000, 1_800_000_000_000, 1_800_000_000_000_000);
    for (unit, number) in [("timestamp-millis", seconds), ("timestamp-millis", us), ("timestamp-micros", ms)] {
        let error = written(unit, number).unwrap_err();
        assert!(error.kind() == ErrorKind::Configuration && format!("{error:#}").contains("field `v`"), "{error:#}");
    }
    written("timestamp-millis", ms).unwrap();
}

#[test]
fn a_duration_takes_the_unit_of_a_type_of_debezium() {
    for (name, count) in [("MicroDuration", 9_000_000_i64), ("NanoDuration", 9_000_000_000)] {
        let schema = avro(json!({"type": "long", "connect.name": format!("io.debezium.time.{name}")}));
        assert_eq!(bytes(&schema, Duration::from_secs(9)).unwrap(), bytes(&schema, count).unwrap());
    }
}

#[test]
fn a_json_schema_gets_null_for_nan_and_its_error_quotes_no_value() {
    assert_eq!(bytes(&Schema::json("{}"), f64::NAN).unwrap(), br#"{"v":null}"#);
    let schema = Schema::json(r#"{"properties": {"v": {"pattern": "^x"}}}"#);
    let error = format!("{:#}", bytes(&schema, "4111").unwrap_err());
    assert!(error.contains("/properties/v") && error.contains("`pattern`") && !error.contains("4111"), "{error}");
}

#[test]
fn a_struct_of_protobuf_is_read_as_its_plain_value() {
    let plain = json!({"a": [1.5, "x", null, true], "fields": {}});
    assert_eq!(read::<Value>(&topic_with(proto("google.protobuf.Struct v = 1;"), plain.clone())).unwrap(), plain);
}
