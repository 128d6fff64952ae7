//! The examples that connect other systems, each with the real ones.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use millpond_chaos::{FlumeAgent, HdfsCluster, KinesisServer, PostgresServer, S3Server};
use tempfile::TempDir;

use crate::program::{Program, until};

/// The settings of a client for AWS as environment variables.
fn variables<const N: usize>(settings: [(&'static str, String); N]) -> Vec<(String, String)> {
    settings.into_iter().map(|(name, value)| (name.to_uppercase(), value)).collect()
}

/// Starts an example whose state is in `place`.
fn start(place: &Path, name: &str, arguments: &[&str], variables: &[(String, String)]) -> Program {
    let environment: Vec<_> = variables.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
    let mut program = Program::start_in(place, name, &[&["--directory", "pond"], arguments].concat(), &environment);
    program.await_ready();
    program
}

#[test]
fn words_of_files_are_counted_in_a_postgres_table() {
    let (place, server) = (TempDir::new().unwrap(), PostgresServer::shared());
    let database = server.create_database().unwrap();
    server.query(&database, "CREATE TABLE counts (word text PRIMARY KEY, total bigint)").unwrap();
    std::fs::create_dir(place.path().join("in")).unwrap();
    std::fs::write(place.path().join("in/hamlet.txt"), "to be or not to be\n").unwrap();
    let connection = server.connection(&database);
    let arguments = ["--input", "in", "--database", &connection];
    let program = start(place.path(), "postgres_word_count", &arguments, &[]);
    let counts = || server.query(&database, "SELECT word, total FROM counts ORDER BY word").unwrap();
    until("the counts", || (counts() == "be\t2\nnot\t1\nor\t1\nto\t2\n").then_some(()));
    assert_eq!(program.stop(), Some(0));
}

#[test]
fn words_of_flume_are_counted_over_a_window_on_hdfs() {
    let (place, cluster) = (TempDir::new().unwrap(), HdfsCluster::shared());
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = free.local_addr().unwrap();
    drop(free);
    let agent = FlumeAgent::start(address.port()).unwrap();
    writeln!(TcpStream::connect(agent.input()).unwrap(), "to be or not to be").unwrap();
    let (listen, output) = (address.to_string(), format!("{}/windows", cluster.url()));
    let program = start(place.path(), "flume_to_hdfs", &["--listen", &listen, "--output", &output], &[]);
    // The window slides every ten seconds.
    let staged = place.path().join("pond");
    until("the first window", || {
        let found =
            std::process::Command::new("find").arg(&staged).args(["-path", "*/batch-*/part-*"]).output().unwrap();
        (!found.stdout.is_empty()).then_some(())
    });
    assert_eq!(program.stop(), Some(0));
    let text = cluster.shell(&["-cat", "/windows/batches-*.txt"]).unwrap();
    assert!(text.lines().any(|line| line == "to\t2") && text.lines().any(|line| line == "not\t1"), "{text}");
}

#[test]
fn orders_of_kinesis_are_summed_in_a_postgres_table() {
    let (place, server, kinesis) = (TempDir::new().unwrap(), PostgresServer::shared(), KinesisServer::start().unwrap());
    let database = server.create_database().unwrap();
    server.query(&database, "CREATE TABLE turnover (shop text PRIMARY KEY, cents bigint)").unwrap();
    kinesis.create_stream("orders", 1).unwrap();
    let order = |shop: &str, cents: i64| format!(r#"{{"shop":"{shop}","cents":{cents}}}"#);
    kinesis.put("orders", &[order("north", 1250), order("south", 300), order("north", 50)]).unwrap();
    let connection = server.connection(&database);
    let arguments = ["--stream", "orders", "--database", &connection];
    // `AWS_ENDPOINT` is only for S3.
    let own = |name| if name == "aws_endpoint" { "aws_endpoint_url_kinesis" } else { name };
    let settings = kinesis.settings().map(|(name, value)| (own(name), value));
    let program = start(place.path(), "kinesis_to_postgres", &arguments, &variables(settings));
    let turnover = || server.query(&database, "SELECT shop, cents FROM turnover ORDER BY shop").unwrap();
    until("the sums", || (turnover() == "north\t1300\nsouth\t300\n").then_some(()));
    assert_eq!(program.stop(), Some(0));
}

#[test]
fn hashtags_of_a_stream_are_counted_on_s3() {
    let (place, server) = (TempDir::new().unwrap(), S3Server::shared());
    let bucket = server.create_bucket().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = format!("http://{}/posts", listener.local_addr().unwrap());
    let served = std::thread::spawn(move || {
        let (mut client, _) = listener.accept().unwrap();
        let _ = client.read(&mut [0; 4096]).unwrap();
        let posts = r##"{"content":"#Rust is #fast"}"##.to_owned() + "\n" + r##"{"content":"I like #rust"}"## + "\n";
        write!(client, "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\nconnection: close\r\n\r\n{posts}")
            .unwrap();
        client
    });
    let output = format!("s3://{bucket}/hashtags");
    let arguments = ["--stream", &stream, "--output", &output];
    let program = start(place.path(), "hashtags_to_s3", &arguments, &variables(server.settings()));
    let _connection = served.join().unwrap();
    // A graceful stop computes and writes what was received.
    let log = place.path().join("pond");
    until("the posts", || {
        let found = std::process::Command::new("find").arg(&log).args(["-path", "*/batch-*/part-*"]).output().unwrap();
        (!found.stdout.is_empty()).then_some(())
    });
    assert_eq!(program.stop(), Some(0));
    let objects = server.list(&bucket, "hashtags/batches-").unwrap();
    let text: String = objects.iter().map(|name| server.get(&format!("{bucket}/{name}")).unwrap().unwrap()).collect();
    assert!(text.contains("#rust\t2\n") && text.contains("#fast\t1\n"), "{text}");
}
