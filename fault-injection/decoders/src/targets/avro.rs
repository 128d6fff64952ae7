//! The Avro values of Kafka's records.

use std::sync::LazyLock;

use crate::Schema;
use crate::check::within;
use crate::schemas::avro::Avro;

/// A recursive type with a branch for each kind of value.
const SCHEMA: &str = r#"{"type": "record", "name": "Any", "fields": [{"name": "value", "type": [
    "null", "boolean", "float", "double", "string", "Any",
    {"type": "array", "items": "Any"},
    {"type": "map", "values": {"type": "array", "items": "null"}},
    {"type": "enum", "name": "Kind", "symbols": ["a", "b"]},
    {"type": "int", "logicalType": "date"},
    {"type": "long", "logicalType": "timestamp-micros"},
    {"type": "bytes", "logicalType": "big-decimal"},
    {"type": "fixed", "name": "Price", "size": 4, "logicalType": "decimal", "precision": 9, "scale": 2},
    {"type": "fixed", "name": "Id", "size": 16, "logicalType": "uuid"},
    {"type": "fixed", "name": "Span", "size": 12, "logicalType": "duration"}
]}]}"#;

pub(super) fn run(input: &[u8]) {
    static AVRO: LazyLock<Avro> = LazyLock::new(|| Avro::parse(&Schema::avro(SCHEMA)).expect("it is valid"));
    // A datum may have 100,000 values that take no bytes.
    within((32 << 20) + 1024 * input.len(), input, |bytes| AVRO.read(bytes).map(drop));
}
