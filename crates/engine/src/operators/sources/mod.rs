//! The streams that sources produce, and their malformed records.

pub(crate) mod repeated;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use self::repeated::Repeated;
use super::calls::CallBook;
use crate::compute::rdd::{AnyRdd, Rdd, Refused, Screen, SourceRdd, Untyped};
use crate::graph::Graph;
use crate::graph::erased_source::{Erased, Typed};
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::graph::source::FromSource;
use crate::graph::source::Input;
use crate::graph::source::InputParts;
use crate::graph::source::NoInput;
use crate::graph::source::Partition;
use crate::graph::source::{InputPart, Planned, Surveyed};
use crate::graph::stream::DStream;
use crate::graph::upstream::Upstream;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::incidents::Incidents;
use millpond_connector::source::{Capabilities, Division, MalformedRecord, Replay, Source};

/// The [`Input`] of a source that waits for a table. It says nothing about the source, which is not idle. It wraps an empty input.
pub(crate) struct Withheld(pub(crate) Input);

/// The watermark of an empty plan whose source waits for a table (crates/engine/FORMAT.md).
pub(crate) const WITHHELD: Option<u64> = Some(u64::MAX - 1);

fn partitions_of<T: 'static>(input: &Input) -> Option<(&[Partition<T>], Surveyed)> {
    let input = input.downcast_ref().map_or(input, |Withheld(empty)| empty);
    match input.downcast_ref() {
        Some(NoInput(surveyed)) => Some((&[], *surveyed)),
        None => input.downcast_ref::<Planned<T>>().map(|(partitions, surveyed)| (&partitions[..], *surveyed)),
    }
}

/// Returns what a batch has of each partition of a source.
fn input_parts<T: 'static>(run: &BatchRun, source: usize) -> Result<InputParts> {
    let partitions = partitions_of::<T>(&run.inputs[source]);
    let (partitions, surveyed) =
        partitions.ok_or_else(|| Error::new(ErrorKind::Restart, "a source was given input of another type"))?;
    let mut parts = Vec::with_capacity(partitions.len());
    for partition in partitions {
        parts.push(InputPart { name: partition.input_partition(), is_caught_up: partition.is_caught_up() });
    }
    Ok((parts, surveyed))
}

/// What the batches of a source's stream share.
struct SourceNode {
    label: Arc<str>,
    number: usize,
    repeated: Option<Arc<Repeated>>,
    /// The memo of its malformed records, if the program reads them.
    refused: Arc<OnceLock<usize>>,
    has_table: Arc<AtomicBool>,
    outside: Arc<CallBook>,
    can_skip: bool,
}

/// Where the malformed records of a batch go, and which others are left out.
type Sorting = (Option<Arc<Refused>>, Option<Screen>);

impl SourceNode {
    fn rdd<T: Send + 'static>(&self, run: &Arc<BatchRun>) -> Result<AnyRdd> {
        let Some((input, _)) = partitions_of::<T>(&run.inputs[self.number]) else {
            return Err(Error::new(
                ErrorKind::Restart,
                format!("source `{}` was given input of another type", self.label),
            ));
        };
        let ((refused, screen), range) = self.for_piece(run, input.len())?;
        let input = &input[range];
        let partitions = if let Some(ids) = &self.repeated { ids.remove(run, input)? } else { input.to_vec() };
        let refuses_placeholders = !self.has_table.load(Ordering::Relaxed);
        Ok(Rdd::new(
            run.env.clone(),
            SourceRdd { label: self.label.clone(), partitions, refused, screen, refuses_placeholders },
        )
        .cast())
    }

    /// Also returns which of the partitions are computed now.
    fn for_piece(&self, run: &BatchRun, partitions: usize) -> Result<(Sorting, std::ops::Range<usize>)> {
        let piece = self.outside.occasion().piece.clone().filter(|piece| piece.source == self.number);
        let range = piece.map_or(0..partitions, |piece| piece.partitions.start..piece.partitions.end.min(partitions));
        let (refused, screen) = self.refused_and_screen(run)?;
        Ok(((refused, screen.map(|screen| Screen { first_partition: range.start, ..screen })), range))
    }

    fn refused_and_screen(&self, run: &BatchRun) -> Result<Sorting> {
        let refused = self.refused.get().map(|memo| run.once(*memo, || Ok(Arc::default()))).transpose()?;
        Ok((refused, self.outside.screen(&self.label, run.env.batch)?.filter(|_| self.can_skip)))
    }
}

impl<'g> Graph<'g> {
    /// Creates a stream of the records that a source receives. `name` identifies the source in the checkpoint.
    ///
    /// This does not connect yet: a wrong address fails when the context is opened.
    pub fn source<S: Source>(&self, name: &str, mut source: S) -> DStream<'g, S::Item> {
        let joined: Result<()> = Incidents::here().at(name).run(|| {
            // Other sources are refused in any cluster, with better advice.
            if let Some(storage) = self.cluster().filter(|_| source.replay() == Replay::ByPosition) {
                source.divide(&storage.task)?;
            }
            if self.storage().is_some() {
                source.admin().join_cluster();
            }
            Ok(())
        });
        if let Err(error) = joined {
            self.fail(format!("source `{name}`: {error}"));
        }
        self.add_stream(name, source, Scope::Gathered, true)
    }

    /// Like [`source`](Self::source), for one that has the share of this task already. `ids` says which tasks get its
    /// records with ids. `can_skip` says whether single records may be left out.
    pub(crate) fn add_stream<S: Source>(
        &self,
        name: &str,
        source: S,
        ids: Scope,
        can_skip: bool,
    ) -> DStream<'g, S::Item> {
        let source = Box::new(Typed(source));
        self.add_any_stream(name, source, ids, can_skip, SourceNode::rdd::<S::Item>, input_parts::<S::Item>).cast()
    }

    fn add_any_stream(
        &self,
        name: &str,
        source: Box<dyn Erased>,
        ids: Scope,
        can_skip: bool,
        rdd: fn(&SourceNode, &Arc<BatchRun>) -> Result<AnyRdd>,
        parts: fn(&BatchRun, usize) -> Result<InputParts>,
    ) -> DStream<'g, Untyped> {
        let name = self.name_source(name, source.kind(), &source.identity());
        let place = source.describe();
        self.with_parts(|parts| parts.step_names.diagram.places.insert(name.clone(), place));
        let Capabilities { deduplicates_for, relays_pushes, division, has_transactions } = source.capabilities();
        self.with_parts(|parts| parts.relayed.extend(relays_pushes.then_some(parts.sources.len())));
        let repeated = deduplicates_for.map(|retention| Arc::new(Repeated::new(self, &name, retention, ids)));
        self.with_program(|parts| parts.calls.ids.extend(repeated.clone().map(|ids| (name.clone(), ids))));
        let (number, refused) = self.add_source(name.clone(), source);
        let node = SourceNode {
            label: name.clone(),
            number,
            repeated,
            refused,
            has_table: self.has_table(number),
            outside: self.outside(),
            can_skip,
        };
        let mut stream = DStream::new(self.clone(), name.clone(), Upstream::source(name), move |run| rdd(&node, run));
        if can_skip {
            stream.obey_orders();
        }
        stream.lineage.sources.insert(number);
        let source = FromSource { number, division, parts };
        stream.source = Some(source);
        self.with_program(|parts| {
            parts.tables.transactional.extend(has_transactions.then(|| (stream.label.clone(), source)))
        });
        if division == Division::Keys {
            stream.scope = Scope::CoPartitioned;
        }
        stream
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Splits a source's stream into decoded records and malformed ones. Send the second stream to a dead-letter topic,
    /// which then receives each malformed record exactly once. Without this, a malformed record stops the context
    /// unless the source is configured to skip it.
    ///
    /// Must be called directly on the result of [`Graph::source`]; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(graph: &Graph) {
    /// let (numbers, malformed) = graph.source("numbers", FileSource::directory("in").json::<u64>()).split_malformed();
    /// numbers.print();
    /// malformed.map(|record| format!("{}: {}", record.origin, record.reason)).print();
    /// # }
    /// ```
    pub fn split_malformed(self) -> (DStream<'g, T>, DStream<'g, MalformedRecord>) {
        let Some(refused) = self.source.and_then(|source| self.graph.split_malformed(source.number)) else {
            self.graph.fail(format!(
                "split_malformed() on `{}`: it has to be called once, on what graph.source() returned",
                self.label
            ));
            let none = DStream::new(self.graph.clone(), self.label.clone(), self.as_upstream(), |run| {
                Ok(Rdd::of_partitions(run.env.clone(), Vec::new()))
            });
            return (self, none);
        };
        // Both streams share one pass over the records, which are kept until both have read them.
        let node = self.node();
        let kept = self.graph.next_memo();
        let read = Arc::new(move |run: &Arc<BatchRun>| run.once(kept, || Ok(node.rdd(run)?.keep())));
        let mut accepted = {
            let read = read.clone();
            DStream::new(self.graph.clone(), self.label.clone(), self.as_upstream(), move |run| {
                Ok(Rdd::kept(run.env.clone(), read(run)?))
            })
        };
        // It has the partitions of the source.
        accepted.source = self.source;
        accepted.scope = self.scope.clone();
        let label: Arc<str> = format!("{}.refused", self.label).into();
        let upstream = self.as_upstream();
        let refused = DStream::new(self.graph, label, upstream, move |run| {
            let kept = read(run)?;
            let refused: Arc<Refused> = run.once(refused, || Ok(Arc::default()))?;
            Ok(Rdd::refused(run.env.clone(), kept, refused))
        });
        (accepted, refused)
    }
}
