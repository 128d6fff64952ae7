//! The Parquet files of a table.

use std::collections::BTreeMap;
use std::path::Path;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use bytes::Bytes;
use millpond_columns::vectors::{self, Deleted};
use millpond_connector::files::FileStore;
use millpond_connector::{BoxError, Error, ErrorKind, Result};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::Value;

use super::keys::Keys;
use super::scalar::{Partition, Statistics, split};
use super::{DataFile, Layout, Log, failed};
use crate::files::ObjectFiles;
use crate::parquet::{COLUMNS_BYTES, frames, options};
use crate::shape::Shape;

/// Largest size of the columns in memory at which they become files, although their commit has more rows.
const BUFFER_LIMIT_BYTES: u64 = 256 << 20;
/// Number of leading columns with statistics, as in Delta.
const STATISTICS_LIMIT: usize = 32;

/// A Parquet file that is built in memory.
pub(crate) struct NewFile {
    writer: ArrowWriter<Vec<u8>>,
    rows: i64,
    statistics: Vec<Statistics>,
}

impl NewFile {
    pub(crate) fn new(schema: SchemaRef) -> Result<Self> {
        let statistics = schema.fields().iter().take(STATISTICS_LIMIT).map(Statistics::new).collect();
        // Readers take the types from the table.
        let options = options(&schema)?.with_skip_arrow_metadata(true);
        let writer = ArrowWriter::try_new_with_options(Vec::new(), schema, options).map_err(failed)?;
        Ok(NewFile { writer, rows: 0, statistics })
    }

    pub(crate) fn write(&mut self, rows: &RecordBatch) -> Result<()> {
        self.rows += rows.num_rows() as i64;
        self.statistics.iter_mut().zip(rows.columns()).for_each(|(statistics, column)| statistics.add(column));
        self.writer.write(rows).map_err(failed)
    }

    /// Stores the file, unless it exists: the client repeats a request whose answer is lost.
    pub(crate) fn finish(self, files: &ObjectFiles, path: String, partition: Partition) -> Result<DataFile> {
        let NewFile { writer, rows, mut statistics } = self;
        let content = writer.into_inner().map_err(failed)?;
        files.check_cancelled()?;
        let _ = files.write_once(Path::new(&path), &content)?;
        statistics.retain(|statistics| !statistics.field.data_type().is_nested());
        Ok(DataFile { path, partition, bytes: content.len() as i64, rows, statistics })
    }
}

/// Rows by partition. Files are written one after the other, so that many partitions do not need many Parquet writers.
struct Buffer<'a> {
    log: &'a dyn Log,
    layout: &'a Layout,
    partitions: BTreeMap<Partition, Vec<RecordBatch>>,
    bytes: usize,
    room_bytes: u64,
    written: Vec<DataFile>,
}

impl Buffer<'_> {
    fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        self.log.files().check_cancelled()?;
        for (partition, rows) in split(rows, self.layout)? {
            self.bytes += rows.get_array_memory_size();
            self.partitions.entry(partition).or_default().push(rows);
        }
        if self.bytes as u64 >= self.room_bytes.min(BUFFER_LIMIT_BYTES) { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        self.bytes = 0;
        for (partition, batches) in std::mem::take(&mut self.partitions) {
            let mut file = NewFile::new(batches[0].schema())?;
            batches.into_iter().try_for_each(|rows| file.write(&rows))?;
            let path = self.log.new_path(self.layout, &partition)?;
            self.written.push(file.finish(self.log.files(), path, partition)?);
        }
        Ok(())
    }
}

/// Writes the records of staged files that have the same shape. Also returns the keys whose rows they replace.
pub(super) fn write(
    log: &dyn Log,
    shape: &Shape,
    layout: &Layout,
    mut staged: impl DoubleEndedIterator<Item = Result<Vec<u8>>>,
    room_bytes: u64,
) -> Result<(Vec<DataFile>, Keys)> {
    let mut buffer = Buffer { log, layout, partitions: BTreeMap::new(), bytes: 0, room_bytes, written: Vec::new() };
    let mut keys = Keys::new(shape, layout);
    if shape.key.is_empty() {
        read(shape, layout, &mut staged, |rows, _| buffer.add(&rows))?;
    }
    // The last record of a key counts, so an upsert goes from the end to the beginning.
    while let Some(files) = last_files(&mut staged)? {
        let mut parts = Vec::new();
        read(shape, layout, files.into_iter().map(Ok), |rows, removals| {
            parts.push((rows, removals));
            Ok(())
        })?;
        for (rows, removals) in parts.into_iter().rev() {
            buffer.add(&keys.add_earlier(&rows, &removals)?)?;
        }
    }
    buffer.flush()?;
    Ok((buffer.written, keys))
}

/// Takes as many files from the end as are worth turning into columns. They keep their order.
fn last_files(staged: &mut impl DoubleEndedIterator<Item = Result<Vec<u8>>>) -> Result<Option<Vec<Vec<u8>>>> {
    let (mut files, mut bytes) = (Vec::new(), 0);
    while bytes < COLUMNS_BYTES
        && let Some(file) = staged.next_back().transpose()?
    {
        bytes += file.len();
        files.push(file);
    }
    files.reverse();
    Ok(Some(files).filter(|files| !files.is_empty()))
}

/// Passes the records on as columns, with a flag for each that is set for a removal.
fn read(
    shape: &Shape,
    layout: &Layout,
    staged: impl Iterator<Item = Result<Vec<u8>>>,
    mut each: impl FnMut(RecordBatch, Vec<bool>) -> Result<()>,
) -> Result<()> {
    let (mut rows, mut removals, mut bytes) = (shape.rows(&layout.fields)?, Vec::new(), 0);
    for file in staged {
        for (is_removal, record) in frames(&file?).skip(1).map(|record| shape.split(record)) {
            rows.push(record)?;
            removals.push(is_removal);
            // A small number takes one byte in a record, and eight in a column.
            bytes += record.len() + 8 * layout.fields.len();
            if bytes >= COLUMNS_BYTES {
                each(rows.finish()?, std::mem::take(&mut removals))?;
                bytes = 0;
            }
        }
    }
    each(rows.finish()?, removals)
}

/// Fails if a cleanup with a short retention has deleted a file that is about to be committed.
pub(crate) fn check_exists(files: &ObjectFiles, path: &str) -> Result<()> {
    let gone = || Error::new(ErrorKind::Retry, format!("another program has deleted {path} before its commit"));
    files.open(Path::new(path), 0..0)?.map(drop).ok_or_else(gone)
}

/// Fetches a Parquet file of the table.
pub(crate) fn open(files: &ObjectFiles, path: &str) -> Result<ParquetRecordBatchReaderBuilder<Bytes>> {
    files.check_cancelled()?;
    crate::source::open(Bytes::from(fetch(files, path)?)).map_err(|error| unreadable(path, error))
}

fn fetch(files: &ObjectFiles, path: &str) -> Result<Vec<u8>> {
    files.read(path)?.ok_or_else(|| Error::new(ErrorKind::Retry, format!("another program has deleted {path}")))
}

/// Returns the rows of a file that are not deleted.
pub(crate) fn live_rows<'a>(
    file: ParquetRecordBatchReaderBuilder<Bytes>,
    path: &'a str,
    deleted: &'a Deleted,
) -> Result<impl Iterator<Item = Result<RecordBatch>> + 'a> {
    let mut first = 0;
    let batches = file.build().map_err(|error| unreadable(path, error))?;
    Ok(batches.map(move |rows| vectors::without(deleted, &mut first, rows.map_err(|error| unreadable(path, error))?)))
}

pub(crate) fn read_vector(files: &ObjectFiles, descriptor: &Value) -> Result<Deleted> {
    vectors::read(descriptor, |path| fetch(files, path))
}

/// Stores vectors in one new file, and returns their descriptors.
pub(super) fn write_vectors<'v>(
    files: &ObjectFiles,
    folder: &str,
    all: impl Iterator<Item = &'v Deleted>,
) -> Result<Vec<Value>> {
    let (path, content, descriptors) = vectors::write(folder, super::random()?, all);
    files.write_once(Path::new(&path), &content).map(|_| descriptors)
}

pub(crate) fn unreadable(path: &str, error: impl Into<BoxError>) -> Error {
    Error::new(
        ErrorKind::Restore,
        format!("{path} is damaged, or compressed otherwise than with Snappy, Zstandard or gzip"),
    )
    .with_source(error)
}
