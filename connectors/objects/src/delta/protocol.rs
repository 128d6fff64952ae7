//! Which tables this sink can write, and what their properties mean.

use arrow_schema::{DataType, Fields};
use millpond_connector::{Error, Result};
use serde_json::{Value, json};

use super::interval::{DAY_MS, interval_ms};
use crate::table::schema::{self, Dialect, Slot, elements};
use crate::table::{Definition, now_ms, random, unsupported};

pub(super) const FILE_RETENTION: (&str, i64) = ("delta.deletedFileRetentionDuration", 7 * DAY_MS);
pub(super) const LOG_RETENTION: (&str, i64) = ("delta.logRetentionDuration", 30 * DAY_MS);

/// Features that this sink follows, or that ask nothing of it unless a property or a column uses them.
const KNOWN: [&str; 14] = [
    "appendOnly",
    "changeDataFeed",
    "checkConstraints",
    "clustering",
    "columnMapping",
    "deletionVectors",
    "domainMetadata",
    "generatedColumns",
    "identityColumns",
    "inCommitTimestamp",
    "invariants",
    "timestampNtz",
    "vacuumProtocolCheck",
    "variantType",
];
const VECTORS: (&str, &str) = ("delta.enableDeletionVectors", "deletionVectors");
/// The features that writer versions below 7 imply, each with its first version.
const IMPLIED: [(u64, &str); 7] = [
    (2, "appendOnly"),
    (2, "invariants"),
    (3, "checkConstraints"),
    (4, "changeDataFeed"),
    (4, "generatedColumns"),
    (5, "columnMapping"),
    (6, "identityColumns"),
];
/// Beginnings of keys, in the properties of a table or a column, and the features that they turn on.
const REFUSED: [(&str, &str); 6] = [
    ("delta.columnMapping.mode", "columnMapping"),
    ("delta.constraints.", "checkConstraints"),
    ("delta.generationExpression", "generatedColumns"),
    ("delta.identity.", "identityColumns"),
    ("delta.invariants", "invariants"),
    // Other programs would drop the marks of a writer that has been idle.
    ("delta.setTransactionRetentionDuration", "delta.setTransactionRetentionDuration"),
];
/// Delta's properties that a new table can get.
const SETTABLE: [&str; 6] = [
    VECTORS.0,
    "delta.appendOnly",
    "delta.checkpointInterval",
    "delta.enableExpiredLogCleanup",
    FILE_RETENTION.0,
    LOG_RETENTION.0,
];

/// Returns protocol and metadata of a new table without columns.
pub(super) fn create(definition: &Definition) -> Result<(Value, Value)> {
    if let Some(key) =
        definition.properties.keys().find(|key| key.starts_with("delta.") && !SETTABLE.contains(&&key[..]))
    {
        return Err(Error::configuration(format!(
            "this sink cannot create a table with `{key}`, only with {SETTABLE:?}"
        )));
    }
    let id = format!("{:032x}", random()?);
    let metadata = json!({
        "id": format!("{}-{}-4{}-8{}-{}", &id[..8], &id[8..12], &id[13..16], &id[17..20], &id[20..]),
        "format": {"provider": "parquet", "options": {}},
        "schemaString": schema::empty().to_string(),
        "partitionColumns": definition.partition_by,
        "configuration": definition.properties,
        "createdTime": now_ms(),
    });
    let plain = json!({"minReaderVersion": 1, "minWriterVersion": 2});
    Ok((if is_on(&metadata, VECTORS.0) { with_feature(&plain, VECTORS.1) } else { plain }, metadata))
}

pub(super) fn is_on(metadata: &Value, property: &str) -> bool {
    metadata["configuration"][property].as_str().is_some_and(|on| on.eq_ignore_ascii_case("true"))
}

/// Returns whether a writer may add deletion vectors.
pub(super) fn takes_vectors(protocol: &Value, metadata: &Value) -> bool {
    is_on(metadata, VECTORS.0) && features(protocol).any(|name| name == VECTORS.1)
}

/// Refuses a table with unsupported features. Returns its schema.
pub(super) fn check(protocol: &Value, metadata: &Value) -> Result<Value> {
    let (reader, writer) = (&protocol["minReaderVersion"], &protocol["minWriterVersion"]);
    if !matches!((reader.as_u64(), writer.as_u64()), (Some(1..=3), Some(1..=7))) {
        return Err(unsupported(&format!("reader version {reader} with writer version {writer}")));
    }
    let schema: Value = serde_json::from_str(metadata["schemaString"].as_str().unwrap_or_default())
        .map_err(|error| Error::configuration("the schema of the table is malformed").with_source(error))?;
    let mut refused: Vec<&str> = features(protocol).filter(|name| !KNOWN.contains(name)).collect();
    find_refused(&metadata["configuration"], &mut refused);
    find_refused(&schema, &mut refused);
    refused.sort_unstable();
    refused.dedup();
    if !refused.is_empty() {
        return Err(unsupported(&format!("`{}`", refused.join("` and `"))));
    }
    retention_ms(metadata, FILE_RETENTION)?;
    retention_ms(metadata, LOG_RETENTION)?;
    Ok(schema)
}

fn features(protocol: &Value) -> impl Iterator<Item = &str> {
    ["readerFeatures", "writerFeatures"]
        .into_iter()
        .flat_map(|list| elements(&protocol[list]))
        .filter_map(Value::as_str)
}

/// Returns the protocol that a table needs for these columns, if its own is not enough.
pub(super) fn upgraded(protocol: &Value, fields: &Fields) -> Option<Value> {
    const FEATURE: &str = "timestampNtz";
    let local = fields.filter_leaves(|_, leaf| matches!(leaf.data_type(), DataType::Timestamp(_, None)));
    (!local.is_empty() && features(protocol).all(|name| name != FEATURE)).then(|| with_feature(protocol, FEATURE))
}

fn with_feature(protocol: &Value, feature: &str) -> Value {
    let [mut readers, mut writers] =
        ["readerFeatures", "writerFeatures"].map(|list| elements(&protocol[list]).to_vec());
    let version = protocol["minWriterVersion"].as_u64().unwrap_or(0);
    writers.extend(IMPLIED.iter().filter(|(first, _)| (*first..7).contains(&version)).map(|(_, name)| json!(name)));
    if protocol["minReaderVersion"] != 3 {
        readers.extend(writers.iter().find(|name| *name == "columnMapping").cloned());
    }
    readers.push(feature.into());
    writers.push(feature.into());
    json!({"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": readers, "writerFeatures": writers})
}

fn find_refused(value: &Value, found: &mut Vec<&str>) {
    elements(value).iter().for_each(|element| find_refused(element, found));
    for (key, value) in value.as_object().into_iter().flatten() {
        let is_on = value != "none" && value != "false";
        found.extend(REFUSED.iter().filter(|(start, _)| is_on && key.starts_with(start)).map(|(_, name)| name));
        find_refused(value, found);
    }
}

/// Returns a property such as `interval 7 days`, or its default.
pub(super) fn retention_ms(metadata: &Value, (key, default_ms): (&str, i64)) -> Result<i64> {
    let Some(text) = metadata["configuration"][key].as_str() else { return Ok(default_ms) };
    interval_ms(&text.to_lowercase())
        .ok_or_else(|| Error::configuration(format!("`{key}` is `{text}`: set it to a time such as `interval 7 days`")))
}

/// How Delta writes schemas.
pub(super) struct Words;

fn nullable_key(slot: Slot) -> &'static str {
    match slot {
        Slot::Field => "nullable",
        Slot::Element => "containsNull",
        Slot::Key | Slot::Value => "valueContainsNull",
    }
}

impl Dialect for Words {
    fn name(&self, data: &DataType) -> Option<&'static str> {
        Some(match data {
            DataType::Int8 => "byte",
            DataType::Int16 => "short",
            DataType::Int32 => "integer",
            DataType::Timestamp(_, None) => "timestamp_ntz",
            DataType::Timestamp(..) => "timestamp",
            DataType::FixedSizeBinary(16) | DataType::Time64(_) => "string",
            DataType::List(_) => "array",
            _ => return None,
        })
    }

    fn key(&self, slot: Slot) -> &'static str {
        match slot {
            Slot::Field => "type",
            Slot::Element => "elementType",
            Slot::Key => "keyType",
            Slot::Value => "valueType",
        }
    }

    fn add(&mut self, holder: &mut Value, slot: Slot) -> Result<()> {
        if let Some(name) = holder["name"].as_str() {
            if name.contains([' ', ',', ';', '{', '}', '(', ')', '\n', '\t', '=']) {
                let what = format!("Delta allows no spaces and none of ,;{{}}()= in column `{name}`: rename it");
                return Err(Error::configuration(what));
            }
            holder["metadata"] = json!({});
        }
        holder[nullable_key(slot)] = true.into();
        Ok(())
    }

    fn is_required(&self, holder: &Value, slot: Slot) -> bool {
        holder[nullable_key(slot)] == false
    }

    fn id(&self, _: &Value, _: Slot) -> Option<i64> {
        None
    }
}
