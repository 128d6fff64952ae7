//! HTTP streams: a server that forgets nothing, one without ids, and those that refuse.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use millpond::receivers::HttpSource;
use millpond::source::DataLoss;
use millpond_chaos::LIMIT;

use crate::Copy;

/// Returns the URL of a server, and its requests with their connections.
fn server() -> (String, Receiver<(String, TcpStream)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/stream?token=secret", listener.local_addr().unwrap());
    let (sender, requests): (Sender<_>, _) = channel();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let lines = BufReader::new(stream.try_clone().unwrap()).lines().map_while(Result::ok);
            let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            if sender.send((request.join("\n").to_lowercase(), stream)).is_err() {
                return;
            }
        }
    });
    (url, requests)
}

fn answer(stream: &mut TcpStream, kind: &str, text: &str) {
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-type: {kind}\r\nconnection: close\r\n\r\n{text}").unwrap();
}

#[test]
fn events_with_ids_come_once_over_broken_and_silent_connections_and_restarts() {
    let ((url, requests), copy) = (server(), Copy::new());
    // The source asks again whenever an answer is late, so an answer depends only on its request.
    thread::spawn(move || {
        let mut silent = Vec::new();
        for (request, mut stream) in requests {
            let header = |name: &str| request.lines().find_map(|line| line.strip_prefix(name));
            let id = header("last-event-id: ");
            let reply = match (header("authorization: bearer "), id) {
                (Some("old"), None) => events("retry: 1\n\nid: 1\ndata: one\n\nid: 2\ndata: two\n\nid: 3\ndata: cut o"),
                (Some("old"), Some("2")) => events("id: 3\ndata: three\n\n"),
                (Some("old"), Some("3")) => events("id: 4\ndata: four\n\n"),
                (Some("new"), Some("4")) => ok("text/event-stream; charset=utf-8", "id: 5\ndata: five\n\n"),
                (_, None) => events("data: from the beginning\n\n"),
                _ => events(""),
            };
            let _ = write!(stream, "HTTP/1.1 {reply}");
            // The first connection breaks. The others stay open, but say nothing.
            silent.extend(id.map(|_| stream));
        }
    });
    let all = ["one", "two", "three", "four", "five"];
    for (login, expected) in [("Bearer old", &all[..4]), ("Bearer new", &all[..])] {
        let source = HttpSource::get(&url).header("authorization", login).idle_limit(Duration::from_millis(300));
        copy.finish(copy.start(source.utf8()), expected);
    }
}

#[test]
fn a_stream_without_ids_tells_when_it_was_away_and_a_server_can_ask_for_a_pause() {
    let (url, requests) = server();
    let copy = Copy::new();
    let running = copy.start(HttpSource::get(&url).utf8());
    let (_, mut stream) = requests.recv_timeout(LIMIT).unwrap();
    write!(stream, "HTTP/1.1 503 Busy\r\nretry-after: 0\r\ncontent-length: 0\r\n\r\n").unwrap();
    let (_, mut stream) = requests.recv_timeout(LIMIT).unwrap();
    answer(&mut stream, "application/json", "{\"n\":1}\r\n\r\n{\"n\":2}\r\n");
    drop(stream);
    let (_, mut stream) = requests.recv_timeout(LIMIT).unwrap();
    answer(&mut stream, "application/json", "{\"n\":4}\n");
    copy.wait_for(&["{\"n\":1}", "{\"n\":2}", "{\"n\":4}"]);
    let text = running.prometheus();
    assert!(text.contains("millpond_source_errors_total"), "{text}");
    running.stop_gracefully().unwrap();
}

/// Returns a source whose server gives these answers and then ends the stream, and the ids that it was asked for.
fn scripted(answers: &[String]) -> (HttpSource, Receiver<String>) {
    let ((url, requests), (sender, ids), answers) = (server(), channel(), answers.to_vec());
    thread::spawn(move || {
        for (answer, (request, mut stream)) in answers.into_iter().chain(["204 -\r\n\r\n".into()]).zip(requests) {
            let _ = sender.send(request.lines().filter_map(|line| line.strip_prefix("last-event-id: ")).collect());
            let _ = write!(stream, "HTTP/1.1 {answer}");
        }
    });
    (HttpSource::get(url), ids)
}

fn ok(kind: &str, text: &str) -> String {
    format!("200 OK\r\ncontent-type: {kind}\r\n\r\n{text}")
}

fn events(text: &str) -> String {
    ok("text/event-stream", text)
}

fn read_to_end(source: HttpSource, expected: &[&str]) {
    let copy = Copy::new();
    let running = copy.start(source.utf8());
    copy.wait_for_report("ends the stream; it is stopped");
    copy.finish(running, expected);
}

#[test]
fn the_page_of_a_gateway_is_no_event_and_keeps_the_id() {
    let (html, plain) = (ok("text/html", " \n<h1>Back soon</h1>\n"), ok("text/plain", "Back soon\n"));
    let (source, ids) = scripted(&[html.clone(), events("id: 1\ndata: a\n\n"), html.clone(), plain.clone()]);
    read_to_end(source, &["a"]);
    assert_eq!(Vec::from_iter(ids), ["", "", "1", "1", "1"]);
    read_to_end(scripted(&[events("data: a\n\n"), plain.clone()]).0, &["a"]);
    read_to_end(scripted(&[ok("application/jsonl", "{}\n"), html, plain]).0, &["{}"]);
    read_to_end(scripted(&[ok("text/html", "{}\n")]).0, &["{}"]);
}

#[test]
fn server_sent_events_resume_as_the_standard_says() {
    let (source, ids) = scripted(&[
        ok("Text/Event-Stream ; charset=utf-8", "\u{feff}data: a\rid: zürich-1\r\r"),
        events("data: b\nid: 2\n\nid: 7\n\nid: 8\ndata: cut\n"),
        events("id\n\n"),
    ]);
    read_to_end(source.header("Last-Event-ID", "0"), &["a", "b"]);
    assert_eq!(Vec::from_iter(ids), ["0", "zürich-1", "7", ""]);
}

#[test]
fn a_last_line_without_an_end_counts_if_it_is_whole() {
    let (source, _) = scripted(&[
        ok("application/jsonl", "[1]\n[2]"),
        ok("application/jsonl", "[3]\n[4"),
        ok("application/jsonl", "5\n6"),
        ok("application/jsonl\r\ncontent-length: 1", "7"),
        ok("application/jsonl\r\ncontent-length: 4", "8\n9"),
        ok("application/jsonl\r\ntransfer-encoding: chunked", "2\r\n10\r\n0\r\n\r\n"),
        ok("application/jsonl\r\ntransfer-encoding: chunked", "5\r\n11\n12\r\n"),
        ok("application/jsonl\r\ncontent-encoding: zstd", "13\n"),
    ]);
    read_to_end(source, &["[1]", "[2]", "[3]", "5", "7", "8", "10", "11"]);
}

#[test]
fn wrong_credentials_stop_the_start_and_are_retried_later() {
    let denied = || "401 Unauthorized\r\n\r\n".to_owned();
    Copy::new().fails(scripted(&[denied()]).0.utf8(), "status 401");
    Copy::new().fails(scripted(&[]).0.header("authorization", "a\nb").utf8(), "Check the URL and the headers");
    read_to_end(scripted(&[events("data: a\n\n"), denied(), events("data: b\n\n")]).0, &["a", "b"]);
}

#[test]
fn a_large_event_is_skipped_once_or_stops_the_pipeline() {
    let answers = [events(&format!("data: {}\nid: 1\n\n", "x".repeat(4 << 20)))];
    Copy::new().fails(scripted(&answers).0.utf8(), "larger than 3 MiB");
    let (source, ids) = scripted(&answers);
    read_to_end(source.on_large_record(DataLoss::Skip), &[]);
    assert_eq!(Vec::from_iter(ids), ["", "1"]);
}

#[test]
fn a_reconnection_without_an_id_is_counted() {
    let copy = Copy::new();
    let running = copy.start(scripted(&[ok("text/plain", "1\n"), ok("text/plain", "3\n")]).0.utf8());
    copy.wait_for(&["1", "3"]);
    assert!(running.prometheus().contains("unknown_position"));
    copy.finish(running, &["1", "3"]);
}
