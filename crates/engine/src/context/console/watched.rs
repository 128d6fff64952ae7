//! Translates the status of a context into that of its console.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millpond_console::{
    Application, Batch, Busy, Checkpoint, Cursors, EventTime, Memory, NotableKey, Partition, PassedOverFiles, Phase,
    Role, ShownIncident, Stage, Start, StateOfOperator, Status, Wait,
};

use super::Problems;
use crate::context::running::RunningContext;
use crate::graph::part_info::PartInfo;
use crate::observe::listen::{BatchInfo, OperatorInfo, ProgressTracker};
use crate::observe::metrics::Metrics;
use crate::observe::status;
use crate::observe::status::{ContextState, Progress, StatusSnapshot};
use crate::protocol::settings::Settings;
use millpond_connector::clock::Clock;
use millpond_connector::incidents::Counted;
use millpond_connector::source::{PassedOver, without_record};

/// Number of batches on the page.
const BATCHES: usize = 120;
/// Maximum number of partitions on the page: those with most records behind.
const PARTITIONS: usize = 50;
/// A shorter call of a sink is normal, however short the batch interval is.
const SLOW_SINK_MS: u64 = 500;

/// Everything that the console reads.
pub(super) struct Watched {
    application: String,
    directory: Option<PathBuf>,
    batch_interval_ms: u64,
    memory_limit_bytes: u64,
    threads: usize,
    shows_keys: bool,
    started_ms: u64,
    stages: Vec<Stage>,
    status: Arc<status::Status>,
    batches: ProgressTracker,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    problems: Problems,
}

fn stage(part: &PartInfo) -> Stage {
    let role = match (part.is_source(), part.is_sink()) {
        (true, _) => Role::Source,
        (_, true) => Role::Sink,
        _ => Role::Operator,
    };
    let upstream = part.upstream.iter().map(|name| name.to_string()).collect();
    Stage { name: part.name.to_string(), kind: part.kind.clone(), role, upstream }
}

impl Watched {
    pub(super) fn new(running: &RunningContext, settings: &Settings, problems: Problems) -> Self {
        Watched {
            application: settings.application.clone(),
            directory: settings.directory.clone(),
            batch_interval_ms: settings.interval_ms(),
            memory_limit_bytes: settings.limits.state,
            threads: settings.threads(),
            shows_keys: settings.shows_keys,
            started_ms: running.clock.now_ms(),
            stages: running.graph().iter().map(stage).collect(),
            status: running.status.clone(),
            batches: running.bus.progress().clone(),
            metrics: running.metrics.clone(),
            clock: running.clock.clone(),
            problems,
        }
    }

    fn batch(&self, info: &BatchInfo) -> Batch {
        let busy: Vec<Busy> = info.operators.iter().map(|operator| self.busy(operator)).collect();
        let [waited_ms, computed_ms, committed_in_ms] = info.phases_ms();
        Batch {
            time_ms: info.time.as_ms(),
            records: info.records(),
            waited_ms,
            computed_ms,
            committed_in_ms,
            slowest: busy.iter().max_by(|a, b| a.busy_ms.total_cmp(&b.busy_ms)).cloned(),
            busy,
            inputs: info.inputs.iter().map(|input| (input.source.to_string(), input.records)).collect(),
            end_ms: info.end_ms.unwrap_or_default(),
            records_behind: info.records_behind,
            failure: info.failure.as_deref().map(without_record),
        }
    }

    /// Operators run on all threads at once, a sink on its own.
    fn busy(&self, operator: &OperatorInfo) -> Busy {
        let is_sink = self.stages.iter().any(|stage| stage.role == Role::Sink && *stage.name == *operator.name);
        let threads = if is_sink { 1 } else { self.threads };
        let busy_ms = operator.busy.as_secs_f64() * 1000.0 / threads as f64;
        Busy { name: operator.name.to_string(), busy_ms: (busy_ms * 10.0).round() / 10.0, records: operator.records }
    }
}

impl Application for Watched {
    fn status(&self) -> Status {
        let now_ms = self.clock.now_ms();
        // Before the lock is taken, because the driver needs it after every step.
        let newest = self.batches.newest_completed(BATCHES);
        let batches = newest.iter().map(|batch| self.batch(batch)).collect();
        let mut problems = self.problems.newest();
        let shown = self.status.read();
        let [now_ms, started_ms] = [now_ms, self.started_ms].map(|ms| ms.saturating_add_signed(shown.offset_ms));
        for ms in problems.iter_mut().flat_map(|problem| [&mut problem.first_ms, &mut problem.last_ms]) {
            *ms = ms.saturating_add_signed(shown.offset_ms);
        }
        let Progress { snapshot, committed, planned, .. } = shown.progress;
        let waits = shown.waits(self.batch_interval_ms.max(SLOW_SINK_MS), now_ms).into_iter();
        let waits = waits.map(|(what, since_ms)| ("".into(), what, since_ms)).chain(shown.held_timers.iter().cloned());
        Status {
            application: self.application.clone(),
            phase: phase(&shown),
            now_ms,
            started_ms,
            active_ms: shown.active_ms.max(started_ms),
            ready: shown.ready,
            batch_interval_ms: self.batch_interval_ms,
            cursors: Cursors {
                checkpoint_ms: snapshot.as_ms(),
                committed_ms: committed.as_ms(),
                planned_ms: planned.as_ms(),
            },
            missed_batches: shown.progress.missed_batches,
            crash_cost_ms: shown.progress.crash_cost_ms,
            stages: self.stages.clone(),
            batches,
            checkpoints: checkpoints(&shown),
            partitions: partitions(&shown),
            state: state(&shown),
            event_times: event_times(&newest),
            memory: Memory { used_bytes: shown.progress.state_bytes, limit_bytes: self.memory_limit_bytes },
            waits: waits.map(|(stage, what, since_ms)| Wait { stage: stage.to_string(), what, since_ms }).collect(),
            problems,
            starts: starts(&shown),
            failure: shown.error().map(|error| without_record(&error.to_string())),
        }
    }

    fn passed_over(&self) -> Vec<PassedOverFiles> {
        let files = |(source, files): &(Arc<str>, PassedOver)| PassedOverFiles {
            source: source.to_string(),
            count: files.count,
            examples: files.examples.iter().map(|(name, reason)| (name.clone(), without_record(reason))).collect(),
            incidents: files.incidents,
        };
        self.status.read().passed_over.iter().map(files).collect()
    }

    fn notable_keys(&self) -> Vec<NotableKey> {
        let shown = |found: &millpond_state::NotableKey| NotableKey {
            operator: found.operator.clone(),
            key: if self.shows_keys { found.key.clone() } else { "(not shown)".into() },
            amount: found.amount,
            unit: format!("{:?}", found.measure).to_lowercase(),
        };
        self.status.read().stored.iter().flat_map(|state| &state.notable).map(shown).collect()
    }

    fn incidents(&self) -> Vec<ShownIncident> {
        let shown = |Counted { kind, place, count, detail }| ShownIncident {
            name: kind.name().into(),
            place,
            count,
            detail,
            remedy: kind.remedy().into(),
        };
        self.metrics.incidents.counted().into_iter().map(shown).collect()
    }

    fn hang(&self) -> Option<String> {
        self.status.read().hang(std::time::Instant::now())
    }

    fn lead_ms(&self) -> Option<u64> {
        self.status.read().lead_ms
    }

    fn metrics(&self) -> String {
        self.metrics.prometheus()
    }

    fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }
}

fn phase(shown: &StatusSnapshot) -> Phase {
    match shown.state {
        ContextState::Initialized => Phase::Starting,
        ContextState::Active if shown.stopping => Phase::Stopping,
        ContextState::Active => Phase::Running,
        ContextState::Stopped => Phase::Stopped,
    }
}

fn checkpoints(shown: &StatusSnapshot) -> Vec<Checkpoint> {
    let checkpoint = |info: &crate::observe::listen::CheckpointInfo| Checkpoint {
        batch_ms: info.batch.as_ms(),
        took_ms: info.took.as_millis() as u64,
        bytes: info.bytes,
    };
    shown.checkpoints.iter().map(checkpoint).collect()
}

/// Returns the partitions with most records behind.
fn partitions(shown: &StatusSnapshot) -> Vec<Partition> {
    let mut behind: Vec<_> = shown.behind.iter().collect();
    behind.sort_by_key(|behind| std::cmp::Reverse(behind.records));
    let partition = |behind: &crate::observe::samples::Behind| Partition {
        source: behind.source.to_string(),
        partition: behind.partition.clone(),
        records_behind: Some(behind.records),
        behind_ms: Some(behind.age_ms),
    };
    behind.into_iter().take(PARTITIONS).map(partition).collect()
}

fn state(shown: &StatusSnapshot) -> Vec<StateOfOperator> {
    let state = |state: &crate::observe::metrics::OperatorState| StateOfOperator {
        operator: state.operator.to_string(),
        keys: state.keys,
        memory_bytes: Some(state.memory_bytes),
        disk_bytes: Some(state.disk_bytes),
    };
    shown.stored.iter().map(state).collect()
}

/// Returns how far event time is. Batches without any task of an operator say nothing about it.
fn event_times(batches: &[BatchInfo]) -> Vec<EventTime> {
    let mut event_times: Vec<EventTime> = Vec::new();
    let operators = batches.iter().rev().flat_map(|batch| &batch.operators);
    for operator in operators.filter(|operator| operator.watermark_ms.is_some() || operator.held_back_by.is_some()) {
        match event_times.iter_mut().find(|known| *known.operator == *operator.name) {
            Some(known) => known.late_records += operator.late_records,
            None => event_times.push(EventTime {
                operator: operator.name.to_string(),
                watermark_ms: operator.watermark_ms,
                held_back_by: operator.held_back_by.as_deref().unwrap_or_default().to_owned(),
                late_records: operator.late_records,
            }),
        }
    }
    event_times.sort_by(|one, other| one.operator.cmp(&other.operator));
    event_times
}

/// Returns the newest starts and recoveries, those of earlier processes included.
fn starts(shown: &StatusSnapshot) -> Vec<Start> {
    let start = |entry: &crate::storage::history::Entry| Start {
        at_ms: entry.at_ms,
        recovered: entry.recovered,
        why: entry.why.clone(),
        replayed_batches: Some(entry.replayed_batches),
        took_ms: entry.took_ms,
    };
    shown.starts.iter().map(start).collect()
}
