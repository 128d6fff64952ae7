//! The stored form of a change (crates/engine/FORMAT.md). It names its columns, so it can be decoded after any change of the schema.

use millpond_connector::Result;
use millpond_connector::bytes::Reader;
use millpond_connector::source::OwnedRecord;
use serde::{Deserialize, Serialize};

use super::position::Lsn;

/// Raise the version of receiver blocks with it, or an older program could skip the new changes as malformed.
pub(super) const VERSION: u8 = 1;
/// The body of `CopyFinished`, if the source has never had older rows of the table.
pub(super) const FIRST_COPY: &[u8] = b"first";
/// More than the log needs for a record besides its key and value.
const OVERHEAD_BYTES: usize = 16;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) type_id: u32,
    pub(super) modifier: i32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Value<'a> {
    Null,
    /// A large value that an update has not changed. Postgres does not log it again.
    Omitted,
    Text(&'a str),
}

impl<'a> Value<'a> {
    pub(super) fn text(self) -> Option<&'a str> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    /// Returns the text of a value in a key, which always has one.
    pub(super) fn to_text(self) -> String {
        self.text().unwrap_or_default().to_owned()
    }
}

/// A value with its column.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    pub(super) name: &'a str,
    pub(super) type_id: u32,
    pub(super) value: Value<'a>,
}

impl Field<'_> {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let text = |text: &str, out: &mut Vec<u8>| {
            out.extend((text.len() as u32).to_le_bytes());
            out.extend(text.as_bytes());
        };
        text(self.name, out);
        out.extend(self.type_id.to_le_bytes());
        match self.value {
            Value::Null => out.push(0),
            Value::Omitted => out.push(1),
            Value::Text(value) => {
                out.push(2);
                text(value, out);
            }
        }
    }
}

/// Reads the fields of a key or a row.
pub(super) fn fields(bytes: &[u8]) -> Result<Vec<Field<'_>>> {
    let (mut rest, mut fields) = (bytes, Vec::with_capacity(8));
    while !rest.is_empty() {
        let mut bytes = Reader::new("a row from Postgres", rest);
        let (name, type_id) = (bytes.str()?, bytes.u32()?);
        let value = match bytes.u8()? {
            0 => Value::Null,
            1 => Value::Omitted,
            2 => Value::Text(bytes.str()?),
            other => return Err(bytes.broken(&format!("a value of kind {other}"))),
        };
        fields.push(Field { name, type_id, value });
        rest = bytes.rest();
    }
    Ok(fields)
}

/// Returns the field that begins each key of a source with several tables. No column has an empty name.
pub(super) fn table_field(table: &str) -> Vec<u8> {
    let mut out = Vec::new();
    Field { name: "", type_id: 0, value: Value::Text(table) }.write(&mut out);
    out
}

/// Divides such a key into the table and the primary key.
pub(super) fn split_table(key: &[u8]) -> Result<(&str, &[u8])> {
    let mut bytes = Reader::new("a key from Postgres", key);
    match (bytes.str()?, bytes.u32()?, bytes.u8()?) {
        ("", 0, 2) => Ok((bytes.str()?, bytes.rest())),
        _ => Err(bytes.broken("no name of a table")),
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Copied = 0,
    Insert = 1,
    Update = 2,
    Delete = 3,
    Truncate = 4,
    SchemaChanged = 5,
    CopyStarted = 6,
    CopyFinished = 7,
}

#[derive(Clone, Copy)]
pub(super) struct Header {
    pub(super) kind: Kind,
    pub(super) lsn: Lsn,
    pub(super) time_ms: u64,
    pub(super) generation: u64,
}

impl Header {
    /// Returns a record. `body` is a row, a text or empty.
    pub(super) fn record(&self, key: Vec<u8>, body: &[u8]) -> OwnedRecord {
        let numbers = [self.lsn.0, self.time_ms, self.generation].map(u64::to_le_bytes);
        let value = [&[VERSION, self.kind as u8], numbers.as_flattened(), body].concat();
        OwnedRecord { key: Some(key), value: Some(value), ..OwnedRecord::default() }
    }

    /// Divides the value of a record into header and body.
    pub(super) fn split(value: &[u8]) -> Result<(Header, &[u8])> {
        use Kind::*;
        let mut bytes = Reader::new("a change from Postgres", value);
        bytes.version(VERSION)?;
        let kind = bytes.u8()?;
        let kinds = [Copied, Insert, Update, Delete, Truncate, SchemaChanged, CopyStarted, CopyFinished];
        let kind = *kinds.get(usize::from(kind)).ok_or_else(|| bytes.unknown("kind", kind))?;
        Ok((Header { kind, lsn: Lsn(bytes.u64()?), time_ms: bytes.u64()?, generation: bytes.u64()? }, bytes.rest()))
    }
}

/// Returns an upper bound for the size of a record in the log.
pub(super) fn size_bytes(record: &OwnedRecord) -> usize {
    OVERHEAD_BYTES + [&record.key, &record.value].into_iter().flatten().map(Vec::len).sum::<usize>()
}

/// The columns of rows as the server sends them.
pub(super) struct Layout {
    pub(super) columns: Vec<Column>,
    /// For each column, the type that its values have in records.
    pub(super) types: Vec<u32>,
    /// Indices of the columns of the primary key, in its order.
    pub(super) key: Vec<usize>,
    /// Indices of the columns that are not skipped.
    pub(super) kept: Vec<usize>,
}

impl Layout {
    /// Encodes some values of a row. `values` must have one for each column.
    pub(super) fn encode(&self, indices: &[usize], values: &[Value<'_>]) -> Vec<u8> {
        let mut out = Vec::with_capacity(indices.len() * 48);
        self.write(indices, values, &mut out);
        out
    }

    pub(super) fn write(&self, indices: &[usize], values: &[Value<'_>], out: &mut Vec<u8>) {
        for &at in indices {
            Field { name: &self.columns[at].name, type_id: self.types[at], value: values[at] }.write(out);
        }
    }
}

/// Returns the values of an encoded key.
pub(super) fn key_texts(key: &[u8]) -> Result<Vec<String>> {
    Ok(fields(key)?.into_iter().map(|field| field.value.to_text()).collect())
}

/// Fills the omitted values of an encoded row from another version of it. A column that `other` lacks was dropped, and is left
/// out.
pub(super) fn complete(row: &[u8], other: &[u8]) -> Result<Vec<u8>> {
    let (other, mut out) = (fields(other)?, Vec::with_capacity(row.len()));
    for field in fields(row)? {
        match field.value {
            Value::Omitted => {
                other.iter().filter(|other| other.name == field.name).for_each(|other| other.write(&mut out))
            }
            _ => field.write(&mut out),
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_version_or_kind_is_called_newer() {
        for bytes in [[VERSION + 1, 1], [VERSION, 200]] {
            let Err(error) = Header::split(&bytes) else { panic!("it was accepted") };
            assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
        }
    }
}
