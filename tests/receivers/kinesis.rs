//! Records of a stream whose shards are split and merged while it is read, over a connection that fails.

use std::collections::BTreeMap;

use millpond::receivers::{KinesisReceiver, KinesisSource};
use millpond::source::ReceiverSource;
use millpond_chaos::{KinesisServer, LIMIT, Link, wait_until};

use crate::{Copy, hours_ago};

fn stream(server: &KinesisServer, name: &str) -> KinesisSource {
    server.settings().into_iter().fold(KinesisSource::stream(name), |source, (key, value)| source.setting(key, value))
}

fn source(server: &KinesisServer, port: u16) -> ReceiverSource<KinesisReceiver, String> {
    stream(server, "orders").setting("aws_endpoint", format!("http://127.0.0.1:{port}")).utf8()
}

/// Each customer numbers their orders.
fn orders(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.flat_map(|n| (0..20).map(move |customer| format!("customer-{customer} {n}"))).collect()
}

/// Waits until each order has come once, and those of each customer in order.
fn wait_for(copy: &Copy, count: u32) {
    let records = wait_until(LIMIT, "the records", || {
        let records = copy.records();
        Ok((records.len() >= 20 * count as usize).then_some(records))
    });
    let mut of_customers: BTreeMap<String, Vec<u32>> = BTreeMap::new();
    for record in records.unwrap() {
        let (customer, n) = record.split_once(' ').unwrap();
        of_customers.entry(customer.to_owned()).or_default().push(n.parse().unwrap());
    }
    assert_eq!(of_customers.len(), 20);
    for (customer, numbers) in of_customers {
        assert_eq!(numbers, (0..count).collect::<Vec<_>>(), "{customer}");
    }
}

#[test]
fn the_records_of_a_key_come_once_and_in_order_though_shards_are_split_and_merged() {
    let server = KinesisServer::start().unwrap();
    server.create_stream("orders", 2).unwrap();
    let copy = Copy::new();
    server.put("orders", &orders(0..10)).unwrap();
    let running = copy.start(source(&server, server.port()));
    wait_for(&copy, 10);
    server.split("orders").unwrap();
    server.put("orders", &orders(10..20)).unwrap();
    server.merge("orders").unwrap();
    server.put("orders", &orders(20..30)).unwrap();
    wait_for(&copy, 30);
    running.stop_gracefully().unwrap();
    server.merge("orders").unwrap();
    server.put("orders", &orders(30..40)).unwrap();
    server.split("orders").unwrap();
    server.put("orders", &orders(40..50)).unwrap();
    let running = copy.start(source(&server, server.port()));
    wait_for(&copy, 50);
    running.stop_gracefully().unwrap();
}

#[test]
fn a_lost_answer_and_a_throttled_read_delay_records_only() {
    let server = KinesisServer::start().unwrap();
    server.create_stream("orders", 1).unwrap();
    let (copy, link) = (Copy::new(), Link::to(server.port()).unwrap());
    let body = r#"{"__type":"ProvisionedThroughputExceededException","message":"Rate exceeded for shard"}"#;
    let throttled =
        format!("HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let running = copy.start(source(&server, link.port()));
    for round in 1..=4 {
        match round % 2 {
            0 => link.lose_answer(b"GetRecords"),
            _ => link.answer(b"GetRecords", throttled.as_str()),
        }
        server.put("orders", &orders(round * 5 - 5..round * 5)).unwrap();
        wait_until(LIMIT, "a failed read", || Ok(link.has_lost().then_some(()))).unwrap();
        wait_for(&copy, round * 5);
    }
    let errors = running.prometheus();
    assert!(errors.contains("millpond_source_errors_total"), "{errors}");
    running.stop_gracefully().unwrap();
}

#[test]
fn the_first_start_decides_where_all_shards_begin() {
    let server = KinesisServer::start().unwrap();
    let (latest, timed) = (Copy::new(), Copy::new());
    Copy::new().fails(stream(&server, "orders").utf8(), "ResourceNotFoundException");
    server.create_stream("orders", 1).unwrap();
    server.put("orders", &orders(100..101)).unwrap();
    server.split("orders").unwrap();
    server.put("orders", &orders(101..102)).unwrap();
    let time = hours_ago(0);
    // It stops before any shard has a record for it.
    let link = Link::to(server.port()).unwrap();
    let source = stream(&server, "orders")
        .start_at_latest()
        .setting("aws_endpoint", format!("http://127.0.0.1:{}", link.port()));
    let running = latest.start(source.clone().utf8());
    wait_until(LIMIT, "a call", || Ok((link.connections() > 0).then_some(()))).unwrap();
    running.stop_gracefully().unwrap();
    server.put("orders", &orders(0..2)).unwrap();
    server.merge("orders").unwrap();
    server.put("orders", &orders(2..4)).unwrap();
    let by_arn = stream(&server, "arn:aws:kinesis:us-east-1:000000000000:stream/orders");
    for (copy, source) in [(&latest, source), (&timed, by_arn.start_at_timestamp(time))] {
        let running = copy.start(source.utf8());
        wait_for(copy, 4);
        running.stop_gracefully().unwrap();
    }
    // To leave a stream for another one is no loss.
    server.create_stream("others", 1).unwrap();
    server.put("others", &orders(4..5)).unwrap();
    let running = timed.start(stream(&server, "others").utf8());
    wait_for(&timed, 5);
    running.stop_gracefully().unwrap();
}
