//! Type-erased sources, as the engine drives them, and the streams they produce.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use super::erased_source::{Erased, Typed};
use super::event::{InputPart, Surveyed};
use super::repeated::Repeated;
use super::scope::Scope;
use super::{AnySource, BatchRun, DStream, Graph, Outside, Upstream};
use crate::rdd::{AnyRdd, Rdd, Refused, Screen, SourceRdd, Untyped};
use millpond_connector::Need;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{Place, UserCode};
use millpond_connector::incidents::Incidents;
use millpond_connector::source::{
    Division, FedRecord, FormerPositions, MalformedRecord, NextTime, PartitionPosition, PassedOver, Plan, PlanRequest,
    Prefetch, Replay, SeekTo, Source, SourceEvents, SourcePartition, SourceStart, SourceStatus, Use,
};
use millpond_connector::time::BatchTime;

/// One source's input for a batch, type-erased.
pub(crate) type Input = Arc<dyn Any + Send + Sync>;

/// The concrete type behind an [`Input`].
pub(super) type Planned<T> = (Partitions<T>, Surveyed);
pub(super) type Partitions<T> = Vec<Partition<T>>;
type Partition<T> = Arc<dyn SourcePartition<T>>;

/// The [`Input`] of a batch whose plan has nothing to read from the source, not even which partitions it has.
pub(super) struct NoInput(Surveyed);

/// The [`Input`] of a source that waits for a table. It says nothing about the source, which is not idle. It wraps an empty input.
pub(crate) struct Withheld(pub(crate) Input);

/// The watermark of an empty plan whose source waits for a table (docs/formats.md).
pub(crate) const WITHHELD: Option<u64> = Some(u64::MAX - 1);

fn partitions_of<T: 'static>(input: &Input) -> Option<(&[Partition<T>], Surveyed)> {
    let input = input.downcast_ref().map_or(input, |Withheld(empty)| empty);
    match input.downcast_ref() {
        Some(NoInput(surveyed)) => Some((&[], *surveyed)),
        None => input.downcast_ref::<Planned<T>>().map(|(partitions, surveyed)| (&partitions[..], *surveyed)),
    }
}

struct Guarded {
    name: Arc<str>,
    kind: &'static str,
    replay: Replay,
    surveys: bool,
    source: UserCode<Box<dyn Erased>>,
    events: Option<SourceEvents>,
    incidents: Incidents,
}

impl Guarded {
    fn new(name: Arc<str>, source: Box<dyn Erased>) -> Self {
        let (kind, replay) = (source.kind(), source.replay());
        Guarded {
            incidents: Incidents::here().at(name.clone()),
            name,
            kind,
            replay,
            surveys: false,
            source: UserCode::new(source),
            events: None,
        }
    }

    fn call<R>(&mut self, place: Place, run: impl FnOnce(&mut Box<dyn Erased>) -> Result<R>) -> Result<R> {
        self.incidents.run(|| self.source.call(place, run).map_err(broken)?)
    }

    /// Reports the error of a call that cannot return one.
    fn report<R: Default>(&self, outcome: Result<R>) -> R {
        outcome.unwrap_or_else(|error| {
            if let Some(events) = &self.events {
                events.fatal(broken(error));
            }
            R::default()
        })
    }
}

/// After a panic the source's memory cannot be trusted: it may have removed records that no plan contains. The next
/// start resumes from the log.
fn broken(error: Error) -> Error {
    Error::new(ErrorKind::Restart, error.message())
}

impl AnySource for Guarded {
    fn name(&self) -> &Arc<str> {
        &self.name
    }
    fn kind(&self) -> &'static str {
        self.kind
    }
    fn replay(&self) -> Replay {
        self.replay
    }
    fn inherit(&self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        self.source.ask(Place::SourceStart, |source| source.inherit(former)).map_err(broken)?
    }
    fn check_start(&self, positions: &[PartitionPosition]) -> Result<()> {
        self.source.ask(Place::SourceStart, |source| source.check_start(positions))?
    }
    fn seek(&self, position: &[u8], to: SeekTo) -> Result<Vec<u8>> {
        self.source.ask(Place::SourceStart, |source| source.seek(position, to))?
    }

    fn needs(&self, application: &str) -> Result<Vec<Need>> {
        self.source.ask(Place::SourceStart, |source| source.needs(application))?
    }
    fn survey_partitions(&mut self) {
        self.surveys =
            self.source.call(Place::SourceStart, |source| source.survey_partitions()).unwrap_or_else(|error| {
                tracing::warn!(source = %self.name, %error, "a source cannot survey its partitions");
                false
            });
    }
    fn is_loaded(&mut self) -> bool {
        let is_loaded = self.incidents.run(|| self.source.call(Place::SourcePlan, |source| source.is_loaded()));
        self.report(is_loaded)
    }
    fn reload(&mut self) -> bool {
        let reloads = self.source.call(Place::SourcePlan, |source| source.reload());
        self.report(reloads)
    }
    fn expect_use(&mut self, usage: Use<'_>) {
        let noted = self.source.call(Place::SourceStart, |source| source.expect_use(usage));
        self.report(noted);
    }
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        if let Err(error) =
            self.incidents.run(|| self.source.call(Place::SourcePrefetch, |source| source.prefetch(prefetch)))
        {
            tracing::warn!(source = %self.name, %error, "a source could not fetch ahead");
        }
    }
    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.events = Some(start.events.clone());
        self.call(Place::SourceStart, |source| source.start(start))
    }
    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.call(Place::SourcePlan, |source| source.plan(request))
    }
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        self.call(Place::SourcePendingSince, |source| source.pending_since(request))
    }
    fn follow_arrivals(&mut self, newest: BatchTime) -> Result<Option<BatchTime>> {
        self.call(Place::SourcePendingSince, |source| Ok(source.follow_arrivals(newest)))
    }
    fn read(&mut self, plan: Option<&Plan>) -> Result<Input> {
        let Some(plan) = plan else {
            return Ok(Arc::new(NoInput(if self.surveys { Surveyed::LeftOut } else { Surveyed::Never })));
        };
        Incidents::enter(&self.name);
        let surveyed = plan.watermark_ms.filter(|_| self.surveys).map_or(Surveyed::Never, Surveyed::AsOf);
        // A failed read can be retried: the log has the plan.
        self.source.call(Place::SourceRead, |source| source.read(plan, surveyed))?
    }
    fn list(&mut self, plan: &Plan, each: &mut dyn FnMut(MalformedRecord)) -> Result<()> {
        self.call(Place::SourceRead, |source| source.list(plan, each))
    }

    fn release(&mut self, committed: BatchTime) {
        let released = self.source.call(Place::SourceRelease, |source| source.release(committed));
        self.report(released);
    }
    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        self.call(Place::SourceStopReceiving, |source| source.stop_receiving(limit))
    }
    fn next_time(&self) -> Option<NextTime> {
        self.source.ask(Place::SourceNextTime, |source| source.next_time()).unwrap_or_else(|error| {
            tracing::warn!(source = %self.name, %error, "a source could not say how far it is, so no other waits for it");
            None
        })
    }
    fn is_fetching(&self, request: &PlanRequest) -> bool {
        self.source.ask(Place::SourceStatus, |source| source.is_fetching(request)).unwrap_or_else(|error| {
            tracing::warn!(source = %self.name, %error, "a source could not say whether it is fetching");
            false
        })
    }
    fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        self.call(Place::SourcePlan, |source| source.is_idle(request, waker))
    }

    fn can_hurry(&self) -> bool {
        self.report(self.source.ask(Place::SourceHasPending, |source| source.can_hurry()))
    }

    fn is_behind(&self) -> bool {
        self.report(self.source.ask(Place::SourceHasPending, |source| source.is_behind()))
    }

    fn lacks_table(&self, table: &str, positions: &[PartitionPosition]) -> bool {
        self.report(self.source.ask(Place::SourcePlan, |source| source.lacks_table(table, positions)))
    }

    fn can_plan_again(&self, plan: &Plan, is_first: bool) -> bool {
        self.report(self.source.ask(Place::SourcePlan, |source| source.can_plan_again(plan, is_first)))
    }

    fn awaits_correction(&self) -> bool {
        self.report(self.source.ask(Place::SourcePlan, |source| source.awaits_correction()))
    }

    fn was_withdrawn(&mut self, plan: &Plan) -> Result<()> {
        self.call(Place::SourcePlan, |source| {
            source.was_withdrawn(plan);
            Ok(())
        })
    }

    fn has_pending(&self) -> bool {
        self.report(self.source.ask(Place::SourceHasPending, |source| source.has_pending()))
    }
    fn status(&self) -> SourceStatus {
        self.source.ask(Place::SourceStatus, |source| source.status()).unwrap_or_else(|error| {
            tracing::warn!(source = %self.name, %error, "a source could not say how far it is");
            SourceStatus::default()
        })
    }
    fn passed_over(&self) -> Option<PassedOver> {
        let asked = self.source.ask(Place::SourceStatus, |source| source.passed_over());
        asked
            .inspect_err(
                |error| tracing::warn!(source = %self.name, %error, "a source could not list what it passes over"),
            )
            .ok()
    }
    fn stop(&mut self) {
        if let Err(error) = self.source.call(Place::SourceStop, |source| source.stop()) {
            // This is the last call, so nothing can fail because of it.
            tracing::warn!(source = %self.name, %error, "a source failed at its end");
        }
    }
    fn feed(&self, records: Vec<FedRecord>) -> Result<Input> {
        self.source.ask(Place::SourceRead, |source| source.feed(records))?
    }
}

type InputParts = (Vec<InputPart>, Surveyed);

/// The source whose partitions a stream has.
#[derive(Clone, Copy)]
pub(super) struct FromSource {
    pub(super) number: usize,
    pub(super) division: Division,
    /// [`input_parts`] for the type of its records.
    pub(super) parts: fn(&BatchRun, usize) -> Result<InputParts>,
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
    outside: Arc<Outside>,
    can_skip: bool,
}

impl SourceNode {
    fn rdd<T: Send + 'static>(&self, run: &Arc<BatchRun>) -> Result<AnyRdd> {
        let Some((input, _)) = partitions_of::<T>(&run.inputs[self.number]) else {
            return Err(Error::new(
                ErrorKind::Restart,
                format!("source `{}` was given input of another type", self.label),
            ));
        };
        let partitions = if let Some(ids) = &self.repeated { ids.remove(run, input)? } else { input.to_vec() };
        let (refused, screen) = self.refused_and_screen(run)?;
        let refuses_placeholders = !self.has_table.load(Ordering::Relaxed);
        Ok(Rdd::new(
            run.env.clone(),
            SourceRdd { label: self.label.clone(), partitions, refused, screen, refuses_placeholders },
        )
        .cast())
    }

    fn refused_and_screen(&self, run: &BatchRun) -> Result<(Option<Arc<Refused>>, Option<Screen>)> {
        let refused = self.refused.get().map(|memo| run.once(*memo, || Ok(Arc::default()))).transpose()?;
        Ok((refused, self.outside.screen(&self.label, run.env.batch)?.filter(|_| self.can_skip)))
    }
}

impl<'g> Graph<'g> {
    /// Creates a stream of the records that a source receives. `name` identifies the source in the checkpoint.
    ///
    /// This does not connect yet: a wrong address fails when the context is opened.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(graph: &Graph) {
    /// graph.source("lines", FileSource::directory("/var/spool/lines")).print();
    /// # }
    /// ```
    pub fn source<S: Source>(&self, name: &str, mut source: S) -> DStream<'g, S::Item> {
        let joined: Result<()> = Incidents::here().at(name).run(|| {
            // Other sources are refused in any cluster, with better advice.
            if let Some(storage) = self.cluster().filter(|_| source.replay() == Replay::ByPosition) {
                source.divide(&storage.task)?;
            }
            if self.storage().is_some() {
                source.join_cluster();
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
    pub(super) fn add_stream<S: Source>(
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
        let division = source.division();
        self.with_parts(|parts| parts.relayed.extend(source.relays_pushes().then_some(parts.sources.len())));
        let repeated = source.deduplicates_for().map(|retention| Arc::new(Repeated::new(self, &name, retention, ids)));
        self.with_parts(|parts| parts.ids.extend(repeated.clone().map(|ids| (name.clone(), ids))));
        let (number, refused) = self.add_source(Box::new(Guarded::new(name.clone(), source)));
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
        stream.source = Some(FromSource { number, division, parts });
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
