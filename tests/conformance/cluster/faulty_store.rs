//! An object store with faults, for the tests of `cluster.rs`.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use millpond::{Error, ErrorKind, Result};
use millpond_connector::files::{FileReader, FileStore, FileWriter, MemoryFiles, StoredFile};

use crate::support::LIMIT;

/// Objects in memory, which can be out of reach.
#[derive(Clone, Default)]
pub(crate) struct Objects {
    pub(crate) files: MemoryFiles,
    pub(crate) is_away: Arc<AtomicBool>,
    pub(crate) denies_deletes: Arc<AtomicBool>,
    /// Holds up the next read.
    pub(crate) slow_read: Arc<Mutex<Option<SlowRead>>>,
}

/// The read sends its path, and waits for a message.
pub(crate) struct SlowRead {
    pub(crate) begun: mpsc::Sender<PathBuf>,
    pub(crate) resumed: mpsc::Receiver<()>,
}

impl Objects {
    fn check(&self) -> Result<()> {
        match self.is_away.load(Ordering::Relaxed) {
            true => Err(Error::new(ErrorKind::Retry, "the object store is away")),
            false => Ok(()),
        }
    }
}

impl FileStore for Objects {
    fn root(&self) -> &Path {
        self.files.root()
    }

    fn list(&self, known: &mut dyn FnMut(&Path) -> bool) -> Result<Vec<StoredFile>> {
        self.check()?;
        self.files.list(known)
    }

    fn open(&self, path: &Path, range: Range<u64>) -> Result<Option<Box<dyn FileReader>>> {
        self.check()?;
        let slow_read = self.slow_read.lock().expect("nobody panicked").take();
        if let Some(SlowRead { begun, resumed }) = slow_read {
            begun.send(path.to_owned()).expect("the test waits");
            resumed.recv_timeout(LIMIT).expect("the test lets the read go on");
        }
        self.files.open(path, range)
    }

    fn create(&self, path: &Path) -> Result<Box<dyn FileWriter>> {
        self.check()?;
        self.files.create(path)
    }

    fn delete(&self, path: &Path) -> Result<()> {
        self.check()?;
        if self.denies_deletes.load(Ordering::Relaxed) {
            return Err(Error::configuration("access denied"));
        }
        self.files.delete(path)
    }
}
