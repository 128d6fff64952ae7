//! [`LocalFiles`]: files on a local disk as a [`FileStore`].
//!
//! - `listing` finds files in a directory, or those that match a pattern
//! - `uncached` keeps files out of the page cache
//! - `writers` tells how files arrive, and whether they are still open
//! - `writing` makes a new file visible when it is complete

mod listing;
#[cfg(test)]
mod tests;
mod uncached;
mod writers;
mod writing;

use std::fmt;
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use self::listing::Place;
pub(crate) use self::listing::{Listing, is_hidden};
use self::uncached::Uncached;
pub(crate) use self::writers::{Arrivals, Writers};
use self::writing::NewFile;
use millpond_connector::error::Result;
use millpond_connector::files::{FileReader, FileStore, FileVersion, FileWriter, StoredFile};
use millpond_wal::durable::{delete, input_failed};

/// The files of a directory, or those that match a pattern.
///
/// A new file is written under a hidden name, `.NAME.RANDOM.unfinished`, in the same directory, which must exist. Such files
/// are not listed. If the process is killed, one can remain.
///
/// ```
/// use std::path::Path;
/// use millpond::files::{FileStore, Finished, LocalFiles};
///
/// # fn main() -> millpond::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// let files = LocalFiles::directory(directory.path());
/// assert_eq!(files.write_once(Path::new("a.txt"), b"one\n")?, Finished::Created);
/// assert_eq!(files.list(&mut |_| false)?.len(), 1);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct LocalFiles {
    place: Place,
    root: PathBuf,
    /// Nobody reads the directory before it is complete, so files are written under their own names.
    is_staging: bool,
    is_uncached: bool,
    /// The files of a directory include those of its subdirectories named `key=value`.
    has_partitions: bool,
}

impl fmt::Debug for LocalFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LocalFiles").field(&self.describe()).finish()
    }
}

impl LocalFiles {
    /// Returns the files of a directory, without those in subdirectories.
    pub fn directory(path: impl AsRef<Path>) -> Self {
        LocalFiles::new(Place::Directory, path.as_ref().to_owned())
    }

    /// Returns the files that match a pattern with `*`, `?`, `[a-z]` and `**`, and the files in matching directories.
    /// Their paths are relative to the last directory before the first wildcard, so that it can be mounted elsewhere. If
    /// the pattern is relative, they are relative to the working directory. Wildcards do not enter directories whose
    /// name begins with `.` or `_`.
    pub fn glob(pattern: impl Into<String>) -> Self {
        let pattern = pattern.into();
        let root = listing::directory_of(&pattern);
        LocalFiles::new(Place::Glob(pattern), root)
    }

    /// Removes the content of files from the page cache after reading or writing it. Use this for large files that this machine
    /// does not read again, which would displace others. A cluster uses it for the checkpoints in a shared directory.
    pub fn uncached(self) -> Self {
        LocalFiles { is_uncached: true, ..self }
    }

    /// Also lists the subdirectories into which Spark, Hive and pandas divide a table.
    pub(crate) fn with_partitions(self) -> Self {
        LocalFiles { has_partitions: true, ..self }
    }

    /// Returns a new directory that is renamed when it is complete. A file in it needs no name of its own while it is
    /// written, which saves a sync.
    pub(crate) fn staging(directory: &Path) -> Self {
        LocalFiles { is_staging: true, ..LocalFiles::directory(directory) }
    }

    fn new(place: Place, root: PathBuf) -> Self {
        LocalFiles { place, root, is_staging: false, is_uncached: false, has_partitions: false }
    }
}

impl FileStore for LocalFiles {
    fn root(&self) -> &Path {
        &self.root
    }

    fn list(&self, known: &mut dyn FnMut(&Path) -> bool) -> Result<Vec<StoredFile>> {
        self.walk(&mut |path| Ok(!known(path)), false)?.complete()
    }

    fn open(&self, path: &Path, range: Range<u64>) -> Result<Option<Box<dyn FileReader>>> {
        let path = self.root.join(path);
        let opened = File::open(&path).and_then(|mut file| {
            file.seek(SeekFrom::Start(range.start))?;
            Ok(file.take(range.end.saturating_sub(range.start)))
        });
        match opened {
            Ok(file) => Ok(Some(Box::new(OpenFile { file, path, uncached: self.is_uncached.then(Uncached::default) }))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(input_failed("read", &path, error)),
        }
    }

    fn create(&self, path: &Path) -> Result<Box<dyn FileWriter>> {
        let path = self.root.join(path);
        let mut file = if self.is_staging { NewFile::in_place(path)? } else { NewFile::aside(path)? };
        file.uncached = self.is_uncached.then(Uncached::default);
        Ok(Box::new(file))
    }

    fn delete(&self, path: &Path) -> Result<()> {
        delete(&self.root.join(path))
    }
}

/// A range of an open file.
struct OpenFile {
    file: io::Take<File>,
    path: PathBuf,
    uncached: Option<Uncached>,
}

impl Read for OpenFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.file.read(buffer)?;
        self.uncached.iter_mut().for_each(|uncached| uncached.passed(self.file.get_ref(), bytes));
        Ok(bytes)
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.uncached.take().into_iter().for_each(|uncached| uncached.finish(self.file.get_ref()));
    }
}

impl FileReader for OpenFile {
    fn version(&self) -> Result<FileVersion> {
        let metadata = self.file.get_ref().metadata().map_err(|error| input_failed("read", &self.path, error))?;
        Ok(version(&metadata))
    }
}

fn version(metadata: &Metadata) -> FileVersion {
    FileVersion { size: metadata.len(), mtime_ns: metadata.modified().map(since_epoch).unwrap_or_default() }
}

/// Describes a file as a listing does.
pub(crate) fn stored(path: PathBuf, metadata: &Metadata) -> StoredFile {
    let arrived = metadata.ctime().saturating_mul(1_000_000_000).saturating_add(metadata.ctime_nsec());
    StoredFile {
        // The ctime changes when a file is moved, and also when its owner, permissions or links change.
        arrived_ns: u64::try_from(arrived).unwrap_or_default(),
        created_ns: metadata.created().ok().map(since_epoch),
        id: metadata.ino(),
        ..StoredFile::new(path, version(metadata))
    }
}

/// Returns nanoseconds since the epoch. An earlier time counts as the epoch.
fn since_epoch(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
}
