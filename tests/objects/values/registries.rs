//! The name of a record and the id of its schema stay true on the way through a pipeline.

use millpond::kafka::KafkaOutput;
use millpond::sink::Json;
use millpond_chaos::read_committed;

use super::*;

fn event(name: &str) -> Schema {
    Schema::avro(record(name, json!({"v": "long"})).to_string())
}

#[test]
fn a_new_type_of_event_fits_a_struct_but_no_enum_and_no_reader_schema() {
    #[derive(Clone, Debug, Serialize, Deserialize)]
    enum Event {
        Paid { v: i64 },
        Shipped { carrier: String },
    }
    let topic = topic();
    write(KafkaSink::to(brokers(), &topic).values(registered(&topic, event("Refunded"))), &[One { v: 5 }]).unwrap();
    let (source, plain) = (|| KafkaSource::subscribe(brokers(), [&topic]), || registry().decoder::<One<i64>>());
    assert_eq!(first(|graph| graph.source("in", source().with_decoder(plain()))).unwrap().v, 5);
    let (of_enum, of_paid) = (registry().decoder::<Event>(), plain().reader_schema(event("Paid")).unwrap());
    let error = first(|graph| graph.source("in", source().with_decoder(of_enum))).unwrap_err();
    assert!(error.to_string().contains("unknown variant, expected `Paid` or `Shipped`"), "{error}");
    let error = first(|graph| graph.source("in", source().with_decoder(of_paid))).unwrap_err();
    assert!(error.to_string().contains("Refunded"), "{error}");
}

#[test]
fn a_sink_drops_the_forwarded_ids_of_what_it_encodes() {
    let (topic, names) = (topic(), ["__key_schema_id", "__value_schema_id", "trace"]);
    let mut output =
        KafkaOutput::<i64, One<i64>>::default().header(names[0], "old").header(names[1], "old").header(names[2], "7");
    (output.key, output.value) = (Some(17), Some(One { v: 500 }));
    write(KafkaSink::to(brokers(), &topic).records(Json, registered(&topic, event("Paid"))), &[output]).unwrap();
    let written = wait_until(LIMIT, "the record", || Ok(read_committed(brokers(), &topic)?.pop())).unwrap();
    assert_eq!(names.map(|name| written.header(name).is_some()), [false, false, true]);
}
