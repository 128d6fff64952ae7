//! Names the store of a process that may lose its disk.

use std::sync::Arc;

use millpond_connector::files::FileStore;

use super::builder::Builder;

impl Builder {
    /// Keeps the log and the checkpoints in an object store, such as `ObjectFiles::at("s3://state/shop")`. The directory becomes a
    /// cache: a process with an empty one continues the application, and shuts the former process out when it opens.
    ///
    /// A push is acknowledged, and a batch committed, when the store has what a recovery needs. The
    /// store must have conditional writes, and no sink may write to the local disk. An existing
    /// directory moves in at its next start.
    pub fn store(mut self, files: impl FileStore) -> Self {
        self.resources.store = Some(Arc::new(files));
        self
    }
}
