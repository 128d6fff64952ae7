//! Durable file operations whose errors include the path.

use crate::error::{Error, Result};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Creates a directory and its parents, if missing.
pub(crate) fn make_directory(path: &Path) -> Result<()> {
    fs::create_dir_all(path).map_err(|error| Error::io("create directory", path, error))
}

/// Returns the parent directory of a path.
pub(crate) fn parent(path: &Path) -> PathBuf {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => PathBuf::from("."),
        Some(parent) => parent.to_owned(),
        None => path.to_owned(),
    }
}

/// Syncs a directory, which makes created, renamed and deleted entries durable.
pub(crate) fn sync_directory(path: &Path) -> Result<()> {
    File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| Error::io("sync directory", path, error))
}

/// Writes `bytes` to the temporary file `aside`, syncs it, and renames it to `path`. Both must be in the same
/// directory, which the caller has to sync. `between` runs before the rename.
pub(crate) fn replace(path: &Path, aside: &Path, bytes: &[u8], between: impl FnOnce()) -> Result<()> {
    write_aside(aside, bytes)?;
    between();
    rename_aside(aside, path)
}

/// The first half of [`replace`].
pub(crate) fn write_aside(aside: &Path, bytes: &[u8]) -> Result<()> {
    let written = File::create(aside).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    // The disk may be full, so try to delete the partial file.
    written.map_err(|error| Error::io("write", aside, error)).inspect_err(|_| drop(fs::remove_file(aside)))
}

/// The second half of [`replace`].
pub(crate) fn rename_aside(aside: &Path, path: &Path) -> Result<()> {
    fs::rename(aside, path)
        .map_err(|error| Error::io("rename a file to", path, error))
        .inspect_err(|_| drop(fs::remove_file(aside)))
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(|error| Error::io("read", path, error))
}

/// Links a file, or copies it if it cannot be linked. `sync` says whether to sync a copy.
pub(crate) fn link_or_copy(from: &Path, to: &Path, may_link: bool, sync: bool) -> Result<()> {
    if may_link {
        match fs::hard_link(from, to) {
            Ok(()) => return Ok(()),
            Err(error) if matches!(error.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::AlreadyExists) => {
                return Err(Error::io(&format!("link {} to", from.display()), to, error));
            }
            // The target is on another file system, links are not supported, or the file has too many.
            Err(_) => {}
        }
    }
    let copy = || -> std::io::Result<()> {
        fs::copy(from, to)?;
        if sync { File::open(to)?.sync_all() } else { Ok(()) }
    };
    copy().map_err(|error| Error::io(&format!("copy {} to", from.display()), to, error))
}

/// Removes a directory and its content, if it exists.
pub(crate) fn remove_directory(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::io("remove directory", path, error)),
        _ => Ok(()),
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::io("remove", path, error)),
        _ => Ok(()),
    }
}

/// Returns the sorted names in a directory.
pub(crate) fn names(path: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path).map_err(|error| Error::io("list", path, error))? {
        let entry = entry.map_err(|error| Error::io("list", path, error))?;
        names.push(entry.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}
