//! Records that came after their last window had closed.

use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use serde::{Deserialize, Serialize};

use super::EventStream;
use crate::compute::exec::{Stage, Task};
use crate::compute::rdd::{AnyRdd, Compute, Feed, Out, Rdd, filled};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::operators::state::AnyOperator;
use millpond_connector::error::Result;

/// A record that came too late for every window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Late<T> {
    /// The record.
    pub record: T,
    /// Its time in ms.
    pub time_ms: u64,
    /// How far event time had come in ms.
    pub watermark_ms: u64,
}

/// Where a window leaves its late records, if the program reads them.
pub(super) struct Lates {
    /// Their memo, and a token that their stream owns.
    split: OnceLock<(usize, Weak<()>)>,
    pub(super) operator: Arc<str>,
    /// The state that `schema` means, if that is not the operator's own.
    pub(super) values: OnceLock<Arc<dyn AnyOperator>>,
    /// The type of the records, for messages.
    pub(super) records: &'static str,
}

/// The late records of a batch, by partition.
pub(super) struct LateRecords<T>(Vec<Mutex<Vec<Late<T>>>>);

impl<T: Send + 'static> LateRecords<T> {
    fn new(partitions: usize) -> Arc<Self> {
        Arc::new(LateRecords(filled(partitions, Mutex::default)))
    }

    /// A retry replaces what the earlier attempt has left.
    pub(super) fn set(&self, partition: usize, records: Vec<Late<T>>) {
        *self.0[partition].lock().unwrap_or_else(PoisonError::into_inner) = records;
    }
}

impl Lates {
    pub(super) fn of<T>(operator: &str) -> Arc<Self> {
        Arc::new(Lates {
            split: OnceLock::new(),
            operator: operator.into(),
            values: OnceLock::new(),
            records: std::any::type_name::<T>(),
        })
    }

    /// Returns whether the program reads the late records, so that none is dropped.
    pub(super) fn are_split(&self) -> bool {
        self.split.get().is_some_and(|(_, token)| token.strong_count() > 0)
    }

    /// Returns where the late records of this batch go; `None` if nobody reads them.
    pub(super) fn of_batch<T: Send + 'static>(&self, run: &BatchRun) -> Result<Option<Arc<LateRecords<T>>>> {
        let split = self.split.get().filter(|_| self.are_split());
        split.map(|(memo, _)| run.once(*memo, || Ok(LateRecords::new(run.env.partitions)))).transpose()
    }
}

struct LateRdd<T> {
    /// The stages that compute the windows.
    stages: Vec<Arc<dyn Stage>>,
    late: Arc<LateRecords<T>>,
}

impl<T: Clone + Send + 'static> Compute<Late<T>> for LateRdd<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.late.0.len())
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.stages.clone()
    }

    fn compute(&self, partition: usize, _: &Task, out: &mut Out<'_, Late<T>>) -> Result<()> {
        let late = self.late.0[partition].lock().unwrap_or_else(PoisonError::into_inner).clone();
        if late.is_empty() { Ok(()) } else { out(late) }
    }
}

impl<'g, T: Send + 'static> EventStream<'g, T> {
    /// Splits off the records that came too late for every window. Each record is counted in its windows or is here, exactly once.
    /// Unless an output reads that stream, late records are dropped and counted.
    ///
    /// `R` is the type of the records that the operator received. Must be called directly on what a window, a join,
    /// [`in_time_order`](EventStream::in_time_order), [`map_with_state`](EventStream::map_with_state) or
    /// [`drop_duplicates_within`](EventStream::drop_duplicates_within) returned; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::{event::EventStream, prelude::*};
    /// # fn f(clicks: EventStream<'_, (String, u64)>, place: &std::path::Path) {
    /// let (visits, late) = clicks.tumbling(minutes(1)).reduce("per-minute", |a, b| a + b).split_late::<(String, u64)>();
    /// late.map(|late| late.record.0).sink("late-users", FileSink::text(place));
    /// # visits.into_stream().print();
    /// # }
    /// ```
    pub fn split_late<R: Clone + Send + 'static>(self) -> (EventStream<'g, T>, DStream<'g, Late<R>>) {
        let (graph, label) = (self.records.graph.clone(), self.records.label.clone());
        let (memo, token) = (graph.next_memo(), Arc::new(()));
        let problem = match &self.lates {
            None => Some(
                "it has to be called directly on the result of a window, a join or another operator with state"
                    .to_owned(),
            ),
            Some(lates) if lates.records != std::any::type_name::<R>() => {
                Some(format!("its records are {}, not {}", lates.records, std::any::type_name::<R>()))
            }
            Some(lates) => {
                lates.split.set((memo, Arc::downgrade(&token))).err().map(|_| "they are split off already".to_owned())
            }
        };
        if let Some(problem) = problem {
            graph.fail(format!("split_late() of `{label}`: {problem}"));
        }
        // Both streams share one pass over the records, which are kept until both have read them.
        let (node, kept) = (self.records.node(), graph.next_memo());
        let read = Arc::new(move |run: &Arc<BatchRun>| run.once(kept, || Ok(node.rdd(run)?.keep())));
        let of_results = read.clone();
        let upstream = self.records.as_upstream();
        let results = DStream::new(graph.clone(), label.clone(), self.records.as_upstream(), move |run| {
            Ok(Rdd::kept(run.env.clone(), of_results(run)?))
        });
        let late = DStream::new(graph, format!("{label}.late").into(), upstream, move |run| {
            let _owned = &token;
            let stages = AnyRdd::kept(run.env.clone(), read(run)?).op.dependencies();
            let late = run.once(memo, || Ok(LateRecords::<R>::new(run.env.partitions)))?;
            Ok(Rdd::new(run.env.clone(), LateRdd { stages, late }))
        });
        (EventStream { records: results.in_scope(self.records.scope), lates: None, ..self }, late)
    }
}
