//! Snapshots: immutable files, and a manifest that lists them. Publishing the manifest is the commit.
//!
//! A [`SnapshotStore`] stores them: [`LocalSnapshotStore`] in a directory, [`MemorySnapshotStore`] in memory. Finding
//! the newest usable snapshot, verifying it, and deleting unreferenced files are implemented here, on top of the trait,
//! and work the same for every store.

mod copy;
mod local;
mod manifest;
mod memory;
mod retain;

pub use local::LocalSnapshotStore;
pub use manifest::{Manifest, OperatorRecord, SnapshotFile};
pub use memory::MemorySnapshotStore;
pub use retain::collect_garbage;
pub(crate) use retain::{Retention, refuse_bad};

use crate::error::{Error, ErrorKind, Result};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Stores snapshots: immutable files, and one manifest per batch.
///
/// The caller chooses file names that are unique for their content. Methods that change the store are never called
/// concurrently, but reads may run during a change. Use [`conformance`](crate::conformance) to test an implementation.
pub trait SnapshotStore: Send + Sync + 'static {
    /// Adds the file at `from` as `name`. Replaces an existing file of that name and removes its bad mark.
    ///
    /// The replacement must be atomic, even after a crash or failure. The file may be linked instead of copied, because
    /// the caller never changes it afterwards. It must be durable after the next `publish`.
    fn put(&self, name: &str, from: &Path) -> Result<()>;

    /// Copies the file `name` to the new path `to`. May link it instead if `may_link` is true, which means that it will
    /// not be written to.
    fn fetch(&self, name: &str, to: &Path, may_link: bool) -> Result<()>;

    /// Returns the absolute path of a file that can be opened directly. Default: `None`, for stores that are no local
    /// directory.
    fn local_path(&self, name: &str) -> Option<PathBuf> {
        let _ = name;
        None
    }

    /// Opens a file for reading.
    fn read(&self, name: &str) -> Result<Box<dyn Read + Send>>;

    /// Returns the size of a file in bytes; `None` if it does not exist.
    fn size(&self, name: &str) -> Result<Option<u64>>;

    /// Returns the names of all files.
    fn files(&self) -> Result<Vec<String>>;

    /// Deletes a file and its bad mark. Succeeds if the file does not exist.
    fn delete(&self, name: &str) -> Result<()>;

    /// Does as much of [`publish`](Self::publish) as no reader can see, so that the same manifest can be published at once. It may
    /// never be. By default, this does nothing.
    fn prepare(&self, _batch: u64, _manifest: &[u8]) -> Result<()> {
        Ok(())
    }

    /// Publishes the manifest of a batch, replacing an existing one.
    ///
    /// When it returns, the manifest and all files added before are durable. A failure or crash leaves either the new
    /// manifest or the previous state.
    fn publish(&self, batch: u64, manifest: &[u8]) -> Result<()>;

    /// Returns the batches that have a manifest, in ascending order.
    fn batches(&self) -> Result<Vec<u64>>;

    /// Returns the published manifest of a batch.
    fn manifest(&self, batch: u64) -> Result<Vec<u8>>;

    /// Durably deletes the manifest of a batch, but not its files. Succeeds if the manifest does not exist.
    fn withdraw(&self, batch: u64) -> Result<()>;

    /// Durably marks a file as corrupt, with a reason. Snapshots that contain it are never used again.
    fn mark_bad(&self, name: &str, reason: &str) -> Result<()>;

    /// Returns the files marked bad, with the reasons.
    fn bad(&self) -> Result<Vec<(String, String)>>;

    /// Returns whether damaged files may still be unmarked, so that retention must leave a snapshot to fall back to.
    fn is_unverified(&self) -> bool {
        false
    }
}

/// A published snapshot with a valid manifest, whose files all exist and have the right size.
///
/// ```
/// use millpond_state::Snapshot;
/// # use millpond_state::{MemorySnapshotStore, OperatorSpec, StateStore, StoreOptions, on_this_thread};
/// # use std::sync::Arc;
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// # let snapshots = Arc::new(MemorySnapshotStore::new());
/// # let store = StateStore::open(&live, None, StoreOptions::default())?;
/// # store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// # store.write_behind(store.freeze(1, &on_this_thread)?)?;
/// # store.checkpoint(1, &*snapshots, b"positions".to_vec())?;
/// let snapshot = Snapshot::newest(snapshots)?.snapshot.expect("a checkpoint was published");
/// assert_eq!((snapshot.batch(), snapshot.meta()), (1, b"positions".as_slice()));
/// // Reads all files. The function could return false to stop, for example when the program ends.
/// let verified = snapshot.verify(&|| true)?;
/// assert!(verified.whole);
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[derive(Clone)]
pub struct Snapshot {
    store: Arc<dyn SnapshotStore>,
    manifest: Arc<Manifest>,
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot").field("batch", &self.manifest.batch).finish_non_exhaustive()
    }
}

/// The newest usable snapshot, and newer ones that are unusable.
#[derive(Debug)]
pub struct Newest {
    /// `None` if no snapshot was ever published.
    pub snapshot: Option<Snapshot>,
    /// Newer snapshots that were skipped, newest first. Report them as errors.
    pub rejected: Vec<Rejected>,
}

/// An unusable snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejected {
    /// The batch of the snapshot.
    pub batch: u64,
    /// What is wrong, and with which file.
    pub reason: String,
}

/// The result of [`Snapshot::verify`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verified {
    /// Number of files read.
    pub files: usize,
    /// Number of bytes read.
    pub bytes: u64,
    /// False if `go_on` stopped the verification early.
    pub whole: bool,
}

impl Snapshot {
    /// Finds the newest usable snapshot: its manifest is valid, no file is marked bad, and all files exist in the right
    /// size.
    ///
    /// Also verifies the content of the few small files that list the tables. With a flipped bit in one of those, the
    /// database might not open or might contain other data. Table files are not read.
    ///
    /// # Errors
    /// [`Corrupt`](ErrorKind::Corrupt) if there are snapshots but all are unusable. [`Mismatch`](ErrorKind::Mismatch)
    /// if a newer version has written the newest one. Read errors.
    pub fn newest(store: Arc<dyn SnapshotStore>) -> Result<Newest> {
        let mut rejected = Vec::new();
        for batch in store.batches()?.into_iter().rev() {
            match Snapshot::open(store.clone(), batch) {
                Ok(snapshot) => return Ok(Newest { snapshot: Some(snapshot), rejected }),
                // A process that uses the store has replaced it with a newer snapshot in the meantime.
                Err(_) if !store.batches()?.contains(&batch) => return Snapshot::newest(store),
                Err(error) if error.kind() == ErrorKind::Corrupt => {
                    tracing::error!(batch, %error, "snapshot cannot be used");
                    rejected.push(Rejected { batch, reason: error.to_string() });
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(newest) = rejected.first() {
            return Err(Error::corrupt(format!(
                "none of the {} snapshots can be used; the newest, of batch {}: {}",
                rejected.len(),
                newest.batch,
                newest.reason
            )));
        }
        Ok(Newest { snapshot: None, rejected })
    }

    /// Finds the newest usable snapshot that is not incremental. A process that uses the store keeps it for longer.
    ///
    /// ```
    /// use millpond_state::{MemorySnapshotStore, Snapshot};
    ///
    /// let snapshots = std::sync::Arc::new(MemorySnapshotStore::new());
    /// assert!(Snapshot::newest_full(snapshots)?.is_none(), "nothing was published yet");
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    pub fn newest_full(store: Arc<dyn SnapshotStore>) -> Result<Option<Snapshot>> {
        for batch in store.batches()?.into_iter().rev() {
            match Snapshot::open(store.clone(), batch) {
                Ok(snapshot) if !snapshot.manifest.is_incremental() => return Ok(Some(snapshot)),
                Err(newer) if newer.kind() == ErrorKind::Mismatch => return Err(newer),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Opens the snapshot of a batch, with the same checks as [`newest`](Self::newest).
    pub fn open(store: Arc<dyn SnapshotStore>, batch: u64) -> Result<Snapshot> {
        let manifest = check(&*store, batch)?;
        for file in manifest.needed().filter(|file| !file.is_table()) {
            if let Some((_, reason)) = read_checksum(&*store, file, &|| true)?.filter(|(sound, _)| !sound) {
                return Err(Error::corrupt(format!(
                    "snapshot of batch {batch}: file {} is damaged: {reason}",
                    file.name
                )));
            }
        }
        Ok(Snapshot { store, manifest: Arc::new(manifest) })
    }

    /// Returns the batch whose final state this snapshot contains.
    pub fn batch(&self) -> u64 {
        self.manifest.batch
    }

    /// Returns the manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the `meta` section that was passed to the checkpoint.
    pub fn meta(&self) -> &[u8] {
        &self.manifest.meta
    }

    /// Reads every file and compares its checksum. Marks a corrupt file as bad, so that no snapshot that contains it is
    /// used again.
    ///
    /// `go_on` is called before every MiB. It can return false to stop, or block to leave the disk to others.
    ///
    /// # Errors
    /// [`Corrupt`](ErrorKind::Corrupt), with the name of the file.
    pub fn verify(&self, go_on: &dyn Fn() -> bool) -> Result<Verified> {
        let mut verified = Verified { files: 0, bytes: 0, whole: false };
        for file in self.manifest.needed() {
            let Some((sound, reason)) = read_checksum(&*self.store, file, go_on)? else { return Ok(verified) };
            if !sound {
                self.store.mark_bad(&file.name, &reason)?;
                return Err(Error::corrupt(format!(
                    "snapshot of batch {}: file {} is damaged: {reason}. It has been marked bad; a restart will use an older snapshot without it",
                    self.manifest.batch, file.name
                )));
            }
            verified.files += 1;
            verified.bytes += file.bytes;
        }
        verified.whole = true;
        Ok(verified)
    }

    /// Like [`verify`](Self::verify), while retention may delete the snapshot. It marks and logs every damaged file that is
    /// left, and returns whether it has come to the end.
    pub fn mark_damaged_files(&self, go_on: &dyn Fn() -> bool) -> Result<bool> {
        for file in self.manifest.needed() {
            match read_checksum(&*self.store, file, go_on) {
                Ok(None) => return Ok(false),
                Ok(Some((true, _))) => {}
                Ok(Some((false, reason))) => {
                    self.store.mark_bad(&file.name, &reason)?;
                    let (batch, file) = (self.batch(), &file.name);
                    tracing::error!(
                        batch,
                        file,
                        reason,
                        "the checkpoint this process started from is damaged. The file has been marked bad; a restart will use an older snapshot without it"
                    );
                }
                Err(_) if self.store.size(&file.name)?.is_none() && !self.is_published() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// A snapshot of the same batch can replace this one, and have other files.
    fn is_published(&self) -> bool {
        let published = self.store.manifest(self.batch()).and_then(|bytes| Manifest::decode(&bytes));
        published.is_ok_and(|published| published == *self.manifest)
    }

    /// Copies or links the database's files into an empty directory, under their names in the database.
    pub(crate) fn restore(&self, directory: &Path) -> Result<()> {
        for file in self.manifest.needed().filter(|file| file.changes_of.is_none()) {
            self.store.fetch(&file.name, &directory.join(&file.live_name), file.is_table())?;
        }
        Ok(())
    }

    /// Like [`restore`](Self::restore), for reading only. Table files are symbolic links if the store has them locally.
    /// These work across file systems, and leave the files as they are.
    pub(crate) fn restore_for_reading(&self, directory: &Path) -> Result<()> {
        for file in self.manifest.needed().filter(|file| file.changes_of.is_none()) {
            let to = directory.join(&file.live_name);
            match self.store.local_path(&file.name).filter(|_| file.is_table()) {
                Some(local) => {
                    std::os::unix::fs::symlink(&local, to).map_err(|error| Error::io("link", &local, error))?;
                }
                None => self.store.fetch(&file.name, &to, false)?,
            }
        }
        Ok(())
    }

    /// Copies the table files with later changes into a directory, or links them if `may_link` is true. Returns them by
    /// operator, oldest first.
    pub(crate) fn restore_changes(&self, directory: &Path, may_link: bool) -> Result<BTreeMap<String, Vec<PathBuf>>> {
        let mut changes: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
        for (number, file) in self.manifest.needed().enumerate() {
            let Some(operator) = &file.changes_of else { continue };
            let path = directory.join(format!("changes-{number:06}.sst"));
            self.store.fetch(&file.name, &path, may_link)?;
            changes.entry(operator.clone()).or_default().push(path);
        }
        Ok(changes)
    }
}

/// Reads a manifest and checks the sizes of all its files.
pub(crate) fn check(store: &dyn SnapshotStore, batch: u64) -> Result<Manifest> {
    let place = format!("snapshot of batch {batch}");
    let manifest = Manifest::decode(&store.manifest(batch)?).map_err(|error| error.context(&place))?;
    if manifest.batch != batch {
        return Err(Error::corrupt(format!("{place}: its manifest is of batch {}", manifest.batch)));
    }
    let bad = store.bad()?;
    for file in manifest.needed() {
        if let Some((name, reason)) = bad.iter().find(|(name, _)| *name == file.name) {
            return Err(Error::corrupt(format!("{place}: file {name} is marked bad: {reason}")));
        }
        match store.size(&file.name)? {
            Some(bytes) if bytes == file.bytes => {}
            Some(bytes) => {
                return Err(Error::corrupt(format!(
                    "{place}: file {} has {bytes} bytes instead of {}",
                    file.name, file.bytes
                )));
            }
            None => return Err(Error::corrupt(format!("{place}: file {} is missing", file.name))),
        }
    }
    Ok(manifest)
}

/// Reads a file and compares it with the manifest. Returns whether it matches, with a description of what was found.
/// Returns `None` if `go_on`, which is called before every MiB, stopped the read.
fn read_checksum(
    store: &dyn SnapshotStore,
    file: &SnapshotFile,
    go_on: &dyn Fn() -> bool,
) -> Result<Option<(bool, String)>> {
    let mut reader = store.read(&file.name)?;
    let mut buffer = vec![0; file.bytes.clamp(1, 1 << 20) as usize];
    let (mut checksum, mut bytes) = (crc32fast::Hasher::new(), 0);
    loop {
        if !go_on() {
            return Ok(None);
        }
        let read =
            reader.read(&mut buffer).map_err(|error| Error::io("read snapshot file", Path::new(&file.name), error))?;
        if read == 0 {
            break;
        }
        checksum.update(&buffer[..read]);
        bytes += read as u64;
    }
    let found = checksum.finalize();
    let reason =
        format!("{bytes} bytes with checksum {found:08x}, written were {} with {:08x}", file.bytes, file.checksum);
    Ok(Some((found == file.checksum && bytes == file.bytes, reason)))
}

/// Returns the size and CRC-32 of a file.
pub(crate) fn checksum_file(path: &Path) -> Result<(u64, u32)> {
    let mut file = std::fs::File::open(path).map_err(|error| Error::io("open", path, error))?;
    let mut checksum = crc32fast::Hasher::new();
    let mut buffer = vec![0; 256 << 10];
    let mut bytes = 0;
    loop {
        let read = file.read(&mut buffer).map_err(|error| Error::io("read", path, error))?;
        if read == 0 {
            return Ok((bytes, checksum.finalize()));
        }
        checksum.update(&buffer[..read]);
        bytes += read as u64;
    }
}
