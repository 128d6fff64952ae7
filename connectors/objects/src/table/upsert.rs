//! Finds the rows that have the keys of a commit, and takes them out of their files.
//!
//! Where the table has deletion vectors, a row is only marked. Otherwise its file is written again, so readers need no delete files.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{FieldRef, Fields, Schema};
use millpond_columns::vectors::Deleted;
use millpond_connector::Result;
use parquet::arrow::ProjectionMask;
use serde_json::Value;

use super::data::{NewFile, live_rows, open};
use super::keys::{Key, KeyColumn, Keys};
use super::{Layout, LiveFile, Log, Replaced, Replacement, Rest, failed};

/// A file is written again when one in this many of its rows is dead.
const DEAD_SHARE: u64 = 5;

/// Where the keys are in the files of a table.
#[derive(Default)]
pub(super) struct Index {
    columns: Vec<KeyColumn>,
    /// By path. A file never changes.
    files: BTreeMap<String, Known>,
}

struct Known {
    /// Each key with the number of its row. Sorted.
    rows: Vec<(Key, u32)>,
    /// The descriptor of `deleted`.
    vector: Value,
    deleted: Deleted,
    /// The size of the vectors that were written for it since the start.
    marked_bytes: u64,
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
        let folder = log.vector_folder();
        replaced.retain(|path, Replacement { vector, rest }| {
            live.get(path).is_some_and(|file| file.vector == *vector)
                && (folder.is_some() || !matches!(rest, Rest::Marked { .. }))
        });
        let mut changed = Vec::from_iter(keys.changed.iter().copied());
        changed.sort_unstable();
        let mut marked = Vec::new();
        for (path, file) in &live {
            if replaced.contains_key(path) {
                continue;
            }
            let known = self.known(log, keys, path, file)?;
            let dead = &known.deleted | Deleted::from_iter(known.rows_with(&changed));
            let (rows, marked_bytes) = (known.rows.len() as u64, known.marked_bytes + dead.serialized_size() as u64);
            let rest = match dead.len() {
                count if count == known.deleted.len() => continue,
                count if count == rows => Rest::Nothing,
                // Each vector repeats the one before, so a new file is also due once they have cost as much.
                count if folder.is_some() && count * DEAD_SHARE < rows && marked_bytes < file.bytes => {
                    known.marked_bytes = marked_bytes;
                    marked.push((path, dead));
                    continue;
                }
                _ => rewrite(log, layout, path, &dead)?,
            };
            replaced.insert(path.clone(), Replacement { vector: file.vector.clone(), rest });
        }
        let Some(folder) = folder.filter(|_| !marked.is_empty()) else { return Ok(()) };
        let descriptors = super::data::write_vectors(log.files(), &folder, marked.iter().map(|(_, dead)| dead))?;
        for ((path, dead), descriptor) in marked.into_iter().zip(descriptors) {
            let known = self.files.get_mut(path).expect("it was looked up above");
            (known.vector, known.deleted) = (descriptor.clone(), dead);
            let rest = Rest::Marked { descriptor, rows: known.rows.len() as u64 };
            replaced.insert(path.clone(), Replacement { vector: live[path].vector.clone(), rest });
        }
        Ok(())
    }

    /// Returns what is known of a file, after reading its keys or its vector if they are new.
    fn known(&mut self, log: &dyn Log, keys: &Keys, path: &str, file: &LiveFile) -> Result<&mut Known> {
        if !self.files.contains_key(path) {
            let (reader, mut rows) = (open(log.files(), path)?, Vec::new());
            let columns = ProjectionMask::roots(reader.parquet_schema(), keys.places_in(reader.schema().fields()));
            for batch in live_rows(reader.with_projection(columns), path, &Deleted::new())? {
                for key in keys.of(&batch?, &file.partition)? {
                    rows.push((key, rows.len() as u32));
                }
            }
            rows.sort_unstable();
            rows.shrink_to_fit();
            self.files
                .insert(path.into(), Known { rows, vector: Value::Null, deleted: Deleted::new(), marked_bytes: 0 });
        }
        let known = self.files.get_mut(path).expect("it was added above");
        if known.vector != file.vector {
            (known.deleted, known.vector) = (super::data::read_vector(log.files(), &file.vector)?, file.vector.clone());
        }
        Ok(known)
    }
}

impl Known {
    /// Returns the numbers of the rows with these sorted keys.
    fn rows_with(&self, keys: &[Key]) -> Vec<u64> {
        let number = |row: &(Key, u32)| u64::from(row.1);
        if self.rows.len() < keys.len() {
            return self.rows.iter().filter(|row| keys.binary_search(&row.0).is_ok()).map(number).collect();
        }
        let with = |&key: &Key| {
            let first = self.rows.partition_point(|row| row.0 < key);
            self.rows[first..].iter().take_while(move |row| row.0 == key)
        };
        keys.iter().flat_map(with).map(number).collect()
    }
}

/// Writes the other rows of a file into a new one.
fn rewrite(log: &dyn Log, layout: &Layout, path: &str, dead: &Deleted) -> Result<Rest> {
    // The reader drops the mark of a UUID.
    let marked = |read: &FieldRef| {
        let known = layout.fields.find(read.name()).filter(|(_, known)| known.data_type() == read.data_type());
        let marks = known.into_iter().flat_map(|(_, known)| known.metadata().clone()).chain(read.metadata().clone());
        read.as_ref().clone().with_metadata(marks.collect())
    };
    let reader = open(log.files(), path)?;
    let schema = Arc::new(Schema::new(Fields::from_iter(reader.schema().fields().iter().map(marked))));
    let mut file = NewFile::new(schema.clone())?;
    for rows in live_rows(reader, path, dead)? {
        file.write(&RecordBatch::try_new(schema.clone(), rows?.columns().to_vec()).map_err(failed)?)?;
    }
    file.finish(log.files(), log.path_beside(path)?, Vec::new()).map(Rest::File)
}
