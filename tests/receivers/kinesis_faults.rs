//! Answers of Kinesis that the local server does not give, from a stand-in that follows the description of the API.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;

use millpond::receivers::KinesisSource;
use millpond::source::DataLoss;
use serde_json::{Value, json};

use crate::{Copy, hours_ago, wait_for_lost};

/// Returns a source whose calls `answer` gets, with their action.
fn served(stream: &str, answer: impl Fn(&str, &Value) -> Value + Send + Sync + 'static) -> KinesisSource {
    let (listener, answer) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(answer));
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let answer = Arc::clone(&answer);
            thread::spawn(move || serve(&client, &*answer));
        }
    });
    KinesisSource::stream(stream)
        .setting("aws_endpoint", endpoint)
        .setting("aws_allow_http", "true")
        .setting("aws_region", "us-east-1")
        .setting("aws_access_key_id", "dummy")
        .setting("aws_secret_access_key", "dummy")
}

fn serve(mut client: &TcpStream, answer: &dyn Fn(&str, &Value) -> Value) -> Option<()> {
    let mut input = BufReader::new(client);
    let head: Vec<String> = input.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |prefix| head.iter().find_map(|line| line.strip_prefix(prefix));
    let request = serde_json::from_reader(input.take(header("content-length: ")?.parse().ok()?)).ok()?;
    let body = answer(header("x-amz-target: Kinesis_20131202.")?, &request);
    let status = if body["__type"].is_null() { 200 } else { 400 };
    client.write_all(format!("HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{body}").as_bytes()).ok()
}

fn shard(number: usize) -> Value {
    json!({"ShardId": format!("shardId-{number}"), "SequenceNumberRange": {"StartingSequenceNumber": "0"}})
}

/// A stream of one shard with these records, which have no key. Each comes alone, after an empty answer.
fn one_shard(numbers: &[usize], action: &str, request: &Value) -> Value {
    let number = |name: &str| request[name].as_str().map_or(0, |text| text.parse::<usize>().unwrap());
    match action {
        "ListShards" => json!({"Shards": [shard(0)]}),
        "DescribeStreamSummary" => json!({"StreamDescriptionSummary": {"RetentionPeriodHours": 72}}),
        "GetShardIterator" => {
            let first =
                number("StartingSequenceNumber") + usize::from(request["ShardIteratorType"] != "AT_SEQUENCE_NUMBER");
            json!({"ShardIterator": (2 * first).to_string()})
        }
        _ => {
            let at = number("ShardIterator");
            let (records, next, behind) = match numbers.iter().find(|n| **n >= at / 2) {
                None => (vec![], at, 0),
                Some(_) if at % 2 == 0 => (vec![], at + 1, 1),
                Some(n) => {
                    let data = ["MQ==", "Mg==", "Mw=="][n - 1];
                    (vec![json!({"SequenceNumber": n.to_string(), "Data": data})], 2 * n + 2, 1)
                }
            };
            json!({"Records": records, "NextShardIterator": next.to_string(), "MillisBehindLatest": behind})
        }
    }
}

fn having(numbers: &'static [usize]) -> KinesisSource {
    served("orders", |action, request| one_shard(numbers, action, request))
}

/// Returns a pipeline that has read record 1, and has last seen the end of the shard some hours ago.
fn stopped(arrival: u64, complete: u64) -> Copy {
    Copy::with_position("kinesis", "shardId-0 0", format!("v2,1,{},{}", hours_ago(arrival), hours_ago(complete)))
}

#[test]
fn records_that_have_expired_stop_the_pipeline_or_are_counted() {
    // In the second case, the retention was raised too late.
    for copy in [stopped(80, 73), stopped(31, 30)] {
        copy.fails(having(&[3]).utf8(), "may have expired unread");
        copy.fails(having(&[]).utf8(), "on_data_loss(DataLoss::Skip)");
        let running = copy.start(having(&[3]).on_data_loss(DataLoss::Skip).utf8());
        wait_for_lost(&running, 1);
        copy.finish(running, &["3"]);
    }
}

#[test]
fn an_idle_shard_and_a_pause_within_the_retention_are_no_loss() {
    for (copy, numbers) in [(stopped(900, 1), &[2][..]), (stopped(900, 71), &[2]), (stopped(80, 80), &[1, 2])] {
        copy.finish(copy.start(having(numbers).utf8()), &["2"]);
    }
    let copy = Copy::with_position("kinesis", "shardId-0 0", "1".into());
    let running = copy.start(having(&[2]).utf8());
    copy.wait_for_report("its position has no time");
    copy.finish(running, &["2"]);
}

#[test]
fn a_role_needs_to_know_the_retention_only_if_the_last_record_is_gone() {
    let source = |numbers: &'static [usize]| {
        served("orders", |action, request| match action {
            "DescribeStreamSummary" => json!({"__type": "AccessDeniedException"}),
            _ => one_shard(numbers, action, request),
        })
    };
    let copy = stopped(900, 30);
    copy.fails(source(&[2]).utf8(), "allow kinesis:DescribeStreamSummary");
    copy.finish(copy.start(source(&[1, 2]).utf8()), &["2"]);
}

#[test]
fn the_retention_overtakes_a_running_source() {
    let has_expired = AtomicBool::new(false);
    let source = served("orders", move |action, request| {
        let mut answer = one_shard(if has_expired.load(Ordering::SeqCst) { &[3] } else { &[1, 2, 3] }, action, request);
        if let Some(record) = answer.pointer_mut("/Records/0") {
            record["ApproximateArrivalTimestamp"] = (hours_ago(73) / 1000).into();
            has_expired.store(true, Ordering::SeqCst);
        }
        answer
    });
    Copy::new().fails(source.utf8(), "may have expired unread");
}

#[test]
fn a_shard_that_has_expired_before_its_end_is_a_loss() {
    let copy = Copy::new();
    copy.finish(copy.start(having(&[1]).utf8()), &["1"]);
    let child = |numbers: &'static [usize]| {
        served("orders", |action, request| match action {
            "ListShards" => json!({"Shards": [shard(1)]}),
            _ => one_shard(numbers, action, request),
        })
    };
    copy.fails(child(&[2]).utf8(), "shardId-0 of stream orders was not read to its end");
    let running = copy.start(child(&[2]).on_data_loss(DataLoss::Skip).utf8());
    wait_for_lost(&running, 1);
    copy.finish(running, &["1", "2"]);
    copy.finish(copy.start(child(&[2, 3]).utf8()), &["1", "2", "3"]);

    let finished = Copy::with_position("kinesis", "shardId-0 0", "end".into());
    finished.finish(finished.start(child(&[2]).utf8()), &["2"]);
}

#[test]
fn the_shards_of_all_pages_are_read_side_by_side() {
    const ARN: &str = "arn:aws:kinesis:us-east-1:123456789012:stream/orders";
    let all_ask = Barrier::new(20);
    let source = served(ARN, move |action, request| {
        assert!(request["StreamARN"] == ARN && request["StreamName"].is_null(), "{request}");
        if request["ShardIterator"] == "2" {
            all_ask.wait();
        }
        match (action, request["NextToken"].as_str()) {
            ("ListShards", None) => json!({"Shards": [shard(0)], "NextToken": "empty"}),
            ("ListShards", Some("empty")) => json!({"NextToken": "rest"}),
            ("ListShards", _) => json!({"Shards": Vec::from_iter((1..20).map(shard))}),
            _ => one_shard(&[1], action, request),
        }
    });
    let copy = Copy::new();
    copy.finish(copy.start(source.utf8()), &["1"; 20]);
}

#[test]
fn a_denied_access_stops_the_start_and_other_failures_are_retried() {
    let once = |failing: &'static str, answer: Value| {
        let is_first = AtomicBool::new(true);
        served("orders", move |action, request| match action == failing && is_first.swap(false, Ordering::SeqCst) {
            true => answer.clone(),
            false => one_shard(&[1, 2], action, request),
        })
        .utf8()
    };
    let error = |name: &str| json!({"__type": format!("aws#{name}Exception"), "message": "stream Throttling"});
    for (action, name) in
        [("ListShards", "AccessDenied"), ("GetShardIterator", "AccessDenied"), ("GetRecords", "KMSDisabled")]
    {
        Copy::new().fails(once(action, error(name)), name);
    }
    Copy::new().fails(served("orders", |_, _| json!({})).setting("aws_regoin", "here").utf8(), "aws_regoin");
    for (action, answer, report) in [
        ("ListShards", error("LimitExceeded"), Some("LimitExceeded")),
        ("ListShards", json!({}), Some("the list is empty")),
        ("GetRecords", error("ExpiredIterator"), None),
        ("GetShardIterator", error("ResourceNotFound"), None),
    ] {
        let copy = stopped(1, 1);
        let running = copy.start(once(action, answer));
        report.into_iter().for_each(|report| copy.wait_for_report(report));
        copy.finish(running, &["2"]);
    }
}

#[test]
fn a_large_record_is_skipped_or_stops_the_pipeline_until_the_limit_is_raised() {
    let source = served("orders", |action, request| {
        let mut answer = one_shard(&[1, 2], action, request);
        if answer["Records"][0]["SequenceNumber"] == "1" {
            answer["Records"][0]["Data"] = "eHh4".repeat(1_400_000).into();
        }
        answer
    });
    let copy = Copy::new();
    let running = copy.start(source.clone().on_large_record(DataLoss::Skip).utf8());
    wait_for_lost(&running, 1);
    copy.finish(running, &["2"]);

    let (copy, strict) = (Copy::new(), source);
    copy.fails(strict.clone().utf8(), "has 4200000 bytes");
    copy.finish(copy.start(strict.record_limit_bytes(usize::MAX).utf8()), &[&"x".repeat(4_200_000), "2"]);
}
