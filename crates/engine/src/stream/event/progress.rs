//! The watermark of an operator in an application with several tasks.
//!
//! Each input makes a [`Report`] per batch: a source of this task, every task that writes to a shuffle, and every partition of the
//! operator before. The watermark is the smallest of those that are not idle. An idle input may have died since its report, with
//! records waiting for it, so it is passed over only up to the time of that report (CL19).

use std::collections::BTreeMap;
use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_state::{Operator, PartitionGuard};
use serde::{Deserialize, Serialize};

use super::MarkSource;
use super::watermarks::{Mark, Reading};
use crate::exec::{Effect, Task};
use crate::rdd::RddEnv;
use crate::stream::Graph;
use crate::stream::state::{PartitionKeys, Salts, Stateful};

/// Maximum number of silent batches that event time catches up on. Batches that share a commit report together.
const PACE_LIMIT_BATCHES: u64 = 16;

/// Each input with the time by which its records are held back on the way, and its reading.
pub(super) type Readings = Vec<(Arc<MarkSource>, u64, Arc<Reading>)>;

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
}

/// How far an input has come. The default, for one that has never reported, holds the watermark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) watermark_ms: Option<u64>,
    pub(super) is_idle: bool,
    /// The time of the batch in which the sources were read.
    pub(super) as_of_ms: u64,
}

/// Combines reports into a watermark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Combined {
    watermark_ms: Option<u64>,
    /// The next watermark, and the batch time up to which idle inputs must report first.
    proposed: Option<(Option<u64>, u64)>,
    /// While all inputs are idle: the batch time up to which their silence has advanced the watermark.
    paced_until_ms: Option<u64>,
}

impl Combined {
    /// Advances over a batch, by `pace_ms` if all inputs are idle. Returns one report that stands for all.
    fn advance(&mut self, reports: &[Report], batch_ms: u64, pace_ms: u64) -> Report {
        let slowest_ms = reports.iter().filter(|report| !report.is_idle).map(|report| report.watermark_ms).min();
        let reached_ms = slowest_ms.unwrap_or_else(|| reports.iter().filter_map(|report| report.watermark_ms).max());
        let newest_ms = reports.iter().map(|report| report.as_of_ms).max().unwrap_or(batch_ms);
        let idle_until_ms = reports.iter().filter(|report| report.is_idle).map(|report| report.as_of_ms).min();
        let is_idle = slowest_ms.is_none();

        self.paced_until_ms = idle_until_ms.filter(|_| is_idle).map(|until_ms| {
            let earliest_ms = until_ms.saturating_sub(PACE_LIMIT_BATCHES * pace_ms);
            let from_ms = self.paced_until_ms.unwrap_or(until_ms).max(earliest_ms);
            let step_ms = until_ms.saturating_sub(from_ms).min(pace_ms);
            self.watermark_ms = self.watermark_ms.map(|watermark_ms| watermark_ms.saturating_add(step_ms));
            from_ms + step_ms
        });
        // The older proposal stays until it is confirmed. Otherwise an idle input that lags would never confirm any.
        for (proposed_ms, at_ms) in self.proposed.take().into_iter().chain([(reached_ms, newest_ms)]) {
            if idle_until_ms.is_none_or(|until_ms| until_ms >= at_ms) {
                self.watermark_ms = self.watermark_ms.max(proposed_ms.min(reached_ms));
            } else {
                self.proposed.get_or_insert((proposed_ms, at_ms));
            }
        }
        let as_of_ms = idle_until_ms.filter(|_| is_idle).unwrap_or(newest_ms);
        Report { watermark_ms: self.watermark_ms.min(reached_ms), is_idle, as_of_ms }
    }
}

/// What an operator, or the writer of a shuffle, remembers of its inputs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Progress {
    /// By the name of the input: the partitions of a source, or the newest report of each writer.
    inputs: BTreeMap<String, (Mark, Vec<Report>)>,
    combined: Combined,
}

/// The outcome of a batch.
pub(super) struct Advanced {
    /// Never goes back.
    pub(super) watermark_ms: Option<u64>,
    /// All inputs together.
    pub(super) report: Report,
    pub(super) held_back_by: Option<Arc<str>>,
}

impl Progress {
    /// Adds the state of the part `name` to a graph.
    pub(super) fn register(graph: &Graph<'_>, name: &str) -> Arc<Stateful<Progress>> {
        let state = Stateful::new::<(u8, u32)>(format!("{name}/progress").into(), "watermark");
        // Other tasks have other partitions and writers. The watermark stays until all of them have reported.
        state.divide.get_or_init(|| {
            |progress: &mut Progress, _, _| {
                let combined = Combined { watermark_ms: progress.combined.watermark_ms, ..Combined::default() };
                *progress = Progress { inputs: BTreeMap::new(), combined };
            }
        });
        graph.add_operator(state.clone());
        state
    }

    /// Advances the stored progress of a partition. All records of the batch must have been read.
    pub(super) fn advance_stored(
        state: &Operator<Progress>,
        salts: &Arc<Salts>,
        partition: usize,
        readings: &Readings,
        pace_ms: u64,
        env: &RddEnv,
        task: &Task,
    ) -> Result<Advanced> {
        let mut rows = state.partition(partition);
        let (hash, key) = PartitionKeys::new(salts, partition, env).key(&0_u8)?;
        let row = rows.slot(hash, &key);
        rows.load_misses()?;
        let mut progress = rows.get(row).cloned().unwrap_or_default();
        let advanced = progress.advance(readings, pace_ms, env);
        rows.put(row, Some(progress));
        task.stage(Staged(rows));
        Ok(advanced)
    }

    fn advance(&mut self, readings: &Readings, pace_ms: u64, env: &RddEnv) -> Advanced {
        self.inputs.retain(|name, _| readings.iter().any(|(source, ..)| *source.name == **name));
        let (mut all, mut slowest_ms, mut held_back_by) = (Vec::new(), Some(u64::MAX), None);
        for (source, held_ms, reading) in readings {
            let (mark, reports) = self.inputs.entry(source.name.to_string()).or_default();
            match source.kind {
                InputKind::Source { .. } if reading.is_unknown() => reports.resize(1, Report::default()),
                InputKind::Source { has_partitions } => {
                    mark.advance(source.settings, reading);
                    // A task that has none of the partitions has nothing to wait for.
                    let is_idle = (has_partitions && reading.is_empty()) || mark.slowest(source.settings).is_none();
                    let watermark_ms = mark.reached_ms(source.settings);
                    *reports = vec![Report { watermark_ms, is_idle, as_of_ms: env.batch.as_ms() }];
                }
                InputKind::Shuffle { tasks } => reading.update(reports, tasks as usize),
                InputKind::Operator => reading.update(reports, env.partitions),
            }
            for (writer, report) in reports.iter().enumerate() {
                let watermark_ms = report.watermark_ms.map(|watermark_ms| watermark_ms.saturating_sub(*held_ms));
                all.push(Report { watermark_ms, ..*report });
                if !report.is_idle && watermark_ms < slowest_ms {
                    slowest_ms = watermark_ms;
                    held_back_by = Some(match (source.kind, mark.slowest(source.settings)) {
                        (InputKind::Shuffle { .. }, _) => format!("task {writer} of {}", source.name).into(),
                        (_, Some(partition)) if !partition.is_empty() => partition.into(),
                        _ => source.name.clone(),
                    });
                }
            }
        }
        let report = self.combined.advance(&all, env.batch.as_ms(), pace_ms);
        Advanced { watermark_ms: self.combined.watermark_ms, report, held_back_by }
    }
}

struct Staged(PartitionGuard<Progress>);

impl Effect for Staged {
    fn keep(mut self: Box<Self>) -> Result<()> {
        Ok(self.0.commit_task()?)
    }

    fn undo(mut self: Box<Self>) {
        self.0.rollback_task();
    }
}
