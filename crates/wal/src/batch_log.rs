//! The batch log on the local disk: a [`Log`] whose frames contain the engine's entries.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::log::{BLOCK_OVERHEAD_BYTES, BatchLog, Done, LogEntry};
use millpond_connector::source::BlockId;
use millpond_connector::{Error, ErrorKind, Result};

use crate::fs::{DiskFileSystem, FileSystem};
use crate::{Frame, Log, LogOptions, Position};

/// A batch log in a local directory.
///
/// ```
/// use std::path::Path;
/// use std::sync::Arc;
/// use millpond_connector::log::{BatchLog, LogEntry};
/// use millpond_faulty_disk::{FaultFileSystem, Keep};
/// use millpond_wal::{LocalBatchLog, LogOptions};
///
/// // A test can cut the power of this disk. Programs use `LocalBatchLog::new`.
/// let disk = FaultFileSystem::new();
/// let log = LocalBatchLog::on(Arc::new(disk.clone()), Path::new("/log"), LogOptions::default());
/// log.recover(&mut |_, _| Ok(()))?;
/// let entry = LogEntry::SinkIntroduced("totals".into());
/// let id = log.append(&entry)?;
/// log.close()?;
/// disk.crash(Keep::Synced);
/// log.recover(&mut |_, _| Ok(()))?;
/// assert_eq!(log.read(id)?, entry);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
pub struct LocalBatchLog {
    fs: Arc<dyn FileSystem>,
    directory: PathBuf,
    options: LogOptions,
    log: Mutex<Option<Arc<Log>>>,
}

impl LocalBatchLog {
    /// Creates a batch log in `directory`. The first recovery creates its files. The caller must hold the directory's
    /// lock.
    pub fn new(directory: &Path, options: LogOptions) -> Self {
        LocalBatchLog::on(Arc::new(DiskFileSystem), directory, options)
    }

    /// Like [`new`](LocalBatchLog::new), on a given file system, for tests.
    pub fn on(fs: Arc<dyn FileSystem>, directory: &Path, options: LogOptions) -> Self {
        LocalBatchLog { fs, directory: directory.to_owned(), options, log: Mutex::new(None) }
    }

    fn open(&self) -> Result<Arc<Log>> {
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        log.clone().ok_or_else(|| {
            Error::new(ErrorKind::Stopped, format!("the log in {} is not open", self.directory.display()))
        })
    }
}

impl std::fmt::Debug for LocalBatchLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LocalBatchLog({})", self.directory.display())
    }
}

fn block_id(position: Position) -> BlockId {
    BlockId(position.to_bytes())
}

fn position(id: BlockId) -> Position {
    Position::from_bytes(id.0)
}

impl BatchLog for LocalBatchLog {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        let mut open = self.log.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(log) = open.take() {
            log.close()?;
        }
        // Return the visitor's own error instead of the log's error that wraps it.
        let mut failure = None;
        let mut each = |frame: Frame<'_>| {
            let entry = LogEntry::decode(frame.kind, frame.payload);
            entry.and_then(|entry| visit(block_id(frame.position), entry)).map_err(|error| {
                failure = Some(error);
                "the entry was refused".into()
            })
        };
        let log = Log::open(self.fs.clone(), &self.directory, self.options.clone(), &mut each);
        if let Some(error) = failure {
            return Err(error);
        }
        *open = Some(Arc::new(log?));
        Ok(())
    }

    fn block_limit_bytes(&self) -> usize {
        (self.options.max_payload_bytes as usize).saturating_sub(BLOCK_OVERHEAD_BYTES)
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        Ok(block_id(self.open()?.append(entry.kind(), &entry.encode())?))
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        // Called exactly once: by the log, or here if the log rejects the entry.
        let done = Arc::new(Mutex::new(Some(done)));
        let call = |done: &Mutex<Option<Done>>, outcome| {
            if let Some(done) = done.lock().unwrap_or_else(PoisonError::into_inner).take() {
                done(outcome);
            }
        };
        let later = done.clone();
        let when_durable = Box::new(move |outcome: crate::Result<Position>| {
            call(&later, outcome.map(block_id).map_err(Error::from));
        });
        let submitted = self.open().and_then(|log| Ok(log.submit(entry.kind(), entry.encode(), when_durable)?));
        if let Err(error) = submitted {
            call(&done, Err(error));
        }
    }

    fn read(&self, id: BlockId) -> Result<LogEntry> {
        let (kind, payload) = self.open()?.read(position(id))?;
        LogEntry::decode(kind, &payload)
    }

    fn release(&self, before: BlockId) -> Result<()> {
        self.open()?.release(position(before))?;
        Ok(())
    }

    fn end_segment(&self) {
        self.open().iter().for_each(|log| log.end_segment());
    }

    fn end(&self) -> BlockId {
        self.open().map_or(BlockId([0; 16]), |log| block_id(log.end()))
    }

    fn close(&self) -> Result<()> {
        let log = self.log.lock().unwrap_or_else(PoisonError::into_inner).take();
        log.map_or(Ok(()), |log| Ok(log.close()?))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use std::time::Duration;

    use millpond_connector::log::{BlockLog, Budget};

    use super::*;

    #[test]
    fn a_completion_that_panics_does_not_stop_the_log() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = Arc::new(LocalBatchLog::new(directory.path(), LogOptions::default()));
        log.recover(&mut |_, _| Ok(())).expect("a new log");
        let blocks = BlockLog::new(log, "in", Budget::new(1 << 20));
        blocks.submit(vec![1], 1, Vec::new(), Box::new(|_| panic!("a test's panic")));
        let (done, completions) = mpsc::channel();
        blocks.submit(vec![2], 1, Vec::new(), Box::new(move |block| drop(done.send(block))));
        completions.recv_timeout(Duration::from_secs(60)).expect("it is called").expect("a durable block");
        blocks.append(vec![3], 1, Vec::new()).expect("the log goes on");
    }
}
