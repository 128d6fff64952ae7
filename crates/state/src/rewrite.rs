//! Rewrites the files of the database, so that removed keys and replaced values leave them.

use crate::error::Result;
use crate::store::StateStore;

impl StateStore {
    /// Rewrites the operators that have changed since the last call. A full snapshot that begins afterwards has nothing of the keys that
    /// were removed, or of the values that were replaced, in the changes written behind so far. Returns the size of the new files.
    ///
    /// This takes long, and can run on any thread beside batches and checkpoints. It needs
    /// [`is_rewritten`](crate::StoreOptions::is_rewritten).
    ///
    /// ```
    /// use millpond_state::{StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions { is_rewritten: true, ..StoreOptions::default() })?;
    /// assert_eq!(store.rewrite()?, 0);
    /// // Another thread would not have to wait for the end.
    /// store.interrupt();
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// A failed write, or an interruption.
    pub fn rewrite(&self) -> Result<u64> {
        self.inner.shared.database.rewrite()
    }

    /// Ends a [`rewrite`](Self::rewrite) on another thread soon. The store is unusable afterwards.
    pub fn interrupt(&self) {
        self.inner.shared.poison("it was interrupted");
        self.inner.shared.database.interrupt();
    }
}
