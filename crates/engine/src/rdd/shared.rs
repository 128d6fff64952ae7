//! An `Rdd` that is stored in memory for a single reader, because computing it has a second result: the malformed
//! records.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use super::{Compute, Feed, Out, Rdd, RddEnv, Refused};
use crate::exec::{Stage, Task, accumulator};
use millpond_connector::error::Result;
use millpond_connector::source::MalformedRecord;

/// The stored partitions.
pub(crate) struct CachedPartitions<T> {
    parent: Rdd<'static, T>,
    /// By partition; `None` after the reader has taken it.
    partitions: Vec<Mutex<Option<Vec<Vec<T>>>>>,
    done: AtomicBool,
}

impl<T: Send + 'static> Stage for CachedPartitions<T> {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.parent.op.dependencies()
    }

    fn tasks(&self) -> usize {
        self.partitions.len()
    }

    fn run(&self, task: &Task) -> Result<()> {
        let chunks = self.parent.chunks(task.partition, task)?;
        if !task.claims() {
            return Ok(());
        }
        *self.partitions[task.partition].lock().unwrap_or_else(PoisonError::into_inner) = Some(chunks);
        Ok(())
    }

    fn can_retry(&self) -> bool {
        self.parent.op.retryable()
    }

    fn can_race(&self) -> bool {
        self.parent.op.repeatable()
    }

    fn done(&self) -> &AtomicBool {
        &self.done
    }
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Stores the records in memory for a single reader ([`Rdd::kept`]).
    pub(crate) fn keep(self) -> Arc<CachedPartitions<T>> {
        let partitions = (0..self.op.partitions()).map(|_| Mutex::default()).collect();
        Arc::new(CachedPartitions { parent: self.unbound(), partitions, done: AtomicBool::new(false) })
    }

    /// Returns the stored records as an `Rdd` for their single reader.
    pub(crate) fn kept(env: Arc<RddEnv>, kept: Arc<CachedPartitions<T>>) -> Rdd<'b, T> {
        Rdd::new(env, Taken(kept))
    }
}

/// The single reader, which takes the stored partitions.
struct Taken<T>(Arc<CachedPartitions<T>>);

impl<T: Send + 'static> Compute<T> for Taken<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.0.partitions.len())
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.0.clone()]
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        let taken = self.0.partitions[partition].lock().unwrap_or_else(PoisonError::into_inner).take();
        match taken {
            Some(chunks) => chunks.into_iter().try_for_each(out),
            // A failed attempt took the partition. Its downstream effects were undone and count again, but the records
            // themselves are already counted.
            None => accumulator::muted(|| self.0.parent.chunks(partition, task))?.into_iter().try_for_each(out),
        }
    }

    fn retryable(&self) -> bool {
        self.0.parent.op.repeatable()
    }

    fn repeatable(&self) -> bool {
        self.0.parent.op.repeatable()
    }
}

/// The malformed records of a source, available after the source's records are computed.
struct RefusedRdd<T> {
    kept: Arc<CachedPartitions<T>>,
    refused: Arc<Refused>,
}

impl Rdd<'static, MalformedRecord> {
    pub(crate) fn refused<T: Send + 'static>(
        env: Arc<RddEnv>,
        kept: Arc<CachedPartitions<T>>,
        refused: Arc<Refused>,
    ) -> Self {
        Rdd::new(env, RefusedRdd { kept, refused })
    }
}

impl<T: Send + 'static> Compute<MalformedRecord> for RefusedRdd<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(1)
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.kept.clone()]
    }

    fn compute(&self, _: usize, _: &Task, out: &mut Out<'_, MalformedRecord>) -> Result<()> {
        let records = self.refused.in_order();
        if records.is_empty() { Ok(()) } else { out(records) }
    }
}
