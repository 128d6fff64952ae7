//! Checkpoints: all actions that count at a version, as rows of a Parquet file.

use std::sync::Arc;

use arrow_schema::Schema;
use millpond_connector::Result;
use parquet::arrow::ProjectionMask;
use serde_json::{Value, json};

use super::paths;
use super::rows::{fields, value_at};
use super::snapshot::Snapshot;
use crate::files::ObjectFiles;
use crate::table::data::{NewFile, open, unreadable};
use crate::table::failed;

/// Number of actions that become columns together.
const CHUNK_ROWS: usize = 8192;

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

/// Passes each action of a checkpoint to `apply`, with its kind.
pub(super) fn read(files: &ObjectFiles, path: &str, has_files: bool, apply: &mut dyn FnMut(&str, Value)) -> Result<()> {
    let file = open(files, path)?;
    let kinds = ["protocol", "metaData", "txn", "add", "remove"].into_iter().take(if has_files { 5 } else { 3 });
    let columns =
        ProjectionMask::roots(file.parquet_schema(), kinds.filter_map(|kind| file.schema().index_of(kind).ok()));
    for rows in file.with_projection(columns).build().map_err(|error| unreadable(path, error))? {
        let rows = rows.map_err(|error| unreadable(path, error))?;
        for kind in &fields() {
            let Some(column) = rows.column_by_name(kind.name()) else { continue };
            for row in 0..column.len() {
                apply(kind.name(), value_at(kind, column, row).map_err(|error| unreadable(path, error))?);
            }
        }
    }
    Ok(())
}
