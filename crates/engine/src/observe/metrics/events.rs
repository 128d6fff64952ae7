//! Says which event changes which metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::Metrics;
use super::families::*;
use crate::graph::part_info::PartInfo;
use crate::observe::listen::BatchInfo;
use crate::operators::calls::settings::Figures;
use millpond_connector::time::BatchTime;
use millpond_state::NotableKey;
use millpond_state::OperatorStatistics;

/// The phases of a batch, in order.
const PHASES: [&str; 3] = ["wait", "compute", "commit"];
/// The names of S, C and P.
const CURSOR_NAMES: [&str; 3] = ["checkpoint", "committed", "planned"];

/// Figures that are set after every step of the driver.
pub(crate) struct Gauges {
    /// S, C and P, in milliseconds since the Unix epoch.
    pub(crate) cursors_ms: [u64; 3],
    pub(crate) waiting_batches: usize,
    pub(crate) missed_batches: u64,
    pub(crate) state_bytes: u64,
    pub(crate) crash_cost_ms: u64,
}

/// The size of an operator's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OperatorState {
    pub(crate) operator: Arc<str>,
    pub(crate) keys: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) disk_bytes: u64,
    pub(crate) notable: Vec<NotableKey>,
}

impl OperatorState {
    /// Summarizes the statistics of a store by operator. A window stores its panes separately, under `name/panes`. Their rows are no keys.
    pub(crate) fn of(statistics: Vec<OperatorStatistics>, notable: &[NotableKey]) -> Vec<Self> {
        let mut all: Vec<OperatorState> = Vec::new();
        for OperatorStatistics { name, keys, resident_bytes, table_bytes, .. } in statistics {
            let (name, keys) = name.split_once('/').map_or((&*name, keys), |(name, _)| (name, 0));
            match all.iter_mut().find(|state| *state.operator == *name) {
                Some(state) => {
                    state.keys = state.keys.max(keys);
                    state.memory_bytes += resident_bytes;
                    state.disk_bytes += table_bytes;
                }
                None => all.push(OperatorState {
                    operator: name.into(),
                    keys,
                    memory_bytes: resident_bytes,
                    disk_bytes: table_bytes,
                    notable: notable.iter().filter(|key| key.operator == name).cloned().collect(),
                }),
            }
        }
        all
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1000.0
}

impl Metrics {
    /// Registers the series of a pipeline, and sets what does not change.
    pub(crate) fn describe(
        &self,
        parts: &[PartInfo],
        now_ms: u64,
        interval: Duration,
        checkpoint_interval_ms: u64,
        memory_limit: u64,
    ) {
        parts.iter().filter(|part| part.is_source()).for_each(|part| self.add(&SKIPPED_RECORDS, &part.name, 0));
        self.set(&BUILD, env!("CARGO_PKG_VERSION"), 1.0);
        self.set(&START, "", seconds(now_ms));
        self.set(&BATCH_INTERVAL, "", interval.as_secs_f64());
        self.set(&CHECKPOINT_INTERVAL, "", seconds(checkpoint_interval_ms));
        self.set(&STATE_MEMORY_LIMIT, "", memory_limit as f64);
        ["committed", "failed"].iter().for_each(|outcome| self.register(&BATCHES, outcome));
        PHASES.iter().for_each(|phase| self.register(&BATCH_DURATION, phase));
        CURSOR_NAMES.iter().for_each(|cursor| self.register(&CURSORS, cursor));
        for part in parts {
            if part.is_sink() {
                self.register(&SINK_DURATION, &part.name);
                self.register(&SINK_RECORDS, &part.name);
            } else if part.is_source() {
                let of_source = [
                    &RECORDS,
                    &SOURCE_ERRORS,
                    &LAG_RECORDS,
                    &LAG_SECONDS,
                    &MALFORMED_RECORDS,
                    &LOST_RECORDS,
                    &PASSED_OVER_FILES,
                    &FILE_INCIDENTS,
                    &UNREADABLE_PARTITIONS,
                    &HELD_BACK_PARTITIONS,
                ];
                of_source.into_iter().for_each(|family| self.register(family, &part.name));
                self.set(&RATE_LIMIT, &part.name, f64::INFINITY);
            } else {
                self.register(&OPERATOR_DURATION, &part.name);
                self.register(&OPERATOR_RECORDS, &part.name);
            }
        }
    }

    /// Registers the series of an operator that keeps state.
    pub(crate) fn stateful(&self, operator: &str) {
        [&STATE_KEYS, &STATE_RESIDENT, &STATE_DISK].into_iter().for_each(|family| self.register(family, operator));
    }

    pub(crate) fn completed(&self, batch: &BatchInfo) {
        if batch.failure.is_some() {
            return self.add(&BATCHES, "failed", 1);
        }
        self.add(&BATCHES, "committed", 1);
        self.awaited_partitions(batch);
        for input in &batch.inputs {
            self.add(&RECORDS, &input.source, input.records);
            self.add(&MALFORMED_RECORDS, &input.source, input.malformed);
        }
        let phases = PHASES.into_iter().zip(batch.phases_ms());
        phases.for_each(|(phase, ms)| self.observe(&BATCH_DURATION, phase, seconds(ms)));
        for operator in &batch.operators {
            let is_sink = self.has(&SINK_DURATION, &operator.name);
            let (duration, records) =
                if is_sink { (&SINK_DURATION, &SINK_RECORDS) } else { (&OPERATOR_DURATION, &OPERATOR_RECORDS) };
            self.observe(duration, &operator.name, operator.busy.as_secs_f64());
            self.add(records, &operator.name, operator.records);
            if let Some(results) = operator.results {
                self.add(&OPERATOR_RESULTS, &operator.name, results);
            }
            if let Some(unmatched) = operator.unmatched_records {
                self.add(&UNMATCHED_RECORDS, &operator.name, unmatched);
            }
            if let Some(watermark_ms) = operator.watermark_ms {
                self.add(&LATE_RECORDS, &operator.name, operator.late_records);
                self.add(&LATE_BY_PACING, &operator.name, operator.late_by_pacing);
                self.set(&WATERMARK, &operator.name, seconds(watermark_ms));
            }
        }
    }

    /// Updates how many operators wait for each partition.
    fn awaited_partitions(&self, batch: &BatchInfo) {
        let known = self.labels(&AWAITED_PARTITIONS);
        let mut waiting: BTreeMap<Arc<str>, f64> = known.into_iter().map(|partition| (partition, 0.0)).collect();
        for partition in batch.operators.iter().filter_map(|operator| operator.held_back_by.as_ref()) {
            *waiting.entry(partition.clone()).or_default() += 1.0;
        }
        waiting.iter().for_each(|(partition, count)| self.set(&AWAITED_PARTITIONS, partition, *count));
    }

    pub(crate) fn tasks(&self, retries: u64, second_attempts: u64) {
        self.add(&TASK_RETRIES, "", retries);
        self.add(&SPECULATIVE_TASKS, "", second_attempts);
    }

    pub(crate) fn skipped(&self, source: &str) {
        self.add(&SKIPPED_RECORDS, source, 1);
    }

    pub(crate) fn checkpointed(&self, took: Duration, bytes: u64) {
        self.observe(&CHECKPOINT_DURATION, "", took.as_secs_f64());
        self.set(&CHECKPOINT_BYTES, "", bytes as f64);
    }

    /// Reports an uploaded checkpoint.
    pub(crate) fn uploaded(&self, batch: BatchTime, took: Duration) {
        self.set(&UPLOADED, "", seconds(batch.as_ms()));
        self.observe(&UPLOAD_DURATION, "", took.as_secs_f64());
    }

    pub(crate) fn erased(&self, before: BatchTime) {
        self.set(&ERASED, "", seconds(before.as_ms()));
    }

    pub(crate) fn state(&self, state: &OperatorState) {
        self.set(&STATE_KEYS, &state.operator, state.keys as f64);
        self.set(&STATE_RESIDENT, &state.operator, state.memory_bytes as f64);
        self.set(&STATE_DISK, &state.operator, state.disk_bytes as f64);
    }

    pub(crate) fn recovered(&self) {
        self.add(&RECOVERIES, "", 1);
    }

    pub(crate) fn source_error(&self, source: &str) {
        self.add(&SOURCE_ERRORS, source, 1);
    }

    pub(crate) fn unreadable(&self, source: &str, partitions: u64) {
        self.set(&UNREADABLE_PARTITIONS, source, partitions as f64);
    }

    /// Sets what a source knows about its input. `lost` is the number of records lost since the last call.
    pub(crate) fn input(&self, source: &str, lag_records: u64, lag_ms: u64, lost: u64, held_back: u64) {
        self.set(&LAG_RECORDS, source, lag_records as f64);
        self.set(&LAG_SECONDS, source, seconds(lag_ms));
        self.add(&LOST_RECORDS, source, lost);
        self.set(&HELD_BACK_PARTITIONS, source, held_back as f64);
    }

    /// Sets the number of files that a source does not read. `incidents` is the number since the last call.
    pub(crate) fn files(&self, source: &str, passed_over: u64, incidents: u64) {
        self.set(&PASSED_OVER_FILES, source, passed_over as f64);
        self.add(&FILE_INCIDENTS, source, incidents);
    }

    pub(crate) fn rate(&self, source: &str, records_per_second: f64) {
        self.set(&RATE_LIMIT, source, records_per_second);
    }

    pub(crate) fn troubles(&self, outage_ms: u64, lead_ms: u64) {
        self.set(&OUTAGE, "", seconds(outage_ms));
        self.set(&CLOCK_LEAD, "", seconds(lead_ms));
    }

    pub(crate) fn trailing(&self, sink: &str, lag_ms: u64, bytes: u64) {
        self.set(&TRAILING_SECONDS, sink, seconds(lag_ms));
        self.set(&TRAILING_BYTES, sink, bytes as f64);
    }

    /// Takes the failures out of the figures of each operator's calls.
    pub(crate) fn calls(&self, all: &mut BTreeMap<Arc<str>, Figures>) {
        for (operator, figures) in all.iter_mut() {
            self.set(&OPEN_CALLS, operator, figures.open as f64);
            self.add(&FAILED_ATTEMPTS, operator, std::mem::take(&mut figures.failures));
        }
        let oldest = all.values().filter_map(|figures| figures.oldest).min();
        self.set(&OLDEST_CALL, "", oldest.map_or(0.0, |began| began.elapsed().as_secs_f64()));
    }

    pub(crate) fn disk_free(&self, bytes: u64) {
        self.set(&DISK_FREE, "", bytes as f64);
    }

    pub(crate) fn gauges(&self, gauges: &Gauges) {
        self.copy_incidents();
        let cursors = CURSOR_NAMES.into_iter().zip(gauges.cursors_ms);
        cursors.for_each(|(cursor, ms)| self.set(&CURSORS, cursor, seconds(ms)));
        self.set(&WAITING_BATCHES, "", gauges.waiting_batches as f64);
        self.set(&MISSED_BATCHES, "", gauges.missed_batches as f64);
        self.set(&CRASH_COST, "", seconds(gauges.crash_cost_ms));
        self.set(&STATE_MEMORY, "", gauges.state_bytes as f64);
    }
}
