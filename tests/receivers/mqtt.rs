//! MQTT messages from a real Mosquitto, published with its own client.

use std::process::Command;
use std::time::Duration;

use millpond::receivers::MqttSource;
use millpond::source::DataLoss;
use millpond_chaos::{LIMIT, Link, MosquittoBroker, wait_until};

use crate::{Copy, wait_for_lost};

#[test]
fn an_invalid_url_stops_the_pipeline() {
    Copy::new().fails(MqttSource::subscribe("http://127.0.0.1:1", "shop", ["orders"]).utf8(), "the URL is invalid");
}

#[test]
fn messages_come_once_and_those_of_a_pause_come_afterwards() {
    let broker = MosquittoBroker::start().unwrap();
    broker.subscribe("greenhouse", "sensors/+/temperature").unwrap();
    let copy = Copy::new();
    let source = || {
        MqttSource::subscribe(broker.url(), "greenhouse", ["sensors/+/temperature"]).raw().decode(|record| {
            let value = std::str::from_utf8(record.value().unwrap_or_default())?;
            Ok::<_, std::str::Utf8Error>(format!("{} {value}", record.topic()))
        })
    };
    let running = copy.start(source());
    broker.publish("sensors/1/temperature", &["21.5", "21.7"]).unwrap();
    broker.publish("sensors/1/humidity", &["80"]).unwrap();
    broker.publish("sensors/2/temperature", &["22"]).unwrap();
    let mut expected = vec!["sensors/1/temperature 21.5", "sensors/1/temperature 21.7", "sensors/2/temperature 22"];
    copy.wait_for(&expected);
    running.stop_gracefully().unwrap();

    broker.publish("sensors/3/temperature", &["19"]).unwrap();
    let running = copy.start(source());
    expected.push("sensors/3/temperature 19");
    copy.wait_for(&expected);
    running.stop_gracefully().unwrap();
    copy.wait_for(&expected);
}

#[test]
fn only_messages_whose_acknowledgement_is_lost_come_twice() {
    let broker = MosquittoBroker::start().unwrap();
    broker.subscribe("greenhouse", "numbers").unwrap();
    let (copy, link) = (Copy::new(), Link::to(broker.port()).unwrap());
    let url = format!("mqtt://127.0.0.1:{}", link.port());
    let running = copy.start(MqttSource::subscribe(url, "greenhouse", ["numbers"]).utf8());
    for round in 0..3 {
        // The header of an acknowledgement.
        link.lose_message(&[0x40, 2]);
        let numbers: Vec<String> = (round * 10..round * 10 + 10).map(|n| n.to_string()).collect();
        broker.publish("numbers", &numbers).unwrap();
        wait_until(LIMIT, "a lost acknowledgement", || Ok(link.has_lost().then_some(()))).unwrap();
    }
    broker.publish("numbers", &["30"]).unwrap();
    let times = wait_until(LIMIT, "the messages", || {
        let mut times = [0; 31];
        copy.records().iter().for_each(|record| times[record.parse::<usize>().unwrap()] += 1);
        Ok((!times.contains(&0)).then_some(times))
    })
    .unwrap();
    assert!(times[0] > 1, "the broker sends it again: {times:?}");
    assert_eq!(times[30], 1, "its acknowledgement has arrived");
    running.stop_gracefully().unwrap();
}

/// Publishes a message that a source gets as soon as it has subscribed.
fn retain(broker: &MosquittoBroker, topic: &str, message: &str) {
    let arguments = format!("-h 127.0.0.1 -p {} -q 1 -r -t {topic} -m {message}", broker.port());
    assert!(Command::new("mosquitto_pub").args(arguments.split(' ')).status().unwrap().success());
}

fn source(broker: &MosquittoBroker, topics: &[&str]) -> MqttSource {
    MqttSource::subscribe(broker.url(), "pond", topics.iter().copied())
}

/// Returns a pipeline that has subscribed to `a`, has got its message `first`, and has stopped.
fn subscribed(broker: &MosquittoBroker, topics: &[&str]) -> Copy {
    let copy = Copy::new();
    retain(broker, "a", "first");
    copy.finish(copy.start(source(broker, topics).utf8()), &["first"]);
    copy
}

#[test]
fn other_topics_bring_neither_former_topics_nor_known_retained_messages() {
    let broker = MosquittoBroker::start_with("max_queued_messages 5").unwrap();
    broker.subscribe("pond", "unknown").unwrap();
    let copy = subscribed(&broker, &["a", "old"]);
    for topic in ["old", "unknown", "a"] {
        broker.publish(topic, &[topic]).unwrap();
    }
    retain(&broker, "new", "new");
    let start = || copy.start(source(&broker, &["a", "new"]).utf8());
    copy.finish(start(), &["first", "a", "new"]);
    // These would fill the queue.
    broker.publish("old", &["old"; 50]).unwrap();
    broker.publish("new", &["last"]).unwrap();
    copy.finish(start(), &["first", "a", "new", "last"]);
}

#[test]
fn a_message_that_follows_a_start_with_new_topics_is_read() {
    let (broker, copy) = (MosquittoBroker::start().unwrap(), Copy::new());
    let link = Link::to(broker.port()).unwrap();
    for topics in [&["a"][..], &["a", "b"]] {
        link.interrupt(Duration::from_millis(500));
        let source = MqttSource::subscribe(format!("mqtt://127.0.0.1:{}", link.port()), "pond", topics.iter().copied());
        let (running, newest) = (copy.start(source.utf8()), topics[topics.len() - 1]);
        broker.publish(newest, &[newest]).unwrap();
        copy.finish(running, topics);
    }
}

#[test]
fn a_full_queue_of_the_broker_drops_messages_and_no_client_can_tell() {
    let broker = MosquittoBroker::start_with("max_queued_messages 2").unwrap();
    let copy = subscribed(&broker, &["a"]);
    broker.publish("a", &["1", "2", "3", "4"]).unwrap();
    let running = copy.start(source(&broker, &["a"]).utf8());
    copy.wait_for(&["first", "1", "2"]);
    broker.publish("a", &["5"]).unwrap();
    copy.finish(running, &["first", "1", "2", "5"]);
}

#[test]
fn a_lost_session_stops_every_start_until_it_is_accepted() {
    let copy = subscribed(&MosquittoBroker::start().unwrap(), &["a"]);
    let broker = MosquittoBroker::start().unwrap();
    retain(&broker, "a", "second");
    for _ in 0..2 {
        copy.fails(source(&broker, &["a"]).utf8(), "has lost the session");
    }
    let running = copy.start(source(&broker, &["a"]).on_data_loss(DataLoss::Skip).utf8());
    wait_for_lost(&running, 1);
    copy.finish(running, &["first", "second"]);
}

#[test]
fn an_empty_session_from_a_failed_attempt_gets_its_subscriptions() {
    let copy = subscribed(&MosquittoBroker::start().unwrap(), &["a"]);
    let broker = MosquittoBroker::start().unwrap();
    let link = Link::to(broker.port()).unwrap();
    link.lose_answer(b"MQTT");
    let source = MqttSource::subscribe(format!("mqtt://127.0.0.1:{}", link.port()), "pond", ["a"]);
    let running = copy.start(source.on_data_loss(DataLoss::Skip).utf8());
    wait_until(LIMIT, "a message", || {
        broker.publish("a", &["again"]).unwrap();
        Ok((copy.records().len() > 1).then_some(()))
    })
    .unwrap();
    assert!(link.has_lost());
    running.stop_gracefully().unwrap();
}

#[test]
fn a_subscription_that_can_lose_messages_stops_the_pipeline_until_it_is_accepted() {
    let (broker, copy) = (MosquittoBroker::start_with("max_qos 0").unwrap(), Copy::new());
    copy.fails(source(&broker, &["a"]).utf8(), "grants only quality of service 0 for a");
    let copy = Copy::new();
    let running = copy.start(source(&broker, &["a"]).on_data_loss(DataLoss::Skip).utf8());
    copy.wait_for_report("grants only quality of service 0 for a");
    running.stop_gracefully().unwrap();
}

#[test]
fn a_refused_login_and_invalid_names_stop_the_start() {
    let broker = MosquittoBroker::start_with("allow_anonymous false").unwrap();
    Copy::new().fails(source(&broker, &["a"]).utf8(), "refuses client pond");
    Copy::new().fails(source(&broker, &["a/#/b"]).utf8(), "is no MQTT topic filter");
    Copy::new().fails(source(&broker, &[]).utf8(), "1 to 65,535 bytes");
    Copy::new().fails(MqttSource::subscribe(broker.url(), "", ["a"]).utf8(), "1 to 65,535 bytes");
}

#[test]
fn a_large_message_that_stops_the_pipeline_stays_with_the_broker() {
    let broker = MosquittoBroker::start().unwrap();
    let copy = subscribed(&broker, &["a"]);
    broker.publish("a", &[&"x".repeat(3 << 20), "small"]).unwrap();
    copy.fails(source(&broker, &["a"]).utf8(), "larger than 3 MiB");
    let running = copy.start(source(&broker, &["a"]).on_large_record(DataLoss::Skip).utf8());
    wait_for_lost(&running, 1);
    copy.finish(running, &["first", "small"]);
}

#[test]
fn the_queued_messages_of_a_removed_topic_are_not_read() {
    let broker = MosquittoBroker::start().unwrap();
    let copy = subscribed(&broker, &["a", "old"]);
    broker.publish("old", &["1", "2"]).unwrap();
    broker.publish("a", &["last"]).unwrap();
    copy.finish(copy.start(source(&broker, &["a"]).utf8()), &["first", "last"]);
}
