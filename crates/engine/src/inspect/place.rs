//! Checks that a directory belongs to an application, and finds the process that holds its lock.

use std::fs;
use std::io::{self, ErrorKind as IoKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millpond_state::{LocalSnapshotStore, Snapshot, SnapshotStore};

use super::report::Process;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::setting;

/// The parts of a directory.
pub(super) struct Place {
    directory: PathBuf,
    pub(super) snapshots: Arc<LocalSnapshotStore>,
}

impl Place {
    /// Finds the parts. If this is not an application's directory, the error says what it is.
    pub(super) fn find(directory: &Path) -> Result<Place> {
        let shown = directory.display();
        let cannot = |error| Error::configuration(format!("cannot look at {shown}")).with_source(error);
        match fs::metadata(directory) {
            Err(error) if error.kind() == IoKind::NotFound => {
                return Err(Error::configuration(format!("there is no directory {shown}")));
            }
            Err(error) => return Err(cannot(error)),
            Ok(found) if !found.is_dir() => {
                return Err(Error::configuration(format!("{shown} is a file, not the directory of an application")));
            }
            Ok(_) => {}
        }
        // Read the directory first, so that a missing permission is reported for the directory itself.
        fs::read_dir(directory).map_err(cannot)?;
        let (checkpoints, log) = (directory.join("checkpoints"), directory.join("log"));
        if !checkpoints.is_dir() {
            return Err(match log.is_dir() {
                true => Error::new(
                    ErrorKind::Restore,
                    format!("{shown} holds a log but no checkpoints: they were deleted or moved. Restore them"),
                ),
                false => Error::configuration(format!(
                    "{shown} is not the directory of an application: it holds no `checkpoints`. Give the path that the program \
                     gives to {directory}",
                    directory = setting("directory", "path")
                )),
            });
        }
        let snapshots = LocalSnapshotStore::open_read_only(&checkpoints).map_err(|error| match error.kind() {
            millpond_state::ErrorKind::Foreign => Error::configuration(format!(
                "{shown} is not the directory of an application: its `checkpoints` are none of Millpond's"
            )),
            _ => Error::from(error),
        })?;
        Ok(Place { directory: directory.to_owned(), snapshots: Arc::new(snapshots) })
    }

    /// Reads the newest checkpoint. If a running process deletes it meanwhile, reads another one.
    pub(super) fn read_newest<T>(
        &self,
        mut read: impl FnMut(&Snapshot) -> millpond_state::Result<T>,
    ) -> Result<(Snapshot, T)> {
        let mut newest = Snapshot::newest(self.snapshots.clone())?.snapshot;
        loop {
            let snapshot = newest
                .ok_or_else(|| Error::new(ErrorKind::Restore, format!("{} has no checkpoint yet", self.name())))?;
            match read(&snapshot) {
                Ok(found) => return Ok((snapshot, found)),
                // There is a newer one. The process keeps full ones for longer.
                Err(_) if !self.snapshots.batches()?.contains(&snapshot.batch()) => {
                    newest = Snapshot::newest_full(self.snapshots.clone())?;
                }
                Err(error) => return Err(Error::from(error).context(self.name())),
            }
        }
    }

    /// Returns the directory's name for messages.
    pub(super) fn name(&self) -> String {
        self.directory.display().to_string()
    }

    /// Returns the path of the log, which may not exist yet.
    pub(super) fn log(&self) -> PathBuf {
        self.directory.join("log")
    }

    /// Returns the process that holds the lock, or held it last.
    pub(super) fn process(&self) -> Option<Process> {
        let path = self.directory.join("LOCK");
        let mut note = String::new();
        let file = fs::File::open(path).ok()?;
        let metadata = file.metadata().ok()?;
        file.take(256).read_to_string(&mut note).ok()?;
        let field = |name: &str| note.lines().find_map(|line| line.strip_prefix(name));
        let (pid, since) = (field("pid ")?.parse().ok()?, field("since ")?.to_owned());
        Some(Process { pid, since, running: holds_lock(pid, &metadata) })
    }
}

/// Returns whether a process holds the lock on the file. It does not try to take the lock, because that could block a
/// starting process.
fn holds_lock(pid: u32, file: &fs::Metadata) -> bool {
    match read_locks() {
        Ok(locks) => locks.lines().any(|line| is_lock(line, pid, (file.dev(), file.ino()))),
        // Some containers hide this file. The next best check is whether a process with this id exists.
        Err(_) => Path::new("/proc").join(pid.to_string()).exists(),
    }
}

/// Returns the system's list of locks.
///
/// The kernel fills one read at a time. If locks are taken and released between two reads, the others move, and one of
/// them can be missing from the text. `read_to_string` begins with a read of a few bytes, so each line would be a read.
fn read_locks() -> io::Result<String> {
    let mut file = fs::File::open("/proc/locks")?;
    let (mut text, mut part) = (Vec::new(), vec![0; 64 << 10]);
    loop {
        match file.read(&mut part)? {
            0 => return Ok(String::from_utf8_lossy(&text).into_owned()),
            count => text.extend_from_slice(&part[..count]),
        }
    }
}

/// Returns whether a line like `1: FLOCK  ADVISORY  WRITE 4711 fe:00:613 0 EOF` is a lock on the file with this device
/// and inode.
///
/// Either the pid or the device must match. The file contains the pid inside the container, which differs outside. Some
/// file systems, such as btrfs, report a different device number to processes than `/proc/locks` shows.
fn is_lock(line: &str, pid: u32, (device, inode): (u64, u64)) -> bool {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, "FLOCK", _, "WRITE", holder, file, ..] = fields[..] else { return false };
    // The device number encoding of Linux.
    let major = (device >> 32 & 0xffff_f000) | (device >> 8 & 0xfff);
    let minor = (device >> 12 & 0xffff_ff00) | (device & 0xff);
    let device = format!("{major:02x}:{minor:02x}");
    let Some((on, number)) = file.rsplit_once(':') else { return false };
    number.parse() == Ok(inode) && (holder.parse() == Ok(pid) || on == device)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_lock_is_seen_and_one_given_back_is_not() {
        let directory = tempfile::tempdir().expect("a directory");
        let lock = millpond_wal::DirectoryLock::acquire(directory.path()).expect("nobody else has it");
        let file = fs::metadata(directory.path().join("LOCK")).expect("made by the lock");
        let pid = std::process::id();
        assert!(holds_lock(pid, &file), "{:?}", read_locks());
        drop(lock);
        assert!(!holds_lock(pid, &file), "{:?}", read_locks());
    }

    #[test]
    fn a_lock_held_in_a_container_is_seen_from_outside() {
        let directory = tempfile::tempdir().expect("a directory");
        let _lock = millpond_wal::DirectoryLock::acquire(directory.path()).expect("nobody else has it");
        let file = fs::metadata(directory.path().join("LOCK")).expect("made by the lock");
        // The file contains the pid inside the container, which differs from the one outside.
        assert!(holds_lock(1, &file), "{:?}", read_locks());
    }

    #[test]
    fn lines_of_other_locks_are_told_apart() {
        let file = (0xfe00, 613);
        assert!(is_lock("1: FLOCK  ADVISORY  WRITE 4711 fe:00:613 0 EOF", 4711, file));
        assert!(is_lock("1: FLOCK  ADVISORY  WRITE 4712 fe:00:613 0 EOF", 4711, file), "in a container");
        assert!(is_lock("1: FLOCK  ADVISORY  WRITE 4711 00:2a:613 0 EOF", 4711, file), "on btrfs");
        for other in [
            "1: FLOCK  ADVISORY  WRITE 4712 00:2a:613 0 EOF",
            "1: FLOCK  ADVISORY  WRITE 4711 fe:00:614 0 EOF",
            "1: POSIX  ADVISORY  WRITE 4711 fe:00:613 0 EOF",
            "1: -> FLOCK  ADVISORY  WRITE 4711 fe:00:613 0 EOF",
            "",
        ] {
            assert!(!is_lock(other, 4711, file), "{other}");
        }
    }
}
