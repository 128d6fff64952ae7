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
const CHUNK_ROWS: u64 = 8192;

/// Writes a checkpoint with the tombstones that `is_kept` accepts. Returns its number of actions.
pub(super) fn write(snapshot: &Snapshot, version: u64, is_kept: impl Fn(&Value) -> bool) -> Result<u64> {
    let (state, mut actions) = (&snapshot.state, 0);
    let mut file = NewFile::new(Arc::new(Schema::new(fields())))?;
    let mut rows = serde_arrow::ArrayBuilder::from_arrow(&fields()).map_err(failed)?;
    let mut add = |kind: &str, action: &Value| {
        let mut row = json!({kind: action});
        if let Some(changes_data) = row[kind].get_mut("dataChange") {
            *changes_data = false.into();
        }
        actions += 1;
        if actions % CHUNK_ROWS == 0 {
            file.write(&rows.to_record_batch().map_err(failed)?)?;
        }
        rows.push(&row).map_err(failed)
    };
    add("protocol", &state.protocol)?;
    add("metaData", &state.metadata)?;
    state.transactions.values().try_for_each(|action| add("txn", action))?;
    state.domains.values().try_for_each(|action| add("domainMetadata", action))?;
    state.added.values().try_for_each(|action| add("add", action))?;
    snapshot.each_removed(&mut |remove| if is_kept(remove) { add("remove", remove) } else { Ok(()) })?;
    file.write(&rows.to_record_batch().map_err(failed)?)?;
    file.finish(&snapshot.files, paths::checkpoint(version), Vec::new())?;
    millpond_connector::failpoints::reach(crate::failpoint::TABLE_CHECKPOINT_WRITTEN);
    snapshot.files.overwrite(paths::LAST_CHECKPOINT, json!({"version": version, "size": actions}).to_string())?;
    Ok(actions)
}

/// Passes each action of these kinds to `apply`. Returns the number of all actions in the file.
pub(super) fn read(
    files: &ObjectFiles,
    path: &str,
    kinds: &[&str],
    apply: &mut dyn FnMut(&str, Value) -> Result<()>,
) -> Result<u64> {
    let (file, mut actions) = (open(files, path)?, 0);
    let columns =
        ProjectionMask::roots(file.parquet_schema(), kinds.iter().filter_map(|kind| file.schema().index_of(kind).ok()));
    for rows in file.with_projection(columns).build().map_err(|error| unreadable(path, error))? {
        let rows = rows.map_err(|error| unreadable(path, error))?;
        actions += rows.num_rows() as u64;
        for kind in &fields() {
            let Some(column) = rows.column_by_name(kind.name()) else { continue };
            for row in 0..column.len() {
                apply(kind.name(), value_at(kind, column, row).map_err(|error| unreadable(path, error))?)?;
            }
        }
    }
    Ok(actions)
}
