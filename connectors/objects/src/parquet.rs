//! [`Parquet`] files. On the local disk, records are encoded one by one, after a description of their columns.

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use arrow_schema::Schema;
use bytes::Bytes;
use millpond_columns::{Columns, Declared, Encoder, check_fields};
use millpond_connector::files::{FileReader, FileWriter};
use millpond_connector::remedy::Term;
use millpond_connector::sink::{Encode, Records, ValueOnly};
use millpond_connector::{Error, ErrorKind, Result, codec};
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, LogicalType};
use parquet::file::metadata::ParquetMetaDataReader;
use parquet::file::properties::WriterProperties;
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::shape::{self, Choices, Chosen, ColumnTypes, Shape, uuid_mark};

/// Records become columns when they have about this size.
pub(crate) const COLUMNS_BYTES: usize = 2 << 20;
/// A buffer of this size rarely has to grow while a record is encoded.
const USUAL_RECORD_BYTES: usize = 512;

/// Encodes records for [`ObjectSink::parquet`](crate::ObjectSink::parquet), and for tables.
pub struct Parquet<T> {
    encoder: OnceLock<Encoder<T>>,
    /// Replaces the fields of `T`.
    pub(crate) declared: Option<Declared>,
    pub(crate) names: Vec<String>,
    pub(crate) types: ColumnTypes,
    /// The enums of Python, which the fields do not show.
    pub(crate) members: Choices,
    /// See [`Shape::key`].
    pub(crate) key: Vec<String>,
}

impl<T> Parquet<T> {
    pub(crate) fn new() -> Self {
        Parquet {
            encoder: OnceLock::new(),
            declared: None,
            names: Vec::new(),
            types: ColumnTypes::new(),
            members: Choices::new(),
            key: Vec::new(),
        }
    }
}

impl<T: DeserializeOwned> Parquet<T> {
    fn columns(&self) -> Result<Columns> {
        if let Some(declared) = &self.declared {
            return declared.columns();
        }
        if codec::Shape::of::<T>().has_address {
            return Err(Error::configuration(format!(
                "{} has a network address, whose column would get its bytes instead of its text. Make the field a String, or \
                 declare it as {} in `schema`",
                std::any::type_name::<T>(),
                Term("FieldType::Text", "str")
            )));
        }
        Columns::of::<T>(&self.names)
    }

    fn choices(&self) -> Result<Choices> {
        let meanings = if self.declared.is_some() { Vec::new() } else { Columns::meanings::<T>(&self.names)? };
        let open = meanings.into_iter().filter(|(path, _)| !self.types.contains_key(path));
        Ok(open
            .filter_map(|(path, meaning)| Some((path, Chosen::for_meaning(meaning)?)))
            .chain(self.members.clone())
            .collect())
    }

    pub(crate) fn shape(&self) -> Result<Shape> {
        Shape::new(self.columns()?, &self.types, &self.key, &self.choices()?)
    }

    /// Returns the description of the columns. Fails if a Parquet file cannot have them.
    pub(crate) fn describe(&self) -> Result<Arc<[u8]>> {
        let columns = self.columns()?;
        let empty = columns.builder()?.finish()?;
        ArrowWriter::try_new(io::sink(), empty.schema(), None).map_err(failed)?;
        Ok(match self.choices()? {
            _ if !self.types.is_empty() => self.shape()?.description(),
            choices if choices.is_empty() => columns.description().into(),
            choices => shape::describe(&columns, &self.types, &[], &choices),
        })
    }
}

impl<T> Clone for Parquet<T> {
    fn clone(&self) -> Self {
        Parquet {
            declared: self.declared.clone(),
            names: self.names.clone(),
            types: self.types.clone(),
            members: self.members.clone(),
            key: self.key.clone(),
            ..Parquet::new()
        }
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
        match &self.declared {
            Some(declared) => declared.encode_whole(record, &mut encoded)?,
            None => {
                // All records of a type have the same fields, so the first one shows a fault.
                if self.encoder.get().is_none() {
                    check_fields(record)?;
                }
                self.encoder.get_or_init(Encoder::default).encode(record, &mut encoded)?;
            }
        }
        if !self.key.is_empty() {
            encoded.insert(0, out.is_removal.into());
        }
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

/// Refuses a record that does not fit its columns. It becomes columns after its batch is committed, when it is too late for that.
pub(crate) fn check(description: &[u8], keeps_text: bool, records: &Records) -> Result<()> {
    if !description.starts_with(b"[") && named(records).next().is_none() {
        return Ok(());
    }
    let (shape, fields) = Shape::of_file(description, keeps_text, &|_| true)?;
    shape.check(records, &fields, &[], false)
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
pub(crate) fn write(
    files: &mut dyn Iterator<Item = Result<Vec<u8>>>,
    keeps_text: bool,
    object: &mut dyn FileWriter,
) -> Result<u64> {
    let files = files.collect::<Result<Vec<_>>>()?;
    let Some(first) = files.first() else { return Ok(0) };
    let description = frames(first).next().unwrap_or_default();
    let has_gaps =
        |columns: &Columns| files.iter().flat_map(|file| frames(file).skip(1)).any(|value| columns.lacks_fields(value));
    let (shape, fields) = Shape::of_file(description, keeps_text, &has_gaps)?;
    let mut columns = shape.rows(&fields)?;
    let (schema, mut total) = (columns.finish()?.schema(), 0);
    let mut writer =
        ArrowWriter::try_new_with_options(Output(object), schema.clone(), options(&schema)?).map_err(failed)?;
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

pub(crate) fn options(schema: &Schema) -> Result<ArrowWriterOptions> {
    // Lists and maps get the names that other programs expect.
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).set_coerce_types(true).build();
    let (options, mut are_uuids) = (ArrowWriterOptions::new().with_properties(properties), Vec::new());
    schema.fields().filter_leaves(|_, leaf| {
        are_uuids.push(leaf.metadata().contains_key(&uuid_mark().0));
        true
    });
    if !are_uuids.contains(&true) {
        return Ok(options);
    }
    let plain = ArrowSchemaConverter::new().with_coerce_types(true).convert(schema).map_err(failed)?;
    let root = with_uuids(&plain.root_schema_ptr(), &mut are_uuids.into_iter())?;
    Ok(options.with_parquet_schema(SchemaDescriptor::new(root)))
}

/// Gives leaves the logical type UUID, which Iceberg requires.
fn with_uuids(of: &TypePtr, are_uuids: &mut dyn Iterator<Item = bool>) -> Result<TypePtr> {
    let info = of.get_basic_info();
    if of.is_group() {
        let fields = of.get_fields().iter().map(|field| with_uuids(field, are_uuids)).collect::<Result<_>>()?;
        return Ok(Arc::new(Type::GroupType { basic_info: info.clone(), fields }));
    }
    if are_uuids.next() != Some(true) {
        return Ok(of.clone());
    }
    let leaf = Type::primitive_type_builder(info.name(), of.get_physical_type())
        .with_length(16)
        .with_repetition(info.repetition())
        .with_id(info.has_id().then(|| info.id()));
    leaf.with_logical_type(Some(LogicalType::Uuid)).build().map(Arc::new).map_err(failed)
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
