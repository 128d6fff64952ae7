//! [`Metadata`]: what the catalog says about a table, and whether this sink can write it.

use arrow_schema::{DataType, Field};
use millpond_connector::Result;
use serde_json::{Value, json};

use crate::shape::Shape;
use crate::table::schema::{self, Dialect, Slot, elements};
use crate::table::{Definition, Layout, unsupported};

pub(super) struct Metadata(pub(super) Value);

/// How records are written, and the schema that has all of their columns.
pub(super) struct Plan {
    pub(super) layout: Layout,
    pub(super) schema: Value,
    /// The highest id of a column so far.
    pub(super) last_id: i64,
}

impl Metadata {
    pub(super) fn location(&self) -> &str {
        self.0["location"].as_str().unwrap_or_default().trim_end_matches('/')
    }

    /// Returns a property that is a number.
    pub(super) fn number(&self, key: &str) -> Option<u64> {
        self.0["properties"][key].as_str()?.parse().ok()
    }

    /// Returns the current snapshot; null if there is none.
    pub(super) fn snapshot(&self) -> &Value {
        find(&self.0["snapshots"], "snapshot-id", &self.0["current-snapshot-id"])
    }

    pub(super) fn partition_spec(&self) -> &Value {
        find(&self.0["partition-specs"], "spec-id", &self.0["default-spec-id"])
    }

    pub(super) fn plan(&self, definition: &Definition, shape: &Shape) -> Result<Plan> {
        let table = &self.0;
        if table["format-version"] != 2 {
            return Err(unsupported(&format!("format version {} instead of 2", table["format-version"])));
        }
        for key in ["encryption.key-id", "write.data.path", "write.metadata.path"] {
            if !table["properties"][key].is_null() {
                return Err(unsupported(&format!("`{key}`")));
            }
        }
        let mut schema = find(&table["schemas"], "schema-id", &table["current-schema-id"]).clone();
        let mut words = Words { last_id: table["last-column-id"].as_i64().unwrap_or(0) };
        let fields = schema::merge(&mut words, &mut schema, &shape.fields, "")?;
        if table["last-column-id"] != words.last_id {
            let ids = elements(&table["schemas"]).iter().filter_map(|schema| schema["schema-id"].as_i64());
            schema["schema-id"] = ids.max().unwrap_or(0).saturating_add(1).into();
        }
        let mut names = Vec::new();
        for field in elements(&self.partition_spec()["fields"]) {
            if field["transform"] != "identity" {
                return Err(unsupported(&format!("the partition transform {}", field["transform"])));
            }
            let name = find(&schema["fields"], "id", &field["source-id"])["name"].as_str();
            names.push(name.ok_or_else(|| unsupported("a nested partition column"))?.to_owned());
        }
        let partition_by = schema::partition_columns(&fields, &names, &definition.partition_by)?;
        let layout = Layout { stored: (0..fields.len()).collect(), fields, partition_by, non_empty: Vec::new() };
        Ok(Plan { layout, schema, last_id: words.last_id })
    }
}

fn find<'a>(list: &'a Value, key: &str, id: &Value) -> &'a Value {
    elements(list).iter().find(|element| element[key] == *id).unwrap_or(&Value::Null)
}

/// Returns the request that creates a table, without its name.
pub(super) fn new_table(definition: &Definition, shape: &Shape) -> Result<Value> {
    let mut schema = schema::empty();
    let fields = schema::merge(&mut Words { last_id: 0 }, &mut schema, &shape.fields, "")?;
    let columns = schema::partition_columns(&fields, &definition.partition_by, &[])?;
    let spec = columns.into_iter().map(|at| &fields[at]).zip(1000..).map(
        |(field, id)| json!({"name": field.name(), "transform": "identity", "source-id": id_of(field), "field-id": id}),
    );
    // Otherwise each commit leaves a file that lists all snapshots.
    let mut properties = json!({"format-version": "2", "write.metadata.delete-after-commit.enabled": "true"});
    definition.properties.iter().for_each(|(key, value)| properties[key] = value.as_str().into());
    let spec = json!({"spec-id": 0, "fields": Value::from_iter(spec)});
    Ok(json!({"schema": schema, "partition-spec": spec, "properties": properties, "stage-create": false}))
}

pub(super) fn id_of(field: &Field) -> i64 {
    field.metadata().get("PARQUET:field_id").and_then(|id| id.parse().ok()).unwrap_or(0)
}

/// Returns a location as a URL. Catalogs spell a local one as `/a`, `file:/a` or `file:///a`.
pub(super) fn url_of(location: &str) -> String {
    match location.strip_prefix("file:").unwrap_or(location) {
        path if path.starts_with('/') => format!("file:///{}", path.trim_start_matches('/')),
        _ => location.to_owned(),
    }
}

/// How Iceberg writes schemas.
struct Words {
    last_id: i64,
}

impl Words {
    /// Returns the key of a slot's `id` or `required`.
    fn attribute(&self, slot: Slot, name: &str) -> String {
        if slot == Slot::Field { name.to_owned() } else { format!("{}-{name}", self.key(slot)) }
    }
}

impl Dialect for Words {
    fn name(&self, data: &DataType) -> Option<&'static str> {
        Some(match data {
            DataType::Int8 | DataType::Int16 | DataType::Int32 => "int",
            DataType::FixedSizeBinary(16) => "uuid",
            DataType::Time64(_) => "time",
            DataType::Timestamp(_, None) => "timestamp",
            DataType::Timestamp(..) => "timestamptz",
            DataType::List(_) => "list",
            _ => return None,
        })
    }

    fn key(&self, slot: Slot) -> &'static str {
        match slot {
            Slot::Field => "type",
            Slot::Element => "element",
            Slot::Key => "key",
            Slot::Value => "value",
        }
    }

    fn add(&mut self, holder: &mut Value, slot: Slot) -> Result<()> {
        self.last_id = self.last_id.saturating_add(1);
        holder[self.attribute(slot, "id")] = self.last_id.into();
        if slot != Slot::Key {
            holder[self.attribute(slot, "required")] = false.into();
        }
        Ok(())
    }

    fn is_required(&self, holder: &Value, slot: Slot) -> bool {
        holder[self.attribute(slot, "required")] == true
    }

    fn id(&self, holder: &Value, slot: Slot) -> Option<i64> {
        holder[self.attribute(slot, "id")].as_i64()
    }
}
