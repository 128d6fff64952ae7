//! Reads Parquet files, which any program may have written.
//!
//! The file source takes such a file like a compressed one, whose text has a line for each row. So rows get their errors and their
//! positions as lines do.

mod lines;

use std::io::{self, Read, Seek};
use std::marker::PhantomData;
use std::path::Path;
use std::sync::Arc;

use arrow_schema::{DataType, FieldRef, Schema, TimeUnit};
use millpond_columns::cells::{self, Value};
use millpond_connector::BoxError;
use millpond_connector::source::{Decode, RecordRef};
use millpond_files::FileSource;
use millpond_files::extend::FileSourceUnpacked;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::file::reader::ChunkReader;
use serde::de::DeserializeOwned;

pub use self::lines::parquet_row;

/// Lets a [`FileSource`] read Parquet. Part of the prelude.
pub trait ParquetFiles {
    /// Reads each file as Parquet, and each of its rows as a `T`.
    ///
    /// Columns fill the fields of their names, and so do folders such as `day=2026-05-06`. A file is copied to the temporary directory
    /// while it is read. The folder of a table, such as one of Delta, is refused, because it keeps files that no longer count.
    ///
    /// ```
    /// use millpond::prelude::*;
    ///
    /// #[derive(serde::Deserialize)]
    /// struct Order {
    ///     id: u64,
    ///     cents: i64,
    /// }
    ///
    /// let local = FileSource::directory("orders").parquet::<Order>();
    /// let in_the_lake = FileSource::store(ObjectFiles::at("s3://shop/orders")).parquet::<Order>();
    /// ```
    fn parquet<T: DeserializeOwned + Send + 'static>(self) -> FileSource<T>;
}

impl ParquetFiles for FileSource<String> {
    fn parquet<T: DeserializeOwned + Send + 'static>(self) -> FileSource<T> {
        self.unpacked(unpack_parquet).with_decoder(Rows(PhantomData))
    }
}

struct Rows<T>(PhantomData<fn() -> T>);

impl<T: DeserializeOwned + Send + 'static> Decode for Rows<T> {
    type Item = T;

    fn decode(&self, record: &RecordRef<'_>) -> Result<T, BoxError> {
        let row = parquet_row(record.value().unwrap_or_default())?;
        let Value::List(parts) = cells::datum::value(&mut row.reader(), 0)? else { return Err("it is no row".into()) };
        let Ok([Value::Map(mut columns), Value::Map(folders)]) = <[_; 2]>::try_from(parts) else {
            return Err("it is no row".into());
        };
        // Digits fit both a number and a text.
        columns.extend(folders.into_iter().map(|(name, value)| match value {
            Value::Text(digits) if digits.parse::<i64>().is_ok() => (name, Value::Decimal(digits.into())),
            other => (name, other),
        }));
        Ok(T::deserialize(&Value::Map(columns))?)
    }

    fn readable(&self, record: &RecordRef<'_>) -> Option<Vec<u8>> {
        serde_json::to_vec(&parquet_row(record.value()?).ok()?.as_pair()?.0).ok()
    }
}

/// Returns the text of a Parquet file.
pub fn unpack_parquet(path: &Path, stored: Box<dyn Read + Send>) -> Box<dyn Read + Send> {
    Box::new(Lines::new(path, stored))
}

/// Opens a file with the types that tables have. Spark stores an instant as INT96, which would be read as nanoseconds without a zone.
pub(crate) fn open<R: ChunkReader + 'static>(file: R) -> parquet::errors::Result<ParquetRecordBatchReaderBuilder<R>> {
    // Otherwise the types depend on the program that has written it.
    let mut metadata = ArrowReaderMetadata::load(&file, ArrowReaderOptions::new().with_skip_arrow_metadata(true))?;
    let leaves = metadata.parquet_schema().columns().iter();
    let are_int96 = Vec::from_iter(leaves.map(|leaf| leaf.physical_type() == parquet::basic::Type::INT96));
    if are_int96.contains(&true) {
        let mut are_int96 = are_int96.into_iter();
        let fields =
            Vec::from_iter(metadata.schema().fields().iter().map(|field| with_instants(field, &mut are_int96)));
        let options = ArrowReaderOptions::new().with_schema(Arc::new(Schema::new(fields)));
        metadata = ArrowReaderMetadata::try_new(metadata.metadata().clone(), options)?;
    }
    Ok(ParquetRecordBatchReaderBuilder::new_with_metadata(file, metadata))
}

fn with_instants(field: &FieldRef, are_int96: &mut dyn Iterator<Item = bool>) -> FieldRef {
    let data = match field.data_type() {
        DataType::List(element) => DataType::List(with_instants(element, are_int96)),
        DataType::Map(entries, is_sorted) => DataType::Map(with_instants(entries, are_int96), *is_sorted),
        DataType::Struct(parts) => DataType::Struct(parts.iter().map(|part| with_instants(part, are_int96)).collect()),
        _ if are_int96.next() == Some(true) => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        other => other.clone(),
    };
    Arc::new(field.as_ref().clone().with_data_type(data))
}

/// The text of one file.
struct Lines {
    /// Until the first read.
    stored: Option<Box<dyn Read + Send>>,
    rows: Option<ParquetRecordBatchReader>,
    /// The names and texts of the folders above it.
    partition: Vec<(String, Option<String>)>,
    text: io::Cursor<String>,
}

impl Lines {
    fn new(path: &Path, stored: Box<dyn Read + Send>) -> Self {
        let decoded = |text: &str| percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned();
        let folders =
            path.parent().into_iter().flat_map(Path::iter).filter_map(|folder| folder.to_str()?.split_once('='));
        let partition =
            folders.map(|(name, text)| (decoded(name), (text != "__HIVE_DEFAULT_PARTITION__").then(|| decoded(text))));
        Lines { stored: Some(stored), rows: None, partition: partition.collect(), text: io::Cursor::default() }
    }
}

fn damaged(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

impl Read for Lines {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(mut stored) = self.stored.take() {
            // A reader begins at the end of the file.
            let mut copy = tempfile::tempfile()?;
            io::copy(&mut stored, &mut copy)?;
            copy.rewind()?;
            let file = open(copy).map_err(damaged)?;
            self.partition.retain(|(name, _)| file.schema().index_of(name).is_err());
            self.rows = Some(file.build().map_err(damaged)?);
        }
        while self.text.position() == self.text.get_ref().len() as u64 {
            let Some(rows) = self.rows.as_mut().and_then(Iterator::next) else { return Ok(0) };
            self.text = io::Cursor::new(lines::of(&rows.map_err(damaged)?, &self.partition)?);
        }
        self.text.read(buffer)
    }
}
