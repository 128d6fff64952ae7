//! `Rdd`s without parents: source input and collections.

use std::sync::{Arc, Mutex, PoisonError};

use super::screen::{Screen, Screening};
use super::{Compute, Feed, Out, Rdd, RddEnv};
use crate::exec::Task;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::chunk_len;
use millpond_connector::source::{MalformedRecord, SourceOutput, SourcePartition, parsed_later};

/// The planned input of one source in a batch.
pub(crate) struct SourceRdd<T> {
    pub(crate) label: Arc<str>,
    pub(crate) partitions: Vec<Arc<dyn SourcePartition<T>>>,
    /// Receives the malformed records, if the program reads them.
    pub(crate) refused: Option<Arc<Refused>>,
    pub(crate) screen: Option<Screen>,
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
    screening: Option<Screening<'a>>,
    /// Screened records come one by one, and are collected here.
    chunk: Vec<T>,
    came_singly: bool,
}

impl<T> SourceOutput<T> for Output<'_, '_, T> {
    fn records(&mut self, mut chunk: Vec<T>) -> Result<()> {
        if self.screening.is_some() && self.task.trace.is_none() {
            self.chunk.append(&mut chunk);
            if self.chunk.len() < chunk_len::<T>() {
                return Ok(());
            }
            chunk = std::mem::take(&mut self.chunk);
        }
        (self.out)(chunk)?;
        self.task.trace.iter().for_each(|trace| trace.origin.set(None));
        self.task.enter(self.label);
        Ok(())
    }

    fn screens(&self) -> bool {
        self.screening.is_some() || self.task.trace.is_some()
    }

    fn admits(&mut self, record: &dyn Fn() -> MalformedRecord) -> bool {
        let is_admitted = self.screening.as_mut().is_none_or(|screening| screening.admits(record));
        self.task.trace.iter().for_each(|trace| trace.origin.set(is_admitted.then(|| record().origin)));
        self.came_singly = true;
        is_admitted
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
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.partitions.len())
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        task.enter(&self.label);
        let refused = self.refused.as_ref().map(|_| Vec::new());
        let screening = self.screen.as_ref().map(|screen| screen.begin(partition));
        let mut output = Output {
            out,
            task,
            label: &self.label,
            refused,
            skipped: 0,
            screening,
            chunk: Vec::new(),
            came_singly: false,
        };
        let (outcome, noted) = parsed_later::counting(|| {
            task.watch().server_waits.count(|| self.partitions[partition].compute(&mut output))?;
            if output.chunk.is_empty() { Ok(()) } else { (output.out)(std::mem::take(&mut output.chunk)) }
        });
        outcome?;
        if let Some(trace) = task.trace.as_ref().filter(|_| output.came_singly) {
            trace.has_passed.set(true);
            return Err(Error::new(ErrorKind::Program, "no single record has failed"));
        }
        output
            .screening
            .take()
            .into_iter()
            .flat_map(Screening::finish)
            .try_for_each(|record| output.malformed(record))?;
        if let Some((count, first)) = noted.uncounted {
            task.malformed(&self.label, count, &first);
        }
        if let Some([first, ..]) = output.refused.as_deref() {
            let count = output.refused.as_ref().map_or(0, Vec::len);
            task.malformed(&self.label, count as u64, &first.origin);
        }
        for parsed_later::Skipped { count, origin, reason } in &noted.skipped {
            let first = millpond_connector::printable::lines(format!("{origin}: {reason}"));
            tracing::warn!(source = %self.label, batch = %task.batch, count, "records were refused and skipped, first at {first}");
        }
        if output.skipped > 0 && noted.skipped.is_empty() {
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
}

struct Collection<T> {
    partitions: Vec<Vec<T>>,
}

impl<T: Clone + Send + Sync + 'static> Compute<T> for Collection<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.partitions.len())
    }

    fn compute(&self, partition: usize, _: &Task, out: &mut Out<'_, T>) -> Result<()> {
        self.partitions[partition].chunks(chunk_len::<T>()).try_for_each(|chunk| out(chunk.to_vec()))
    }
}

impl<'b, T: Clone + Send + Sync + 'static> Rdd<'b, T> {
    /// Creates an `Rdd` from the given partitions.
    pub(crate) fn of_partitions(env: Arc<RddEnv>, partitions: Vec<Vec<T>>) -> Self {
        Rdd::new(env, Collection { partitions })
    }
}

/// Partitions that an operator has computed ahead, for a single reader. Like state, they cannot be computed twice.
struct Once<P, F> {
    partitions: Vec<Mutex<Option<Vec<P>>>>,
    label: Arc<str>,
    to_chunk: F,
}

impl<P: Send, T, F: Fn(P) -> Result<Vec<T>> + Send + Sync> Compute<T> for Once<P, F> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.partitions.len())
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        let pieces = self.partitions[partition].lock().unwrap_or_else(PoisonError::into_inner).take();
        let twice =
            || Error::new(ErrorKind::Restart, format!("`{}` was to be computed twice in one batch", self.label));
        pieces.ok_or_else(twice)?.into_iter().try_for_each(|piece| {
            task.enter(&self.label);
            let chunk = (self.to_chunk)(piece)?;
            if chunk.is_empty() { Ok(()) } else { out(chunk) }
        })
    }

    fn retryable(&self) -> bool {
        false
    }

    fn repeatable(&self) -> bool {
        false
    }
}

impl<T: Send + 'static> Rdd<'_, T> {
    /// Creates an `Rdd` from the pieces of its partitions, each of which becomes a chunk when it is read.
    pub(crate) fn once<P: Send + 'static>(
        env: Arc<RddEnv>,
        partitions: Vec<Vec<P>>,
        label: &Arc<str>,
        to_chunk: impl Fn(P) -> Result<Vec<T>> + Send + Sync + 'static,
    ) -> Self {
        let partitions = partitions.into_iter().map(Some).map(Mutex::new).collect();
        Rdd::new(env, Once { partitions, label: label.clone(), to_chunk })
    }
}
