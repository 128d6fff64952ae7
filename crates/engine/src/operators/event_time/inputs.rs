//! The inputs of an operator in a batch, and their common watermark in an application with one task.

use std::sync::Arc;

use millpond_connector::Legacy;
use millpond_connector::error::{Error, Result};
use millpond_connector::incidents::{Incident, Incidents};
use millpond_state::{Operator, Partition};

use super::mark::Mark;
use super::reading::{Reading, Report};
use super::safeguards::{OfSource, Safeguards, confirm};
use super::watermarks::{END_MS, InSilence, Silences, Watermarks};
use crate::compute::exec::{Effect, Task};
use crate::compute::rdd::{RddEnv, Value};
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::operators::state::{PartitionKeys, Salts, Stateful};

/// A plan that lists this name ends event time (crates/engine/FORMAT.md).
pub(crate) const END_CLOCK: &str = "/end";

/// Returns the partitions of a source in a batch.
type Read = Box<dyn Fn(&BatchRun) -> Result<Arc<Reading>> + Send + Sync>;

/// What kind of input a watermark comes from.
#[derive(Clone, Copy)]
pub(super) enum InputKind {
    /// `has_partitions`: a batch lists all partitions that the task reads, also those without records.
    Source {
        has_partitions: bool,
    },
    Shuffle {
        tasks: u32,
    },
    Operator,
    /// With one task: an operator on the way, with its number of sources. It only limits the watermark of the sources.
    Limit {
        sources: usize,
    },
}

/// Where a watermark comes from.
pub(super) struct MarkSource {
    pub(super) name: Arc<str>,
    pub(super) kind: InputKind,
    /// Only a source uses them.
    pub(super) settings: Watermarks,
    pub(super) reading: Read,
}

/// Where the records of a stream come from.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) source: Arc<MarkSource>,
    /// How far records can be behind the source's watermark, because operators on the way hold them back.
    pub(super) held_ms: u64,
}

impl Origin {
    pub(super) fn new(name: Arc<str>, kind: InputKind, settings: Watermarks, reading: Read) -> Self {
        Origin { source: Arc::new(MarkSource { name, kind, settings, reading }), held_ms: 0 }
    }

    /// Returns the origin of records whose watermarks are reported, by other tasks or by an operator.
    pub(super) fn reported(graph: &Graph<'_>, name: &str, kind: InputKind) -> Self {
        let memo = graph.next_memo();
        let reading: Read = Box::new(move |run| run.once(memo, || Ok(Arc::<Reading>::default())));
        Origin::new(name.into(), kind, Watermarks::ascending(), reading)
    }

    pub(super) fn held_back(self, more_ms: u64) -> Self {
        Origin { held_ms: self.held_ms.saturating_add(more_ms), ..self }
    }

    pub(super) fn is_source(&self) -> bool {
        matches!(self.source.kind, InputKind::Source { .. })
    }
}

/// The outcome of a batch.
#[derive(Default)]
pub(super) struct Advanced {
    /// Counts only if it is above the watermark before.
    pub(super) watermark_ms: Option<u64>,
    /// All inputs together, without pacing.
    pub(super) report: Report,
    pub(super) held_back_by: Option<Arc<str>>,
    /// The time of the newest record, once all sources have run to their end.
    pub(super) ended_ms: Option<u64>,
}

/// The inputs of an operator, or of the writer of a shuffle, in a batch.
pub(super) struct Inputs {
    pub(super) readings: Vec<(Origin, Arc<Reading>)>,
    pub(super) in_silence: InSilence,
    pub(super) env: Arc<RddEnv>,
    pub(super) legacy: Arc<Legacy>,
    pub(super) salts: Arc<Salts>,
    /// The batch ends event time.
    pub(super) is_end: bool,
    elapsed_ms: u64,
    guards: Operator<Safeguards>,
}

pub(super) type InputsOf = Box<dyn Fn(&BatchRun) -> Result<Inputs> + Send + Sync>;

impl Inputs {
    /// Adds the state of the part `name` to a graph. Returns a function that returns its inputs in a batch.
    pub(super) fn register(graph: &Graph<'_>, name: &str, origins: Vec<Origin>, in_silence: Silences) -> InputsOf {
        let state = Stateful::<Safeguards>::new::<(u8, u32)>(format!("{name}/safeguards").into(), "watermark");
        // Other tasks have other partitions.
        state.divide.get_or_init(|| {
            Box::new(|table, heritage| table.change_inherited(heritage, &|guards| guards.sources.clear()))
        });
        graph.add_operator(state.clone());
        let (salts, outside) = (Arc::<Salts>::default(), graph.outside());
        Box::new(move |run| {
            let read = |origin: &Origin| Ok((origin.clone(), (origin.source.reading)(run)?));
            let (readings, guards) = (origins.iter().map(read).collect::<Result<_>>()?, state.operator()?);
            let legacy = run.env.legacy();
            Ok(Inputs {
                readings,
                in_silence: in_silence.in_batch(&legacy),
                legacy,
                env: run.env.clone(),
                salts: salts.clone(),
                is_end: !run.is_missed && outside.occasion().tables.iter().any(|(name, _)| name == END_CLOCK),
                elapsed_ms: run.elapsed_ms,
                guards,
            })
        })
    }

    pub(super) fn describe_late(&self, behind_ms: u64, late_by_pacing: u64) -> String {
        // Late records do not carry their partition. The one with the oldest record is the likely cause.
        let oldest = self.readings.iter().filter_map(|(_, reading)| reading.oldest()).min();
        let named = oldest.filter(|(_, partition)| !partition.is_empty());
        let from = named.map(|(_, partition)| format!(", probably from partition {partition}")).unwrap_or_default();
        let cause = if late_by_pacing > 0 { ", which silence has advanced" } else { "" };
        format!("records came too late{from}, up to {behind_ms} ms behind the watermark{cause}")
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.readings.iter().any(|(origin, _)| *origin.source.name == *name)
    }

    /// Changes the only row that a partition has in `state`. The change is kept if the task succeeds.
    pub(super) fn update<V: Value + Default, R>(
        &self,
        state: &Operator<V>,
        partition: usize,
        task: &Task,
        change: impl FnOnce(&mut V) -> Result<R>,
    ) -> Result<R> {
        let mut rows = state.partition(partition);
        let (hash, key) = PartitionKeys::new(&self.salts, partition, &self.env).key(&0_u8)?;
        let row = rows.slot(hash, &key);
        rows.load_misses()?;
        let result = change(rows.get_mut(row).get_or_insert_with(V::default))?;
        task.stage(Staged(rows));
        Ok(result)
    }

    /// Like [`update`](Self::update), for the safeguards.
    pub(super) fn with_guards<R>(
        &self,
        partition: usize,
        task: &Task,
        change: impl FnOnce(&mut Safeguards) -> Result<R>,
    ) -> Result<R> {
        self.update(&self.guards, partition, task, |guards| {
            guards.sources.retain(|name, _| self.has(name));
            self.check_units(guards)?;
            change(guards)
        })
    }

    /// Checks the first times of each source. Later ones in another unit are wrong clocks, which must not stop the pipeline.
    fn check_units(&self, guards: &Safeguards) -> Result<()> {
        for (Origin { source, .. }, reading) in self.readings.iter().filter(|_| !self.legacy.is_committed) {
            if !guards.sources.get(&*source.name).is_some_and(OfSource::has_times) {
                reading.unit().check("event_time", &source.name)?;
            }
        }
        Ok(())
    }

    /// Advances the watermark of one source. Returns its safeguards.
    pub(super) fn advance_source<'s>(
        &self,
        source: &MarkSource,
        reading: &Reading,
        mark: &mut Mark,
        guards: &'s mut Safeguards,
    ) -> &'s OfSource {
        let (operator, batch) = (&source.name, self.env.batch);
        let guards = guards.sources.entry(operator.to_string()).or_default();
        let settings = source.settings.in_batch(operator, &self.legacy);
        if mark.advance(guards, settings, self.in_silence, reading, batch.as_ms(), &self.legacy).is_some() {
            let detail = "records are so far ahead of those after them that they do not advance the watermark";
            Incidents::here().at(operator.clone()).note(Incident::WrongClock, 1, detail);
        }
        guards
    }

    /// Advances the watermarks of all sources of an application with one task, and combines them.
    pub(super) fn advance(&self, marks: &mut Vec<(String, Mark)>, guards: &mut Safeguards) -> Result<Advanced> {
        marks.retain(|(name, _)| self.has(name));
        let mut sources = Vec::new();
        for (Origin { source, held_ms }, reading) in self.readings.iter().filter(|(origin, _)| origin.is_source()) {
            let place = marks.iter().position(|(name, _)| **name == *source.name).unwrap_or_else(|| {
                marks.push((source.name.to_string(), Mark::default()));
                marks.len() - 1
            });
            let mark = &mut marks[place].1;
            if mark.has_ended() && reading.oldest().is_some() {
                return Err(Error::configuration(format!(
                    "`{}` has run to its end and closed all windows, so its further records would be late. Run all input again, with a \
                     new directory and empty outputs",
                    source.name
                )));
            }
            if self.is_end {
                mark.end();
            }
            if mark.has_ended() {
                let (name, end_ms) = (source.name.clone(), Some(END_MS.saturating_sub(*held_ms)));
                sources.push(Standing {
                    name,
                    watermark_ms: end_ms,
                    reached_ms: end_ms,
                    surveyed_ms: None,
                    is_idle: false,
                });
                continue;
            }
            let surveyed_ms = self.advance_source(source, reading, mark, guards).surveyed_ms;
            let [watermark_ms, reached_ms] = [mark.watermark_ms, mark.reached_ms(source.settings)]
                .map(|time_ms| Some(time_ms?.saturating_sub(*held_ms)));
            let slowest = mark.slowest(source.settings);
            // A source without partitions is known by the name of its times.
            let name = slowest.filter(|partition| !partition.is_empty()).map_or_else(|| source.name.clone(), Arc::from);
            // A source that has waited for a table from the start has not been silent.
            let is_idle =
                slowest.is_none() && (mark.knows_partitions() || self.legacy.operators.idle_without_partitions);
            sources.push(Standing { name, watermark_ms, reached_ms, surveyed_ms, is_idle });
        }
        let (is_idle, batch_ms) = (sources.iter().all(|source| source.is_idle), self.env.batch.as_ms());
        let awaits_idle = guards.awaits_idle(self.in_silence, is_idle, self.elapsed_ms.min(self.env.interval_ms));
        let awaited = sources.iter().filter(|source| !source.is_idle || (awaits_idle && source.watermark_ms.is_some()));
        // `None` is less than any time: event time begins when all sources that are not idle have had records.
        let common = |of: fn(&Standing) -> Option<u64>| {
            awaited.clone().map(of).min().unwrap_or_else(|| sources.iter().filter_map(of).max())
        };
        let idle_until_ms =
            sources.iter().filter(|source| source.is_idle).filter_map(|source| source.surveyed_ms).min();
        let mut advanced = Advanced {
            watermark_ms: confirm(&mut guards.proposal, common(|source| source.watermark_ms), batch_ms, idle_until_ms),
            report: Report { watermark_ms: common(|source| source.reached_ms), is_idle, as_of_ms: batch_ms },
            held_back_by: awaited.min_by_key(|source| source.watermark_ms).map(|source| source.name.clone()),
            ended_ms: None,
        };
        if !marks.is_empty() && marks.iter().all(|(_, mark)| mark.has_ended()) {
            advanced.ended_ms = Some(marks.iter().filter_map(|(_, mark)| mark.newest_ms()).max().unwrap_or(0));
        }
        if !self.legacy.operators.watermarks_pass_operators {
            self.limit(&mut advanced, sources.len());
        }
        Ok(advanced)
    }

    /// Keeps the watermark behind the operators on the way. A new one knows less about the sources, and has its results later (ET28).
    fn limit(&self, advanced: &mut Advanced, all_sources: usize) {
        for (Origin { source, held_ms }, reading) in &self.readings {
            let InputKind::Limit { sources } = source.kind else { continue };
            let mut reports = Vec::new();
            reading.update(&mut reports, self.env.partitions);
            let limit_ms = reports[0].watermark_ms.map(|watermark_ms| watermark_ms.saturating_sub(*held_ms));
            let is_passed_over =
                reports.iter().all(|report| report.is_idle) && (sources < all_sources || limit_ms.is_none());
            if !is_passed_over && limit_ms < advanced.watermark_ms {
                (advanced.watermark_ms, advanced.held_back_by) = (limit_ms, Some(source.name.clone()));
            }
        }
    }
}

/// How far a source has come after a batch.
struct Standing {
    /// Of its slowest partition.
    name: Arc<str>,
    watermark_ms: Option<u64>,
    /// Without pacing.
    reached_ms: Option<u64>,
    surveyed_ms: Option<u64>,
    is_idle: bool,
}

struct Staged<V: Value>(Partition<V>);

impl<V: Value> Effect for Staged<V> {
    fn keep(mut self: Box<Self>) -> Result<()> {
        Ok(self.0.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        self.0.rollback_task();
    }
}
