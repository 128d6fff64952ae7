//! Writes rows as a table, CSV, JSON or Parquet.

use std::collections::HashSet;
use std::io::Write;
use std::str::FromStr;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::json;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::arrow::util::pretty::pretty_format_batches;
use datafusion::parquet::arrow::ArrowWriter;
use datafusion::parquet::basic::Compression;
use datafusion::parquet::file::properties::WriterProperties;
use millpond::extend::export_csv_row;
use millpond::{Error, ErrorKind, Result};

use super::Rows;
use crate::engine::failed;

/// Maximum number of rows in a table, which is laid out in memory.
const TABLE_ROWS: usize = 1000;
/// Maximum number of characters in a cell. Every row is as wide as the widest.
const CELL_CHARACTERS: usize = 2000;
/// How a table shows a missing value.
const NULL: &str = "NULL";
/// Size at which the Parquet writer ends a row group.
const ROW_GROUP_BYTES: usize = 32 << 20;

/// How [`Rows::write`] writes. Parses from its name in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Aligned columns for people: the first 1,000 rows, and 2,000 characters of each value.
    Table,
    /// CSV with a header line. Nested values are JSON, and a text that looks like a formula gets an apostrophe.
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
    let rows = rows.long_decimals_as_text();
    let (schema, is_exact) = (with_unique_names(&rows.schema()), rows.is_exact);
    match format {
        Format::Table => out.write_all(table(rows)?.as_bytes()).map_err(unwritten)?,
        Format::Parquet => parquet(rows, schema, out)?,
        Format::Csv => {
            let (names, mut header) = (schema.fields().iter().map(|field| Some(field.name().clone())), Vec::new());
            export_csv_row(&Vec::from_iter(names), is_exact, &mut header);
            out.write_all(&header).map_err(unwritten)?;
            for chunk in rows {
                out.write_all(&csv_lines(&chunk?, is_exact).map_err(failed)?).map_err(unwritten)?;
            }
        }
        Format::Json => {
            for chunk in rows {
                out.write_all(&json_lines(&renamed(chunk?, &schema)?).map_err(failed)?).map_err(unwritten)?;
            }
        }
    }
    out.flush().map_err(unwritten)
}

/// Numbers the names that a join repeats, because readers find columns by name.
fn with_unique_names(schema: &Schema) -> SchemaRef {
    let mut taken = HashSet::new();
    let fields = schema.fields().iter().map(|field| {
        let numbered = (2_u64..).map(|number| format!("{}_{number}", field.name()));
        let mut names =
            std::iter::once(field.name().clone()).chain(numbered.filter(|name| schema.index_of(name).is_err()));
        Field::clone(field).with_name(names.find(|name| taken.insert(name.clone())).unwrap_or_default())
    });
    Arc::new(Schema::new(Vec::from_iter(fields)))
}

fn renamed(chunk: RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    RecordBatch::try_new(schema.clone(), chunk.columns().to_vec()).map_err(failed)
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
        let cells = |column: &ArrayRef| {
            Ok(Arc::new(StringArray::from_iter_values(as_text(column)?.into_iter().map(cell))) as _)
        };
        chunks.push(map_columns(&shown, cells).map_err(failed)?);
        count += chunk.num_rows();
    }
    let mut cells =
        chunks[1..].iter().flat_map(RecordBatch::columns).flat_map(|column| column.as_string::<i32>()).flatten();
    if rows.is_exact && (count > TABLE_ROWS || cells.any(|cell| cell.chars().count() > CELL_CHARACTERS)) {
        return Err(Error::configuration(format!(
            "a table holds only {TABLE_ROWS} rows, and {CELL_CHARACTERS} characters of each value. Choose csv, json or parquet"
        )));
    }
    let mut table = format!("{}\n", pretty_format_batches(&chunks).map_err(failed)?);
    if count > TABLE_ROWS {
        table += &format!("These are the first {TABLE_ROWS} rows. The other formats have all.\n");
    }
    Ok(table)
}

/// State comes from the input, and must not control the terminal.
fn cell(text: Option<String>) -> String {
    let text = text.as_deref().unwrap_or(NULL);
    let mut characters =
        text.chars().map(|c| if c.is_control() && c != '\n' { char::REPLACEMENT_CHARACTER } else { c });
    let shown: String = characters.by_ref().take(CELL_CHARACTERS).collect();
    if characters.next().is_some() { shown + " ..." } else { shown }
}

fn csv_lines(chunk: &RecordBatch, is_exact: bool) -> Result<Vec<u8>, ArrowError> {
    let cells = |column: &ArrayRef| if column.data_type().is_nested() { as_json(column) } else { as_text(column) };
    let (mut columns, mut lines) = (chunk.columns().iter().map(cells).collect::<Result<Vec<_>, _>>()?, Vec::new());
    for row in 0..chunk.num_rows() {
        export_csv_row(&Vec::from_iter(columns.iter_mut().map(|cells| cells[row].take())), is_exact, &mut lines);
    }
    Ok(lines)
}

fn json_lines(chunk: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let chunk = map_columns(chunk, |column| cast(column, &with_text_keys(column.data_type())))?;
    let builder = json::WriterBuilder::new().with_explicit_nulls(true);
    let mut writer = builder.build::<_, json::writer::LineDelimited>(Vec::new());
    writer.write(&chunk)?;
    Ok(writer.into_inner())
}

fn parquet(rows: Rows, schema: SchemaRef, out: &mut (dyn Write + Send)) -> Result<()> {
    let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
    let mut writer = ArrowWriter::try_new(out, schema.clone(), Some(properties)).map_err(failed)?;
    for chunk in rows {
        writer.write(&renamed(chunk?, &schema)?).map_err(failed)?;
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

fn as_text(column: &ArrayRef) -> Result<Vec<Option<String>>, ArrowError> {
    let (options, nulls) = (FormatOptions::default().with_null(NULL), column.logical_nulls());
    let formatter = ArrayFormatter::try_new(column, &options)?;
    let is_valid = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
    (0..column.len()).map(|row| is_valid(row).then(|| formatter.value(row).try_to_string()).transpose()).collect()
}

fn as_json(column: &ArrayRef) -> Result<Vec<Option<String>>, ArrowError> {
    let lines = json_lines(&RecordBatch::try_from_iter([("", column.clone())])?)?;
    let value = |line: &str| Some(line.strip_prefix(r#"{"":"#)?.strip_suffix('}')?.to_owned());
    Ok(String::from_utf8_lossy(&lines).lines().map(|line| value(line).filter(|json| json != "null")).collect())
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
