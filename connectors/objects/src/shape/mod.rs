//! [`Shape`]: the columns of staged records, in types that tables have.

mod chosen;
mod convert;
mod decimal;
mod uuids;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use millpond_columns::{Columns, ColumnsBuilder};
use millpond_connector::remedy::{COLUMN_TYPE, COLUMN_TYPES};
use millpond_connector::sink::Records;
use millpond_connector::{Error, ErrorKind, Result};
use serde::{Deserialize, Serialize};
use serde_json::json;

#[cfg(feature = "tables")]
pub(crate) use self::chosen::new_column;
pub(crate) use self::chosen::{Choices, Chosen};
use self::convert::{Conversion, collected};
pub(crate) use self::uuids::{UUID, uuid_mark};
use crate::parquet::named;

fn failed(error: impl Into<millpond_connector::BoxError>) -> Error {
    Error::new(ErrorKind::Program, "cannot convert a column").with_source(error)
}

/// The type of a column. Pass it to `column_type` of a sink for Parquet files or a table, if the type of a field does not show it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ColumnType {
    /// An instant, from text such as `2026-05-06T13:00:14Z`, or from a whole number of milliseconds since 1970.
    Timestamp,
    /// A day, from text such as `2026-05-06`.
    Date,
    /// An exact number, from a `Decimal`, or text such as `12.50` or `1E+3`. It is rounded to the scale, with halves away from zero.
    Decimal {
        /// Number of all digits, from 1 to 38.
        precision: u8,
        /// Number of digits after the point; at most the precision.
        scale: u8,
    },
    /// A timestamp without a zone, from a `NaiveDateTime`, text such as `2026-05-06T13:00:14`, or milliseconds since 1970.
    ///
    /// It turns on the feature `timestampNtz` of a Delta table, which readers must support.
    LocalTimestamp,
    /// A UUID, from a `Uuid`, 16 bytes or text. Delta has no such type, and gets text with hyphens.
    Uuid,
    /// A time of day, from text such as `13:00:14`. Delta has no such type, and gets the text.
    Time,
    /// The text of a time, a date or a decimal, which would otherwise get a column of its own type.
    Text,
}

pub(crate) type ColumnTypes = BTreeMap<String, ColumnType>;

pub(crate) struct Shape {
    columns: Columns,
    /// The first value of each staged file. With it, another program can still append these records.
    description: Arc<[u8]>,
    pub(crate) fields: Fields,
    /// The columns by which a row replaces another. If there are any, each record begins with a byte that is 1 for a removal.
    pub(crate) key: Vec<String>,
}

/// The columns, their declared types, the key, and the chosen types.
#[derive(Deserialize)]
#[cfg_attr(not(feature = "tables"), allow(dead_code, reason = "only tables read the key"))]
struct Description(String, ColumnTypes, #[serde(default)] Vec<String>, #[serde(default)] Choices);

impl Description {
    fn decode(bytes: &[u8]) -> Result<Self> {
        serde_json::from_slice(bytes)
            .map_err(|error| Error::new(ErrorKind::Restore, "staged rows are damaged").with_source(error))
    }
}

/// Returns the first value of a staged file.
pub(crate) fn describe(columns: &Columns, types: &ColumnTypes, key: &[String], choices: &Choices) -> Arc<[u8]> {
    let mut description = vec![json!(String::from_utf8_lossy(&columns.description())), json!(types)];
    description.extend((!key.is_empty() || !choices.is_empty()).then(|| json!(key)));
    description.extend((!choices.is_empty()).then(|| json!(choices)));
    json!(description).to_string().as_bytes().into()
}

impl Shape {
    pub(crate) fn new(columns: Columns, types: &ColumnTypes, key: &[String], choices: &Choices) -> Result<Self> {
        let (schema, mut unused) = (columns.schema(), types.clone());
        let fields = schema.fields().iter().map(|field| in_table(field, field.name(), &mut unused));
        let fields = chosen::marked(&fields.collect::<Result<_>>()?, choices);
        if let Some(name) = unused.keys().next() {
            return Err(Error::configuration(format!("{COLUMN_TYPE} names `{name}`, but there is no such column")));
        }
        let is_plain = |(_, field): (_, &FieldRef)| !field.data_type().is_nested() && !field.data_type().is_floating();
        if let Some(name) = key.iter().find(|name| !fields.find(name).is_some_and(is_plain)) {
            return Err(Error::configuration(format!(
                "`upsert` names `{name}`, which must be a column, and neither nested nor a float"
            )));
        }
        Ok(Shape { description: describe(&columns, types, key, choices), columns, fields, key: key.to_vec() })
    }

    #[cfg(feature = "tables")]
    pub(crate) fn from_description(description: &[u8]) -> Result<Self> {
        let Description(columns, types, key, choices) = Description::decode(description)?;
        Shape::new(Columns::from_description(columns.as_bytes())?, &types, &key, &choices)
    }

    /// Returns a shape whose new columns of these names get timestamps without a zone, if they would get one with a zone.
    #[cfg(feature = "tables")]
    pub(crate) fn with_local_timestamps(&self, names: impl Iterator<Item = String>) -> Result<Self> {
        let Description(columns, types, key, mut choices) = Description::decode(&self.description)?;
        for name in names {
            if let Some(Chosen::Type(to @ ColumnType::Timestamp)) = choices.get_mut(&name) {
                *to = ColumnType::LocalTimestamp;
            }
        }
        Shape::new(Columns::from_description(columns.as_bytes())?, &types, &key, &choices)
    }

    /// Returns the shape of the staged records of a Parquet sink, and the columns of its file. Without declared types, a file has
    /// unsigned numbers, and `nullable` can allow records that lack fields.
    pub(crate) fn of_file(
        description: &[u8],
        keeps_text: bool,
        nullable: &dyn Fn(&Columns) -> bool,
    ) -> Result<(Self, Fields)> {
        let (columns, types, choices) = if description.starts_with(b"[") {
            let Description(columns, types, _, choices) = Description::decode(description)?;
            (Columns::from_description(columns.as_bytes())?, types, choices)
        } else {
            (Columns::from_description(description)?, ColumnTypes::new(), Choices::new())
        };
        let shape = if types.is_empty() {
            let columns = if nullable(&columns) { columns.nullable() } else { columns };
            let fields = chosen::marked(columns.schema().fields(), &choices);
            Shape { columns, description: description.into(), fields, key: Vec::new() }
        } else {
            Shape::new(columns, &types, &[], &choices)?
        };
        let in_file = chosen::in_file(&shape.fields, keeps_text);
        Ok((shape, in_file))
    }

    pub(crate) fn description(&self) -> Arc<[u8]> {
        Arc::clone(&self.description)
    }

    /// Returns whether a staged record is a removal, and its row.
    pub(crate) fn split<'r>(&self, record: &'r [u8]) -> (bool, &'r [u8]) {
        record.split_first().filter(|_| !self.key.is_empty()).map_or((false, record), |(flag, row)| (*flag == 1, row))
    }

    /// Refuses a value that does not fit its column. After its batch is committed, it would block all later rows.
    /// `non_empty` has the positions of the fields that cannot hold an empty text. With `has_cut_keys`, the table
    /// can have keys whose decimals were cut off, and not rounded.
    pub(crate) fn check(
        &self,
        records: &Records,
        fields: &Fields,
        non_empty: &[usize],
        has_cut_keys: bool,
    ) -> Result<()> {
        let is_same = |(own, field): (&FieldRef, &FieldRef)| own.data_type() == field.data_type();
        if self.columns.schema().fields().iter().zip(fields).all(is_same)
            && self.fields.iter().zip(fields).all(is_same)
            && non_empty.is_empty()
            && self.key.is_empty()
            && named(records).next().is_none()
        {
            return Ok(());
        }
        let mut rows = Rows {
            is_committed: false,
            cut_keys: if has_cut_keys { self.key.clone() } else { Vec::new() },
            ..self.rows(fields)?
        };
        let pushed = records.iter().try_for_each(|record| rows.push(self.split(record.value().unwrap_or_default()).1));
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

    /// Returns a builder for `fields`, which are those of this shape as the table has them.
    pub(crate) fn rows(&self, fields: &Fields) -> Result<Rows> {
        let built: Fields =
            self.columns.schema().fields().iter().zip(fields).map(|(own, to)| collected(own, to)).collect();
        let builder = self.columns.builder_as(&built)?;
        Ok(Rows {
            builder,
            declared: self.fields.clone(),
            fields: fields.clone(),
            is_committed: true,
            cut_keys: Vec::new(),
        })
    }
}

pub(crate) struct Rows {
    builder: ColumnsBuilder,
    declared: Fields,
    fields: Fields,
    is_committed: bool,
    cut_keys: Vec<String>,
}

impl Rows {
    pub(crate) fn push(&mut self, encoded: &[u8]) -> Result<()> {
        self.builder.push(encoded)
    }

    /// Returns the rows, and begins anew.
    pub(crate) fn finish(&mut self) -> Result<RecordBatch> {
        let mut columns = Vec::new();
        for ((declared, to), column) in self.declared.iter().zip(&self.fields).zip(self.builder.finish()?.columns()) {
            let conversion = Conversion {
                is_cut_key: self.cut_keys.contains(to.name()),
                declared,
                to,
                is_committed: self.is_committed,
                is_present: &|_| true,
            };
            columns.push(conversion.apply(column).map_err(|error| error.context(format!("column `{}`", to.name())))?);
        }
        RecordBatch::try_new(Arc::new(Schema::new(self.fields.clone())), columns).map_err(failed)
    }
}

fn with_type(field: &Field, data: DataType) -> FieldRef {
    Arc::new(field.clone().with_data_type(data))
}

/// Replaces unsigned numbers, which tables do not have, and applies the declared types. Removes those from `types`.
fn in_table(field: &Field, path: &str, types: &mut ColumnTypes) -> Result<FieldRef> {
    if !matches!(field.data_type(), DataType::List(_) | DataType::Map(..))
        && let Some(to) = types.remove(path)
    {
        return declared(field, path, to);
    }
    let data = match field.data_type() {
        DataType::UInt8 => DataType::Int16,
        DataType::UInt16 => DataType::Int32,
        DataType::UInt32 | DataType::UInt64 => DataType::Int64,
        DataType::List(element) => DataType::List(in_table(element, path, types)?),
        DataType::Map(entries, is_sorted) => {
            let DataType::Struct(pair) = entries.data_type() else { unreachable!("the entries of a map are structs") };
            let pair = [in_table(&pair[0], path, &mut ColumnTypes::new())?, in_table(&pair[1], path, types)?];
            DataType::Map(with_type(entries, DataType::Struct(pair.into())), *is_sorted)
        }
        DataType::Struct(fields) if !fields.is_empty() => {
            let parts = fields.iter().map(|part| in_table(part, &format!("{path}.{}", part.name()), types));
            DataType::Struct(parts.collect::<Result<_>>()?)
        }
        DataType::Null | DataType::Struct(_) => {
            return Err(Error::configuration(format!("`{}` has no content: remove the field", field.name())));
        }
        other => other.clone(),
    };
    Ok(with_type(field, data))
}

fn declared(field: &Field, path: &str, to: ColumnType) -> Result<FieldRef> {
    let data = match (to, field.data_type()) {
        (ColumnType::Timestamp, DataType::Utf8 | DataType::Int64 | DataType::UInt64) => {
            DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
        }
        (ColumnType::LocalTimestamp, DataType::Utf8 | DataType::Int64 | DataType::UInt64) => {
            DataType::Timestamp(TimeUnit::Microsecond, None)
        }
        (ColumnType::Uuid, DataType::Utf8 | DataType::Binary) => {
            return Ok(Arc::new(field.clone().with_data_type(UUID).with_metadata([uuid_mark()].into())));
        }
        (ColumnType::Text, DataType::Utf8 | DataType::Int64) => DataType::Utf8,
        (ColumnType::Time, DataType::Utf8) => DataType::Time64(TimeUnit::Microsecond),
        (ColumnType::Date, DataType::Utf8) => DataType::Date32,
        (ColumnType::Decimal { precision: precision @ 1..=38, scale }, DataType::Utf8) if scale <= precision => {
            DataType::Decimal128(precision, scale as i8)
        }
        (_, from) => {
            let what = format!("`{path}` cannot be converted from {from} to {to:?}: see {COLUMN_TYPES}");
            return Err(Error::configuration(what));
        }
    };
    Ok(with_type(field, data))
}
