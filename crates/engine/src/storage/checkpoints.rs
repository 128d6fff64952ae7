//! Checkpoints in an object store, or in a directory that all machines share.
//!
//! Every object is written once, under a name that begins with the id of the run that wrote it. So a process that was
//! replaced, and does not know it yet, can neither overwrite nor delete what its successor writes (CL5).
//!
//! ```text
//! RUN.FILE                a file of a checkpoint; several checkpoints can contain it
//! RUN.BATCH.checkpoint    the manifest of a checkpoint, and the objects that its files are in
//! ```
//!
//! A checkpoint exists when a record of the task log names it.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::files::{FileStore, FileVersion, Finished};
use millpond_connector::time::BatchTime;
use millpond_state::{
    LocalSnapshotStore, Manifest, Snapshot, SnapshotFile, SnapshotStore, StateReader, collect_garbage,
};
use millpond_wal::durable::{create_private, delete, failed};

use super::names::{of_checkpoint, prefix};
use crate::threads::actor::Runtime;
use crate::threads::aside::{at_low_priority, on_threads};

const VERSION: u32 = 1;
/// Number of requests at the same time.
pub(super) const REQUESTS: usize = 8;
/// Number of objects that one request deletes.
const DELETED_TOGETHER: usize = 250;
/// Maximum size of the description of a checkpoint.
const LARGEST_DESCRIPTION_BYTES: u64 = 1 << 30;
/// Bytes that are read or written at a time.
const STEP_BYTES: usize = 1 << 20;
/// Bytes after which a file is synced if it is needed later.
const SYNC_BYTES: usize = 4 << 20;

/// Waits until a number of bytes may be transferred.
pub(crate) type Ramp<'a> = &'a (dyn Fn(usize) + Sync);

/// When the files of a checkpoint are needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The task waits for them.
    Now,
    /// Another process runs the task. The fetch leaves the processors, and the disk half of the time, to the tasks of this one.
    Later,
}

/// The checkpoints of one application.
#[derive(Clone)]
pub(crate) struct Checkpoints {
    store: Arc<dyn FileStore>,
    runtime: Runtime,
}

/// An uploaded checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) name: String,
    pub(crate) manifest: Manifest,
    /// The object of each file, by the file's name.
    pub(crate) objects: BTreeMap<String, String>,
}

/// Reports an uploaded checkpoint.
pub(crate) struct Uploaded {
    pub(crate) name: String,
    pub(crate) batch: BatchTime,
    pub(crate) bytes: u64,
    pub(crate) took: Duration,
}

impl Checkpoints {
    pub(crate) fn new(store: &Arc<dyn FileStore>) -> Self {
        Checkpoints { store: store.clone(), runtime: Runtime::default() }
    }

    /// Uses the threads and the clock of a runtime.
    pub(crate) fn on(self, runtime: &Runtime) -> Self {
        Checkpoints { runtime: runtime.clone(), ..self }
    }

    /// Uploads files from a directory, each with the name of its object. `pace` hears of all bytes before they are sent.
    pub(crate) fn put(&self, files: &[(&String, &SnapshotFile)], from: &Path, pace: Ramp<'_>) -> Result<()> {
        self.in_parallel(files, &|(object, file)| {
            let from = from.join(&file.name);
            let mut content = std::fs::File::open(&from).map_err(|error| failed("read", &from, error))?;
            let mut writer = self.store.create(Path::new(object))?;
            copy(&mut content, file, &from, &mut |bytes| {
                pace(bytes.len());
                writer.write(bytes)
            })?;
            writer.finish().map(drop)
        })
    }

    /// Copies a checkpoint within the store, to names with a prefix.
    pub(crate) fn duplicate(&self, stored: &Stored, prefix: &str) -> Result<String> {
        self.in_parallel(&Vec::from_iter(stored.files()), &|(object, file)| {
            let mut content = self.open(object, file)?.unwrap_or_else(|| Box::new(std::io::empty()));
            let mut writer = self.store.create(Path::new(&format!("{prefix}{object}")))?;
            copy(&mut content, file, &self.store.root().join(object), &mut |bytes| writer.write(bytes))?;
            writer.finish().map(drop)
        })?;
        let mut copied = stored.clone();
        copied.objects.values_mut().chain([&mut copied.name]).for_each(|name| name.insert_str(0, prefix));
        self.describe(&copied).map(|()| copied.name)
    }

    /// Writes the description of a checkpoint. One that this run has written before may name objects that are lost.
    pub(crate) fn describe(&self, stored: &Stored) -> Result<()> {
        let (path, content) = (Path::new(&stored.name), stored.encode()?);
        if self.store.write_once(path, &content)? == Finished::Exists && self.read(path)?.as_ref() != Some(&content) {
            self.store.delete(path)?;
            let _ = self.store.write_once(path, &content)?;
        }
        Ok(())
    }

    /// Reads an object, and returns whether it has the content of a file.
    pub(crate) fn is_sound(&self, object: &str, file: &SnapshotFile, pace: Ramp<'_>) -> Result<bool> {
        let Some(mut content) = self.open(object, file)? else { return Ok(false) };
        let copied = copy(&mut content, file, &self.store.root().join(object), &mut |bytes| {
            pace(bytes.len());
            Ok(())
        });
        copied.map(|()| true).or_else(|error| if error.kind() == ErrorKind::Restore { Ok(false) } else { Err(error) })
    }

    fn open(&self, object: &str, file: &SnapshotFile) -> Result<Option<Box<dyn Read>>> {
        Ok(match file.bytes {
            0 => Some(Box::new(std::io::empty())),
            bytes => self.store.open(Path::new(object), 0..bytes)?.map(|content| Box::new(content) as _),
        })
    }

    /// Lists the wanted objects.
    pub(crate) fn list(&self, is_wanted: impl Fn(&str) -> bool) -> Result<BTreeMap<String, FileVersion>> {
        let files = self.store.list(&mut |path| !path.to_str().is_some_and(&is_wanted))?.into_iter();
        Ok(files
            .map(|file| (file.path.display().to_string(), FileVersion { size: file.size, mtime_ns: file.mtime_ns }))
            .collect())
    }

    /// Reads the description of an uploaded checkpoint.
    pub(crate) fn find(&self, name: &str) -> Result<Stored> {
        let missing = || {
            let root = self.store.root().display();
            Error::new(ErrorKind::Restore, format!("checkpoint {name} is missing in {root}. Was it deleted?"))
        };
        Stored::decode(name, &self.read(Path::new(name))?.ok_or_else(missing)?)
    }

    /// Reads a whole object that is not a file of a checkpoint; `None` if it does not exist.
    pub(crate) fn read(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        let Some(mut object) = self.store.open(path, 0..LARGEST_DESCRIPTION_BYTES)? else { return Ok(None) };
        let mut bytes = Vec::new();
        object.read_to_end(&mut bytes).map_err(|error| failed("read", &self.store.root().join(path), error))?;
        Ok(Some(bytes))
    }

    /// Refuses checkpoints of which a file is missing.
    pub(crate) fn check_files<'s>(&self, checkpoints: impl Iterator<Item = &'s Stored>) -> Result<()> {
        let listed = self.list(|_| true)?;
        let is_lost = |(object, file): &(&String, &SnapshotFile)| {
            listed.get(*object).is_none_or(|found| found.size != file.bytes)
        };
        let Some((object, _)) = checkpoints.flat_map(Stored::files).find(is_lost) else { return Ok(()) };
        Err(Error::new(
            ErrorKind::Restore,
            format!("{} is missing or cut off. Was it deleted?", self.store.root().join(object).display()),
        ))
    }

    /// Fetches a checkpoint into `scratch`, and opens it for reading.
    pub(crate) fn reader(&self, stored: &Stored, scratch: &Path) -> Result<StateReader> {
        make_empty(scratch)?;
        let fetched = Arc::new(LocalSnapshotStore::open(&scratch.join("checkpoints"))?);
        self.fetch(stored, &fetched, &scratch.join("files"), Need::Now)?;
        fetched.publish(stored.manifest.batch, &stored.manifest.encode()?)?;
        let incomplete = || Error::new(ErrorKind::Restore, format!("checkpoint {} is incomplete", stored.name));
        let snapshot = Snapshot::newest(fetched)?.snapshot.ok_or_else(incomplete)?;
        Ok(StateReader::open(&snapshot, &scratch.join("state"))?)
    }

    /// Adds the files of a checkpoint to a local store, except those that it has. `scratch` is a directory on the same file
    /// system.
    ///
    /// If an object is missing, the others are added before the error is returned. During a long fetch, the owner replaces the small
    /// files of its checkpoints, and the next attempt needs the same large ones.
    pub(crate) fn fetch(&self, stored: &Stored, into: &LocalSnapshotStore, scratch: &Path, need: Need) -> Result<()> {
        make_empty(scratch)?;
        let is_missing = |file: &&SnapshotFile| into.size(&file.name).ok().flatten() != Some(file.bytes);
        let missing: Vec<&SnapshotFile> = stored.manifest.files.iter().filter(is_missing).collect();
        let (disk, deleted) = ((need == Need::Later).then(Mutex::default), OnceLock::new());
        let fetch = || {
            self.in_parallel(&missing, &|file| {
                let (object, to) = (&stored.objects[&file.name], scratch.join(&file.name));
                match self.get(object, file, &to, disk.as_ref())? {
                    true => into.put(&file.name, &to)?,
                    false => _ = deleted.set(self.store.root().join(object)),
                }
                Ok(())
            })
        };
        if need == Need::Later { at_low_priority(self.runtime.has_threads(), fetch) } else { fetch() }?;
        delete(scratch)?;
        let missing =
            |path: PathBuf| Error::new(ErrorKind::Restore, format!("{} is missing. Was it deleted?", path.display()));
        deleted.into_inner().map(missing).map_or(Ok(()), Err)
    }

    /// Copies an object to a file. Returns false if it does not exist. With `disk`, one file is written at a time, in steps.
    fn get(&self, object: &str, file: &SnapshotFile, to: &Path, disk: Option<&Mutex<()>>) -> Result<bool> {
        let Some(mut content) = self.open(object, file)? else { return Ok(false) };
        let cannot = |error| failed("write", to, error);
        let (mut out, mut unsynced) = (std::fs::File::create(to).map_err(cannot)?, 0);
        copy(&mut content, file, &self.store.root().join(object), &mut |bytes| {
            out.write_all(bytes).map_err(cannot)?;
            unsynced += bytes.len();
            if let Some(disk) = disk.filter(|_| unsynced >= SYNC_BYTES) {
                let (_alone, since) = (disk.lock().unwrap_or_else(PoisonError::into_inner), self.runtime.now());
                out.sync_data().map_err(cannot)?;
                self.runtime.sleep(self.runtime.now() - since);
                unsynced = 0;
            }
            Ok(())
        })?;
        out.sync_all().map_err(cannot).map(|()| true)
    }

    pub(crate) fn delete(&self, objects: &[&String]) -> Result<()> {
        let paths = Vec::from_iter(objects.iter().map(Path::new));
        self.in_parallel(&Vec::from_iter(paths.chunks(DELETED_TOGETHER)), &|paths| self.store.delete_all(paths))
    }

    /// Calls a function for all elements, several at a time. Returns the first error.
    pub(super) fn in_parallel<T: Sync>(&self, elements: &[T], work: &(dyn Fn(&T) -> Result<()> + Sync)) -> Result<()> {
        let failure = Mutex::new(None);
        let get = || failure.lock().unwrap_or_else(PoisonError::into_inner);
        on_threads(if self.runtime.has_threads() { REQUESTS } else { 1 }, elements.len(), &|number| {
            if get().is_none()
                && let Err(error) = work(&elements[number])
            {
                get().get_or_insert(error);
            }
        });
        failure.into_inner().unwrap_or_else(PoisonError::into_inner).map_or(Ok(()), Err)
    }
}

impl Stored {
    /// Names a checkpoint and its objects. `known` returns the object that has a file already.
    pub(crate) fn new(run: &[u8; 16], manifest: &Manifest, known: impl Fn(&str) -> Option<String>) -> Stored {
        let object =
            |file: &SnapshotFile| (file.name.clone(), known(&file.name).unwrap_or_else(|| prefix(run) + &file.name));
        let name = of_checkpoint(run, manifest.batch);
        Stored { name, manifest: manifest.clone(), objects: manifest.files.iter().map(object).collect() }
    }

    /// Makes this the only checkpoint of a directory that has its files, with another section of the engine.
    pub(crate) fn install(&self, snapshots: &LocalSnapshotStore, meta: Vec<u8>) -> Result<()> {
        snapshots.publish(self.manifest.batch, &Manifest { meta, ..self.manifest.clone() }.encode()?)?;
        // Later ones are of batches that were planned here and never committed (CL4).
        let mut others = snapshots.batches()?.into_iter().filter(|batch| *batch != self.manifest.batch);
        others.try_for_each(|batch| snapshots.withdraw(batch))?;
        // A standby publishes no checkpoint, which would delete their files.
        Ok(collect_garbage(snapshots).map(drop)?)
    }

    /// Returns each file with the name of its object.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&String, &SnapshotFile)> {
        self.manifest.files.iter().map(|file| (&self.objects[&file.name], file))
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>> {
        let mut out = Writer::new();
        out.u32(VERSION);
        out.bytes(&self.manifest.encode()?);
        out.list(&self.objects.iter().collect::<Vec<_>>(), |out, (file, object)| {
            out.text(file);
            out.text(object);
        });
        let checksum = crc32fast::hash(out.as_bytes());
        out.u32(checksum);
        Ok(out.into_bytes())
    }

    pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<Stored> {
        let body = bytes.len().saturating_sub(4);
        let mut checksum = Reader::new("the checksum of an uploaded checkpoint", &bytes[body..]);
        let mut reader = Reader::new("an uploaded checkpoint", &bytes[..body]);
        if checksum.u32()? != crc32fast::hash(&bytes[..body]) {
            return Err(reader.broken("wrong checksum").context(name));
        }
        let version = reader.u32()?;
        if version != VERSION {
            return Err(reader.unknown("version", version).context(name));
        }
        let manifest = Manifest::decode(reader.bytes()?)?;
        let objects: BTreeMap<String, String> =
            reader.list(|reader| Ok((reader.text()?, reader.text()?)))?.into_iter().collect();
        reader.end()?;
        if let Some(file) = manifest.files.iter().find(|file| !objects.contains_key(&file.name)) {
            return Err(reader.broken(&format!("file {} has no object", file.name)).context(name));
        }
        Ok(Stored { name: name.to_owned(), manifest, objects })
    }
}

/// Makes an empty directory.
pub(crate) fn make_empty(path: &Path) -> Result<()> {
    delete(path)?;
    create_private(path).map_err(|error| failed("create", path, error))
}

/// Copies the content of a file, and compares it with the manifest. `from` is for messages.
fn copy(
    content: &mut dyn Read,
    file: &SnapshotFile,
    from: &Path,
    write: &mut dyn FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let mut buffer = vec![0; (file.bytes as usize).clamp(1, STEP_BYTES)];
    let (mut checksum, mut bytes) = (crc32fast::Hasher::new(), 0);
    loop {
        let read = match content.read(&mut buffer) {
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => 0,
            read => read.map_err(|error| failed("read", from, error))?,
        };
        if read == 0 {
            break;
        }
        checksum.update(&buffer[..read]);
        bytes += read as u64;
        write(&buffer[..read])?;
    }
    let checksum = checksum.finalize();
    if (bytes, checksum) == (file.bytes, file.checksum) {
        return Ok(());
    }
    let what = format!(
        "{} is damaged: {bytes} bytes with checksum {checksum:08x}, written were {} with {:08x}",
        from.display(),
        file.bytes,
        file.checksum
    );
    Err(Error::new(ErrorKind::Restore, what))
}

#[cfg(test)]
mod tests {
    use millpond_connector::files::MemoryFiles;
    use millpond_state::{StateStore, StoreOptions, on_this_thread};

    use super::*;

    #[test]
    fn cl6_a_fetch_keeps_its_files_if_one_is_deleted_meanwhile() {
        let place = tempfile::tempdir().expect("a directory");
        let path = |name: &str| place.path().join(name);
        let snapshots = LocalSnapshotStore::open(&path("owner")).expect("a store");
        let store = StateStore::open(&path("live"), None, StoreOptions::default()).expect("a state");
        store.write_behind(store.freeze(1, &on_this_thread).expect("frozen")).expect("written");
        store.checkpoint(1, &snapshots, Vec::new()).expect("a checkpoint");
        let mut manifest = Manifest::decode(&snapshots.manifest(1).expect("published")).expect("a manifest");
        let file = |name: &str, bytes: usize| {
            let content = vec![7; bytes];
            std::fs::write(path(name), &content).expect("written");
            let (name, checksum) = (name.to_owned(), crc32fast::hash(&content));
            SnapshotFile { live_name: name.clone(), name, bytes: bytes as u64, checksum, changes_of: None }
        };
        manifest.files = vec![file("small", 10), file("large", 2 * SYNC_BYTES + 1)];
        let checkpoints = Checkpoints::new(&(Arc::new(MemoryFiles::new()) as _));
        let stored = Stored::new(&[1; 16], &manifest, |_| None);
        checkpoints.put(&Vec::from_iter(stored.files()), place.path(), &|_| ()).expect("uploaded");
        checkpoints.store.delete(Path::new(&stored.objects["small"])).expect("deleted");

        for (need, name) in [(Need::Now, "successor"), (Need::Later, "follower")] {
            let into = LocalSnapshotStore::open(&path(name)).expect("a store");
            let error = checkpoints.fetch(&stored, &into, &path("scratch"), need).expect_err("one is missing");
            assert!(error.kind() == ErrorKind::Restore && error.to_string().contains("small is missing"), "{error}");
            assert_eq!(into.size("large").expect("known"), Some(manifest.files[1].bytes));
        }
    }

    #[test]
    fn a_later_version_is_newer_unless_its_checksum_is_wrong() {
        let body = (VERSION + 1).to_le_bytes();
        for (checksum, expected) in [(crc32fast::hash(&body), "was written by a newer Millpond"), (0, "is damaged")] {
            let bytes = [body, checksum.to_le_bytes()].concat();
            assert!(Stored::decode("a", &bytes).is_err_and(|error| error.to_string().contains(expected)), "{expected}");
        }
    }
}
