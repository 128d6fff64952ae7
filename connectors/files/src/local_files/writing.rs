//! Writes a new file, which appears complete or not at all.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::uncached::Uncached;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::{FileWriter, Finished};
use millpond_wal::durable::{delete, failed, sync_directory, sync_file};

/// End of the name of a file that is being written.
const UNFINISHED: &str = ".unfinished";

/// Whether the path is that of a file that is being written, or that a killed process left.
pub(super) fn is_unfinished(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    name.starts_with(b".") && name.ends_with(UNFINISHED.as_bytes())
}

/// A file that is being written.
pub(super) struct NewFile {
    file: File,
    path: PathBuf,
    /// The hidden name under which the file is written, if it is not its own.
    aside: Option<PathBuf>,
    is_finished: bool,
    pub(super) uncached: Option<Uncached>,
}

impl NewFile {
    /// Begins a file under its own name, in a directory that nobody reads yet.
    pub(super) fn in_place(path: PathBuf) -> Result<Self> {
        let file = File::create_new(&path).map_err(|error| failed("create", &path, error))?;
        Ok(NewFile { file, path, aside: None, is_finished: false, uncached: None })
    }

    /// Begins a file under a hidden name.
    pub(super) fn aside(path: PathBuf) -> Result<Self> {
        let mut random = [0; 8];
        getrandom::fill(&mut random)
            .map_err(|error| Error::new(ErrorKind::Retry, format!("no random name for {}: {error}", path.display())))?;
        let mut name = OsString::from(".");
        name.push(path.file_name().unwrap_or_default());
        name.push(format!(".{:016x}{UNFINISHED}", u64::from_le_bytes(random)));
        let aside = path.with_file_name(name);
        let file = File::create_new(&aside).map_err(|error| failed("create", &path, error))?;
        Ok(NewFile { file, path, aside: Some(aside), is_finished: false, uncached: None })
    }
}

impl FileWriter for NewFile {
    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all(bytes).map_err(|error| failed("write to", &self.path, error))?;
        self.uncached.iter_mut().for_each(|uncached| uncached.passed(&self.file, bytes.len()));
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<Finished> {
        sync_file(&self.file, &self.path)?;
        self.uncached.take().into_iter().for_each(|uncached| uncached.finish(&self.file));
        if let Some(aside) = &self.aside {
            if !link(aside, &self.path)? {
                return Ok(Finished::Exists);
            }
            // Otherwise the file would be there twice.
            delete(aside)?;
        }
        self.is_finished = true;
        sync_directory(self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
        Ok(Finished::Created)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_finished {
            // If this fails, the file is hidden, or in a staging directory that is deleted as a whole.
            let _ = fs::remove_file(self.aside.as_ref().unwrap_or(&self.path));
        }
    }
}

/// Gives a file its name, unless there is a file of that name; then returns false. A rename would replace that file.
fn link(aside: &Path, path: &Path) -> Result<bool> {
    match fs::hard_link(aside, path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(failed("create", path, error)),
    }
}
