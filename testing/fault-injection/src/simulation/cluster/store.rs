//! An object store that can be slow or away, and that can lose and damage its objects.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use millpond::{Error, ErrorKind, Result};
use millpond_connector::files::{FileReader, FileStore, FileWriter, Finished, MemoryFiles, StoredFile};

use super::client::Client;
use super::threads::{Until, lock};

/// Maximum time that a request to a slow store takes.
const SLOW_MS: u64 = 800;

#[derive(Default)]
pub(super) struct Store {
    files: MemoryFiles,
    pub(super) away: Until,
    pub(super) read_only: Until,
    pub(super) slow: Until,
    /// The former content of damaged objects.
    backup: Mutex<BTreeMap<PathBuf, Vec<u8>>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Damage {
    Lost,
    CutOff,
    /// No listing shows this one.
    BitFlipped,
}

impl Store {
    pub(super) fn names(&self) -> Vec<String> {
        let files = self.files.list(&mut |_| false).expect("memory does not fail");
        files.iter().map(|file| file.path.display().to_string()).collect()
    }

    pub(super) fn damage(&self, name: &str, damage: Damage) {
        let (path, mut content) = (Path::new(name), Vec::new());
        let Ok(Some(mut object)) = self.files.open(path, 0..u64::MAX) else { return };
        object.read_to_end(&mut content).expect("memory does not fail");
        lock(&self.backup).entry(path.into()).or_insert_with(|| content.clone());
        match (damage, content.split_last()) {
            (Damage::CutOff, Some((_, rest))) => self.files.put(path, rest, 0),
            (Damage::BitFlipped, Some((last, rest))) => self.files.put(path, [rest, &[last ^ 1]].concat(), 0),
            _ => self.files.delete(path).expect("memory does not fail"),
        }
    }

    /// Undoes all damage, as an operator with a backup would.
    pub(super) fn repair(&self) {
        std::mem::take(&mut *lock(&self.backup)).iter().for_each(|(path, content)| self.files.put(path, content, 0));
    }
}

impl Client {
    fn store(&self, what: &'static str, writes: bool) -> Result<&MemoryFiles> {
        let (link, store) = (&self.0, &self.0.servers.store);
        link.travel(what)?;
        link.may_time_out(what)?;
        if link.now_ms() < store.slow.ms() {
            link.host.sleep(link.host.time.below(SLOW_MS));
        }
        if link.now_ms() < store.away.ms() || writes && link.now_ms() < store.read_only.ms() {
            return Err(Error::new(ErrorKind::Retry, format!("{what}: the store does not answer")));
        }
        Ok(&store.files)
    }
}

impl FileStore for Client {
    fn root(&self) -> &Path {
        Path::new("store:")
    }

    fn list(&self, known: &mut dyn FnMut(&Path) -> bool) -> Result<Vec<StoredFile>> {
        self.store("store: list", false)?.list(&mut |path| {
            self.0.count("store: names in listings", 1);
            known(path)
        })
    }

    fn open(&self, path: &Path, range: Range<u64>) -> Result<Option<Box<dyn FileReader>>> {
        self.store("store: read", false)?.open(path, range)
    }

    fn create(&self, path: &Path) -> Result<Box<dyn FileWriter>> {
        Ok(Box::new(Upload { client: self.clone(), path: path.into(), content: Vec::new() }))
    }

    fn delete(&self, path: &Path) -> Result<()> {
        self.store("store: delete", true)?.delete(path)
    }
}

struct Upload {
    client: Client,
    path: PathBuf,
    content: Vec<u8>,
}

impl FileWriter for Upload {
    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.content.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Finished> {
        let files = self.client.store("store: write", true)?;
        let finished = files.write_once(&self.path, &self.content);
        if matches!(finished, Ok(Finished::Created)) {
            // The owner compares the times of objects, so they must not be the system's.
            files.put(&self.path, &self.content, self.client.0.now_ms() / 1000);
        }
        self.client.0.may_time_out("the answer to a write").and(finished)
    }
}
