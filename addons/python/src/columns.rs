//! Records as Arrow columns and back, for vectorised functions. Columns cross to Python as a stream of Arrow IPC.

use std::borrow::Cow;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{
    Array, ArrayRef, BooleanArray, Float64Array, Int64Array, LargeBinaryArray, LargeStringArray, NullArray,
    RecordBatch, TimestampMicrosecondArray,
};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{ArrowError, DataType, TimeUnit};
use chrono::{DateTime, NaiveDateTime};
use millpond::datum::{Reader, Token, Writer};
use millpond::{Datum, Error, ErrorKind, Result};
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;

use crate::arguments::Arguments;
use crate::details;
use crate::function::failed;
use crate::gil::attach;
use crate::graph::Records;
use millpond::extend::GraphPacing;

/// The name under which `millpond._codec` writes a `datetime`, as ISO 8601.
const DATETIME: &str = "datetime";
/// The column of records that have no fields.
const VALUE: &str = "value";

/// Calls a function on the rows of each partition. Where a call ends depends only on the order of the records, so a replay makes the
/// same calls.
pub(crate) fn map_batches<'g>(
    records: Records<'g>,
    node: &Arguments<'_>,
    with_function: impl Fn(&Call<'_>) -> Result<Vec<Datum>> + Send + Sync + 'static,
) -> Result<Records<'g>> {
    let (shape, max_rows) = (node.text("shape")?, node.get("max_rows")?);
    Ok(records.graph().for_records_only(|| {
        records.try_map_partitions(move |records| {
            if records.as_slice().is_empty() {
                return Ok(Vec::new());
            }
            with_function(&|function| {
                let mut results = Vec::new();
                for rows in records.as_slice().chunks(max_rows) {
                    let rows: Vec<_> = rows.iter().map(details::without).collect();
                    let class = match rows[0].reader().token()? {
                        Token::Record(names) => names.split('\0').next(),
                        _ => None,
                    };
                    let input = to_stream(&to_columns(&rows)?).map_err(program)?;
                    let output: PyBackedBytes = attach(|py| {
                        function
                            .bind(py)
                            .call1((input, class))
                            .and_then(|output| Ok(output.extract()?))
                            .map_err(|error| failed(py, error, &[]))
                    })?;
                    Rows::of_stream(&output, &shape)?.iter().for_each(|rows| rows.append_to(&mut results));
                }
                Ok(results)
            })
        })
    }))
}

/// What a partition does with the function of its batch.
pub(crate) type Call<'a> = dyn Fn(&crate::function::Function) -> Result<Vec<Datum>> + 'a;

fn to_stream(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), batch.schema_ref())?;
    writer.write(batch)?;
    writer.into_inner()
}

pub(crate) fn program(message: impl ToString) -> Error {
    Error::new(ErrorKind::Program, message.to_string())
}

/// The value of a field.
#[derive(Clone, Copy)]
enum Cell<'a> {
    Plain(Token<'a>),
    /// Microseconds since 1970, and whether the time has a zone.
    Time(i64, bool),
}

fn cell<'a>(reader: &mut Reader<'a>) -> Result<Cell<'a>> {
    match reader.token()? {
        Token::Record(DATETIME) => {
            let Token::Text(text) = reader.token()? else { return Err(program("a datetime is damaged")) };
            // The name of a zone follows in brackets.
            let text = text.split('[').next().unwrap_or(text);
            let zoned = DateTime::parse_from_rfc3339(text).map(|time| Cell::Time(time.timestamp_micros(), true));
            let naive =
                |_| text.parse().map(|time: NaiveDateTime| Cell::Time(time.and_utc().timestamp_micros(), false));
            zoned.or_else(naive).map_err(program)
        }
        // A member of an enum.
        Token::Record(name) if name.contains(':') && !name.contains('\0') => cell(reader),
        Token::Record(name) => Err(no_cell(name.split('\0').next().unwrap_or(name))),
        Token::Tuple(_) | Token::List(_) | Token::Set(_) | Token::Map(_) => Err(no_cell("collection")),
        plain => Ok(Cell::Plain(plain)),
    }
}

fn no_cell(of: &str) -> Error {
    program(format!("it has a {of}, but a column can have only bool, int, float, str, bytes, datetime, Enum and None"))
}

/// Calls `each` with the name and the value of each field. Those of a tuple have no names.
fn fields<'a>(record: &'a Datum, mut each: impl FnMut(Option<&'a str>, Cell<'a>) -> Result<()>) -> Result<()> {
    let mut reader = record.reader();
    match reader.token()? {
        Token::Tuple(count) => (0..count).try_for_each(|_| each(None, cell(&mut reader)?)),
        Token::Map(entries) => (0..entries).try_for_each(|_| match reader.token()? {
            Token::Text(name) => each(Some(name), cell(&mut reader)?),
            _ => Err(program("the keys of a row must be str")),
        }),
        Token::Record(names) if names.contains('\0') => {
            names.split('\0').skip(1).try_for_each(|name| each(Some(name), cell(&mut reader)?))
        }
        _ => each(Some(VALUE), cell(&mut record.reader())?),
    }
}

/// A field that a record lacks is null.
fn to_columns(records: &[Cow<'_, Datum>]) -> Result<RecordBatch> {
    let mut columns: Vec<(Option<&str>, Vec<Cell<'_>>)> = Vec::new();
    for (row, record) in records.iter().enumerate() {
        let mut position = 0;
        let added = fields(record, |name, cell| {
            let usual = columns.get(position).filter(|(known, _)| *known == name).map(|_| position);
            let found = usual.or_else(|| columns.iter().position(|(known, _)| name.is_some() && *known == name));
            let column = found.unwrap_or_else(|| {
                columns.push((name, Vec::with_capacity(records.len())));
                columns.len() - 1
            });
            columns[column].1.resize(row, Cell::Plain(Token::Null));
            columns[column].1.push(cell);
            position += 1;
            Ok(())
        });
        added.map_err(|error| error.context(format!("the record {:.200}", format!("{record:?}"))))?;
    }
    let mut arrays = Vec::new();
    for (position, (name, mut cells)) in columns.into_iter().enumerate() {
        cells.resize(records.len(), Cell::Plain(Token::Null));
        let name = name.map_or_else(|| format!("column_{position}"), str::to_owned);
        let mixed = || program(format!("the column `{name}` has values of several types"));
        let array = to_array(&cells).ok_or_else(mixed)?;
        arrays.push((name, array, true));
    }
    RecordBatch::try_from_iter_with_nullable(arrays).map_err(program)
}

/// Returns `None` if the values have no common type. That of integers and floats is float, unless it would round one.
fn to_array(cells: &[Cell<'_>]) -> Option<ArrayRef> {
    macro_rules! array {
        ($type:ty, $($pattern:pat $(if $guard:expr)? => $value:expr),+) => {
            cells.iter().map(|cell| match *cell {
                Cell::Plain(Token::Null) => Some(None),
                $($pattern $(if $guard)? => Some(Some($value)),)+
                _ => None,
            }).collect::<Option<Vec<_>>>().map(<$type>::from)
        };
    }
    let floats = || {
        let fits = |x: i64| x as f64 as i128 == i128::from(x);
        let floats = array!(Float64Array,
            Cell::Plain(Token::Float(x)) => x,
            Cell::Plain(Token::Int(x)) if fits(x) => x as f64
        );
        floats.map(|floats| Arc::new(floats) as ArrayRef)
    };
    Some(match cells.iter().find(|cell| !matches!(cell, Cell::Plain(Token::Null))) {
        None => Arc::new(NullArray::new(cells.len())),
        Some(Cell::Plain(Token::Bool(_))) => Arc::new(array!(BooleanArray, Cell::Plain(Token::Bool(x)) => x)?),
        Some(Cell::Plain(Token::Text(_))) => Arc::new(array!(LargeStringArray, Cell::Plain(Token::Text(x)) => x)?),
        Some(Cell::Plain(Token::Bytes(_))) => Arc::new(array!(LargeBinaryArray, Cell::Plain(Token::Bytes(x)) => x)?),
        Some(Cell::Plain(_)) => match array!(Int64Array, Cell::Plain(Token::Int(x)) => x) {
            Some(integers) => Arc::new(integers),
            None => floats()?,
        },
        Some(&Cell::Time(_, has_zone)) => {
            let times = array!(TimestampMicrosecondArray, Cell::Time(x, zoned) if zoned == has_zone => x)?;
            Arc::new(times.with_timezone_opt(has_zone.then_some("UTC")))
        }
    })
}

/// Arrow columns that can become records.
#[derive(Clone)]
pub(crate) struct Rows {
    columns: Vec<Column>,
    count: usize,
    shape: Arc<Shape>,
}

/// What a row becomes.
enum Shape {
    /// The value of its only column.
    Value,
    Tuple,
    /// With these keys.
    Map(Vec<String>),
    /// With these names.
    Record(String),
}

#[derive(Clone)]
enum Column {
    Null,
    Bool(BooleanArray),
    Int(Int64Array),
    Float(Float64Array),
    Text(LargeStringArray),
    Bytes(LargeBinaryArray),
    Time(TimestampMicrosecondArray),
}

impl Rows {
    /// `shape` is `value`, `tuple`, `dict`, or the names of a record whose fields are the columns.
    pub(crate) fn of_stream(stream: &[u8], shape: &str) -> Result<Vec<Rows>> {
        let batches = StreamReader::try_new(stream, None).map_err(program)?;
        batches.map(|batch| Rows::new(&batch.map_err(program)?, shape)).collect()
    }

    fn new(batch: &RecordBatch, shape: &str) -> Result<Rows> {
        let names = batch.schema_ref().fields().iter().map(|field| field.name());
        let column = |(name, array)| Column::of(array).map_err(|error| error.context(format!("the column `{name}`")));
        let columns: Vec<_> = names.clone().zip(batch.columns()).map(column).collect::<Result<_>>()?;
        let (shape, wanted) = match shape {
            "value" => (Shape::Value, 1),
            "tuple" => (Shape::Tuple, columns.len()),
            "dict" => (Shape::Map(names.cloned().collect()), columns.len()),
            names => (Shape::Record(names.to_owned()), Token::Record(names).parts()),
        };
        if columns.len() != wanted {
            return Err(program(format!("the rows have {} columns, but their type has {wanted}", columns.len())));
        }
        Ok(Rows { columns, count: batch.num_rows(), shape: Arc::new(shape) })
    }

    pub(crate) fn pieces(&self, rows: usize) -> impl Iterator<Item = Rows> {
        (0..self.count).step_by(rows).map(move |first| {
            let count = rows.min(self.count - first);
            let columns = self.columns.iter().map(|column| column.slice(first, count)).collect();
            Rows { columns, count, shape: self.shape.clone() }
        })
    }

    /// Returns each row as key and value, if it is a tuple of two plain values. This saves making a record and dividing it again.
    pub(crate) fn as_pairs(&self) -> Option<impl Iterator<Item = [Token<'_>; 2]>> {
        match (&*self.shape, &self.columns[..]) {
            (_, [Column::Time(_), _] | [_, Column::Time(_)]) => None,
            (Shape::Tuple, [keys, values]) => Some((0..self.count).map(|row| [keys.token(row), values.token(row)])),
            _ => None,
        }
    }

    pub(crate) fn append_to(&self, records: &mut Vec<Datum>) {
        let mut writer = Writer::default();
        records.extend((0..self.count).map(|row| {
            match &*self.shape {
                Shape::Value => {}
                Shape::Tuple => writer.token(Token::Tuple(self.columns.len())),
                Shape::Map(_) => writer.token(Token::Map(self.columns.len())),
                Shape::Record(names) => writer.token(Token::Record(names)),
            }
            for (position, column) in self.columns.iter().enumerate() {
                if let Shape::Map(keys) = &*self.shape {
                    writer.token(Token::Text(&keys[position]));
                }
                column.write(row, &mut writer);
            }
            writer.finish()
        }));
    }
}

/// Returns the values of a column of booleans, numbers, texts or bytes.
#[cfg(feature = "sql")]
pub(crate) fn plain_values(array: &ArrayRef) -> Result<Vec<Datum>> {
    let column = Column::of(array)?;
    Ok((0..array.len()).map(|row| column.token(row).into()).collect())
}

impl Column {
    fn of(array: &ArrayRef) -> Result<Column> {
        // An integer that does not fit must not become null.
        let exactly = CastOptions { safe: false, ..CastOptions::default() };
        let cast = |to: DataType| cast_with_options(array, &to, &exactly).map_err(program);
        Ok(match array.data_type() {
            DataType::Null => Column::Null,
            DataType::Boolean => Column::Bool(array.as_boolean().clone()),
            of if of.is_integer() => Column::Int(cast(DataType::Int64)?.as_primitive::<Int64Type>().clone()),
            of if of.is_floating() => Column::Float(cast(DataType::Float64)?.as_primitive::<Float64Type>().clone()),
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
                Column::Text(cast(DataType::LargeUtf8)?.as_string().clone())
            }
            DataType::Binary | DataType::LargeBinary | DataType::BinaryView => {
                Column::Bytes(cast(DataType::LargeBinary)?.as_binary().clone())
            }
            DataType::Dictionary(_, values) => Column::of(&cast((**values).clone())?)?,
            DataType::Timestamp(_, zone) => {
                let times = cast(DataType::Timestamp(TimeUnit::Microsecond, zone.clone()))?;
                Column::Time(times.as_primitive::<TimestampMicrosecondType>().clone())
            }
            other => {
                return Err(program(format!(
                    "its type {other} is no boolean, number, text, binary or timestamp. Cast it"
                )));
            }
        })
    }

    fn slice(&self, first: usize, count: usize) -> Column {
        match self {
            Column::Null => Column::Null,
            Column::Bool(array) => Column::Bool(array.slice(first, count)),
            Column::Int(array) => Column::Int(array.slice(first, count)),
            Column::Float(array) => Column::Float(array.slice(first, count)),
            Column::Text(array) => Column::Text(array.slice(first, count)),
            Column::Bytes(array) => Column::Bytes(array.slice(first, count)),
            Column::Time(array) => Column::Time(array.slice(first, count)),
        }
    }

    #[inline]
    fn write(&self, row: usize, writer: &mut Writer) {
        match self {
            Column::Time(array) if array.is_valid(row) => write_time(array, row, writer),
            _ => writer.token(self.token(row)),
        }
    }

    /// Returns a value that is no time.
    #[inline]
    fn token(&self, row: usize) -> Token<'_> {
        match self {
            Column::Bool(array) if array.is_valid(row) => Token::Bool(array.value(row)),
            Column::Int(array) if array.is_valid(row) => Token::Int(array.value(row)),
            Column::Float(array) if array.is_valid(row) => Token::Float(array.value(row)),
            Column::Text(array) if array.is_valid(row) => Token::Text(array.value(row)),
            Column::Bytes(array) if array.is_valid(row) => Token::Bytes(array.value(row)),
            _ => Token::Null,
        }
    }
}

/// Writes what Python's `isoformat` returns, so that equal times are equal keys. A time with a zone becomes one in UTC.
fn write_time(times: &TimestampMicrosecondArray, row: usize, writer: &mut Writer) {
    let micros = times.value(row);
    let format = if micros % 1_000_000 == 0 { "%Y-%m-%dT%H:%M:%S" } else { "%Y-%m-%dT%H:%M:%S%.6f" };
    // Python refuses the digits of a time that is too far away for a date.
    let time = DateTime::from_timestamp_micros(micros)
        .map_or_else(|| micros.to_string(), |time| time.format(format).to_string());
    writer.token(Token::Record(DATETIME));
    writer.token(Token::Text(&(time + times.timezone().map_or("", |_| "+00:00"))));
}
