//! `Rdd`s without parents: source input and collections.

use std::sync::{Arc, Mutex, PoisonError};

use super::screen::{Screen, Screening};
use super::{Compute, Feed, Out, Rdd, RddEnv};
use crate::compute::exec::Task;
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
    /// See [`SourceOutput::refuses_placeholders`].
    pub(crate) refuses_placeholders: bool,
}

/// The malformed records of a batch, by source partition.
#[derive(Debug, Default)]
pub(crate) struct Refused {
    pub(crate) partitions: Mutex<Vec<(usize, Vec<MalformedRecord>)>>,
}

impl Refused {
    /// Returns the malformed records in the order of the source's partitions.
    pub(crate) fn in_order(&self) -> Vec<MalformedRecord> {
        let mut partitions = self.partitions.lock().unwrap_or_else(PoisonError::into_inner).clone();
        partitions.sort_by_key(|(partition, _)| *partition);
        partitions.into_iter().flat_map(|(_, records)| records).collect()
    }
}

struct Output<'a, 'b, 'p, T> {
    out: &'a mut Out<'b, T>,
    /// Screened records come one by one, and are collected here.
    chunk: Vec<T>,
    pass: &'a mut Pass<'p>,
    refuses_placeholders: bool,
}

/// The part of reading a partition that does not depend on the type of its records.
struct Pass<'a> {
    task: &'a Task,
    label: &'a Arc<str>,
    refused: Option<Vec<MalformedRecord>>,
    skipped: u64,
    screening: Option<Screening<'a>>,
    came_singly: bool,
}

impl<T> SourceOutput<T> for Output<'_, '_, '_, T> {
    fn records(&mut self, mut chunk: Vec<T>) -> Result<()> {
        if self.pass.screening.as_ref().is_some_and(|screening| !screening.traces()) && self.pass.task.trace.is_none() {
            self.chunk.append(&mut chunk);
            if self.chunk.len() < chunk_len::<T>() {
                return Ok(());
            }
            chunk = std::mem::take(&mut self.chunk);
        }
        (self.out)(chunk)?;
        self.pass.resume();
        Ok(())
    }

    fn legacy(&self) -> std::sync::Arc<millpond_connector::Legacy> {
        self.pass.task.legacy.clone()
    }

    fn refuses_placeholders(&self) -> bool {
        self.refuses_placeholders
    }

    fn screens(&self) -> bool {
        self.pass.screening.is_some() || self.pass.task.trace.is_some()
    }

    fn admits(&mut self, record: &dyn Fn() -> MalformedRecord) -> bool {
        self.pass.admits(record)
    }

    fn wants_malformed(&self) -> bool {
        self.pass.refused.is_some()
    }

    fn malformed(&mut self, record: MalformedRecord) -> Result<()> {
        if let Some(refused) = &mut self.pass.refused {
            refused.push(record);
        }
        Ok(())
    }

    fn skipped(&mut self, count: u64, first: &str) {
        self.pass.skipped += count;
        self.pass.task.malformed(self.pass.label, count, first);
    }
}

impl<T: Send + 'static> Compute<T> for SourceRdd<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.partitions.len())
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        read_partition(&self.label, self.refused.as_deref(), self.screen.as_ref(), partition, task, &mut |pass| {
            let mut output = Output { out, chunk: Vec::new(), pass, refuses_placeholders: self.refuses_placeholders };
            task.watch().server_waits.count(|| self.partitions[partition].compute(&mut output))?;
            if output.chunk.is_empty() { Ok(()) } else { (output.out)(output.chunk) }
        })
    }
}

impl Pass<'_> {
    fn admits(&mut self, record: &dyn Fn() -> MalformedRecord) -> bool {
        let is_admitted = self.screening.as_mut().is_none_or(|screening| screening.admits(record));
        self.task.trace.iter().for_each(|trace| trace.origin.set(is_admitted.then(|| record().origin)));
        let traced = self.screening.as_ref().filter(|screening| is_admitted && screening.traces());
        self.task.request.replace(traced.map(|screening| Arc::new(screening.last(record()))));
        self.came_singly = true;
        is_admitted
    }

    /// Returns to the source after a chunk has been passed on.
    fn resume(&self) {
        self.task.trace.iter().for_each(|trace| trace.origin.set(None));
        self.task.request.take();
        self.task.enter(self.label);
    }
}

/// Calls `read`, and reports the malformed records that it has found.
fn read_partition(
    label: &Arc<str>,
    kept: Option<&Refused>,
    screen: Option<&Screen>,
    partition: usize,
    task: &Task,
    read: &mut dyn FnMut(&mut Pass<'_>) -> Result<()>,
) -> Result<()> {
    task.enter(label);
    let (refused, screening) = (kept.map(|_| Vec::new()), screen.map(|screen| screen.begin(partition)));
    let mut pass = Pass { task, label, refused, skipped: 0, screening, came_singly: false };
    let (outcome, noted) = parsed_later::counting(|| read(&mut pass));
    outcome?;
    if let Some(trace) = task.trace.as_ref().filter(|_| pass.came_singly) {
        trace.has_passed.set(true);
        return Err(Error::new(ErrorKind::Program, "no single record has failed"));
    }
    let skipped = pass.screening.map(Screening::finish).unwrap_or_default();
    if let Some(refused) = &mut pass.refused {
        refused.extend(skipped);
    }
    if let Some((count, first)) = noted.uncounted {
        task.malformed(label, count, &first);
    }
    if let Some([first, ..]) = pass.refused.as_deref() {
        let count = pass.refused.as_ref().map_or(0, Vec::len);
        task.malformed(label, count as u64, &first.origin);
    }
    for parsed_later::Skipped { count, origin, reason } in &noted.skipped {
        let first = millpond_connector::printable::lines(format!("{origin}: {reason}"));
        tracing::warn!(source = %label, batch = %task.batch, count, "records were refused and skipped, first at {first}");
    }
    if pass.skipped > 0 && noted.skipped.is_empty() {
        tracing::warn!(source = %label, batch = %task.batch, count = pass.skipped, "records were refused and skipped");
    }
    if let (Some(kept), Some(refused)) = (kept, pass.refused) {
        let mut partitions = kept.partitions.lock().unwrap_or_else(PoisonError::into_inner);
        // A retry replaces the records of the earlier attempt.
        partitions.retain(|(of, _)| *of != partition);
        partitions.push((partition, refused));
    }
    Ok(())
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
