//! A savepoint: a directory with one checkpoint copied from an application, from which new deployments can start (H25).
//!
//! ```text
//! SAVEPOINT      identifies the directory and the version of its layout; written first
//! checkpoints/   one checkpoint; without a manifest, the copy is incomplete
//! ```

use std::fs;
use std::io::ErrorKind as IoKind;
use std::path::Path;
use std::sync::Arc;

use millpond_state::{LocalSnapshotStore, Snapshot};

use crate::protocol::manifest::Manifest;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::check_local_path;
use millpond_wal::durable::{check_outside_applications, create_private, sync_above};

/// File that distinguishes a savepoint from an application's directory.
pub(crate) const MARKER: &str = "SAVEPOINT";
const FORMAT: &str = "millpond savepoint 1\n";
const CHECKPOINTS: &str = "checkpoints";

/// Creates an empty savepoint in a directory that does not exist or is empty.
pub(crate) fn create(path: &Path) -> Result<LocalSnapshotStore> {
    check_local_path(path, "the path of a savepoint")?;
    check_outside_applications(path)?;
    let shown = path.display();
    let cannot =
        |error| Error::new(ErrorKind::Retry, format!("cannot write a savepoint to {shown}")).with_source(error);
    match fs::read_dir(path) {
        Err(error) if error.kind() == IoKind::NotFound => create_private(path).map_err(cannot)?,
        Err(error) => return Err(cannot(error)),
        Ok(mut entries) => {
            if let Some(entry) = entries.next() {
                let held = entry.map_err(cannot)?.file_name();
                return Err(Error::configuration(format!(
                    "{shown} is not empty: it holds `{}`. A savepoint goes to a directory of its own",
                    held.to_string_lossy()
                )));
            }
        }
    }
    mark(path).map_err(cannot)?;
    sync_above(path)?;
    super::directory::open_checkpoints(path)
}

fn mark(path: &Path) -> std::io::Result<()> {
    fs::write(path.join(MARKER), FORMAT)?;
    fs::File::open(path.join(MARKER))?.sync_all()?;
    fs::File::open(path)?.sync_all()
}

/// Keeps a savepoint from being used until `wait` succeeds. If that fails, the directory is left empty.
pub(crate) fn withhold(path: &Path, wait: impl FnOnce() -> Result<()>) -> Result<()> {
    let cannot = |error| {
        Error::new(ErrorKind::Retry, format!("cannot write a savepoint to {}", path.display())).with_source(error)
    };
    fs::remove_file(path.join(MARKER)).map_err(cannot)?;
    match wait() {
        Ok(()) => mark(path).map_err(cannot),
        Err(error) => fs::remove_dir_all(path.join(CHECKPOINTS)).map_err(cannot).and(Err(error)),
    }
}

/// Opens the checkpoint of a savepoint without changing anything.
pub(crate) fn open(path: &Path) -> Result<Snapshot> {
    let shown = path.display();
    match fs::read_to_string(path.join(MARKER)) {
        Ok(format) if format == FORMAT => {}
        Ok(format) if format.starts_with("millpond savepoint ") => {
            return Err(Error::configuration(format!(
                "the savepoint in {shown} has the layout {:?}, this program reads {:?}: was it written by a newer Millpond?",
                format.trim_end(),
                FORMAT.trim_end()
            )));
        }
        Ok(_) => {
            return Err(Error::configuration(format!(
                "{shown} is not a savepoint: its {MARKER} is none of Millpond's"
            )));
        }
        Err(error) if error.kind() == IoKind::NotFound => {
            return Err(Error::configuration(format!(
                "{shown} is not a savepoint: it holds no {MARKER}. Make one with `millpond savepoint DIRECTORY {shown}`"
            )));
        }
        Err(error) => {
            return Err(Error::configuration(format!("cannot read the savepoint in {shown}")).with_source(error));
        }
    }
    let snapshots = Arc::new(LocalSnapshotStore::open_read_only(&path.join(CHECKPOINTS))?);
    Snapshot::newest(snapshots)?.snapshot.ok_or_else(|| {
        let what =
            format!("the savepoint in {shown} is not whole: its copying was cut off. Delete it and make another");
        Error::new(ErrorKind::Restore, what)
    })
}

/// Refuses to ignore a savepoint for a directory that a failed start has left from another one. Once a directory has run, it is
/// newer than its savepoint, which may be gone.
pub(crate) fn check_origin(path: &Path, directory: &str, manifest: &Manifest) -> Result<()> {
    if !manifest.runs.is_empty() || !open(path).is_ok_and(|saved| saved.batch() != manifest.batch.as_ms()) {
        return Ok(());
    }
    Err(Error::configuration(format!(
        "an earlier start has created {directory}, and not from the savepoint in {}. Move it away to restore that savepoint",
        path.display()
    )))
}
