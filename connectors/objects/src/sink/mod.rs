//! [`ObjectSink`]: writes objects of a sensible size, exactly once.

#[cfg(feature = "parquet")]
pub(crate) mod parquet;

use std::fmt;
use std::path::Path;
#[cfg(feature = "parquet")]
use std::sync::atomic::Ordering;
use std::time::Duration;

use millpond_connector::cluster::Task;
use millpond_connector::files::{FileStore, Finished};
use millpond_connector::sink::{
    Cursor, Encode, EncodedSink, Guarantee, Json, Records, Sink, SinkCapabilities, SinkStart, SourcePositions, Text,
};
use millpond_connector::{BatchTime, Error, ErrorKind, Result};
use millpond_files::{CsvCells, CsvOptions, FileSink};

use crate::commits::Commits;
use crate::files::ObjectFiles;
use crate::format::{Format, Stage};
use crate::outbox::Outbox;
use crate::requests::LIMIT;
use crate::shipper::{Schedule, Shipper, check_age};
use millpond_files::extend::FileSinkStaging;

/// Says which pipeline writes below the prefix. Spark and Hive ignore names that begin with `_`, Millpond those that begin with a
/// dot.
const OWNER: &str = "_millpond/.owner";
/// Ends that file if Parquet files have had the chosen types of columns from the beginning.
const TYPED: &str = "typed columns\n";
/// Maximum of `object_limit_bytes`: an object is kept in memory.
const LARGEST_OBJECT_BYTES: u64 = 512 << 20;
/// How much output may wait for the store on the local disk.
const WAITING_LIMIT_BYTES: u64 = 4 << 30;
/// Maximum time that a stop waits for the store. What is left is written after the next start.
const CLOSE_LIMIT: Duration = Duration::from_secs(20);

/// Writes a stream to an object store or to HDFS, exactly once.
///
/// Each batch is committed on the local disk, in the directory of the pipeline. When 64 MiB have accumulated, or after a
/// minute, they become one object below the prefix. It appears complete, and never changes. After a crash, the next process
/// continues with what is on the disk.
///
/// In a cluster, each batch is committed in the store instead, below `_millpond/`, and each task writes objects of its own.
///
/// ```
/// use std::time::Duration;
/// use millpond::objects::{ObjectFiles, ObjectSink};
///
/// let lines = ObjectSink::text("s3://shop/counts");
/// let orders = ObjectFiles::at("s3://shop/orders").setting("aws_region", "eu-central-1");
/// let json = ObjectSink::json(orders).object_limit_bytes(16 << 20).object_interval(Duration::from_secs(10));
/// ```
pub struct ObjectSink<E = Text> {
    files: ObjectFiles,
    encoder: E,
    format: Format,
    schedule: Schedule,
    started: Option<Started<E>>,
    task: Option<Task>,
    /// Replaces `started` once the sink has run in a cluster.
    commits: Option<Commits>,
}

/// Bytes written since the last commit are counted when it succeeds.
struct Started<E> {
    uncommitted_bytes: u64,
    /// Dropped first: the other one has the lock of the directory.
    shipper: Option<Shipper>,
    local: FileSink<E>,
}

impl From<&str> for ObjectFiles {
    fn from(url: &str) -> Self {
        ObjectFiles::at(url)
    }
}

impl From<String> for ObjectFiles {
    fn from(url: String) -> Self {
        ObjectFiles::at(url)
    }
}

#[cfg(feature = "tables")]
impl From<&Path> for ObjectFiles {
    fn from(directory: &Path) -> Self {
        ObjectFiles::at(format!("file://{}", directory.display()))
    }
}

impl ObjectSink {
    /// Stages encoded rows for a table. The table has the files: those of the sink only carry its name.
    #[cfg(feature = "tables")]
    pub(crate) fn table(table: std::sync::Arc<dyn crate::format::Table>) -> Self {
        ObjectSink::new(ObjectFiles::at(table.name()), Text, Format::Table(table))
    }

    /// Writes text, like [`FileSink::text`]. `files` is a URL, or [`ObjectFiles`] with settings.
    pub fn text(files: impl Into<ObjectFiles>) -> Self {
        ObjectSink::new(files.into(), Text, Format::Text)
    }

    /// Escapes line breaks, tabs and backslashes, like [`FileSink::escape`].
    pub fn escape(self) -> Self {
        ObjectSink { format: Format::EscapedText, ..self }
    }
}

impl<E> ObjectSink<E> {
    /// Escapes nothing in text, and does not guard formulas in CSV, like [`FileSink::exact`].
    pub fn exact(mut self) -> Self {
        match &mut self.format {
            Format::Csv(options) => options.is_exact = true,
            Format::Text | Format::EscapedText => self.format = Format::ExactText,
            _ => {}
        }
        self
    }
}

impl ObjectSink<CsvCells> {
    /// Writes CSV, like [`FileSink::csv`]. Each object has one header.
    pub fn csv(files: impl Into<ObjectFiles>) -> Self {
        ObjectSink::new(files.into(), CsvCells, Format::Csv(CsvOptions::default()))
    }

    /// Sets the ASCII character between two cells. Default: a comma.
    pub fn separator(self, separator: u8) -> Self {
        self.with(|options| options.separator = separator)
    }

    /// Sets the header of all objects, like [`FileSink::columns`].
    pub fn columns<N: Into<String>>(self, names: impl IntoIterator<Item = N>) -> Self {
        self.with(|options| options.columns = names.into_iter().map(Into::into).collect())
    }

    fn with(mut self, change: impl FnOnce(&mut CsvOptions)) -> Self {
        if let Format::Csv(options) = &mut self.format {
            change(options);
        }
        self
    }
}

impl ObjectSink<Json> {
    /// Writes newline-delimited JSON: one line per record.
    pub fn json(files: impl Into<ObjectFiles>) -> Self {
        ObjectSink::new(files.into(), Json, Format::Json)
    }
}

impl<E> ObjectSink<E> {
    fn new(files: ObjectFiles, encoder: E, format: Format) -> Self {
        let schedule = Schedule::new(if format.table().is_some() { 128 << 20 } else { 64 << 20 });
        ObjectSink { files, encoder, format, schedule, started: None, task: None, commits: None }
    }

    /// Approximate maximum size of an object, which is kept in memory while it is written. Default: 64 MiB, or 12 % of the
    /// context's `memory` if that is less; at most 512 MiB.
    pub fn object_limit_bytes(mut self, bytes: u64) -> Self {
        (self.schedule.object_limit_bytes, self.schedule.follows_memory) = (bytes.min(LARGEST_OBJECT_BYTES), false);
        self
    }

    /// Time after which output becomes an object, however small. Default: one minute.
    ///
    /// With zero, each commit waits until its output is an object.
    pub fn object_interval(mut self, interval: Duration) -> Self {
        self.schedule.object_interval = interval;
        self
    }

    fn started(&mut self) -> Result<&mut Started<E>> {
        self.started.as_mut().ok_or_else(|| Error::new(ErrorKind::Stopped, "the object sink is not started"))
    }

    /// Notes that this pipeline owns the prefix, or finds another owner.
    fn own(&self, start: &SinkStart) -> Result<()> {
        if self.format.table().is_some() {
            // A table may have many writers.
            return Ok(());
        }
        let deployment: String = start.deployment.iter().map(|byte| format!("{byte:02x}")).collect();
        let of_directory = format!("{deployment} {} {}\n", start.application, start.name);
        // The tasks of a cluster share the prefix. Their cursors show to which deployments they belong.
        let application = self.task.as_ref().map_or(&start.application, |task| &task.application);
        let owner = if self.started.is_none() {
            format!("cluster {application} {}\n", start.name)
        } else {
            of_directory.clone()
        };
        let note = if self.format.extension() == "parquet" { TYPED } else { "" };
        if self.files.write_once(Path::new(OWNER), (owner.clone() + note).as_bytes())? == Finished::Created {
            return Ok(());
        }
        let mut found = String::new();
        if let Some(mut reader) = self.files.open(Path::new(OWNER), 0..4096)? {
            let cannot = |error| Error::new(ErrorKind::Retry, format!("cannot read {OWNER}")).with_source(error);
            std::io::Read::read_to_string(&mut reader, &mut found).map_err(cannot)?;
        }
        #[cfg(feature = "parquet")]
        if let Format::Parquet(_, keeps_text) = &self.format {
            keeps_text.store(!found.ends_with(TYPED), Ordering::Relaxed);
        }
        let found = found.strip_suffix(TYPED).unwrap_or(&found);
        if found == owner || found == of_directory {
            return Ok(());
        }
        let (root, found) = (self.files.root().display(), found.trim());
        Err(Error::new(
            ErrorKind::Configuration,
            format!(
                "{root} belongs to another sink or to another directory of this application, as {root}/{OWNER} says: {found}. \
                 Choose another prefix, or delete all objects below this one if their pipeline will never run again"
            ),
        ))
    }
}

impl<E> fmt::Debug for ObjectSink<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectSink").field("files", &self.files).finish_non_exhaustive()
    }
}

impl<T, M, E: Encode<T, M> + Clone> EncodedSink<T, M> for ObjectSink<E> {
    type Sink = Self;
    type Encoder = E;

    fn into_parts(self) -> (Self, E) {
        let encoder = self.encoder.clone();
        (self, encoder)
    }
}

impl<E: Clone + Send + 'static> Sink for ObjectSink<E>
where
    FileSink<E>: Sink,
{
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        match self.format.table() {
            Some(table) => table.name().to_owned(),
            None => format!("{} objects in {}", self.format.name(), self.files.root().display()),
        }
    }

    fn join(&mut self, task: &Task) {
        self.task = Some(task.clone());
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.schedule.fit(start);
        let (outbox, format) = (Outbox(start.directory.clone()), self.format.staged()?);
        if self.task.is_some() || outbox.has_moved() {
            let task = self.task.as_ref().map_or(0, |task| task.number);
            let commits = match &mut self.commits {
                Some(commits) => commits,
                None => {
                    // Its requests end with the sink, but not those of a source.
                    self.files = self.files.separate();
                    let application = self.task.as_ref().map_or(&start.application, |task| &task.application);
                    let files = match self.format.table() {
                        Some(table) => table.files()?.below(&format!("_millpond/{application}/{}", start.name)),
                        None => self.files.clone(),
                    };
                    self.commits.insert(Commits::new(&files, self.format.clone(), self.schedule, task)?)
                }
            };
            let cursor = commits.read_cursor()?;
            // A new version asks its new sinks before it replaces the old one.
            self.format.table().filter(|_| cursor.is_none()).map_or(Ok(()), |table| table.check_columns())?;
            // An application that moves into a cluster still has its cursor on the local disk.
            if cursor.is_some() || !outbox.was_used() {
                self.started = None;
                return Ok(cursor);
            }
        }
        let started = self.started.get_or_insert_with(|| {
            let local = FileSink::staging(&start.directory, self.encoder.clone(), format);
            Started {
                uncommitted_bytes: 0,
                shipper: None,
                local: local.part_limit_bytes(self.schedule.object_limit_bytes),
            }
        });
        started.local.read_cursor(start)
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        let cursor = if self.commits.is_some() && self.started.is_none() {
            self.own(start)?;
            None
        } else {
            self.fence_locally(start)?
        };
        let Some(commits) = &mut self.commits else { return Ok(cursor) };
        if let Some(shipper) = self.started.as_ref().and_then(|started| started.shipper.as_ref()) {
            shipper.flush(LIMIT)?;
        }
        self.started = None;
        Outbox(start.directory.clone()).set_moved()?;
        commits.fence(start, cursor)
    }

    fn remember(&self) -> Vec<u8> {
        self.started.as_ref().map(|started| started.local.remember()).unwrap_or_default()
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        if self.commits.is_some() {
            return Ok(());
        }
        let started = self.started()?;
        if let Some(shipper) = &started.shipper {
            shipper.wait_for_room(WAITING_LIMIT_BYTES, LIMIT)?;
        }
        started.local.begin(batch, positions)
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { takes_several_batches: true, takes_pieces: true, ..SinkCapabilities::default() }
    }

    fn encoding(&self) -> Vec<u8> {
        if let Ok(millpond_files::FileFormat::Framed(columns)) = self.format.staged() {
            columns.to_vec()
        } else {
            self.format.name().into()
        }
    }

    fn idle_until(&self) -> Option<BatchTime> {
        // `begin` reports an upload that can never succeed.
        let shipper = self.started.as_ref().and_then(|started| started.shipper.as_ref());
        let is_sound = shipper.is_none_or(|shipper| shipper.wait_for_room(u64::MAX, Duration::ZERO).is_ok());
        self.commits.as_ref().map_or(is_sound.then_some(BatchTime::NEVER), Commits::idle_until)
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        if let Some(table) = self.format.table() {
            table.check(&records)?;
        }
        #[cfg(feature = "parquet")]
        if let Format::Parquet(Ok(description), keeps_text) = &self.format {
            crate::parquet::check(description, keeps_text.load(Ordering::Relaxed), &records)?;
        }
        if let Some(commits) = &mut self.commits {
            return commits.write(batch, &records);
        }
        let started = self.started()?;
        started.uncommitted_bytes += records.bytes() as u64;
        started.local.write(batch, records)
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        if let Some(commits) = &mut self.commits {
            return commits.prepare(cursor);
        }
        self.started()?.local.prepare(cursor)
    }

    fn commit(&mut self) -> Result<()> {
        if let Some(commits) = &mut self.commits {
            return commits.commit();
        }
        let started = self.started()?;
        started.local.commit()?;
        let bytes = std::mem::take(&mut started.uncommitted_bytes);
        if let Some(shipper) = &started.shipper {
            shipper.committed(bytes);
        }
        self.flush_if_each_commit_waits()
    }

    fn abort(&mut self) -> Result<()> {
        if let Some(commits) = &mut self.commits {
            commits.abort();
            return Ok(());
        }
        let started = self.started()?;
        started.uncommitted_bytes = 0;
        started.local.abort()
    }

    fn finish(&mut self) -> Result<()> {
        self.commits.take().map_or(Ok(()), |commits| commits.close(CLOSE_LIMIT))
    }

    fn close(&mut self) {
        if let Err(error) = self.finish() {
            tracing::warn!(%error, "committed output is in no object yet; the next owner of the task writes it");
        }
        let Some(mut started) = self.started.take() else {
            return self.format.table().into_iter().for_each(|table| table.cancel());
        };
        if let Some(shipper) = started.shipper.take()
            && let Err(error) = shipper.flush(CLOSE_LIMIT)
        {
            tracing::warn!(%error, "committed output is still on the local disk, and is written after the next start");
        }
        started.local.close();
    }
}

impl<E> ObjectSink<E> {
    fn fence_locally(&mut self, start: &SinkStart) -> Result<Option<Cursor>>
    where
        FileSink<E>: Sink,
    {
        let cursor = self.started()?.local.fence(start)?;
        if self.started()?.shipper.is_none() {
            self.own(start)?;
            let outbox = Outbox(start.directory.clone());
            outbox.set_target(&format!("{} as {}", self.files.root().display(), self.format.extension()))?;
            match self.format.table() {
                Some(table) => {
                    table.fence(start, 0, &Stage { cursor: &|| Ok(cursor.clone()), outbox: Some(&outbox) })?
                }
                None => check_age(&outbox, &self.files, cursor.as_ref().map(|cursor| cursor.batch))?,
            }
            let shipper = Shipper::start(&start.name, outbox, &self.files, self.format.clone(), self.schedule)?;
            self.started()?.shipper = Some(shipper);
        }
        self.flush_if_each_commit_waits()?;
        Ok(cursor)
    }

    fn flush_if_each_commit_waits(&mut self) -> Result<()> {
        let waits = self.schedule.object_interval.is_zero();
        match &self.started()?.shipper {
            Some(shipper) if waits => shipper.flush(LIMIT),
            _ => Ok(()),
        }
    }
}
