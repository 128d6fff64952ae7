//! Settings of a store.

use crate::error::{Error, ErrorKind, Result};

/// Where a store keeps its state.
///
/// A directory keeps the backend that created it. Opening it with the other one fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum StateBackend {
    /// RocksDB on the local disk. State may be larger than memory, and a checkpoint writes only what has changed.
    /// Requires the Cargo feature `rocksdb`.
    RocksDb,
    /// Memory, for small state. A checkpoint writes what has changed, and from time to time all state of an operator.
    /// Requires no C code.
    Memory,
}

impl Default for StateBackend {
    /// RocksDB if it is compiled in, otherwise memory.
    fn default() -> Self {
        if cfg!(feature = "rocksdb") { StateBackend::RocksDb } else { StateBackend::Memory }
    }
}

impl std::fmt::Display for StateBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            StateBackend::RocksDb => "RocksDB",
            StateBackend::Memory => "memory",
        })
    }
}

/// Settings of a [`StateStore`](crate::StateStore). All have defaults.
///
/// ```
/// let options = millpond_state::StoreOptions { memory_limit_bytes: 64 << 20, ..Default::default() };
/// assert_eq!(options.shards, 128);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreOptions {
    /// Where the state is kept. Default: [`StateBackend::default`].
    pub backend: StateBackend,
    /// Maximum memory for the tables of state, frozen changes, and the indexes and filters of table files, in bytes, for all
    /// operators together. Default: 512 MiB.
    ///
    /// RocksDB's block cache and write buffers are additional. With [`StateBackend::Memory`], the tables get half
    /// of the limit, and the database in memory the other half, but at least 4 MiB.
    pub memory_limit_bytes: u64,
    /// Number of shards that keys are spread over. Fixed when the state is created. Default: 128.
    pub shards: u16,
    /// Number of partitions that are processed in parallel, at most `shards`. Fixed when the state is created. Default:
    /// 16.
    pub partitions: usize,
    /// Size of the database's block cache in bytes, for all operators together. Default: 64 MiB.
    pub block_cache_bytes: u64,
    /// Size of a write buffer of the database in bytes. Each operator may have two. Default: 16 MiB.
    pub write_buffer_bytes: u64,
    /// Number of threads for flushes and compactions, so that small compactions need not wait for a large one. Default: 3;
    /// minimum: 2.
    pub background_threads: usize,
    /// Maximum number of table files that the database keeps open. Default: 1000.
    pub open_files_limit: i32,
    /// Whether compactions wait for [`StateStore::start_compaction`](crate::StateStore::start_compaction). A service has
    /// better uses for its processors while it recovers. Default: no.
    pub defer_compaction: bool,
    /// Number of published snapshots to keep, at least 1. Default: 10.
    pub retained_snapshots: usize,
    /// Whether [`StateStore::rewrite`](crate::StateStore::rewrite) is used. RocksDB's manifest names the first and the last key of each
    /// table file that it has had, so each change of the files then begins a new one. Default: no.
    pub is_rewritten: bool,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            backend: StateBackend::default(),
            memory_limit_bytes: 512 << 20,
            shards: 128,
            partitions: 16,
            block_cache_bytes: 64 << 20,
            write_buffer_bytes: 16 << 20,
            background_threads: 3,
            open_files_limit: 1000,
            defer_compaction: false,
            retained_snapshots: 10,
            is_rewritten: false,
        }
    }
}

/// Minimum memory limit of the in-memory database.
const LEAST_DATABASE_BYTES: u64 = 4 << 20;

impl StoreOptions {
    /// Returns the part of the memory limit for the tables.
    pub(crate) fn decoded_limit_bytes(&self) -> u64 {
        match self.backend {
            StateBackend::RocksDb => self.memory_limit_bytes,
            StateBackend::Memory => self.memory_limit_bytes / 2,
        }
    }

    /// Returns the part of the memory limit for the rows of [`StateBackend::Memory`].
    pub(crate) fn database_limit_bytes(&self) -> u64 {
        (self.memory_limit_bytes / 2).max(LEAST_DATABASE_BYTES)
    }

    pub(crate) fn validate(&self) -> Result<()> {
        let refuse = |message: String| Err(Error::new(ErrorKind::Mismatch, message));
        if self.partitions == 0 || self.partitions > usize::from(self.shards) {
            return refuse(format!(
                "partitions must be between 1 and the number of shards ({}), not {}",
                self.shards, self.partitions
            ));
        }
        if self.retained_snapshots == 0 {
            return refuse("retained_snapshots must be at least 1".into());
        }
        if self.open_files_limit < 64 {
            return refuse(format!("open_files_limit must be at least 64, not {}", self.open_files_limit));
        }
        Ok(())
    }
}
