//! Reads one shard, and notices records that have expired unread.
//!
//! Kinesis silently continues with the oldest record that it has. Records expire in order, so none is lost while the last one
//! that was read still exists. If it is gone, the retention decides.

use std::time::{Duration, Instant};

use millpond_connector::source::OwnedRecord;
use millpond_connector::{BatchTime, Result};

use super::KinesisSource;
use super::answers::{Cause, ListedShard, Records};
use super::api::{Api, Failure, Seek};
use super::position::{HOUR_MS, Origin, Position, SHORTEST_RETENTION_MS};
use crate::policy::{self, Access, GROUP_BYTES, Handle};

/// Time between two reads of a shard, of which Kinesis allows five per second to all consumers together.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// Pause after the service has refused a call because there were too many.
pub(super) const THROTTLED: Duration = Duration::from_secs(1);
/// Pause after another failure.
const FAILED: Duration = Duration::from_secs(5);
/// Number of throttled reads in a row that is reported. After a full answer, five are normal.
const THROTTLED_REPORT: u32 = 10;
/// How often the position of a shard without new records is stored.
const IDLE_STORE_MS: u64 = 5 * 60 * 1000;

/// What the shards of a stream share.
pub(super) struct Stream {
    pub(super) api: Api,
    pub(super) options: KinesisSource,
    pub(super) origin: Origin,
}

/// A shard that is being read.
pub(super) struct Shard {
    id: String,
    pub(super) partition: String,
    handle: Handle,
    pub(super) is_closed: bool,
    pub(super) position: Position,
    /// When the position was stored.
    stored_ms: u64,
    iterator: Option<String>,
    /// The iterator should give the last record again, as proof that no later one has expired.
    expects_last: bool,
    access: Access,
    throttled: u32,
    pub(super) behind_ms: u64,
    pub(super) due: Instant,
}

impl Shard {
    pub(super) fn new(listed: &ListedShard, position: Position, handle: &Handle) -> Self {
        Shard {
            id: listed.shard_id.clone(),
            partition: listed.partition(),
            handle: handle.partition(&listed.partition()),
            is_closed: listed.is_closed(),
            position,
            stored_ms: 0,
            iterator: None,
            expects_last: false,
            access: Access::default(),
            throttled: 0,
            behind_ms: 0,
            due: Instant::now(),
        }
    }

    /// Stores the next records, and sets the time of the next read. After an error, the shard must not be read again.
    pub(super) fn read(&mut self, stream: &Stream, now_ms: u64) -> Result<()> {
        self.due = Instant::now() + READ_INTERVAL;
        // Kinesis refuses a time in the future.
        if self.position.sequence.is_empty() && stream.origin.from_ms > Some(now_ms) {
            return Ok(());
        }
        match self.try_read(stream, now_ms) {
            Ok(()) => {
                self.access.granted();
                self.throttled = 0;
            }
            Err(Failure::Own(error)) => return Err(error),
            Err(_) if self.handle.is_stopped() => {}
            Err(Failure::Call(Cause::Expired, _)) => self.iterator = None,
            Err(Failure::Call(Cause::Throttled, what)) => {
                self.due = Instant::now() + THROTTLED;
                self.throttled = (self.throttled + 1) % THROTTLED_REPORT;
                if self.throttled == 0 {
                    self.handle.report_error(format_args!("shard {}: {what}", self.id));
                }
            }
            // Whether a shard or the stream is gone shows in the next list.
            Err(Failure::Call(cause, what)) => {
                let what = format!("shard {}: {what}", self.id);
                let error = if cause == Cause::Denied {
                    self.access.refused(what, Instant::now())
                } else {
                    policy::retry(what)
                };
                if policy::is_fatal(&error) {
                    return Err(error);
                }
                self.handle.report_error(error);
                (self.iterator, self.due) = (None, Instant::now() + FAILED);
            }
        }
        Ok(())
    }

    fn try_read(&mut self, stream: &Stream, now_ms: u64) -> Result<(), Failure> {
        if self.iterator.is_none() {
            self.expects_last = self.position.is_at_risk(now_ms);
            self.iterator = self.seek(stream)?;
        }
        let mut answer = match &self.iterator {
            Some(iterator) => stream.api.records(iterator)?,
            None if self.is_closed => Records::default(),
            None => return Err(stream.api.failure(Cause::Other, "GetShardIterator", "the answer has no iterator")),
        };
        self.behind_ms = answer.millis_behind_latest.unwrap_or(0);
        if self.expects_last {
            match answer.records.first() {
                Some(first) if self.position.covers(&first.sequence_number, first.arrival_ms()) => {}
                // Empty answers can precede a record.
                None if self.behind_ms > 0 && answer.next_shard_iterator.is_some() => {
                    self.iterator = answer.next_shard_iterator;
                    return Ok(());
                }
                _ => self.check_gap(stream, now_ms)?,
            }
            self.expects_last = false;
        }
        answer.records.retain(|record| !self.position.covers(&record.sequence_number, record.arrival_ms()));
        Ok(self.store(stream, answer, now_ms)?)
    }

    fn seek(&self, Stream { api, origin, .. }: &Stream) -> Result<Option<String>, Failure> {
        let from_origin = || api.iterator(&self.id, origin.from_ms.map_or(Seek::Oldest, Seek::Time));
        let last = &self.position.sequence;
        if last.is_empty() {
            return from_origin();
        }
        match api.iterator(&self.id, if self.expects_last { Seek::At(last) } else { Seek::After(last) }) {
            // Emulators refuse the number of an expired record.
            Err(Failure::Call(Cause::Missing, _)) => from_origin(),
            outcome => outcome,
        }
    }

    /// Applies the policy for lost records, now that the last record is gone.
    fn check_gap(&self, stream: &Stream, now_ms: u64) -> Result<(), Failure> {
        let what = format!("records of shard {} of stream {} may have expired unread", self.id, stream.api.name);
        let Some(since) = self.position.complete_ms.map(BatchTime::from_ms) else {
            // Every idle shard looks like this after an upgrade.
            policy::unknown_position(
                &self.handle,
                format_args!("{what}: its last record is gone, and its position has no time"),
            );
            return Ok(());
        };
        let hours = stream.api.retention_hours()?;
        if self.position.has_gap(now_ms, hours.map_or(SHORTEST_RETENTION_MS, |hours| hours.saturating_mul(HOUR_MS))) {
            let retention = match hours {
                Some(hours) => format!("now {hours} hours"),
                None => "taken to be 24 hours (if it is longer, allow kinesis:DescribeStreamSummary)".into(),
            };
            let what = format!("{what}: it was read up to {since}, and the retention is {retention}");
            policy::gap(&self.handle, stream.options.on_loss, what)?;
        }
        Ok(())
    }

    fn store(&mut self, Stream { api, options, .. }: &Stream, answer: Records, now_ms: u64) -> Result<()> {
        let has_records = !answer.records.is_empty();
        let reached_ms = answer.millis_behind_latest.map(|behind| now_ms.saturating_sub(behind));
        let (mut group, mut bytes) = (Vec::new(), 0);
        for record in answer.records {
            let (arrival_ms, length, sequence) = (record.arrival_ms(), record.data.len(), record.sequence_number);
            let record = OwnedRecord {
                topic: api.name.clone(),
                timestamp_ms: arrival_ms.map(|ms| ms as i64),
                key: record.partition_key.map(String::into_bytes),
                value: Some(record.data),
                ..OwnedRecord::default()
            };
            let (size, limit) = (policy::size(&record), options.record_limit_bytes);
            if !group.is_empty() && (bytes + size > GROUP_BYTES || length > limit) {
                self.handle
                    .store_batch_with_position(&std::mem::take(&mut group), self.position.encode().as_bytes())?;
                bytes = 0;
            }
            if length > limit {
                let what = format!(
                    "record {sequence} of shard {} has {length} bytes, and record_limit_bytes is {limit}",
                    self.id
                );
                policy::too_large(&self.handle, options.on_large, what)?;
            } else {
                bytes += size;
                group.push(record);
            }
            self.position = Position { sequence, arrival_ms, complete_ms: arrival_ms.or(reached_ms), is_at_end: false };
        }
        if !has_records || self.behind_ms == 0 {
            self.position.complete_ms = self.position.complete_ms.max(reached_ms);
        }
        self.position.is_at_end = answer.next_shard_iterator.is_none();
        if has_records || self.position.is_at_end || now_ms.abs_diff(self.stored_ms) >= IDLE_STORE_MS {
            self.handle.store_batch_with_position(&group, self.position.encode().as_bytes())?;
            self.stored_ms = now_ms;
        }
        // The retention can overtake a slow reader, so each read of old records begins with the proof.
        self.iterator = answer.next_shard_iterator.filter(|_| !(has_records && self.position.is_at_risk(now_ms)));
        Ok(())
    }
}
