//! Writes each row as a line: a [`Datum`] in Base64. The position of a source counts these bytes, so no release may change them.

use std::io;

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Decimal256Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type,
    Time32MillisecondType, Time64MicrosecondType, Time64NanosecondType, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType, UInt8Type, UInt16Type, UInt32Type, UInt64Type,
};
use arrow_array::{Array, ArrayRef, RecordBatch};
use arrow_schema::{DataType, Fields, TimeUnit};
use base64::prelude::{BASE64_STANDARD, Engine};
use millpond_connector::BoxError;
use millpond_connector::datum::{Datum, Token, Writer};

use super::damaged;

/// Returns the pair in a line: a map of the columns, and one of the folders above its file.
///
/// # Errors
/// It is no such line.
pub fn parquet_row(line: &[u8]) -> Result<Datum, BoxError> {
    Ok(Datum::from_bytes(&BASE64_STANDARD.decode(line)?))
}

pub(super) fn of(rows: &RecordBatch, partition: &[(String, Option<String>)]) -> io::Result<String> {
    let (mut lines, mut out) = (String::new(), Writer::default());
    for row in 0..rows.num_rows() {
        out.token(Token::Tuple(2));
        fields(rows.schema_ref().fields(), rows.columns(), row, &mut out)?;
        out.token(Token::Map(partition.len()));
        for (name, text) in partition {
            out.token(Token::Text(name));
            out.token(text.as_deref().map_or(Token::Null, Token::Text));
        }
        BASE64_STANDARD.encode_string(out.finish().as_bytes(), &mut lines);
        lines.push('\n');
    }
    Ok(lines)
}

fn fields(fields: &Fields, columns: &[ArrayRef], row: usize, out: &mut Writer) -> io::Result<()> {
    out.token(Token::Map(fields.len()));
    fields.iter().zip(columns).try_for_each(|(field, column)| {
        out.token(Token::Text(field.name()));
        value(column, row, out)
    })
}

fn of_class(class: &str, text: &str, out: &mut Writer) {
    out.token(Token::Record(class));
    out.token(Token::Text(text));
}

fn moment(class: &str, moment: Option<impl std::fmt::Debug>, zone: &str, out: &mut Writer) -> io::Result<()> {
    let moment = moment.ok_or_else(|| damaged("a date or a time is out of range"))?;
    of_class(class, &format!("{moment:?}{zone}"), out);
    Ok(())
}

fn value(column: &dyn Array, row: usize, out: &mut Writer) -> io::Result<()> {
    macro_rules! of {
        ($of:ty) => {
            column.as_primitive::<$of>()
        };
    }
    match column.data_type() {
        data if *data == DataType::Null || column.is_null(row) => out.token(Token::Null),
        DataType::Boolean => out.token(Token::Bool(column.as_boolean().value(row))),
        DataType::Int8 => out.token(Token::Int(of!(Int8Type).value(row).into())),
        DataType::Int16 => out.token(Token::Int(of!(Int16Type).value(row).into())),
        DataType::Int32 => out.token(Token::Int(of!(Int32Type).value(row).into())),
        DataType::Int64 => out.token(Token::Int(of!(Int64Type).value(row))),
        DataType::UInt8 => out.token(Token::Int(of!(UInt8Type).value(row).into())),
        DataType::UInt16 => out.token(Token::Int(of!(UInt16Type).value(row).into())),
        DataType::UInt32 => out.token(Token::Int(of!(UInt32Type).value(row).into())),
        DataType::UInt64 => match i64::try_from(of!(UInt64Type).value(row)) {
            Ok(number) => out.token(Token::Int(number)),
            Err(_) => of_class("int", &of!(UInt64Type).value(row).to_string(), out),
        },
        DataType::Float32 => out.token(Token::Float(of!(Float32Type).value(row).into())),
        DataType::Float64 => out.token(Token::Float(of!(Float64Type).value(row))),
        DataType::Decimal128(..) => of_class("decimal", &of!(Decimal128Type).value_as_string(row), out),
        DataType::Decimal256(..) => of_class("decimal", &of!(Decimal256Type).value_as_string(row), out),
        DataType::Utf8 => out.token(Token::Text(column.as_string::<i32>().value(row))),
        DataType::Binary => out.token(Token::Bytes(column.as_binary::<i32>().value(row))),
        DataType::FixedSizeBinary(_) => match column.as_fixed_size_binary().value(row) {
            id if id.len() == 16 => of_class("uuid", &uuid::Uuid::from_slice(id).map_err(damaged)?.to_string(), out),
            bytes => out.token(Token::Bytes(bytes)),
        },
        DataType::Date32 => moment("date", of!(Date32Type).value_as_date(row), "", out)?,
        DataType::Time32(TimeUnit::Millisecond) => {
            moment("time", of!(Time32MillisecondType).value_as_time(row), "", out)?
        }
        DataType::Time64(TimeUnit::Microsecond) => {
            moment("time", of!(Time64MicrosecondType).value_as_time(row), "", out)?
        }
        DataType::Time64(TimeUnit::Nanosecond) => {
            moment("time", of!(Time64NanosecondType).value_as_time(row), "", out)?
        }
        DataType::Timestamp(unit, zone) if *unit != TimeUnit::Second => {
            let time = match unit {
                TimeUnit::Millisecond => of!(TimestampMillisecondType).value_as_datetime(row),
                TimeUnit::Microsecond => of!(TimestampMicrosecondType).value_as_datetime(row),
                _ => of!(TimestampNanosecondType).value_as_datetime(row),
            };
            moment("datetime", time, if zone.is_some() { "+00:00" } else { "" }, out)?;
        }
        DataType::Struct(parts) => fields(parts, column.as_struct().columns(), row, out)?,
        DataType::List(_) => {
            let elements = column.as_list::<i32>().value(row);
            out.token(Token::List(elements.len()));
            (0..elements.len()).try_for_each(|at| value(&elements, at, out))?;
        }
        DataType::Map(..) => {
            let entries = column.as_map().value(row);
            out.token(Token::Map(entries.len()));
            (0..entries.len()).try_for_each(|at| entries.columns().iter().try_for_each(|part| value(part, at, out)))?;
        }
        other => return Err(damaged(format!("it has a column of the type {other}. Write it as another"))),
    }
    Ok(())
}
