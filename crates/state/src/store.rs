//! The store: a database with its operators. Enforces the order of freeze, write-behind and checkpoint.

use crate::StateValue;
use crate::checkpoint::Checkpoints;
use crate::database::{Database, Layout};
use crate::erased::AnyOperator;
use crate::error::{Error, ErrorKind, Result};
use crate::freeze::{ChangeFile, Frozen, FrozenOperator, FrozenPart};
use crate::live::LiveDirectory;
use crate::migrate::{check_some, rewrite};
use crate::operator::Operator;
use crate::options::StoreOptions;
use crate::schema::{EQUAL_VALUES, EXACT_DECIMALS, Schema, TRACER, with_declared};
use crate::shared::{OperatorShared, Shared};
use crate::snapshot::{OperatorRecord, Snapshot};
use crate::spec::{AnySpec, OperatorSpec};
use millpond_connector::codec::KeyCodec;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Runs a function for each number from 0 to n - 1, on any number of threads. The caller passes it to
/// [`freeze`](StateStore::freeze) to provide its threads.
pub type ParallelFor<'a> = &'a dyn Fn(usize, &(dyn Fn(usize) + Sync));

/// A [`ParallelFor`] that uses only the calling thread.
pub fn on_this_thread(n: usize, work: &(dyn Fn(usize) + Sync)) {
    (0..n).for_each(work);
}

/// A store of keyed state in one database. Clones are handles of the same store.
///
/// ```
/// use millpond_state::{OperatorSpec, StateStore, StoreOptions, on_this_thread};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// let store = StateStore::open(&live, None, StoreOptions::default())?;
/// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// // Only a batch whose tasks run several times in a row needs all its changes in memory.
/// store.hold_changes(false);
/// // After the batch:
/// if store.over_limit() {
///     // Memory can only be freed once the changes are in the database.
///     store.write_behind(store.freeze(1, &on_this_thread)?)?;
///     store.evict();
/// }
/// println!("{} of {} bytes", store.memory_bytes(), store.options().memory_limit_bytes);
/// // A compaction would change the size of the tables.
/// store.settle()?;
/// assert_eq!(store.statistics()?[0].table_bytes, 0);
/// # Ok::<(), millpond_state::Error>(())
/// ```
#[derive(Clone)]
pub struct StateStore {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    // The operators hold the shared part too. The database closes with the last handle.
    pub(crate) shared: Arc<Shared>,
    pub(crate) live: LiveDirectory,
    pub(crate) operators: Mutex<Operators>,
    /// Held while frozen changes are written to the database, and while files are linked, because the two must not
    /// overlap.
    pub(crate) disk: Mutex<Disk>,
    pub(crate) checkpoints: Mutex<Checkpoints>,
}

pub(crate) struct Operators {
    pub(crate) open: Vec<Arc<AnyOperator>>,
    /// All operators of the snapshot, whether open or not.
    pub(crate) stored: BTreeMap<String, OperatorRecord>,
    /// The batch of the latest freeze.
    pub(crate) frozen_batch: Option<u64>,
}

/// What the database contains.
pub(crate) struct Disk {
    /// The batch whose state it is.
    pub(crate) batch: Option<u64>,
    /// Number of keys by operator, after that batch.
    pub(crate) keys: BTreeMap<String, u64>,
    /// The changes since the newest snapshot, oldest first.
    pub(crate) changes: Vec<ChangeFile>,
}

impl StateStore {
    /// Deletes the live directory, recreates it from `snapshot` by linking its files, and opens it. Without a snapshot,
    /// the state is empty.
    ///
    /// All handles of an earlier store on this directory (clones, operators, partitions, frozen changes) must have been
    /// dropped, because the last one closes its database. The caller must hold a lock against other processes.
    ///
    /// # Errors
    /// [`Foreign`](ErrorKind::Foreign) if the directory contains anything other than live state; nothing is changed
    /// then. [`Mismatch`](ErrorKind::Mismatch) if the backend, shards or partitions differ from those of the snapshot.
    /// Read and write errors.
    pub fn open(directory: &Path, snapshot: Option<&Snapshot>, options: StoreOptions) -> Result<StateStore> {
        Self::open_for(&[], directory, snapshot, options)
    }

    /// Like [`open`](Self::open). Empty state opens the `expected` operators faster.
    pub fn open_for(
        expected: &[&str],
        directory: &Path,
        snapshot: Option<&Snapshot>,
        options: StoreOptions,
    ) -> Result<StateStore> {
        options.validate()?;
        let mut stored = BTreeMap::new();
        if let Some(snapshot) = snapshot {
            let manifest = snapshot.manifest();
            if (manifest.shards, manifest.partitions as usize) != (options.shards, options.partitions) {
                return Err(Error::new(
                    ErrorKind::Mismatch,
                    format!(
                        "the state was created with {} shards in {} partitions, the settings say {} in {}: \
                         these are fixed at creation",
                        manifest.shards, manifest.partitions, options.shards, options.partitions
                    ),
                ));
            }
            if let Some(written) = manifest.backend().filter(|written| *written != options.backend) {
                return Err(Error::new(
                    ErrorKind::Mismatch,
                    format!(
                        "the state was written by the backend `{written}`, the settings say `{}`: it is fixed at creation. Choose \
                         `{written}`, or start with a new directory",
                        options.backend
                    ),
                ));
            }
            stored.extend(manifest.operators.iter().map(|operator| (operator.name.clone(), operator.clone())));
        }
        let live = LiveDirectory::create(directory)?;
        if let Some(snapshot) = snapshot {
            snapshot.restore(&live.database())?;
        }
        let names: Vec<String> = stored.keys().cloned().collect();
        let database = Database::open(&live.database(), &names, expected, &options)?;
        if let Some(snapshot) = snapshot {
            snapshot
                .restore_changes(&live.spill(), true)?
                .into_iter()
                .try_for_each(|(operator, files)| database.ingest(&operator, files))?;
        }
        let shared = Arc::new(Shared::new(database, options, live.spill()));
        let disk = Disk {
            batch: snapshot.map(Snapshot::batch),
            keys: stored.iter().map(|(name, record)| (name.clone(), record.keys)).collect(),
            changes: Vec::new(),
        };
        let frozen_batch = disk.batch;
        Ok(StateStore {
            inner: Arc::new(Inner {
                shared,
                live,
                operators: Mutex::new(Operators { open: Vec::new(), stored, frozen_batch }),
                disk: Mutex::new(disk),
                checkpoints: Mutex::new(Checkpoints::new(snapshot)),
            }),
        })
    }

    /// Returns the settings that the store was opened with.
    pub fn options(&self) -> &StoreOptions {
        &self.inner.shared.options
    }

    /// Opens the state of an operator. Call it before the first freeze.
    ///
    /// Checks that the value type matches the stored structure. If the type has gained fields or variants, or if the
    /// spec contains a migration, converts all values once.
    ///
    /// # Errors
    /// [`Mismatch`](ErrorKind::Mismatch), with both structures, if the type has changed without a new version.
    /// [`Misuse`](ErrorKind::Misuse) if the name is already open.
    pub fn operator<V: StateValue>(&self, spec: OperatorSpec<V>) -> Result<Operator<V>> {
        Ok(self.any_operator(spec.0)?.typed())
    }

    /// Opens an operator whose type is erased.
    pub fn any_operator(&self, mut spec: AnySpec) -> Result<Arc<AnyOperator>> {
        let shared = &self.inner.shared;
        shared.check_poison()?;
        let shape = spec.of.codec.shape();
        let text = with_declared(shape.text().to_owned(), spec.declared_type.as_deref());
        let schema = Schema { version: spec.version, shape: text, tracer: TRACER };
        // No checkpoint may happen between the creation of the column family and of its record.
        let mut checkpoints = lock(&self.inner.checkpoints);
        let mut operators = lock(&self.inner.operators);
        if operators.open.iter().any(|open| open.shared.name == spec.name) {
            return Err(Error::misuse(format!("operator `{}` is open already", spec.name)));
        }
        let stored = operators.stored.get(&spec.name);
        let mut operator = OperatorShared {
            of: spec.of,
            shared: shared.clone(),
            name: spec.name.clone(),
            schema: schema.clone(),
            key_codec: spec.key_codec.unwrap_or_else(KeyCodec::of::<()>),
            shows_keys: spec.key_codec.is_some() && !spec.is_hidden,
            notes: Default::default(),
            flat: shape.is_flat(),
            keys: Default::default(),
        };
        let mut keys = stored.map_or(0, |record| record.keys);
        let work = spec.check(&schema, stored)?;
        operator.check_keys(stored, spec.keys)?;
        if let Some(check) = spec.check_classes {
            operator.check_classes(stored, check, spec.accepts_changed_keys)?;
        }
        if spec.has_keys_of_any_type {
            operator.await_no_form();
        }
        if let Some((work, stored)) = work.zip(stored) {
            if shared.is_frozen() {
                return Err(Error::misuse(format!("operator `{}` must be opened before a freeze", spec.name)));
            }
            let mut disk = lock(&self.inner.disk);
            checkpoints.wants_full();
            keys -= shared.guard(rewrite(&operator, &stored.schema, &work, spec.rescue.as_ref()))?;
            disk.keys.insert(spec.name.clone(), keys);
        } else if keys > 0 && shape.is_open() {
            check_some(&operator)?;
        }
        operator.keys.store(keys as i64, Ordering::Relaxed);
        if stored.is_none() {
            checkpoints.wants_full();
            shared.guard(shared.database.create_operator(&spec.name))?;
        }
        let batch = operators.frozen_batch.unwrap_or_default();
        let core = Arc::new(AnyOperator::new(operator, spec.is_served, batch));
        let declared =
            spec.has_exact_decimals.then_some(EXACT_DECIMALS).or(spec.merges_equal_values.then_some(EQUAL_VALUES));
        let key_shape = match spec.keys {
            Some(describe) => Some(with_declared(describe(TRACER), declared)),
            None => stored.and_then(|record| record.key_shape.clone()),
        };
        let is_hidden = spec.is_hidden;
        let record = OperatorRecord {
            name: spec.name.clone(),
            kind: spec.kind,
            key_shape,
            schema,
            keys,
            table_bytes: 0,
            is_hidden,
        };
        operators.stored.insert(spec.name, record);
        operators.open.push(core.clone());
        shared.operators.fetch_add(1, Ordering::Relaxed);
        Ok(core)
    }

    /// Returns the operators that are stored but not open. They belong to an older version of the program.
    pub fn unopened_operators(&self) -> Vec<OperatorRecord> {
        let operators = lock(&self.inner.operators);
        let is_open = |name: &str| operators.open.iter().any(|open| open.shared.name == name);
        operators.stored.values().filter(|record| !is_open(&record.name)).cloned().collect()
    }

    /// Renames the state of an operator that is not open, from the next checkpoint on.
    ///
    /// ```
    /// use millpond_state::{OperatorSpec, Snapshot, StateStore, StoreOptions};
    /// # use millpond_state::{MemorySnapshotStore, on_this_thread};
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// # let snapshots = std::sync::Arc::new(MemorySnapshotStore::new());
    /// # let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// # store.operator(OperatorSpec::<u64>::new("clicks", "count"))?;
    /// # store.operator(OperatorSpec::<u64>::new("visits", "count"))?;
    /// # store.write_behind(store.freeze(1, &on_this_thread)?)?;
    /// # store.checkpoint(1, &*snapshots, Vec::new())?;
    /// # drop(store);
    /// let newest = Snapshot::newest(snapshots)?;
    /// let store = StateStore::open(&live, newest.snapshot.as_ref(), StoreOptions::default())?;
    /// // In the new version of the program, `clicks` is called `taps`, and `visits` is gone.
    /// store.rename_operator("clicks", "taps")?;
    /// let taps = store.operator(OperatorSpec::<u64>::new("taps", "count"))?;
    /// for operator in store.unopened_operators() {
    ///     assert_eq!(operator.name, "visits");
    ///     store.remove_operator(&operator.name)?;
    /// }
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Misuse`](ErrorKind::Misuse) if there is no such operator, if it is open, or if the new name is taken. Read and
    /// write errors.
    pub fn rename_operator(&self, name: &str, new_name: &str) -> Result<()> {
        let shared = &self.inner.shared;
        shared.check_poison()?;
        let record = {
            let operators = lock(&self.inner.operators);
            if operators.stored.contains_key(new_name) {
                return Err(Error::misuse(format!("operator `{name}` cannot be renamed: there is a `{new_name}`")));
            }
            let stored = operators.stored.get(name);
            stored.cloned().ok_or_else(|| Error::misuse(format!("there is no operator `{name}` to rename")))?
        };
        let copy = || -> Result<()> {
            shared.database.create_operator(new_name)?;
            let mut file = shared.database.table_file(shared.spill_file(), Layout::Packed);
            shared.database.scan(name, &[], None, |key, value| file.put(key, Some(value)).map(|()| true))?;
            shared.database.ingest(new_name, file.finish()?.into_iter().collect())
        };
        shared.guard(copy())?;
        self.remove_operator(name)?;
        let keys = record.keys;
        lock(&self.inner.disk).keys.insert(new_name.to_owned(), keys);
        lock(&self.inner.operators)
            .stored
            .insert(new_name.to_owned(), OperatorRecord { name: new_name.to_owned(), ..record });
        Ok(())
    }

    /// Deletes the state of an operator that is not open, from the next checkpoint on.
    pub fn remove_operator(&self, name: &str) -> Result<()> {
        let shared = &self.inner.shared;
        shared.check_poison()?;
        let mut checkpoints = lock(&self.inner.checkpoints);
        let mut operators = lock(&self.inner.operators);
        if operators.open.iter().any(|open| open.shared.name == name) {
            return Err(Error::misuse(format!("operator `{name}` is open and cannot be removed")));
        }
        if !operators.stored.contains_key(name) {
            return Err(Error::misuse(format!("there is no operator `{name}` to remove")));
        }
        let _disk = lock(&self.inner.disk);
        checkpoints.wants_full();
        shared.guard(shared.database.drop_operator(name))?;
        operators.stored.remove(name);
        Ok(())
    }

    /// Captures the state after `batch`: all changes since the last freeze.
    ///
    /// Call it between batches, with no task open. It copies the changed rows, and [`Frozen::save`] sorts them while later batches run.
    ///
    /// # Errors
    /// A failed write, if the store is over its memory limit.
    /// [`Misuse`](ErrorKind::Misuse) if a task is open, or if a later batch was frozen before.
    pub fn freeze(&self, batch: u64, run: ParallelFor<'_>) -> Result<Frozen> {
        let shared = &self.inner.shared;
        shared.check_poison()?;
        let mut operators = lock(&self.inner.operators);
        if let Some(last) = operators.frozen_batch.filter(|last| *last > batch) {
            return Err(Error::misuse(format!("batch {batch} cannot be frozen after batch {last}")));
        }
        match shared.tasks.load(Ordering::Acquire) {
            0 => {}
            tasks => return Err(Error::misuse(format!("batch {batch} cannot be frozen: {tasks} tasks are open"))),
        }
        let settled = !shared.is_frozen();
        let number = shared.frozen.load(Ordering::Acquire) + 1;
        // Must come first: from here on, clean entries may not be evicted.
        shared.frozen.store(number, Ordering::Release);
        let partitions = shared.options.partitions;
        let open = &operators.open;
        type Outcome = Option<Result<FrozenPart>>;
        let parts: Vec<Mutex<Outcome>> = (0..open.len() * partitions).map(|_| Mutex::new(None)).collect();
        run(parts.len(), &|job| {
            let part = open[job / partitions].lock(job % partitions).freeze(settled);
            *lock(&parts[job]) = Some(part);
        });
        let mut frozen = Frozen::new(shared, number, batch);
        let mut parts = parts.into_iter().map(|part| part.into_inner().unwrap_or_else(PoisonError::into_inner));
        for core in open {
            let operator = &core.shared;
            let parts: Result<Vec<FrozenPart>> = parts
                .by_ref()
                .take(partitions)
                .map(|part| {
                    part.unwrap_or_else(|| {
                        Err(Error::misuse(format!("a part of operator `{}` was not frozen", operator.name)))
                    })
                })
                .collect();
            let (name, layout) = (operator.name.clone(), operator.layout());
            frozen.operators.push(FrozenOperator { name, layout, parts: shared.guard(parts)? });
            frozen.keys.insert(operator.name.clone(), operator.keys.load(Ordering::Relaxed).max(0) as u64);
        }
        operators.frozen_batch = Some(batch);
        millpond_connector::failpoints::reach(crate::failpoints::STATE_FROZEN);
        Ok(frozen)
    }

    /// Writes frozen changes to the database. Call it after their batch has committed, in the order of the freezes. Can
    /// run concurrently with later batches.
    ///
    /// # Errors
    /// A failed write, for example because the disk is full. [`Misuse`](ErrorKind::Misuse) if called out of order. In
    /// both cases the store becomes unusable.
    pub fn write_behind(&self, mut frozen: Frozen) -> Result<()> {
        let shared = &self.inner.shared;
        let open = lock(&self.inner.operators).open.clone();
        let mut disk = lock(&self.inner.disk);
        self.check_due(&frozen)?;
        open.iter().for_each(|operator| operator.will_store(frozen.batch));
        shared.guard(frozen.write())?;
        disk.changes.extend(frozen.files());
        frozen.written = true;
        disk.batch = Some(frozen.batch);
        disk.keys.append(&mut frozen.keys);
        shared.written.store(frozen.number, Ordering::Release);
        shared.measure_indexes();
        open.iter().for_each(|operator| operator.stored());
        Ok(())
    }

    /// Moves the changes so far to the database in the middle of a batch, to free their memory. Call it with no task open, and with no
    /// freeze or checkpoint under way. Served state is hidden until the batch is shown, and no earlier batch can be published.
    ///
    /// # Errors
    /// As for [`freeze`](Self::freeze) and [`write_behind`](Self::write_behind).
    pub fn write_ahead(&self, batch: u64, run: ParallelFor<'_>) -> Result<()> {
        lock(&self.inner.operators).open.iter().for_each(|operator| operator.hide(batch));
        self.write_behind(self.freeze(batch, run)?)?;
        self.evict();
        Ok(())
    }

    /// Fails unless these changes are the next to be written.
    pub(crate) fn check_due(&self, frozen: &Frozen) -> Result<()> {
        let shared = &self.inner.shared;
        shared.check_poison()?;
        if !Arc::ptr_eq(&frozen.shared, shared) || frozen.number != shared.written.load(Ordering::Acquire) + 1 {
            return Err(Error::misuse(format!("batch {} is written behind out of order", frozen.batch)));
        }
        Ok(())
    }

    /// Judges the keys of a batch, if they are datums. Call it with no task open.
    pub fn check_key_types(&self) -> millpond_connector::Result<()> {
        lock(&self.inner.operators).open.iter().try_for_each(|operator| operator.shared.check_key_types())
    }

    /// Collects what a batch has changed in [served](OperatorSpec::served) operators. Call it after each batch, with no
    /// task open.
    pub fn computed(&self, batch: u64) {
        lock(&self.inner.operators).open.iter().for_each(|operator| operator.computed(batch));
    }

    /// Shows readers of [served](OperatorSpec::served) operators the state after a batch, which must have committed. Any
    /// thread can call it.
    pub fn show(&self, batch: u64) {
        let open = lock(&self.inner.operators).open.clone();
        open.iter().for_each(|operator| operator.show(batch));
    }

    /// Starts compactions, if [`defer_compaction`](StoreOptions::defer_compaction) is set.
    ///
    /// ```
    /// use millpond_state::{OperatorSpec, StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions { defer_compaction: true, ..StoreOptions::default() })?;
    /// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
    /// // After the work that must not wait:
    /// store.start_compaction()?;
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    pub fn start_compaction(&self) -> Result<()> {
        let operators = lock(&self.inner.operators);
        for name in operators.stored.keys() {
            let open = operators.open.iter().map(|open| &open.shared).find(|open| open.name == *name);
            self.inner.shared.database.allow_compaction(name, open.map_or(Layout::Packed, |open| open.layout()));
        }
        self.inner.shared.database.steer_compaction()
    }

    /// Waits until the database has no pending compaction, for benchmarks and tests.
    pub fn settle(&self) -> Result<()> {
        self.inner.shared.database.settle()
    }
}

/// Locks a mutex and ignores poisoning: a panic cannot leave the guarded data half-changed.
pub(crate) fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
