//! A Kinesis for tests: kinesis-local, which splits shards and numbers records like the real one. It ends with its owner.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine;
use serde_json::{Value, json};

use super::{LIMIT, Server, curl, done, npm_package};
use crate::broker::config::Ports;
use crate::broker::process::wait_until;
use crate::broker::{Error, ErrorKind, Result};

const VERSION: &str = "0.6.2";

/// A Kinesis without streams.
///
/// ```no_run
/// use millpond_chaos::KinesisServer;
///
/// let server = KinesisServer::start()?;
/// server.create_stream("orders", 2)?;
/// server.put("orders", &["one", "two"])?;
/// server.split("orders")?;
/// for (name, value) in server.settings() {
///     println!("give this to the pipeline: {name}={value}");
/// }
/// # Ok::<(), millpond_chaos::broker::Error>(())
/// ```
#[derive(Debug)]
pub struct KinesisServer {
    server: Server,
    port: u16,
}

impl KinesisServer {
    /// Starts the server, and blocks until it answers. The first start on a machine installs it with npm.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Install`] if Node.js or npm is missing. [`ErrorKind::Retry`] if the server is not ready in time.
    pub fn start() -> Result<Self> {
        KinesisServer::start_with(&[])
    }

    /// Starts a server with the streams of `kinesis-data.json` in a directory, if that file exists. The server writes
    /// the file twice a second.
    ///
    /// # Errors
    ///
    /// Like [`start`](Self::start).
    pub fn start_in(directory: &Path) -> Result<Self> {
        let directory = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
        let path = format!("PERSIST_PATH={}", directory.display());
        KinesisServer::start_with(&["SHOULD_PERSIST_DATA=true", "PERSIST_INTERVAL=500ms", &path])
    }

    fn start_with(environment: &[&str]) -> Result<Self> {
        let (ports, program) = (Ports::free()?, npm_package("kinesis-local", VERSION)?);
        let kinesis = KinesisServer { server: Server::new("Kinesis")?, port: ports.clients };
        let place = kinesis.server.path();
        let cannot = |error: std::io::Error| Error::new(ErrorKind::Failed, "cannot copy a certificate").because(error);
        // It reads its certificate from the directory that it runs in.
        fs::copy(program.join("server.json"), place.join("server.json")).map_err(cannot)?;
        let mut node = Command::new("env");
        node.arg(format!("--chdir={}", place.display()));
        node.arg(format!("KINESIS_MOCK_PLAIN_PORT={}", ports.clients));
        node.arg(format!("KINESIS_MOCK_TLS_PORT={}", ports.controller));
        node.args(environment).args(["LOG_LEVEL=ERROR", "node"]).arg(program.join("main.js"));
        kinesis.server.start(&node, || kinesis.call("ListStreams", &json!({})).is_ok())?;
        Ok(kinesis)
    }

    /// Returns the port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the client's settings: endpoint, region and credentials.
    pub fn settings(&self) -> [(&'static str, String); 5] {
        [
            ("aws_endpoint", format!("http://127.0.0.1:{}", self.port)),
            ("aws_allow_http", "true".into()),
            ("aws_region", "us-east-1".into()),
            ("aws_access_key_id", "pond".into()),
            ("aws_secret_access_key", "pond".into()),
        ]
    }

    /// Creates a stream, and blocks until it takes records.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn create_stream(&self, name: &str, shards: u32) -> Result<()> {
        self.call("CreateStream", &json!({"StreamName": name, "ShardCount": shards}))?;
        self.wait_active(name)
    }

    fn wait_active(&self, name: &str) -> Result<()> {
        let active = || {
            let found = self.call("DescribeStreamSummary", &json!({"StreamName": name}))?;
            Ok(found["StreamDescriptionSummary"]["StreamStatus"] == "ACTIVE")
        };
        match wait_until(LIMIT, active)? {
            true => Ok(()),
            false => Err(Error::new(ErrorKind::Retry, format!("stream {name} does not become active"))),
        }
    }

    /// Writes records in order. The partition key of each one is its first word.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn put<R: AsRef<str>>(&self, stream: &str, records: &[R]) -> Result<()> {
        for some in records.chunks(500) {
            let record = |record: &R| {
                let text = record.as_ref();
                json!({"Data": base64(text.as_bytes()), "PartitionKey": text.split(' ').next()})
            };
            let records: Vec<Value> = some.iter().map(record).collect();
            let answer = self.call("PutRecords", &json!({"StreamName": stream, "Records": records}))?;
            if answer["FailedRecordCount"].as_u64().unwrap_or(0) > 0 {
                return Err(Error::new(ErrorKind::Retry, format!("records were refused: {answer}")));
            }
        }
        Ok(())
    }

    /// Returns the open shards with their ranges of hashes, in that order.
    fn open_shards(&self, stream: &str) -> Result<Vec<(u128, u128, Value)>> {
        let answer = self.call("ListShards", &json!({"StreamName": stream}))?;
        let shards = answer["Shards"].as_array().cloned().unwrap_or_default();
        let is_open = |shard: &Value| shard["SequenceNumberRange"]["EndingSequenceNumber"].is_null();
        let with_range = |shard: Value| {
            let number = |name: &str| shard["HashKeyRange"][name].as_str().and_then(|text| text.parse().ok());
            (
                number("StartingHashKey").unwrap_or(0),
                number("EndingHashKey").unwrap_or(u128::MAX),
                shard["ShardId"].clone(),
            )
        };
        let mut open: Vec<_> = shards.into_iter().filter(is_open).map(with_range).collect();
        open.sort_by_key(|(start, ..)| *start);
        Ok(open)
    }

    /// Splits the first open shard of a stream into two.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server.
    pub fn split(&self, stream: &str) -> Result<()> {
        let shards = self.open_shards(stream)?;
        let none = || Error::new(ErrorKind::Failed, format!("stream {stream} has no open shard"));
        let (start, end, shard) = shards.first().ok_or_else(none)?;
        let middle = (start + (end - start) / 2).to_string();
        self.call("SplitShard", &json!({"StreamName": stream, "ShardToSplit": shard, "NewStartingHashKey": middle}))?;
        self.wait_active(stream)
    }

    /// Merges the first two open shards of a stream into one.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Failed`] with the answer of the server, or if there is only one shard.
    pub fn merge(&self, stream: &str) -> Result<()> {
        let shards = self.open_shards(stream)?;
        let [(.., first), (.., second), ..] = &shards[..] else {
            return Err(Error::new(ErrorKind::Failed, format!("stream {stream} has no two open shards")));
        };
        let request = json!({"StreamName": stream, "ShardToMerge": first, "AdjacentShardToMerge": second});
        self.call("MergeShards", &request)?;
        self.wait_active(stream)
    }

    fn call(&self, action: &str, body: &Value) -> Result<Value> {
        let (body, target) = (self.server.file(body.to_string())?, format!("x-amz-target: Kinesis_20131202.{action}"));
        let signed = ["--user", "pond:pond", "--aws-sigv4", "aws:amz:us-east-1:kinesis"];
        let headers = ["--header", "content-type: application/x-amz-json-1.1", "--header", &target];
        let body = format!("@{}", body.display());
        let arguments = [&signed[..], &headers, &["--data-binary", &body]].concat();
        let answer = done(action, curl(&arguments, &format!("http://127.0.0.1:{}/", self.port))?)?;
        Ok(serde_json::from_str(&answer).unwrap_or(Value::Null))
    }
}

/// Encodes bytes as the protocol wants them.
fn base64(bytes: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

#[cfg(test)]
mod tests {
    #[test]
    fn bytes_are_encoded_in_groups_of_three() {
        for (text, expected) in [("", ""), ("a", "YQ=="), ("ab", "YWI="), ("abc", "YWJj"), ("abcd", "YWJjZA==")] {
            assert_eq!(super::base64(text.as_bytes()), expected);
        }
    }
}
