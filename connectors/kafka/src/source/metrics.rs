//! Counters of a Kafka source.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counters of a Kafka source, returned by [`KafkaSource::metrics`](crate::KafkaSource::metrics). They can be read
/// while the source runs.
///
/// ```
/// use millpond_kafka::KafkaSource;
///
/// let source = KafkaSource::subscribe("localhost:9092", ["lines"]);
/// let metrics = source.metrics();
/// // Once the pipeline runs:
/// println!("{} records, {} bytes", metrics.fetched_records(), metrics.fetched_bytes());
/// println!("{} malformed, {} lost", metrics.skipped_records(), metrics.lost_offsets());
/// println!("{} held back, {} damaged", metrics.held_back_partitions(), metrics.damaged_partitions());
/// ```
#[derive(Debug, Default)]
pub struct KafkaSourceMetrics {
    pub(crate) fetched_records: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
    pub(crate) skipped_records: AtomicU64,
    pub(crate) lost_offsets: AtomicU64,
    pub(crate) held_back_partitions: AtomicU64,
    pub(crate) damaged_partitions: AtomicU64,
}

impl KafkaSourceMetrics {
    /// Number of records fetched since the start.
    pub fn fetched_records(&self) -> u64 {
        self.fetched_records.load(Ordering::Relaxed)
    }

    /// Memory taken by fetched records since the start, in bytes: their content, and 32 bytes for each.
    pub fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes.load(Ordering::Relaxed)
    }

    /// Number of malformed records skipped since the start. A recomputed batch counts again.
    pub fn skipped_records(&self) -> u64 {
        self.skipped_records.load(Ordering::Relaxed)
    }

    /// Number of lost offsets skipped since the start (see [`DataLoss::Skip`](millpond_connector::source::DataLoss::Skip)).
    pub fn lost_offsets(&self) -> u64 {
        self.lost_offsets.load(Ordering::Relaxed)
    }

    /// Number of partitions in which an open transaction currently blocks later records.
    pub fn held_back_partitions(&self) -> u64 {
        self.held_back_partitions.load(Ordering::Relaxed)
    }

    /// Number of partitions that currently contain a record that is corrupt on the broker. Records after it are not
    /// read.
    pub fn damaged_partitions(&self) -> u64 {
        self.damaged_partitions.load(Ordering::Relaxed)
    }
}

pub(crate) fn add(counter: &AtomicU64, count: u64) {
    counter.fetch_add(count, Ordering::Relaxed);
}
