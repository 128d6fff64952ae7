//! Staged output: a directory with part files for each batch of the next commit.

use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::{FileFormat, name_of};
use crate::local_files::LocalFiles;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::{FileStore, FileWriter, Finished};
use millpond_connector::sink::{RecordView, Records};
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
    pub(super) fn write(&mut self, batch: BatchTime, records: &Records, format: &FileFormat) -> Result<()> {
        let last = self.batches.last().copied();
        if last > Some(batch) {
            let message = format!("output of batch {batch} comes after that of batch {}", last.unwrap_or_default());
            return Err(Error::new(ErrorKind::Program, message));
        }
        if last != Some(batch) {
            self.finish()?;
            // Added before the directory is created, so that `discard` cleans up after a failure.
            self.batches.push(batch);
            self.last = Some(StagedBatch::create(self.own.join(name_of(batch)), self.part_limit_bytes)?);
        }
        match &mut self.last {
            Some(staged) => staged.write(records, format),
            None => Ok(()),
        }
    }

    /// Syncs everything except the names of the staging directories. No more output may follow.
    pub(super) fn finish(&mut self) -> Result<()> {
        self.last.take().map_or(Ok(()), StagedBatch::finish)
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
}

impl fmt::Debug for StagedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StagedBatch").field("files", &self.files).field("parts", &self.parts).finish_non_exhaustive()
    }
}

impl StagedBatch {
    /// Creates an empty staging directory, deleting any leftover one.
    fn create(directory: PathBuf, part_limit_bytes: u64) -> Result<Self> {
        delete(&directory)?;
        fs::create_dir(&directory).map_err(|error| failed("make the directory", &directory, error))?;
        let buffer = Vec::with_capacity(BUFFER + BUFFER / 4);
        let files = LocalFiles::staging(&directory);
        Ok(StagedBatch { files, part_limit_bytes, buffer, part: None, part_bytes: 0, parts: 0 })
    }

    /// Writes the output of a task.
    fn write(&mut self, records: &Records, format: &FileFormat) -> Result<()> {
        for record in records.iter() {
            format.append(record, self.part.is_none() && self.buffer.is_empty(), &mut self.buffer);
            if self.buffer.len() >= BUFFER {
                self.flush()?;
                if self.part_bytes >= self.part_limit_bytes {
                    self.end_part()?;
                }
            }
        }
        Ok(())
    }

    /// Syncs everything except the name of the staging directory.
    fn finish(mut self) -> Result<()> {
        self.flush()?;
        self.end_part()
    }

    fn flush(&mut self) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let (writer, _) = match &mut self.part {
            Some(part) => part,
            None => {
                let path = PathBuf::from(format!("part-{:05}", self.parts));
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

    fn end_part(&mut self) -> Result<()> {
        let Some((writer, path)) = self.part.take() else { return Ok(()) };
        match writer.finish()? {
            Finished::Created => Ok(()),
            Finished::Exists => {
                Err(failed("create", &self.files.root().join(path), io::ErrorKind::AlreadyExists.into()))
            }
        }
    }
}

impl FileFormat {
    /// Appends a record to the content of a file. `is_first` says that the file is empty so far.
    #[doc(hidden)]
    #[inline]
    pub fn append(&self, record: RecordView<'_>, is_first: bool, out: &mut Vec<u8>) {
        let value = record.value().unwrap_or_default();
        if let FileFormat::Framed(first) = self {
            for value in is_first.then_some(&**first).into_iter().chain([value]) {
                // Values are shorter than 4 GiB.
                out.extend_from_slice(&(value.len() as u32).to_le_bytes());
                out.extend_from_slice(value);
            }
            return;
        }
        if let (FileFormat::Text, Some(key)) = (self, record.key()) {
            out.extend_from_slice(key);
            out.push(b'\t');
        }
        out.extend_from_slice(value);
        out.push(b'\n');
    }
}
