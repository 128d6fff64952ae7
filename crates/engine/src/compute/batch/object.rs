//! Reading saved values as an `Rdd`.

use std::path::Path;

use serde::de::DeserializeOwned;

use super::BatchContext;
use crate::compute::rdd::{Rdd, SourceRdd, read_saved};
use millpond_connector::error::Result;

impl BatchContext {
    /// Reads the values that [`Rdd::save_as_object_file`] wrote, in the same partitions. `T` must be the saved type,
    /// which may have gained variants and fields with defaults. Any other type fails the task.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// # let place = tempfile::tempdir().unwrap();
    /// # let directory = place.path().join("saved");
    ///
    /// let batch = BatchContext::new();
    /// batch.parallelize([1_u64, 2, 3], 2).save_as_object_file(&directory)?;
    /// assert_eq!(batch.object_file::<u64>(&directory)?.collect()?, [1, 2, 3]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the directory does not exist, was not written by `save_as_object_file` or lacks a part. Corruption
    /// inside a part fails the task that reads it.
    pub fn object_file<T: DeserializeOwned + Send + 'static>(
        &self,
        directory: impl AsRef<Path>,
    ) -> Result<Rdd<'static, T>> {
        let directory = directory.as_ref();
        let rdd = read_saved(directory, |label, partitions| {
            Rdd::new(
                self.env.clone(),
                SourceRdd { label, partitions, refused: None, screen: None, refuses_placeholders: false },
            )
        })?;
        self.note(format!("data set {}", directory.display()), || {
            let mut parts: Vec<_> = std::fs::read_dir(directory)
                .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
                .map_err(|error| millpond_wal::durable::input_failed("list", directory, error))?;
            parts.sort();
            let hash = millpond_wal::durable::content_hash(&parts)?;
            Ok(format!("objects of {} files, content {hash:016x}", parts.len()))
        })?;
        Ok(rdd)
    }
}
