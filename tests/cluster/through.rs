//! Pushes and receivers through a Kafka topic.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use millpond::ErrorKind;
use millpond::prelude::*;
use millpond::receivers::{FlumeSource, HttpSource, KinesisSource, MqttSource};
use millpond::source::{Relay, SocketSource, channel};
use millpond_chaos::{FlumeAgent, KinesisServer, MosquittoBroker, Outgoing, Producer};

use crate::support::{TwoTasks, brokers, set_partitions, topic, values};

#[test]
fn records_that_a_process_without_tasks_has_pushed_count_once_and_in_order() {
    let (app, input, output) = (TwoTasks::new(), topic(2), topic(1));
    let new = || {
        let (pusher, numbers) = channel::<u64>();
        (pusher, numbers.through(KafkaTopic::on(brokers(), input)))
    };
    let (pusher, numbers) = new();
    (1..=3).for_each(|number| pusher.push_blocking(number).unwrap());
    drop(numbers);
    assert_eq!(pusher.push_blocking(99).unwrap_err().kind(), ErrorKind::Stopped);

    let (pusher, numbers) = new();
    let running =
        app.start(move |graph| graph.source("numbers", numbers.clone()).sink("out", KafkaSink::to(brokers(), output)));
    assert_eq!(values(output, 3), ["1", "2", "3"]);
    pusher.push_blocking(4).unwrap();
    assert_eq!(values(output, 4), ["1", "2", "3", "4"]);
    running.stop().unwrap();
}

#[test]
fn a_pushed_record_has_the_layout_of_older_members_and_still_its_shape() {
    let (app, input, output) = (TwoTasks::new(), topic(1), topic(1));
    let (pusher, old) = channel::<u64>();
    let _old = old.through(KafkaTopic::on(brokers(), input));
    pusher.push_blocking(10).unwrap();
    assert_eq!(values(input, 1), ["\x02\x01\x01\0\0\0\x0A"]);
    // Without their shape, these bytes would be 5.
    let new = channel::<i64>().1.convert_from(u64::cast_signed).through(KafkaTopic::on(brokers(), input));
    let running =
        app.start(move |graph| graph.source("numbers", new.clone()).sink("out", KafkaSink::to(brokers(), output)));
    assert_eq!(values(output, 1), ["10"]);
    running.stop().unwrap();
}

#[test]
fn h26_an_id_counts_once_whichever_process_pushes_it_and_after_the_loss_of_a_machine() {
    let (app, input, output) = (TwoTasks::new(), topic(4), topic(1));
    let process = |numbers: std::ops::Range<u64>| {
        let (pusher, source) = channel::<u64>();
        let source = source.id_retention(minutes(60)).through(KafkaTopic::on(brokers(), input));
        numbers.for_each(|number| pusher.push_with_id_blocking(&number.to_string(), number).unwrap());
        move |graph: &Graph<'_>| graph.source("numbers", source.clone()).sink("out", KafkaSink::to(brokers(), output))
    };
    drop(process(0..2));
    let running = app.start(process(0..3));
    assert_eq!(values(output, 3), ["0", "1", "2"]);
    running.stop().unwrap();
    set_partitions(input, 7);
    let running = app.start(process(0..5));
    assert_eq!(values(output, 5), ["0", "1", "2", "3", "4"]);
    running.stop().unwrap();
}

#[test]
fn a_receiver_that_was_replaced_writes_nothing_and_leaves_its_successor_alone() {
    let name = topic(1);
    let relay = KafkaTopic::on(brokers(), name);
    let (mut old, _) = relay.exclusive_writer("orders").unwrap();
    old.write(&["one".into()], b"1").unwrap();
    let (mut new, positions) = relay.exclusive_writer("orders").unwrap();
    assert_eq!(positions, b"1");
    assert_eq!(old.write(&["late".into()], b"2").unwrap_err().kind(), ErrorKind::TakenOver);
    new.write(&["two".into()], b"2").unwrap();
    // To its writer, a transaction that has timed out looks like this.
    millpond_chaos::Transaction::begin(brokers(), &format!("orders.{name}"), minutes(1)).unwrap().abort().unwrap();
    new.write(&["three".into()], b"3").unwrap();
    assert_eq!(values(name, 3), ["one", "two", "three"]);
}

#[test]
fn a_socket_needs_a_topic_and_records_of_other_producers_are_malformed() {
    let (app, input, output) = (TwoTasks::new(), topic(1), topic(1));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let socket = move || SocketSource::connect(address.to_string());
    let error = app.open(move |graph| graph.source("lines", socket()).print()).unwrap_err().to_string();
    assert!(error.contains(".through(KafkaTopic::on(brokers, \"lines\"))"), "{error}");

    Producer::new(brokers()).unwrap().produce(input, [Outgoing::value("foreign")]).unwrap();
    std::thread::spawn(move || listener.accept().unwrap().0.write_all(b"a\nb\n").unwrap());
    let running = app.start(move |graph| {
        let (lines, malformed) =
            graph.source("lines", socket().through(KafkaTopic::on(brokers(), input))).split_malformed();
        malformed.map(|record| record.origin).union(lines).sink("out", KafkaSink::to(brokers(), output));
    });
    assert_eq!(values(output, 3), [&format!("topic {input}, partition 0, offset 0"), "a", "b"]);
    running.stop_gracefully().unwrap();
}

#[test]
fn http_flume_mqtt_and_kinesis_run_through_topics() {
    let (http, flume) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap());
    let url = format!("http://{}/", http.local_addr().unwrap());
    let answer = std::thread::spawn(move || {
        let mut client = http.accept().unwrap().0;
        client.read_exact(&mut [0]).unwrap();
        client.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\nid: 1\ndata: http\n\n").unwrap();
        client
    });
    let agent = FlumeAgent::start(flume.port()).unwrap();
    TcpStream::connect(agent.input()).unwrap().write_all(b"flume\n").unwrap();
    let (mosquitto, kinesis) = (MosquittoBroker::start().unwrap(), KinesisServer::start().unwrap());
    mosquitto.subscribe("reader", "in").unwrap();
    mosquitto.publish("in", &["mqtt"]).unwrap();
    kinesis.create_stream("in", 1).unwrap();
    kinesis.put("in", &["kinesis"]).unwrap();

    let (app, topics, output) = (TwoTasks::new(), [(); 4].map(|()| topic(1)), topic(1));
    let (mqtt, settings) = (mosquitto.url(), kinesis.settings());
    let running = app.start(move |graph| {
        let relay = |number: usize| KafkaTopic::on(brokers(), topics[number]);
        let stream =
            settings.iter().fold(KinesisSource::stream("in"), |stream, (key, value)| stream.setting(*key, value));
        graph
            .source("http", HttpSource::get(&url).utf8().through(relay(0)))
            .union(graph.source("flume", FlumeSource::listen(flume.to_string()).utf8().through(relay(1))))
            .union(graph.source("mqtt", MqttSource::subscribe(&mqtt, "reader", ["in"]).utf8().through(relay(2))))
            .union(graph.source("kinesis", stream.utf8().through(relay(3))))
            .sink("out", KafkaSink::to(brokers(), output));
    });
    let mut arrived = values(output, 4);
    arrived.sort();
    assert_eq!(arrived, ["flume", "http", "kinesis", "mqtt"]);
    running.stop().unwrap();
    answer.join().unwrap();
}

#[test]
fn a_push_that_kafka_does_not_have_is_not_acknowledged() {
    let (pusher, source) = channel::<u64>();
    let _source = source.through(KafkaTopic::on("127.0.0.1:9", "nowhere").broker_timeout(milliseconds(100)));
    assert!(pusher.push_blocking(1).unwrap_err().to_string().contains("topic nowhere"));
    assert_eq!(pusher.push_once_blocking("till", 1, 1).unwrap_err().kind(), ErrorKind::Configuration);

    // The client accepts this record, and the broker refuses it.
    let (pusher, source) = channel::<String>();
    let _source = source.through(KafkaTopic::on(brokers(), topic(1)).setting("message.max.bytes", "3000000"));
    assert!(pusher.push_blocking("x".repeat(2 << 20)).unwrap_err().to_string().contains("max.message.bytes"));
    pusher.push_blocking("small".into()).unwrap();
}
