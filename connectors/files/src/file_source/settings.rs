//! The settings of a file source, except its decoder.

use std::time::Duration;

use millpond_connector::cluster::Task;
use millpond_connector::source::{DataLoss, OnMalformed};

/// The default size of a batch.
pub(super) const BATCH_BYTES: u64 = 64 << 20;

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) on_malformed: OnMalformed,
    pub(super) on_lost: DataLoss,
    pub(super) existing: bool,
    pub(super) has_encoding: bool,
    pub(super) has_bytes: bool,
    pub(super) future: bool,
    /// Watermarks follow this source.
    pub(super) surveys: bool,
    /// A load includes the incomplete ends of files.
    pub(super) awaits_ends: bool,
    pub(super) remember: Duration,
    pub(super) quiet: Duration,
    pub(super) batch_bytes: u64,
    pub(super) partition_bytes: u64,
    pub(super) listed_files: usize,
    pub(super) content_bytes: usize,
    /// Whose files are read in a cluster.
    pub(super) task: Option<Task>,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            on_malformed: OnMalformed::Stop,
            on_lost: DataLoss::Stop,
            existing: true,
            has_encoding: false,
            has_bytes: false,
            future: false,
            surveys: false,
            awaits_ends: false,
            remember: Duration::from_secs(60),
            quiet: Duration::from_secs(10),
            batch_bytes: BATCH_BYTES,
            partition_bytes: 4 << 20,
            listed_files: 100,
            content_bytes: 256 << 10,
            task: None,
        }
    }
}
