//! The columns of a checkpoint, and its rows as JSON.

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
    let file = [text("path"), map("partitionValues"), long("size"), flag("dataChange")];
    let format = group("format", &[&[text("provider"), map("options")]]);
    let names = [text("id"), text("name"), text("description"), format, text("schemaString")];
    let versions = [int("minReaderVersion"), int("minWriterVersion")];
    Fields::from(vec![
        group("txn", &[&[text("appId"), long("version"), long("lastUpdated")]]),
        group("add", &[&file, &[long("modificationTime"), text("stats"), map("tags")]]),
        group("remove", &[&file, &[long("deletionTimestamp"), flag("extendedFileMetadata")]]),
        group("metaData", &[&names, &[list("partitionColumns"), map("configuration"), long("createdTime")]]),
        group("protocol", &[&versions, &[list("readerFeatures"), list("writerFeatures")]]),
    ])
}

pub(super) fn value_at(column: &dyn Array, row: usize) -> Value {
    let all = |column: &dyn Array| (0..column.len()).map(|row| value_at(column, row)).collect::<Vec<_>>();
    match column.data_type() {
        _ if column.is_null(row) => Value::Null,
        DataType::Boolean => column.as_boolean().value(row).into(),
        DataType::Int32 => column.as_primitive::<Int32Type>().value(row).into(),
        DataType::Int64 => column.as_primitive::<Int64Type>().value(row).into(),
        DataType::Utf8 => column.as_string::<i32>().value(row).into(),
        DataType::List(_) => all(&column.as_list::<i32>().value(row)).into(),
        DataType::Map(..) => {
            let entries = column.as_map().value(row);
            all(entries.column(0))
                .iter()
                .map(|key| key.as_str().unwrap_or_default())
                .zip(all(entries.column(1)))
                .collect()
        }
        DataType::Struct(fields) => {
            let columns = fields.iter().map(|field| field.name()).zip(column.as_struct().columns());
            // Optional copies of other fields.
            let columns = columns.filter(|(name, _)| !name.ends_with("_parsed"));
            columns.map(|(name, column)| (name, value_at(column, row))).filter(|(_, value)| !value.is_null()).collect()
        }
        _ => Value::Null,
    }
}
