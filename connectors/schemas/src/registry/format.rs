//! Writes keys and values with the id of their schema.

use std::collections::HashMap;
use std::sync::{PoisonError, RwLock};

use millpond_connector::sink::{Format, is_option};
use millpond_connector::{BoxError, Error, ErrorKind, Result};
use serde::Serialize;

use super::{SchemaRegistry, lacks_feature, unusable};
use crate::schema::{self, Schema, Writer};
use crate::value::{Mismatch, Value};

/// A zero, and the id.
const PREFIX_BYTES: usize = 5;

/// The subject under which a registry has the schema of a sink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Subject {
    /// `TOPIC-value` or `TOPIC-key`.
    #[default]
    Topic,
    /// The full name of the record or the message, or the title of a JSON Schema.
    Record,
    /// The topic, a hyphen and that name.
    TopicAndRecord,
    /// This name.
    Named(String),
}

/// Writes keys or values by a schema. [`SchemaRegistry::format`] creates it.
///
/// ```
/// # use millpond::schemas::{Schema, SchemaRegistry, Subject};
/// let registry = SchemaRegistry::at("http://registry:8081");
/// let keys = registry.format(Schema::avro(r#""string""#))?.subject(Subject::Named("cards".into())).registered_only();
/// # Ok::<(), millpond::Error>(())
/// ```
pub struct SchemaFormat {
    registry: SchemaRegistry,
    schema: Schema,
    writer: Box<dyn Writer>,
    subject: Subject,
    may_register: bool,
    /// By topic.
    ids: RwLock<HashMap<String, u32>>,
}

impl SchemaRegistry {
    /// Returns a format for the keys or the values of a Kafka sink. The first record registers the schema, unless its subject has it.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn format(&self, schema: Schema) -> Result<SchemaFormat> {
        let writer: Result<Box<dyn Writer>, BoxError> = match &*schema.kind {
            #[cfg(feature = "avro")]
            schema::AVRO => crate::avro::Avro::parse(&schema).map(|parsed| Box::new(parsed) as _),
            #[cfg(feature = "protobuf")]
            schema::PROTOBUF => crate::protobuf::Protobuf::parse(&schema).map(|parsed| Box::new(parsed) as _),
            #[cfg(feature = "json-schema")]
            schema::JSON => crate::json_schema::JsonSchema::parse(&schema).map(|parsed| Box::new(parsed) as _),
            kind => Err(lacks_feature(kind)),
        };
        let (writer, registry) = (writer.map_err(|why| unusable(&schema, why))?, self.clone());
        Ok(SchemaFormat {
            registry,
            schema,
            writer,
            subject: Subject::Topic,
            may_register: true,
            ids: RwLock::default(),
        })
    }
}

impl SchemaFormat {
    /// Sets the subject. Default: [`Subject::Topic`].
    pub fn subject(self, subject: Subject) -> Self {
        SchemaFormat { subject, ..self }
    }

    /// Registers nothing: the pipeline stops if the subject lacks the schema.
    pub fn registered_only(self) -> Self {
        SchemaFormat { may_register: false, ..self }
    }

    /// Returns whether the schema is a JSON Schema.
    pub fn takes_json(&self) -> bool {
        self.schema.kind == schema::JSON
    }

    /// Returns the bytes of a value, which are JSON already if the format takes that. The id is left out: it may change while the value
    /// stays the same, and a replay does not know it.
    pub fn write_value(&self, value: &Value<'_>) -> Result<Vec<u8>> {
        let mut out = vec![0; PREFIX_BYTES];
        self.writer.append(value, &mut out).map(|()| out).map_err(does_not_fit)
    }

    fn id(&self, topic: &str, is_key: bool) -> Result<u32> {
        if let Some(id) = self.ids.read().unwrap_or_else(PoisonError::into_inner).get(topic) {
            return Ok(*id);
        }
        // Some registries refuse the second of two registrations at the same time.
        let mut ids = self.ids.write().unwrap_or_else(PoisonError::into_inner);
        let name = || {
            self.writer
                .name()
                .ok_or_else(|| Error::configuration("the schema has no name for its subject. Choose another subject"))
        };
        let subject = match &self.subject {
            Subject::Topic => format!("{topic}-{}", if is_key { "key" } else { "value" }),
            Subject::Record => name()?,
            Subject::TopicAndRecord => format!("{topic}-{}", name()?),
            Subject::Named(name) => name.clone(),
        };
        let entry = self.registry.entry(&subject, &self.schema, self.may_register)?;
        let id = entry["id"].as_u64().and_then(|id| id.try_into().ok());
        let id = id.ok_or_else(|| {
            Error::configuration(format!("the id of the schema in subject {subject} does not have 4 bytes"))
        })?;
        Ok(*ids.entry(topic.to_owned()).or_insert(id))
    }
}

fn does_not_fit(why: impl Into<BoxError>) -> Error {
    let why = why.into();
    let kind = why.downcast_ref::<Mismatch>().map_or(ErrorKind::Program, Mismatch::kind);
    Error::new(kind, "a record does not fit the schema of its sink").with_source(why)
}

impl<T: Serialize> Format<T> for SchemaFormat {
    fn encodes(&self, _: &T) -> bool {
        true
    }

    fn write(&self, value: &T) -> Result<Option<Vec<u8>>> {
        let value = match self.takes_json() {
            true => millpond_connector::sink::Json.write(value)?.map(|json| Value::Bytes(json.into())),
            false => Some(Value::of(value).map_err(does_not_fit)?)
                .filter(|value| !(*value == Value::Null && is_option::<T>())),
        };
        value.map(|value| self.write_value(&value)).transpose()
    }

    fn complete(&self, topic: &str, is_key: bool, written: &mut [u8]) -> Result<()> {
        self.id(topic, is_key).map(|id| written[1..PREFIX_BYTES].copy_from_slice(&id.to_be_bytes()))
    }
}

impl std::fmt::Debug for SchemaFormat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("SchemaFormat").field(&self.registry).field(&self.schema).finish()
    }
}
