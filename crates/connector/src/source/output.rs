//! What the partitions of a source pass to the engine: records, and malformed records.

use std::sync::Arc;

use crate::Legacy;
use crate::error::Result;

/// Receives the records of a [`SourcePartition`](super::SourcePartition).
pub trait SourceOutput<T> {
    /// Adds the next records, in order.
    ///
    /// # Errors
    /// If an operator fails. The partition must return the error.
    fn records(&mut self, chunk: Vec<T>) -> Result<()>;

    /// Whether the program reads malformed records as a second stream (`split_malformed`). Otherwise the source's own
    /// policy applies: it stops at the record or skips it.
    fn wants_malformed(&self) -> bool;

    /// Adds a record to the stream of malformed records.
    ///
    /// # Errors
    /// Like [`records`](SourceOutput::records).
    fn malformed(&mut self, record: MalformedRecord) -> Result<()>;

    /// Reports the number of malformed records that the source skipped, and where the first of them was read.
    fn skipped(&mut self, count: u64, first: &str);

    /// Returns how the batch differs from those of this release. An output that wraps another must ask that one.
    fn legacy(&self) -> Arc<Legacy> {
        Legacy::none().clone()
    }

    /// Returns whether a function or a sink would see Debezium's placeholders, because no table replaces them first.
    fn refuses_placeholders(&self) -> bool {
        false
    }

    /// Whether [`admits`](Self::admits) should be asked about each record, and records should come one at a time.
    fn screens(&self) -> bool {
        false
    }

    /// Returns whether to decode the next record. The function describes it, without a reason.
    fn admits(&mut self, _record: &dyn Fn() -> MalformedRecord) -> bool {
        true
    }
}

/// A record that the decoder rejected.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct MalformedRecord {
    /// Where it was read, for example `topic orders, partition 3, offset 4711`, or a file and a byte offset.
    pub origin: String,
    /// The decoder's error.
    pub reason: String,
    /// The key as received.
    pub key: Option<Vec<u8>>,
    /// The value as received.
    pub value: Option<Vec<u8>>,
    /// The headers as received.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

/// What a record shares with its repetitions, and when this one came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordId {
    /// The id that its sender has chosen.
    pub id: String,
    /// When it was received, in ms since the Unix epoch, or 0 for the time of its batch. A replay must return the same time.
    pub received_ms: u64,
    /// Set if a repetition must have the same content.
    pub digest: Option<RequestDigest>,
}

/// Stands for the content of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RequestDigest {
    pub(crate) of_type: u32,
    pub(crate) of_value: u64,
}

impl RequestDigest {
    /// Returns whether two requests are known to differ. Those of two types cannot be compared.
    pub fn contradicts(self, other: RequestDigest) -> bool {
        self.of_type == other.of_type && self.of_value != other.of_value
    }
}

/// A record that a test feeds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FedRecord {
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Option<Vec<u8>>,
    /// Milliseconds since the epoch.
    pub timestamp_ms: u64,
}

impl From<&str> for FedRecord {
    fn from(value: &str) -> Self {
        FedRecord { value: Some(value.as_bytes().to_vec()), ..FedRecord::default() }
    }
}

impl From<String> for FedRecord {
    fn from(value: String) -> Self {
        FedRecord { value: Some(value.into_bytes()), ..FedRecord::default() }
    }
}

impl From<(&str, &str)> for FedRecord {
    fn from((key, value): (&str, &str)) -> Self {
        FedRecord { key: Some(key.as_bytes().to_vec()), ..FedRecord::from(value) }
    }
}
