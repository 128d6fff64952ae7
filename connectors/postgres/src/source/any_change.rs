//! [`AnyChange`]: a record of a source with several tables, before its row is decoded.

use std::fmt;
use std::sync::Arc;

use millpond_connector::source::{RecordRef, WrongSetting};
use millpond_connector::{BoxError, Error, ErrorKind, Result};
use serde::de::DeserializeOwned;

use super::change::{self, Change, Columns};
use super::record::split_table;
use super::text::Leniency;

/// A change of one of several tables. On a stream, `of_table` picks and decodes those of one table.
///
/// ```
/// use millpond::postgres::{AnyChange, Change};
///
/// fn audit(change: &AnyChange) -> millpond::Result<Option<Change<serde_json::Value>>> {
///     change.of(change.table())
/// }
/// ```
#[derive(Clone)]
pub struct AnyChange {
    tables: Arc<[String]>,
    /// The name of its table, its key and its value.
    bytes: Arc<[u8]>,
    /// Where the first two end.
    ends: [usize; 2],
    fed_ms: u64,
    leniency: Leniency,
}

impl AnyChange {
    /// Returns the name of the table, as the source was given it.
    pub fn table(&self) -> &str {
        str::from_utf8(&self.bytes[..self.ends[0]]).expect("it was copied from a text")
    }

    /// Returns its key and its value.
    pub(super) fn encoded(&self) -> (&[u8], &[u8]) {
        (&self.bytes[self.ends[0]..self.ends[1]], &self.bytes[self.ends[1]..])
    }

    /// Returns the change with unconverted values, for bindings. A row with an omitted value is a partial one.
    pub fn raw(&self) -> Result<Change<Columns>> {
        let unreadable = |error| Error::new(ErrorKind::Program, format!("a change of table {}: {error}", self.table()));
        let (key, value) = self.encoded();
        change::decode_raw(key, value).map_err(unreadable)
    }

    /// Decodes a change of this table. Returns `None` for a change of another one.
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration) if the source has no such table, and [`Program`](ErrorKind::Program) if the
    /// row is not an `R`.
    pub fn of<R: DeserializeOwned>(&self, table: &str) -> Result<Option<Change<R>>> {
        let (AnyChange { tables, fed_ms, leniency, .. }, (key, value)) = (self, self.encoded());
        if self.table() == table {
            let unfit = |error: BoxError| {
                let kind = if error.is::<WrongSetting>() { ErrorKind::Configuration } else { ErrorKind::Program };
                Error::new(kind, format!("a row of table {table} does not fit: {error}"))
            };
            return change::decode_parts(key, value, *fed_ms, *leniency).map(Some).map_err(unfit);
        }
        // A schema can get any table later.
        match tables.is_empty() || tables.iter().any(|other| other == table) {
            true => Ok(None),
            false => {
                Err(Error::configuration(format!("the source has no table {table}: it has {}", tables.join(", "))))
            }
        }
    }
}

impl fmt::Debug for AnyChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnyChange").field("table", &self.table()).finish_non_exhaustive()
    }
}

/// `is_list` says whether keys name their table.
pub(super) fn decode(record: &RecordRef<'_>, tables: &Arc<[String]>, is_list: bool) -> Result<AnyChange, BoxError> {
    let (key, value) = (record.key().unwrap_or_default(), record.value().unwrap_or_default());
    let (table, key) = if !is_list {
        (tables[0].as_str(), key)
    } else if change::is_fed(value) {
        let found = str::from_utf8(key)?.split_once(':').map(|(table, key)| (table, key.as_bytes()));
        let found = found.filter(|(table, _)| tables.is_empty() || tables.iter().any(|known| known == table));
        found.ok_or("its key must begin with a table of the source, as in `orders:id=7`")?
    } else {
        split_table(key)?
    };
    Ok(AnyChange {
        tables: tables.clone(),
        bytes: [table.as_bytes(), key, value].concat().into(),
        ends: [table.len(), table.len() + key.len()],
        fed_ms: change::fed_ms(record),
        leniency: Leniency::of(record.legacy()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ChangeKind;
    use crate::source::record::{Field, Header, Kind, Value, table_field};

    #[test]
    fn a_raw_change_tells_null_from_an_omitted_value() {
        let mut row = Vec::new();
        for value in [Value::Text("7"), Value::Null, Value::Omitted] {
            Field { name: "c", type_id: 20, value }.write(&mut row);
        }
        let header = Header { kind: Kind::Update, lsn: Default::default(), time_ms: 0, generation: 3 };
        let record = header.record(table_field("t"), &row);
        let record = RecordRef::new("", 0, 0, record.value.as_deref()).with_key(record.key.as_deref());
        let change = decode(&record, &Arc::default(), true).unwrap().raw().unwrap();
        let ChangeKind::PartialUpdate(row) = &change.kind else { panic!("{change:?}") };
        assert_eq!(row.texts().unwrap(), [Some(Some("7")), Some(None), None].map(|text| ("c", 20, text)));
        assert_eq!(change.generation(), 3);
    }
}
