//! The keys of rows, in a form that is the same in staged records and in the files of a table.

use std::collections::HashSet;

use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::DataType;
use arrow_schema::TimeUnit::Microsecond;
use arrow_select::filter::filter_record_batch;
use millpond_connector::{Error, ErrorKind, Result};
use serde::Serialize;
use serde_json::Value;

use super::scalar::{Scalar, scalars};
use super::{Layout, failed};
use crate::Parquet;
use crate::shape::Shape;

pub(super) type Key = Vec<Option<Scalar<'static>>>;

/// The keys that a commit writes or removes.
pub(super) struct Keys {
    /// The names of their columns, each with whether files contain it.
    pub(super) columns: Vec<(String, bool)>,
    pub(super) changed: HashSet<Key>,
    /// The names of the table's timestamps.
    times: Vec<String>,
}

impl Keys {
    pub(super) fn new(shape: &Shape, layout: &Layout) -> Self {
        let places = shape.key.iter().filter_map(|name| shape.fields.find(name));
        let columns = places.map(|(at, _)| (layout.fields[at].name().clone(), layout.stored.contains(&at))).collect();
        let times = layout.fields.iter().filter(|field| matches!(field.data_type(), DataType::Timestamp(..)));
        Keys { columns, changed: HashSet::new(), times: times.map(|field| field.name().clone()).collect() }
    }

    /// Returns the key of each row. `partition` has the texts of the columns that a file lacks.
    pub(super) fn of(&self, rows: &RecordBatch, partition: &Value) -> Result<Vec<Key>> {
        let mut keys = vec![Key::new(); rows.num_rows()];
        for (name, is_stored) in &self.columns {
            let values = match (rows.column_by_name(name), partition.get(name)) {
                // Other programs can write times in other units.
                (Some(column), _) if matches!(column.data_type(), DataType::Timestamp(unit, _) | DataType::Time64(unit) if *unit != Microsecond) => {
                    Vec::new()
                }
                (Some(column), _) => scalars(column),
                (None, Some(text)) => vec![text.as_str().map(|text| Scalar::Text(text.into())); keys.len()],
                (None, None) => Vec::new(),
            };
            if values.len() != keys.len() {
                let what = format!(
                    "a file of the table lacks the column `{name}` of the key, or has it in another type. Write to a new table"
                );
                return Err(Error::new(ErrorKind::Restore, what));
            }
            let comparable = |value: Scalar<'_>| match value {
                // Other programs write a time with other separators, and without its fraction.
                _ if !is_stored && self.times.contains(name) => {
                    let digits = value.partition_text()?.replace(|letter: char| !letter.is_ascii_digit(), "");
                    Some(Scalar::Text(format!("{digits:0<20}").into()))
                }
                _ if !is_stored => value.partition_text().map(|text| Scalar::Text(text.into())),
                // A column can have been widened, and other programs write instants without their zone.
                Scalar::Int(number) => Some(Scalar::Long(number.into())),
                Scalar::LocalTimestamp(us) => Some(Scalar::Timestamp(us)),
                other => Some(other.into_owned()),
            };
            keys.iter_mut().zip(values).for_each(|(key, value)| key.push(value.and_then(comparable)));
        }
        Ok(keys)
    }

    /// Adds records that precede those so far. Returns the rows that no later record replaces.
    pub(super) fn add_earlier(&mut self, rows: &RecordBatch, removals: &[bool]) -> Result<RecordBatch> {
        let records = self.of(rows, &Value::Null)?.into_iter().zip(removals).rev();
        let mut stays = Vec::from_iter(records.map(|(key, is_removal)| self.changed.insert(key) && !is_removal));
        stays.reverse();
        filter_record_batch(rows, &stays.into()).map_err(failed)
    }

    /// Returns the rows of a file whose keys have not changed.
    pub(super) fn others(&self, rows: &RecordBatch, partition: &Value) -> Result<RecordBatch> {
        let stays = Vec::from_iter(self.of(rows, partition)?.iter().map(|key| !self.changed.contains(key)));
        filter_record_batch(rows, &BooleanArray::from(stays)).map_err(failed)
    }
}

/// Refuses a row whose columns of the upsert do not have its key, because it could replace another row.
pub(super) fn check_mirrored<T: Serialize>(key: &impl Serialize, row: &T, encoder: &Parquet<T>) -> Result<()> {
    let (key, row) = (serde_json::to_value(key).map_err(failed)?, serde_json::to_value(row).map_err(failed)?);
    let parts = row.as_array().map_or(std::slice::from_ref(&row), Vec::as_slice);
    let column = |name: &String| {
        let by_place =
            || parts.iter().filter(|part| !part.is_object()).nth(encoder.names.iter().position(|own| own == name)?);
        parts.iter().find_map(|part| part.get(name)).or_else(by_place)
    };
    if texts(vec![&key]) == texts(encoder.key.iter().filter_map(column).collect()) {
        return Ok(());
    }
    Err(Error::configuration(format!(
        "`upsert` names ({}), but a key of the mirrored table differs from these fields of its row. Give the table this key with key_by, \
         or map its rows to a struct that has their keys",
        encoder.key.join(", ")
    )))
}

/// Returns the sorted plain values, without the zeros that a decimal loses as a key.
fn texts(mut open: Vec<&Value>) -> Vec<String> {
    let mut texts = Vec::new();
    while let Some(value) = open.pop() {
        match value {
            Value::Array(parts) => open.extend(parts),
            Value::Object(fields) => open.extend(fields.values()),
            Value::String(text) if text.contains('.') => {
                texts.push(text.trim_end_matches('0').trim_end_matches('.').into())
            }
            Value::String(text) => texts.push(text.clone()),
            other => texts.push(other.to_string()),
        }
    }
    texts.sort_unstable();
    texts
}
