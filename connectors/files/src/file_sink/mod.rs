//! Exactly-once file output: a batch's directory appears completely or not at all (H23).
//!
//! Output is written to `_millpond/` in the output directory and synced. Renaming the cursor file, which lists the
//! staged directories, commits the batch. The staged directories are then renamed to their final names. If the process
//! dies before that, recovery finishes the renames. Readers may move finished directories away, because the commit does
//! not depend on them.
//!
//! Parts are written through [`FileStore`](millpond_connector::files::FileStore). Staging, renaming and the cursor file
//! need a local file system.
//!
//! ```text
//! out/batch-1715000414000/part-00000     visible to readers
//! out/_millpond/LOCK                     lock of the owning process
//! out/_millpond/cursor                   what is committed
//! out/_millpond/cursor.new               the next cursor, before its rename
//! out/_millpond/batch-1715000414500/     staged output
//! ```

mod csv_cells;
mod csv_row;
mod csv_table;
#[cfg(test)]
mod csv_tests;
mod cursor_file;
mod format;
#[cfg(test)]
mod formats_tests;
mod options;
mod roll;
mod staged;
#[cfg(test)]
mod tests;

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use millpond_wal::DirectoryLock;

pub use self::csv_cells::CsvCells;
pub use self::csv_row::export_csv_row;
pub use self::csv_table::{CsvOptions, csv_header};
pub use self::format::FileFormat;

use self::cursor_file::{BATCH, Committed};
use self::roll::Roll;
use self::staged::{Staged, discard};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::check_local_path;
use millpond_connector::sink::{
    Cursor, Encode, EncodedSink, Guarantee, Records, Sink, SinkCapabilities, SinkStart, SourcePositions, Text,
};
use millpond_connector::time::BatchTime;
use millpond_wal::durable::{
    check_outside_applications, create_directory, create_private, delete, failed, rename, sync_above, sync_directory,
};

/// Directory for the sink's own files, inside the output directory.
const OWN: &str = "_millpond";

/// Failpoints where tests stop or kill the process (feature `failpoints`).
mod failpoints {
    /// The output directory is locked. An interrupted commit is not finished yet.
    pub(super) const SINK_FENCED: &str = "sink-fenced";
    /// All output of the batch is on disk. The cursor is not.
    pub(super) const OUTPUT_WRITTEN: &str = "output-written";
    /// Output and cursor are on disk. The cursor is not renamed yet.
    pub(super) const BEFORE_COMMIT: &str = "before-commit";
    /// The cursor is in place. The output still has its staged name.
    pub(super) const AFTER_COMMIT: &str = "after-commit";
    /// Readers see the output. The engine does not know yet.
    pub(super) const FILES_RENAMED: &str = "files-renamed";
}

/// Writes output to files, exactly once. Each batch with output gets a directory `batch-<ms>`, which is complete when
/// it appears.
///
/// The name contains the batch time in milliseconds, padded to at least 13 digits, so names sort by time. The directory
/// contains part files `part-00000` and so on. The order of records within a batch has no meaning.
///
/// Readers take any directory whose name begins with `batch-`, and may move or delete it. The directory `_millpond`
/// belongs to the sink. Only one pipeline can write to a directory.
///
/// ```
/// use millpond::sink::FileSink;
/// let lines = FileSink::text("/var/lib/counts");
/// let json = FileSink::json("/var/lib/flags").part_limit_bytes(16 << 20);
/// ```
#[derive(Debug)]
pub struct FileSink<E: ?Sized = Text> {
    directory: PathBuf,
    format: FileFormat,
    part_limit_bytes: u64,
    lock: Option<DirectoryLock>,
    output: Output,
    roll: Option<Roll>,
    /// A directory was renamed into place, and the rename is not synced yet.
    rename_to_sync: bool,
    /// The directory is inside that of an application, for a sink that moves the output on.
    is_staging: bool,
    encoder: E,
}

/// A sink with any encoder, so that its work is compiled once.
type Files = FileSink<dyn Send>;

/// Output for the next commit.
#[derive(Debug, Default)]
enum Output {
    #[default]
    None,
    /// A batch has begun. Its directory is created at the first output.
    Open(Staged),
    /// A write failed and may have left partial output, so the batch cannot continue.
    Failed(Staged),
    /// The output of these batches is ready to commit.
    Prepared(Vec<BatchTime>),
}

impl<E: Send + 'static> FileSink<E> {
    fn new(directory: &Path, format: FileFormat, encoder: E) -> Self {
        FileSink {
            directory: directory.to_owned(),
            format,
            encoder,
            part_limit_bytes: 128 << 20,
            lock: None,
            output: Output::None,
            roll: None,
            rename_to_sync: false,
            is_staging: false,
        }
    }

    /// Approximate maximum size of a part file in bytes. A batch with more output has several. Default: 128 MiB.
    pub fn part_limit_bytes(mut self, bytes: u64) -> Self {
        self.part_limit_bytes = bytes;
        self
    }
}

/// Methods of `FileSink` for extensions.
#[easy_ext::ext(FileSinkStaging)]
impl<E: Send + 'static> FileSink<E> {
    /// Creates a sink that writes to [`SinkStart::directory`], for connectors that move finished batches to another store.
    pub fn staging(directory: &Path, encoder: E, format: FileFormat) -> Self {
        FileSink { is_staging: true, ..FileSink::new(directory, format, encoder) }
    }
}

impl<E: ?Sized> FileSink<E> {
    fn own(&self) -> PathBuf {
        self.directory.join(OWN)
    }
}

impl Files {
    /// Gives readers what is committed of a directory that collects batches.
    fn end_roll(&mut self) -> Result<()> {
        let Some(roll) = self.roll.as_mut().filter(|_| self.lock.is_some()) else { return Ok(()) };
        roll.growing = None;
        cursor_file::sync(&self.own())?;
        settle(&self.directory, cursor_file::read(&self.own())?.as_ref())
    }

    /// Error for a sink that has committed to the directory `before`, but finds no cursor now. Raised before anything
    /// is created, because the directory may be an unmounted mount point.
    fn without_cursor(&self, start: &SinkStart, before: &Path) -> Error {
        let (sink, now) = (&start.name, self.absolute());
        let was_staging = before.file_name() == start.directory.file_name();
        let (shown, old) = (now.display(), before.display());
        let what = match now == before {
            false if was_staging != self.is_staging => format!(
                "sink `{sink}` was another kind of sink before, whose output is in {old}. Stop that program gracefully, so that it \
                 delivers everything, and give the new sink another name"
            ),
            _ if self.is_staging => format!(
                "sink `{sink}` has committed to {old} before, which is gone: restore the whole directory of the application"
            ),
            true => format!(
                "sink `{sink}` has committed to {shown} before, which has no cursor now: its volume is not mounted, or `{OWN}` was \
                 deleted. Mount the volume, or restore `{OWN}`"
            ),
            false => format!(
                "sink `{sink}` has committed to {old} before, and {shown} has no cursor. To write there, copy {old}/{OWN} to {shown}; \
                 finished batches may stay where they are"
            ),
        };
        Error::new(ErrorKind::Restore, what)
    }

    fn absolute(&self) -> PathBuf {
        std::path::absolute(&self.directory).unwrap_or_else(|_| self.directory.clone())
    }

    /// Runs `work` on the staged output. If it fails, the batch cannot continue.
    fn staged(&mut self, call: &str, work: impl FnOnce(&mut Staged, &mut Self) -> Result<()>) -> Result<()> {
        match std::mem::take(&mut self.output) {
            Output::Open(mut staged) => {
                let outcome = work(&mut staged, self);
                self.output = if outcome.is_ok() { Output::Open(staged) } else { Output::Failed(staged) };
                outcome
            }
            other => {
                self.output = other;
                Err(self.out_of_turn(call))
            }
        }
    }

    /// Error for a call in the wrong order, which is a bug of the engine.
    fn out_of_turn(&self, call: &str) -> Error {
        let message = format!("{}: `{call}` was called while the output is {:?}", self.describe(), self.output);
        Error::new(ErrorKind::Program, message)
    }
}

/// Finishes the renames of the last commit, and deletes uncommitted output.
fn settle(directory: &Path, committed: Option<&Committed>) -> Result<()> {
    let own = directory.join(OWN);
    cursor_file::unstage(&own)?;
    let promised = committed.map_or(&[][..], |committed| &committed.staged);
    let open = committed.and_then(|committed| committed.open);
    open.iter().try_for_each(|open| roll::cut(&own, open))?;
    for name in promised.iter().copied().chain(open.map(|open| open.first)).map(name_of) {
        let (staged, finished) = (own.join(&name), directory.join(&name));
        if staged.exists() {
            if finished.exists() {
                return Err(occupied(&finished));
            }
            rename(&staged, &finished)?;
        }
    }
    if !promised.is_empty() || open.is_some() {
        // Needed even if an earlier process did the renames, because it may have died before syncing them.
        sync_directory(directory)?;
    }
    for entry in fs::read_dir(&own).map_err(|error| failed("list", &own, error))? {
        let entry = entry.map_err(|error| failed("list", &own, error))?;
        if entry.file_name().as_encoded_bytes().starts_with(BATCH.as_bytes()) {
            delete(&entry.path())?;
        }
    }
    sync_directory(&own)
}

/// Prefix of what a file sink stores in the checkpoint. The path of its directory follows.
const REMEMBERED: &[u8] = b"MPFD\x01";

/// Returns the output directory from what a file sink has stored; `None` for other kinds of sinks.
pub(crate) fn directory_of(remembered: &[u8]) -> Option<PathBuf> {
    let path = remembered.strip_prefix(REMEMBERED)?;
    Some(PathBuf::from(OsStr::from_bytes(path)))
}

/// Returns the cursor committed to an output directory. Changes nothing.
///
/// ```
/// let output = tempfile::tempdir().unwrap();
/// assert_eq!(millpond_files::committed_in(output.path())?, None);
/// # Ok::<_, millpond::Error>(())
/// ```
pub fn committed_in(directory: &Path) -> Result<Option<Cursor>> {
    Ok(cursor_file::read(&directory.join(OWN))?.map(|committed| committed.cursor))
}

fn name_of(batch: BatchTime) -> String {
    format!("{BATCH}{:013}", batch.as_ms())
}

fn occupied(path: &Path) -> Error {
    Error::new(
        ErrorKind::Restore,
        format!(
            "{} is there already, but its batch has not been put there by this pipeline: another program wrote it, or \
             the directory of the pipeline is older than its output. Move it away if it is not wanted",
            path.display()
        ),
    )
}

impl<T, M, E: Encode<T, M> + Clone> EncodedSink<T, M> for FileSink<E> {
    type Sink = FileSink<E>;
    type Encoder = E;

    fn into_parts(self) -> (Self, E) {
        let encoder = self.encoder.clone();
        (self, encoder)
    }
}

macro_rules! as_files {
    ($($method:ident($this:ty $(, $name:ident: $type:ty)*) -> $result:ty;)*) => {
        $(fn $method(self: $this $(, $name: $type)*) -> $result { Files::$method(self $(, $name)*) })*
    };
}

impl<E: Send + 'static> Sink for FileSink<E> {
    as_files! {
        describe(&Self) -> String; remember(&Self) -> Vec<u8>;
        read_cursor(&mut Self, start: &SinkStart) -> Result<Option<Cursor>>;
        fence(&mut Self, start: &SinkStart) -> Result<Option<Cursor>>;
        begin(&mut Self, batch: BatchTime, sources: &[SourcePositions]) -> Result<()>;
        write(&mut Self, batch: BatchTime, records: Records) -> Result<()>;
        prepare(&mut Self, cursor: &Cursor) -> Result<()>;
        commit(&mut Self) -> Result<()>; abort(&mut Self) -> Result<()>; close(&mut Self) -> ();
    }

    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn is_local(&self) -> bool {
        true
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { takes_several_batches: true, takes_pieces: true, ..SinkCapabilities::default() }
    }

    fn idle_until(&self) -> Option<BatchTime> {
        Some(self.roll.as_ref().and_then(Roll::due).unwrap_or(BatchTime::NEVER))
    }
}

impl Files {
    fn describe(&self) -> String {
        let format = match &self.format {
            FileFormat::Text | FileFormat::EscapedText | FileFormat::ExactText => "text",
            FileFormat::Csv(_) => "CSV",
            FileFormat::Json => "JSON",
            FileFormat::Framed(_) => "binary",
        };
        format!("{format} files in {}", self.directory.display())
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        if let FileFormat::Csv(table) = &self.format {
            table.options.check()?;
        }
        if !self.is_staging {
            check_local_path(&self.directory, "the directory of a file sink")?;
            check_outside_applications(&self.directory)?;
        }
        let committed = match fs::metadata(&self.directory) {
            Ok(metadata) if !metadata.is_dir() => {
                return Err(failed("use", &self.directory, io::ErrorKind::NotADirectory.into()));
            }
            Ok(_) => cursor_file::read(&self.own())?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(failed("look at", &self.directory, error)),
        };
        match (committed, directory_of(&start.remembered)) {
            (None, Some(before)) => Err(self.without_cursor(start, &before)),
            (committed, _) => Ok(committed.map(|committed| committed.cursor)),
        }
    }

    fn fence(&mut self, _start: &SinkStart) -> Result<Option<Cursor>> {
        self.output = Output::None;
        self.roll.iter_mut().for_each(|roll| roll.growing = None);
        if self.is_staging {
            create_private(&self.directory).map_err(|error| failed("make the directory", &self.directory, error))?;
        }
        create_directory(&self.directory)?;
        let own = self.own();
        create_directory(&own)?;
        if self.lock.is_none() {
            self.lock = Some(lock(&own, &self.directory)?);
        }
        millpond_connector::failpoints::reach(failpoints::SINK_FENCED);
        let committed = cursor_file::read(&own)?;
        if committed.is_none() {
            sync_above(&own)?;
        }
        cursor_file::sync(&own)?;
        settle(&self.directory, committed.as_ref())?;
        self.rename_to_sync = false;
        Ok(committed.map(|committed| committed.cursor))
    }

    /// The output directory, for the next start and for tools.
    fn remember(&self) -> Vec<u8> {
        [REMEMBERED, self.absolute().as_os_str().as_bytes()].concat()
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        if self.lock.is_none() || !matches!(self.output, Output::None) {
            return Err(self.out_of_turn("begin"));
        }
        self.output = Output::Open(Staged::new(self.own(), self.part_limit_bytes));
        Ok(())
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        if records.is_empty() && matches!(self.output, Output::Open(_)) {
            return Ok(());
        }
        let own = self.own();
        self.staged("write", |staged, sink| match &mut sink.roll {
            Some(roll) => roll.write(&own, batch, &records, &mut sink.format, sink.part_limit_bytes),
            None => staged.write(batch, &records, &mut sink.format),
        })
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.staged("prepare", |staged, _| staged.finish())?;
        let own = self.own();
        let mut staged = match &self.output {
            Output::Open(staged) => staged.batches().to_vec(),
            _ => Vec::new(),
        };
        let open = self.roll.as_mut().map_or(Ok(None), |roll| roll.prepare(cursor.batch, &mut staged))?;
        let finished = staged.iter().map(|batch| self.directory.join(name_of(*batch)));
        if let Some(finished) = finished.into_iter().find(|finished| finished.exists()) {
            return Err(occupied(&finished));
        }
        if !staged.is_empty() {
            sync_directory(&own)?;
        }
        if std::mem::take(&mut self.rename_to_sync) {
            // The cursor that lists this rename is about to be replaced.
            sync_directory(&self.directory).inspect_err(|_| self.rename_to_sync = true)?;
        }
        millpond_connector::failpoints::reach(failpoints::OUTPUT_WRITTEN);
        cursor_file::stage(&own, &Committed { cursor: cursor.clone(), staged: staged.clone(), open })?;
        self.output = Output::Prepared(staged);
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let Output::Prepared(staged) = &mut self.output else {
            return Err(self.out_of_turn("commit"));
        };
        let staged = std::mem::take(staged);
        let own = self.own();
        millpond_connector::failpoints::reach(failpoints::BEFORE_COMMIT);
        cursor_file::commit(&own)?;
        millpond_connector::failpoints::reach(failpoints::AFTER_COMMIT);
        for name in staged.into_iter().map(name_of) {
            rename(&own.join(&name), &self.directory.join(&name))?;
            self.rename_to_sync = true;
        }
        millpond_connector::failpoints::reach(failpoints::FILES_RENAMED);
        self.output = Output::None;
        Ok(())
    }

    fn abort(&mut self) -> Result<()> {
        let own = self.own();
        let output = std::mem::take(&mut self.output);
        if matches!(output, Output::None) {
            return Ok(());
        }
        cursor_file::unstage(&own)?;
        match output {
            _ if self.roll.is_some() => self.end_roll(),
            Output::None => Ok(()),
            Output::Open(staged) | Output::Failed(staged) => staged.discard(),
            Output::Prepared(batches) => discard(&own, &batches),
        }
    }

    fn close(&mut self) {
        if let Err(error) = self.end_roll() {
            tracing::warn!(%error, "committed output appears only after the next start");
        }
        if std::mem::take(&mut self.rename_to_sync)
            && let Err(error) = sync_directory(&self.directory)
        {
            // Nothing is lost: the cursor still lists the rename, and the next start finishes it.
            tracing::warn!(%error, "the last batch's directory may have to be renamed again");
        }
        self.lock = None;
    }
}

fn lock(own: &Path, directory: &Path) -> Result<DirectoryLock> {
    DirectoryLock::acquire(own).map_err(|error| {
        let kind = match error.kind() {
            millpond_wal::ErrorKind::InUse => ErrorKind::Configuration,
            _ => ErrorKind::Retry,
        };
        Error::new(kind, format!("cannot write to {}: another pipeline does, or it is not ours", directory.display()))
            .with_source(error)
    })
}
