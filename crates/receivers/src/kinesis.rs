//! [`KinesisSource`]: the shards of a Kinesis stream, each with a position of its own.
//!
//! A shard can be split, or merged with another one. Its children are read once it was read to its end, so that the records
//! of a key stay in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use base64::Engine;
use millpond_connector::source::OwnedRecord;
use millpond_connector::{Error, ErrorKind, Result};
use millpond_local::{Receiver, ReceiverHandle, ReceiverSource};
use millpond_objects::aws::AwsClient;
use serde::Deserialize;
use serde_json::json;

/// Time between two reads of a shard, of which Kinesis allows five per second to all consumers together.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// Time between two looks for new shards.
const LIST_INTERVAL: Duration = Duration::from_secs(10);
/// Pause of a shard after the service has refused a read because there were too many.
const THROTTLED: Duration = Duration::from_secs(1);
/// Pause of a shard after another failure.
const FAILED: Duration = Duration::from_secs(5);
/// Maximum length of an answer in an error.
const SHOWN: usize = 300;
const LOOK: Duration = Duration::from_millis(20);
/// Position of a shard that was read to its end. Others are sequence numbers.
const END: &[u8] = b"end";

/// Receives the records of a Kinesis stream, from the oldest one that it has.
///
/// A record is in the log before it counts, together with the position in its shard. So a crash neither loses nor repeats a
/// record. Records of a key keep their order, also while shards are split and merged. Records over 3 MiB are skipped and
/// reported.
///
/// Choose a decoder last. With [`raw`](KinesisSource::raw), the key of a record is its partition key.
///
/// ```
/// use millpond::receivers::KinesisSource;
///
/// let orders = KinesisSource::stream("orders").setting("aws_region", "eu-central-1").utf8();
/// ```
#[derive(Clone)]
pub struct KinesisSource {
    stream: String,
    settings: Vec<(String, String)>,
}

crate::decoders!(KinesisSource, KinesisReceiver);

impl KinesisSource {
    /// Creates a source of the records of a stream. Does not connect.
    ///
    /// Region and credentials come from the environment (`AWS_REGION`, `AWS_ACCESS_KEY_ID` ...), the profile of the AWS command
    /// line, or the role of the machine.
    pub fn stream(name: impl Into<String>) -> Self {
        KinesisSource { stream: name.into(), settings: Vec::new() }
    }

    /// Sets an option of the client, such as `aws_region` or `aws_endpoint`. It overrides the environment.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((key.into(), value.into()));
        self
    }

    fn source(self) -> ReceiverSource<KinesisReceiver> {
        let identity = self.stream.clone();
        let receiver = KinesisReceiver { options: self, client: None, thread: None };
        ReceiverSource::raw(receiver).of_kind("kinesis").identity(identity)
    }
}

/// The receiver of a [`KinesisSource`]. Reads all shards on a thread of its own.
pub struct KinesisReceiver {
    options: KinesisSource,
    /// Kept to end its request at a stop.
    client: Option<Arc<AwsClient>>,
    thread: Option<JoinHandle<()>>,
}

impl Receiver for KinesisReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let client = match AwsClient::open("kinesis", &self.options.settings) {
            Ok(client) => Arc::new(client),
            Err(error) if error.kind() == ErrorKind::Retry => return handle.restart(error),
            Err(error) => return handle.stop(error),
        };
        self.client = Some(Arc::clone(&client));
        let stream = self.options.stream.clone();
        self.thread = handle.spawn("kinesis", move |handle| {
            Reader { client, stream, shards: BTreeMap::new(), handle: handle.clone() }.run()
        });
    }

    fn on_stop(&mut self) {
        if let Some(client) = self.client.take() {
            client.cancel();
        }
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// A shard that is being read.
struct Shard {
    behind_ms: u64,
    /// Name of its position.
    partition: String,
    iterator: Option<String>,
    due: Instant,
}

struct Reader {
    client: Arc<AwsClient>,
    stream: String,
    shards: BTreeMap<String, Shard>,
    handle: ReceiverHandle<OwnedRecord>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListedShard {
    shard_id: String,
    parent_shard_id: Option<String>,
    adjacent_parent_shard_id: Option<String>,
    sequence_number_range: Range,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Range {
    starting_sequence_number: String,
}

impl ListedShard {
    /// Returns the name of its position. A stream that was deleted and created again has the same ids, but other numbers.
    fn partition(&self) -> String {
        format!("{} {}", self.shard_id, self.sequence_number_range.starting_sequence_number)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Shards {
    #[serde(default)]
    shards: Vec<ListedShard>,
    next_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Iterator {
    shard_iterator: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Records {
    records: Vec<Record>,
    next_shard_iterator: Option<String>,
    #[serde(default)]
    millis_behind_latest: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Record {
    sequence_number: String,
    partition_key: String,
    data: String,
    #[serde(default)]
    approximate_arrival_timestamp: f64,
}

/// Why the service has refused a call.
enum Refusal {
    Throttled,
    /// Iterators are valid for five minutes.
    Expired,
    Failed(Error),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Refusal::Failed(error)
    }
}

/// Refuses a position that is neither a sequence number nor [`END`].
fn check_position(position: &[u8]) -> Result<()> {
    if position == END || position.iter().all(u8::is_ascii_digit) {
        return Ok(());
    }
    Err(Error::newer_format("a position of a Kinesis source", "form"))
}

impl Reader {
    fn run(&mut self) -> Result<()> {
        if let Err(error) = self.handle.last_positions()?.values().try_for_each(|position| check_position(position)) {
            self.handle.fail(error);
            return Ok(());
        }
        let mut listed = None;
        while !self.handle.is_stopped() {
            if listed.is_none_or(|listed: Instant| listed.elapsed() > LIST_INTERVAL) {
                self.find_shards()?;
                listed = Some(Instant::now());
            }
            let now = Instant::now();
            let due: Vec<String> =
                self.shards.iter().filter(|(_, shard)| shard.due <= now).map(|(id, _)| id.clone()).collect();
            for id in &due {
                // Its children can be read now.
                if self.read(id)? {
                    listed = None;
                }
            }
            let behind_ms = self.shards.values().map(|shard| shard.behind_ms).max().unwrap_or(0);
            self.handle.report_behind(Duration::from_millis(behind_ms));
            if due.is_empty() {
                thread::sleep(LOOK);
            }
        }
        Ok(())
    }

    fn call<A: for<'a> Deserialize<'a>>(&self, action: &str, body: &serde_json::Value) -> Result<A, Refusal> {
        let (status, answer) = self.client.call(&format!("Kinesis_20131202.{action}"), body.to_string())?;
        if status == 200 {
            return serde_json::from_slice(&answer).map_err(|error| {
                Error::new(ErrorKind::Retry, format!("{action}: unexpected answer")).with_source(error).into()
            });
        }
        let text = String::from_utf8_lossy(&answer);
        let is_throttled = ["ProvisionedThroughputExceeded", "LimitExceeded", "Throttling"];
        match () {
            () if is_throttled.iter().any(|reason| text.contains(reason)) => Err(Refusal::Throttled),
            () if text.contains("ExpiredIterator") => Err(Refusal::Expired),
            () => {
                // The rest may repeat the request, and with it a token.
                let reason: String = text.split("\\n").next().unwrap_or_default().chars().take(SHOWN).collect();
                let what = format!("{action} of stream {}: status {status}: {reason}", self.stream);
                Err(Error::new(ErrorKind::Retry, what).into())
            }
        }
    }

    /// Adds the shards whose parents were read to their end, and forgets those that no longer exist.
    fn find_shards(&mut self) -> Result<()> {
        let (mut found, mut token) = (Vec::new(), None::<String>);
        loop {
            let request = match &token {
                None => json!({"StreamName": self.stream}),
                Some(token) => json!({"NextToken": token}),
            };
            let page: Shards = match self.call("ListShards", &request) {
                Ok(page) => page,
                Err(Refusal::Failed(error)) => return Err(error),
                Err(Refusal::Throttled | Refusal::Expired) => return Ok(()), // the next look is soon enough
            };
            found.extend(page.shards);
            token = page.next_token;
            if token.is_none() {
                break;
            }
        }
        let positions = self.handle.last_positions()?;
        let partitions: BTreeMap<&str, String> =
            found.iter().map(|shard| (shard.shard_id.as_str(), shard.partition())).collect();
        let is_read = |id: &str| {
            let position = partitions.get(id).and_then(|partition| positions.get(partition));
            position.is_some_and(|position| position == END)
        };
        // If none is known, this may be a stream of the same name in another region.
        if partitions.values().any(|partition| positions.contains_key(partition)) {
            let listed: BTreeSet<&String> = partitions.values().collect();
            for partition in positions.keys().filter(|name| name.starts_with("shardId-") && !listed.contains(name)) {
                self.handle.partition(partition).forget_position()?;
            }
        }
        for shard in &found {
            let parents = [&shard.parent_shard_id, &shard.adjacent_parent_shard_id].into_iter().flatten();
            // A parent that is gone has no records any more.
            let is_ready =
                parents.into_iter().all(|parent| !partitions.contains_key(parent.as_str()) || is_read(parent));
            if is_ready && !is_read(&shard.shard_id) {
                let new = Shard { behind_ms: 0, partition: shard.partition(), iterator: None, due: Instant::now() };
                self.shards.entry(shard.shard_id.clone()).or_insert(new);
            }
        }
        Ok(())
    }

    /// Stores the next records of a shard. Returns whether it was read to its end.
    fn read(&mut self, id: &str) -> Result<bool> {
        let outcome = self.next_records(id);
        let Some(shard) = self.shards.get_mut(id) else { return Ok(false) };
        let (records, next) = match outcome {
            Ok(Records { records, next_shard_iterator, millis_behind_latest }) => {
                shard.behind_ms = millis_behind_latest;
                (records, next_shard_iterator)
            }
            Err(Refusal::Throttled) => {
                shard.due = Instant::now() + THROTTLED;
                return Ok(false);
            }
            Err(Refusal::Expired) => {
                shard.iterator = None;
                return Ok(false);
            }
            // The others are read on.
            Err(Refusal::Failed(error)) => {
                self.handle.report_error(format_args!("shard {id}: {error}"));
                (shard.iterator, shard.due) = (None, Instant::now() + FAILED);
                return Ok(false);
            }
        };
        shard.due = Instant::now() + READ_INTERVAL;
        shard.iterator = next;
        let is_at_end = shard.iterator.is_none();
        let partition = self.handle.partition(&shard.partition);
        let (mut group, mut bytes) = (Vec::new(), 0);
        let mut last = String::new();
        for record in records {
            let data = base64::engine::general_purpose::STANDARD.decode(&record.data);
            let data = data.map_err(|error| Error::new(ErrorKind::Retry, "a record is damaged").with_source(error))?;
            last = record.sequence_number;
            if data.len() > crate::RECORD_LIMIT_BYTES {
                partition.report_error(format_args!("skipped record {last} of {} bytes: it is too large", data.len()));
                continue;
            }
            bytes += data.len() + record.partition_key.len() + self.stream.len() + crate::OVERHEAD_BYTES;
            group.push(OwnedRecord {
                topic: self.stream.clone(),
                timestamp_ms: Some((record.approximate_arrival_timestamp * 1000.0) as i64),
                key: Some(record.partition_key.into_bytes()),
                value: Some(data),
                ..OwnedRecord::default()
            });
            if bytes >= crate::GROUP_BYTES {
                partition.store_batch_with_position(&std::mem::take(&mut group), last.as_bytes())?;
                bytes = 0;
            }
        }
        if is_at_end {
            partition.store_batch_with_position(&group, END)?;
            self.shards.remove(id);
        } else if !last.is_empty() {
            partition.store_batch_with_position(&group, last.as_bytes())?;
        }
        Ok(is_at_end)
    }

    fn next_records(&self, id: &str) -> Result<Records, Refusal> {
        let shard = self.shards.get(id);
        let iterator = match shard.and_then(|shard| shard.iterator.clone()) {
            Some(iterator) => iterator,
            None => {
                let mut request =
                    json!({"StreamName": self.stream, "ShardId": id, "ShardIteratorType": "TRIM_HORIZON"});
                if let Some(position) = shard.and_then(|shard| self.handle.partition(&shard.partition).last_position())
                {
                    request["ShardIteratorType"] = "AFTER_SEQUENCE_NUMBER".into();
                    request["StartingSequenceNumber"] = String::from_utf8_lossy(&position).into();
                }
                self.call::<Iterator>("GetShardIterator", &request)?.shard_iterator
            }
        };
        self.call("GetRecords", &json!({"ShardIterator": iterator}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_form_of_position_is_called_newer() {
        let Err(error) = check_position(b"4711/2") else { panic!("it was accepted") };
        assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
    }
}
