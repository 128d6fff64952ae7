//! Writes rows as a table, CSV, JSON or Parquet.

use std::io::Write;
use std::str::FromStr;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::arrow::util::pretty::pretty_format_batches;
use datafusion::arrow::{csv, json};
use datafusion::parquet::arrow::ArrowWriter;
use datafusion::parquet::basic::Compression;
use datafusion::parquet::file::properties::WriterProperties;
use millpond::{Error, ErrorKind, Result};

use super::Rows;
use crate::engine::failed;

/// Maximum number of rows in a table, which is laid out in memory.
const TABLE_ROWS: usize = 1000;
/// Maximum number of characters in a cell. Every row is as wide as the widest.
const CELL_CHARACTERS: usize = 2000;
/// Size at which the Parquet writer ends a row group.
const ROW_GROUP_BYTES: usize = 32 << 20;

/// How [`Rows::write`] writes. Parses from its name in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Aligned columns for people: the first 1,000 rows, and 2,000 characters of each value.
    Table,
    /// CSV with a header line.
    Csv,
    /// A JSON object per line.
    Json,
    /// A Parquet file, compressed with Snappy.
    Parquet,
}

impl FromStr for Format {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "table" => Ok(Format::Table),
            "csv" => Ok(Format::Csv),
            "json" => Ok(Format::Json),
            "parquet" => Ok(Format::Parquet),
            _ => Err(Error::configuration(format!("there is no format `{name}`. Use table, csv, json or parquet"))),
        }
    }
}

pub(super) fn write(rows: Rows, format: Format, out: &mut (dyn Write + Send)) -> Result<()> {
    match format {
        Format::Table => out.write_all(table(rows)?.as_bytes()).map_err(unwritten)?,
        Format::Parquet => parquet(rows, out)?,
        Format::Csv | Format::Json => {
            let header = Ok(RecordBatch::new_empty(rows.schema()));
            for (number, chunk) in std::iter::once(header).chain(rows).enumerate() {
                out.write_all(&lines(&chunk?, format, number == 0).map_err(failed)?).map_err(unwritten)?;
            }
        }
    }
    out.flush().map_err(unwritten)
}

fn unwritten(error: std::io::Error) -> Error {
    Error::new(ErrorKind::Program, "cannot write the result").with_source(error)
}

fn table(mut rows: Rows) -> Result<String> {
    let (mut chunks, mut count) = (vec![RecordBatch::new_empty(rows.schema())], 0);
    while count <= TABLE_ROWS
        && let Some(chunk) = rows.next().transpose()?
    {
        let shown = chunk.slice(0, chunk.num_rows().min(TABLE_ROWS - count));
        chunks.push(map_columns(&shown, |column| as_text(column, cell)).map_err(failed)?);
        count += chunk.num_rows();
    }
    let mut table = format!("{}\n", pretty_format_batches(&chunks).map_err(failed)?);
    if count > TABLE_ROWS {
        table += &format!("These are the first {TABLE_ROWS} rows. The other formats have all.\n");
    }
    Ok(table)
}

/// State comes from the input, and must not control the terminal.
fn cell(text: String) -> String {
    let mut characters =
        text.chars().map(|c| if c.is_control() && c != '\n' { char::REPLACEMENT_CHARACTER } else { c });
    let shown: String = characters.by_ref().take(CELL_CHARACTERS).collect();
    if characters.next().is_some() { shown + " ..." } else { shown }
}

fn lines(chunk: &RecordBatch, format: Format, has_header: bool) -> Result<Vec<u8>, ArrowError> {
    let mut lines = Vec::new();
    if format == Format::Csv {
        // The writer refuses lists, structs and maps.
        let flat = map_columns(chunk, |column| match column.data_type().is_nested() {
            true => as_text(column, |text| text),
            false => Ok(column.clone()),
        })?;
        csv::WriterBuilder::new().with_header(has_header).build(&mut lines).write(&flat)?;
    } else {
        let chunk = map_columns(chunk, |column| cast(column, &with_text_keys(column.data_type())))?;
        let builder = json::WriterBuilder::new().with_explicit_nulls(true);
        builder.build::<_, json::writer::LineDelimited>(&mut lines).write(&chunk)?;
    }
    Ok(lines)
}

fn parquet(rows: Rows, out: &mut (dyn Write + Send)) -> Result<()> {
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(out, rows.schema(), Some(properties)).map_err(failed)?;
    for chunk in rows {
        writer.write(&chunk?).map_err(failed)?;
        if writer.memory_size() > ROW_GROUP_BYTES {
            writer.flush().map_err(failed)?;
        }
    }
    writer.close().map(drop).map_err(failed)
}

fn map_columns(
    chunk: &RecordBatch,
    f: fn(&ArrayRef) -> Result<ArrayRef, ArrowError>,
) -> Result<RecordBatch, ArrowError> {
    let columns = chunk.columns().iter().map(f).collect::<Result<Vec<_>, _>>()?;
    let named = chunk.schema_ref().fields().iter().zip(columns).map(|(field, column)| (field.name(), column, true));
    RecordBatch::try_from_iter_with_nullable(named)
}

fn as_text(column: &ArrayRef, finish: fn(String) -> String) -> Result<ArrayRef, ArrowError> {
    let options = FormatOptions::default();
    let formatter = ArrayFormatter::try_new(column, &options)?;
    let texts = (0..column.len()).map(|row| formatter.value(row).try_to_string().map(finish).map(Some));
    Ok(Arc::new(texts.collect::<Result<StringArray, _>>()?))
}

/// Returns a type whose maps have keys that JSON allows.
fn with_text_keys(of: &DataType) -> DataType {
    let with = |field: &FieldRef, of| Arc::new(Field::clone(field).with_data_type(of));
    let inside = |field: &FieldRef| with(field, with_text_keys(field.data_type()));
    match of {
        DataType::List(element) => DataType::List(inside(element)),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(inside).collect()),
        DataType::Map(entries, is_sorted) => {
            let DataType::Struct(pair) = entries.data_type() else { return of.clone() };
            let pair = [with(&pair[0], DataType::Utf8), inside(&pair[1])];
            DataType::Map(with(entries, DataType::Struct(pair.into())), *is_sorted)
        }
        _ => of.clone(),
    }
}
