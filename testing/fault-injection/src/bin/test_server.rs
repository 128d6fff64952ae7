//! Runs a server of `millpond-chaos` for tests in another language, until its standard input ends.
//!
//! The first line of its output is a JSON object that says how to reach the server.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use millpond_chaos::broker::{KafkaBroker, Result, SecureKafka};
use millpond_chaos::{IcebergCatalog, KinesisServer, LIMIT, MosquittoBroker, PostgresServer, S3Server};
use serde_json::{Value, json};

/// Runs a real server until standard input ends.
#[derive(Parser)]
struct Arguments {
    server: Server,
    /// Keeps Kafka's data in this directory, and its records however old they are.
    #[arg(long)]
    data: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Server {
    Kafka,
    SecureKafka,
    Registry,
    Postgres,
    S3,
    Iceberg,
    Kinesis,
    Mqtt,
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("Error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(Arguments { server, data }: Arguments) -> Result<()> {
    match server {
        Server::Kafka => {
            let own = data.map(|data| KafkaBroker::builder().data_in(data).setting("log.retention.ms", "-1"));
            let own = own.map(|builder| builder.ready_limit(3 * LIMIT).start()).transpose()?;
            let broker = own.as_ref().unwrap_or_else(|| KafkaBroker::shared());
            serve(&json!({ "brokers": broker.bootstrap_servers(), "data": broker.data_directory() }));
            own.iter().try_for_each(KafkaBroker::stop)?;
        }
        Server::SecureKafka => {
            let secure = SecureKafka::start()?;
            for resource in ["topic", "group", "transactional-id"] {
                secure.allow(resource, "*", &["All"])?;
            }
            let (brokers, sasl, mtls) =
                (secure.broker().bootstrap_servers(), secure.sasl_servers(), secure.mtls_servers());
            serve(&json!({ "brokers": brokers, "sasl": sasl, "mtls": mtls, "files": secure.file("") }));
        }
        Server::Registry => {
            let server = millpond_chaos::RegistryServer::start()?;
            serve(&json!({ "url": server.url() }));
        }
        Server::Postgres => {
            let server = PostgresServer::start(&["wal_level=logical"])?;
            serve(&json!({ "connection": server.connection("postgres") }));
        }
        Server::Iceberg => serve(&json!({ "url": IcebergCatalog::shared().url() })),
        Server::Kinesis => {
            let server = KinesisServer::start()?;
            server.create_stream("numbers", 2)?;
            server.put("numbers", &["1", "2", "30"])?;
            serve(&json!({ "stream": "numbers", "settings": BTreeMap::from(server.settings()) }));
        }
        Server::Mqtt => {
            let broker = MosquittoBroker::start()?;
            broker.subscribe("reader", "numbers/#")?;
            broker.publish("numbers/small", &["1", "2", "3"])?;
            serve(&json!({ "url": broker.url(), "client_id": "reader" }));
        }
        Server::S3 => {
            let server = S3Server::start()?;
            serve(&json!({ "bucket": server.create_bucket()?, "settings": BTreeMap::from(server.settings()) }));
        }
    }
    Ok(())
}

fn serve(address: &Value) {
    println!("{address}");
    // An error counts as the end of the input.
    let _ = std::io::stdin().read_line(&mut String::new());
}
