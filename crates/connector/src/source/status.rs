//! What a source says about its input, for metrics and the console.

/// What a source knows about its input at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceStatus {
    /// The partitions that it reads.
    pub partitions: Vec<PartitionStatus>,
    /// Number of records lost since the source was started, with [`DataLoss::Skip`](super::DataLoss::Skip).
    pub lost_records: u64,
    /// Number of partitions whose next records are held back by an open transaction of another producer.
    pub held_back_partitions: u64,
    /// Number of records that were received and are in no batch yet, if the source has no partitions with offsets.
    pub waiting_records: u64,
    /// How far the source is behind in ms, if it has no partitions with offsets: the age of the oldest input that is in no batch
    /// yet, or what the other system says.
    pub waiting_ms: u64,
}

/// The files that a source does not read, or may not have read exactly once.
#[non_exhaustive]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PassedOver {
    /// Number of files that are not read at present.
    pub count: u64,
    /// Names and reasons of at most 20 files. They may include incidents, which `count` does not.
    pub examples: Vec<(String, String)>,
    /// Number of files since the start with which records may have been lost or doubled.
    pub incidents: u64,
}

/// How far a partition has been read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    /// Its name, as in the positions.
    pub partition: String,
    /// Offset of the first record that is in no batch yet.
    pub next: u64,
    /// Offset after the newest record that the server has. Equal to `next` if all records are in batches.
    pub end: u64,
}
