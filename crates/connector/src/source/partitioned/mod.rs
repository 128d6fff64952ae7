//! Base for sources that read a partitioned log, such as Kafka, NATS JetStream, Pulsar or a database's change log.
//!
//! - `source` has [`PartitionedSource`], which makes a source of a [`PartitionedLog`].
//! - `fetcher` is its thread, `connection` calls the log, `replay` reads planned ranges again.
//! - `partition` decodes the records of a batch.
//! - `queues`, `run`, `limits`, `ranges`, `replayed`, `shared` and `survey` know no log: queues, the memory budget, rate limits, plans and
//!   batches. The Kafka source uses them too.

mod connection;
mod fetcher;
pub mod limits;
pub mod load;
mod partition;
pub mod position;
pub mod queues;
pub mod ranges;
mod replay;
pub mod replayed;
pub mod run;
mod running;
pub mod shared;
mod source;
pub mod survey;
#[cfg(test)]
mod tests;

pub use source::PartitionedSource;

use std::ops::Range;
use std::time::Duration;

use super::OwnedRecord;
use crate::error::Result;

/// A log whose records are addressed by partition and offset. [`PartitionedSource`] reads it.
///
/// Offsets are integers that increase within a partition: Kafka's offsets, JetStream's sequence numbers, positions in a
/// database's log. Gaps are allowed.
///
/// Each value is one connection, and is used by one thread at a time. If a call may succeed later, for example because
/// a server is unavailable, return an error of kind [`Retry`](crate::ErrorKind::Retry). The value is then dropped, and
/// the next attempt opens a new connection. Errors of any other kind stop the context.
pub trait PartitionedLog: Send + 'static {
    /// Returns the names of all partitions. Called regularly, to find new ones. If the server cannot list them, return
    /// the ones that your program names.
    ///
    /// The names are stored with the positions. If a partition can be deleted and created again, its offsets then mean
    /// other records: include something in the name that differs, such as the time of its creation.
    ///
    /// A partition that is no longer listed counts as deleted. Records of it that were not read yet are lost.
    ///
    /// # Errors
    /// See [`PartitionedLog`].
    fn partitions(&mut self) -> Result<Vec<String>>;

    /// Returns up to `max_records` records of a partition in order, beginning with the first one at or after offset
    /// `from`.
    ///
    /// Returns what is available instead of waiting for more. Only if there is no record at all, waits for one, for at
    /// most `wait`, and returns an empty vector if none arrives. A replay fetches the same offsets again, possibly in
    /// another process, and must get the same records.
    ///
    /// Decoders see the [`topic`](OwnedRecord::topic) and the number that you set in a record. If the topic is empty,
    /// they see the name of the partition.
    ///
    /// # Errors
    /// See [`PartitionedLog`].
    fn fetch(&mut self, partition: &str, from: i64, max_records: usize, wait: Duration) -> Result<Vec<OwnedRecord>>;

    /// Returns the offsets that the log has: from the one after the last deleted record to the one after the newest
    /// record.
    ///
    /// For a partition that has no record yet, begin and end with the offset that its first record will have.
    ///
    /// If the server tells only the end, begin the range with the offset of the oldest record that it returns, or with 0
    /// if it never deletes any.
    ///
    /// If the source would continue outside of this range, records are lost, and the program's
    /// [`DataLoss`](super::DataLoss) policy applies.
    ///
    /// # Errors
    /// See [`PartitionedLog`].
    fn ends(&mut self, partition: &str) -> Result<Range<i64>>;
}
