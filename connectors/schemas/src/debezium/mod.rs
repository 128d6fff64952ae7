//! The envelopes in which Debezium writes the changes of a table.

mod converters;
mod moves;

use std::cell::OnceCell;
use std::marker::PhantomData;
use std::sync::Arc;

use millpond_connector::source::lookup::Lookups;
use millpond_connector::source::{Decode, KeyedChange, RecordRef, RowEdit, WrongSetting};
use millpond_connector::{BoxError, json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::converters::Converter;
#[cfg(feature = "avro")]
pub(crate) use self::converters::{MEANINGS, counted, with_meaning};
use crate::value::{Mismatch, Outcome, Time, TimeKind, Value};

/// Stands for a large value that an update has not changed.
const UNAVAILABLE: &str = "__debezium_unavailable_value";
/// The same for bytes, in JSON without a schema.
const UNAVAILABLE_BASE64: &str = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ==";
/// The same in an array of UUIDs: the MD5 hash of that text, as a UUID of version 3.
const UNAVAILABLE_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";

/// Decodes Debezium's changes of a table with the primary key `K` and the rows `R`. For several columns, `K` is a tuple or a struct.
///
/// ```
/// # use millpond::prelude::*;
/// use millpond::schemas::{Debezium, SchemaRegistry};
/// # #[derive(Clone, serde::Serialize, serde::Deserialize)]
/// # struct Item { stock: i32 }
/// # fn f(graph: &Graph<'_>, registry: SchemaRegistry) {
/// let changes = KafkaSource::subscribe("kafka:9092", ["shop.public.items"]);
/// let items = graph.table("items", changes.with_decoder(Debezium::<i32, Item>::json()));
/// let in_avro = Debezium::<i32, Item>::with_registry(&registry);
/// # }
/// ```
#[derive(Debug)]
pub struct Debezium<K, R> {
    converter: Arc<Converter>,
    change: PhantomData<fn() -> (K, R)>,
}

/// A row after a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DebeziumChange<K, R> {
    /// The primary key.
    pub key: K,
    /// `None` if the row was deleted. A large value that has not changed is Debezium's placeholder, which a table replaces.
    pub row: Option<R>,
}

impl<K, R> Debezium<K, R> {
    /// Reads the output of Kafka Connect's `JsonConverter`. Decimals, dates and times need the schemas that it writes by default.
    pub fn json() -> Self {
        Debezium { converter: Arc::default(), change: PhantomData }
    }

    /// Also reads keys and values that have the id of a schema.
    #[cfg(feature = "registry")]
    pub fn with_registry(registry: &crate::SchemaRegistry) -> Self {
        Debezium { converter: Arc::new(Converter { schemas: Some(registry.decoder()) }), change: PhantomData }
    }

    /// `key_of` gets the record of the key, and then its only column or a list of them.
    pub fn read(
        &self,
        record: &RecordRef<'_>,
        key_of: impl Fn(&Value<'_>, &Value<'_>) -> Outcome<K>,
        row_of: impl Fn(&Value<'_>) -> Outcome<R>,
    ) -> Result<DebeziumChange<K, R>, BoxError> {
        let row = record.value().map(|_| {
            self.converter.part(record, |envelope| match envelope.field("op").and_then(Value::text).as_deref() {
                Some("r" | "c" | "u") => self
                    .converter
                    .with_moved_values(record, envelope.field("after").unwrap_or(&Value::Null), &row_of)
                    .map(Some),
                // Its `before` has made-up values.
                Some("d") => Ok(None),
                Some("t") => Err(Mismatch::new(
                    "the table was truncated, which has no place among the changes in other partitions",
                )),
                _ => Err(Mismatch::new("it is no envelope of Debezium with a change of a row")),
            })
        });
        let row = row.transpose()?.flatten();
        record.key().ok_or("it has no key. Give its table a primary key")?;
        let key = self.converter.part(&record.key_as_value(), |key| {
            let key = match key.fields().map(Vec::as_slice) {
                None => key_of(key, key),
                Some([(_, only)]) => key_of(key, only),
                Some(columns) => key_of(key, &Value::List(columns.iter().map(|(_, column)| column.clone()).collect())),
            };
            key.map_err(|error| error.within("key"))
        })?;
        Ok(DebeziumChange { key, row })
    }
}

impl<K: DeserializeOwned + Send + 'static, R: DeserializeOwned + Send + 'static> Decode for Debezium<K, R> {
    type Item = DebeziumChange<K, R>;

    fn decode(&self, record: &RecordRef<'_>) -> Result<Self::Item, BoxError> {
        let omitted = OnceCell::new();
        let change = self.read(
            record,
            |whole, columns| K::deserialize(whole).or_else(|_| K::deserialize(columns)),
            |row| {
                R::deserialize(row).inspect(|_| {
                    omitted.get_or_init(|| record.refuses_placeholders().then(|| omitted_field::<R>(row)).flatten());
                })
            },
        )?;
        let Some(Some(column)) = omitted.get() else { return Ok(change) };
        Err(WrongSetting(format!(
            "column `{column}` has Debezium's placeholder for a large value that an update has left out. Read the topic with \
             `table`, and use its `updates`. Or leave the column out of the type of the rows"
        ))
        .into())
    }

    fn lookups(&self) -> Lookups {
        let lookups = Lookups { earlier: Some(self.converter.clone()), ..Lookups::default() };
        #[cfg(feature = "registry")]
        if let Some(Lookups { value, .. }) = self.converter.schemas.as_ref().map(Decode::lookups) {
            return Lookups { key: value.clone(), value, ..lookups };
        }
        lookups
    }
}

/// Returns a column with the placeholder for which `R` has a field.
fn omitted_field<R: DeserializeOwned>(row: &Value<'_>) -> Option<String> {
    let columns = row.fields()?;
    let is_read = |at: &usize| {
        let mut probe = columns.clone();
        // No field can take this.
        probe[*at].1 = Value::Time(Time { kind: TimeKind::Date, count: i128::MAX, unit_ns: Time::DAY });
        R::deserialize(&Value::Map(probe)).is_err()
    };
    (0..columns.len()).filter(|at| is_unavailable(&columns[*at].1)).find(is_read).map(|at| columns[at].0.to_string())
}

/// Returns whether a column has the placeholder, in the form for its type.
pub fn is_unavailable(column: &Value<'_>) -> bool {
    match column.plain() {
        Value::List(parts) if parts.len() == 1 => {
            is_unavailable(&parts[0]) || parts[0].text().as_deref() == Some(UNAVAILABLE_UUID)
        }
        Value::Map(entries) => entries.len() == 1 && entries[0].0 == UNAVAILABLE,
        Value::Text(text) if text == UNAVAILABLE_BASE64 => true,
        // An `hstore` is JSON by default.
        Value::Text(text) => text == UNAVAILABLE || text.split('"').eq(["{", UNAVAILABLE, ":", UNAVAILABLE, "}"]),
        _ => column.bytes().as_deref() == Some(UNAVAILABLE.as_bytes()),
    }
}

/// The reason for refusing a record whose large value is unknown.
pub const LACKS_EARLIER_ROW: &str = "Debezium has left out a large value of a row, and the topic has no earlier version with that key. \
    Leave the column out of the type of the rows; or give the table REPLICA IDENTITY FULL, and copy it to a new topic";

impl<K: Send + 'static, R: Serialize + DeserializeOwned + Send + 'static> KeyedChange for DebeziumChange<K, R> {
    type Key = K;
    type Row = R;
    const HAS_PLACEHOLDERS: bool = true;

    fn into_edit(self) -> Result<(K, RowEdit<R>), BoxError> {
        let Some(row) = self.row else { return Ok((self.key, RowEdit::Remove)) };
        let is_partial = Value::of(&row)?.fields().into_iter().flatten().any(|(_, column)| is_unavailable(column));
        Ok((self.key, if is_partial { RowEdit::Patch(json::to_vec(&row)?) } else { RowEdit::Put(row) }))
    }

    fn patch(row: Option<&R>, patch: &[u8]) -> Result<R, BoxError> {
        let (old, new) = (Value::of(row.ok_or(LACKS_EARLIER_ROW)?)?, Value::of(&json::from_slice::<R>(patch)?)?);
        let columns = new.fields().into_iter().flatten().map(|(name, column)| {
            (
                name.clone(),
                if is_unavailable(column) { old.field(name).unwrap_or(&Value::Null) } else { column }.clone(),
            )
        });
        Ok(R::deserialize(&Value::Map(columns.collect()))?)
    }
}
