//! An operator for code that does not know the type of its values: the store, and readers between batches.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millpond_connector::guard::{self, Place};
use parking_lot::{MappedMutexGuard, MutexGuard};

use crate::error::{Error, Result};
use crate::freeze::FrozenPart;
use crate::hash;
use crate::key::KeyBytes;
use crate::notable::{Measure, Notable};
use crate::shared::{Eviction, OperatorShared, PoisonOnPanic};
use crate::slot::Slot;
use crate::task::Core;
use crate::values::Locks;
use crate::view::{Found, View};
use crate::visit::IsRemoved;

/// An [`Operator`](crate::Operator) of any type, whose methods are described there.
#[doc(hidden)]
pub struct AnyOperator {
    pub(crate) shared: Arc<OperatorShared>,
    /// Their mutexes are never poisoned: the guard of a panicking task rolls back, so the partition stays consistent.
    pub(crate) partitions: Box<[Locks]>,
    view: Option<View>,
}

/// A [`PartitionGuard`](crate::PartitionGuard) of any type.
struct Task<'a>(MappedMutexGuard<'a, Core>);

impl Drop for Task<'_> {
    fn drop(&mut self) {
        self.0.leave();
    }
}

impl AnyOperator {
    /// Creates an operator whose state after `batch` is in the database.
    pub(crate) fn new(operator: OperatorShared, is_served: bool, batch: u64) -> Self {
        let shared = Arc::new(operator);
        let partitions = (0..shared.shared.options.partitions)
            .map(|index| (shared.of.partition)(shared.clone(), index, is_served))
            .collect();
        shared.shared.served.fetch_add(is_served.into(), Ordering::Relaxed);
        AnyOperator { view: is_served.then(|| View::new(batch, &*(shared.of.empty)())), shared, partitions }
    }

    fn lock(&self, index: usize) -> MappedMutexGuard<'_, Core> {
        MutexGuard::map(self.partitions[index].0.lock(), |partition| partition.core())
    }

    pub(crate) fn try_lock(&self, index: usize) -> Option<MappedMutexGuard<'_, Core>> {
        Some(MutexGuard::map(self.partitions[index].0.try_lock()?, |partition| partition.core()))
    }

    fn each(&self) -> impl Iterator<Item = MappedMutexGuard<'_, Core>> {
        (0..self.partitions.len()).map(|index| self.lock(index))
    }

    fn task(&self, index: usize) -> Task<'_> {
        let task = Task(self.lock(index));
        self.shared.shared.tasks.fetch_add(1, Ordering::AcqRel);
        task
    }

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
        for places in places.chunk_by(|one, other| one.0 == other.0) {
            let partition = &mut self.task(places[0].0).0;
            let slots: Vec<Slot> =
                places.iter().map(|&(_, hash, number)| partition.slot(hash, keys[number].as_bytes())).collect();
            if !partition.misses.is_empty() && partition.check_spills().is_err() {
                return Ok(false);
            }
            partition.load_misses()?;
            places
                .iter()
                .zip(slots)
                .for_each(|(&(_, _, number), slot)| found(number, partition.table.entries[slot.index()].value.get()));
            partition.rollback_task();
            // An eviction meanwhile has left this partition out.
            if self.shared.shared.is_over() {
                let _poison = PoisonOnPanic(&self.shared.shared);
                partition.evict_share(self.shared.shared.eviction(0));
            }
        }
        Ok(true)
    }

    pub fn read_served(&self, keys: &[KeyBytes], found: Found<'_>) -> Result<Option<u64>> {
        self.view.as_ref().map_or(Ok(None), |view| view.read(&self.shared, keys, found))
    }

    pub fn note(&self, partition: usize, measure: Measure, key: &KeyBytes, amount: u64) {
        self.lock(partition).notable.note(measure, key, amount);
    }

    /// Removes keys of a partition, as a task of its own.
    pub fn remove_where(&self, partition: usize, is_removed: IsRemoved<'_>) -> millpond_connector::Result<()> {
        let partition = &mut self.task(partition).0;
        partition.remove_where(is_removed)?;
        Ok(partition.commit_task()?)
    }

    /// `settled` says that all earlier freezes have been written to the database.
    pub(crate) fn freeze_partition(&self, index: usize, freeze: u64, settled: bool) -> Result<FrozenPart> {
        let mut partition = self.lock(index);
        if settled {
            partition.forget_removed();
        }
        partition.freeze(freeze)?;
        let shared = &self.shared.shared;
        if shared.is_over() {
            // Before the next batch, so that its changes find room.
            partition.encode_frozen()?;
        }
        let mut part = FrozenPart::new(std::mem::take(&mut partition.spills), shared);
        partition.take_encoded(freeze).map_or(Ok(()), |rows| part.add(rows))?;
        Ok(part)
    }

    /// Encodes the next frozen changes, and moves all to `part` at the end. Returns false if a task has locked the partition,
    /// unless `waits` is set.
    pub(crate) fn encode_partition(
        &self,
        index: usize,
        freeze: u64,
        part: &mut FrozenPart,
        waits: bool,
    ) -> Result<bool> {
        let partition = if waits { Some(self.lock(index)) } else { self.try_lock(index) };
        let Some(mut partition) = partition else { return Ok(false) };
        let encoded = guard::call(Place::Freeze, || partition.encode_portion());
        encoded.map_err(|panic| Error::from(panic).context(format_args!("operator `{}`", self.shared.name)))??;
        let rows = partition.take_encoded(freeze);
        // Otherwise this thread would have the lock again before a waiting task wakes up.
        MappedMutexGuard::unlock_fair(partition);
        rows.map_or(Ok(()), |rows| part.add(rows))?;
        Ok(true)
    }

    /// Evicts a partition's share, unless a task holds it.
    pub(crate) fn evict_partition(&self, index: usize, eviction: Eviction) {
        // If a task holds the partition, that task frees memory when it ends.
        if let Some(mut partition) = self.try_lock(index) {
            let _poison = PoisonOnPanic(&self.shared.shared);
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
