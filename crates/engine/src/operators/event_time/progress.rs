//! The watermark of an operator in an application with several tasks.
//!
//! Each input makes a [`Report`] per batch: a source of this task, every task that writes to a shuffle, and every partition of the
//! operator before. The watermark is the smallest of those that are not idle. An idle input may have died since its report, with
//! records waiting for it, so it is passed over only up to the time of that report (CL19).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::inputs::{Advanced, InputKind, Inputs, Origin};
use super::mark::Mark;
use super::reading::Report;
use super::safeguards::{Proposal, Safeguards, confirm};
use crate::graph::Graph;
use crate::operators::state::Stateful;

/// Follows the name of an operator or a shuffle in that of its [`Progress`].
pub(crate) const PROGRESS: &str = "/progress";
/// Maximum number of silent batches that event time catches up on. Batches that share a commit report together.
const PACE_LIMIT_BATCHES: u64 = 16;

/// Combines reports into a watermark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Combined {
    watermark_ms: Option<u64>,
    /// Waits for the reports of idle inputs.
    proposed: Proposal,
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
        self.watermark_ms = self.watermark_ms.max(confirm(&mut self.proposed, reached_ms, newest_ms, idle_until_ms));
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

impl Progress {
    /// Adds the state of the part `name` to a graph.
    pub(super) fn register(graph: &Graph<'_>, name: &str) -> Arc<Stateful<Progress>> {
        let state = Stateful::new::<(u8, u32)>(format!("{name}{PROGRESS}").into(), "watermark");
        // Other tasks have other partitions and writers. The watermark stays until all of them have reported.
        state.divide.get_or_init(|| {
            Box::new(|table: &Stateful<Progress>, heritage| {
                table.rebuild(heritage, &mut |_, parents| {
                    let rows = parents
                        .into_iter()
                        .flat_map(|(_, rows)| rows)
                        .map(|(key, row)| (key, row.combined.watermark_ms));
                    let anew = |watermark_ms| Progress {
                        inputs: BTreeMap::new(),
                        combined: Combined { watermark_ms, ..Combined::default() },
                    };
                    Ok(Vec::from_iter(rows.min().map(|(key, watermark_ms)| (key, anew(watermark_ms)))))
                })
            })
        });
        graph.add_operator(state.clone());
        state
    }

    /// Advances over a batch, by `pace_ms` if all inputs are idle. All records of the batch must have been read.
    pub(super) fn advance(&mut self, inputs: &Inputs, guards: &mut Safeguards, pace_ms: u64) -> Advanced {
        let env = &inputs.env;
        self.inputs.retain(|name, _| inputs.has(name));
        let (mut all, mut slowest_ms, mut held_back_by) = (Vec::new(), Some(u64::MAX), None);
        for (Origin { source, held_ms }, reading) in &inputs.readings {
            let (mark, reports) = self.inputs.entry(source.name.to_string()).or_default();
            match source.kind {
                InputKind::Source { .. } if reading.is_unknown() => reports.resize(1, Report::default()),
                InputKind::Source { has_partitions } => {
                    let guards = inputs.advance_source(source, reading, mark, guards);
                    // A task that has none of the partitions has nothing to wait for.
                    let is_idle = (has_partitions && reading.is_empty()) || mark.slowest(source.settings).is_none();
                    let watermark_ms = mark.reached_ms(source.settings).min(guards.confirmed_ms);
                    // Another task can plan the same batch a moment after the survey, which therefore covers only earlier ones.
                    let surveyed_ms = guards.surveyed_ms.filter(|_| is_idle);
                    let as_of_ms = surveyed_ms.map_or(env.batch.as_ms(), |at_ms| at_ms.saturating_sub(1));
                    *reports = vec![Report { watermark_ms, is_idle, as_of_ms }];
                }
                InputKind::Shuffle { tasks } => reading.update(reports, tasks as usize),
                InputKind::Operator | InputKind::Limit { .. } => reading.update(reports, env.partitions),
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
        if guards.awaits_idle(inputs.in_silence, all.iter().all(|report| report.is_idle), env.interval_ms) {
            all.iter_mut().for_each(|report| report.is_idle &= report.watermark_ms.is_none());
        }
        let report = self.combined.advance(&all, env.batch.as_ms(), pace_ms);
        Advanced { watermark_ms: self.combined.watermark_ms, report, held_back_by, ended_ms: None }
    }
}
