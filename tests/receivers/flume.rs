//! Events of a real Flume agent, over an encrypted connection too, and one that loses acknowledgements.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use millpond::receivers::FlumeSource;
use millpond_chaos::{FlumeAgent, LIMIT, Link, wait_until};

use crate::Copy;

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

fn send(agent: &FlumeAgent, numbers: std::ops::Range<usize>) {
    let mut input = TcpStream::connect(agent.input()).unwrap();
    numbers.for_each(|n| writeln!(input, "line {n}").unwrap());
}

/// Waits for the first lines. Returns how many have come more than once.
fn wait_for(copy: &Copy, count: usize) -> usize {
    let (mut records, total) = wait_until(LIMIT, "the events", || {
        let mut records = copy.records();
        let total = records.len();
        records.sort_by_key(|record| record[5..].parse::<usize>().unwrap());
        records.dedup();
        Ok((records.len() >= count).then_some((records, total)))
    })
    .unwrap();
    records.truncate(count);
    assert_eq!(records, (0..count).map(|n| format!("line {n}")).collect::<Vec<_>>());
    total - count
}

#[test]
fn events_of_an_agent_come_though_the_pipeline_was_away() {
    let port = free_port();
    let agent = FlumeAgent::start(port).unwrap();
    let copy = Copy::new();
    let source = || FlumeSource::listen(format!("127.0.0.1:{port}")).utf8();
    // The agent keeps events until they are acknowledged.
    send(&agent, 0..500);
    let running = copy.start(source());
    wait_for(&copy, 500);
    running.stop_gracefully().unwrap();
    send(&agent, 500..600);
    let running = copy.start(source());
    wait_for(&copy, 600);
    running.stop_gracefully().unwrap();
}

#[test]
fn only_events_whose_acknowledgement_is_lost_come_twice() {
    let port = free_port();
    let (link, copy) = (Link::to(port).unwrap(), Copy::new());
    let running = copy.start(FlumeSource::listen(format!("127.0.0.1:{port}")).utf8());
    let agent = FlumeAgent::start(link.port()).unwrap();
    link.lose_answer(b"appendBatch");
    send(&agent, 0..20);
    wait_until(LIMIT, "a lost acknowledgement", || Ok(link.has_lost().then_some(()))).unwrap();
    send(&agent, 20..500);
    let twice = wait_for(&copy, 500);
    assert!((1..=20).contains(&twice), "{twice} events came twice");
    running.stop_gracefully().unwrap();
}

#[test]
fn an_encrypted_connection_needs_the_certificate_and_its_key() {
    let place = tempfile::tempdir().unwrap();
    let at = |name: &str| place.path().join(name).display().to_string();
    for name in ["server", "other"] {
        let mut openssl = Command::new("openssl");
        openssl.args("req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=localhost -keyout".split(' '));
        let made =
            openssl.arg(at(&format!("{name}.key"))).arg("-out").arg(at(&format!("{name}.crt"))).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    }
    let port = free_port();
    let source = |certificate: &str, key: &str| {
        FlumeSource::listen(format!("127.0.0.1:{port}")).certificate(at(certificate), at(key)).utf8()
    };
    for (certificate, key, expected) in [
        ("missing.crt", "server.key", "cannot read the certificate"),
        ("server.crt", "other.key", "is not the key of the certificate"),
    ] {
        Copy::new().fails(source(certificate, key), expected);
    }
    let copy = Copy::new();
    let running = copy.start(source("server.crt", "server.key"));
    let agent = FlumeAgent::start_encrypted(port).unwrap();
    send(&agent, 0..500);
    wait_for(&copy, 500);
    running.stop_gracefully().unwrap();
}

#[test]
fn an_agent_can_compress_its_events() {
    let (port, copy) = (free_port(), Copy::new());
    let running = copy.start(FlumeSource::listen(format!("127.0.0.1:{port}")).utf8());
    let agent = FlumeAgent::start_with(port, "a.sinks.k.compression-type=deflate").unwrap();
    send(&agent, 0..500);
    assert_eq!(wait_for(&copy, 500), 0);
    running.stop_gracefully().unwrap();
}

#[test]
fn silent_connections_and_those_over_the_limit_are_closed_and_reported() {
    let address = format!("127.0.0.1:{}", free_port());
    let source = FlumeSource::listen(&address);
    let connect = || wait_until(LIMIT, "the port", || Ok(TcpStream::connect(&address).ok())).unwrap();
    for (source, report) in [
        (source.clone().connections_limit(1), "raise connections_limit above 1"),
        (source.idle_limit(Duration::from_millis(1)), "disconnected after the idle_limit"),
    ] {
        let copy = Copy::new();
        let running = copy.start(source.utf8());
        let (_first, mut second) = (connect(), connect());
        copy.wait_for_report(report);
        second.set_read_timeout(Some(LIMIT)).unwrap();
        assert_eq!(second.read(&mut [0]).unwrap(), 0);
        running.stop_gracefully().unwrap();
    }
}
