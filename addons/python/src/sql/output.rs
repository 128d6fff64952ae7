//! Turns the rows of a result into tuples, of which `millpond._sql_output` makes the user's records.

use arrow_array::cast::AsArray;
use arrow_array::types::{DurationMicrosecondType, Int64Type};
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_schema::{DataType, Field as Column, Fields, Schema};
use millpond::datum::Token;
use millpond::schemas::value::{Time, TimeKind, Value, datum};
use millpond::{Datum, Error, Result};
use millpond_sql::types;
use pyo3::prelude::*;

use super::input::convert;
use crate::columns::{plain_values, program};
use crate::function::Function;
use crate::gil::attach;
use crate::graph::{compose, list};
use crate::lake::Field;

pub(super) struct Output {
    make: Function,
    /// Describes each part of a record, with the column that fills it.
    pub(super) fields: Vec<(String, usize)>,
}

impl Output {
    /// With the columns of a `key`, each record is a pair of its key and its row.
    pub(super) fn new(bind: &Function, schema: &Schema, key: Option<&[usize]>) -> Result<Self> {
        let columns = describe_all(schema.fields())?;
        attach(|py| {
            let bound = bind.bind(py).call1((columns, key)).and_then(|bound| bound.extract());
            let (make, fields) = bound.map_err(|error| Error::configuration(error.value(py).to_string()))?;
            Ok(Output { make: Function::new(make), fields })
        })
    }

    pub(super) fn records(&self, rows: &RecordBatch) -> Result<Vec<Datum>> {
        self.make.of_chunk(&tuples(rows.schema_ref().fields(), rows.columns(), rows.num_rows())?)
    }
}

fn describe_all(columns: &Fields) -> Result<Vec<Field>> {
    columns.iter().map(|column| describe(column)).collect()
}

fn describe(column: &Column) -> Result<Field> {
    use DataType::*;
    let field = |kind: &str, parts| Ok(Field(column.name().clone(), kind.into(), parts));
    let kind = match column.data_type() {
        Dictionary(_, values) => return describe(&column.clone().with_data_type((**values).clone())),
        Struct(fields) => return field("struct", describe_all(fields)?),
        List(element) | LargeList(element) | FixedSizeList(element, _) => {
            return field("list", vec![describe(element)?]);
        }
        Map(entry, _) => return field("map", describe(entry)?.2),
        Null => "null",
        Boolean => "bool",
        _ if types::is_uuid(column) => "uuid",
        Utf8 | LargeUtf8 | Utf8View => "text",
        Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => "bytes",
        of if of.is_integer() => "int64",
        of if of.is_floating() => "float64",
        Decimal128(_, 0) => "whole_decimal",
        of if of.is_numeric() => "decimal",
        Timestamp(_, Some(_)) => "timestamp",
        Timestamp(_, None) => "local_timestamp",
        Date32 | Date64 => "date",
        Time32(_) | Time64(_) => "time",
        Duration(_) | Interval(_) => "duration",
        other => {
            return Err(Error::configuration(format!(
                "column `{}` is {other}, which Python lacks. Cast it",
                column.name()
            )));
        }
    };
    field(kind, Vec::new())
}

fn tuples(fields: &Fields, arrays: &[ArrayRef], rows: usize) -> Result<Vec<Datum>> {
    let mut columns = Vec::new();
    for (field, array) in fields.iter().zip(arrays) {
        columns.push(values(array).map_err(|error| error.context(format!("column `{}`", field.name())))?.into_iter());
    }
    let row = |_| compose(Token::Tuple(fields.len()), &Vec::from_iter(columns.iter_mut().filter_map(Iterator::next)));
    Ok((0..rows).map(row).collect())
}

/// A struct becomes a tuple, and a map a list of pairs.
fn values(array: &ArrayRef) -> Result<Vec<Datum>> {
    use DataType::*;
    let to = |wanted| convert(array.clone(), wanted);
    let each = |value: &dyn Fn(usize) -> Result<Datum>| {
        (0..array.len()).map(|row| if array.is_null(row) { Ok(Datum::default()) } else { value(row) }).collect()
    };
    let of_class = |class| {
        let texts = to(Utf8)?;
        each(&|row| Ok(compose(Token::Record(class), &[texts.as_string::<i32>().value(row).into()])))
    };
    let times = |wanted, kind, unit_ns| {
        let counts = convert(to(wanted)?, Int64)?;
        each(&|row| {
            let count = counts.as_primitive::<Int64Type>().value(row).into();
            let time = Value::Time(Time { kind, count, unit_ns });
            let time = datum::datum(&time, false);
            time.as_i64()
                .map_or(Ok(time), |_| Err(program("a time is outside of Python's years 1 to 9999. Cast it to text")))
        })
    };
    match array.data_type() {
        Dictionary(_, plain) => values(&to((**plain).clone())?),
        Struct(fields) => {
            let all = tuples(fields, array.as_struct().columns(), array.len())?;
            each(&|row| Ok(all[row].clone()))
        }
        List(_) => each(&|row| Ok(list(&values(&array.as_list::<i32>().value(row))?))),
        LargeList(element) | FixedSizeList(element, _) => values(&to(List(element.clone()))?),
        Map(..) => each(&|row| {
            let entries = array.as_map().value(row);
            Ok(list(&tuples(entries.fields(), entries.columns(), entries.len())?))
        }),
        FixedSizeBinary(_) => values(&to(Binary)?),
        UInt64 => of_class("int"),
        // An average has more places than a query can read.
        Decimal256(digits, places) if *places > types::PLACES => values(&to(Decimal256(*digits, types::PLACES))?),
        Decimal32(..) | Decimal64(..) | Decimal128(..) | Decimal256(..) => of_class("decimal"),
        Timestamp(_, Some(_)) => times(types::instant(), TimeKind::Instant, Time::MICROSECOND),
        Timestamp(_, None) => times(types::LOCAL, TimeKind::Local, Time::MICROSECOND),
        Date32 | Date64 => times(Date32, TimeKind::Date, Time::DAY),
        Time32(_) | Time64(_) => times(types::TIME, TimeKind::OfDay, 1),
        Duration(_) | Interval(_) => {
            let micros = to(types::DURATION)?;
            let micros = micros.as_primitive::<DurationMicrosecondType>();
            each(&|row| Ok(compose(Token::Record("timedelta"), &[micros.value(row).into()])))
        }
        _ => plain_values(array),
    }
}
