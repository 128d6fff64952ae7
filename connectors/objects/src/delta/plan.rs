//! Decides how records are written to a table, without any request.

use arrow_schema::DataType;
use millpond_connector::{Error, Result};
use serde_json::{Value, json};

use super::protocol;
use super::replay::State;
use crate::shape::Shape;
use crate::table::{Definition, Layout, malformed, schema};

/// Returns the layout, and the actions that create the table or add columns.
pub(super) fn plan(table: Option<&State>, definition: &Definition, shape: &Shape) -> Result<(Layout, Vec<Value>)> {
    let is_new = table.is_none();
    let (protocol, mut metadata) = match table {
        None => protocol::create(definition)?,
        Some(table) => (table.protocol.clone(), table.metadata.clone()),
    };
    let before = protocol::check(&protocol, &metadata)?;
    let mut after = before.clone();
    let fields = schema::merge(&mut protocol::Words, &mut after, &shape.fields, "")?;
    let names = serde_json::from_value::<Option<Vec<String>>>(metadata["partitionColumns"].clone());
    let names = names.map_err(|_| malformed("`partitionColumns` is no list of names"))?.unwrap_or_default();
    let columns = schema::parse_partitions(&fields, &names);
    let partition_by = schema::partition_columns(&fields, &columns, &definition.partition_by)?;
    for ((at, _), name) in partition_by.iter().zip(&names) {
        let field = &fields[*at];
        if field.name() != name || matches!(field.data_type(), DataType::Binary | DataType::Decimal128(..)) {
            let advice =
                "for Delta, choose a column of text, whole numbers, bools, dates or timestamps, without a transform";
            return Err(Error::configuration(format!("cannot partition by `{name}`: {advice}")));
        }
    }
    let positions: Vec<usize> = partition_by.iter().map(|(at, _)| *at).collect();
    let stored: Vec<usize> = (0..fields.len()).filter(|at| !positions.contains(at)).collect();
    if stored.is_empty() {
        return Err(Error::configuration("the records need a column that is no partition column"));
    }
    let protocol = protocol::upgraded(&protocol, &fields).or(is_new.then_some(protocol));
    let mut changes = Vec::from_iter(protocol.map(|protocol| json!({"protocol": protocol})));
    if after != before {
        metadata["schemaString"] = after.to_string().into();
        changes.push(json!({"metaData": metadata}));
    }
    let non_empty = positions.into_iter().filter(|at| !fields[*at].is_nullable()).collect();
    Ok((Layout { fields, partition_by, stored, non_empty }, changes))
}

/// Returns the names of all columns of the records.
pub(super) fn columns(shape: &Shape) -> Result<Vec<String>> {
    let mut wanted = schema::empty();
    schema::merge(&mut protocol::Words, &mut wanted, &shape.fields, "")?;
    Ok(schema::names(&wanted, &|_| true, ""))
}
