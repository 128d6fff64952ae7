//! The state of an operator, and its partitions.

use crate::StateValue;
use crate::error::Result;
use crate::hash;
use crate::key::KeyBytes;
use crate::partition::Partition;
use crate::shared::{OperatorShared, PoisonOnPanic};
use crate::slot::Slot;
use crate::view::View;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{ArcMutexGuard, Mutex, RawMutex};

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
                partition.evict_share(self.core.shared.shared.eviction(0));
            }
        }
        Ok(true)
    }

    /// Passes the committed value of each key to `found`, with the key's position. All are from the batch that is
    /// returned. Any thread can call it at any time. `found` may get the same key again, with another value.
    ///
    /// Returns `None` if the operator is not [`served`](crate::OperatorSpec::served), if no batch has been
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
    pub(crate) view: Option<View<V>>,
}

impl<V: StateValue> OperatorCore<V> {
    /// Creates the state of an operator that has `keys` keys in the database after `batch`.
    pub(crate) fn new(operator: OperatorShared, is_served: bool, batch: u64) -> Self {
        let (shared, keys) = (operator.shared.clone(), operator.keys.load(Ordering::Relaxed));
        let operator = Arc::new(operator);
        let partitions = (0..shared.options.partitions)
            .map(|index| Arc::new(Mutex::new(Partition::new(operator.clone(), index, keys == 0, is_served))))
            .collect();
        if is_served {
            shared.served.fetch_add(1, Ordering::Relaxed);
        }
        OperatorCore { shared: operator, partitions, view: is_served.then(|| View::new(batch)) }
    }
}
