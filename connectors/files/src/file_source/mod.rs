//! Reads records from files: those of a directory, of a glob pattern, or of another [`FileStore`].
//!
//! A ledger records how far each file was read, with checksums of that text. A plan names pieces of text by offset and
//! hash, so a file may grow or move before they are read again (H24).
//!
//! - `place` lists and opens files, `looks` lists them on a thread, and `text` decompresses them
//! - `ledger` holds an `entry` with a `mark` for each file; `baseline` tells the files from before the first start
//! - `recognize` matches a listing with the ledger, using `probe` and `rotation`; `absent` judges what is gone
//! - `take` fills a batch, `cut` finds whole records, `finished` decides about a last one, and `plan` encodes them
//! - `running` runs these steps, `survey` holds the watermark meanwhile, and `report` tells what they pass over
//! - `partition` reads a plan, and `marked` passes malformed records on
//! - `legacy` has what older plans and positions need

mod absent;
mod baseline;
mod cut;
mod entry;
mod finished;
pub(crate) mod formats;
mod inherit;
mod ledger;
mod legacy;
mod looks;
mod mark;
pub(crate) mod marked;
mod partition;
mod place;
mod plan;
mod probe;
mod recognize;
mod report;
mod rotation;
mod running;
mod settings;
mod survey;
mod take;
#[cfg(test)]
mod tests;
mod text;
mod whole;

pub(crate) use ledger::describe as describe_position;
pub use whole::TextFiles;

use std::convert::Infallible;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;
use std::time::Duration;

use serde::de::DeserializeOwned;

use self::partition::Reading;
use self::place::Place;
use self::running::Running;
use self::settings::Settings;
use crate::formats::{Cursor, DecodePiece, Encoding, Format, Framing, Piece};
use crate::local_files::LocalFiles;
use millpond_connector::cluster::Task;
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use millpond_connector::files::FileStore;
use millpond_connector::source::{
    Admin, Backlog, Chunks, DataLoss, Decode, DecodeWith, FedRecord, FormerPositions, Json, OnMalformed, Pacing,
    PartitionPosition, PassedOver, Plan, PlanRequest, RecordRef, Replay, Source, SourceOutput, SourcePartition,
    SourceStart, SourceStatus, Utf8,
};
use millpond_connector::time::BatchTime;

/// Reads the files of a directory or a glob pattern as text lines, decoded lines or binary records. Replayable and
/// exactly-once.
///
/// A batch takes the files that have arrived since the previous batch, and the lines that were appended to others. The
/// source records how far it has read each file, and recognizes it after a rename, a rotation or a restart. A last line
/// without a line end waits until its file is [finished](FileSource::quiet_time). Files that are listed together hold the
/// watermark until all of them are read.
///
/// Keep a file until its last batch has committed, because a batch that has not is read again after a
/// crash. The log stores the content of small files (see [`log_content_bytes`](FileSource::log_content_bytes)). You can
/// delete those as soon as they have been read.
///
/// Compressed files are decompressed (features `gzip` and `zstd`). One that is damaged or stays incomplete counts as one
/// malformed record.
///
/// ```
/// use millpond::source::FileSource;
/// let lines = FileSource::directory("/var/spool/orders");
/// let lengths = FileSource::glob("/var/spool/*/n-*.txt").decode(|line| line.text().map(str::len));
/// ```
pub struct FileSource<T = String> {
    place: Place,
    format: Format,
    decoder: Arc<dyn DecodePiece<T>>,
    marker: Option<marked::Marker<T>>,
    settings: Settings,
    running: Option<Running>,
}

impl<T> fmt::Debug for FileSource<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSource").field("place", &self.place).finish_non_exhaustive()
    }
}

impl FileSource<String> {
    /// Reads the text lines of all files in a directory. Subdirectories are ignored, except those named `key=value`.
    pub fn directory(path: impl AsRef<Path>) -> Self {
        FileSource::new(Place::local(LocalFiles::directory(path)))
    }

    /// Reads the text lines of all files that match a pattern with `*`, `?`, `[a-z]` and `**`, and of the files in
    /// matching directories. For example, `/logs/*/` matches the files in all directories below `/logs`. Wildcards
    /// skip names that begin with `.` or `_`.
    pub fn glob(pattern: impl Into<String>) -> Self {
        FileSource::new(Place::local(LocalFiles::glob(pattern)))
    }

    /// Reads the text lines of all files in a store, for example the objects in a bucket.
    ///
    /// While the store is unavailable, batches continue without new files, and listeners receive the errors.
    ///
    /// ```
    /// use millpond::files::MemoryFiles;
    /// use millpond::source::FileSource;
    /// let orders = MemoryFiles::new();
    /// let lines = FileSource::store(orders.clone());
    /// ```
    pub fn store(files: impl FileStore) -> Self {
        FileSource::new(Place::store(files))
    }

    fn new(place: Place) -> Self {
        FileSource {
            place,
            format: Format::lines(),
            decoder: Arc::new(Utf8),
            marker: None,
            settings: Settings::default(),
            running: None,
        }
    }

    /// Decodes JSON: one value per line, indented values, or the elements of an array.
    pub fn json<T: DeserializeOwned + Send + 'static>(mut self) -> FileSource<T> {
        self.format.expect_json::<T>();
        self.with_decoder(Json::default())
    }
}

impl<T: Send + 'static> FileSource<T> {
    /// Decodes each line with your function.
    ///
    /// The function may be called again for the lines of a batch that has not committed. A line for
    /// which it returns an error stops the pipeline, unless
    /// [`skip_malformed`](FileSource::skip_malformed) is set or the program reads malformed records
    /// as a second stream.
    pub fn decode<U, E, F>(self, decoder: F) -> FileSource<U>
    where
        U: Send + 'static,
        E: Into<BoxError> + 'static,
        F: Fn(&RecordRef<'_>) -> Result<U, E> + Send + Sync + 'static,
    {
        self.with_decoder(DecodeWith::new(decoder))
    }

    /// Decodes each line with a [`Decode`] implementation. Other sources accept the same ones.
    pub fn with_decoder<D: Decode>(self, decoder: D) -> FileSource<D::Item> {
        self.decode_pieces(Arc::new(decoder))
    }

    /// Reads binary records of `bytes` bytes each instead of lines.
    ///
    /// # Panics
    /// If `bytes` is 0.
    pub fn fixed_length(mut self, bytes: usize) -> FileSource<Vec<u8>> {
        assert!(bytes > 0, "a record of 0 bytes");
        self.format.framing = Framing::FixedLength(bytes);
        self.decode(|record| Ok::<_, Infallible>(record.value().unwrap_or_default().to_vec()))
    }

    /// Reads only the files that `accepts` returns true for. Default: files that are not hidden.
    pub fn filter(mut self, accepts: impl Fn(&Path) -> bool + Send + Sync + 'static) -> Self {
        self.place.filter = Some(Arc::new(accepts));
        self
    }

    /// Sets whether to read files that exist at the first start of the context. Default: yes. Lines that are appended to
    /// skipped files are read.
    pub fn existing_files(mut self, taken: bool) -> Self {
        self.settings.existing = taken;
        self
    }

    /// Sets whether to read a new file at once if its mtime is after the batch time. Default: no, it waits for its batch.
    pub fn future_files(mut self, taken: bool) -> Self {
        self.settings.future = taken;
        self
    }

    /// Time without a change after which a file that is written in place counts as finished. Default: 10 seconds.
    ///
    /// Only then does a last line without a line end become a record. A file that is moved into place is finished at
    /// once. On Linux, no file is finished while a process that this one can see has it open for writing.
    pub fn quiet_time(mut self, time: Duration) -> Self {
        self.settings.quiet = time;
        self
    }

    /// Time for which a file is remembered after it has vanished, in case it comes back. Default: 60 seconds.
    ///
    /// ```
    /// use std::time::Duration;
    /// use millpond::source::{DataLoss, FileSource, Utf8};
    ///
    /// let lines = FileSource::directory("/var/spool/lines")
    ///     .existing_files(false)
    ///     .future_files(true)
    ///     .quiet_time(Duration::from_secs(60))
    ///     .remember_window(Duration::from_secs(600))
    ///     .remembered_files_limit(1000)
    ///     .batch_limit_bytes(256 << 20)
    ///     .partition_bytes(16 << 20)
    ///     .log_content_bytes(64 << 10)
    ///     .on_lost_file(DataLoss::Skip)
    ///     .with_decoder(Utf8);
    /// let records = FileSource::directory("/var/spool/records").fixed_length(16);
    /// ```
    pub fn remember_window(mut self, window: Duration) -> Self {
        self.settings.remember = window;
        self
    }

    /// Maximum number of bytes per batch. A longer line gets its own batch. Default: 64 MiB.
    ///
    /// # Panics
    /// If `bytes` is 0.
    pub fn batch_limit_bytes(mut self, bytes: u64) -> Self {
        assert!(bytes > 0, "a batch of 0 bytes");
        self.settings.batch_bytes = bytes;
        self
    }

    /// Approximate size of a partition in bytes. Decrease it if records are expensive to process. Default: 4 MiB.
    ///
    /// # Panics
    /// If `bytes` is 0.
    pub fn partition_bytes(mut self, bytes: u64) -> Self {
        assert!(bytes > 0, "a partition of 0 bytes");
        self.settings.partition_bytes = bytes;
        self
    }

    /// Maximum length of a line in bytes. Longer lines are malformed. Default: 16 MiB. Does not apply to records of
    /// fixed length.
    pub fn line_limit_bytes(mut self, bytes: usize) -> Self {
        self.format.set_limit_bytes(bytes);
        self
    }

    /// Maximum number of files whose positions every plan lists, and sinks see. With more, a plan lists only those that
    /// have changed. The source remembers all files in either case. Default: 100.
    ///
    /// # Panics
    /// If `files` is 0.
    pub fn remembered_files_limit(mut self, files: usize) -> Self {
        assert!(files > 0, "no file may be remembered");
        self.settings.listed_files = files;
        self
    }

    /// Maximum number of bytes of new files whose content is stored in the log, per batch. Default: 256 KiB.
    ///
    /// You can delete or change these files as soon as they have been read. Larger files must remain until their
    /// last batch has committed. The effective maximum is 2 MiB per batch, or less if
    /// `log_segment_bytes` is below 32 MiB. 0 stores no content.
    pub fn log_content_bytes(mut self, bytes: usize) -> Self {
        self.settings.content_bytes = bytes;
        self
    }

    /// Sets what happens if planned records, or the rest of a file that was begun, are deleted too early.
    /// Default: [`DataLoss::Stop`].
    pub fn on_lost_file(mut self, what: DataLoss) -> Self {
        self.settings.on_lost = what;
        self
    }

    /// Skips and counts malformed records instead of stopping.
    pub fn skip_malformed(mut self) -> Self {
        self.settings.on_malformed = OnMalformed::Skip;
        self
    }

    fn decode_pieces<U>(self, decoder: Arc<dyn DecodePiece<U>>) -> FileSource<U> {
        let FileSource { place, format, settings, .. } = self;
        FileSource { place, format, decoder, marker: None, settings, running: None }
    }
}

impl<T> FileSource<T> {
    fn running(&mut self) -> Result<&mut Running> {
        self.running.as_mut().ok_or_else(|| Error::new(ErrorKind::Stopped, "a file source was used before its start"))
    }
}

/// Methods of `FileSource` for extensions.
#[easy_ext::ext(FileSourceBytes)]
impl<T> FileSource<T> {
    /// Says that the decoder hands out the bytes of each line, so they are no text unless an encoding is set.
    pub fn of_bytes(mut self) -> Self {
        self.settings.has_bytes = true;
        self
    }
}

impl<T: Send + 'static> Source for FileSource<T> {
    type Item = T;

    fn kind(&self) -> &'static str {
        "files"
    }

    fn identity(&self) -> String {
        match self.format.framing {
            Framing::FixedLength(length) => format!("{}, records of {length} bytes", self.place.description),
            _ => self.place.description.clone(),
        }
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn divide(&mut self, task: &Task) -> Result<()> {
        self.settings.task = Some(task.clone());
        Ok(())
    }

    fn inherit(&self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        inherit::positions(former, self.place.store.root(), self.settings.task.as_ref())
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        let positions = start.positions.as_deref().unwrap_or_default();
        let ledger = ledger::Ledger::decode(positions, self.place.store.root())?;
        if let Some(habits) = ledger.head.habits {
            habits.apply(&mut self.place, &mut self.format, &self.settings);
        } else {
            self.place.local = self.place.local.take().map(LocalFiles::with_partitions);
            if self.settings.has_bytes && !self.settings.has_encoding {
                self.format.encoding = Encoding::BINARY;
            }
        }
        self.running =
            Some(Running::start(self.place.clone(), self.format.clone(), self.settings.clone(), ledger, start)?);
        Ok(())
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.running()?.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<T>>>> {
        let mut reading = reading(&self.place, &self.format, &self.settings, self.running.as_ref());
        let partitions = decode_plan(&plan.read, &mut reading)?;
        Ok(reading.partitions(partitions, &self.decoder, self.marker))
    }

    fn release(&mut self, committed: BatchTime) {
        if let Some(running) = &mut self.running {
            running.planned.release(committed);
        }
    }

    fn stop_receiving(&mut self, _: std::time::Duration) -> Result<()> {
        self.running()?.stop_receiving();
        Ok(())
    }

    fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        waker.wake_by_ref();
        self.running()?.is_idle(request)
    }

    fn backlog(&self) -> Backlog {
        Backlog {
            is_behind: self.running.as_ref().is_some_and(Running::is_behind),
            awaits_correction: self.running.as_ref().is_some_and(|running| running.has_refused.load(Ordering::Relaxed)),
            has_pending: self.running.as_ref().is_some_and(Running::has_pending),
            ..Backlog::default()
        }
    }

    fn status(&self) -> SourceStatus {
        self.running.as_ref().map(Running::status).unwrap_or_default()
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<T>>> {
        let fed = FedPartition {
            records: fed_bytes(records, &self.format),
            decoder: self.decoder.clone(),
            format: self.format.clone(),
            on_malformed: self.settings.on_malformed,
        };
        Ok(marked::wrap(Arc::new(fed), self.marker))
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }
}

impl<T: Send + 'static> Pacing for FileSource<T> {
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        self.running()?.pending_since(request)
    }

    fn survey_partitions(&mut self) -> bool {
        self.settings.surveys = true;
        true
    }

    fn reload(&mut self) -> bool {
        self.running.as_mut().map(Running::reload).is_some()
    }

    fn is_loaded(&mut self) -> bool {
        self.running.as_mut().is_some_and(Running::is_loaded)
    }
}

impl<T: Send + 'static> Admin for FileSource<T> {
    fn can_plan_again(&self, plan: &Plan, is_first: bool) -> bool {
        let has_skipped =
            || ledger::Ledger::decode(&plan.positions, self.place.store.root()).map_or(true, |it| it.skips_files());
        // A first plan fixes which files are skipped.
        (!is_first || (self.settings.existing && !has_skipped())) && is_in_files(plan, &self.place)
    }

    fn was_withdrawn(&mut self, plan: &Plan) {
        self.running.iter_mut().for_each(|running| running.report_gone(plan));
    }

    fn passed_over(&self) -> PassedOver {
        self.running.as_ref().map(|running| running.report.passed_over()).unwrap_or_default()
    }
}

fn reading(place: &Place, format: &Format, settings: &Settings, running: Option<&Running>) -> Reading {
    Reading {
        place: place.clone(),
        format: format.clone(),
        on_malformed: settings.on_malformed,
        losses: running.filter(|_| settings.on_lost == DataLoss::Skip).map(|running| running.report.losses.clone()),
        parked: running.map(|running| running.parked.clone()).unwrap_or_default(),
        has_refused: running.map(|running| running.has_refused.clone()).unwrap_or_default(),
    }
}

/// Decodes the partitions of a plan of any version.
fn decode_plan(bytes: &[u8], reading: &mut Reading) -> Result<Vec<Vec<plan::Part>>> {
    match bytes.first() {
        None => Ok(Vec::new()),
        Some(..plan::VERSION) => legacy::translate(bytes, reading),
        Some(_) => plan::decode(bytes),
    }
}

/// Returns whether the files still have all content that a plan stores.
fn is_in_files(plan: &Plan, place: &Place) -> bool {
    plan.read.is_empty()
        || plan::decode(&plan.read).is_ok_and(|parts| parts.iter().flatten().all(|part| part.is_in_file(place)))
}

fn fed_bytes(records: Vec<FedRecord>, format: &Format) -> Vec<Vec<u8>> {
    // Restores the line end, so that an empty record becomes an empty line.
    let end: &[u8] = if matches!(format.framing, Framing::FixedLength(_)) { b"" } else { b"\n" };
    records.into_iter().map(|record| [&record.value.unwrap_or_default(), end].concat()).collect()
}

/// Records fed by a test. If the decoder needs a header, they are the lines of one file.
struct FedPartition<T> {
    records: Vec<Vec<u8>>,
    decoder: Arc<dyn DecodePiece<T>>,
    format: Format,
    on_malformed: OnMalformed,
}

impl<T: Send> SourcePartition<T> for FedPartition<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        let (mut chunks, path) = (Chunks::new(out, self.on_malformed), Path::new("fed by the test"));
        let mut decode = |format: &Format, from: Cursor, bytes: &[u8]| {
            self.decoder.decode_piece(Piece { format, path, from: &from, bytes }, &mut chunks)
        };
        match self.format.without_structure() {
            Some(format) => self.records.iter().try_for_each(|bytes| decode(&format, Cursor::of_binary(0), bytes))?,
            None => decode(&self.format, Cursor::default(), &self.records.concat())?,
        }
        chunks.finish().map(drop)
    }

    fn records(&self) -> u64 {
        self.records.len() as u64
    }
}
