//! The files of a model in the checkpoint store of a cluster: `model-NAME-000001` and so on.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millpond::files::{FileStore, Finished};
use millpond::{Error, ErrorKind, Result};
use serde::{Deserialize, Serialize};

use super::state::{MAX_FILE_BYTES, version_of};

/// Maximum number of attempts if other processes deploy at the same time.
const ATTEMPTS: u64 = 100;

/// A record in the model's topic. It is written after its file.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) model: String,
    pub(super) number: u64,
    pub(super) version: String,
    bytes: u64,
}

impl Stored {
    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only numbers and strings")
    }
}

#[derive(Clone)]
pub(super) struct SharedFiles {
    store: Arc<dyn FileStore>,
    model: String,
    pub(super) prefix: String,
    /// The highest number that a task of this process has applied. Its file may have been deleted.
    applied: Arc<AtomicU64>,
}

impl SharedFiles {
    pub(super) fn new(store: Arc<dyn FileStore>, model: &str, applied: Arc<AtomicU64>) -> Self {
        SharedFiles { store, model: model.into(), prefix: format!("model-{model}-"), applied }
    }

    pub(super) fn note_applied(&self, number: u64) {
        self.applied.fetch_max(number, Ordering::Relaxed);
    }

    fn path(&self, number: u64) -> PathBuf {
        format!("{}{number:06}", self.prefix).into()
    }

    /// Stores a file under the next number. Files are written once, so no two processes get the same number.
    pub(super) fn add(&self, file: &[u8]) -> Result<Stored> {
        let number_of = |path: &Path| path.to_str()?.strip_prefix(&self.prefix)?.parse::<u32>().ok();
        let listed = self.store.list(&mut |path| number_of(path).is_none())?;
        let newest = listed.iter().filter_map(|file| number_of(&file.path)).max().map_or(0, u64::from);
        let newest = newest.max(self.applied.load(Ordering::Relaxed));
        for number in newest + 1..=newest + ATTEMPTS {
            if self.store.write_once(&self.path(number), file)? == Finished::Created {
                return Ok(Stored {
                    model: self.model.clone(),
                    number,
                    version: version_of(file),
                    bytes: file.len() as u64,
                });
            }
        }
        Err(Error::new(ErrorKind::Retry, format!("other processes have deployed {ATTEMPTS} models meanwhile")))
    }

    pub(super) fn read(&self, stored: &Stored) -> Result<Vec<u8>> {
        let path = self.path(stored.number);
        let (shown, mut file) = (self.store.root().join(&path), Vec::new());
        if let Some(mut reader) = self.store.open(&path, 0..stored.bytes.min(MAX_FILE_BYTES as u64))? {
            let failed =
                |error| Error::new(ErrorKind::Retry, format!("cannot read {}", shown.display())).with_source(error);
            reader.read_to_end(&mut file).map_err(failed)?;
        }
        if version_of(&file) != stored.version {
            let (path, version) = (shown.display(), &stored.version);
            let what = format!("the model file {path} is missing or corrupt. Put version {version} there again");
            return Err(Error::new(ErrorKind::Restore, what));
        }
        Ok(file)
    }
}
