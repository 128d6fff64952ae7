//! The results of an inspection, as plain data. In JSON, times are milliseconds since the Unix epoch.

use std::path::PathBuf;

use millpond_state::StateBackend;
use serde::Serialize;

use millpond_connector::time::BatchTime;

/// The result of [`inspect`](super::inspect).
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Inspection {
    /// The inspected directory.
    pub directory: PathBuf,
    /// The application's id.
    pub application: String,
    /// Random id of the directory, assigned when it was created, in hexadecimal.
    pub deployment: String,
    /// Whether nothing prevents the next start: [`problems`](Inspection::problems) is empty.
    pub healthy: bool,
    /// The problems found, one sentence each.
    pub problems: Vec<String>,
    /// The process that holds the lock, or held it last.
    pub process: Option<Process>,
    /// The directory's zero time.
    #[serde(rename = "zero_ms")]
    pub zero: BatchTime,
    /// The batch interval, in ms.
    pub batch_interval_ms: u64,
    /// Storage backend of keyed state; `None` if the checkpoint does not contain it.
    pub state_backend: Option<StateBackend>,
    /// S: the batch of the newest usable checkpoint.
    #[serde(rename = "snapshot_ms")]
    pub snapshot: BatchTime,
    /// C: the newest batch whose output every sink has, as far as can be determined locally.
    pub committed: Committed,
    /// P: the newest batch whose plan is in the log.
    #[serde(rename = "planned_ms")]
    pub planned: BatchTime,
    /// Plans that a start computes: those after C, and all that an earlier release has left. One plan can cover several batches without input.
    pub batches_to_replay: u64,
    /// Records in those plans.
    pub records_to_replay: u64,
    /// The write-ahead log.
    pub log: InspectedLog,
    /// Checkpoints, oldest first.
    pub checkpoints: Vec<InspectedCheckpoint>,
    /// Stateful operators, as stored in the checkpoint of S.
    pub operators: Vec<InspectedOperator>,
    /// Sinks.
    pub sinks: Vec<InspectedSink>,
    /// Sources.
    pub sources: Vec<InspectedSource>,
}

/// C, with its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Committed {
    /// The batch.
    #[serde(rename = "batch_ms")]
    pub batch: BatchTime,
    /// Where it was read.
    pub from: CommittedFrom,
}

/// Where C was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CommittedFrom {
    /// The sinks' own cursors. The value is exact.
    Sinks,
    /// The local note that the process writes after each commit. C is this or slightly later. A start reads the sinks'
    /// cursors.
    LocalNote,
    /// The checkpoint. C is S or later. A start reads the sinks' cursors.
    Checkpoint,
}

/// The process that holds the directory's lock, or held it last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Process {
    /// Process id.
    pub pid: u32,
    /// When it took the lock, in UTC, for example `2025-01-31T11:58:02Z`.
    pub since: String,
    /// Whether it holds the lock now.
    pub running: bool,
}

/// The log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct InspectedLog {
    /// Segments, oldest first, up to the first corruption.
    pub segments: Vec<InspectedSegment>,
    /// Total size of the log's files on disk, including preallocated space and recycled files.
    pub file_bytes: u64,
    /// Number of entries.
    pub entries: u64,
    /// Total size of the entries' payloads.
    pub payload_bytes: u64,
    /// Number of batch plans.
    pub plans: u64,
    /// Number of blocks.
    pub blocks: u64,
    /// Blocks that are not part of a plan yet. The next batch takes them.
    pub unplanned_blocks: u64,
    /// Number of recorded process starts.
    pub runs: u64,
    /// Where the log is corrupt, if it is.
    pub corruption: Option<String>,
}

/// A segment of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InspectedSegment {
    /// Number of the segment.
    pub segment: u64,
    /// Bytes up to the end of the last entry.
    pub used_bytes: u64,
    /// File size in bytes.
    pub file_bytes: u64,
}

/// A checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InspectedCheckpoint {
    /// Its batch time.
    #[serde(rename = "batch_ms")]
    pub batch: BatchTime,
    /// Number of files, many of them shared with other checkpoints; 0 if the manifest cannot be read.
    pub files: usize,
    /// Total size of the files.
    pub bytes: u64,
    /// Why it cannot be used.
    pub problem: Option<String>,
}

/// A stateful operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InspectedOperator {
    /// The operator's name in the program. Its column family is `operator:NAME`.
    pub name: String,
    /// Kind of operator, for example `update_state_by_key`.
    pub kind: String,
    /// Number of keys with a value.
    pub keys: u64,
    /// Size of its table files, including older versions of values.
    pub table_bytes: u64,
    /// Schema version of its values.
    pub schema_version: u32,
    /// Schema of its values.
    pub schema: String,
}

/// A sink.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InspectedSink {
    /// The sink's name in the program.
    pub name: String,
    /// Kind and location of the sink; empty if unknown.
    pub description: String,
    /// The sink's own cursor, if it can be read locally.
    #[serde(rename = "committed_ms")]
    pub committed: Option<BatchTime>,
    /// The newest batch up to S that had output for it. Its cursor is no older.
    #[serde(rename = "written_ms")]
    pub written: BatchTime,
    /// Data that the sink stores in the checkpoint for its next start, in its own format.
    #[serde(skip)]
    pub remembered: Vec<u8>,
}

/// A source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct InspectedSource {
    /// The source's name in the program.
    pub name: String,
    /// Kind and location of the source, for example `files source /in`.
    pub description: String,
    /// Positions of its partitions after S.
    pub at_snapshot: Vec<Position>,
    /// Positions of its partitions after P.
    pub at_planned: Vec<Position>,
}

/// Position of a source partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Position {
    /// Name of the partition: a file, or `topic/3`.
    pub partition: String,
    /// The position as text for built-in sources, in hexadecimal for others.
    pub position: String,
    /// The position as the source wrote it.
    #[serde(skip)]
    pub bytes: Vec<u8>,
}
