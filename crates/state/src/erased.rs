//! An operator for code that does not know the type of its values: the store, and readers between batches.

use std::any::Any;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::{ArcMutexGuard, Mutex, MutexGuard, RawMutex};

use crate::error::Result;
use crate::hash;
use crate::key::KeyBytes;
use crate::notable::{Measure, Notable};
use crate::shared::{Eviction, OperatorShared};
use crate::slot::Slot;
use crate::task::Core;
use crate::view::{Found, View};
use crate::visit::IsRemoved;

/// An [`Operator`](crate::Operator) of any type, whose methods are described there.
pub struct AnyOperator {
    pub(crate) shared: Arc<OperatorShared>,
    /// Their mutexes are never poisoned: the guard of a panicking task rolls back, so the partition stays consistent.
    pub(crate) partitions: Box<[Arc<Mutex<Core>>]>,
    view: Option<View>,
}

/// A partition that a task has locked. Dropping it rolls back what the task has not committed.
pub(crate) struct Task(ArcMutexGuard<RawMutex, Core>);

impl Deref for Task {
    type Target = Core;

    #[inline]
    fn deref(&self) -> &Core {
        &self.0
    }
}

impl DerefMut for Task {
    #[inline]
    fn deref_mut(&mut self) -> &mut Core {
        &mut self.0
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.end_task();
        self.operator.shared.tasks.fetch_sub(1, Ordering::AcqRel);
    }
}

impl AnyOperator {
    /// Creates an operator whose state after `batch` is in the database.
    pub(crate) fn new(operator: OperatorShared, is_served: bool, batch: u64) -> Self {
        let shared = Arc::new(operator);
        let partitions = (0..shared.shared.options.partitions)
            .map(|index| Arc::new(Mutex::new(Core::new(shared.clone(), index, is_served))))
            .collect();
        shared.shared.served.fetch_add(is_served.into(), Ordering::Relaxed);
        AnyOperator { view: is_served.then(|| View::new(batch)), shared, partitions }
    }

    pub(crate) fn lock(&self, index: usize) -> MutexGuard<'_, Core> {
        self.partitions[index].lock()
    }

    pub(crate) fn try_lock(&self, index: usize) -> Option<MutexGuard<'_, Core>> {
        self.partitions[index].try_lock()
    }

    fn each(&self) -> impl Iterator<Item = MutexGuard<'_, Core>> {
        (0..self.partitions.len()).map(|index| self.lock(index))
    }

    pub(crate) fn task(&self, index: usize) -> Task {
        let task = Task(self.partitions[index].lock_arc());
        self.shared.shared.tasks.fetch_add(1, Ordering::AcqRel);
        task
    }

    /// Passes on the states of keys, between two batches. Returns whether they could be read.
    pub fn read(&self, keys: &[KeyBytes], found: Found<'_>) -> Result<bool> {
        if self.shared.shared.check_poison().is_err() {
            return Ok(false);
        }
        let options = &self.shared.shared.options;
        let place = |(number, key): (usize, &KeyBytes)| {
            let hash = hash::key_hash(key.as_bytes());
            (hash::partition_of(hash, options.shards, options.partitions), hash, number)
        };
        let mut places: Vec<(usize, u64, usize)> = keys.iter().enumerate().map(place).collect();
        places.sort_unstable();
        let (form, mut value) = (self.shared.form(), (self.shared.of.empty)());
        for places in places.chunk_by(|one, other| one.0 == other.0) {
            let mut partition = self.task(places[0].0);
            let slots: Vec<Slot> =
                places.iter().map(|&(_, hash, number)| partition.slot(hash, keys[number].as_bytes())).collect();
            if !partition.misses.is_empty() {
                if partition.check_spills().is_err() {
                    return Ok(false);
                }
                partition.load_misses(&mut |_, stored| form.decode_into(stored, &mut *value))?;
            }
            for (&(_, _, number), slot) in places.iter().zip(slots) {
                let (kept, (stored, entry)) = (partition.kept.lock(), partition.stored(slot));
                let kept = entry.and_then(|entry| kept.get(entry));
                if kept.is_none() {
                    form.decode_into(stored, &mut *value).map_err(|error| self.shared.unreadable(error))?;
                }
                found(number, kept.or(value.get()));
            }
            partition.end_task();
            // An eviction meanwhile has left this partition out.
            if self.shared.shared.is_over() {
                partition.evict_share(self.shared.shared.eviction(0));
            }
        }
        Ok(true)
    }

    /// Passes on the committed states of keys, and returns their batch if they could be read.
    pub fn read_served(&self, keys: &[KeyBytes], found: Found<'_>) -> Result<Option<u64>> {
        self.view.as_ref().map_or(Ok(None), |view| view.read(&self.shared, keys, found))
    }

    /// Records a measure of a key, so that the largest ones can be shown.
    pub fn note(&self, partition: usize, measure: Measure, key: &KeyBytes, amount: u64) {
        self.lock(partition).notable.note(measure, key.as_bytes(), amount);
    }

    /// Removes keys of a partition, as a task of its own.
    pub fn remove_where(&self, partition: usize, is_removed: IsRemoved<'_>) -> millpond_connector::Result<()> {
        let partition = &mut self.task(partition);
        partition.remove_where(is_removed)?;
        partition.apply_changes()?;
        Ok(partition.end_commit()?)
    }

    /// Passes on all keys of a partition with their values, and changes nothing.
    pub fn each_row(&self, partition: usize, each: &mut dyn FnMut(&[u8], &dyn Any)) -> millpond_connector::Result<()> {
        self.task(partition).remove_where(&mut |key, value| {
            value.into_iter().for_each(|value| each(key, value));
            Ok(false)
        })
    }

    /// Removes these keys of a partition, as a task of its own.
    pub fn remove(&self, partition: usize, keys: &[Vec<u8>]) -> Result<()> {
        let partition = &mut self.task(partition);
        let slots = Vec::from_iter(keys.iter().map(|key| partition.slot(hash::key_hash(key), key)));
        partition.load_misses(&mut |_, _| Ok(()))?;
        let end = partition.changes.len();
        slots.into_iter().for_each(|slot| partition.list(slot, end));
        partition.apply_changes()?;
        partition.end_commit()
    }

    /// Evicts a partition's share, unless a task holds it.
    pub(crate) fn evict_partition(&self, index: usize, eviction: Eviction) {
        // If a task holds the partition, that task frees memory when it ends.
        if let Some(mut partition) = self.try_lock(index) {
            partition.evict_share(eviction);
        }
    }

    /// Returns the number of keys in memory and their size in bytes.
    pub(crate) fn resident(&self) -> (u64, u64) {
        let parts = self.each().map(|partition| (partition.table.len() as u64, partition.bytes()));
        parts.fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1))
    }

    /// Returns the notable keys of each partition.
    pub(crate) fn notable(&self) -> Vec<Notable> {
        self.each().map(|mut partition| partition.notable.take()).collect()
    }

    /// Collects the changes of a batch for the view, if there is one.
    pub(crate) fn computed(&self, batch: u64) {
        let Some(view) = &self.view else { return };
        let changes = self.each().filter_map(|mut partition| partition.served.as_mut().map(std::mem::take));
        view.add(batch, changes.collect(), &self.shared);
    }

    /// Keeps readers of the view from the database, which is about to get a part of a batch.
    pub(crate) fn hide(&self, batch: u64) {
        self.computed(batch);
        self.view.iter().for_each(|view| view.hide(batch));
    }

    /// Shows the state after a batch in the view.
    pub(crate) fn show(&self, batch: u64) {
        if let Some(view) = &self.view {
            view.show(batch, &self.shared);
        }
    }

    /// Called before and after a write to the database.
    pub(crate) fn will_store(&self, batch: u64) {
        if let Some(view) = &self.view {
            view.will_store(batch, &self.shared);
        }
    }

    pub(crate) fn stored(&self) {
        if let Some(view) = &self.view {
            view.stored(&self.shared);
        }
    }
}
