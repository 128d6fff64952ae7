//! Verifies all checksums of a directory.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;

use millpond_state::{ErrorKind as StateKind, SnapshotFile, SnapshotStore};

use super::place::Place;
use crate::protocol::manifest::Manifest;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

/// The result of [`verify`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verification {
    /// Number of checkpoints whose manifests were read.
    pub checkpoints: u64,
    /// Number of their files, each counted once.
    pub files: u64,
    /// Total size of the files.
    pub file_bytes: u64,
    /// Number of log segments.
    pub segments: u64,
    /// Number of log entries.
    pub entries: u64,
    /// Total size of the entries.
    pub entry_bytes: u64,
    /// The damage found, one sentence each, with the path.
    pub damage: Vec<String>,
}

/// Reads the log and the files of all checkpoints, and verifies every checksum. Changes nothing: no file is marked as
/// bad.
///
/// An entry that was being written when the process died is not reported, because no start relies on it.
///
/// ```
/// # use millpond::{StreamingContext, sink::FileSink, source::FileSource};
/// # fn main() -> millpond::Result<()> {
/// # let place = tempfile::tempdir().unwrap();
/// # let (input, output, pond) = (place.path().join("in"), place.path().join("out"), place.path().join("words.pond"));
/// # std::fs::create_dir(&input).unwrap();
/// # let context = StreamingContext::builder("words").directory(&pond).open(|graph| {
/// #     graph.source("lines", FileSource::directory(&input)).sink("out", FileSink::text(&output));
/// #     Ok(())
/// # })?;
/// # context.start()?.stop_gracefully()?;
/// let found = millpond::inspect::verify(&pond)?;
/// assert!(found.damage.is_empty(), "{:?}", found.damage);
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Fails like [`inspect`](super::inspect). Damage is reported in [`Verification::damage`], not as an error.
pub fn verify(directory: &Path) -> Result<Verification> {
    let place = Place::find(directory)?;
    let mut verified = Verification::default();
    verified.checkpoints(&place)?;
    verified.log(&place)?;
    Ok(verified)
}

impl Verification {
    fn checkpoints(&mut self, place: &Place) -> Result<()> {
        let store = &*place.snapshots;
        let mut seen = BTreeSet::new();
        for batch in store.batches()? {
            let named = format!("checkpoint {} in {}", BatchTime::from_ms(batch), place.name());
            // A checkpoint that a running process has deleted is not missing.
            let is_gone = || Ok::<_, Error>(!store.batches()?.contains(&batch));
            let manifest = match read_manifest(store, batch) {
                Ok(manifest) => manifest,
                Err(_) if is_gone()? => continue,
                Err(error) if error.kind() == ErrorKind::Restore => {
                    self.damage.push(format!("{named}: {error}"));
                    continue;
                }
                Err(error) => return Err(error),
            };
            self.checkpoints += 1;
            for file in manifest.files {
                if seen.contains(&file.name) {
                    continue;
                }
                match read_file(store, &file) {
                    Ok(()) => {
                        self.files += 1;
                        self.file_bytes += file.bytes;
                    }
                    Err(_) if is_gone()? => break,
                    Err(what) => self.damage.push(format!("{named}: file checkpoints/files/{} {what}", file.name)),
                }
                seen.insert(file.name);
            }
        }
        Ok(())
    }

    fn log(&mut self, place: &Place) -> Result<()> {
        let path = place.log();
        if !path.is_dir() {
            return Ok(());
        }
        let scanned = super::log::scan_entries(&path, |position, entry| {
            self.damage
                .extend(entry.err().map(|error| format!("the log in {} at {position}: {error}", path.display())));
        })?;
        self.damage.extend(scanned.corruption.map(|corruption| corruption.to_string()));
        self.segments = scanned.segments.len() as u64;
        self.entries = scanned.frames;
        self.entry_bytes = scanned.payload_bytes;
        Ok(())
    }
}

/// Reads the manifest of a checkpoint, and checks the engine's section.
fn read_manifest(store: &dyn SnapshotStore, batch: u64) -> Result<millpond_state::Manifest> {
    let manifest = millpond_state::Manifest::decode(&store.manifest(batch)?)?;
    if manifest.batch != batch {
        let of = BatchTime::from_ms(manifest.batch);
        return Err(Error::new(ErrorKind::Restore, format!("its manifest is of batch {of}")));
    }
    Manifest::decode(&manifest.meta)?;
    Ok(manifest)
}

/// Compares a file with its manifest entry. Returns a description of the difference.
fn read_file(store: &dyn SnapshotStore, file: &SnapshotFile) -> Result<(), String> {
    let cannot = |error: &dyn std::fmt::Display| format!("cannot be read: {error}");
    match store.size(&file.name) {
        Ok(Some(_)) => {}
        Ok(None) => return Err("is missing".into()),
        Err(error) => return Err(cannot(&error)),
    }
    let mut reader = store.read(&file.name).map_err(|error| match error.kind() {
        StateKind::Io => cannot(&error),
        _ => error.to_string(),
    })?;
    let (mut checksum, mut bytes) = (crc32fast::Hasher::new(), 0);
    let mut buffer = vec![0; 1 << 20];
    loop {
        match reader.read(&mut buffer).map_err(|error| cannot(&error))? {
            0 => break,
            read => {
                checksum.update(&buffer[..read]);
                bytes += read as u64;
            }
        }
    }
    let found = checksum.finalize();
    if bytes != file.bytes {
        return Err(format!("has {bytes} bytes, written were {}", file.bytes));
    }
    if found != file.checksum {
        return Err(format!(
            "is damaged: its {bytes} bytes have checksum {found:08x}, written were {:08x}",
            file.checksum
        ));
    }
    Ok(())
}
