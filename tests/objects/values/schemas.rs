//! Durations and JSON in Avro, Protobuf and Debezium's envelopes. Each type gets the form that it asks for.

use std::collections::BTreeMap;

use chrono::TimeDelta;
use millpond::schemas::Debezium;
use millpond::sink::Json;
use millpond_chaos::{Outgoing, Producer};

use super::harness::three_ways;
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
    write(Way::With, KafkaSink::to(brokers(), &topic).values(registered(&topic, schema)), &[One { v }]).unwrap();
    topic
}

fn read<T: Record>(way: Way, topic: &str) -> Result<(Vec<RaisedDoubt>, T)> {
    let source = KafkaSource::subscribe(brokers(), [topic]).with_decoder(registry().decoder::<One<T>>());
    first(way, |graph| graph.source("in", source)).map(|(raised, one)| (raised, one.v))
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
        assert_eq!(read(Way::Without, &topic).unwrap(), (vec![], wait));
        assert_eq!(read(Way::Without, &topic).unwrap(), (vec![], span));
        assert_eq!(read(Way::With, &topic).unwrap(), (vec![], parts));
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
    assert_eq!(read(Way::Without, &topic).unwrap(), (vec![], span));
    assert_eq!(read(Way::Without, &topic).unwrap(), (vec![], parts));
    read::<Duration>(Way::Without, &topic).unwrap_err();
    bytes(&avro(avro_duration("Span")), span).unwrap_err();
}

#[test]
fn a_month_is_no_duration() {
    let topic = topic_with(avro(avro_duration("Span")), json!({"months": 1, "days": 0, "millis": 0}));
    read::<Duration>(Way::Without, &topic).unwrap_err();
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
    write(Way::With, sink, &[(7, change)]).unwrap();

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
        let (raised, change) = first(Way::Without, |graph| graph.source("in", source)).unwrap();
        assert_eq!((raised, change.key, change.row.as_ref()), (vec![], 7, Some(&wanted)));
    }
}

#[test]
fn doubt_rounded_integer_in_a_schema() {
    for schema in [avro(json!("long")), proto("int64 v = 1;")] {
        let topic = topic_with(schema, json!((1_i64 << 53) + 1));
        assert_eq!(
            three_ways(Doubt::ROUNDED_INTEGER, "in", 1, |way| read::<f64>(way, &topic)).0,
            9_007_199_254_740_992.0
        );
    }
}

#[test]
fn doubt_nan_as_null_in_json_schema() {
    let run = |way| {
        let (topic, schema) = (topic(), Schema::json(r#"{"$schema": "http://json-schema.org/draft-07/schema#"}"#));
        let raised =
            write(way, KafkaSink::to(brokers(), &topic).values(registered(&topic, schema)), &[One { v: f64::NAN }])?;
        Ok((raised, read::<Value>(way, &topic)?.1))
    };
    assert_eq!(three_ways(Doubt::NAN_AS_NULL, "out", 1, run).0, Value::Null);
}

#[test]
fn doubt_wrapped_json() {
    let plain = json!({"a": [1.5, "x", null, true]});
    let topic = topic_with(proto("google.protobuf.Struct v = 1;"), plain.clone());
    // It counts the `Struct`, the `ListValue` and each `Value`.
    let (wrapped, with_edition) = three_ways(Doubt::WRAPPED_JSON, "in", 7, |way| read::<Value>(way, &topic));
    assert_eq!(wrapped["fields"]["a"]["list_value"]["values"][0]["number_value"], 1.5);
    assert_eq!(with_edition, Some(plain));
}
