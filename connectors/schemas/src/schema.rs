//! The text of a schema, with those that it refers to.

use millpond_connector::BoxError;
use serde::{Deserialize, Serialize};

use crate::value::Value;

/// A schema that is parsed for writing.
pub(crate) trait Writer: Send + Sync {
    fn name(&self) -> Option<String>;

    fn append(&self, value: &Value<'_>, out: &mut Vec<u8>) -> Result<(), BoxError>;
}

/// The source text of a schema.
///
/// ```
/// use millpond::schemas::Schema;
///
/// let money = Schema::protobuf(r#"syntax = "proto3"; message Money { int64 cents = 1; }"#);
/// let refund = Schema::protobuf(r#"syntax = "proto3"; import "money.proto"; message Sale {} message Refund { Money sum = 1; }"#)
///     .reference("money.proto", "money", money)
///     .message("Refund");
/// let others = [Schema::avro(r#""string""#), Schema::json(r#"{"type": "integer"}"#)];
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// As the registry names it.
    pub(crate) kind: String,
    pub(crate) text: String,
    pub(crate) references: Vec<Reference>,
    #[serde(skip)]
    pub(crate) message: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) schema: Schema,
}

pub(crate) const AVRO: &str = "AVRO";
pub(crate) const PROTOBUF: &str = "PROTOBUF";
pub(crate) const JSON: &str = "JSON";

impl Schema {
    pub(crate) fn new(kind: &str, text: impl Into<String>) -> Self {
        Schema { kind: kind.into(), text: text.into(), references: Vec::new(), message: None }
    }

    /// Takes the JSON of an `.avsc` file.
    pub fn avro(text: impl Into<String>) -> Self {
        Schema::new(AVRO, text)
    }

    /// Takes the text of a `.proto` file.
    pub fn protobuf(text: impl Into<String>) -> Self {
        Schema::new(PROTOBUF, text)
    }

    /// Takes a JSON Schema.
    pub fn json(text: impl Into<String>) -> Self {
        Schema::new(JSON, text)
    }

    /// Adds a schema that this one uses, and that the registry has under `subject`. `name` is the full name of an Avro type, the path of
    /// an `import`, or the target of a `$ref`.
    pub fn reference(mut self, name: impl Into<String>, subject: impl Into<String>, schema: Schema) -> Self {
        self.references.push(Reference { name: name.into(), subject: subject.into(), schema });
        self
    }

    /// Chooses a message of a `.proto` file by its name, such as `Order.Line`. Default: the first one.
    pub fn message(self, name: impl Into<String>) -> Self {
        Schema { message: Some(name.into()), ..self }
    }

    /// Returns the names and texts of all that it refers to. Each comes once, and after those that it needs.
    #[cfg(any(feature = "avro", feature = "protobuf", feature = "json-schema"))]
    pub(crate) fn needed(&self) -> Vec<(&str, &str)> {
        let mut all: Vec<(&str, &str)> = Vec::new();
        for Reference { name, schema, .. } in &self.references {
            for one in schema.needed().into_iter().chain([(&**name, &*schema.text)]) {
                if all.iter().all(|known| known.0 != one.0) {
                    all.push(one);
                }
            }
        }
        all
    }
}
