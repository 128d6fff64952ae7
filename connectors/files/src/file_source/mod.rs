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
mod driven;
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
use std::time::Duration;

use serde::de::DeserializeOwned;

use self::place::Place;
use self::running::Running;
use self::settings::Settings;
use crate::formats::{DecodePiece, Format, Framing};
use crate::local_files::LocalFiles;
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use millpond_connector::files::FileStore;
use millpond_connector::source::{DataLoss, Decode, DecodeWith, Json, OnMalformed, RecordRef, Utf8};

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
    /// Reads the text lines of all files in a directory. Subdirectories are ignored, except those named `key=value`. The path
    /// can also be that of one file.
    pub fn directory(path: impl AsRef<Path>) -> Self {
        match path.as_ref().to_str().filter(|_| path.as_ref().is_file()) {
            Some(file) => FileSource::glob(glob::Pattern::escape(file)),
            None => FileSource::new(Place::local(LocalFiles::directory(path))),
        }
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
