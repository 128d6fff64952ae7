//! The keys of rows, in a form that is the same in staged records and in the files of a table.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use arrow_array::RecordBatch;
use arrow_schema::{DataType, Field, Fields};
use arrow_select::filter::filter_record_batch;
use millpond_connector::{Error, ErrorKind, Result};
use serde::Serialize;
use serde_json::Value;

use super::scalar::{Scalar, scalars};
use super::{Layout, failed};
use crate::Parquet;
use crate::shape::Shape;

/// The hash of a key, which is too long to collide. Only this process knows it.
pub(super) type Key = [u32; 3];

fn hash(values: &[Option<Scalar<'_>>]) -> Key {
    static HASHERS: LazyLock<[RandomState; 2]> = LazyLock::new(Default::default);
    let [one, two] = HASHERS.each_ref().map(|hasher| hasher.hash_one(values));
    [(one >> 32) as u32, one as u32, two as u32]
}

#[derive(Clone, PartialEq)]
pub(super) struct KeyColumn {
    name: String,
    /// By which Iceberg finds it, whatever its name is.
    id: Option<String>,
    /// Whether files contain it.
    is_stored: bool,
}

fn id_of(field: &Field) -> Option<&String> {
    field.metadata().get("PARQUET:field_id")
}

impl KeyColumn {
    fn place_in(&self, fields: &Fields) -> Option<usize> {
        fields.iter().position(|field| match (&self.id, id_of(field)) {
            (Some(own), Some(id)) => own == id,
            _ => *field.name() == self.name,
        })
    }
}

/// The keys that a commit writes or removes.
pub(super) struct Keys {
    pub(super) columns: Vec<KeyColumn>,
    pub(super) changed: HashSet<Key>,
    /// The names of the table's timestamps.
    times: Vec<String>,
}

impl Keys {
    pub(super) fn new(shape: &Shape, layout: &Layout) -> Self {
        let places = shape.key.iter().filter_map(|name| shape.fields.find(name));
        let column = |(at, _): (usize, _)| {
            let field: &Field = &layout.fields[at];
            KeyColumn { name: field.name().clone(), id: id_of(field).cloned(), is_stored: layout.stored.contains(&at) }
        };
        let columns = places.map(column).collect();
        let times = layout.fields.iter().filter(|field| matches!(field.data_type(), DataType::Timestamp(..)));
        Keys { columns, changed: HashSet::new(), times: times.map(|field| field.name().clone()).collect() }
    }

    /// Returns where the columns of a file have parts of the key.
    pub(super) fn places_in(&self, fields: &Fields) -> Vec<usize> {
        self.columns.iter().filter_map(|column| column.place_in(fields)).collect()
    }

    /// Returns the key of each row. `partition` has the texts of the columns that a file lacks.
    pub(super) fn of(&self, rows: &RecordBatch, partition: &Value) -> Result<Vec<Key>> {
        let mut keys = vec![Vec::new(); rows.num_rows()];
        for column @ KeyColumn { name, is_stored, .. } in &self.columns {
            let values =
                match (column.place_in(rows.schema_ref().fields()).map(|at| rows.column(at)), partition.get(name)) {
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
        Ok(keys.iter().map(|values| hash(values)).collect())
    }

    /// Adds records that precede those so far. Returns the rows that no later record replaces.
    pub(super) fn add_earlier(&mut self, rows: &RecordBatch, removals: &[bool]) -> Result<RecordBatch> {
        let records = self.of(rows, &Value::Null)?.into_iter().zip(removals).rev();
        let mut stays = Vec::from_iter(records.map(|(key, is_removal)| self.changed.insert(key) && !is_removal));
        stays.reverse();
        filter_record_batch(rows, &stays.into()).map_err(failed)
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
