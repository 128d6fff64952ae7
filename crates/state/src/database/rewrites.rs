//! Makes RocksDB forget. A removed key stays in older table files, in its tombstone, and in the manifest if it was the first or the
//! last key of a file. A merge of all runs ends the first two, and a new manifest the third.

use std::collections::HashMap;

use rocksdb::CompactOptions;

use super::rocks::{RocksDatabase, family_name};
use crate::error::{Error, ErrorKind, Result};
use crate::store::lock;

/// With these settings, each flush and each merge begins a manifest that has the files before it, and its own changes.
pub(super) const SHORTEST_MANIFEST: &str = "max_manifest_file_size=1;max_manifest_space_amp_pct=0";

/// Returns the options of a merge during which the usual ones go on.
pub(super) fn beside_others() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options
}

impl RocksDatabase {
    pub(super) fn rewrite(&self) -> Result<u64> {
        let (operators, mut bytes) = (lock(&self.operators).clone(), 0);
        for operator in operators {
            // A write that ends from now on takes it out again.
            if lock(&self.rewritten).insert(operator.clone()) {
                bytes += self.replace_files(&operator).inspect_err(|_| _ = lock(&self.rewritten).remove(&operator))?;
            }
        }
        self.begin_manifest().map(|()| bytes)
    }

    fn replace_files(&self, operator: &str) -> Result<u64> {
        let family = family_name(operator);
        let files = || -> Result<HashMap<String, u64>> {
            let own = self.tables()?.into_iter().filter(|file| file.column_family_name == family);
            Ok(own.map(|file| (file.name, file.size as u64)).collect())
        };
        self.db.flush_cf(&self.family(operator)?).map_err(|error| self.error("flush", error))?;
        let before = files()?;
        self.merge_all(operator)?;
        let after = files()?;
        // A merge does not return its error.
        if after.keys().any(|name| before.contains_key(name)) {
            let what = format!("RocksDB has not rewritten `{operator}`. See the file LOG in {}", self.path.display());
            return Err(Error::new(ErrorKind::Io, what));
        }
        Ok(after.values().sum())
    }

    /// Flushes a tombstone of the unused family, and merges it away. Neither change names a key of an operator.
    fn begin_manifest(&self) -> Result<()> {
        let flushed = self.db.delete_opt([], &self.writes).and_then(|()| self.db.flush());
        flushed.map_err(|error| self.error("begin a manifest", error))?;
        self.db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &beside_others());
        Ok(())
    }
}
