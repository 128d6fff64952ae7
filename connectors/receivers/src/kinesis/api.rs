//! The calls of Kinesis that the source makes.

use std::sync::Arc;

use millpond_connector::{Error, ErrorKind};
use millpond_objects::aws::AwsClient;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::answers::{Cause, ListedShard, Records, Shards, cause, parse_arn};

/// Maximum length of an answer in an error.
const SHOWN: usize = 300;
/// Maximum number of pages in a list of shards. A page has up to 1,000.
const PAGES_LIMIT: usize = 1000;

pub(super) enum Failure {
    Call(Cause, String),
    /// An error of the log, or a loss that stops the pipeline.
    Own(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Own(error)
    }
}

/// Where an iterator begins.
pub(super) enum Seek<'a> {
    Oldest,
    Time(u64),
    At(&'a str),
    After(&'a str),
}

/// A client of one stream.
pub(super) struct Api {
    client: Arc<AwsClient>,
    pub(super) name: String,
    arn: Option<String>,
}

impl Api {
    pub(super) fn new(client: Arc<AwsClient>, stream: &str) -> Self {
        let (name, arn) = parse_arn(stream).map_or((stream, None), |(_, name)| (name, Some(stream.to_owned())));
        Api { client, name: name.to_owned(), arn }
    }

    pub(super) fn shards(&self) -> Result<Vec<ListedShard>, Failure> {
        let (mut found, mut request) = (Vec::new(), self.named(json!({})));
        for _ in 0..PAGES_LIMIT {
            let page: Shards = self.call("ListShards", request)?;
            found.extend(page.shards.into_iter().flatten());
            match page.next_token {
                Some(token) => request = json!({"NextToken": token}),
                // Every stream has a shard, so this does not mean that ours have expired.
                None if found.is_empty() => return Err(self.failure(Cause::Other, "ListShards", "the list is empty")),
                None => return Ok(found),
            }
        }
        Err(self.failure(Cause::Other, "ListShards", &format!("the list has more than {PAGES_LIMIT} pages")))
    }

    pub(super) fn iterator(&self, shard: &str, seek: Seek<'_>) -> Result<Option<String>, Failure> {
        let mut request = match seek {
            Seek::Oldest => json!({"ShardIteratorType": "TRIM_HORIZON"}),
            Seek::Time(ms) => json!({"ShardIteratorType": "AT_TIMESTAMP", "Timestamp": ms as f64 / 1000.0}),
            Seek::At(number) => json!({"ShardIteratorType": "AT_SEQUENCE_NUMBER", "StartingSequenceNumber": number}),
            Seek::After(number) => {
                json!({"ShardIteratorType": "AFTER_SEQUENCE_NUMBER", "StartingSequenceNumber": number})
            }
        };
        request["ShardId"] = shard.into();
        let answer: Value = self.call("GetShardIterator", self.named(request))?;
        Ok(answer["ShardIterator"].as_str().map(str::to_owned))
    }

    pub(super) fn records(&self, iterator: &str) -> Result<Records, Failure> {
        self.call("GetRecords", json!({"ShardIterator": iterator}))
    }

    /// Returns `None` if the role may not ask.
    pub(super) fn retention_hours(&self) -> Result<Option<u64>, Failure> {
        match self.call::<Value>("DescribeStreamSummary", self.named(json!({}))) {
            Err(Failure::Call(Cause::Denied, _)) => Ok(None),
            answer => Ok(answer?["StreamDescriptionSummary"]["RetentionPeriodHours"].as_u64()),
        }
    }

    fn named(&self, mut request: Value) -> Value {
        if self.arn.is_none() {
            request["StreamName"] = self.name.as_str().into();
        }
        request
    }

    fn call<A: DeserializeOwned>(&self, action: &str, mut request: Value) -> Result<A, Failure> {
        // A stream of another account needs it in every call.
        if let Some(arn) = &self.arn {
            request["StreamARN"] = arn.as_str().into();
        }
        let (status, answer) =
            self.client.call(&format!("Kinesis_20131202.{action}"), request.to_string()).map_err(|error| {
                let cause = if error.kind() == ErrorKind::Configuration { Cause::Denied } else { Cause::Other };
                self.failure(cause, action, &error.to_string())
            })?;
        if status == 200 {
            return serde_json::from_slice(&answer)
                .map_err(|error| self.failure(Cause::Other, action, &format!("unexpected answer: {error}")));
        }
        // The rest may repeat the request, and with it a token.
        let reason: String =
            String::from_utf8_lossy(&answer).split("\\n").next().unwrap_or_default().chars().take(SHOWN).collect();
        Err(self.failure(cause(&answer), action, &format!("status {status}: {reason}")))
    }

    pub(super) fn failure(&self, cause: Cause, action: &str, what: &str) -> Failure {
        let advice = match cause {
            Cause::Missing => ". Check the name of the stream and aws_region",
            Cause::Denied => ". Check the credentials, and their permissions for the stream and its key",
            _ => "",
        };
        Failure::Call(cause, format!("{action} of stream {}: {what}{advice}", self.name))
    }
}
