//! The calls of Kinesis that the source makes, with their answers and errors.

use std::sync::Arc;

use base64::Engine;
use millpond_connector::{Error, ErrorKind};
use millpond_objects::aws::AwsClient;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};

/// Maximum length of an answer in an error.
const SHOWN: usize = 300;
/// Maximum number of pages in a list of shards. A page has up to 1,000.
const PAGES_LIMIT: usize = 1000;

/// Why a call has failed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Cause {
    Throttled,
    /// Iterators and tokens are valid for five minutes.
    Expired,
    Missing,
    Invalid,
    Denied,
    Other,
}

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

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListedShard {
    pub(super) shard_id: String,
    parent_shard_id: Option<String>,
    adjacent_parent_shard_id: Option<String>,
    sequence_number_range: Range,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Range {
    starting_sequence_number: String,
    ending_sequence_number: Option<String>,
}

impl ListedShard {
    /// Returns the name of its position. A stream that was deleted and created again has the same ids, but other numbers.
    pub(super) fn partition(&self) -> String {
        format!("{} {}", self.shard_id, self.sequence_number_range.starting_sequence_number)
    }

    pub(super) fn parents(&self) -> impl Iterator<Item = &String> {
        self.parent_shard_id.iter().chain(&self.adjacent_parent_shard_id)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sequence_number_range.ending_sequence_number.is_some()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Shards {
    shards: Option<Vec<ListedShard>>,
    next_token: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Records {
    pub(super) records: Vec<Record>,
    pub(super) next_shard_iterator: Option<String>,
    pub(super) millis_behind_latest: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Record {
    #[serde(deserialize_with = "digits")]
    pub(super) sequence_number: String,
    pub(super) partition_key: Option<String>,
    #[serde(deserialize_with = "base64")]
    pub(super) data: Vec<u8>,
    approximate_arrival_timestamp: Option<f64>,
}

impl Record {
    pub(super) fn arrival_ms(&self) -> Option<u64> {
        self.approximate_arrival_timestamp.map(|seconds| (seconds * 1000.0).round() as u64)
    }
}

fn digits<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    let text = String::deserialize(input)?;
    let is_valid = (1..=129).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_valid { Ok(text) } else { Err(D::Error::custom("an invalid sequence number")) }
}

fn base64<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    base64::engine::general_purpose::STANDARD.decode(String::deserialize(input)?).map_err(D::Error::custom)
}

/// Where an iterator begins.
pub(super) enum Seek<'a> {
    Oldest,
    Time(u64),
    At(&'a str),
    After(&'a str),
}

/// Returns the region and the name in `arn:aws:kinesis:REGION:ACCOUNT:stream/NAME`.
pub(super) fn parse_arn(stream: &str) -> Option<(&str, &str)> {
    let ["arn", _, "kinesis", region, _, resource] = stream.split(':').collect::<Vec<_>>()[..] else { return None };
    Some((region, resource.strip_prefix("stream/")?))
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

/// Classifies an error by its type alone, because its message has names that the user has chosen.
fn cause(answer: &[u8]) -> Cause {
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    // The protocol allows `namespace#Type:address`.
    let name = answer["__type"].as_str().and_then(|name| name.split(':').next()?.rsplit('#').next());
    match name.unwrap_or_default().trim_end_matches("Exception") {
        "ProvisionedThroughputExceeded" | "LimitExceeded" | "Throttling" | "KMSThrottling" => Cause::Throttled,
        "ExpiredIterator" | "ExpiredNextToken" => Cause::Expired,
        "ResourceNotFound" => Cause::Missing,
        "InvalidArgument" | "Validation" => Cause::Invalid,
        "AccessDenied"
        | "NotAuthorized"
        | "OptInRequired"
        | "UnrecognizedClient"
        | "InvalidClientTokenId"
        | "InvalidSignature"
        | "IncompleteSignature"
        | "ExpiredToken" => Cause::Denied,
        name if name.starts_with("KMS") => Cause::Denied,
        _ => Cause::Other,
    }
}
