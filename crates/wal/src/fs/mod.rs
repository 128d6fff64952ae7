//! The file system operations that the log needs. Tests can replace them.
//!
//! An implementation guarantees what a disk guarantees, and no more. After [`FileHandle::sync_data`], a file's content
//! and length survive a power failure. After [`FileSystem::sync_directory`], the names in the directory do. Unsynced
//! changes may or may not survive.

mod disk;

use std::io;
use std::path::Path;
use std::sync::Arc;

pub use disk::DiskFileSystem;

/// A file system, as used by the log.
pub trait FileSystem: Send + Sync {
    /// Durably creates a directory and its missing parents.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn create_directory(&self, path: &Path) -> io::Result<()>;

    /// Returns the names of the files in a directory, in any order.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;

    /// Creates an empty file for reading and writing. Truncates an existing file.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn FileHandle>>;

    /// Opens an existing file.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn open(&self, path: &Path, access: Access) -> io::Result<Arc<dyn FileHandle>>;

    /// Atomically renames a file within its directory. Replaces an existing file of the new name.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Deletes a file.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes the names in a directory durable.
    ///
    /// # Errors
    /// Errors of the operating system. It is then unknown which names are durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;
}

/// The access mode of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Reading only.
    Read,
    /// Reading and writing.
    ReadWrite,
}

/// An open file, which threads can share.
pub trait FileHandle: Send + Sync {
    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn length(&self) -> io::Result<u64>;

    /// Reads up to `buffer.len()` bytes at `offset`. Returns 0 only at the end of the file.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Writes at `offset`. Returns the number of bytes written, which may be less than requested.
    ///
    /// # Errors
    /// Errors of the operating system.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<usize>;

    /// Allocates disk space for `length` bytes at `offset` and extends the file, without writing. The space reads as
    /// zeros.
    ///
    /// # Errors
    /// [`Unsupported`](io::ErrorKind::Unsupported) if the file system cannot do this; the caller then writes zeros.
    /// Errors of the operating system.
    fn allocate(&self, offset: u64, length: u64) -> io::Result<()>;

    /// Makes the content and length of the file durable.
    ///
    /// # Errors
    /// Errors of the operating system. It is then unknown what is durable, and a successful retry proves nothing.
    fn sync_data(&self) -> io::Result<()>;
}

/// Reads until `buffer` is full or the file ends. Returns the number of bytes read.
pub(crate) fn read_full(file: &dyn FileHandle, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut read = 0;
    while read < buffer.len() {
        match file.read_at(&mut buffer[read..], offset + read as u64) {
            Ok(0) => break,
            Ok(bytes) => read += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(read)
}

pub(crate) fn write_all(file: &dyn FileHandle, bytes: &[u8], offset: u64) -> io::Result<()> {
    let mut written = 0;
    while written < bytes.len() {
        match file.write_at(&bytes[written..], offset + written as u64) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(bytes) => written += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
