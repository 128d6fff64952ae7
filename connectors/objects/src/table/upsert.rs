//! Finds the files that have the keys of a commit, and writes them again without those rows. Readers then need no delete files.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{FieldRef, Fields, Schema};
use millpond_connector::Result;
use serde_json::Value;

use super::data::{NewFile, open, unreadable};
use super::keys::Keys;
use super::{DataFile, Layout, Log, Replaced, failed};

/// Which keys the files of a table may have.
#[derive(Default)]
pub(super) struct Index {
    columns: Vec<(String, bool)>,
    hasher: RandomState,
    /// The sorted hashes by path. A file never changes.
    files: BTreeMap<String, Vec<u64>>,
}

impl Index {
    /// Brings `replaced` up to the version of the table that was read last.
    pub(super) fn replace(
        &mut self,
        log: &mut dyn Log,
        layout: &Layout,
        keys: &Keys,
        replaced: &mut Replaced,
    ) -> Result<()> {
        if keys.changed.is_empty() {
            return Ok(());
        }
        let live = log.live_files()?;
        self.files.retain(|path, _| live.contains_key(path) && self.columns == keys.columns);
        self.columns.clone_from(&keys.columns);
        replaced.retain(|path, _| live.contains_key(path));
        let mut changed = Vec::from_iter(keys.changed.iter().map(|key| self.hasher.hash_one(key)));
        changed.sort_unstable();
        for (path, partition) in &live {
            if !self.files.contains_key(path) {
                let mut hashes = Vec::new();
                for rows in rows_of(log, path)? {
                    hashes.extend(keys.of(&rows?, partition)?.iter().map(|key| self.hasher.hash_one(key)));
                }
                hashes.sort_unstable();
                hashes.shrink_to_fit();
                self.files.insert(path.clone(), hashes);
            }
            let mut both = [&changed, &self.files[path]];
            both.sort_by_key(|hashes| hashes.len());
            if !replaced.contains_key(path) && both[0].iter().any(|hash| both[1].binary_search(hash).is_ok()) {
                replaced.insert(path.clone(), rewrite(log, layout, keys, path, partition)?);
            }
        }
        Ok(())
    }
}

fn rows_of(log: &dyn Log, path: &str) -> Result<impl Iterator<Item = Result<RecordBatch>>> {
    log.files().check_cancelled()?;
    let batches = open(log.files(), path)?.build().map_err(|error| unreadable(path, error))?;
    Ok(batches.map(move |rows| rows.map_err(|error| unreadable(path, error))))
}

/// Returns the file with the other rows, if there are any.
fn rewrite(log: &dyn Log, layout: &Layout, keys: &Keys, path: &str, partition: &Value) -> Result<Option<DataFile>> {
    // The reader drops the mark of a UUID.
    let marked = |read: &FieldRef| {
        let known = layout.fields.find(read.name()).filter(|(_, known)| known.data_type() == read.data_type());
        let marks = known.into_iter().flat_map(|(_, known)| known.metadata().clone()).chain(read.metadata().clone());
        read.as_ref().clone().with_metadata(marks.collect())
    };
    let mut file = None;
    for rows in rows_of(log, path)? {
        let rows = keys.others(&rows?, partition)?;
        if rows.num_rows() > 0 {
            let schema = Arc::new(Schema::new(Fields::from_iter(rows.schema().fields().iter().map(marked))));
            let rows = RecordBatch::try_new(schema.clone(), rows.columns().to_vec()).map_err(failed)?;
            let open = file.take().map_or_else(|| NewFile::new(schema), Ok)?;
            file.insert(open).write(&rows)?;
        }
    }
    file.map(|file| file.finish(log.files(), log.path_beside(path)?, Vec::new())).transpose()
}
