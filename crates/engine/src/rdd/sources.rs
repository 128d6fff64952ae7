//! `Rdd`s without parents: source input and collections.

use std::sync::{Arc, Mutex, PoisonError};

use super::{Compute, Out, Rdd, RddEnv};
use crate::exec::{Stage, Task};
use millpond_connector::error::Result;
use millpond_connector::source::chunk_len;
use millpond_connector::source::{MalformedRecord, SourceOutput, SourcePartition, parsed_later};

/// The planned input of one source in a batch.
pub(crate) struct SourceRdd<T> {
    pub(crate) label: Arc<str>,
    pub(crate) partitions: Vec<Arc<dyn SourcePartition<T>>>,
    /// Receives the malformed records, if the program reads them.
    pub(crate) refused: Option<Arc<Refused>>,
}

/// The malformed records of a batch, by source partition.
#[derive(Debug, Default)]
pub(crate) struct Refused {
    pub(crate) partitions: Mutex<Vec<(usize, Vec<MalformedRecord>)>>,
}

struct Output<'a, 'b, T> {
    out: &'a mut Out<'b, T>,
    task: &'a Task,
    label: &'a Arc<str>,
    refused: Option<Vec<MalformedRecord>>,
    skipped: u64,
}

impl<T> SourceOutput<T> for Output<'_, '_, T> {
    fn records(&mut self, chunk: Vec<T>) -> Result<()> {
        (self.out)(chunk)?;
        self.task.enter(self.label);
        Ok(())
    }

    fn wants_malformed(&self) -> bool {
        self.refused.is_some()
    }

    fn malformed(&mut self, record: MalformedRecord) -> Result<()> {
        if let Some(refused) = &mut self.refused {
            refused.push(record);
        }
        Ok(())
    }

    fn skipped(&mut self, count: u64, first: &str) {
        self.skipped += count;
        self.task.malformed(self.label, count, first);
    }
}

impl<T: Send + 'static> Compute<T> for SourceRdd<T> {
    fn partitions(&self) -> usize {
        self.partitions.len()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        Vec::new()
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        task.enter(&self.label);
        let refused = self.refused.as_ref().map(|_| Vec::new());
        let mut output = Output { out, task, label: &self.label, refused, skipped: 0 };
        let (outcome, noted) = parsed_later::counting(|| self.partitions[partition].compute(&mut output));
        outcome?;
        if let Some((count, first)) = noted {
            task.malformed(&self.label, count, &first);
        }
        if let Some([first, ..]) = output.refused.as_deref() {
            let count = output.refused.as_ref().map_or(0, Vec::len);
            task.malformed(&self.label, count as u64, &first.origin);
        }
        if output.skipped > 0 {
            tracing::warn!(source = %self.label, batch = %task.batch, count = output.skipped, "records were refused and skipped");
        }
        if let (Some(kept), Some(refused)) = (&self.refused, output.refused) {
            let mut partitions = kept.partitions.lock().unwrap_or_else(PoisonError::into_inner);
            // A retry replaces the records of the earlier attempt.
            partitions.retain(|(of, _)| *of != partition);
            partitions.push((partition, refused));
        }
        Ok(())
    }

    fn retryable(&self) -> bool {
        true
    }

    fn repeatable(&self) -> bool {
        true
    }
}

struct Collection<T> {
    partitions: Vec<Vec<T>>,
}

impl<T: Clone + Send + Sync + 'static> Compute<T> for Collection<T> {
    fn partitions(&self) -> usize {
        self.partitions.len()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        Vec::new()
    }

    fn compute(&self, partition: usize, _: &Task, out: &mut Out<'_, T>) -> Result<()> {
        self.partitions[partition].chunks(chunk_len::<T>()).try_for_each(|chunk| out(chunk.to_vec()))
    }

    fn retryable(&self) -> bool {
        true
    }

    fn repeatable(&self) -> bool {
        true
    }
}

impl<'b, T: Clone + Send + Sync + 'static> Rdd<'b, T> {
    /// Creates an `Rdd` from the given partitions.
    pub(crate) fn of_partitions(env: Arc<RddEnv>, partitions: Vec<Vec<T>>) -> Self {
        Rdd::new(env, Collection { partitions })
    }
}
