//! Records with a schema for Millpond: Avro, Protobuf and JSON Schema, with a schema registry.
//!
//! Use the `millpond` crate, which re-exports this one as `millpond::schemas`.

#[cfg(feature = "avro")]
mod avro;
mod debezium;
#[cfg(feature = "json-schema")]
mod json_schema;
#[cfg(feature = "protobuf")]
mod protobuf;
#[cfg(feature = "registry")]
mod registry;
#[cfg(feature = "registry")]
mod schema;
pub use millpond_values::cells as value;
#[cfg(any(feature = "avro", feature = "protobuf"))]
mod zigzag;

pub use debezium::{Debezium, DebeziumChange, LACKS_EARLIER_ROW, is_unavailable};
#[cfg(feature = "registry")]
pub use registry::{Decoded, SchemaDecoder, SchemaFormat, SchemaRegistry, Subject};
#[cfg(feature = "registry")]
pub use schema::Schema;
