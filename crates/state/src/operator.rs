//! The state of an operator: its partitions, and a type-erased interface for the store.

use crate::StateValue;
use crate::error::{Error, ErrorKind, Result};
use crate::freeze::FrozenPart;
use crate::hash;
use crate::key::KeyBytes;
use crate::partition::Partition;
use crate::schema::{Describe, Schema, TRACER, describe};
use crate::shared::{OperatorShared, PoisonOnPanic, Shared};
use crate::slot::Slot;
use crate::snapshot::OperatorRecord;
use crate::view::View;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::{ArcMutexGuard, Mutex, RawMutex};

/// Converts the stored bytes of an older version into a value of the current type.
type Migrate<V> = Box<dyn Fn(&[u8]) -> Result<V> + Send + Sync>;

/// Describes an operator's state: its name, its kind, the schema version of its values, and migrations from older
/// versions.
///
/// ```
/// use millpond_state::OperatorSpec;
/// let plain = OperatorSpec::<u64>::new("counts", "update_state_by_key").hidden(true);
/// let migrated = OperatorSpec::<i64>::new("counts", "update_state_by_key").schema(2, |old: u64| old as i64);
///
/// // Version 1 had smaller counts, and before that, another kind of operator had stored them.
/// let from_all = OperatorSpec::<i64>::new("counts", "update_state_by_key")
///     .keys::<String>()
///     .schema(3, |old: u64| old as i64)
///     .migrate_from(1, |old: u32| i64::from(old))
///     .migrate_from_kind("map_with_state", 1, |old: u32| i64::from(old));
/// ```
pub struct OperatorSpec<V> {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) version: u32,
    /// The key type, if known.
    pub(crate) keys: Option<Describe>,
    /// Whether other threads read the committed state.
    pub(crate) is_served: bool,
    /// Whether tools leave out the keys and values.
    pub(crate) is_hidden: bool,
    /// By stored kind and version: the type that a migration reads, and its position in `conversions`. A map of the
    /// functions themselves would be compiled for each type of state.
    migrations: BTreeMap<(String, u32), (Describe, usize)>,
    conversions: Vec<Migrate<V>>,
}

impl<V: StateValue> OperatorSpec<V> {
    /// Creates a spec with schema version 1. After a restart, an operator finds its state by name.
    pub fn new(name: impl Into<String>, kind: impl Into<String>) -> Self {
        OperatorSpec {
            name: name.into(),
            kind: kind.into(),
            version: 1,
            keys: None,
            is_served: false,
            is_hidden: false,
            migrations: BTreeMap::new(),
            conversions: Vec::new(),
        }
    }

    /// Keeps a view of the committed state for [`Operator::read_served`].
    #[must_use]
    pub fn served(mut self, is_served: bool) -> Self {
        self.is_served = is_served;
        self
    }

    /// Notes in every checkpoint that tools must not show the keys and values.
    #[must_use]
    pub fn hidden(mut self, is_hidden: bool) -> Self {
        self.is_hidden = is_hidden;
        self
    }

    /// Records the key type in every checkpoint. Opening the operator fails if the stored keys have another type.
    #[must_use]
    pub fn keys<K: DeserializeOwned>(mut self) -> Self {
        self.keys = Some(describe::<K>);
        self
    }

    /// Sets the schema version, and how to convert a value of the previous version. All values are migrated once, when
    /// the operator is opened from a snapshot with an older version.
    #[must_use]
    pub fn schema<Old: StateValue>(mut self, version: u32, migrate: impl Fn(Old) -> V + Send + Sync + 'static) -> Self {
        self.version = version;
        self.migrate_from(version.saturating_sub(1), migrate)
    }

    /// Sets how to convert a value of a specific older version.
    #[must_use]
    pub fn migrate_from<Old: StateValue>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> V + Send + Sync + 'static,
    ) -> Self {
        let kind = self.kind.clone();
        self.migrate_from_kind(kind, version, migrate)
    }

    /// Like [`migrate_from`](Self::migrate_from), for state that an operator of another kind has stored under this
    /// name. The version may be the current one.
    #[must_use]
    pub fn migrate_from_kind<Old: StateValue>(
        mut self,
        kind: impl Into<String>,
        version: u32,
        migrate: impl Fn(Old) -> V + Send + Sync + 'static,
    ) -> Self {
        let migrate: Migrate<V> =
            Box::new(move |payload| Ok(migrate(millpond_connector::codec::decode::<Old>(payload)?)));
        self.migrations.insert((kind.into(), version), (describe::<Old>, self.conversions.len()));
        self.conversions.push(migrate);
        self
    }

    /// Checks the spec against the stored state, and returns the migration that is needed, if any.
    pub(crate) fn check(&self, schema: &Schema, stored: Option<&OperatorRecord>) -> Result<Option<&Migrate<V>>> {
        let refuse = |message: String| Err(Error::new(ErrorKind::Mismatch, message));
        let name = &self.name;
        if name.is_empty() || name.len() > 200 {
            return refuse(format!("an operator's name must have 1 to 200 bytes, not {}: {name:.40}", name.len()));
        }
        let Some(stored) = stored else { return Ok(None) };
        let same_kind = stored.kind == self.kind;
        if !same_kind && self.migrations.keys().all(|(kind, _)| *kind != stored.kind) {
            return refuse(format!(
                "operator `{name}` is {} in this checkpoint, in the code it is {}. Give the new operator another name or go back",
                stored.kind, self.kind
            ));
        }
        if let (Some(recorded), Some(describe)) = (&stored.key_shape, self.keys)
            && stored.keys > 0
            && *recorded != describe(TRACER)
        {
            return refuse(format!(
                "operator `{name}` has keys of the type {recorded} in this checkpoint, the code now has {}. Keys cannot be migrated: go \
                 back, or give the operator another name. If only names of types and fields have changed, give serde the recorded ones \
                 with `#[serde(rename = \"..\")]`",
                describe(TRACER)
            ));
        }
        let old = &stored.schema;
        if same_kind && old.version == schema.version && old.is_of(&schema.shape, describe::<V>) {
            return Ok(None);
        }
        let both = format!(
            "operator `{name}` stores {} in this checkpoint (schema {}), the code now wants {}",
            old.shape, old.version, schema.shape
        );
        if same_kind && old.version == schema.version {
            return refuse(format!("{both}. Give the operator `.schema({}, migrate)` or go back.", old.version + 1));
        }
        if old.version > schema.version {
            return refuse(format!("{both} (schema {}), which is older. Start the newer program.", schema.version));
        }
        match self.migrations.get(&(stored.kind.clone(), old.version)) {
            None => refuse(format!(
                "{both} (schema {}), and there is no migration from schema {}: add `.migrate_from({}, migrate)`.",
                schema.version, old.version, old.version
            )),
            Some((takes, position)) => {
                let shape = takes(TRACER);
                if old.is_name_only() || old.is_of(&shape, *takes) {
                    return Ok(Some(&self.conversions[*position]));
                }
                refuse(format!(
                    "{both} (schema {}), and its migration takes {shape}. Let it take {}.",
                    schema.version, old.shape
                ))
            }
        }
    }
}

/// The state of one operator. Clones are handles of the same state.
///
/// ```
/// use millpond_state::{Error, OperatorSpec, StateStore, StoreOptions};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// let store = StateStore::open(&live, None, StoreOptions::default())?;
/// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// let mut sum = 0;
/// // One task for each partition. They could also run in parallel.
/// for index in 0..counts.partitions() {
///     let mut partition = counts.partition(index);
///     partition.visit_all(|visit| {
///         sum += visit.get().copied().unwrap_or(0);
///         Ok::<_, Error>(())
///     })?;
///     partition.commit_task()?;
/// }
/// println!("{}: {} keys with a total of {sum}", counts.name(), counts.keys());
/// # Ok::<(), millpond_state::Error>(())
/// ```
pub struct Operator<V> {
    pub(crate) core: Arc<OperatorCore<V>>,
}

impl<V> Clone for Operator<V> {
    fn clone(&self) -> Self {
        Operator { core: self.core.clone() }
    }
}

impl<V: StateValue> Operator<V> {
    /// Returns the name given by the user.
    pub fn name(&self) -> &str {
        &self.core.shared.name
    }

    /// Returns the number of partitions, which is the same for all operators of a store.
    pub fn partitions(&self) -> usize {
        self.core.partitions.len()
    }

    /// Locks a partition for a task. Blocks while another task or the store holds it.
    ///
    /// # Panics
    /// If there is no such partition.
    pub fn partition(&self, index: usize) -> PartitionGuard<V> {
        let partition = self.core.partitions[index].lock_arc();
        self.core.shared.shared.tasks.fetch_add(1, Ordering::AcqRel);
        PartitionGuard { partition }
    }

    /// Returns the exact number of keys with a value, after the last finished task.
    pub fn keys(&self) -> u64 {
        self.core.shared.keys.load(Ordering::Relaxed).max(0) as u64
    }

    /// Passes the value of each key to `found`, with the key's position. Call it between two batches.
    ///
    /// Returns false if a key cannot be looked up before changes outside the database have been written behind, or if the
    /// store is unusable.
    ///
    /// ```
    /// use millpond_state::{KeyBytes, OperatorSpec, StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
    /// let mut apples = None;
    /// let is_read = counts.read(&[KeyBytes::encode("apple")?], |_, count| apples = count.copied())?;
    /// assert_eq!((is_read, apples), (true, None));
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// A failed or corrupt read.
    pub fn read(&self, keys: &[KeyBytes], mut found: impl FnMut(usize, Option<&V>)) -> Result<bool> {
        if self.core.shared.shared.check_poison().is_err() {
            return Ok(false);
        }
        let options = &self.core.shared.shared.options;
        let place = |(number, key): (usize, &KeyBytes)| {
            let hash = hash::key_hash(key.as_bytes());
            (hash::partition_of(hash, options.shards, options.partitions), hash, number)
        };
        // These reads say nothing about what a restart would have to read.
        let read_keys = self.core.shared.shared.read_keys.load(Ordering::Relaxed);
        let mut places: Vec<(usize, u64, usize)> = keys.iter().enumerate().map(place).collect();
        places.sort_unstable();
        for places in places.chunk_by(|one, other| one.0 == other.0) {
            let mut partition = self.partition(places[0].0);
            let slots: Vec<Slot> =
                places.iter().map(|&(_, hash, number)| partition.slot(hash, keys[number].as_bytes())).collect();
            if partition.has_misses() && partition.check_spills().is_err() {
                return Ok(false);
            }
            partition.load_misses()?;
            places.iter().zip(slots).for_each(|(&(_, _, number), slot)| found(number, partition.get(slot)));
            partition.rollback_task();
            // An eviction meanwhile has left this partition out.
            if self.core.shared.shared.is_over() {
                let _poison = PoisonOnPanic(&self.core.shared.shared);
                partition.evict_share();
            }
        }
        self.core.shared.shared.read_keys.store(read_keys, Ordering::Relaxed);
        Ok(true)
    }

    /// Passes the committed value of each key to `found`, with the key's position. All are from the batch that is
    /// returned. Any thread can call it at any time. `found` may get the same key again, with another value.
    ///
    /// Returns `None` if the operator is not [`served`](OperatorSpec::served), if no batch has been
    /// [shown](crate::StateStore::show) yet, or if batches replace each other faster than the keys are read.
    ///
    /// ```
    /// use millpond_state::{KeyBytes, OperatorSpec, StateStore, StoreOptions};
    ///
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let live = directory.path().join("live");
    /// let store = StateStore::open(&live, None, StoreOptions::default())?;
    /// let counts = store.operator(OperatorSpec::<u64>::new("counts", "count").served(true))?;
    /// store.computed(1);
    /// // Once the batch has committed:
    /// store.show(1);
    /// let mut apples = None;
    /// let batch = counts.read_served(&[KeyBytes::encode("apple")?], &mut |_, count| apples = count.copied())?;
    /// assert_eq!((batch, apples), (Some(1), None));
    /// # Ok::<(), millpond_state::Error>(())
    /// ```
    ///
    /// # Errors
    /// A failed or corrupt read.
    pub fn read_served(&self, keys: &[KeyBytes], found: &mut dyn FnMut(usize, Option<&V>)) -> Result<Option<u64>> {
        self.core.view.as_ref().map_or(Ok(None), |view| view.read(&self.core.shared, keys, found))
    }
}

/// A partition that is locked for one task.
///
/// Dropping it without [`commit_task`](Partition::commit_task), for example because of a panic, rolls the task back. It
/// owns its part of the store, so a task can keep it until all its later steps have finished.
///
/// ```
/// use millpond_state::{KeyBytes, hash};
/// # use millpond_state::{OperatorSpec, StateStore, StoreOptions};
///
/// # let directory = tempfile::tempdir().unwrap();
/// # let live = directory.path().join("live");
/// # let options = StoreOptions { partitions: 1, ..StoreOptions::default() };
/// # let store = StateStore::open(&live, None, options)?;
/// # let counts = store.operator(OperatorSpec::<u64>::new("counts", "count"))?;
/// let key = KeyBytes::encode("apple")?;
/// let hash = hash::key_hash(key.as_bytes());
///
/// let mut partition = counts.partition(0);
/// let slot = partition.slot(hash, key.as_bytes());
/// partition.load_misses()?;
/// partition.put(slot, Some(1));
/// partition.commit_task()?;
///
/// // Slots are valid until the task ends, so the next task looks the key up again.
/// let slot = partition.slot(hash, key.as_bytes());
/// assert_eq!(partition.key(slot), key.as_bytes());
/// assert_eq!(partition.take(slot), Some(1));
/// // This task fails before it puts a new value.
/// partition.rollback_task();
/// let slot = partition.slot(hash, key.as_bytes());
/// assert_eq!(partition.get(slot), Some(&1));
/// # Ok::<(), millpond_state::Error>(())
/// ```
pub struct PartitionGuard<V: StateValue> {
    partition: ArcMutexGuard<RawMutex, Partition<V>>,
}

impl<V: StateValue> Deref for PartitionGuard<V> {
    type Target = Partition<V>;

    #[inline]
    fn deref(&self) -> &Partition<V> {
        &self.partition
    }
}

impl<V: StateValue> DerefMut for PartitionGuard<V> {
    #[inline]
    fn deref_mut(&mut self) -> &mut Partition<V> {
        &mut self.partition
    }
}

impl<V: StateValue> Drop for PartitionGuard<V> {
    fn drop(&mut self) {
        if self.partition.task_open() {
            self.partition.rollback_task();
        }
        self.partition.operator.shared.tasks.fetch_sub(1, Ordering::AcqRel);
    }
}

pub(crate) struct OperatorCore<V> {
    pub(crate) shared: Arc<OperatorShared>,
    /// A `parking_lot` mutex, which is never poisoned: the guard of a panicking task rolls back, so the partition stays
    /// consistent.
    pub(crate) partitions: Box<[Arc<Mutex<Partition<V>>>]>,
    view: Option<View<V>>,
}

impl<V: StateValue> OperatorCore<V> {
    /// Creates the state of an operator that has `keys` keys in the database after `batch`.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        spec: &OperatorSpec<V>,
        schema: Schema,
        flat: bool,
        (batch, keys): (u64, u64),
    ) -> Self {
        let operator = Arc::new(OperatorShared {
            shared: shared.clone(),
            name: spec.name.clone(),
            schema,
            flat,
            keys: AtomicI64::new(keys as i64),
        });
        let partitions = (0..shared.options.partitions)
            .map(|index| Arc::new(Mutex::new(Partition::new(operator.clone(), index, keys == 0, spec.is_served))))
            .collect();
        if spec.is_served {
            shared.served.fetch_add(1, Ordering::Relaxed);
        }
        OperatorCore { shared: operator, partitions, view: spec.is_served.then(|| View::new(batch)) }
    }
}

/// The type-erased interface of an operator for the store.
pub(crate) trait ErasedOperator: Send + Sync {
    fn operator(&self) -> &OperatorShared;
    /// `settled` says that all earlier freezes have been written to the database.
    fn freeze_partition(&self, index: usize, settled: bool) -> Result<FrozenPart>;
    fn evict_partition(&self, index: usize);
    /// Returns the number of keys in memory and their size in bytes.
    fn resident(&self) -> (u64, u64);
    /// Collects the changes of a batch for the view, if there is one.
    fn computed(&self, batch: u64);
    /// Shows the state after a batch in the view.
    fn show(&self, batch: u64);
    /// Called before and after a write to the database.
    fn will_store(&self, batch: u64);
    fn stored(&self);
}

impl<V: StateValue> ErasedOperator for OperatorCore<V> {
    fn operator(&self) -> &OperatorShared {
        &self.shared
    }

    fn freeze_partition(&self, index: usize, settled: bool) -> Result<FrozenPart> {
        let mut partition = self.partitions[index].lock();
        if settled {
            partition.forget_removed();
        }
        let rows = partition.freeze()?;
        let shared = &self.shared.shared;
        let mut part = FrozenPart::new(rows, std::mem::take(&mut partition.spills), shared);
        if shared.is_over() && !part.rows.is_empty() {
            // No room for a second copy of the changes. They remain readable in the table.
            part.spill()?;
        }
        Ok(part)
    }

    fn evict_partition(&self, index: usize) {
        // If a task holds the partition, that task frees memory when it ends.
        if let Some(mut partition) = self.partitions[index].try_lock() {
            let _poison = PoisonOnPanic(&self.shared.shared);
            partition.evict_share();
        }
    }

    fn resident(&self) -> (u64, u64) {
        let parts = self.partitions.iter().map(|partition| {
            let partition = partition.lock();
            (partition.table.len() as u64, partition.bytes())
        });
        parts.fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1))
    }

    fn computed(&self, batch: u64) {
        let Some(view) = &self.view else { return };
        let changes = self.partitions.iter().filter_map(|partition| {
            let mut partition = partition.lock();
            partition.served.as_mut().map(std::mem::take)
        });
        view.add(batch, changes.collect(), &self.shared);
    }

    fn show(&self, batch: u64) {
        if let Some(view) = &self.view {
            view.show(batch, &self.shared);
        }
    }

    fn will_store(&self, batch: u64) {
        if let Some(view) = &self.view {
            view.will_store(batch, &self.shared);
        }
    }

    fn stored(&self) {
        if let Some(view) = &self.view {
            view.stored(&self.shared);
        }
    }
}
