//! The columns of a checkpoint, and its rows as JSON.
//!
//! Only these columns are converted, which limits an action to three levels. The file has at most 1 GiB.

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_schema::{DataType, Field, Fields};
use serde_json::Value;

pub(super) fn fields() -> Fields {
    let [text, int, long, flag] = [DataType::Utf8, DataType::Int32, DataType::Int64, DataType::Boolean]
        .map(|data| move |name: &str| Field::new(name, data.clone(), true));
    let list = |name: &str| Field::new_list(name, text("element"), true);
    let map =
        |name: &str| Field::new_map(name, "key_value", text("key").with_nullable(false), text("value"), false, true);
    let group = |name: &str, fields: &[&[Field]]| Field::new_struct(name, fields.concat(), true);
    let vector = [text("storageType"), text("pathOrInlineDv"), int("offset"), int("sizeInBytes"), long("cardinality")];
    let file =
        [text("path"), map("partitionValues"), long("size"), flag("dataChange"), group("deletionVector", &[&vector])];
    let format = group("format", &[&[text("provider"), map("options")]]);
    let names = [text("id"), text("name"), text("description"), format, text("schemaString")];
    let versions = [int("minReaderVersion"), int("minWriterVersion")];
    Fields::from(vec![
        group("txn", &[&[text("appId"), long("version"), long("lastUpdated")]]),
        group("add", &[&file, &[long("modificationTime"), text("stats"), map("tags"), text("clusteringProvider")]]),
        group("remove", &[&file, &[long("deletionTimestamp"), flag("extendedFileMetadata")]]),
        group("metaData", &[&names, &[list("partitionColumns"), map("configuration"), long("createdTime")]]),
        group("domainMetadata", &[&[text("domain"), text("configuration"), flag("removed")]]),
        group("protocol", &[&versions, &[list("readerFeatures"), list("writerFeatures")]]),
    ])
}

/// Returns a value of a column that corresponds to `known`.
///
/// Fails if the value has another type. To skip it could lose the marks of a writer, or let a cleanup delete a live file.
pub(super) fn value_at(known: &Field, column: &dyn Array, row: usize) -> Result<Value, String> {
    use DataType::{Boolean, Int32, Int64, List, Map, Null, Struct, Utf8};
    let texts = |column: &dyn Array| {
        let text = Field::new(known.name(), Utf8, true);
        (0..column.len()).map(|row| value_at(&text, column, row)).collect::<Result<Vec<_>, _>>()
    };
    Ok(match (known.data_type(), column.data_type()) {
        (_, found) if *found == Null || column.is_null(row) => Value::Null,
        (Boolean, Boolean) => column.as_boolean().value(row).into(),
        (Int32 | Int64, Int32) => column.as_primitive::<Int32Type>().value(row).into(),
        (Int32 | Int64, Int64) => column.as_primitive::<Int64Type>().value(row).into(),
        (Utf8, Utf8) => column.as_string::<i32>().value(row).into(),
        (List(_), List(_)) => texts(&column.as_list::<i32>().value(row))?.into(),
        (Map(..), Map(..)) => {
            let entries = column.as_map().value(row);
            let keys = texts(entries.column(0))?;
            keys.iter().map(|key| key.as_str().unwrap_or_default()).zip(texts(entries.column(1))?).collect()
        }
        (Struct(parts), Struct(found)) => {
            let mut object = serde_json::Map::new();
            for (field, column) in found.iter().zip(column.as_struct().columns()) {
                let Some((_, part)) = parts.find(field.name()) else { continue };
                let value = value_at(part, column, row)?;
                if !value.is_null() {
                    object.insert(part.name().clone(), value);
                }
            }
            object.into()
        }
        (wanted, found) => return Err(format!("column `{}` is {found} instead of {wanted}", known.name())),
    })
}
