//! Schemas in the plans of a Kafka source. The records are in the log, so only the writer of the fixture has a broker and a registry.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::ops::Range;

use millpond::prelude::*;
use millpond::schemas::SchemaRegistry;
use millpond_chaos::broker::KafkaBroker;
use millpond_chaos::{Outgoing, Producer};
use millpond_upgrade::{Child, Ending, Fixture, Scenario};
use serde_json::{Value as Json, json};

use crate::pipeline::{self, Pipeline, expected, lines_in};
use crate::program::{Phase, Program, sums};

#[test]
fn a_replay_reads_the_schemas_in_its_plans() {
    Scenario { name: "schemas", covers: &["SchemaDecoder"], program: &program, write: &write, resume: &resume }
        .test_slow(Ending::Killed);
}

fn program(child: &Child) {
    let program = Program::of(child);
    let registry = SchemaRegistry::at(format!("http://{}", program.servers[1]));
    let source = KafkaSource::subscribe(&program.servers[0], ["in"]).keep_records_in_log();
    program.run(|graph| {
        let records =
            graph.source("in", source.with_decoder(registry.decoder::<Json>()).records(registry.decoder::<u64>()));
        let numbers = records.map(|record| {
            assert_eq!(record.value, Some(json!({"inner": {"number": record.key}})));
            record.key.unwrap().to_string()
        });
        sums(program.keyed(numbers)).sink("out", FileSink::text("out"));
    });
}

/// Starts a registry. Keys have the schema 1, and values the schema 2, which refers to a third one.
fn registry() -> String {
    let record =
        |name, field, of| json!({"type": "record", "name": name, "fields": [{"name": field, "type": of}]}).to_string();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&client).lines().map(Result::unwrap);
            let references = json!([{"name": "Inner", "subject": "inner", "version": 1}]);
            let answer = match String::from_iter(lines.take_while(|line| !line.is_empty())) {
                request if request.contains("/ids/1") => json!({"schema": r#""long""#}),
                request if request.contains("/ids/2") => {
                    json!({"schema": record("Outer", "inner", "Inner"), "references": references})
                }
                _ => json!({"schema": record("Inner", "number", "long")}),
            };
            write!(client, "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{answer}").unwrap();
        }
    });
    address
}

fn write(fixture: &Fixture) {
    let broker = KafkaBroker::builder().start().unwrap();
    broker.create_topic("in", 1, &[]).unwrap();
    let brokers = broker.bootstrap_servers();
    let feed = |numbers: Range<u64>| {
        let avro = |id, number| vec![0, 0, 0, 0, id, 2 * number as u8];
        let records = numbers.map(|number| Outgoing::value(avro(2, number)).key(avro(1, number)));
        Producer::new(brokers).unwrap().produce("in", records).unwrap();
    };
    let (servers, output) = (vec![brokers.into(), registry()], || lines_in(&fixture.path("out")));
    pipeline::write(&Pipeline { fixture, name: "pond", servers, feed: &feed, output: &output });
}

fn resume(fixture: &Fixture) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (servers, output) = (vec![silent.local_addr().unwrap().to_string(); 2], || lines_in(&fixture.path("out")));
    assert!(output().len() < 48);
    let pipeline = Pipeline { fixture, name: "pond", servers, feed: &drop, output: &output };
    pipeline.run(Phase::Resumed, |child| child.wait_for(48, output));
    assert_eq!(output(), expected(48));
}
