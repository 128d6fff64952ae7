//! Checkpoints: all actions that count at a version, as rows of a Parquet file.

use std::sync::Arc;

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_schema::{DataType, Field, Fields, Schema};
use bytes::Bytes;
use millpond_connector::error::BoxError;
use millpond_connector::{Error, ErrorKind, Result};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use serde_json::{Value, json};

use super::paths;
use super::snapshot::Snapshot;
use crate::files::ObjectFiles;
use crate::table::data::{NewFile, failed};

/// Number of actions that become columns together.
const CHUNK_ROWS: usize = 8192;

fn fields() -> Fields {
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

pub(super) fn write(snapshot: &Snapshot, version: u64) -> Result<()> {
    let state = &snapshot.state;
    let mut actions = vec![("protocol", &state.protocol), ("metaData", &state.metadata)];
    for (kind, all) in [("txn", &state.transactions), ("add", &state.added), ("remove", &state.removed)] {
        actions.extend(all.values().map(|action| (kind, action)));
    }
    let mut file = NewFile::new(Arc::new(Schema::new(fields())))?;
    let mut rows = serde_arrow::ArrayBuilder::from_arrow(&fields()).map_err(failed)?;
    for chunk in actions.chunks(CHUNK_ROWS) {
        for &(kind, action) in chunk {
            let mut row = json!({kind: action});
            if let Some(changes_data) = row[kind].get_mut("dataChange") {
                *changes_data = false.into();
            }
            rows.push(&row).map_err(failed)?;
        }
        file.write(&rows.to_record_batch().map_err(failed)?)?;
    }
    file.finish(&snapshot.files, paths::checkpoint(version), Vec::new())?;
    fail::fail_point!(crate::failpoint::TABLE_CHECKPOINT_WRITTEN);
    snapshot.files.overwrite(paths::LAST_CHECKPOINT, json!({"version": version, "size": actions.len()}).to_string())
}

/// Fetches a Parquet file of the table.
pub(super) fn open(files: &ObjectFiles, path: &str) -> Result<ParquetRecordBatchReaderBuilder<Bytes>> {
    let gone = || Error::new(ErrorKind::Retry, format!("another program has deleted {path}"));
    let content = Bytes::from(files.read(path)?.ok_or_else(gone)?);
    // Otherwise the types depend on the program that has written it.
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    ParquetRecordBatchReaderBuilder::try_new_with_options(content, options).map_err(|error| unreadable(path, error))
}

pub(super) fn unreadable(path: &str, error: impl Into<BoxError>) -> Error {
    Error::new(ErrorKind::Restore, format!("{path} is damaged, or compressed otherwise than with Snappy"))
        .with_source(error)
}

/// Passes each action of a checkpoint to `apply`, with its kind.
pub(super) fn read(files: &ObjectFiles, path: &str, has_files: bool, apply: &mut dyn FnMut(&str, Value)) -> Result<()> {
    let file = open(files, path)?;
    let kinds = ["protocol", "metaData", "txn", "add", "remove"].into_iter().take(if has_files { 5 } else { 3 });
    let columns =
        ProjectionMask::roots(file.parquet_schema(), kinds.filter_map(|kind| file.schema().index_of(kind).ok()));
    for rows in file.with_projection(columns).build().map_err(|error| unreadable(path, error))? {
        let rows = rows.map_err(|error| unreadable(path, error))?;
        for (field, column) in rows.schema().fields().iter().zip(rows.columns()) {
            (0..column.len()).for_each(|row| apply(field.name(), value_at(column, row)));
        }
    }
    Ok(())
}

fn value_at(column: &dyn Array, row: usize) -> Value {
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
