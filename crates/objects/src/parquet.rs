//! [`Parquet`] files. On the local disk, records are encoded one by one, after a description of their columns.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use millpond_columns::{Columns, Encoder};
use millpond_connector::files::{FileReader, FileWriter};
use millpond_connector::sink::{Encode, Records, ValueOnly};
use millpond_connector::{Error, ErrorKind, Result, codec};
use parquet::arrow::ArrowWriter;
use parquet::basic::Compression;
use parquet::file::metadata::ParquetMetaDataReader;
use parquet::file::properties::WriterProperties;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Records become columns when they have about this size.
pub(crate) const COLUMNS_BYTES: usize = 8 << 20;
/// A buffer of this size rarely has to grow while a record is encoded.
const USUAL_RECORD_BYTES: usize = 512;

/// Encodes records for [`ObjectSink::parquet`](crate::ObjectSink::parquet), and for tables.
pub struct Parquet<T>(OnceLock<Encoder<T>>);

impl<T> Parquet<T> {
    pub(crate) fn new() -> Self {
        Parquet(OnceLock::new())
    }
}

impl<T> Clone for Parquet<T> {
    fn clone(&self) -> Self {
        Parquet::new()
    }
}

impl<T> fmt::Debug for Parquet<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Parquet")
    }
}

impl<T: Serialize + DeserializeOwned + 'static> Encode<T, ValueOnly> for Parquet<T> {
    fn encode(&self, record: &T, out: &mut Records) -> Result<()> {
        let mut encoded = Vec::with_capacity(USUAL_RECORD_BYTES);
        self.0.get_or_init(Encoder::default).encode(record, &mut encoded)?;
        out.push(None, Some(&encoded));
        Ok(())
    }
}

/// Returns the values in a file that was written as `FileFormat::Framed`. Ends at a value that is cut off.
pub(crate) fn frames(mut file: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = file.split_first_chunk()?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        file = rest;
        Some(value)
    })
}

/// Returns the description of the columns of `T`.
///
/// # Errors
/// If a Parquet file cannot have them.
pub(crate) fn describe<T: DeserializeOwned>(names: &[String]) -> Result<Arc<[u8]>> {
    let columns = Columns::of::<T>(names)?;
    let empty = columns.builder()?.finish()?;
    ArrowWriter::try_new(io::sink(), empty.schema(), None).map_err(failed)?;
    Ok(columns.description().into())
}

/// Refuses a record in the second codec that does not have the structure of its type. It becomes columns after its batch is
/// committed, when it is too late for that.
pub(crate) fn check(description: &[u8], records: &Records) -> Result<()> {
    if named(records).next().is_none() {
        return Ok(());
    }
    let mut builder = Columns::from_description(description)?.nullable().builder()?;
    named(records).try_for_each(|record| builder.push(record))
}

/// Returns the records in the second codec.
pub(crate) fn named(records: &Records) -> impl Iterator<Item = &[u8]> {
    records.iter().filter_map(|record| record.value()).filter(|value| codec::is_named(value))
}

/// Returns the description of the columns at the beginning of a file.
pub(crate) fn columns_of(path: &Path) -> Result<Vec<u8>> {
    let read = || {
        let (mut file, mut length) = (File::open(path)?, [0; 4]);
        file.read_exact(&mut length)?;
        let mut description = Vec::new();
        file.take(u32::from_le_bytes(length).into()).read_to_end(&mut description)?;
        Ok(description)
    };
    read().map_err(|error| millpond_wal::durable::failed("read", path, error))
}

/// Returns the number of rows in a Parquet file.
pub(crate) fn rows_of(mut object: Box<dyn FileReader>) -> Result<u64> {
    let mut content = Vec::new();
    let cannot = |error| Error::new(ErrorKind::Retry, "cannot read a Parquet file").with_source(error);
    object.read_to_end(&mut content).map_err(cannot)?;
    let metadata = ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(content));
    // Another program has written something else.
    Ok(metadata.map_or(0, |metadata| metadata.file_metadata().num_rows() as u64))
}

/// Writes the records of files that begin with the same columns. Returns their number.
pub(crate) fn write(files: &mut dyn Iterator<Item = Result<Vec<u8>>>, object: &mut dyn FileWriter) -> Result<u64> {
    let files = files.collect::<Result<Vec<_>>>()?;
    let Some(first) = files.first() else { return Ok(0) };
    let mut columns = Columns::from_description(frames(first).next().unwrap_or_default())?;
    if files.iter().flat_map(|file| frames(file).skip(1)).any(|value| columns.lacks_fields(value)) {
        columns = columns.nullable();
    }
    let mut writer = ArrowWriter::try_new(Output(object), columns.schema(), Some(properties())).map_err(failed)?;
    let (mut columns, mut total) = (columns.builder()?, 0);
    for file in files {
        let mut bytes = 0;
        for value in frames(&file).skip(1) {
            columns.push(value)?;
            total += 1;
            bytes += value.len();
            if bytes >= COLUMNS_BYTES {
                writer.write(&columns.finish()?).map_err(failed)?;
                bytes = 0;
            }
        }
        writer.write(&columns.finish()?).map_err(failed)?;
    }
    writer.close().map_err(failed)?;
    Ok(total)
}

pub(crate) fn properties() -> WriterProperties {
    // Lists and maps get the names that other programs expect.
    WriterProperties::builder().set_compression(Compression::SNAPPY).set_coerce_types(true).build()
}

fn failed(error: parquet::errors::ParquetError) -> Error {
    Error::new(ErrorKind::Program, "cannot write a Parquet file").with_source(error)
}

struct Output<'w>(&'w mut dyn FileWriter);

impl Write for Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
