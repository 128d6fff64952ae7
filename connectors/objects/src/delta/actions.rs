//! The actions that this sink commits, as JSON.

use arrow_array::temporal_conversions::{date32_to_datetime, timestamp_ms_to_datetime};
use serde_json::{Value, json};

use super::paths;
use crate::table::scalar::{Partition, Scalar};
use crate::table::{DataFile, Layout, now_ms};

pub(super) fn commit_info(operation: &str, is_blind_append: bool) -> Value {
    json!({"commitInfo": {
        "timestamp": now_ms(),
        "operation": operation,
        "operationParameters": {},
        "isBlindAppend": is_blind_append,
        "engineInfo": concat!("Millpond/", env!("CARGO_PKG_VERSION")),
    }})
}

pub(super) fn add(file: &DataFile, partition_values: &Value, changes_data: bool) -> Value {
    let mut stats = json!({"numRecords": file.rows, "minValues": {}, "maxValues": {}, "nullCount": {}});
    for column in &file.statistics {
        let name = column.field.name();
        stats["nullCount"][name] = column.nulls.into();
        if let Some((min, max)) = column.bounds().and_then(|[min, max]| bound(min, 0).zip(bound(max, 999))) {
            stats["minValues"][name] = min;
            stats["maxValues"][name] = max;
        }
    }
    json!({"add": {
        "path": paths::encode(&file.path),
        "partitionValues": partition_values,
        "size": file.bytes,
        "modificationTime": now_ms(),
        "dataChange": changes_data,
        "stats": stats.to_string(),
    }})
}

/// Adds a file again with another deletion vector. Its bounds may then include deleted rows.
pub(super) fn add_again(add: &Value, vector: &Value, rows: u64) -> Value {
    let stats = add["stats"].as_str().and_then(|stats| serde_json::from_str(stats).ok());
    let (mut add, mut stats) = (add.clone(), stats.filter(Value::is_object).unwrap_or_default());
    (stats["numRecords"], stats["tightBounds"]) = (rows.into(), false.into());
    (add["stats"], add["deletionVector"], add["dataChange"]) = (stats.to_string().into(), vector.clone(), true.into());
    json!({"add": add})
}

pub(super) fn remove(add: &Value, changes_data: bool) -> Value {
    let mut action = json!({"remove": {
        "path": add["path"],
        "deletionTimestamp": now_ms(),
        "dataChange": changes_data,
        "extendedFileMetadata": true,
        "partitionValues": add["partitionValues"],
        "size": add["size"],
    }});
    if !add["deletionVector"].is_null() {
        action["remove"]["deletionVector"] = add["deletionVector"].clone();
    }
    action
}

/// Statistics have milliseconds. `round_us` is added before the rest is cut off.
fn bound(value: &Scalar<'_>, round_us: i64) -> Option<Value> {
    let time = match value {
        Scalar::Bool(value) => return Some(json!(value)),
        Scalar::Int(value) => return Some(json!(value)),
        Scalar::Long(value) => return Some(json!(value)),
        Scalar::Text(text) => return Some(json!(text)),
        Scalar::Date(days) => date32_to_datetime(*days)?.date().to_string(),
        Scalar::Decimal(_) | Scalar::Bytes(_) => return None,
        Scalar::Timestamp(us) | Scalar::LocalTimestamp(us) => {
            let time = timestamp_ms_to_datetime(us.checked_add(round_us)?.div_euclid(1000))?;
            let zone = if matches!(value, Scalar::Timestamp(_)) { "Z" } else { "" };
            format!("{}{zone}", time.format("%Y-%m-%dT%H:%M:%S%.3f"))
        }
    };
    // Readers do not parse years with a sign.
    (!time.starts_with(['+', '-'])).then(|| time.into())
}

/// Returns the names of the partition columns, with their values as text.
pub(super) fn partition_values<'a>(
    layout: &'a Layout,
    partition: &'a Partition,
) -> impl Iterator<Item = (&'a str, Option<String>)> {
    let names = layout.partition_by.iter().map(|(at, _)| layout.fields[*at].name().as_str());
    names.zip(partition.iter().map(|value| value.as_ref().and_then(Scalar::partition_text)))
}
