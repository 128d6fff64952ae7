//! Committed output on the local disk, and the note of what the next object contains.
//!
//! The note is written before the object and deleted after its files. If the process dies in between, the next one writes
//! the same object again, or finds that it exists.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use millpond_connector::{Error, ErrorKind, Result};
use millpond_wal::durable::{delete, failed, rename, sync_directory, sync_file};
use serde::{Deserialize, Serialize};

/// Directory of the file sink for its own files.
const OWN: &str = "_millpond";
/// Name of the note.
const NOTE: &str = "shipment.json";

/// Name of the file that says that commits are in the store.
const MOVED: &str = "in-store";
/// Name of the file that counts the fences of a table.
#[cfg(feature = "tables")]
const FENCES: &str = "fences";

/// The output directory of a file sink.
pub(crate) struct Outbox(pub(crate) PathBuf);

/// A file with output: its path below the directory, and its size.
pub(crate) struct Waiting {
    pub(crate) file: PathBuf,
    pub(crate) bytes: u64,
}

/// An object and the files whose content it has.
#[derive(Serialize, Deserialize)]
pub(crate) struct Shipment {
    pub(crate) object: String,
    pub(crate) files: Vec<PathBuf>,
}

impl Outbox {
    /// Returns whether a sink has ever committed here.
    pub(crate) fn was_used(&self) -> bool {
        self.0.join(OWN).is_dir()
    }

    /// Returns whether the sink has run in a cluster. Its cursor is in the store from then on.
    pub(crate) fn has_moved(&self) -> bool {
        self.0.join(MOVED).exists()
    }

    /// Notes durably that the sink commits in the store.
    pub(crate) fn set_moved(&self) -> Result<()> {
        if self.has_moved() {
            return Ok(());
        }
        let path = self.0.join(MOVED);
        fs::create_dir_all(&self.0)
            .and_then(|()| fs::write(&path, ""))
            .map_err(|error| failed("write", &path, error))?;
        sync_directory(&self.0)
    }

    /// Returns the committed files, the oldest first.
    pub(crate) fn waiting(&self) -> Result<Vec<Waiting>> {
        let mut found = Vec::new();
        // A listing can miss a batch that arrives meanwhile, and yet show a later one. The second listing has both.
        let newest = self.entries(&self.0)?.into_iter().filter(|name| name.starts_with("batch-")).max();
        for batch in self.entries(&self.0)? {
            if !batch.starts_with("batch-") || Some(&batch) > newest.as_ref() {
                continue;
            }
            let directory = self.0.join(&batch);
            for part in self.entries(&directory)? {
                let path = directory.join(&part);
                let bytes = fs::metadata(&path).map_err(|error| failed("look at", &path, error))?.len();
                found.push(Waiting { file: Path::new(&batch).join(part), bytes });
            }
        }
        found.sort_by(|one, two| one.file.cmp(&two.file));
        Ok(found)
    }

    fn entries(&self, directory: &Path) -> Result<Vec<String>> {
        let cannot = |error| failed("list", directory, error);
        let entries = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(cannot)?,
        };
        entries.map(|entry| Ok(entry.map_err(cannot)?.file_name().to_string_lossy().into_owned())).collect()
    }

    /// Returns the shipment that an earlier process, or an earlier attempt, has not completed.
    pub(crate) fn noted(&self) -> Result<Option<Shipment>> {
        let path = self.0.join(NOTE);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            bytes => bytes.map_err(|error| failed("read", &path, error))?,
        };
        let invalid =
            |error| Error::new(ErrorKind::Restore, format!("{} is damaged", path.display())).with_source(error);
        serde_json::from_slice(&bytes).map(Some).map_err(invalid)
    }

    /// Notes a shipment durably, with the names of its files.
    pub(crate) fn note(&self, shipment: &Shipment) -> Result<()> {
        let bytes = serde_json::to_vec(shipment)
            .map_err(|error| Error::new(ErrorKind::Program, "cannot encode a note").with_source(error))?;
        self.replace(NOTE, &bytes)?;
        // The file sink has moved the files from there, and leaves the last moves unsynced.
        sync_directory(&self.0.join(OWN))
    }

    /// Returns how often this directory may have fenced its table. A table that counts more was fenced by another one.
    #[cfg(feature = "tables")]
    pub(crate) fn fences(&self) -> Result<u64> {
        let path = self.0.join(FENCES);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            text => text.map_err(|error| failed("read", &path, error))?,
        };
        text.parse().map_err(|_| Error::new(ErrorKind::Restore, format!("{} is damaged", path.display())))
    }

    #[cfg(feature = "tables")]
    pub(crate) fn set_fences(&self, count: u64) -> Result<()> {
        self.replace(FENCES, count.to_string().as_bytes())
    }

    /// Writes a file durably, and as a whole.
    fn replace(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let path = self.0.join(name);
        let new = path.with_extension("new");
        fs::write(&new, bytes).map_err(|error| failed("write", &new, error))?;
        let file = fs::File::open(&new).map_err(|error| failed("open", &new, error))?;
        sync_file(&file, &new)?;
        rename(&new, &path)?;
        sync_directory(&self.0)
    }

    /// Whether a shipment was completed, because files are deleted only afterwards.
    pub(crate) fn is_shipped(&self, shipment: &Shipment) -> Result<bool> {
        for file in &shipment.files {
            let path = self.0.join(file);
            if !path.try_exists().map_err(|error| failed("look at", &path, error))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads one of the files.
    pub(crate) fn read(&self, file: &Path) -> Result<Vec<u8>> {
        let path = self.0.join(file);
        fs::read(&path).map_err(|error| failed("read", &path, error))
    }

    /// Notes where the output goes.
    ///
    /// # Errors
    /// Output still waits for another place.
    pub(crate) fn set_target(&self, target: &str) -> Result<()> {
        let path = self.0.join("target");
        let before = fs::read_to_string(&path).unwrap_or_default();
        if before == target {
            return Ok(());
        }
        if !before.is_empty() && (self.noted()?.is_some() || !self.waiting()?.is_empty()) {
            let what = format!(
                "output waits on the local disk for {before}, not for {target}: start the earlier program once more"
            );
            return Err(Error::new(ErrorKind::Configuration, what));
        }
        fs::write(&path, target).map_err(|error| failed("write", &path, error))
    }

    /// Deletes the files of a shipment, and then its note.
    pub(crate) fn shipped(&self, shipment: &Shipment) -> Result<()> {
        for file in &shipment.files {
            delete(&self.0.join(file))?;
            let batch = self.0.join(file.parent().unwrap_or(Path::new("")));
            // Fails if there are other files.
            if fs::remove_dir(&batch).is_err() && batch.is_dir() {
                sync_directory(&batch)?;
            }
        }
        // Files that came back after a power failure would otherwise be shipped again, in another object.
        sync_directory(&self.0)?;
        delete(&self.0.join(NOTE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shipment_is_known_until_its_files_are_gone() {
        let place = tempfile::tempdir().unwrap();
        let outbox = Outbox(place.path().to_owned());
        for (batch, text) in [("batch-2", "two\n"), ("batch-1", "one\n"), ("_millpond", "")] {
            fs::create_dir(place.path().join(batch)).unwrap();
            fs::write(place.path().join(batch).join("part-00000"), text).unwrap();
        }
        let files: Vec<PathBuf> = outbox.waiting().unwrap().into_iter().map(|waiting| waiting.file).collect();
        assert_eq!(files, ["batch-1/part-00000", "batch-2/part-00000"].map(PathBuf::from));
        let shipment = Shipment { object: "a".into(), files };
        outbox.note(&shipment).unwrap();
        let noted = outbox.noted().unwrap().unwrap();
        assert_eq!(outbox.read(&noted.files[1]).unwrap(), b"two\n");
        assert!(!outbox.is_shipped(&noted).unwrap());
        outbox.set_target("s3://a").unwrap();
        outbox.set_target("s3://a").unwrap();
        assert!(outbox.set_target("s3://b").unwrap_err().to_string().contains("waits on the local disk for s3://a"));
        // Killed in the middle of deleting.
        fs::remove_file(place.path().join("batch-1/part-00000")).unwrap();
        assert!(outbox.is_shipped(&noted).unwrap());
        outbox.shipped(&noted).unwrap();
        assert!(outbox.noted().unwrap().is_none() && outbox.waiting().unwrap().is_empty());
        assert!(!place.path().join("batch-2").exists());
        outbox.set_target("s3://b").unwrap();
    }
}
