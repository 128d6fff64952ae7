//! What the sinks for Delta and Iceberg share.
//!
//! They are object sinks whose shipments become commits of a table. Each commit carries the [`Marks`] of its writer, so that a
//! repeated shipment is recognized, and a replaced process is refused.
//!
//! - `sink` is what programs configure
//! - `writer` fences, and appends each shipment once. `upsert` takes the rows out that have its `keys`
//! - `database` has a writer for each table of a source
//! - `schema` matches the columns of staged records with those of a table, and `layout` describes the result
//! - `data` writes Parquet files, and `scalar` finds their statistics and, with `transform`, their partitions

pub(crate) mod data;
pub(crate) mod database;
mod keys;
mod layout;
pub(crate) mod scalar;
pub(crate) mod schema;
pub(crate) mod sink;
#[cfg_attr(not(feature = "iceberg"), allow(dead_code, reason = "Delta has only the identity"))]
pub(crate) mod transform;
mod upsert;
pub(crate) mod writer;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use millpond_connector::{Error, ErrorKind, Result};

pub(crate) use self::layout::{
    DataFile, Definition, Layout, LiveFile, LiveFiles, Replaced, Replacement, Rest, failed, malformed, unsupported,
};
use self::scalar::Partition;
use crate::files::ObjectFiles;
use crate::shape::Shape;

/// Maximum number of attempts to commit while other writers win the race.
const ATTEMPTS: u32 = 100;
/// Files that are older are not committed, because a cleanup could mistake them for those of a dead process.
pub(crate) const UNCOMMITTED_LIMIT_MS: i64 = 3_600_000;

/// What a table records about one writer (crates/engine/FORMAT.md, "Tables").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    /// Time of the last batch whose rows are in the table; 0 if there is none.
    pub(crate) batch_ms: u64,
    /// The highest epoch of the task so far.
    pub(crate) epoch: u64,
    /// Number of fences so far. Only the process that has made the last one may commit.
    pub(crate) fence: u64,
}

impl Marks {
    pub(crate) fn read(writer: &str, get: impl Fn(&str) -> Option<u64>) -> Self {
        let [batch_ms, epoch, fence] = Marks::default().named(writer).map(|(name, _)| get(&name).unwrap_or(0));
        Marks { batch_ms, epoch, fence }
    }

    pub(crate) fn named(self, writer: &str) -> [(String, u64); 3] {
        [("", self.batch_ms), ("/epoch", self.epoch), ("/fence", self.fence)]
            .map(|(suffix, value)| (format!("{writer}{suffix}"), value))
    }
}

/// One commit of a writer.
pub(crate) struct Commit<'a> {
    pub(crate) writer: &'a str,
    pub(crate) marks: Marks,
    /// The commit adds the columns that the table lacks.
    pub(crate) shape: &'a Shape,
    pub(crate) files: &'a [DataFile],
    pub(crate) replaced: &'a Replaced,
    /// Whether it may add a column that another program has dropped.
    pub(crate) may_add_again: bool,
}

impl Commit<'_> {
    pub(crate) fn is_fence(&self) -> bool {
        self.files.is_empty() && self.replaced.is_empty()
    }

    /// Fails if there are columns that it would add again.
    pub(crate) fn check_dropped(&self, columns: &[String]) -> Result<()> {
        let Some(column) = columns.first().filter(|_| !self.may_add_again) else { return Ok(()) };
        // The thread that ships would retry an error of the configuration.
        let kind = if self.is_fence() { ErrorKind::Configuration } else { ErrorKind::Restore };
        let what = format!(
            "column `{column}` was dropped, and the records still have its field. Add the column yourself, or start once with \
             accept_changed_program(). To drop a column, first run the program without its field"
        );
        Err(Error::new(kind, what))
    }
}

/// A table format. All methods refer to the version that was read last.
pub(crate) trait Log: Send {
    /// Returns the files below the table's location.
    fn files(&self) -> &ObjectFiles;

    /// Reads the newest version.
    fn refresh(&mut self) -> Result<()>;

    fn marks(&self, writer: &str) -> Marks;

    /// Fails if the table has unsupported features, or cannot take these records. Sends no request.
    fn layout(&self, shape: &Shape) -> Result<Layout>;

    /// Returns a path for a new data file.
    fn new_path(&self, layout: &Layout, partition: &Partition) -> Result<String>;

    /// Returns a path for a file with some of the rows of another.
    fn path_beside(&self, path: &str) -> Result<String>;

    /// Fails if the table's rows cannot be replaced.
    fn live_files(&mut self) -> Result<LiveFiles>;

    /// Returns the folder for new deletion vectors, if the table wants them.
    fn vector_folder(&self) -> Option<String> {
        None
    }

    /// Writes the next version. Returns false if there is one already, which can be this one if an answer was lost.
    fn commit(&mut self, commit: &Commit<'_>) -> Result<bool>;

    /// Starts the background work that one writer does for all. It ends with the log, or with the writer's fence.
    fn start_upkeep(&mut self, _writer: &str, _fence: u64, _room_bytes: u64) -> Result<()> {
        Ok(())
    }
}

/// Repeats an attempt to commit until it returns a result. Random pauses separate the writers that race.
pub(crate) fn race<T>(files: &ObjectFiles, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    for lost in 0..ATTEMPTS {
        if let Some(result) = attempt()? {
            return Ok(result);
        }
        files.check_cancelled()?;
        std::thread::sleep(Duration::from_millis(random()? as u64 % (4 << lost.min(8))));
    }
    Err(Error::new(ErrorKind::Retry, format!("other writers have won the race for a commit {ATTEMPTS} times")))
}

pub(crate) fn random() -> Result<u128> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::new(ErrorKind::Retry, format!("cannot get random bytes: {error}")))?;
    Ok(u128::from_le_bytes(bytes))
}

#[expect(clippy::disallowed_methods, reason = "other programs and the store compare it with their clocks")]
pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64
}
