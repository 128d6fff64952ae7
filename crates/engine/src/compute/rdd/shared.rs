//! An `Rdd` that is stored in memory for a single reader, because computing it has a second result: the malformed
//! records.

use std::any::Any;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use super::{AnyCompute, AnyOut, AnyRdd, BoxChunk, Compute, Feed, Out, Rdd, RddEnv, Refused, box_chunk};
use crate::compute::exec::{Stage, Task, accumulator};
use millpond_connector::error::Result;
use millpond_connector::source::MalformedRecord;

/// Chunks of any type, each with its number of records.
type Chunks = Vec<(usize, Box<dyn Any + Send>)>;

/// The stored partitions.
pub(crate) struct CachedPartitions {
    parent: AnyRdd,
    box_chunk: BoxChunk,
    /// By partition; `None` after the reader has taken it.
    partitions: Vec<Mutex<Option<Chunks>>>,
    done: AtomicBool,
}

impl CachedPartitions {
    fn compute(&self, partition: usize, task: &Task) -> Result<Chunks> {
        let mut chunks = Vec::new();
        self.parent.op.compute_any(partition, task, &mut |records, chunk| {
            chunks.push((records, (self.box_chunk)(chunk)));
            Ok(())
        })?;
        Ok(chunks)
    }
}

impl Stage for CachedPartitions {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.parent.op.dependencies()
    }

    fn tasks(&self) -> usize {
        self.partitions.len()
    }

    fn run(&self, task: &Task) -> Result<()> {
        let chunks = self.compute(task.partition, task)?;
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

impl AnyRdd {
    pub(crate) fn keep_any(self, box_chunk: BoxChunk) -> Arc<CachedPartitions> {
        let partitions = (0..self.op.partitions()).map(|_| Mutex::default()).collect();
        Arc::new(CachedPartitions { parent: self, box_chunk, partitions, done: AtomicBool::new(false) })
    }
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Stores the records in memory for a single reader ([`Rdd::kept`]).
    pub(crate) fn keep(self) -> Arc<CachedPartitions> {
        self.cast().keep_any(box_chunk::<T>)
    }

    /// Returns the stored records as an `Rdd` for their single reader.
    pub(crate) fn kept(env: Arc<RddEnv>, kept: Arc<CachedPartitions>) -> Rdd<'b, T> {
        Rdd::of_any(env.into(), Box::new(Taken(kept))).cast()
    }
}

/// The single reader, which takes the stored partitions.
struct Taken(Arc<CachedPartitions>);

impl AnyCompute for Taken {
    fn partitions(&self) -> usize {
        self.0.partitions.len()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.0.clone()]
    }

    fn compute_any(&self, partition: usize, task: &Task, out: &mut AnyOut<'_>) -> Result<()> {
        let taken = self.0.partitions[partition].lock().unwrap_or_else(PoisonError::into_inner).take();
        let chunks = match taken {
            Some(chunks) => chunks,
            // A failed attempt took the partition. Its downstream effects were undone and count again, but the records
            // themselves are already counted.
            None => accumulator::muted(|| self.0.compute(partition, task))?,
        };
        chunks.into_iter().try_for_each(|(records, mut chunk)| out(records, &mut *chunk))
    }

    fn retryable(&self) -> bool {
        self.0.parent.op.repeatable()
    }

    fn repeatable(&self) -> bool {
        self.0.parent.op.repeatable()
    }
}

/// The malformed records of a source, available after the source's records are computed.
struct RefusedRdd {
    kept: Arc<CachedPartitions>,
    refused: Arc<Refused>,
}

impl Rdd<'static, MalformedRecord> {
    pub(crate) fn refused(env: Arc<RddEnv>, kept: Arc<CachedPartitions>, refused: Arc<Refused>) -> Self {
        Rdd::new(env, RefusedRdd { kept, refused })
    }
}

impl Compute<MalformedRecord> for RefusedRdd {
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
