//! Saving an `Rdd` to a directory that appears atomically, as text or as encoded values.

mod chunks;
pub(crate) mod object;
mod staging;
mod text;

use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::staging::PartWriter;
use self::staging::Staging;
use super::{Rdd, SourceRdd};
use crate::compute::exec::Task;
use millpond_connector::error::Result;
use millpond_connector::source::SourcePartition;

/// Writes one part.
type WritePart<T> = fn(&Rdd<'static, T>, &Task, staging::Part) -> Result<()>;

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Writes the records to a new directory as text, with one line per record and one part file per partition. The
    /// directory appears atomically: the files are written to a hidden directory, synced and renamed.
    ///
    /// Line breaks within a record are written as `\n` and `\r`.
    ///
    /// ```
    /// # use millpond::{BatchContext, TextFile as _};
    /// # let place = tempfile::tempdir().unwrap();
    /// # let directory = place.path().join("saved");
    ///
    /// let batch = BatchContext::new();
    /// batch.parallelize(["to", "be"], 2).save_as_text_file(&directory)?;
    /// assert_eq!(batch.text_file(&directory)?.collect()?, ["to", "be"]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if the directory already exists, if the disk is full, or if computing the lineage fails. Nothing is left
    /// behind.
    pub fn save_as_text_file(&self, directory: impl AsRef<Path>) -> Result<()>
    where
        T: std::fmt::Display,
    {
        self.save(directory.as_ref(), text::write_part::<T, false>)
    }

    /// Like [`save_as_text_file`](Rdd::save_as_text_file), but also writes tabs and backslashes as `\t` and `\\`.
    ///
    /// # Errors
    /// Fails like [`save_as_text_file`](Rdd::save_as_text_file).
    pub fn save_as_escaped_text_file(&self, directory: impl AsRef<Path>) -> Result<()>
    where
        T: std::fmt::Display,
    {
        self.save(directory.as_ref(), text::write_part::<T, true>)
    }

    /// Like [`save_as_text_file`](Rdd::save_as_text_file), but encodes the values in checksummed chunks. Read them back
    /// with [`BatchContext::object_file`](crate::BatchContext::object_file). The format is described in
    /// crates/engine/FORMAT.md.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// # let place = tempfile::tempdir().unwrap();
    /// # let directory = place.path().join("saved");
    ///
    /// let batch = BatchContext::new();
    /// batch.parallelize([("a".to_owned(), 1), ("b".to_owned(), 2)], 2).save_as_object_file(&directory)?;
    /// assert_eq!(batch.object_file::<(String, i32)>(&directory)?.values().collect()?, [1, 2]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails like [`save_as_text_file`](Rdd::save_as_text_file), or if serde cannot encode the type.
    pub fn save_as_object_file(&self, directory: impl AsRef<Path>) -> Result<()>
    where
        T: Serialize + DeserializeOwned,
    {
        self.save(directory.as_ref(), object::write_part)
    }

    /// Saves the records like [`save_as_object_file`](Rdd::save_as_object_file) and returns an `Rdd` that reads them
    /// from there. This cuts the lineage and releases its memory.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// # let place = tempfile::tempdir().unwrap();
    /// # let directory = place.path().join("saved");
    ///
    /// let squares = BatchContext::new().parallelize(0..10_u64, 2).map(|n| n * n).checkpoint(&directory)?;
    /// assert_eq!(squares.top(1)?, [81]); // reads the file
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails like [`save_as_object_file`](Rdd::save_as_object_file).
    pub fn checkpoint(self, directory: impl AsRef<Path>) -> Result<Rdd<'b, T>>
    where
        T: Serialize + DeserializeOwned,
    {
        self.save_as_object_file(&directory)?;
        read(directory.as_ref(), |label, partitions| {
            Rdd::new(
                self.env.clone(),
                SourceRdd { label, partitions, refused: None, screen: None, refuses_placeholders: false },
            )
        })
    }

    fn save(&self, directory: &Path, write: WritePart<T>) -> Result<()> {
        let staging = Arc::new(Staging::begin(directory, self.op.partitions().max(1))?);
        let written = self.write_parts(&staging, write);
        if let Err(error) = written.and_then(|()| staging.publish()) {
            // Discard now, not when the last task drops its reference: the next save may use the same directory.
            staging.discard();
            return Err(error);
        }
        Ok(())
    }

    fn write_parts(&self, staging: &Arc<Staging>, write: WritePart<T>) -> Result<()> {
        let parts = staging.clone();
        self.run(move |rdd, partition, task| write(rdd, task, parts.part(partition)))?;
        if self.op.partitions() == 0 {
            // Write one empty part, because a directory without parts would not be recognised.
            let parts = staging.clone();
            let nothing = Rdd::<T>::nothing(self.env.clone()).gather();
            nothing.run(move |rdd, partition, task| write(rdd, task, parts.part(partition)))?;
        }
        Ok(())
    }
}

/// Reads a saved directory as an `Rdd`.
pub(crate) fn read<T: DeserializeOwned + Send + 'static>(
    directory: &Path,
    make: impl FnOnce(Arc<str>, Vec<Arc<dyn SourcePartition<T>>>) -> Rdd<'static, T>,
) -> Result<Rdd<'static, T>> {
    let partitions = object::parts(directory)?;
    Ok(make(format!("objects of {}", directory.display()).into(), partitions))
}
