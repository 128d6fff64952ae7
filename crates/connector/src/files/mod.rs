//! Stored files: what a directory and a bucket of an object store have in common.
//!
//! The file source reads through a [`FileStore`], and the file sink writes its parts through one. A connector for
//! another store implements the trait, and passes it to `FileSource::store`. `millpond_testkit::conformance::file_store`
//! tests it.

mod local_path;
mod memory;

pub use local_path::check_local_path;
pub use memory::MemoryFiles;

use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use crate::error::Result;

/// A set of stored files: those of a directory, or the objects below a prefix.
///
/// Files are written once: they appear complete, and are never changed or overwritten through the store. Other programs
/// may do so, which is why every file has a [`FileVersion`].
///
/// Paths are relative to [`root`](FileStore::root). Object stores use them as keys. Two paths that are equal as
/// [`Path`]s are the same file, so a store must not list both `a/b` and `a//b`.
///
/// Every call may block, and must have a time limit. Errors name the file, and their
/// [kind](crate::ErrorKind) says what to do: `Retry` if the store is unavailable, `Configuration` if access is denied.
///
/// ```
/// use std::io::Read;
/// use std::path::Path;
/// use millpond_connector::files::{FileStore, Finished, MemoryFiles};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let store = MemoryFiles::new();
/// let path = Path::new("orders.txt");
/// assert_eq!(store.write_once(path, b"one\ntwo\n")?, Finished::Created);
/// assert_eq!(store.write_once(path, b"three\n")?, Finished::Exists, "files are never overwritten");
///
/// let listed = store.list(&mut |_known| false)?.remove(0);
/// let mut reader = store.open(path, 4..listed.size)?.ok_or("deleted since the listing")?;
/// assert_eq!(reader.version()?, listed.version(), "unchanged since the listing");
/// let mut text = String::new();
/// reader.read_to_string(&mut text)?;
/// assert_eq!(text, "two\n");
///
/// store.delete(path)?;
/// assert!(store.open(path, 0..1)?.is_none());
/// # Ok(())
/// # }
/// ```
///
/// # Committing a batch
///
/// There is no rename, because object stores have none. The file sink renames directories on the local disk itself,
/// outside of this trait. A sink on an object store can commit with [`write_once`](FileStore::write_once) alone:
///
/// 1. Write the batch's output under names that no other attempt uses. Readers ignore files that no commit names.
/// 2. Write the file `commits/NUMBER`, with the next number, the cursor and the names of the output files. This is the
///    commit. [`Finished::Exists`] means that another process has committed this number: this process is fenced.
///
/// `fence` writes a commit without output, and the newest commit has the cursor.
pub trait FileStore: Send + Sync + 'static {
    /// Returns what paths are relative to. Messages and records show it in front of a path: `/var/spool/orders`,
    /// `s3://shop/orders`.
    fn root(&self) -> &Path;

    /// Lists the files, in any order.
    ///
    /// Files for which `known` returns true are left out. A store that looks up sizes one by one should ask `known`
    /// first. `known` is called with paths of files, and may be called with paths of directories.
    ///
    /// # Errors
    /// If the listing is incomplete, because an overlooked file could be lost.
    fn list(&self, known: &mut dyn FnMut(&Path) -> bool) -> Result<Vec<StoredFile>>;

    /// Opens a file to read a range of its bytes; `None` if the file does not exist.
    fn open(&self, path: &Path, range: Range<u64>) -> Result<Option<Box<dyn FileReader>>>;

    /// Begins a new file. It does not exist for readers until [`finish`](FileWriter::finish).
    fn create(&self, path: &Path) -> Result<Box<dyn FileWriter>>;

    /// Deletes a file. Succeeds if it does not exist. After a power failure the file may be back.
    fn delete(&self, path: &Path) -> Result<()>;

    /// Deletes several files, with as few requests as the store allows. After an error, any of them may be left.
    fn delete_all(&self, paths: &[&Path]) -> Result<()> {
        paths.iter().try_for_each(|path| self.delete(path))
    }

    /// Writes a whole file, unless the path is taken.
    ///
    /// # Errors
    /// As for [`finish`](FileWriter::finish).
    fn write_once(&self, path: &Path, content: &[u8]) -> Result<Finished> {
        let mut writer = self.create(path)?;
        writer.write(content)?;
        writer.finish()
    }
}

/// Reads a range of a file. Reading ends at the end of the range or of the file.
///
/// An error of kind [`UnexpectedEof`](std::io::ErrorKind::UnexpectedEof) means that the file is too short. A lost
/// connection must have another kind.
pub trait FileReader: Read + Send {
    /// Returns the version of the open file. Compare it before and after reading, because a file on a local disk can
    /// change in between.
    fn version(&self) -> Result<FileVersion>;
}

/// Writes a new file. If it is dropped before [`finish`](FileWriter::finish), nothing remains visible.
pub trait FileWriter: Send {
    /// Appends bytes.
    fn write(&mut self, bytes: &[u8]) -> Result<()>;

    /// Makes the file durable, and visible as a whole, unless the path is taken.
    ///
    /// # Errors
    /// After an error the file may exist or not: open it to find out.
    fn finish(self: Box<Self>) -> Result<Finished>;
}

/// Outcome of writing a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Finished {
    /// The file exists now, complete and durable.
    Created,
    /// There already was a file with this path. It was not changed.
    Exists,
}

/// Version of a file's content. If it is equal, the file has not changed.
///
/// It has 16 bytes, which the positions of the file source contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct FileVersion {
    /// Size in bytes.
    pub size: u64,
    /// Time of the last change, in nanoseconds since the epoch.
    pub mtime_ns: u64,
}

impl FileVersion {
    /// Returns the version of an object whose store records whole seconds and a tag that changes with the content, like
    /// an ETag. A hash of the tag replaces the fraction of the second.
    ///
    /// ```
    /// use millpond_connector::files::FileVersion;
    /// let before = FileVersion::with_tag(3, 1_715_000_414, b"9a0364b9");
    /// let after = FileVersion::with_tag(3, 1_715_000_414, b"1d229271");
    /// assert_ne!(before, after, "overwritten within the same second, with the same size");
    /// ```
    pub fn with_tag(size: u64, mtime_s: u64, tag: &[u8]) -> Self {
        let fraction = xxh3_64(tag) % 1_000_000_000;
        FileVersion { size, mtime_ns: mtime_s.saturating_mul(1_000_000_000).saturating_add(fraction) }
    }
}

/// A file in a listing. Times are in nanoseconds since the epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFile {
    /// Path relative to the store's root.
    pub path: PathBuf,
    /// Size in bytes.
    pub size: u64,
    /// Time of the last change to the content.
    pub mtime_ns: u64,
    /// When the file appeared at its path. Programs must not be able to set this time, because the first listing of a
    /// source uses it to tell new files from those that existed before.
    pub arrived_ns: u64,
    /// When the file was created, if the store records it.
    pub created_ns: Option<u64>,
    /// Distinguishes a file that replaced another one of the same path from a file that was changed in place, like an
    /// inode number.
    pub id: u64,
}

impl StoredFile {
    /// Returns a file of a store in which every write creates a new object.
    pub fn new(path: impl Into<PathBuf>, version: FileVersion) -> Self {
        let FileVersion { size, mtime_ns } = version;
        StoredFile { path: path.into(), size, mtime_ns, arrived_ns: mtime_ns, created_ns: Some(mtime_ns), id: mtime_ns }
    }

    /// Returns the version of the content when the file was listed.
    pub fn version(&self) -> FileVersion {
        FileVersion { size: self.size, mtime_ns: self.mtime_ns }
    }
}
