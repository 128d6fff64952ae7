//! Durable file operations for sources, sinks and the engine. Their errors say how to react.
//!
//! ```
//! use millpond_wal::durable::{create_directory, delete, failed, rename, sync_directory, sync_file};
//! use std::fs::File;
//! use std::io::Write;
//!
//! # let directory = tempfile::tempdir().unwrap();
//! # let reports = directory.path().join("reports");
//! create_directory(&reports)?;
//! // Readers see the whole report or none.
//! let (staged, report) = (reports.join(".monday"), reports.join("monday"));
//! let mut file = File::create(&staged).map_err(|error| failed("create", &staged, error))?;
//! file.write_all(b"42 clicks").map_err(|error| failed("write to", &staged, error))?;
//! sync_file(&file, &staged)?;
//! rename(&staged, &report)?;
//! // Syncing the file did not make its new name durable.
//! sync_directory(&reports)?;
//! delete(&reports.join("last monday"))?;
//! # Ok::<(), millpond_connector::Error>(())
//! ```

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use millpond_connector::{Error, ErrorKind, Result};
use xxhash_rust::xxh3::Xxh3Default;

/// Error of a failed operation on an output file.
pub fn failed(what: &str, path: &Path, error: io::Error) -> Error {
    let (kind, hint) = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            (ErrorKind::Retry, "; it is given up and can be written again when there is room")
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            (ErrorKind::Configuration, "; give this process the right to write there, or choose another directory")
        }
        io::ErrorKind::NotADirectory => (ErrorKind::Configuration, "; the path must be that of a directory"),
        io::ErrorKind::Unsupported => (ErrorKind::Configuration, ""),
        _ => (ErrorKind::Retry, ""),
    };
    Error::new(kind, format!("cannot {what} {}{hint}", path.display())).with_source(error)
}

/// Makes the content of a file durable.
pub fn sync_file(file: &File, path: &Path) -> Result<()> {
    file.sync_all().map_err(|error| failed("sync", path, error))
}

/// Makes created, renamed and deleted entries of a directory durable.
pub fn sync_directory(path: &Path) -> Result<()> {
    if millpond_connector::controls::broken("break-directory-not-synced") {
        return Ok(());
    }
    let directory = File::open(path).map_err(|error| failed("open", path, error))?;
    sync_file(&directory, path)
}

/// Durably creates a directory and its missing parents.
pub fn create_directory(path: &Path) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_directory(parent)?;
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(failed("make the directory", path, error)),
        Err(_) if !path.is_dir() => Err(failed("use", path, io::ErrorKind::NotADirectory.into())),
        _ => sync_directory(parent),
    }
}

/// The mode of directories with records or state: only their owner can enter them.
pub const PRIVATE: u32 = 0o700;

/// Creates a directory with the mode [`PRIVATE`]. One that exists keeps its mode. Missing parents get the usual one, because
/// they may also hold output for others. Does not sync.
pub fn create_private(path: &Path) -> io::Result<()> {
    path.parent().filter(|parent| !parent.exists()).map_or(Ok(()), fs::create_dir_all)?;
    fs::DirBuilder::new().recursive(true).mode(PRIVATE).create(path)
}

/// Makes the name of a path and of all its parent directories durable, because an earlier process may have died before
/// syncing them. Skips directories that this process cannot read, since it did not create them.
pub fn sync_above(path: &Path) -> Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let path = fs::canonicalize(path).map_err(|error| failed("look at", path, error))?;
    for directory in path.ancestors().skip(1) {
        match File::open(directory).and_then(|opened| opened.sync_all()) {
            Err(error)
                if !matches!(error.kind(), InvalidInput | PermissionDenied | ReadOnlyFilesystem | Unsupported) =>
            {
                return Err(failed("sync", directory, error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Renames a file or directory. Does not sync.
pub fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(|error| failed("rename into place", to, error))
}

/// Deletes a file, or a directory with its content. Succeeds if it does not exist.
pub fn delete(path: &Path) -> Result<()> {
    let outcome = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match outcome {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("delete", path, error)),
        _ => Ok(()),
    }
}

/// Error of a failed operation on an input file or directory.
pub fn input_failed(what: &str, path: &Path, error: io::Error) -> Error {
    let (kind, hint) = match error.kind() {
        io::ErrorKind::NotFound => (ErrorKind::Configuration, ": create it, or correct the path"),
        io::ErrorKind::PermissionDenied => (ErrorKind::Configuration, ": give this process the right to read it"),
        io::ErrorKind::NotADirectory => (ErrorKind::Configuration, ": the path must be that of a directory"),
        _ => (ErrorKind::Retry, ""),
    };
    Error::new(kind, format!("cannot {what} {}{hint}", path.display())).with_source(error)
}

/// Returns a checksum of the content of files, in the given order.
///
/// ```
/// use millpond_wal::durable::{content_hash, input_failed};
/// use std::{fs, io, path::PathBuf};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path();
/// # fs::write(directory.join("part-0"), "a record").unwrap();
/// let files = fs::read_dir(directory).and_then(|files| files.map(|file| Ok(file?.path())).collect());
/// let mut files: Vec<PathBuf> = files.map_err(|error: io::Error| input_failed("list", directory, error))?;
/// // The file system lists them in any order.
/// files.sort();
/// println!("{} files with the checksum {:016x}", files.len(), content_hash(&files)?);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
///
/// # Errors
/// If a file cannot be read.
pub fn content_hash(files: &[PathBuf]) -> Result<u64> {
    let mut hash = Xxh3Default::new();
    for file in files {
        hash_file(file, &mut hash)?;
    }
    Ok(hash.digest())
}

fn hash_file(path: &Path, hash: &mut Xxh3Default) -> Result<()> {
    let failed = |error| input_failed("read", path, error);
    let mut file = File::open(path).map_err(failed)?;
    let mut block = vec![0; 256 << 10];
    loop {
        match file.read(&mut block).map_err(failed)? {
            0 => return Ok(()),
            read => hash.update(&block[..read]),
        }
    }
}

/// Rejects a path for output or savepoints that is inside an application's directory, because the application would
/// refuse to start with foreign files in it.
///
/// ```
/// use millpond_wal::durable::{check_outside_applications, create_directory, sync_above};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let output = directory.path().join("output");
/// check_outside_applications(&output)?;
/// create_directory(&output)?;
/// // The directory may exist already, created by a process that died before its sync.
/// sync_above(&output)?;
/// # Ok::<(), millpond_connector::Error>(())
/// ```
///
/// # Errors
/// [`Configuration`](ErrorKind::Configuration), with both paths.
pub fn check_outside_applications(path: &Path) -> Result<()> {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let is_application = |directory: &&Path| directory.join("LOCK").is_file() && directory.join("checkpoints").is_dir();
    match absolute.ancestors().find(is_application) {
        None => Ok(()),
        Some(application) => Err(Error::configuration(format!(
            "{} is inside the directory of an application, {}, which must hold nothing else. Choose a path outside of it",
            path.display(),
            application.display()
        ))),
    }
}
