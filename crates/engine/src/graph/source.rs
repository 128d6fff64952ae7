//! [`AnySource`]: a source as the runtime drives it, without the type of its records and with a guard around each call.

use std::any::Any;
use std::cell::RefCell;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use millpond_connector::guard::{Place, UserCode};
use millpond_connector::incidents::Incidents;
use millpond_connector::source::{
    Backlog, Division, FormerPositions, MalformedRecord, NextTime, PartitionPosition, PassedOver, Plan, PlanRequest,
    Prefetch, Replay, SeekTo, SourceEvents, SourcePartition, SourceStart, SourceStatus, Use,
};
use millpond_connector::{BatchTime, Error, ErrorKind, Need, Result};

use super::erased_source::Erased;
use super::run::BatchRun;

/// One source's input for a batch, type-erased.
pub(crate) type Input = Arc<dyn Any + Send + Sync>;

/// The concrete type behind an [`Input`].
pub(crate) type Planned<T> = (Partitions<T>, Surveyed);

pub(crate) type Partitions<T> = Vec<Partition<T>>;

pub(crate) type Partition<T> = Arc<dyn SourcePartition<T>>;

/// The [`Input`] of a batch whose plan has nothing to read from the source, not even which partitions it has.
pub(crate) struct NoInput(pub(crate) Surveyed);

pub(crate) type InputParts = (Vec<InputPart>, Surveyed);

/// The source whose partitions a stream has.
#[derive(Clone, Copy)]
pub(crate) struct FromSource {
    pub(crate) number: usize,
    pub(crate) division: Division,
    /// Returns what a batch has of each of its partitions.
    pub(crate) parts: fn(&BatchRun, usize) -> Result<InputParts>,
}

/// What a batch has of a partition of the input.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InputPart {
    pub(crate) name: String,
    /// The input had nothing more when the batch was planned.
    pub(crate) is_caught_up: bool,
}

/// Whether a source has made sure that it overlooks no records. See `Pacing::survey_partitions`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Surveyed {
    /// The source makes no surveys, and its plans count as complete.
    #[default]
    Never,
    /// The plan accounts for all that existed when the batch with this time was planned.
    AsOf(u64),
    /// The source makes surveys, but was not asked for this plan.
    LeftOut,
}

pub(crate) struct AnySource {
    name: Arc<str>,
    kind: &'static str,
    replay: Replay,
    surveys: bool,
    has_event_time: bool,
    /// [`is_loaded`](Self::is_loaded) has held since the start.
    was_loaded: bool,
    /// In a cell, because even a question reaches the optional traits through `&mut`.
    source: RefCell<UserCode<Box<dyn Erased>>>,
    events: Option<SourceEvents>,
    incidents: Incidents,
}

/// After a panic the source's memory cannot be trusted: it may have removed records that no plan contains. The next
/// start resumes from the log.
fn broken(error: Error) -> Error {
    Error::new(ErrorKind::Restart, error.message())
}

impl AnySource {
    pub(super) fn new(name: Arc<str>, source: Box<dyn Erased>) -> Self {
        let (kind, replay, incidents) = (source.kind(), source.replay(), Incidents::here().at(name.clone()));
        AnySource {
            name,
            kind,
            replay,
            surveys: false,
            has_event_time: false,
            was_loaded: false,
            source: RefCell::new(UserCode::new(source)),
            events: None,
            incidents,
        }
    }

    /// Turns a panic into an error.
    fn guarded<R>(&self, place: Place, run: impl FnOnce(&mut dyn Erased) -> R) -> Result<R> {
        self.source.borrow_mut().call(place, |source| run(&mut **source))
    }

    /// For a call that changes the source. A panic stops the context.
    fn call<R>(&self, place: Place, run: impl FnOnce(&mut dyn Erased) -> Result<R>) -> Result<R> {
        self.incidents.run(|| self.guarded(place, run).map_err(broken)?)
    }

    /// Like [`call`](Self::call), where the caller can return no error.
    fn ask<R: Default>(&self, place: Place, run: impl FnOnce(&mut dyn Erased) -> R) -> R {
        self.incidents.run(|| self.guarded(place, run)).unwrap_or_else(|error| {
            if let Some(events) = &self.events {
                events.fatal(broken(error));
            }
            R::default()
        })
    }

    /// For an answer that the engine can do without. A panic is only logged.
    fn hint<R>(&self, place: Place, failed: &str, run: impl FnOnce(&mut dyn Erased) -> R) -> Option<R> {
        let answer = self.incidents.run(|| self.guarded(place, run));
        answer.inspect_err(|error| tracing::warn!(source = %self.name, %error, "a source {failed}")).ok()
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.name
    }

    pub(crate) fn kind(&self) -> &'static str {
        self.kind
    }

    pub(crate) fn replay(&self) -> Replay {
        self.replay
    }

    pub(crate) fn start(&mut self, start: SourceStart) -> Result<()> {
        (self.events, self.was_loaded) = (Some(start.events.clone()), false);
        self.call(Place::SourceStart, |source| source.start(start))
    }

    pub(crate) fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.call(Place::SourcePlan, |source| source.plan(request))
    }

    /// Returns the planned records. `None` is a batch without input.
    pub(crate) fn read(&mut self, plan: Option<&Plan>) -> Result<Input> {
        let Some(plan) = plan else {
            return Ok(Arc::new(NoInput(if self.surveys { Surveyed::LeftOut } else { Surveyed::Never })));
        };
        Incidents::enter(&self.name);
        let surveyed = plan.watermark_ms.filter(|_| self.surveys).map_or(Surveyed::Never, Surveyed::AsOf);
        // A failed read can be retried: the log has the plan.
        self.guarded(Place::SourceRead, |source| source.read(plan, surveyed))?
    }

    /// Passes on the planned records as they were read.
    pub(crate) fn list(&mut self, plan: &Plan, each: &mut dyn FnMut(MalformedRecord)) -> Result<()> {
        self.call(Place::SourceRead, |source| source.list(plan, each))
    }

    pub(crate) fn release(&mut self, committed: BatchTime) {
        self.ask(Place::SourceRelease, |source| source.release(committed));
    }

    pub(crate) fn is_idle(&mut self, request: &PlanRequest, waker: &Waker) -> Result<bool> {
        self.call(Place::SourcePlan, |source| source.is_idle(request, waker))
    }

    pub(crate) fn backlog(&self) -> Backlog {
        let backlog = self.ask(Place::SourceHasPending, |source| source.backlog());
        Backlog { can_hurry: backlog.can_hurry || backlog.is_behind, ..backlog }
    }

    pub(crate) fn status(&self) -> SourceStatus {
        self.hint(Place::SourceStatus, "could not say how far it is", |source| source.status()).unwrap_or_default()
    }

    pub(crate) fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        self.call(Place::SourceStopReceiving, |source| source.stop_receiving(limit))
    }

    /// This is the last call, so nothing can fail because of it.
    pub(crate) fn stop(&mut self) {
        self.hint(Place::SourceStop, "failed at its end", |source| source.stop());
    }

    pub(crate) fn inherit(&self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        self.guarded(Place::SourceStart, |source| source.inherit(former)).map_err(broken)?
    }
}

/// The calls of [`Pacing`](millpond_connector::source::Pacing).
impl AnySource {
    pub(crate) fn expect_use(&mut self, usage: Use<'_>) {
        self.ask(Place::SourceStart, |source| source.pacing().expect_use(usage));
    }

    pub(crate) fn survey_partitions(&mut self) {
        let failed = "cannot survey its partitions";
        self.has_event_time = true;
        self.surveys =
            self.hint(Place::SourceStart, failed, |source| source.pacing().survey_partitions()) == Some(true);
    }

    pub(crate) fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        self.hint(Place::SourcePrefetch, "could not fetch ahead", |source| source.pacing().prefetch(prefetch));
    }

    pub(crate) fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        self.call(Place::SourcePendingSince, |source| source.pacing().pending_since(request))
    }

    pub(crate) fn follow_arrivals(&mut self, newest: BatchTime) -> Result<Option<BatchTime>> {
        self.call(Place::SourcePendingSince, |source| Ok(source.pacing().follow_arrivals(newest)))
    }

    pub(crate) fn is_fetching(&self, request: &PlanRequest) -> bool {
        let failed = "could not say whether it is fetching";
        self.hint(Place::SourceStatus, failed, |source| source.pacing().is_fetching(request)) == Some(true)
    }

    pub(crate) fn next_time(&self) -> Option<NextTime> {
        let failed = "could not say how far it is, so no other waits for it";
        self.hint(Place::SourceNextTime, failed, |source| source.pacing().next_time())?
    }

    pub(crate) fn is_loaded(&mut self) -> bool {
        let is_loaded = self.ask(Place::SourcePlan, |source| source.pacing().is_loaded());
        self.was_loaded |= is_loaded;
        is_loaded
    }

    /// Like [`is_loaded`](Self::is_loaded), whoever has called [`reload`](Self::reload) since.
    pub(crate) fn was_loaded(&mut self) -> bool {
        self.was_loaded || self.is_loaded()
    }

    pub(crate) fn has_event_time(&self) -> bool {
        self.has_event_time
    }

    pub(crate) fn reload(&mut self) -> bool {
        self.ask(Place::SourcePlan, |source| source.pacing().reload())
    }
}

/// The calls of [`Admin`](millpond_connector::source::Admin).
impl AnySource {
    pub(crate) fn needs(&self, application: &str) -> Result<Vec<Need>> {
        self.guarded(Place::SourceStart, |source| source.admin().needs(application))?
    }

    pub(crate) fn check_start(&self, positions: &[PartitionPosition]) -> Result<()> {
        self.guarded(Place::SourceStart, |source| source.admin().check_start(positions))?
    }

    pub(crate) fn seek(&self, position: &[u8], to: SeekTo) -> Result<Vec<u8>> {
        self.guarded(Place::SourceStart, |source| source.admin().seek(position, to))?
    }

    pub(crate) fn origin(&self) -> Option<Arc<dyn millpond_connector::source::Origin>> {
        self.ask(Place::SourcePlan, |source| source.admin().origin())
    }

    pub(crate) fn lacks_table(&self, table: &str, positions: &[PartitionPosition]) -> bool {
        self.ask(Place::SourcePlan, |source| source.admin().lacks_table(table, positions))
    }

    pub(crate) fn can_plan_again(&self, plan: &Plan, is_first: bool) -> bool {
        self.ask(Place::SourcePlan, |source| source.admin().can_plan_again(plan, is_first))
    }

    pub(crate) fn was_withdrawn(&mut self, plan: &Plan) -> Result<()> {
        self.guarded(Place::SourcePlan, |source| source.admin().was_withdrawn(plan)).map_err(broken)
    }

    pub(crate) fn passed_over(&self) -> Option<PassedOver> {
        self.hint(Place::SourceStatus, "could not list what it passes over", |source| source.admin().passed_over())
    }
}
