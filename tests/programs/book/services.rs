//! Runs the book's programs that need a server. Only addresses, paths and application ids are replaced.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Once;

use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Outgoing, PostgresServer, Producer, S3Server, read_committed};
use tempfile::TempDir;

use super::{Block, blocks_of, free_address};
use crate::program::{Program, until};

/// The pages that have a test below.
pub(super) const PAGES: [&str; 7] = [
    "reference/settings.md",
    "run/clusters.md",
    "from/flink.md",
    "write/operators.md",
    "connect/postgres.md",
    "connect/object-stores.md",
    "connect/pushes.md",
];

/// Starts the program of a page in a new directory, with one file in `in`.
fn start(page: &str, replacements: &str, variables: &[(&str, String)]) -> (TempDir, Program) {
    let programs: Vec<Block> = blocks_of(page).into_iter().filter(Block::is_program).collect();
    assert_eq!(programs.len(), 1, "{page}: this test runs one program");
    let place = TempDir::new().unwrap();
    fs::create_dir(place.path().join("in")).unwrap();
    fs::write(place.path().join("in/hamlet.txt"), "to be or not to be\n").unwrap();
    let (id, console, folder) = (unique_name("book"), free_address(), place.path().display());
    let all = format!("{replacements}\nword-count={id}\n127.0.0.1:4040={console}\n/var={folder}\ns3://state={folder}");
    let variables = [variables, &[("BOOK_REPLACEMENTS", all)]].concat();
    let program = Program::start_in(place.path(), "book", &[&programs[0].place], &variables);
    (place, program)
}

/// The same with a broker, which has 1,000 lines in each of two partitions, and the payments of two cards.
fn start_with_kafka(page: &str, replacements: &str) -> (TempDir, Program) {
    static TOPICS: Once = Once::new();
    let broker = KafkaBroker::shared();
    let servers = broker.bootstrap_servers();
    TOPICS.call_once(|| {
        for (topic, partitions) in [("lines", 2), ("copy", 1), ("counts", 1), ("payments", 1), ("alerts", 1)] {
            broker.create_topic(topic, partitions, &[]).unwrap();
        }
        let mut producer = Producer::new(servers).unwrap();
        producer.produce("lines", (0..2000).map(|n| Outgoing::value("to be").partition(n % 2))).unwrap();
        let payments = [("stolen", 50, 0), ("honest", 60_000, 1), ("stolen", 60_000, 2), ("honest", 500, 30)];
        let payments = payments.map(|(card, cents, second)| {
            Outgoing::value(format!(r#"{{"card":"{card}","cents":{cents},"at_ms":17000000{second:02}000}}"#))
        });
        producer.produce("payments", payments).unwrap();
    });
    start(page, &format!("{replacements}\nlocalhost:9092={servers}\nkafka:9092={servers}"), &[])
}

fn values(topic: &str) -> Vec<String> {
    let records = read_committed(KafkaBroker::shared().bootstrap_servers(), topic).unwrap();
    records.iter().map(|record| record.value_text()).collect()
}

fn has_file_with(place: &TempDir, text: &str) -> bool {
    Command::new("grep").args(["-rqs", "--include=part-*", text]).arg(place.path()).status().unwrap().success()
}

/// Waits for the result, and stops the program gracefully.
#[track_caller]
fn finish(mut program: Program, has_result: impl Fn() -> bool) {
    until("the result", || {
        program.assert_running();
        has_result().then_some(())
    });
    assert_eq!(program.stop(), Some(0));
}

#[test]
fn the_program_with_the_usual_settings_copies_a_topic() {
    let (_place, program) = start_with_kafka("reference/settings.md", "");
    finish(program, || values("copy").len() == 2000);
}

#[test]
fn the_program_for_a_cluster_counts_the_words_of_all_partitions_on_four_processes() {
    let (id, store) = (unique_name("book"), TempDir::new().unwrap());
    let shared = format!("word-count={id}\ns3://state={}", store.path().display());
    let mut processes = [(); 4].map(|()| start_with_kafka("run/clusters.md", &shared));
    let cluster = millpond::Cluster::on(KafkaBroker::shared().bootstrap_servers());
    until("tasks in each process", || {
        processes.iter_mut().for_each(|(_, program)| program.assert_running());
        let members = cluster.inspect(&id).ok()?.members;
        (members.iter().filter(|member| member.tasks.len() == 2).count() == 4).then_some(())
    });
    let address = format!("{}/{id}", KafkaBroker::shared().bootstrap_servers());
    until("the same from the command", || {
        let shown = Command::new(super::millpond()).args(["inspect", &address]).output().unwrap();
        assert!(shown.status.success(), "{shown:?}");
        String::from_utf8_lossy(&shown.stdout).contains("4 processes run 8 of 8 tasks").then_some(())
    });
    for (_place, program) in processes {
        finish(program, || values("counts").iter().filter(|count| *count == "2000").count() == 2);
    }
}

#[test]
fn the_program_from_flink_flags_the_stolen_card() {
    let (_place, program) = start_with_kafka("from/flink.md", "");
    finish(program, || values("alerts") == ["stolen"]);
}

#[test]
fn the_program_that_reads_ranges_goes_live_afterwards() {
    let (place, program) = start_with_kafka("write/operators.md", "");
    finish(program, || place.path().join("lengths.pond/note").exists());
}

#[test]
fn the_program_for_postgres_fills_the_table_of_its_page() {
    let (page, server) = ("connect/postgres.md", PostgresServer::shared());
    let (database, blocks) = (server.create_database().unwrap(), blocks_of(page));
    server.query(&database, blocks[0].code.split('"').nth(1).expect("the statement for psql")).unwrap();
    let (_place, program) = start(page, &format!("postgres://localhost/shop={}", server.connection(&database)), &[]);
    finish(program, || server.query(&database, "SELECT total FROM counts WHERE word = 'be'").unwrap() == "2\n");
    for block in blocks.iter().filter(|block| block.kind == "sql") {
        server.query(&database, &block.code).unwrap();
    }
}

#[test]
fn the_program_for_s3_writes_an_object() {
    let server = S3Server::shared();
    let bucket = server.create_bucket().unwrap();
    server.put(&format!("{bucket}/lines/first"), "rain sun rain\n").unwrap();
    let settings = server.settings().map(|(name, value)| (name.to_uppercase(), value));
    let variables = settings.each_ref().map(|(name, value)| (name.as_str(), value.clone()));
    let (place, program) = start("connect/object-stores.md", &format!("s3://shop=s3://{bucket}"), &variables);
    finish(program, || has_file_with(&place, "rain"));
    let objects = server.list(&bucket, "counts/batches-").unwrap();
    assert!(server.get(&format!("{bucket}/{}", objects[0])).unwrap().unwrap().contains("rain\t2\n"));
}

#[test]
fn the_program_for_http_counts_edits() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let replacement = format!("https://stream.wikimedia.org=http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let _ = client.read(&mut [0; 4096]).unwrap();
        let events = "data: {\"wiki\":\"enwiki\"}\n\n".repeat(2);
        write!(client, "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\nconnection: close\r\n\r\n{events}")
    });
    let (place, program) = start("connect/pushes.md", &replacement, &[]);
    finish(program, || has_file_with(&place, "enwiki\t2"));
}
