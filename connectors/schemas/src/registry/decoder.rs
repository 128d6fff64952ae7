//! Reads keys and values that name their schema.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::source::lookup::{Answer, Lookup, Lookups};
use millpond_connector::source::{Decode, RecordRef};
use millpond_connector::{BoxError, Error, ErrorKind, Result, guard};
use serde::de::DeserializeOwned;

use super::prefix::{path_of, split};
use super::{SchemaRegistry, lacks_feature, unusable};
use crate::schema::{self, Schema};
use crate::value::Value;

/// Maximum number of schemas that a decoder keeps.
const CACHED: usize = 1_000;

/// Decodes Avro, Protobuf and JSON Schema, whichever a record has. [`SchemaRegistry::decoder`] creates it.
pub struct SchemaDecoder<T> {
    schemas: Arc<Schemas>,
    reader: Option<Parsed>,
    item: PhantomData<fn() -> T>,
}

/// A decoded record.
pub enum Decoded<'a> {
    /// A value of Avro or Protobuf.
    Value(Value<'a>),
    /// With its schema, or null.
    Json(&'a [u8], &'a serde_json::Value),
}

enum Parsed {
    #[cfg(feature = "avro")]
    Avro(Box<crate::avro::Avro>),
    #[cfg(feature = "protobuf")]
    Protobuf(crate::protobuf::Protobuf),
    Json(serde_json::Value),
}

impl Parsed {
    fn of(schema: &Schema) -> Result<Parsed> {
        let parsed = match &*schema.kind {
            #[cfg(feature = "avro")]
            schema::AVRO => crate::avro::Avro::parse(schema).map(|avro| Parsed::Avro(avro.into())),
            #[cfg(feature = "protobuf")]
            schema::PROTOBUF => crate::protobuf::Protobuf::parse(schema).map(Parsed::Protobuf),
            schema::JSON => Ok(Parsed::Json(serde_json::from_str(&schema.text).unwrap_or_default())),
            kind => Err(lacks_feature(kind)),
        };
        parsed.map_err(|why| unusable(schema, why))
    }

    /// A schema that cannot be used fails the task, because it says nothing about the record.
    #[inline]
    fn in_answer(answer: &Answer) -> Option<&Parsed> {
        let parse = || {
            let damaged = |error| Error::new(ErrorKind::Restore, "a schema in a plan is damaged").with_source(error);
            let parsed = serde_json::from_slice(&answer.bytes).map_err(damaged).and_then(|schema| Parsed::of(&schema));
            Box::new(parsed.unwrap_or_else(|error| guard::fail(error))) as _
        };
        if answer.bytes.is_empty() { None } else { answer.parsed.get_or_init(parse).downcast_ref() }
    }
}

impl SchemaRegistry {
    /// Returns a decoder for values or keys. Fields are matched by name: those that `T` lacks are ignored, and those that a record lacks
    /// need an `Option` or a default. For an `Option<T>`, a tombstone is `None`.
    pub fn decoder<T>(&self) -> SchemaDecoder<T> {
        let schemas = Arc::new(Schemas { registry: self.clone(), cache: Mutex::default() });
        SchemaDecoder { schemas, reader: None, item: PhantomData }
    }
}

impl<T> SchemaDecoder<T> {
    /// Converts each record to this version of its schema first. Avro then uses its defaults and aliases, and Protobuf its names.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn reader_schema(self, schema: Schema) -> Result<Self> {
        Ok(SchemaDecoder { reader: Some(Parsed::of(&schema)?), ..self })
    }

    /// Returns whether the record begins with the id of a schema.
    pub fn has_id(&self, record: &RecordRef<'_>) -> bool {
        parts(record).is_some()
    }

    /// Decodes a record, and passes it to `then`.
    #[inline]
    pub fn read<R>(
        &self,
        record: &RecordRef<'_>,
        then: impl FnOnce(Decoded<'_>) -> Result<R, BoxError>,
    ) -> Result<R, BoxError> {
        let value = record.value().ok_or("it has no value")?;
        let Some([id, _path, body]) = parts(record) else {
            return if record.is_fed() {
                then(Decoded::Json(value, &serde_json::Value::Null))
            } else {
                Err("it has no id of a schema".into())
            };
        };
        let asked;
        let answer = match record.answer(id) {
            Some(answer) => answer,
            None => {
                asked = self
                    .schemas
                    .ask(id, record.topic(), record.is_key())
                    .unwrap_or_else(|error| guard::fail(error.or_later()));
                &asked
            }
        };
        let writer = Parsed::in_answer(answer).ok_or_else(|| format!("the schema registry has no {}", path_of(id)))?;
        match (writer, &self.reader) {
            (Parsed::Json(schema), _) => then(Decoded::Json(body, schema)),
            #[cfg(feature = "avro")]
            (Parsed::Avro(writer), Some(Parsed::Avro(reader))) => then(Decoded::Value(
                reader.read(&reader.evolve(&writer.read(body)?, record.legacy().records.avro_ignores_names)?)?,
            )),
            #[cfg(feature = "avro")]
            (Parsed::Avro(writer), _) => then(Decoded::Value(writer.read(body)?)),
            #[cfg(feature = "protobuf")]
            (Parsed::Protobuf(writer), reader) => {
                let reader = if let Some(Parsed::Protobuf(reader)) = reader { reader } else { writer };
                then(Decoded::Value(writer.read(
                    reader,
                    _path,
                    body,
                    record.legacy().records.protobuf_counts_entries,
                )?))
            }
        }
    }
}

impl<T: DeserializeOwned + Send + 'static> Decode for SchemaDecoder<T> {
    type Item = T;

    fn decode(&self, record: &RecordRef<'_>) -> Result<T, BoxError> {
        if record.value().is_none() && millpond_connector::sink::is_option::<T>() {
            return Ok(T::deserialize(&Value::Null)?);
        }
        self.read(record, |decoded| match decoded {
            Decoded::Value(value) => Ok(T::deserialize(&value)?),
            Decoded::Json(json, _) => millpond_connector::json::from_slice(json),
        })
    }

    fn lookups(&self) -> Lookups {
        Lookups { value: Some(self.schemas.clone()), ..Lookups::default() }
    }
}

impl<T> std::fmt::Debug for SchemaDecoder<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SchemaDecoder").field(&self.schemas.registry).finish()
    }
}

#[inline]
fn parts<'a>(record: &RecordRef<'a>) -> Option<[&'a [u8]; 3]> {
    split(record.value()?, record.header(if record.is_key() { "__key_schema_id" } else { "__value_schema_id" }))
}

/// An id, and the subject of its topic.
type Asked = (Vec<u8>, String);

struct Schemas {
    registry: SchemaRegistry,
    cache: Mutex<HashMap<Asked, Arc<Answer>>>,
}

impl Lookup for Schemas {
    fn question<'a>(&self, record: &RecordRef<'a>) -> Option<&'a [u8]> {
        parts(record).map(|[id, ..]| id)
    }

    fn ask(&self, id: &[u8], topic: &str, is_for_key: bool) -> Result<Arc<Answer>> {
        let asked = (id.to_vec(), format!("{topic}-{}", if is_for_key { "key" } else { "value" }));
        let cache = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = cache().get(&asked) {
            return Ok(known.clone());
        }
        let Some(schema) = self.registry.fetch(&path_of(id), &asked.1)? else { return Ok(Arc::default()) };
        let answer = Answer::of(millpond_connector::json::to_vec(&schema)?);
        let mut cache = cache();
        if cache.len() == CACHED {
            cache.clear();
        }
        Ok(cache.entry(asked).or_insert(answer).clone())
    }
}
