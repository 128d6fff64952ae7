//! Loads many sorted rows into the database, as table files of limited size.

use std::path::PathBuf;

use crate::database::{Layout, TableFile};
use crate::error::Result;
use crate::shared::Shared;

/// Size in bytes at which a new table file is started.
const FILE_BYTES: u64 = 64 << 20;

/// Rows that the database does not have yet.
pub(crate) struct BulkLoad<'s> {
    shared: &'s Shared,
    finished: Vec<PathBuf>,
    file: TableFile<'s>,
}

impl<'s> BulkLoad<'s> {
    pub(crate) fn new(shared: &'s Shared) -> Self {
        BulkLoad { shared, finished: Vec::new(), file: shared.database.table_file(shared.spill_file(), Layout::Packed) }
    }

    /// Adds a row. Keys must ascend.
    pub(crate) fn put(&mut self, key: &[u8], stored: Option<&[u8]>) -> Result<()> {
        self.file.put(key, stored)?;
        if self.file.file_bytes() >= FILE_BYTES {
            let next = self.shared.database.table_file(self.shared.spill_file(), Layout::Packed);
            self.finished.extend(std::mem::replace(&mut self.file, next).finish()?);
        }
        Ok(())
    }

    /// Adds all rows to an operator.
    pub(crate) fn ingest(mut self, operator: &str) -> Result<()> {
        self.finished.extend(self.file.finish()?);
        self.shared.database.ingest(operator, self.finished)
    }
}
