//! Translates the status of a context into that of its console.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use millpond_console::{
    Application, Batch, Busy, Checkpoint, Cursors, DeadLetter, EventTime, Memory, NotableKey, Partition,
    PassedOverFiles, Phase, ShownIncident, Stage, Start, StateOfOperator, Status, Wait,
};

use super::{Heard, stages};
use crate::context::running::RunningContext;
use crate::observe::listen::{BatchInfo, OperatorInfo, ProgressTracker};
use crate::observe::metrics::Metrics;
use crate::observe::status;
use crate::observe::status::{ContextState, Letter, Progress, StatusSnapshot};
use crate::protocol::settings::Settings;
use millpond_connector::clock::Clock;
use millpond_connector::incidents::{Counted, Incident};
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
    shows_keys: bool,
    started_ms: u64,
    stages: Vec<Stage>,
    status: Arc<status::Status>,
    batches: ProgressTracker,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    heard: Heard,
}

impl Watched {
    pub(super) fn new(running: &RunningContext, stages: Vec<Stage>, settings: &Settings, heard: Heard) -> Self {
        Watched {
            application: settings.application.clone(),
            directory: settings.directory.clone(),
            batch_interval_ms: settings.interval_ms(),
            memory_limit_bytes: settings.limits.state,
            shows_keys: settings.shows_keys,
            started_ms: running.clock.now_ms(),
            stages,
            status: running.status.clone(),
            batches: running.bus.progress().clone(),
            metrics: running.metrics.clone(),
            clock: running.clock.clone(),
            heard,
        }
    }

    fn batch(info: &BatchInfo) -> Batch {
        let busy: Vec<Busy> = info.operators.iter().map(busy).collect();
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

    fn notable_keys(&self, shown: &StatusSnapshot) -> Vec<NotableKey> {
        let key = |found: &millpond_state::NotableKey| NotableKey {
            operator: found.operator.clone(),
            key: if self.shows_keys { found.key.clone() } else { "(not shown)".into() },
            amount: found.amount,
            unit: format!("{:?}", found.measure).to_lowercase(),
        };
        shown.stored.iter().flat_map(|state| &state.notable).map(key).collect()
    }

    fn event_times(&self, incidents: &[Counted]) -> Vec<EventTime> {
        let counted = |time: EventTime| {
            let drops =
                incidents.iter().any(|noted| noted.kind == Incident::LateRecords && noted.place == time.operator);
            let recently_dropped = if drops { time.recently_dropped } else { 0 };
            EventTime { late_records: self.metrics.late_records(&time.operator), recently_dropped, ..time }
        };
        self.heard.event_times().into_iter().map(counted).collect()
    }
}

fn busy(operator: &OperatorInfo) -> Busy {
    let busy_ms = (operator.busy.as_secs_f64() * 10_000.0).round() / 10.0;
    Busy { name: operator.name.to_string(), busy_ms, records: operator.records }
}

impl Application for Watched {
    fn status(&self) -> Status {
        let now_ms = self.clock.now_ms();
        // Before the lock is taken, because the driver needs it after every step.
        let newest = self.batches.newest_completed(BATCHES);
        let batches = newest.iter().map(Watched::batch).collect();
        let (mut problems, incidents) = (self.heard.problems(), self.metrics.incidents.counted());
        let (stages, drops) =
            (stages::with_totals(&self.stages, &self.metrics), stages::drops(&self.metrics, &incidents));
        let event_times = self.event_times(&incidents);
        let shown = self.status.read();
        let [now_ms, started_ms] = [now_ms, self.started_ms].map(|ms| ms.saturating_add_signed(shown.offset_ms));
        for ms in problems.iter_mut().flat_map(|problem| [&mut problem.first_ms, &mut problem.last_ms]) {
            *ms = ms.saturating_add_signed(shown.offset_ms);
        }
        let Progress { snapshot, committed, planned, .. } = shown.progress;
        let waits = shown.waits(self.batch_interval_ms.max(SLOW_SINK_MS), now_ms).into_iter();
        let waits = waits.map(|(what, since_ms)| ("".into(), what, since_ms)).chain(shown.held_timers.iter().cloned());
        let letters = shown.letters.clone();
        let status = Status {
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
            uncommitted_batches: shown.uncommitted.0,
            uncommitted_records: shown.uncommitted.1,
            worst_delay_ms: self.heard.worst_delay_ms(now_ms),
            running: shown.signals.watch.look(Instant::now()).map(|seen| seen.operator.to_string()),
            hang: shown.hang(Instant::now()),
            lead_ms: shown.lead_ms,
            stages,
            drops,
            dead_letters: Vec::new(),
            incidents: incidents.into_iter().map(incident).collect(),
            passed_over: shown.passed_over.iter().map(passed_over).collect(),
            notable_keys: self.notable_keys(&shown),
            batches,
            checkpoints: checkpoints(&shown),
            partitions: partitions(&shown),
            state: state(&shown),
            event_times,
            memory: Memory { used_bytes: shown.progress.state_bytes, limit_bytes: self.memory_limit_bytes },
            waits: waits.map(|(stage, what, since_ms)| Wait { stage: stage.to_string(), what, since_ms }).collect(),
            problems,
            starts: starts(&shown),
            failure: shown.error().map(|error| without_record(&error.to_string())),
        };
        drop(shown);
        let destinations = stages::destinations(&status.stages);
        let letter = |Letter { batch, part, origin, reason }| DeadLetter {
            at_ms: batch.as_ms(),
            origin,
            stage: status.stage_in(&reason).map_or(part, String::from),
            destinations: destinations.clone(),
        };
        Status { dead_letters: letters.into_iter().map(letter).collect(), ..status }
    }

    fn metrics(&self) -> String {
        self.metrics.prometheus()
    }

    fn directory(&self) -> Option<&Path> {
        self.directory.as_deref()
    }
}

fn passed_over((source, files): &(Arc<str>, PassedOver)) -> PassedOverFiles {
    PassedOverFiles {
        source: source.to_string(),
        count: files.count,
        examples: files.examples.iter().map(|(name, reason)| (name.clone(), without_record(reason))).collect(),
        incidents: files.incidents,
    }
}

fn incident(Counted { kind, place, count, detail }: Counted) -> ShownIncident {
    ShownIncident { name: kind.name().into(), place, count, detail, remedy: kind.remedy().into() }
}

fn phase(shown: &StatusSnapshot) -> Phase {
    match shown.state {
        _ if shown.has_ended => Phase::Stopped,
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
