//! Retention of snapshots: keeps the newest usable full ones, the newest of all, and every file that one of them lists.
//! Manifests are deleted before files. A crash in between leaves unreferenced files, which the next start deletes.

use super::{Manifest, SnapshotStore, check};
use crate::error::{Error, ErrorKind, Result};
use std::collections::{BTreeMap, BTreeSet};

/// Limits the number of stored snapshots. Caches its checks, because the cost of a checkpoint must not depend on the
/// size of the state.
#[derive(Default)]
pub(crate) struct Retention {
    /// The valid snapshots, by batch.
    sound: BTreeMap<u64, Sound>,
    /// Whether every file is known to be listed in a manifest. False until checked once.
    tidy: bool,
}

#[derive(PartialEq)]
struct Sound {
    /// The files that a restart from it needs.
    files: Vec<String>,
    is_incremental: bool,
}

impl Retention {
    /// Records a published snapshot, which is known to be valid.
    pub(crate) fn published(&mut self, manifest: &Manifest, is_incremental: bool) {
        let files = manifest.needed().map(|file| file.name.clone()).collect();
        let before = self.sound.insert(manifest.batch, Sound { files, is_incremental });
        // It may have replaced a snapshot of the same batch, whose files still exist.
        self.tidy &= before.is_none_or(|before| self.sound.get(&manifest.batch) == Some(&before));
    }

    /// Call it before adding files that no manifest lists yet. If publishing fails, they only take disk space until the
    /// next [`apply`](Retention::apply). Returns the value to pass to [`all_named`](Retention::all_named).
    pub(crate) fn files_come(&mut self) -> bool {
        std::mem::replace(&mut self.tidy, false)
    }

    /// Records that the manifest with the new files is published.
    pub(crate) fn all_named(&mut self, was_tidy: bool) {
        self.tidy = was_tidy;
    }

    /// Cleans up after `newest` was published, and returns the oldest remaining batch.
    ///
    /// Deletes newer snapshots, which remain after a fallback to an older one, unusable ones, incremental ones except
    /// `newest`, and all but the newest `keep` full ones. Then deletes the files that no remaining manifest lists.
    ///
    /// In an unverified store, the oldest full one stays too. If any snapshot lacks a damaged file of `newest`, that one does.
    ///
    /// Fails and deletes nothing if `newest` has become unusable. The next snapshot would rely on its files, and without any
    /// manifest the store would look new.
    pub(crate) fn apply(&mut self, store: &dyn SnapshotStore, newest: &Manifest, keep: usize) -> Result<u64> {
        // In this order, because a verification marks files before it ends.
        let (is_unverified, bad) = (store.is_unverified(), store.bad()?);
        refuse_bad(newest, &bad)?;
        let (newest, bad): (u64, BTreeSet<String>) = (newest.batch, bad.into_iter().map(|(name, _)| name).collect());
        let (mut kept, mut oldest, mut unknown) = (0, newest, false);
        let (batches, mut fallback) = (store.batches()?, None);
        for &batch in batches.iter().filter(|_| is_unverified) {
            match self.is_incremental(store, batch, &bad) {
                Ok(Some(false)) => {
                    fallback = Some(batch);
                    break;
                }
                Err(error) if error.kind() != ErrorKind::Mismatch => return Err(error),
                _ => {}
            }
        }
        for batch in batches.into_iter().rev() {
            let stays = if batch > newest {
                false
            } else {
                match self.is_incremental(store, batch, &bad) {
                    Ok(Some(is_incremental)) => {
                        kept += usize::from(!is_incremental);
                        if is_incremental { batch == newest } else { kept <= keep || fallback == Some(batch) }
                    }
                    Ok(None) => false,
                    // A newer format, which this program cannot judge.
                    Err(error) if error.kind() == ErrorKind::Mismatch => {
                        unknown = true;
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            };
            if stays {
                oldest = batch;
            } else {
                self.tidy = false;
                self.sound.remove(&batch);
                store.withdraw(batch)?;
                millpond_connector::failpoints::reach(crate::failpoints::CHECKPOINT_DELETED);
            }
        }
        if !self.tidy && !unknown {
            let named = self.sound.values().flat_map(|sound| &sound.files).map(String::as_str).collect();
            delete_unnamed(store, &named)?;
            self.tidy = true;
        }
        Ok(oldest)
    }

    /// Returns whether a usable snapshot is incremental; `None` if the snapshot cannot be used.
    fn is_incremental(
        &mut self,
        store: &dyn SnapshotStore,
        batch: u64,
        bad: &BTreeSet<String>,
    ) -> Result<Option<bool>> {
        if let Some(sound) = self.sound.get(&batch) {
            return Ok((!sound.files.iter().any(|name| bad.contains(name))).then_some(sound.is_incremental));
        }
        match check(store, batch) {
            Ok(manifest) => {
                let is_incremental = manifest.is_incremental();
                self.published(&manifest, is_incremental);
                Ok(Some(is_incremental))
            }
            Err(error) if error.kind() == ErrorKind::Corrupt => {
                tracing::error!(batch, %error, "a snapshot that cannot be used is deleted");
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Fails if a new snapshot has one of the files that are marked bad.
pub(crate) fn refuse_bad(manifest: &Manifest, bad: &[(String, String)]) -> Result<()> {
    match bad.iter().find(|(name, _)| manifest.files.iter().any(|file| file.name == *name)) {
        None => Ok(()),
        Some((name, reason)) => Err(Error::corrupt(format!(
            "batch {} is not checkpointed: file {name} of the state is marked bad ({reason}). \
             Restart: an older snapshot without it will be used",
            manifest.batch
        ))),
    }
}

/// Deletes files that no manifest lists, which a crash can leave behind. Returns their number. Deletes nothing if a
/// manifest cannot be read, because its files are unknown.
///
/// Must not run during a checkpoint, whose new files are not listed in a manifest yet.
///
/// ```
/// use millpond_state::{MemorySnapshotStore, SnapshotStore, collect_garbage};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let path = directory.path().join("000012.sst");
/// # std::fs::write(&path, "rows").unwrap();
/// let store = MemorySnapshotStore::new();
/// // A crash came after this file, before the manifest that would have listed it.
/// store.put("000012-4-1a2b3c4d.sst", &path)?;
/// assert_eq!(collect_garbage(&store)?, 1);
/// assert!(store.files()?.is_empty());
/// # Ok::<(), millpond_state::Error>(())
/// ```
pub fn collect_garbage(store: &dyn SnapshotStore) -> Result<usize> {
    let mut manifests = Vec::new();
    for batch in store.batches()? {
        match Manifest::decode(&store.manifest(batch)?) {
            Ok(manifest) => manifests.push(manifest),
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Mismatch) => return Ok(0),
            Err(error) => return Err(error),
        }
    }
    let named = manifests.iter().flat_map(|manifest| &manifest.files).map(|file| file.name.as_str()).collect();
    delete_unnamed(store, &named)
}

fn delete_unnamed(store: &dyn SnapshotStore, named: &BTreeSet<&str>) -> Result<usize> {
    let mut deleted = 0;
    for name in store.files()? {
        if !named.contains(name.as_str()) {
            store.delete(&name)?;
            deleted += 1;
        }
    }
    Ok(deleted)
}
