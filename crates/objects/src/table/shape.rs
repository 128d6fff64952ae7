//! [`Shape`]: the columns of staged records, in types that tables have.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int64Type, TimestampMicrosecondType};
use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use millpond_columns::{Columns, ColumnsBuilder};
use millpond_connector::sink::Records;
use millpond_connector::{Error, ErrorKind, Result};
use serde::{Deserialize, Serialize};

use super::data::failed;
use crate::parquet::frames;

/// A type of column that the type of a field does not show. Pass it to [`column_type`](crate::TableSink::column_type).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ColumnType {
    /// An instant, from text such as `2026-05-06T13:00:14Z`, or from a whole number of milliseconds since 1970.
    Timestamp,
    /// A day, from text such as `2026-05-06`.
    Date,
    /// An exact number, from text such as `12.50`. Digits beyond the scale are cut off.
    Decimal {
        /// Number of all digits, from 1 to 38.
        precision: u8,
        /// Number of digits after the point; at most the precision.
        scale: u8,
    },
}

pub(crate) type ColumnTypes = BTreeMap<String, ColumnType>;

pub(crate) struct Shape {
    columns: Columns,
    /// The first value of each staged file. With it, another program can still append these records.
    description: Arc<[u8]>,
    pub(crate) fields: Fields,
}

impl Shape {
    pub(crate) fn new(columns: Columns, types: &ColumnTypes) -> Result<Self> {
        let schema = columns.schema();
        if let Some(name) = types.keys().find(|name| schema.index_of(name).is_err()) {
            return Err(Error::configuration(format!("`column_type` names `{name}`, but there is no such column")));
        }
        let field = |field: &FieldRef| types.get(field.name()).map_or_else(|| signed(field), |to| declared(field, *to));
        let fields = schema.fields().iter().map(field).collect::<Result<_>>()?;
        let description = serde_json::json!([String::from_utf8_lossy(&columns.description()), types]).to_string();
        Ok(Shape { columns, description: description.as_bytes().into(), fields })
    }

    pub(crate) fn of_staged(file: &[u8]) -> Result<Self> {
        let (columns, types): (String, ColumnTypes) =
            serde_json::from_slice(frames(file).next().unwrap_or_default())
                .map_err(|error| Error::new(ErrorKind::Restore, "staged rows are damaged").with_source(error))?;
        Shape::new(Columns::from_description(columns.as_bytes())?, &types)
    }

    pub(crate) fn description(&self) -> Arc<[u8]> {
        Arc::clone(&self.description)
    }

    /// Refuses a value that does not fit its column. After its batch is committed, it would block all later rows.
    pub(crate) fn check(&self, records: &Records, non_empty: &[usize]) -> Result<()> {
        if self.columns.schema().fields() == &self.fields && non_empty.is_empty() {
            return Ok(());
        }
        let mut rows = self.rows(&self.fields)?;
        let pushed = records.iter().try_for_each(|record| rows.push(record.value().unwrap_or_default()));
        let checked = pushed.and_then(|()| rows.finish());
        let rows = checked.map_err(|error| error.context("a value does not fit its column"))?;
        for at in non_empty {
            if rows.column(*at).as_string_opt::<i32>().into_iter().flatten().any(|text| text == Some("")) {
                let what =
                    format!("the required partition column `{}` cannot hold an empty text", self.fields[*at].name());
                return Err(Error::new(ErrorKind::Program, what));
            }
        }
        Ok(())
    }

    /// Returns a builder for `fields`, which are those of this shape or wider ones.
    pub(crate) fn rows(&self, fields: &Fields) -> Result<Rows> {
        let built = |(own, field): (&FieldRef, &FieldRef)| match field.data_type() {
            DataType::Timestamp(..) if own.data_type().is_integer() => with_type(field, DataType::Int64),
            _ => Arc::clone(field),
        };
        let built: Fields = self.columns.schema().fields().iter().zip(fields).map(built).collect();
        Ok(Rows { builder: self.columns.builder_as(&built)?, fields: fields.clone() })
    }
}

pub(crate) struct Rows {
    builder: ColumnsBuilder,
    fields: Fields,
}

impl Rows {
    pub(crate) fn push(&mut self, encoded: &[u8]) -> Result<()> {
        self.builder.push(encoded)
    }

    /// Returns the rows, and begins anew.
    pub(crate) fn finish(&mut self) -> Result<RecordBatch> {
        let column = |(column, field): (&ArrayRef, &FieldRef)| -> Result<ArrayRef> {
            let (Some(times_ms), DataType::Timestamp(..)) = (column.as_primitive_opt::<Int64Type>(), field.data_type())
            else {
                return Ok(Arc::clone(column));
            };
            let times = times_ms.try_unary::<_, TimestampMicrosecondType, _>(|ms| ms.checked_mul(1000).ok_or(ms));
            let wrong = |ms| Error::new(ErrorKind::Program, format!("`{}`: {ms} ms are no time", field.name()));
            Ok(Arc::new(times.map_err(wrong)?.with_data_type(field.data_type().clone())))
        };
        let columns = self.builder.finish()?.columns().iter().zip(&self.fields).map(column).collect::<Result<_>>()?;
        RecordBatch::try_new(Arc::new(Schema::new(self.fields.clone())), columns).map_err(failed)
    }
}

fn with_type(field: &Field, data: DataType) -> FieldRef {
    Arc::new(field.clone().with_data_type(data))
}

/// Replaces unsigned numbers, which tables do not have.
fn signed(field: &FieldRef) -> Result<FieldRef> {
    let data = match field.data_type() {
        DataType::UInt8 => DataType::Int16,
        DataType::UInt16 => DataType::Int32,
        DataType::UInt32 | DataType::UInt64 => DataType::Int64,
        DataType::List(element) => DataType::List(signed(element)?),
        DataType::Map(entries, is_sorted) => DataType::Map(signed(entries)?, *is_sorted),
        DataType::Struct(fields) if !fields.is_empty() => {
            DataType::Struct(fields.iter().map(signed).collect::<Result<_>>()?)
        }
        DataType::Null | DataType::Struct(_) => {
            return Err(Error::configuration(format!("`{}` has no content: remove the field", field.name())));
        }
        other => other.clone(),
    };
    Ok(with_type(field, data))
}

fn declared(field: &Field, to: ColumnType) -> Result<FieldRef> {
    let data = match (to, field.data_type()) {
        (ColumnType::Timestamp, DataType::Utf8 | DataType::Int64 | DataType::UInt64) => {
            DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
        }
        (ColumnType::Date, DataType::Utf8) => DataType::Date32,
        (ColumnType::Decimal { precision: precision @ 1..=38, scale }, DataType::Utf8) if scale <= precision => {
            DataType::Decimal128(precision, scale as i8)
        }
        (_, from) => {
            let what = format!("`{}` cannot be converted from {from} to {to:?}: see `ColumnType`", field.name());
            return Err(Error::configuration(what));
        }
    };
    Ok(with_type(field, data))
}
