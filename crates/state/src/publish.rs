//! Publishes the store's state as snapshots, full or incremental.

#[cfg(doc)]
use crate::checkpoint::CHANGES_LIMIT;
use crate::checkpoint::SnapshotInfo;
use crate::checkpoint::{Checkpoints, Content};
use crate::error::{Error, Result};
use crate::files;
use crate::freeze::{ChangeFile, Frozen};
#[cfg(doc)]
use crate::options::StoreOptions;
use crate::snapshot::{OperatorRecord, SnapshotStore};
use crate::store::{Disk, StateStore, lock};

impl StateStore {
    /// Publishes the state after `batch` as a snapshot, replacing an existing one of the same batch. `meta` is for the
    /// caller's own use.
    ///
    /// The batch must have been frozen and written behind, but nothing of a later batch (H8). Can run concurrently with
    /// later batches; a later `write_behind` waits until the files are linked.
    ///
    /// Afterwards deletes snapshots beyond [`retained_snapshots`](StoreOptions::retained_snapshots), unusable ones, and
    /// those of later batches, which remain after a fallback to an older snapshot.
    ///
    /// # Errors
    /// A failed write; nothing is published, and the store stays usable unless the database failed.
    /// [`Misuse`](crate::ErrorKind::Misuse) if the database contains another batch. [`Corrupt`](crate::ErrorKind::Corrupt) if
    /// the snapshot would contain a file that is marked bad.
    pub fn checkpoint(&self, batch: u64, snapshots: &dyn SnapshotStore, meta: Vec<u8>) -> Result<SnapshotInfo> {
        let shared = &self.inner.shared;
        shared.check_poison()?;
        let mut checkpoints = lock(&self.inner.checkpoints);
        let mut records = self.records();
        let (content, covered) = {
            let disk = lock(&self.inner.disk);
            if disk.batch != Some(batch) {
                return Err(Error::misuse(match disk.batch {
                    Some(other) => format!("batch {batch} cannot be checkpointed: the database holds batch {other}"),
                    None => format!("batch {batch} cannot be checkpointed: nothing has been written behind"),
                }));
            }
            records.iter_mut().for_each(|record| record.keys = disk.keys.get(&record.name).copied().unwrap_or(0));
            (shared.guard(checkpoints.link(&shared.database, &self.inner.live, &mut records))?, disk.changes.len())
        };
        let staged = checkpoints.stage(content, batch, &shared.options, snapshots, meta)?;
        let info = checkpoints.publish(staged, &shared.options, snapshots)?;
        self.forget_changes(covered).map(|()| info)
    }

    /// Publishes the newest snapshot with the changes since, up to those of a committed batch, and then
    /// [writes them behind](Self::write_behind). Publishing does not wait for the database, so a crash soon after a commit finds
    /// its changes.
    ///
    /// A restart applies the changes, so this then replaces the snapshot with a full one after [`CHANGES_LIMIT`] of these, and
    /// after a compaction. It makes only a full one if there is no snapshot yet, or if operators have been added, removed or migrated.
    ///
    /// ```
    /// use millpond_state::{OperatorSpec, StateStore, StoreOptions, on_this_thread};
    /// # use millpond_state::MemorySnapshotStore;
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// # let snapshots = MemorySnapshotStore::new();
    /// let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
    /// for batch in 1..=3 {
    ///     let frozen = store.freeze(batch, &on_this_thread)?;
    ///     let info = store.checkpoint_changes(frozen, &snapshots, Vec::new())?;
    ///     assert_eq!(info.incremental, batch > 1);
    /// }
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// As for [`write_behind`](Self::write_behind) and [`checkpoint`](Self::checkpoint).
    pub fn checkpoint_changes(
        &self,
        mut frozen: Frozen,
        snapshots: &dyn SnapshotStore,
        meta: Vec<u8>,
    ) -> Result<SnapshotInfo> {
        let (shared, batch) = (&self.inner.shared, frozen.batch);
        self.check_due(&frozen)?;
        frozen.save()?;
        let mut checkpoints = lock(&self.inner.checkpoints);
        let (content, covered) = self.with_changes(&checkpoints, &frozen);
        let is_full_due = checkpoints.is_full_due(shared.guard(shared.database.table_names())?);
        let Some(content) = content else {
            drop(checkpoints);
            self.write_behind(frozen)?;
            return self.checkpoint(batch, snapshots, meta);
        };
        let prepared = checkpoints.prepared.take().filter(|known| frozen.is_prepared && known.manifest.meta == meta);
        let staged =
            prepared.map_or_else(|| checkpoints.stage(content, batch, &shared.options, snapshots, meta.clone()), Ok);
        let published = staged.and_then(|staged| checkpoints.publish(staged, &shared.options, snapshots));
        // Also if that has failed, so that the store stays usable.
        let written = self.write_behind(frozen);
        let info = published?;
        written.and_then(|()| self.forget_changes(covered))?;
        drop(checkpoints);
        if is_full_due { self.checkpoint(batch, snapshots, meta) } else { Ok(info) }
    }

    /// If the changes are large, does all of [`checkpoint_changes`](Self::checkpoint_changes) that can precede the commit of their
    /// batch, and returns true. That call must get the same `snapshots`, and then publishes them with a single rename.
    ///
    /// # Errors
    /// A failed write.
    pub fn prepare_changes(&self, frozen: &mut Frozen, snapshots: &dyn SnapshotStore, meta: Vec<u8>) -> Result<bool> {
        self.check_due(frozen)?;
        frozen.save()?;
        let mut checkpoints = lock(&self.inner.checkpoints);
        let Some(content) = frozen.is_large.then(|| self.with_changes(&checkpoints, frozen).0).flatten() else {
            return Ok(false);
        };
        let staged = checkpoints.stage(content, frozen.batch, self.options(), snapshots, meta)?;
        snapshots.prepare(frozen.batch, &staged.manifest.encode()?)?;
        (checkpoints.prepared, frozen.is_prepared) = (Some(staged), true);
        Ok(true)
    }

    /// Returns the content of an incremental snapshot, if there can be one, and its number of files with new changes.
    fn with_changes(&self, checkpoints: &Checkpoints, frozen: &Frozen) -> (Option<Content>, usize) {
        let mut records = self.records();
        let changes = {
            let Disk { keys, changes, .. } = &*lock(&self.inner.disk);
            let keys_of = |name: &str| frozen.keys.get(name).or(keys.get(name)).copied().unwrap_or(0);
            records.iter_mut().for_each(|record| record.keys = keys_of(&record.name));
            [changes.clone(), frozen.files()].concat()
        };
        (checkpoints.add(&changes, &mut records), changes.len())
    }

    fn records(&self) -> Vec<OperatorRecord> {
        let operators = lock(&self.inner.operators);
        let current = |record: &OperatorRecord| match operators.open.iter().find(|open| open.shared.name == record.name)
        {
            Some(open) => open.shared.with_notes(record.clone()),
            None => record.clone(),
        };
        operators.stored.values().map(current).collect()
    }

    /// Deletes the oldest files with changes, which a snapshot has now. Until then, the next one might need them.
    fn forget_changes(&self, count: usize) -> Result<()> {
        let covered: Vec<ChangeFile> = lock(&self.inner.disk).changes.drain(..count).collect();
        covered.iter().try_for_each(|change| files::remove_file(&change.path))
    }
}
