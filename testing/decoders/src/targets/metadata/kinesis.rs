//! The answers and errors of Kinesis, and the ARN of a stream.

#[path = "../../../../../connectors/receivers/src/kinesis/answers.rs"]
mod answers;
#[path = "../../../../../connectors/receivers/src/kinesis/position.rs"]
mod position;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;

use self::answers::{Records, Shards, cause};
use self::position::Position;
use crate::check::{comes_back, watched};

pub(super) fn arn(text: &str) {
    let Some((region, name)) = watched(text.as_bytes(), |_| answers::parse_arn(text).ok_or("a name")) else { return };
    assert!(text.contains(&format!(":kinesis:{region}:")) && text.ends_with(&format!(":stream/{name}")));
    assert!(!region.contains(['/', '.', '@', '?', '#', '\\']), "`{region}` changes the domain of the service");
}

pub(super) fn run(bytes: &[u8]) {
    cause(bytes);
    let Some(answer) = super::input::document(bytes) else { return };
    let bytes = answer.to_string().into_bytes();
    let bare = json!({"__type": answer["__type"]}).to_string();
    assert!(cause(&bytes) == cause(bare.as_bytes()), "the message decides the kind of an error");
    let page = watched(&bytes, |bytes| serde_json::from_slice::<Shards>(bytes));
    for shard in page.and_then(|page| page.shards).unwrap_or_default() {
        assert_eq!(shard.partition().split(' ').next(), shard.shard_id.split(' ').next());
    }
    let page = watched(&bytes, |bytes| serde_json::from_slice::<Records>(bytes)).unwrap_or_default();
    for (at, record) in page.records.into_iter().enumerate() {
        assert!(answer["Records"][at]["Data"].as_str().is_none_or(|text| text == BASE64_STANDARD.encode(&record.data)));
        let arrival_ms = record.arrival_ms();
        assert!(arrival_ms <= Some(i64::MAX as u64), "the timestamp of the record would be negative");
        assert!(!Position::default().covers(&record.sequence_number, arrival_ms), "the first record is skipped");
        let position = Position { sequence: record.sequence_number, arrival_ms, ..Position::default() };
        comes_back(&position, Position::decode, |position| position.encode().into());
    }
}
