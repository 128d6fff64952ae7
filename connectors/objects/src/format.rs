//! What objects contain: the output as it is on the local disk, or Parquet made from it, alone or in a table.

use std::fmt;
use std::fs::File;
use std::io::BufReader;
use std::ops::RangeInclusive;
use std::path::Path;
#[cfg(feature = "parquet")]
use std::sync::Arc;
#[cfg(feature = "parquet")]
use std::sync::atomic::{AtomicBool, Ordering};

use millpond_connector::files::{FileStore, FileWriter, Finished};
use millpond_connector::sink::{Cursor, Records, SinkStart};
use millpond_connector::{Error, ErrorKind, Result};
use millpond_files::{CsvOptions, FileFormat, csv_header};
use millpond_wal::durable::failed;

use crate::files::ObjectFiles;
use crate::outbox::Outbox;

/// A table, which takes each shipment as a commit instead of an object.
pub(crate) trait Table: fmt::Debug + Send + Sync {
    /// Returns format and place, for messages.
    fn name(&self) -> &str;

    /// Returns the description of the columns, with which staged files begin.
    #[cfg(feature = "tables")]
    fn description(&self) -> Result<Arc<[u8]>>;

    /// Returns the files below the table's location, over a client of their own.
    fn files(&self) -> Result<ObjectFiles>;

    /// Fails if the table cannot take the records. Disturbs no writer.
    fn check_columns(&self) -> Result<()>;

    /// Refuses records that could not be appended later.
    fn check(&self, records: &Records) -> Result<()>;

    /// Creates the table or adds columns, and shuts out earlier processes of the task.
    fn fence(&self, start: &SinkStart, task: u32, stage: &Stage<'_>) -> Result<()>;

    /// Commits the staged files of whole batches, unless an earlier attempt has.
    fn append(&self, batches_ms: RangeInclusive<u64>, staged: StagedFiles<'_>) -> Result<()>;

    /// Ends all work until the next fence.
    fn cancel(&self);
}

/// The files of a shipment. Together they can exceed the memory, so a table reads each when it needs it.
#[cfg_attr(not(feature = "tables"), expect(dead_code, reason = "there are no tables"))]
#[derive(Clone, Copy)]
pub(crate) struct StagedFiles<'a> {
    pub(crate) count: usize,
    pub(crate) read: &'a dyn Fn(usize) -> Result<Vec<u8>>,
}

/// Where the rows of a table wait. A fence checks that the table is not ahead of it.
#[cfg_attr(not(feature = "tables"), expect(dead_code, reason = "there are no tables"))]
pub(crate) struct Stage<'a> {
    /// Reads the cursor of the last staged batch.
    pub(crate) cursor: &'a dyn Fn() -> Result<Option<Cursor>>,
    /// `None` if rows wait in the store.
    pub(crate) outbox: Option<&'a Outbox>,
}

/// The content of objects.
#[derive(Clone, Debug)]
pub(crate) enum Format {
    Text,
    EscapedText,
    ExactText,
    Json,
    Csv(CsvOptions),
    /// With the description of the columns, or why there is none. The flag is set at the start if the files below the prefix
    /// have their times, decimals and enums as text.
    #[cfg(feature = "parquet")]
    Parquet(Result<Arc<[u8]>, Arc<Error>>, Arc<AtomicBool>),
    #[cfg(feature = "tables")]
    Table(Arc<dyn Table>),
}

impl Format {
    pub(crate) fn table(&self) -> Option<&dyn Table> {
        match self {
            #[cfg(feature = "tables")]
            Format::Table(table) => Some(&**table),
            _ => None,
        }
    }

    /// Returns the name for messages.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Format::Text | Format::EscapedText | Format::ExactText => "text",
            Format::Csv(_) => "CSV",
            Format::Json => "JSON",
            #[cfg(feature = "parquet")]
            Format::Parquet(..) => "Parquet",
            #[cfg(feature = "tables")]
            Format::Table(_) => "table",
        }
    }

    /// Returns the end of an object's name.
    pub(crate) fn extension(&self) -> &'static str {
        match self {
            Format::Text | Format::EscapedText | Format::ExactText => "txt",
            Format::Csv(_) => "csv",
            Format::Json => "ndjson",
            #[cfg(feature = "parquet")]
            Format::Parquet(..) => "parquet",
            #[cfg(feature = "tables")]
            Format::Table(_) => "rows",
        }
    }

    /// Returns how output is written to the local disk.
    ///
    /// # Errors
    /// If the records have no columns, or an option is invalid.
    pub(crate) fn staged(&self) -> Result<FileFormat> {
        match self {
            Format::Text => Ok(FileFormat::Text),
            Format::EscapedText => Ok(FileFormat::EscapedText),
            Format::ExactText => Ok(FileFormat::ExactText),
            Format::Csv(options) => options.check().map(|()| FileFormat::csv(options.clone())),
            Format::Json => Ok(FileFormat::Json),
            #[cfg(feature = "tables")]
            Format::Table(table) => table.description().map(FileFormat::Framed),
            #[cfg(feature = "parquet")]
            Format::Parquet(Ok(columns), _) => Ok(FileFormat::Framed(Arc::clone(columns))),
            #[cfg(feature = "parquet")]
            Format::Parquet(Err(reason), _) => {
                Err(Error::new(ErrorKind::Configuration, "these records cannot be written as Parquet")
                    .with_source(Arc::clone(reason)))
            }
        }
    }

    /// Returns what files on the local disk must have in common to be in one object.
    pub(crate) fn kind(&self, file: &Path) -> Result<Vec<u8>> {
        match self {
            #[cfg(feature = "parquet")]
            Format::Parquet(..) => crate::parquet::columns_of(file),
            #[cfg(feature = "tables")]
            Format::Table(_) => crate::parquet::columns_of(file),
            Format::Csv(_) => {
                File::open(file).map(BufReader::new).and_then(csv_header).map_err(|error| failed("read", file, error))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Writes parts as an object, unless another attempt has. The name contains the times of their batches.
    pub(crate) fn ship(
        &self,
        parts: &mut dyn Iterator<Item = Result<Vec<u8>>>,
        files: &ObjectFiles,
        name: &str,
    ) -> Result<()> {
        let mut writer = files.create(name.as_ref())?;
        let size = self.write(parts, &mut *writer)?;
        if files.finish_alone(name, writer)? == Finished::Exists
            && let Some(found) = self.size(files, name.as_ref())?.filter(|found| *found != size)
        {
            let root = files.root().display();
            let what = format!("{root}/{name} exists with {found} instead of {size}: another program has written it");
            return Err(Error::new(ErrorKind::Restore, what));
        }
        Ok(())
    }

    /// Returns the [size](Format::size) of what it has written.
    fn write(&self, files: &mut dyn Iterator<Item = Result<Vec<u8>>>, object: &mut dyn FileWriter) -> Result<Size> {
        match self {
            #[cfg(feature = "parquet")]
            Format::Parquet(_, keeps_text) => {
                crate::parquet::write(files, keeps_text.load(Ordering::Relaxed), object).map(Size::Rows)
            }
            _ => {
                let mut bytes = 0;
                for file in files {
                    let file = file?;
                    // The files have the same header, which the object needs once.
                    let is_repeated = bytes > 0 && matches!(self, Format::Csv(_));
                    let start = if is_repeated { csv_header(&*file).map_or(0, |header| header.len()) } else { 0 };
                    object.write(&file[start..])?;
                    bytes += (file.len() - start) as u64;
                }
                Ok(Size::Bytes(bytes))
            }
        }
    }

    /// Returns the size of an object; `None` if it does not exist.
    fn size(&self, files: &ObjectFiles, object: &Path) -> Result<Option<Size>> {
        let Some(reader) = files.open(object, 0..0)? else { return Ok(None) };
        let size = reader.version()?.size;
        match self {
            #[cfg(feature = "parquet")]
            Format::Parquet(..) => {
                Ok(files.open(object, 0..size)?.map(crate::parquet::rows_of).transpose()?.map(Size::Rows))
            }
            _ => Ok(Some(Size::Bytes(size))),
        }
    }
}

/// The size of an object, by which two attempts to write it can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Size {
    Bytes(u64),
    /// Another version of the library may need other bytes for the same rows.
    #[cfg(feature = "parquet")]
    Rows(u64),
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Size::Bytes(bytes) => write!(f, "{bytes} bytes"),
            #[cfg(feature = "parquet")]
            Size::Rows(rows) => write!(f, "{rows} rows"),
        }
    }
}
