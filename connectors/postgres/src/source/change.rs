//! [`Change`]: a record of the source as the program sees it, and its effect on `as_table`.

use std::fmt;

use millpond_connector::codec::Codec;
use millpond_connector::source::{RecordRef, RowEdit, Stamp, TableChange, TableEdit};
use millpond_connector::{BoxError, Error, ErrorKind, Result, json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tokio_postgres::types::Type;

use super::record::{Field, Header, Kind, Value, fields};
use super::text::{self, Leniency};

/// A change of a table whose rows are decoded as `R`.
///
/// ```
/// use millpond::postgres::{Change, ChangeKind};
///
/// fn describe<R>(change: &Change<R>) -> millpond::Result<Option<String>> {
///     Ok(match &change.kind {
///         ChangeKind::Delete => change.key.get::<i64>("id")?.map(|id| format!("order {id} was deleted")),
///         ChangeKind::PartialUpdate(columns) => columns.get::<String>("status")?,
///         _ => None,
///     })
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change<R> {
    /// What has happened.
    pub kind: ChangeKind<R>,
    /// The primary key of the row. Empty if the change concerns the whole table.
    pub key: Columns,
    /// The position of the commit in Postgres's log. All changes of a transaction have the same.
    pub lsn: u64,
    /// The time of the commit or of the copy, in ms since the Unix epoch, by the server's clock.
    pub time_ms: u64,
    generation: u64,
}

impl<R> Change<R> {
    /// Returns the generation of its [`TableEdit`], for bindings.
    pub fn generation(&self) -> u64 {
        self.generation
    }
}

/// What has happened to a table. An update of the primary key is a `Delete` and an `Insert`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeKind<R> {
    /// The copy has reached this row. All its later changes follow.
    Copied(R),
    /// A new row.
    Insert(R),
    /// The row after an update.
    Update(R),
    /// An update that lacks a field of `R`, because Postgres omits large (TOAST) values that have not changed. `as_table` keeps
    /// the previous value. Does not occur with `REPLICA IDENTITY FULL`.
    PartialUpdate(Columns),
    /// A row has got a new primary key, and has lost it again before the source could read its omitted values. Its `Delete`, or a
    /// `Truncate`, follows. `as_table` leaves the row out. Does not occur with `REPLICA IDENTITY FULL`.
    PartialInsert(Columns),
    /// The row with [`Change::key`] was deleted.
    Delete,
    /// All rows were deleted.
    Truncate,
    /// The following rows have other columns, or earlier rows have changed outside the log. The text says how.
    SchemaChanged(String),
    /// A copy of the table begins.
    CopyStarted {
        /// Which changes were lost or never logged, and why. `None` for the first copy.
        gap: Option<String>,
    },
    /// The copy is complete. A row that has not appeared since its start does not exist.
    CopyFinished,
}

/// Some columns of a row. [`Change`] has an example.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Columns(Vec<u8>);

/// The name of a column, the id of its type, and its text: `None` if it is omitted, `Some(None)` for NULL.
type ColumnText<'a> = (&'a str, u32, Option<Option<&'a str>>);

impl Columns {
    /// Returns all columns as Postgres has written them, for bindings.
    pub fn texts(&self) -> Result<Vec<ColumnText<'_>>> {
        let text = |value| match value {
            Value::Omitted => None,
            Value::Null => Some(None),
            Value::Text(text) => Some(Some(text)),
        };
        Ok(fields(&self.0)?.into_iter().map(|field| (field.name, field.type_id, text(field.value))).collect())
    }

    /// Returns the value of a column, or `None` if the change does not carry it. For a column that can be NULL, `T` is an `Option`.
    ///
    /// # Errors
    /// [`Program`](ErrorKind::Program) if the value is not a `T`.
    pub fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>> {
        let field = fields(&self.0)?.into_iter().find(|field| field.name == name && field.value != Value::Omitted);
        field
            .map(text::value)
            .transpose()
            .map_err(|error| Error::new(ErrorKind::Program, format!("column {name}: {error}")))
    }
}

impl fmt::Debug for Columns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(fields(&self.0).into_iter().flatten().map(|field| (field.name, field.value))).finish()
    }
}

pub(super) fn decode<R: DeserializeOwned>(record: &RecordRef<'_>) -> Result<Change<R>, BoxError> {
    let (key, value) = (record.key().unwrap_or_default(), record.value().unwrap_or_default());
    decode_parts(key, value, fed_ms(record), Leniency::of(record.legacy()))
}

/// Returns the time of a change that a test has fed.
pub(super) fn fed_ms(record: &RecordRef<'_>) -> u64 {
    record.timestamp_ms().unwrap_or(0).max(0).unsigned_abs()
}

pub(super) fn is_fed(value: &[u8]) -> bool {
    value.starts_with(b"{") || value == b"null"
}

pub(super) fn decode_parts<R: DeserializeOwned>(
    key: &[u8],
    value: &[u8],
    fed_ms: u64,
    leniency: Leniency,
) -> Result<Change<R>, BoxError> {
    if is_fed(value) {
        return Ok(Change { time_ms: fed_ms, ..fed(key, value)? });
    }
    decode_with(key, value, |body| text::row(fields(body)?, &Json::Null, leniency))
}

pub(super) fn decode_raw(key: &[u8], value: &[u8]) -> Result<Change<Columns>, BoxError> {
    decode_with(key, value, |body| {
        Ok(fields(body)?.iter().all(|field| field.value != Value::Omitted).then(|| Columns(body.to_vec())))
    })
}

/// `convert` returns `None` for a row that lacks a value.
fn decode_with<R>(
    key: &[u8],
    value: &[u8],
    convert: impl Fn(&[u8]) -> Result<Option<R>, BoxError>,
) -> Result<Change<R>, BoxError> {
    let (header, body) = Header::split(value)?;
    let row = |whole: fn(R) -> ChangeKind<R>, partial: fn(Columns) -> ChangeKind<R>| -> Result<_, BoxError> {
        Ok(convert(body)?.map_or_else(|| partial(Columns(body.to_vec())), whole))
    };
    let text = || String::from_utf8_lossy(body).into_owned();
    let kind = match header.kind {
        Kind::Copied => row(ChangeKind::Copied, ChangeKind::PartialInsert)?,
        Kind::Insert => row(ChangeKind::Insert, ChangeKind::PartialInsert)?,
        Kind::Update => row(ChangeKind::Update, ChangeKind::PartialUpdate)?,
        Kind::Delete => ChangeKind::Delete,
        Kind::Truncate => ChangeKind::Truncate,
        Kind::SchemaChanged => ChangeKind::SchemaChanged(text()),
        Kind::CopyStarted => ChangeKind::CopyStarted { gap: (!body.is_empty()).then(text) },
        Kind::CopyFinished => ChangeKind::CopyFinished,
    };
    Ok(Change {
        kind,
        key: Columns(key.to_vec()),
        lsn: header.lsn.0,
        time_ms: header.time_ms,
        generation: header.generation,
    })
}

/// Decodes the input of a test: a key such as `shop=north,id=7`, and a row as JSON, or `null` for a delete.
fn fed<R: DeserializeOwned>(key: &[u8], row: &[u8]) -> Result<Change<R>, BoxError> {
    let mut columns = Vec::new();
    for column in str::from_utf8(key)?.split(',') {
        let (name, text) = column.split_once('=').ok_or("its key must name the primary key, as in `id=7`")?;
        Field { name, type_id: 0, value: Value::Text(text) }.write(&mut columns);
    }
    let kind = json::from_slice::<Option<R>>(row)?.map_or(ChangeKind::Delete, ChangeKind::Insert);
    Ok(Change { kind, key: Columns(columns), lsn: 0, time_ms: 0, generation: 0 })
}

impl<R: Serialize + DeserializeOwned + Send + 'static> TableChange for Change<R> {
    type Row = R;

    fn stamp(&self) -> Stamp {
        Stamp { time_ms: Some(self.time_ms), partition: 0, is_copy: matches!(self.kind, ChangeKind::Copied(_)) }
    }

    fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, R>>, BoxError> {
        let edit = match self.kind {
            ChangeKind::Copied(row) | ChangeKind::Insert(row) | ChangeKind::Update(row) => RowEdit::Put(row),
            ChangeKind::PartialUpdate(columns) => RowEdit::Patch(columns.0),
            ChangeKind::PartialInsert(_) | ChangeKind::Delete => RowEdit::Remove,
            ChangeKind::Truncate | ChangeKind::CopyFinished => {
                return Ok(Some(TableEdit::RemoveOlder(self.generation)));
            }
            ChangeKind::SchemaChanged(_) | ChangeKind::CopyStarted { .. } => return Ok(None),
        };
        Ok(Some(TableEdit::Row { key: text::key(fields(&self.key.0)?)?, generation: self.generation, edit }))
    }

    fn patch(row: &R, patch: &[u8]) -> Result<R, BoxError> {
        let lacks =
            "Postgres has omitted an unchanged value, and the stored row has no field with the name of its column";
        let (fields, before) = (fields(patch)?, serde_json::to_value(row)?);
        // JSON has null for NaN and infinity, which must not become `None`.
        let floats = [Type::FLOAT4_ARRAY, Type::FLOAT8_ARRAY, Type::NUMERIC_ARRAY];
        let mut omitted = fields.iter().filter(|field| field.value == Value::Omitted && field.is(&floats));
        if let Some(field) = omitted.find(|field| before.get(field.name).is_some_and(has_null)) {
            let (codec, mut stored, mut converted) = (Codec::<R>::new(), Vec::new(), Vec::new());
            codec.encode_stable(row, &mut stored)?;
            R::deserialize(&before).iter().try_for_each(|row| codec.encode_stable(row, &mut converted))?;
            if stored != converted {
                return Err(
                    format!("omitted column {} has NaN or infinity: read its elements as String", field.name).into()
                );
            }
        }
        Ok(text::row(fields, &before, Leniency::DECODED)?.ok_or(lacks)?)
    }
}

fn has_null(json: &Json) -> bool {
    json.is_null() || json.as_array().is_some_and(|elements| elements.iter().any(has_null))
}
