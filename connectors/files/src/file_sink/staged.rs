//! Staged output: a directory with part files for each batch of the next commit.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{FileFormat, name_of};
use crate::local_files::LocalFiles;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::{FileStore, FileWriter, Finished};
use millpond_connector::sink::Records;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::{delete, failed};

/// Bytes buffered before a write.
const BUFFER: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Staged {
    /// Parent of the staging directories.
    own: PathBuf,
    part_limit_bytes: u64,
    /// The batches with a staging directory, in order.
    batches: Vec<BatchTime>,
    /// The last of these batches, which may receive more output.
    last: Option<StagedBatch>,
}

impl Staged {
    pub(super) fn new(own: PathBuf, part_limit_bytes: u64) -> Self {
        Staged { own, part_limit_bytes, batches: Vec::new(), last: None }
    }

    /// Writes output of `batch`, which must not be earlier than the last batch.
    pub(super) fn write(&mut self, batch: BatchTime, records: &Records, format: &mut FileFormat) -> Result<()> {
        let last = self.batches.last().copied();
        if last > Some(batch) {
            let message = format!("output of batch {batch} comes after that of batch {}", last.unwrap_or_default());
            return Err(Error::new(ErrorKind::Program, message));
        }
        if last != Some(batch) {
            self.finish()?;
            // Added before the directory is created, so that `discard` cleans up after a failure.
            self.batches.push(batch);
            self.last = Some(StagedBatch::create(self.own.join(name_of(batch)), self.part_limit_bytes, format)?);
        }
        let Some(staged) = &mut self.last else { return Ok(()) };
        if format.admit(records)? {
            staged.end_part()?;
        }
        staged.write(records, format)
    }

    /// Syncs everything except the names of the staging directories. No more output may follow.
    pub(super) fn finish(&mut self) -> Result<()> {
        self.last.take().map_or(Ok(()), |mut staged| staged.end_part())
    }

    /// Returns the batches with output.
    pub(super) fn batches(&self) -> &[BatchTime] {
        &self.batches
    }

    /// Deletes all staged output.
    pub(super) fn discard(self) -> Result<()> {
        discard(&self.own, &self.batches)
    }
}

/// Deletes the staged output of these batches.
pub(super) fn discard(own: &Path, batches: &[BatchTime]) -> Result<()> {
    batches.iter().try_for_each(|batch| delete(&own.join(name_of(*batch))))
}

/// Writes part files, starting a new one when the size limit is reached.
struct StagedBatch {
    files: LocalFiles,
    part_limit_bytes: u64,
    buffer: Vec<u8>,
    part: Option<(Box<dyn FileWriter>, PathBuf)>,
    part_bytes: u64,
    parts: usize,
    extension: &'static str,
}

impl fmt::Debug for StagedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StagedBatch").field("files", &self.files).field("parts", &self.parts).finish_non_exhaustive()
    }
}

impl StagedBatch {
    /// Creates an empty staging directory, deleting any leftover one.
    fn create(directory: PathBuf, part_limit_bytes: u64, format: &FileFormat) -> Result<Self> {
        delete(&directory)?;
        fs::create_dir(&directory).map_err(|error| failed("make the directory", &directory, error))?;
        let buffer = Vec::with_capacity(BUFFER + BUFFER / 4);
        let files = LocalFiles::staging(&directory);
        let extension = format.extension();
        Ok(StagedBatch { files, part_limit_bytes, buffer, part: None, part_bytes: 0, parts: 0, extension })
    }

    /// Writes the output of a task.
    fn write(&mut self, records: &Records, format: &mut FileFormat) -> Result<()> {
        for record in records.iter() {
            format.append(record, self.part.is_none() && self.buffer.is_empty(), &mut self.buffer)?;
            if self.buffer.len() >= BUFFER {
                self.flush()?;
                if self.part_bytes >= self.part_limit_bytes {
                    self.end_part()?;
                }
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let (writer, _) = match &mut self.part {
            Some(part) => part,
            None => {
                let path = PathBuf::from(format!("part-{:05}{}", self.parts, self.extension));
                let writer = self.files.create(&path)?;
                self.parts += 1;
                self.part_bytes = 0;
                self.part.insert((writer, path))
            }
        };
        writer.write(&self.buffer)?;
        self.part_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Syncs what was written so far. More output begins a new part.
    fn end_part(&mut self) -> Result<()> {
        self.flush()?;
        let Some((writer, path)) = self.part.take() else { return Ok(()) };
        match writer.finish()? {
            Finished::Created => Ok(()),
            Finished::Exists => {
                Err(failed("create", &self.files.root().join(path), io::ErrorKind::AlreadyExists.into()))
            }
        }
    }
}
