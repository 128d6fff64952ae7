//! The receivers for HTTP, Kinesis, MQTT and Flume, each with its records and positions in the log.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::process::Command;
use std::sync::{Arc, Condvar, Mutex};
use std::{fs, thread};

use millpond::prelude::*;
use millpond::receivers::{FlumeSource, HttpSource, KinesisSource, MqttSource};
use millpond::source::DataLoss;
use millpond_chaos::{FlumeAgent, KinesisServer, MosquittoBroker, wait_until};
use millpond_upgrade::{Child, Ending, Fixture, LIMIT, Scenario};
use serde_json::{Value, json};

use crate::bucket::parse_settings;
use crate::output_of;
use crate::pipeline::{self, Pipeline, Step, lines_in};
use crate::program::{Program, sums};

const RECEIVERS: Scenario = Scenario {
    name: "receivers",
    covers: &["FlumeReceiver", "HttpReceiver", "KinesisReceiver", "MqttReceiver"],
    program: &program,
    write: &write,
    resume: &resume,
};

#[test]
fn killed_receivers_continue() {
    RECEIVERS.test_slow(Ending::Killed);
}

#[test]
fn stopped_receivers_continue() {
    RECEIVERS.test_slow(Ending::Stopped);
}

fn program(child: &Child) {
    let program = Program::of(child);
    let server = &program.servers[0];
    program.run(|graph| {
        let lines = match program.name.as_str() {
            // The default identity of these two is their address, whose port differs in each run.
            "http" => graph.source("in", HttpSource::get(server).utf8().identity("numbers")),
            "flume" => graph.source("in", FlumeSource::listen(server).utf8().identity("numbers")),
            // The fixture continues with a new broker.
            "mqtt" => graph
                .source("in", MqttSource::subscribe(server, "reader", ["numbers"]).on_data_loss(DataLoss::Skip).utf8()),
            _ => {
                let stream = KinesisSource::stream("numbers");
                graph.source(
                    "in",
                    parse_settings(server).fold(stream, |all, (key, value)| all.setting(key, value)).utf8(),
                )
            }
        };
        sums(program.keyed(lines)).sink("out", FileSink::text(format!("{}-out", program.name)));
    });
}

fn write(fixture: &Fixture) {
    let kinesis = KinesisServer::start_in(fixture.directory()).unwrap();
    // Two shards that have ended, and one that gets the records.
    kinesis.create_stream("numbers", 2).unwrap();
    kinesis.merge("numbers").unwrap();
    each_receiver(fixture, &kinesis, &mosquitto(), pipeline::write);

    let path = fixture.path("kinesis-data.json");
    let saved = || {
        let text = fs::read_to_string(&path).ok().filter(|text| text.matches("\"PartitionKey\"").count() == 48);
        Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
    };
    let mut streams: Value = wait_until(LIMIT, "the saved stream", saved).unwrap();
    drop(kinesis);
    assert_eq!(retain_for_a_century(&mut streams), 1, "{streams}");
    fs::write(&path, streams.to_string()).unwrap();
}

/// Sets a retention that the API does not allow. Returns the number of streams.
fn retain_for_a_century(data: &mut Value) -> usize {
    if let Some(retention) = data.get_mut("retentionPeriod") {
        *retention = json!({"length": 36_500, "unit": "DAYS"});
        return 1;
    }
    data.as_object_mut().map_or(0, |fields| fields.values_mut().map(retain_for_a_century).sum())
}

fn resume(fixture: &Fixture) {
    // Only a receiver that has lost its position subscribes again, and gets this retained message.
    let mosquitto = mosquitto();
    let port = mosquitto.port().to_string();
    output_of(Command::new("mosquitto_pub").args(["-h", "127.0.0.1", "-p", &port, "-r", "-t", "numbers", "-m", "99"]));
    each_receiver(fixture, &KinesisServer::start_in(fixture.directory()).unwrap(), &mosquitto, pipeline::resume);
}

/// Starts a broker with the session of the receiver. Like a Flume agent, it keeps nothing that was acknowledged.
fn mosquitto() -> MosquittoBroker {
    let broker = MosquittoBroker::start().unwrap();
    broker.subscribe("reader", "numbers").unwrap();
    broker
}

fn each_receiver(fixture: &Fixture, kinesis: &KinesisServer, mosquitto: &MosquittoBroker, step: Step) {
    let texts = |numbers: Range<u64>| numbers.map(|number| number.to_string()).collect::<Vec<_>>();
    let run = |name: &str, server: String, feed: &(dyn Fn(Range<u64>) + Sync)| {
        let output = &|| lines_in(&fixture.path(format!("{name}-out")));
        step(&Pipeline { fixture, name, servers: vec![server], feed, output });
    };
    let events = EventServer::start();
    run("http", events.url.clone(), &|numbers| events.publish(numbers));
    run("kinesis", json!(kinesis.settings()).to_string(), &|numbers| kinesis.put("numbers", &texts(numbers)).unwrap());
    run("mqtt", mosquitto.url(), &|numbers| mosquitto.publish("numbers", &texts(numbers)).unwrap());

    // The port stays taken while the agent starts.
    let reserved = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = reserved.local_addr().unwrap();
    let agent = FlumeAgent::start(address.port()).unwrap();
    drop(reserved);
    let input = TcpStream::connect(agent.input()).unwrap();
    run("flume", address.to_string(), &|numbers| writeln!(&input, "{}", texts(numbers).join("\n")).unwrap());
}

/// Serves the numbers as server-sent events: those after the client's last id, or all.
pub(crate) struct EventServer {
    pub(crate) url: String,
    published: Arc<(Mutex<u64>, Condvar)>,
}

impl EventServer {
    pub(crate) fn start() -> EventServer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let server = EventServer { url, published: Arc::default() };
        let published = Arc::clone(&server.published);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let published = Arc::clone(&published);
                thread::spawn(move || serve(&client, &published));
            }
        });
        server
    }

    pub(crate) fn publish(&self, numbers: Range<u64>) {
        *self.published.0.lock().unwrap() = numbers.end;
        self.published.1.notify_all();
    }
}

fn serve(mut client: &TcpStream, (count, changed): &(Mutex<u64>, Condvar)) -> io::Result<()> {
    let headers = BufReader::new(client).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let last =
        headers.filter_map(|line| line.to_lowercase().strip_prefix("last-event-id: ")?.parse::<u64>().ok()).max();
    client.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n")?;
    (last.map_or(0, |last| last + 1)..).try_for_each(|number| {
        drop(changed.wait_while(count.lock().unwrap(), |count| *count <= number).unwrap());
        client.write_all(format!("id: {number}\ndata: {number}\n\n").as_bytes())
    })
}
