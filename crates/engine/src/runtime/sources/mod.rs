//! The inputs of a context: its sources with their positions, and the part of planning that concerns them.

pub(crate) mod align;
pub(crate) mod arrivals;
pub(crate) mod catch_up;
pub(crate) mod deadlines;
pub(crate) mod end;
pub(crate) mod end_offsets;
pub(crate) mod extent;
pub(crate) mod holds;
pub(crate) mod limits;
pub(crate) mod requests;
pub(crate) mod seek;
mod unlogged;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::arrivals::ArrivalTimes;
use self::end::End;
use self::holds::{Budgets, Holds, Moment};
use self::unlogged::UnloggedPlan;
use super::mailbox::{Mailbox, Message};
use crate::graph::source::{AnySource, Input};
use crate::observe::at_work::AtWork;
use crate::observe::batches::Observer;
use crate::operators::program::Program;
use crate::operators::sources::{WITHHELD, Withheld};
use crate::protocol::manifest::{Manifest, SourceState};
use crate::protocol::missed::{Extent, Missed};
use crate::protocol::pacing::capacity::Capacity;
use crate::protocol::pacing::ramp::{PROVEN_RECORDS, Ramp};
use crate::protocol::settings::Settings;
use crate::runtime::state::pieces::Division;
use crate::storage::plans::Plans;
use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchLog, BatchPlan, BlockLog, SourcePlan, Unplanned};
use millpond_connector::sink::SourcePositions;
use millpond_connector::source::{
    BlockId, PartitionPosition, Plan, PlanRequest, Prefetch, SourceEvents, SourceStart, Use,
};
use millpond_connector::time::BatchTime;

pub(crate) struct Inputs {
    pub(crate) sources: Vec<AnySource>,
    /// By source: all its positions at a start, and then those that the newest plan lists.
    positions: Vec<Option<Vec<PartitionPosition>>>,
    /// Limits the received records that wait for a batch.
    budgets: Budgets,
    holds: Holds,
    pub(crate) deadlines: deadlines::Deadlines,
    pub(crate) catch_up: catch_up::CatchUp,
    pub(crate) division: Division,
    pub(crate) end: End,
    /// Only shuffles are read.
    drains: bool,
    /// That holds for the batches up to this one. A result over all tasks would lack those that had other steps then.
    drains_until: BatchTime,
    /// Blocks in the log that are in no plan.
    pub(crate) unplanned: Arc<Unplanned>,
    /// A plan that could not be completed or logged.
    begun: Option<UnloggedPlan>,
    batch_interval: Duration,
    pub(crate) missed: Missed,
    /// Set if results depend on the batch of a record. Missed batches then get what has arrived in their time.
    pub(crate) arrivals: Option<Arc<ArrivalTimes>>,
    pub(crate) ramp: Ramp,
    /// `None` with a manual clock.
    pub(crate) capacity: Option<Capacity>,
    pub(crate) requests: Option<requests::Requests>,
    /// `backpressure` sets the rate of receivers.
    has_rates: bool,
    pub(crate) at_work: AtWork,
    /// How far a source may be ahead of others.
    align_ms: Option<u64>,
    /// The newest plan has no records, so no batch will make room for others.
    is_idle: bool,
    /// Too many calls have no outcome, so all sources wait.
    pub(crate) is_full: bool,
    /// The program calls a service, which may be too slow for all that a source has fetched at a stop.
    has_calls: bool,
    /// No record belongs to an earlier batch.
    woken: BatchTime,
    /// The limit of dead letters holds for each interval in which the input of a batch has arrived.
    pub(crate) notes_spans: bool,
    /// By source: when the oldest record that the newest plan has left behind has arrived, in ms.
    left_since: BTreeMap<usize, u64>,
}

/// What the next plan may contain.
pub(crate) struct PlanLimits<'a> {
    /// Knows the rate limits.
    pub(crate) observer: &'a Observer,
    /// Whether the changes of several batches fit in memory.
    pub(crate) state_fits: bool,
    /// Number of planned records that wait to be computed.
    pub(crate) waiting_records: u64,
    /// During a graceful stop, only the capacity limits plans: additional batches would advance the batch time beyond the clock and
    /// age the state.
    pub(crate) is_stopping: bool,
    /// Other tasks compute before the next plan.
    pub(crate) has_break: bool,
    /// For how long the sources were watched, unless that is one interval. It is 0 for a batch that only takes backlogs.
    pub(crate) elapsed_ms: Option<u64>,
}

/// What sources need to start.
pub(crate) struct SourceContext<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) log: &'a Arc<dyn BatchLog>,
    pub(crate) clock: &'a Arc<dyn Clock>,
    /// Zero time of the context.
    pub(crate) zero: BatchTime,
    pub(crate) observer: &'a Observer,
    pub(crate) mailbox: &'a Mailbox,
}

impl Inputs {
    /// Takes the sources from the graph. Their positions are those of the newest plan, or of the checkpoint, whose batch had
    /// `saved_records`.
    pub(crate) fn new(
        parts: &mut Program,
        settings: &Settings,
        plans: &Plans,
        manifest: &Manifest,
        saved_records: u64,
    ) -> Self {
        let catch_up = catch_up::CatchUp::of(parts, settings.batch_interval);
        let division = Division::of(parts, settings.limits.batch());
        let mut sources = std::mem::take(&mut parts.graph.sources);
        for source in &mut sources {
            settings.align_ms.into_iter().for_each(|limit_ms| source.expect_use(Use::Aligned(limit_ms)));
            if settings.runs_to_end {
                source.expect_use(Use::ToTheEnd);
            }
        }
        let holds = Holds::new(std::mem::take(&mut parts.tables.joins), settings);
        let in_flight = parts.calls.in_flight.iter().copied().min();
        let calls = parts.calls.after_commit.iter().filter_map(|part| part.open_calls());
        let max_open = calls.filter(|calls| !calls.is_output).map(|calls| calls.limit as u64).min();
        let proven = saved_records.min(PROVEN_RECORDS);
        Inputs {
            positions: newest_positions(&sources, plans, manifest),
            budgets: holds.budgets(sources.len(), settings.limits.input),
            holds,
            deadlines: deadlines::Deadlines::new(std::mem::take(&mut parts.state.timed_inputs), settings.interval_ms()),
            sources,
            catch_up,
            division,
            end: if settings.runs_to_end { End::Reading } else { End::Never },
            drains: settings.drains,
            drains_until: if settings.drains { BatchTime::NEVER } else { parts.shuffles.drained_until },
            unplanned: Arc::default(),
            begun: None,
            batch_interval: settings.batch_interval,
            missed: Missed {
                interval_ms: settings.interval_ms(),
                slides: settings.missed_slides,
                needs_every_batch: parts.graph.needs_every_batch,
                longest_slide_ms: parts.graph.longest_slide_ms,
            },
            ramp: Ramp::new(settings.batch_interval, saved_records).with_calls(in_flight, max_open),
            capacity: Some(Capacity::new(settings.batch_interval, proven, in_flight, settings.limits.batch())),
            requests: None,
            arrivals: None,
            has_rates: settings.backpressure.is_some(),
            at_work: AtWork::default(),
            align_ms: settings.align_ms,
            is_idle: false,
            is_full: false,
            woken: plans.woken,
            notes_spans: parts.calls.outside.dead_letters.get().is_some(),
            left_since: BTreeMap::new(),
            has_calls: in_flight.or(max_open).is_some(),
        }
    }

    /// Continues after plans that another process has made.
    pub(crate) fn continue_after(&mut self, plans: &Plans, manifest: &Manifest) {
        self.positions = newest_positions(&self.sources, plans, manifest);
    }

    /// Lets the sources begin to fetch what a restart has to compute again.
    pub(crate) fn prefetch(&mut self, first: Option<&BatchPlan>, application: &str) {
        for source in &mut self.sources {
            let name = source.name().clone();
            let plan = first.and_then(|plan| planned(plan, &name));
            source.prefetch(&Prefetch::new(&name, application, plan));
        }
    }

    /// Starts the sources. `blocks` are those in the log that are in no plan, with their sources.
    pub(crate) fn start(&mut self, blocks: Vec<(BlockId, String)>, context: &SourceContext<'_>) -> Result<()> {
        let SourceContext { settings, log, clock, zero, observer, mailbox } = context;
        self.holds.reset();
        self.end = self.end.restarted();
        self.deadlines.reset();
        self.announce_capacity();
        let mut by_source: BTreeMap<String, Vec<BlockId>> = BTreeMap::new();
        for (block, source) in blocks {
            self.unplanned.add(block);
            by_source.entry(source).or_default().push(block);
        }
        for (number, (source, positions)) in self.sources.iter_mut().zip(&self.positions).enumerate() {
            let (driver, name) = (mailbox.sender(), source.name().clone());
            let watch = observer.source(number).clone();
            let report = move |event| {
                if let Some(error) = watch.reports(event) {
                    let _ = driver.send(Message::SourceFailed { source: name.clone(), error });
                }
            };
            let mut blocks = BlockLog::tracked(
                (*log).clone(),
                source.name(),
                self.budgets.of(number).clone(),
                self.unplanned.clone(),
            );
            blocks.arrivals = self.arrivals.clone().map(|arrivals| arrivals as _);
            blocks.on_logged = self.requests.as_ref().and_then(|requests| requests.waker_for(source.name()));
            let start = SourceStart {
                name: source.name().to_string(),
                application: settings.application.clone(),
                positions: positions.clone(),
                unplanned: by_source.remove(&**source.name()).unwrap_or_default(),
                blocks: blocks.with_former_names(settings.former_names(source.name())),
                first_start: *zero,
                batch_interval: self.batch_interval,
                clock: (*clock).clone(),
                events: SourceEvents::new(report),
            };
            let started = self.at_work.waits().count(|| source.start(start));
            started.map_err(|error| error.context(format!("source `{}`", source.name())))?;
            observer.source(number).started();
        }
        // Blocks of removed sources no longer keep log segments alive.
        by_source.into_values().flatten().for_each(|block| self.unplanned.remove(block));
        Ok(())
    }

    /// Returns whether every source has durable positions, from a plan in the log or from the checkpoint (H5).
    pub(crate) fn have_positions(&self) -> bool {
        self.positions.iter().all(Option::is_some)
    }

    /// Requests the parts of the next plan from the sources. The plan starts at `time` and ends at `until` at the latest.
    /// After an error, the next call completes the same plan.
    pub(crate) fn plan(&mut self, time: BatchTime, until: BatchTime, limits: &PlanLimits<'_>) -> Result<UnloggedPlan> {
        self.budgets.all.iter().for_each(|budget| budget.set_breaks(limits.has_break));
        self.announce_capacity();
        let batch_ms = self.begun.as_ref().map_or(time, |begun| begun.extent.last).as_ms();
        let moment = Moment { batch_ms, now_ms: until.as_ms() };
        self.holds.update(&mut self.sources, moment);
        // The batches of a stop are ahead of the clock.
        if !limits.is_stopping {
            self.holds.surveys.ask(&mut self.sources, moment.now_ms);
        }
        let mut plan = match self.begun.take() {
            Some(begun) => begun,
            None => {
                self.begin_plan();
                self.deadlines.begin(&mut self.sources, until, limits.is_stopping)?;
                let extent = self.extent(time, until, limits)?;
                UnloggedPlan { extent, sources: BTreeMap::new(), tables: Vec::new(), elapsed_ms: None, span_ms: None }
            }
        };
        self.drains = plan.extent.last <= self.drains_until;
        match self.ask_sources(&mut plan, limits, moment) {
            Ok(()) => Ok(plan),
            Err(error) => {
                self.begun = Some(plan);
                Err(error)
            }
        }
    }

    /// Requests the missing parts of a plan from the sources.
    fn ask_sources(&mut self, plan: &mut UnloggedPlan, limits: &PlanLimits<'_>, moment: Moment) -> Result<()> {
        let UnloggedPlan { extent, sources, tables, elapsed_ms, .. } = plan;
        let horizons = if limits.is_stopping { None } else { self.horizons() };
        // Held sources come last, because this plan may complete their tables.
        while let Some((is_held, number)) = (0..self.sources.len())
            .filter(|number| !sources.contains_key(number))
            .map(|number| {
                (
                    self.end == End::Planned
                        || self.is_held(number, limits.is_stopping)
                        || limits.elapsed_ms == Some(0) && extent.too_early[number],
                    number,
                )
            })
            .min()
        {
            // A source without records for the plan keeps its positions. If it has none yet, it must be queried.
            let unchanged =
                self.positions[number].as_deref().filter(|_| is_held || extent.too_early[number]).map(unchanged);
            let request = self.request(number, extent.last, limits);
            let until_ms = horizons.as_ref().map(|horizons| horizons[number]);
            let request =
                PlanRequest { until_ms, max_records: if is_held { Some(0) } else { request.max_records }, ..request };
            let source = &mut self.sources[number];
            let mut plan = unchanged
                .map_or_else(|| self.at_work.during(source.name().clone(), || source.plan(&request)), Ok)
                .map_err(|error| {
                    // The source may have removed records that are now in no plan. Only a restart returns them.
                    let kind = if error.kind() == ErrorKind::Retry { ErrorKind::Restart } else { error.kind() };
                    Error::new(kind, format!("source `{}`, batch {}: {error}", source.name(), extent.last))
                })?;
            if is_held && plan.records == 0 {
                plan.watermark_ms = WITHHELD;
            } else if is_held && self.holds.is_held(number) {
                return Err(Error::configuration(format!(
                    "source `{}` has ignored a max_records of 0, so its records would be joined before their table is loaded. Obey \
                     max_records, or call without_waiting() on the table",
                    source.name()
                )));
            }
            let records = plan.records;
            sources.insert(number, SourcePlan { source: source.name().to_string(), plan });
            self.deadlines.planned((number, source), records, request.max_records)?;
            self.holds.update(&mut self.sources, Moment { batch_ms: extent.last.as_ms(), ..moment });
        }
        // This plan may have ended a load.
        self.check_round();
        if !limits.is_stopping {
            self.holds.surveys.ask(&mut self.sources, moment.now_ms);
        }
        *tables = self.holds.complete(&mut self.sources, extent.last.as_ms());
        tables.extend(self.deadlines.clocks(extent.last));
        tables.extend(self.end.clock());
        *elapsed_ms = limits.elapsed_ms;
        Ok(())
    }

    /// Keeps a plan that the log did not accept.
    pub(crate) fn keep(&mut self, plan: BatchPlan) {
        // All sources have been queried.
        let extent = Extent { first: plan.first, last: plan.last, too_early: Vec::new() };
        let sources = plan.sources.into_iter().enumerate().collect();
        self.begun = Some(UnloggedPlan { extent, sources, tables: Vec::new(), elapsed_ms: None, span_ms: None });
    }

    /// Continues from the positions of a plan that is in the log.
    pub(crate) fn planned(&mut self, plan: &BatchPlan) {
        self.is_idle = plan.records() == 0;
        self.continue_rounds();
        self.arrivals.iter().for_each(|arrivals| arrivals.planned(plan.last));
        for (source, positions) in plan.sources.iter().zip(&mut self.positions) {
            source.plan.blocks.iter().for_each(|block| self.unplanned.remove(*block));
            *positions = Some(source.plan.positions.clone());
        }
    }

    /// Returns the inputs of a planned batch, and inputs without records.
    pub(crate) fn read(&mut self, plan: &BatchPlan) -> Result<(Vec<Input>, Vec<Input>)> {
        let mut inputs = Vec::with_capacity(self.sources.len());
        let mut empty = Vec::with_capacity(self.sources.len());
        for source in &mut self.sources {
            // A source that was added later is missing from older plans. If the source had no records, the plan only
            // contains its positions.
            let input = match planned(plan, source.name()) {
                Some(Plan { records: 0, watermark_ms: WITHHELD, .. }) => {
                    source.read(None).map(|empty| Arc::new(Withheld(empty)) as Input)
                }
                plan => self.at_work.during(source.name().clone(), || {
                    source.read(plan.filter(|plan| !plan.read.is_empty() || !plan.blocks.is_empty()))
                }),
            };
            let at = || format!("source `{}`, batch {}", source.name(), plan.last);
            inputs.push(input.map_err(|error| error.context(at()))?);
            empty.push(source.read(None)?);
        }
        Ok((inputs, empty))
    }

    /// Returns the positions of all sources after a batch. A source without partitions has an empty list, because `None`
    /// would make its next start a first one.
    pub(crate) fn states_after(
        &self,
        batch: BatchTime,
        plans: &Plans,
        manifest: &Manifest,
    ) -> impl Iterator<Item = SourceState> {
        self.sources.iter().map(move |source| {
            let positions = manifest.positions_after(source.name(), plans.iter().filter(|plan| plan.last <= batch));
            SourceState { name: source.name().to_string(), positions }
        })
    }

    /// Returns the positions that sinks see: those that the plan of a batch lists, or else those of the checkpoint.
    pub(crate) fn positions_after(&self, plan: Option<&BatchPlan>, manifest: &Manifest) -> Vec<SourcePositions> {
        let of_sources = self.sources.iter().map(|source| {
            let planned = plan.and_then(|plan| planned(plan, source.name())).map(|plan| &plan.positions);
            let positions = planned.or_else(|| manifest.positions_of(source.name())).cloned().unwrap_or_default();
            SourcePositions { source: source.name().to_string(), kind: source.kind(), positions }
        });
        of_sources.collect()
    }

    /// Returns the oldest block in the log that is in no plan.
    pub(crate) fn oldest_unplanned(&self) -> Option<BlockId> {
        self.unplanned.oldest()
    }

    /// Returns whether a source has records that a graceful stop must plan.
    pub(crate) fn have_pending(&self) -> bool {
        self.active(true).any(|(_, source)| source.backlog().has_pending)
    }

    /// Returns about how many records of the sources' partitions are in no plan.
    pub(crate) fn backlog_records(&self) -> u64 {
        self.active(false).map(|(_, source)| backlog_of(source)).sum()
    }

    /// Returns whether all sources poll partitions with offsets, so that none gets records while polling is paused.
    pub(crate) fn have_offsets(&self) -> bool {
        self.sources.iter().all(|source| !source.status().partitions.is_empty())
    }

    /// Returns whether the plan of the batch at `time` would get more records if it were made later.
    pub(crate) fn are_fetching(&self, time: BatchTime, observer: &Observer) -> bool {
        let limits = PlanLimits {
            observer,
            state_fits: true,
            waiting_records: 0,
            is_stopping: false,
            has_break: false,
            elapsed_ms: None,
        };
        let is_fetching = |number: &usize| self.sources[*number].is_fetching(&self.request(*number, time, &limits));
        // Each source has to learn its limit.
        self.active(false).filter(|(number, _)| is_fetching(number) && self.budgets.of(*number).has_room()).count() > 0
    }

    /// Like [`have_pending`](Self::have_pending), but includes records of a plan that is not in the log yet.
    pub(crate) fn have_unlogged(&self) -> bool {
        self.begun.is_some() || self.owe_plan()
    }

    pub(crate) fn release(&mut self, committed: BatchTime) {
        self.sources.iter_mut().for_each(|source| source.release(committed));
    }

    /// Changes the limit for received records that wait.
    pub(crate) fn set_limit(&self, bytes: u64) {
        self.budgets.set_limit(bytes);
    }

    /// Stops sources that poll for records, or lets them continue.
    pub(crate) fn pause_polling(&self, pause: bool) {
        self.budgets.all.iter().for_each(|budget| budget.pause(pause));
    }

    /// Refuses further records. Threads that wait for space in the budget get an error.
    pub(crate) fn refuse(&self) {
        self.budgets.all.iter().for_each(|budget| budget.close());
    }

    pub(crate) fn stop(&mut self, observer: &Observer) {
        for (number, source) in self.sources.iter_mut().enumerate() {
            if self.holds.is_held(number) && source.backlog().has_pending {
                tracing::warn!(source = %source.name(), "records wait for the next start, because their table is not loaded");
            }
            source.stop();
            observer.source(number).stopped();
        }
    }
}

fn backlog_of(source: &AnySource) -> u64 {
    source.status().partitions.iter().map(|partition| partition.end.saturating_sub(partition.next)).sum()
}

/// Returns the positions of each source after the newest plan, or after the checkpoint.
fn newest_positions(sources: &[AnySource], plans: &Plans, manifest: &Manifest) -> Vec<Option<Vec<PartitionPosition>>> {
    sources.iter().map(|source| manifest.positions_after(source.name(), plans.iter())).collect()
}

/// Returns a plan without records, which keeps the positions.
fn unchanged(positions: &[PartitionPosition]) -> Plan {
    let changes_only = positions.first().filter(|first| first.is_changes_only());
    Plan { positions: changes_only.map_or(positions, std::slice::from_ref).to_vec(), ..Plan::default() }
}

/// Returns a source's part of a plan.
fn planned<'p>(plan: &'p BatchPlan, source: &str) -> Option<&'p Plan> {
    plan.sources.iter().find(|planned| planned.source == *source).map(|planned| &planned.plan)
}
