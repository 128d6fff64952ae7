//! The envelopes in which Debezium writes the changes of a table.

use std::marker::PhantomData;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use millpond_connector::source::{Decode, KeyedChange, RecordRef, RowEdit};
use millpond_connector::{BoxError, json};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::value::{Mismatch, Outcome, Time, Value, decimal};

/// Stands for a large value that an update has not changed.
const UNAVAILABLE: &str = "__debezium_unavailable_value";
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
    #[cfg(feature = "registry")]
    schemas: Option<crate::SchemaDecoder<()>>,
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
        Debezium {
            #[cfg(feature = "registry")]
            schemas: None,
            change: PhantomData,
        }
    }

    /// Also reads keys and values that have the id of a schema.
    #[cfg(feature = "registry")]
    pub fn with_registry(registry: &crate::SchemaRegistry) -> Self {
        Debezium { schemas: Some(registry.decoder()), change: PhantomData }
    }

    /// `key_of` gets the record of the key, and then its only column or a list of them.
    #[doc(hidden)]
    pub fn read(
        &self,
        record: &RecordRef<'_>,
        key_of: impl Fn(&Value<'_>, &Value<'_>) -> Outcome<K>,
        row_of: impl Fn(&Value<'_>) -> Outcome<R>,
    ) -> Result<DebeziumChange<K, R>, BoxError> {
        let row = record.value().map(|_| {
            self.part(record, |envelope| match envelope.field("op").and_then(Value::text).as_deref() {
                Some("r" | "c" | "u") => row_of(envelope.field("after").unwrap_or(&Value::Null)).map(Some),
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
        let key = self.part(&record.key_as_value(), |key| {
            let key = match key.fields().map(Vec::as_slice) {
                None => key_of(key, key),
                Some([(_, only)]) => key_of(key, only),
                Some(columns) => key_of(key, &Value::List(columns.iter().map(|(_, column)| column.clone()).collect())),
            };
            key.map_err(|error| error.within("key"))
        })?;
        Ok(DebeziumChange { key, row })
    }

    fn part<T>(&self, record: &RecordRef<'_>, then: impl Fn(&Value<'_>) -> Outcome<T>) -> Result<T, BoxError> {
        let of_json = |text: &[u8]| {
            let json: Json = json::from_slice(text)?;
            let (schema, payload) = json.get("schema").zip(json.get("payload")).unwrap_or((&Json::Null, &json));
            if schema.is_null() && record.is_key() && payload.as_object().is_some_and(|columns| columns.len() > 1) {
                return Ok(then(&Value::Map(serde_json::from_slice::<Columns>(text)?.0))?);
            }
            Ok(then(&with_decimals(typed(schema, payload)?)?)?)
        };
        #[cfg(feature = "registry")]
        if let Some(schemas) = self.schemas.as_ref().filter(|schemas| schemas.has_id(record)) {
            return schemas.read(record, |decoded| match decoded {
                crate::Decoded::Value(value) => Ok(then(&with_decimals(value)?)?),
                crate::Decoded::Json(text) => of_json(text),
            });
        }
        of_json(record.value().unwrap_or_default())
    }
}

/// The columns of a key without a schema, in their order, which `serde_json::Value` does not keep.
struct Columns(crate::value::Fields<'static>);

impl<'de> Deserialize<'de> for Columns {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Columns(Vec::new()))
    }
}

impl<'de> serde::de::Visitor<'de> for Columns {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the columns of a key")
    }

    fn visit_map<A: serde::de::MapAccess<'de>>(mut self, mut columns: A) -> Result<Self, A::Error> {
        while let Some((name, json)) = columns.next_entry::<String, Json>()? {
            self.0.push((name.into(), Value::of(&json).map_err(serde::de::Error::custom)?));
        }
        Ok(self)
    }
}

/// Returns what JSON means by a schema of Kafka Connect.
fn typed<'a>(schema: &'a Json, json: &'a Json) -> Outcome<Value<'a>> {
    let name = schema["name"].as_str().unwrap_or_default();
    if let Some(((kind, unit_ns), count)) = Time::of_connect(name).zip(json.as_i64()) {
        return Ok(Value::Time(Time { kind, count: count.into(), unit_ns }));
    }
    Ok(match (schema["type"].as_str().unwrap_or_default(), json) {
        ("struct", Json::Object(_)) => {
            let fields = schema["fields"].as_array().into_iter().flatten().map(|field| {
                let name = field["field"].as_str().unwrap_or_default();
                Ok((name.into(), typed(field, &json[name]).map_err(|error| error.within(name))?))
            });
            Value::Record(name.rsplit('.').next().unwrap_or(name), fields.collect::<Outcome<_>>()?)
        }
        ("array", Json::Array(parts)) => {
            Value::List(parts.iter().map(|part| typed(&schema["items"], part)).collect::<Outcome<_>>()?)
        }
        ("bytes", Json::String(text)) => {
            let bytes = BASE64_STANDARD.decode(text).map_err(Mismatch::new)?;
            match schema["parameters"]["scale"].as_str() {
                Some(scale) => decimal::read(&bytes, scale.parse().map_err(Mismatch::new)?)?,
                None => Value::Bytes(bytes.into()),
            }
        }
        // NaN and the infinities.
        ("float" | "double", Json::String(text)) => Value::Float(text.parse().map_err(Mismatch::new)?),
        _ => with_meaning(name, Value::of(json)?),
    })
}

/// The types of Debezium whose values stand for something else.
pub(crate) const MEANINGS: [&str; 3] =
    ["io.debezium.time.MicroDuration", "io.debezium.time.NanoDuration", "io.debezium.data.Json"];

pub(crate) fn with_meaning<'a>(name: &str, plain: Value<'a>) -> Value<'a> {
    match (MEANINGS.iter().position(|known| *known == name), plain) {
        (Some(_), Value::List(parts)) => Value::List(parts.into_iter().map(|part| with_meaning(name, part)).collect()),
        (Some(0), Value::Int(us)) => Value::Int(us).lasting(us * 1000),
        (Some(1), Value::Int(ns)) => Value::Int(ns).lasting(ns),
        (Some(2), Value::Text(text)) => match json::from_slice::<Json>(text.as_bytes()).map(|json| Value::of(&json)) {
            Ok(Ok(meant)) => Value::Text(text).meaning(meant),
            _ => Value::Text(text),
        },
        (_, plain) => plain,
    }
}

/// Replaces the records that stand for a `numeric` without a fixed scale.
fn with_decimals(value: Value<'_>) -> Outcome<Value<'_>> {
    Ok(match value {
        Value::Record("VariableScaleDecimal", _) => {
            let parts = value.field("value").and_then(Value::bytes).zip(value.field("scale").and_then(Value::int));
            let (unscaled, scale) = parts.ok_or_else(|| value.is_no("a decimal"))?;
            decimal::read(&unscaled, scale)?
        }
        Value::Record(name, fields) => Value::Record(
            name,
            fields.into_iter().map(|(name, part)| Ok((name, with_decimals(part)?))).collect::<Outcome<_>>()?,
        ),
        Value::List(parts) => Value::List(parts.into_iter().map(with_decimals).collect::<Outcome<_>>()?),
        other => other,
    })
}

impl<K: DeserializeOwned + Send + 'static, R: DeserializeOwned + Send + 'static> Decode for Debezium<K, R> {
    type Item = DebeziumChange<K, R>;

    fn decode(&self, record: &RecordRef<'_>) -> Result<Self::Item, BoxError> {
        self.read(
            record,
            |whole, columns| K::deserialize(whole).or_else(|_| K::deserialize(columns)),
            |row| R::deserialize(row),
        )
    }

    #[cfg(feature = "registry")]
    fn lookups(&self) -> millpond_connector::source::lookup::Lookups {
        let mut lookups = self.schemas.as_ref().map(Decode::lookups).unwrap_or_default();
        lookups.key.clone_from(&lookups.value);
        lookups
    }
}

/// Returns whether a column has the placeholder, in the form for its type.
#[doc(hidden)]
pub fn is_unavailable(column: &Value<'_>) -> bool {
    match column.plain() {
        Value::List(parts) if parts.len() == 1 => {
            is_unavailable(&parts[0]) || parts[0].text().as_deref() == Some(UNAVAILABLE_UUID)
        }
        Value::Map(entries) => entries.len() == 1 && entries[0].0 == UNAVAILABLE,
        // An `hstore` is JSON by default.
        Value::Text(text) => text == UNAVAILABLE || text.split('"').eq(["{", UNAVAILABLE, ":", UNAVAILABLE, "}"]),
        _ => column.bytes().as_deref() == Some(UNAVAILABLE.as_bytes()),
    }
}

#[doc(hidden)]
pub const LACKS_EARLIER_ROW: &str = "Debezium has left out a large value of a row, and the topic has no earlier version with that key. \
    Leave the column out of the type of the rows; or give the table REPLICA IDENTITY FULL, and copy it to a new topic";

impl<K: Send + 'static, R: Serialize + DeserializeOwned + Send + 'static> KeyedChange for DebeziumChange<K, R> {
    type Key = K;
    type Row = R;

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
