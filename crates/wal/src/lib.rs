//! A durable, segmented log of byte frames with group commit, recovery and cleaning. Independent of streams.
//!
//! [`Log::append`] returns when the frame is on disk. Concurrent appends share a sync. After a crash, [`Log::open`]
//! replays every frame in order, up to the valid end. It distinguishes a torn end, where only unacknowledged frames are
//! lost, from corruption, where acknowledged frames are lost, and reports the latter with segment and offset.
//!
//! [`Log::release`] frees segments that are no longer needed, [`scan`] reads the log of a running or dead process, and
//! [`DirectoryLock`] prevents concurrent use.
//!
//! The log relies on two assumptions: `fdatasync` makes data durable, and rewriting a sector does not damage bytes in
//! it that stay the same. The format is documented in `crates/wal/FORMAT.md`.
//!
//! # Failpoints
//! With the feature `failpoints`, the following points of the `fail` crate are available:
//!
//! | name | where |
//! |---|---|
//! | `log-appended` | the bytes of a group are written, not yet synced |
//! | `log-synced` | they are synced, but no append has returned yet |
//! | `log-segment-created` | a segment durably has its name, but contains no frame |
//! | `log-segment-deleted` | a released segment is durably deleted or renamed |
//!
//! With the feature `negative-controls`, which requires debug assertions, setting `break-log-skip-sync` to `return`
//! skips the syncs of groups, and `break-directory-not-synced` those of directories.

mod batch_log;
mod commit;
mod directory;
pub mod durable;
mod error;
mod flock;
mod format;
pub mod fs;
mod lock;
mod log;
mod options;
mod position;
mod queue;
mod reader;
mod recovery;
mod scan;
mod segment_marker;
mod segments;
mod walk;
mod writer;

pub use batch_log::LocalBatchLog;
pub use error::{BoxError, Error, ErrorKind, Result};
pub use lock::DirectoryLock;
pub use log::Log;
pub use options::{LogOptions, OnCorruption};
pub use position::{Frame, Position, SegmentInfo};
pub use recovery::Recovery;
pub use scan::{ScanReport, scan};
pub use walk::Corruption;

/// Names of the failpoints.
mod failpoints {
    pub(crate) const APPENDED: &str = "log-appended";
    pub(crate) const SYNCED: &str = "log-synced";
    pub(crate) const SEGMENT_CREATED: &str = "log-segment-created";
    pub(crate) const SEGMENT_DELETED: &str = "log-segment-deleted";
}
