//! A lock on a directory, so that two processes, or two contexts of one process, never use it at the same time.
//!
//! It consists of advisory locks (`flock`) on the directory itself and on its file `LOCK`. The operating system
//! releases them when the process dies. The lock on the directory holds even if the file is deleted. The file's content
//! is only for people and error messages: two lines, `pid 4711` and `since 2025-01-31T11:58:02Z`.
//!
//! Child processes created by `fork` do not inherit the lock.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::durable::create_private;
use crate::error::{Error, ErrorKind, Result};
use crate::flock::LockedFile;

/// Name of the lock file.
const NAME: &str = "LOCK";
/// Pause between two attempts to get a lock.
const STEP: Duration = Duration::from_millis(20);

/// Locks a directory until it is dropped or the process dies.
///
/// ```
/// use millpond_wal::{DirectoryLock, ErrorKind};
///
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path();
/// let lock = DirectoryLock::acquire(path)?;
/// assert_eq!(DirectoryLock::acquire(path).unwrap_err().kind(), ErrorKind::InUse);
/// drop(lock);
/// DirectoryLock::acquire(path)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct DirectoryLock {
    file: LockedFile,
    /// `None` on a file system that cannot lock directories, such as NFS.
    _directory: Option<LockedFile>,
    path: PathBuf,
}

impl DirectoryLock {
    /// Locks the directory, creating it for its owner alone if it is missing. Never blocks.
    ///
    /// # Errors
    /// - [`InUse`](ErrorKind::InUse): the directory is locked. The message names the process and when it took the lock.
    /// - [`Io`](ErrorKind::Io): the directory or the file cannot be created, opened or locked.
    pub fn acquire(directory: &Path) -> Result<Self> {
        create_private(directory).map_err(|error| Error::io("create the directory", directory, error))?;
        let path = directory.join(NAME);
        let in_use = || {
            let holder = holder(&path);
            Error::new(ErrorKind::InUse, format!("cannot open {}: it is in use by {holder}", directory.display()))
        };
        // Comes before the file is created: a process whose file was deleted still holds this lock.
        let itself = File::open(directory).map_err(|error| Error::io("open the directory", directory, error))?;
        let itself = match LockedFile::lock(itself) {
            Ok(Some(locked)) => Some(locked),
            Ok(None) => return Err(in_use()),
            Err(_) => None,
        };
        // Not truncated, because until it is locked the content belongs to the holder.
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let opened = opened.map_err(|error| Error::io("open the lock file", &path, error))?;
        let file = LockedFile::lock(opened).map_err(|error| Error::io("lock", &path, error))?.ok_or_else(in_use)?;
        #[allow(clippy::disallowed_methods, reason = "a note for humans; nothing depends on it")]
        let now = SystemTime::now();
        let note = format!("pid {}\nsince {}\n", std::process::id(), utc(now));
        let written = file.set_len(0).and_then(|()| (&*file).write_all(note.as_bytes()));
        written.map_err(|error| Error::io("write to the lock file", &path, error))?;
        Ok(Self { file, _directory: itself, path })
    }

    /// Like [`acquire`](Self::acquire), but waits up to `limit` for another process to release the directory.
    ///
    /// # Errors
    /// Those of `acquire`.
    pub fn acquire_within(directory: &Path, limit: Duration) -> Result<Self> {
        let mut left = limit;
        loop {
            match DirectoryLock::acquire(directory) {
                Err(error) if error.kind() == ErrorKind::InUse && !left.is_zero() && !is_held_here(directory) => {
                    if left == limit {
                        tracing::info!(%error, "the start waits up to {limit:?} for that process to end");
                    }
                    std::thread::sleep(STEP);
                    left = left.saturating_sub(STEP);
                }
                outcome => return outcome,
            }
        }
    }

    /// Returns the path of the lock file.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Cleared before the lock is released, so that nothing reads an outdated note. In a forked process, the note
        // belongs to the parent.
        if self.file.is_ours() {
            let _ = self.file.set_len(0);
        }
    }
}

/// A second context of this process is a mistake of the program, so nobody waits for it.
fn is_held_here(directory: &Path) -> bool {
    [directory, &directory.join(NAME)].into_iter().any(LockedFile::is_locked_here)
}

/// Describes the holder of the lock, from the file's content.
fn holder(path: &Path) -> String {
    let mut note = String::new();
    match File::open(path) {
        Ok(file) => {
            let _ = file.take(256).read_to_string(&mut note);
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return "a process that is just starting, or whose file LOCK was deleted, or that locks the directory with `flock`".to_owned();
        }
        Err(_) => {}
    }
    let field = |name: &str| note.lines().find_map(|line| line.strip_prefix(name));
    match (field("pid "), field("since ")) {
        (Some(pid), Some(since)) => format!("process {pid} since {since}"),
        _ => "a process that is just starting or stopping".to_owned(),
    }
}

/// Formats a time like `2025-01-31T11:58:02Z`.
fn utc(time: SystemTime) -> String {
    let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let (days, second) = (seconds / 86_400, seconds % 86_400);
    let (year, month, day) = millpond_connector::time::civil_from_days(days as i64);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn dropping_frees_the_lock_though_a_process_being_started_has_a_copy_of_the_handle() {
        let directory = tempfile::tempdir().unwrap();
        let lock = DirectoryLock::acquire(directory.path()).unwrap();
        let _copy = lock.file.try_clone().unwrap();
        let _copy = lock._directory.as_ref().unwrap().try_clone().unwrap();
        drop(lock);
        DirectoryLock::acquire(directory.path()).unwrap();
    }

    #[test]
    fn a_holder_with_the_same_pid_in_another_container_is_not_this_process() {
        let directory = tempfile::tempdir().unwrap();
        let own = DirectoryLock::acquire(directory.path()).unwrap();
        assert!(is_held_here(directory.path()));
        let note = std::fs::read(own.path()).unwrap();
        drop(own);
        let other = File::open(directory.path()).unwrap();
        other.lock().unwrap();
        std::fs::write(directory.path().join(NAME), note).unwrap();
        assert!(!is_held_here(directory.path()));
    }

    #[test]
    fn a_time_is_written_as_the_calendar_has_it() {
        let cases = [
            (0, "1970-01-01T00:00:00Z"),
            (951_827_696, "2000-02-29T12:34:56Z"),
            (1_709_251_199, "2024-02-29T23:59:59Z"),
            (1_735_689_600, "2025-01-01T00:00:00Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
        ];
        for (seconds, text) in cases {
            assert_eq!(utc(UNIX_EPOCH + Duration::from_secs(seconds)), text);
        }
    }
}
