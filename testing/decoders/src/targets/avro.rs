//! The Avro values of Kafka's records with their schemas, and Debezium's JSON.

use std::sync::LazyLock;

use millpond_connector::source::{Decode, KeyedChange, RecordDetails, RecordRef};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::Schema;
use crate::check::within;
use crate::schemas::avro::Avro;
use crate::schemas::debezium::Debezium;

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
    let Some((&which, bytes)) = input.split_first() else { return };
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let [first, rest] = [lines.next(), lines.next()].map(Option::unwrap_or_default);
    let limit = (4 << 20) + 4096 * bytes.len();
    match which % 3 {
        0 => datum(&AVRO, bytes),
        1 => {
            if let Some(avro) = within(limit, first, |text| Avro::parse(&Schema::avro(String::from_utf8_lossy(text)))) {
                datum(&avro, rest);
            }
        }
        _ => {
            let record = RecordRef::new("a", 0, 0, Some(rest)).with_key(Some(first));
            within(limit, bytes, |_| Debezium::<Json, Json>::json().decode(&record)?.into_edit());
            let header = OldKey(first);
            let (moved, earlier) = (
                record.with_details(&header),
                Debezium::<Json, Json>::json().lookups().earlier.expect("it follows keys"),
            );
            within(limit, bytes, |_| {
                earlier.recall(
                    &[moved],
                    &|visit| {
                        [record, moved].iter().for_each(visit);
                        Ok(())
                    },
                    false,
                )
            });
        }
    }
}

fn datum(avro: &Avro, bytes: &[u8]) {
    // A datum may have 100,000 values that take no bytes.
    let limit = (32 << 20) + 1024 * bytes.len();
    let Some(value) = within(limit, bytes, |_| avro.read(bytes)) else { return };
    within(limit, bytes, |_| avro.read(&avro.evolve(&value, false)?).map(drop));
    drop(Json::deserialize(&value));
}

struct OldKey<'a>(&'a [u8]);

impl RecordDetails for OldKey<'_> {
    fn header(&self, index: usize) -> Option<(&str, Option<&[u8]>)> {
        (index == 0).then_some(("__debezium.oldkey", Some(self.0)))
    }
}
