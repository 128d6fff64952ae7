//! Parses the answers and errors of Kinesis, and the ARN of a stream.
//!
//! The client limits an answer to 32 MiB, and `serde_json` its values to 128 levels. A sequence number has at most 129 digits.

use base64::Engine;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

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
pub(super) struct Shards {
    pub(super) shards: Option<Vec<ListedShard>>,
    pub(super) next_token: Option<String>,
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
        self.approximate_arrival_timestamp
            .map(|seconds| (seconds * 1000.0).round() as u64)
            .filter(|ms| i64::try_from(*ms).is_ok())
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

/// Returns the region and the name in `arn:aws:kinesis:REGION:ACCOUNT:stream/NAME`.
pub(super) fn parse_arn(stream: &str) -> Option<(&str, &str)> {
    let ["arn", _, "kinesis", region, _, resource] = stream.split(':').collect::<Vec<_>>()[..] else { return None };
    // The region becomes part of the name of a host.
    let is_region = region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    is_region.then_some((region, resource.strip_prefix("stream/")?))
}

/// Classifies an error by its type alone, because its message has names that the user has chosen.
pub(super) fn cause(answer: &[u8]) -> Cause {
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
