//! Checks the ids in a table's metadata. Readers find columns by them, so each must be unique, and from 0 to `i32::MAX`.

use std::collections::BTreeSet;

use millpond_connector::Result;
use serde_json::Value;

use crate::table::malformed;
use crate::table::schema::elements;

pub(super) fn check_schema(schema: &Value) -> Result<()> {
    check("schema", [&schema["schema-id"]])?;
    check("column", column_ids(schema))
}

pub(super) fn check_spec(spec: &Value) -> Result<()> {
    let fields = spec["fields"].as_array().ok_or_else(|| malformed("its default partition spec is missing"))?;
    check("partition spec", [&spec["spec-id"]])?;
    check("partition field", fields.iter().map(|field| &field["field-id"]))
}

/// Fails if a new column could get the id of another one, and with it that column's values.
pub(super) fn check_last(table: &Value) -> Result<()> {
    let last = &table["last-column-id"];
    match elements(&table["schemas"]).iter().flat_map(column_ids).find(|id| id.as_i64() > last.as_i64()) {
        Some(id) => Err(malformed(&format!("`last-column-id` is {last}, but a column has the id {id}"))),
        None => Ok(()),
    }
}

fn check<'a>(kind: &str, ids: impl IntoIterator<Item = &'a Value>) -> Result<()> {
    let mut seen = BTreeSet::new();
    for id in ids {
        let number = id.as_u64().and_then(|id| i32::try_from(id).ok());
        let invalid = || malformed(&format!("the id of a {kind} is {id}, not a number from 0 to {}", i32::MAX));
        if !seen.insert(number.ok_or_else(invalid)?) {
            return Err(malformed(&format!("two {kind}s have the id {id}")));
        }
    }
    Ok(())
}

/// Returns the ids in a type, and in all types in it.
fn column_ids(of: &Value) -> Vec<&Value> {
    let fields = elements(&of["fields"]).iter().map(|field| (&field["id"], &field["type"]));
    let others = [("element-id", "element"), ("key-id", "key"), ("value-id", "value")];
    let others = others.into_iter().filter_map(|(id, key)| Some((&of[id], of.get(key)?)));
    fields.chain(others).flat_map(|(id, inner)| std::iter::once(id).chain(column_ids(inner))).collect()
}
