//! A directory of part files that appears atomically: written to a hidden directory next to the target, synced and
//! renamed.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::chunks::Put;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::check_local_path;
use millpond_wal::durable::{create_directory, delete, failed, rename, sync_directory, sync_file};

/// Size of the write buffer.
const BUFFER: usize = 256 << 10;

pub(crate) struct Staging {
    target: PathBuf,
    staged: PathBuf,
    parts: usize,
    /// Number of attempts to write a part. Each attempt writes its own file.
    tries: AtomicU64,
    /// Published or discarded, so there is nothing to delete.
    settled: AtomicBool,
}

/// An attempt to write one part file, which is renamed when it is complete.
pub(super) struct Part {
    /// The part's number and the number of parts.
    pub(super) number: usize,
    pub(super) of: usize,
    tried: PathBuf,
    path: PathBuf,
}

impl Staging {
    /// Creates the hidden directory for `parts` part files.
    ///
    /// # Errors
    /// Fails if the target exists or the directory cannot be created.
    pub(super) fn begin(target: &Path, parts: usize) -> Result<Staging> {
        check_local_path(target, "the directory to save to")?;
        let Some(name) = target.file_name() else {
            return Err(Error::configuration(format!("{} cannot be a directory to save to", target.display())));
        };
        if target.try_exists().map_err(|error| failed("look at", target, error))? {
            return Err(Error::new(
                ErrorKind::Configuration,
                format!("{} exists already: delete it, or save elsewhere", target.display()),
            ));
        }
        let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        create_directory(parent)?;
        let staged = parent.join(format!(".{}.saving", name.to_string_lossy()));
        // Delete the leftovers of a killed process.
        delete(&staged)?;
        fs::create_dir(&staged).map_err(|error| failed("make the directory", &staged, error))?;
        let target = target.to_owned();
        Ok(Staging { target, staged, parts, tries: AtomicU64::new(0), settled: AtomicBool::new(false) })
    }

    pub(super) fn part(&self, number: usize) -> Part {
        let (tried, name) = (self.tries.fetch_add(1, Ordering::Relaxed), format!("part-{number:05}"));
        Part {
            number,
            of: self.parts,
            tried: self.staged.join(format!(".{name}.{tried}")),
            path: self.staged.join(name),
        }
    }

    /// Publishes the directory after all parts are complete.
    pub(super) fn publish(&self) -> Result<()> {
        for entry in fs::read_dir(&self.staged).map_err(|error| failed("list", &self.staged, error))? {
            let path = entry.map_err(|error| failed("list", &self.staged, error))?.path();
            // Delete the files of failed attempts.
            if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) {
                delete(&path)?;
            }
        }
        sync_directory(&self.staged)?;
        rename(&self.staged, &self.target)?;
        self.settled.store(true, Ordering::Relaxed);
        sync_directory(self.target.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new(".")))
    }
}

impl Staging {
    /// Deletes the hidden directory unless it has been published.
    pub(super) fn discard(&self) {
        if !self.settled.swap(true, Ordering::Relaxed)
            && let Err(error) = delete(&self.staged)
        {
            tracing::warn!(%error, "what a failed save had written could not be deleted");
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        self.discard();
    }
}

impl Part {
    /// Writes and syncs the part, then renames it.
    pub(super) fn write(self, fill: impl FnOnce(&mut PartWriter) -> Result<()>) -> Result<()> {
        let mut out = PartWriter::create(&self.tried)?;
        fill(&mut out)?;
        out.finish(true)?;
        rename(&self.tried, &self.path)
    }
}

/// Writes a file, with the path in every error.
pub(crate) struct PartWriter {
    path: PathBuf,
    out: BufWriter<File>,
}

impl PartWriter {
    pub(crate) fn create(path: &Path) -> Result<PartWriter> {
        let file = File::create(path).map_err(|error| failed("create", path, error))?;
        Ok(PartWriter { path: path.to_owned(), out: BufWriter::with_capacity(BUFFER, file) })
    }

    /// Writes a line.
    pub(super) fn line(&mut self, text: &dyn std::fmt::Display) -> Result<()> {
        writeln!(self.out, "{text}").map_err(|error: io::Error| failed("write to", &self.path, error))
    }

    /// Flushes the file, and syncs it if it is `lasting`.
    pub(crate) fn finish(mut self, lasting: bool) -> Result<()> {
        self.out.flush().map_err(|error| failed("write to", &self.path, error))?;
        if lasting { sync_file(self.out.get_ref(), &self.path) } else { Ok(()) }
    }
}

impl Put for PartWriter {
    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        self.out.write_all(bytes).map_err(|error| failed("write to", &self.path, error))
    }
}
