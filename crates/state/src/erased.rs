//! The interface of an operator for the store, which does not know the type of the values.

use crate::StateValue;
use crate::error::{Error, Result};
use crate::freeze::FrozenPart;
use crate::notable::Notable;
use crate::operator::OperatorCore;
use crate::shared::Eviction;
use crate::shared::{OperatorShared, PoisonOnPanic};
use millpond_connector::guard::{self, Place};
use parking_lot::MutexGuard;

/// An operator of any type.
pub(crate) trait ErasedOperator: Send + Sync {
    fn operator(&self) -> &OperatorShared;
    /// `settled` says that all earlier freezes have been written to the database.
    fn freeze_partition(&self, index: usize, freeze: u64, settled: bool) -> Result<FrozenPart>;
    /// Encodes the next frozen changes, and moves all to `part` at the end. Returns false if a task has locked the partition,
    /// unless `waits` is set.
    fn encode_partition(&self, index: usize, freeze: u64, part: &mut FrozenPart, waits: bool) -> Result<bool>;
    /// Evicts a partition's share, unless a task holds it.
    fn evict_partition(&self, index: usize, eviction: Eviction);
    /// Returns the number of keys in memory and their size in bytes.
    fn resident(&self) -> (u64, u64);
    /// Returns the notable keys of each partition.
    fn notable(&self) -> Vec<Notable>;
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

    fn freeze_partition(&self, index: usize, freeze: u64, settled: bool) -> Result<FrozenPart> {
        let mut partition = self.partitions[index].lock();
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

    fn encode_partition(&self, index: usize, freeze: u64, part: &mut FrozenPart, waits: bool) -> Result<bool> {
        let partition = &self.partitions[index];
        let partition = if waits { Some(partition.lock()) } else { partition.try_lock() };
        let Some(mut partition) = partition else { return Ok(false) };
        let encoded = guard::call(Place::Freeze, || partition.encode_portion());
        encoded.map_err(|panic| Error::from(panic).context(format_args!("operator `{}`", self.shared.name)))??;
        let rows = partition.take_encoded(freeze);
        // Otherwise this thread would have the lock again before a waiting task wakes up.
        MutexGuard::unlock_fair(partition);
        rows.map_or(Ok(()), |rows| part.add(rows))?;
        Ok(true)
    }

    fn evict_partition(&self, index: usize, eviction: Eviction) {
        // If a task holds the partition, that task frees memory when it ends.
        if let Some(mut partition) = self.partitions[index].try_lock() {
            let _poison = PoisonOnPanic(&self.shared.shared);
            partition.evict_share(eviction);
        }
    }

    fn resident(&self) -> (u64, u64) {
        let parts = self.partitions.iter().map(|partition| {
            let partition = partition.lock();
            (partition.table.len() as u64, partition.bytes())
        });
        parts.fold((0, 0), |sum, part| (sum.0 + part.0, sum.1 + part.1))
    }

    fn notable(&self) -> Vec<Notable> {
        self.partitions.iter().map(|partition| partition.lock().notable.take()).collect()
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
