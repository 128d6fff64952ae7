//! [`Metadata`]: what the catalog says about a table, and whether this sink can write it.
//!
//! It has at most 256 MiB, like every answer of the catalog, and `serde_json` limits it to 128 levels.

use std::collections::BTreeSet;

use arrow_schema::{DataType, Field, Fields};
use millpond_connector::{Error, Result};
use serde_json::{Value, json};

use super::{avro, ids};
use crate::shape::Shape;
use crate::table::schema::{self, Dialect, PartitionColumn, Slot, elements};
use crate::table::transform::Transform;
use crate::table::{Definition, Layout, malformed, unsupported};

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
        self.spec(&self.0["default-spec-id"])
    }

    pub(super) fn spec(&self, id: &Value) -> &Value {
        find(&self.0["partition-specs"], "spec-id", id)
    }

    /// Returns the folder for new `data` or `metadata` files, relative to the table. Unless it is empty, it ends with a slash.
    pub(super) fn folder(&self, kind: &str) -> Result<String> {
        let key = format!("write.{kind}.path");
        let Some(path) = self.0["properties"][&key].as_str() else { return Ok(format!("{kind}/")) };
        let [folder, table] = [path, self.location()].map(|path| url_of(path.trim_end_matches('/')) + "/");
        folder
            .strip_prefix(&table)
            .map(str::to_owned)
            .ok_or_else(|| unsupported(&format!("a `{key}` outside of its location")))
    }

    pub(super) fn plan(&self, definition: &Definition, shape: &Shape) -> Result<Plan> {
        let table = &self.0;
        if table["format-version"] != 2 {
            return Err(unsupported(&format!("format version {} instead of 2", table["format-version"])));
        }
        if !table["properties"]["encryption.key-id"].is_null() {
            return Err(unsupported("`encryption.key-id`"));
        }
        self.folder("data").and(self.folder("metadata"))?;
        let current = &table["current-snapshot-id"];
        if !current.is_null() && *current != -1 && self.snapshot().is_null() {
            return Err(malformed(&format!("its current snapshot {current} is missing")));
        }
        let mut schema = find(&table["schemas"], "schema-id", &table["current-schema-id"]).clone();
        let mut words =
            Words { last_id: table["last-column-id"].as_i64().unwrap_or(0), schemas: elements(&table["schemas"]) };
        let fields = schema::merge(&mut words, &mut schema, &shape.fields, "")?;
        if table["last-column-id"] != words.last_id {
            ids::check_last(table)?;
            let ids = elements(&table["schemas"]).iter().filter_map(|schema| schema["schema-id"].as_i64());
            schema["schema-id"] = ids.max().unwrap_or(0).saturating_add(1).into();
        }
        ids::check_schema(&schema)?;
        ids::check_spec(self.partition_spec())?;
        check_partition_names(self.partition_spec())?;
        let mut columns = Vec::new();
        for field in elements(&self.partition_spec()["fields"]) {
            let transform = field["transform"].as_str().and_then(Transform::parse);
            let transform =
                transform.ok_or_else(|| unsupported(&format!("the partition transform {}", field["transform"])))?;
            // The records may still have an earlier name of the column.
            let at = fields.iter().position(|own| field["source-id"] == id_of(own));
            let own = at.map(|at| fields[at].name().as_str());
            let name = own.or(find(&schema["fields"], "id", &field["source-id"])["name"].as_str());
            let text = transform.call(name.ok_or_else(|| unsupported("a nested partition column"))?);
            columns.push(PartitionColumn { text, transform, at });
        }
        let partition_by = schema::partition_columns(&fields, &columns, &definition.partition_by)?;
        check_partitions(&fields, &partition_by)?;
        let layout = Layout { stored: (0..fields.len()).collect(), fields, partition_by, non_empty: Vec::new() };
        Ok(Plan { layout, schema, last_id: words.last_id })
    }

    /// Returns the new columns of a plan that the table has had before. After a fence it has had all, whatever schemas it keeps.
    pub(super) fn added_again(&self, plan: &Plan, is_fenced: bool) -> Vec<String> {
        let last_id = self.0["last-column-id"].as_i64().unwrap_or(0);
        let columns = |of, last_id| schema::names(of, &|field| field["id"].as_i64() > Some(last_id), "");
        let had = |name: &String| elements(&self.0["schemas"]).iter().any(|old| columns(old, 0).contains(name));
        columns(&plan.schema, last_id).into_iter().filter(|name| is_fenced || had(name)).collect()
    }
}

/// Refuses the identity of a UUID. PyIceberg's filters skip matching files of such partitions.
fn check_partitions(fields: &Fields, columns: &[(usize, Transform)]) -> Result<()> {
    let mut plain =
        columns.iter().filter(|(_, transform)| *transform == Transform::Identity).map(|(at, _)| &fields[*at]);
    let Some(name) = plain.find(|field| field.extension_type_name().is_some()).map(|field| field.name()) else {
        return Ok(());
    };
    Err(Error::configuration(format!(
        "cannot partition by `{name}`: readers compare UUIDs differently. Use `bucket(16, {name})`"
    )))
}

/// Refuses names that a manifest cannot have.
fn check_partition_names(spec: &Value) -> Result<()> {
    let mut seen = BTreeSet::new();
    let mut names = elements(&spec["fields"]).iter().map(|field| field["name"].as_str().unwrap_or_default());
    match names.find(|name| name.is_empty() || !seen.insert(avro::escaped(name))) {
        Some("") => Err(malformed("a partition field has no name")),
        Some(name) => {
            Err(Error::configuration(format!("two partition fields are called `{name}`: rename one, or its column")))
        }
        None => Ok(()),
    }
}

fn find<'a>(list: &'a Value, key: &str, id: &Value) -> &'a Value {
    elements(list).iter().find(|element| element[key] == *id).unwrap_or(&Value::Null)
}

/// Returns the request that creates a table, without its name.
pub(super) fn new_table(definition: &Definition, shape: &Shape) -> Result<Value> {
    let mut schema = schema::empty();
    let fields = schema::merge(&mut Words { last_id: 0, schemas: &[] }, &mut schema, &shape.fields, "")?;
    let columns =
        schema::partition_columns(&fields, &schema::parse_partitions(&fields, &definition.partition_by), &[])?;
    check_partitions(&fields, &columns)?;
    let spec = columns.into_iter().zip(1000..).map(|((at, transform), id)| {
        let column = fields[at].name();
        let name = match transform {
            Transform::Identity => column.clone(),
            Transform::Bucket(count) => format!("{column}_bucket_{count}"),
            Transform::Truncate(width) => format!("{column}_trunc_{width}"),
            _ => format!("{column}_{transform}"),
        };
        json!({"name": name, "transform": transform.to_string(), "source-id": id_of(&fields[at]), "field-id": id})
    });
    // Otherwise each commit leaves a file that lists all snapshots.
    let mut properties = json!({"format-version": "2", "write.metadata.delete-after-commit.enabled": "true"});
    definition.properties.iter().for_each(|(key, value)| properties[key] = value.as_str().into());
    let spec = json!({"spec-id": 0, "fields": Value::from_iter(spec)});
    check_partition_names(&spec)?;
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
struct Words<'a> {
    /// All schemas that the table has had, oldest first.
    schemas: &'a [Value],
    last_id: i64,
}

impl Words<'_> {
    /// Returns the key of a slot's `id` or `required`.
    fn attribute(&self, slot: Slot, name: &str) -> String {
        if slot == Slot::Field { name.to_owned() } else { format!("{}-{name}", self.key(slot)) }
    }
}

impl Dialect for Words<'_> {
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

    fn renamed(&self, fields: &[Value], name: &str) -> Option<usize> {
        self.schemas
            .iter()
            .rev()
            .find_map(|schema| fields.iter().position(|field| has_field(schema, &field["id"], name)))
    }
}

/// Searches a type, and all types in it.
fn has_field(of: &Value, id: &Value, name: &str) -> bool {
    let mut parts =
        ["type", "element", "key", "value"].iter().filter_map(|key| of.get(key)).chain(elements(&of["fields"]));
    (of["id"] == *id && of["name"] == name) || parts.any(|part| has_field(part, id, name))
}
