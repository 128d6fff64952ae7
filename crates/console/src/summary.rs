//! What the facts of a [`Status`] mean: rates, delays, the slowest stage, and what a crash would cost.

use serde::{Deserialize, Serialize};

use crate::status::{Batch, Phase, Role, Stage, Status};
use crate::verdict::{Verdict, judge};

/// Number of batches that current figures are taken from. Few, so that a change shows after two or three batches.
const RECENT: usize = 5;
/// After so long without a commit, or two intervals if that is longer, all rates are zero.
const STALL_MS: u64 = 5000;

/// The figures that a reader wants, calculated from a [`Status`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// Whether the application keeps up, and if not, why.
    pub verdict: Verdict,
    /// Input records per second.
    pub records_per_second: f64,
    /// Input records since the start.
    pub records: u64,
    /// Age of the newest committed batch, if there is one. It is zero while nothing is to do.
    pub result_age_ms: Option<u64>,
    /// How long batches took, from the durable plan to the commit.
    pub delays: Delays,
    /// The part of the batch interval that batches need, 1.0 being all of it. Computing and committing overlap, so this
    /// is the longer of the two.
    pub load: f64,
    /// Records that are available and in no batch yet, if every source knows.
    pub records_behind: Option<u64>,
    /// Figures of each stage, in the order of [`Status::stages`].
    pub stages: Vec<StageFigures>,
    /// The operator or sink that takes most of a batch.
    pub slowest: Option<Slowest>,
    /// What a crash at this moment would cost.
    pub crash: CrashCost,
}

/// Total delays of the batches in [`Status::batches`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delays {
    /// Half of the batches took no longer.
    pub median_ms: u64,
    /// 99 of 100 batches took no longer.
    pub p99_ms: u64,
    /// The longest of the last ten minutes, also of a batch that has not ended.
    pub max_ms: u64,
}

/// The operator or sink that takes most of a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Slowest {
    /// Its name.
    pub name: String,
    /// Index of its stage in [`Status::stages`].
    pub stage: Option<usize>,
    /// Its time as a part of what all take, from 0 to 1.
    pub share: f64,
}

/// Current figures of a stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StageFigures {
    /// Records per second that a source brings in, or that an operator or a sink receives.
    pub records_per_second: f64,
    /// Time that it takes of each batch.
    pub busy_ms: f64,
    /// That time as a part of what all stages take, from 0 to 1.
    pub share: f64,
}

/// What a crash would cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CrashCost {
    /// Number of batches to compute again.
    pub batches: u64,
    /// Their records.
    pub records: u64,
    /// How long it would take from the start of a new process to the next result.
    pub takes_ms: u64,
}

impl Summary {
    /// Calculates the figures.
    pub fn of(status: &Status) -> Self {
        let recent = &status.batches[status.batches.len().saturating_sub(RECENT)..];
        let partitions = &status.partitions;
        let behind = partitions.iter().map(|partition| partition.records_behind).sum::<Option<u64>>();
        let mut summary = Summary {
            verdict: Verdict::default(),
            records_per_second: per_second(recent, status, |batch| batch.records),
            records: status
                .stages
                .iter()
                .filter(|stage| stage.role == Role::Source)
                .filter_map(|stage| stage.records_out)
                .sum(),
            result_age_ms: match status.cursors.committed_ms {
                _ if status.is_idle() => Some(0),
                0 => None,
                committed_ms => Some(status.now_ms.saturating_sub(committed_ms)),
            },
            delays: delays(status),
            load: if status.is_idle() { 0.0 } else { load(recent, status.batch_interval_ms) },
            records_behind: behind.filter(|_| !partitions.is_empty()),
            stages: stage_figures(status, recent),
            slowest: slowest(status, recent),
            crash: CrashCost {
                batches: status.uncommitted_batches,
                records: status.uncommitted_records,
                takes_ms: status.crash_cost_ms,
            },
        };
        summary.verdict = judge(status, &summary);
        summary
    }
}

/// Returns a sum over batches per second. Batches that were computed faster than their interval, as after downtime,
/// count by the time that they really took.
fn per_second(recent: &[Batch], status: &Status, of: impl Fn(&Batch) -> u64) -> f64 {
    let (Some(first), Some(last), false) = (recent.first(), recent.last(), status.is_idle()) else { return 0.0 };
    let has_stalled = status.now_ms.saturating_sub(last.end_ms) > STALL_MS.max(2 * status.batch_interval_ms);
    if has_stalled || status.phase == Phase::Stopped {
        return 0.0;
    }
    let took_ms = match recent.len() {
        1 => status.batch_interval_ms,
        // Between the ends, the first batch's records are not included.
        _ => last.end_ms.saturating_sub(first.end_ms),
    };
    let counted = if recent.len() == 1 { recent } else { &recent[1..] };
    counted.iter().map(of).sum::<u64>() as f64 * 1000.0 / took_ms.max(1) as f64
}

fn load(recent: &[Batch], interval_ms: u64) -> f64 {
    let mean = |of: fn(&Batch) -> u64| recent.iter().map(of).sum::<u64>() as f64 / recent.len().max(1) as f64;
    let longer = mean(|batch| batch.computed_ms).max(mean(|batch| batch.committed_in_ms));
    longer / interval_ms.max(1) as f64
}

/// Returns the mean time of each operator and sink per batch, and the sum of all.
fn busy(recent: &[Batch]) -> (Vec<(&str, f64)>, f64) {
    let mut times: Vec<(&str, f64)> = Vec::new();
    for busy in recent.iter().flat_map(|batch| &batch.busy) {
        let mean_ms = busy.busy_ms / recent.len() as f64;
        match times.iter_mut().find(|(name, _)| *name == busy.name) {
            Some((_, sum)) => *sum += mean_ms,
            None => times.push((&busy.name, mean_ms)),
        }
    }
    let all = times.iter().map(|(_, ms)| ms).sum();
    (times, all)
}

fn slowest(status: &Status, recent: &[Batch]) -> Option<Slowest> {
    let (times, all) = busy(recent);
    let (name, ms) = times.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)).filter(|(_, ms)| *ms > 0.0)?;
    Some(Slowest { name: name.to_owned(), stage: status.stage_of(name), share: ms / all })
}

fn stage_figures(status: &Status, recent: &[Batch]) -> Vec<StageFigures> {
    let (times, all) = busy(recent);
    let figures = |(index, stage): (usize, &Stage)| {
        let busy_ms = times.iter().filter(|(name, _)| status.stage_of(name) == Some(index)).map(|(_, ms)| ms).sum();
        let records = |batch: &Batch| match stage.role {
            Role::Source => batch.inputs.iter().find(|(source, _)| *source == stage.name).map_or(0, |input| input.1),
            _ => batch.busy.iter().find(|busy| busy.name == stage.name).map_or(0, |busy| busy.records),
        };
        StageFigures {
            records_per_second: per_second(recent, status, records),
            busy_ms,
            share: if all > 0.0 { busy_ms / all } else { 0.0 },
        }
    };
    status.stages.iter().enumerate().map(figures).collect()
}

fn delays(status: &Status) -> Delays {
    let mut delays: Vec<u64> =
        status.batches.iter().map(|batch| batch.waited_ms + batch.computed_ms + batch.committed_in_ms).collect();
    delays.sort_unstable();
    // The smallest delay that the given part of the batches does not exceed.
    let at =
        |percent: usize| delays.get((delays.len() * percent).div_ceil(100).max(1) - 1).copied().unwrap_or_default();
    Delays { median_ms: at(50), p99_ms: at(99), max_ms: status.worst_delay_ms.max(status.overdue_ms()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::{Busy, Cursors, Partition};

    /// An application with batches of 1 s, of which `busy_ms` go into an operator without a name and into `counts`.
    fn status(batches: u64, busy_ms: [f64; 2]) -> Status {
        let batch = |n: u64| Batch {
            time_ms: n * 1000,
            end_ms: n * 1000 + 500,
            records: 100,
            waited_ms: n,
            computed_ms: (busy_ms[0] + busy_ms[1]) as u64,
            committed_in_ms: 10,
            busy: [("lines.map", busy_ms[0]), ("counts", busy_ms[1])]
                .map(|(name, busy_ms)| Busy { name: name.into(), busy_ms, records: 50 })
                .into(),
            inputs: vec![("lines".into(), 100)],
            ..Batch::default()
        };
        let stage = |name: &str, role| Stage { name: name.into(), role, ..Stage::default() };
        Status {
            now_ms: batches * 1000 + 600,
            batch_interval_ms: 1000,
            cursors: Cursors { checkpoint_ms: 7000, committed_ms: batches * 1000, planned_ms: batches * 1000 },
            stages: vec![stage("lines", Role::Source), stage("counts", Role::Operator)],
            batches: (1..=batches).map(batch).collect(),
            ..Status::default()
        }
    }

    #[test]
    fn rates_are_of_the_newest_batches_and_shares_add_up() {
        let summary = Summary::of(&status(10, [100.0, 300.0]));
        assert_eq!(summary.records_per_second, 100.0);
        assert_eq!(summary.stages.iter().map(|stage| stage.records_per_second).collect::<Vec<_>>(), [100.0, 50.0]);
        assert_eq!((summary.stages[0].share, summary.stages[1].share), (0.25, 0.75));
        assert_eq!(summary.slowest, Some(Slowest { name: "counts".into(), stage: Some(1), share: 0.75 }));
        let unnamed = Summary::of(&status(10, [300.0, 100.0])).slowest;
        assert_eq!(unnamed.map(|slowest| (slowest.name, slowest.stage)), Some(("lines.map".into(), Some(0))));
        assert_eq!(summary.load, 0.4);
        assert_eq!(summary.result_age_ms, Some(600));
    }

    #[test]
    fn a_stall_has_no_rate_and_is_the_worst_delay() {
        let stalled = Status { now_ms: 85_000, active_ms: 85_000, missed_batches: 75, ..status(10, [100.0, 300.0]) };
        let summary = Summary::of(&stalled);
        assert_eq!(
            (summary.records_per_second, summary.result_age_ms, summary.delays.max_ms),
            (0.0, Some(75_000), 74_000)
        );
    }

    #[test]
    fn a_start_that_waits_has_no_results() {
        let waiting = Status { now_ms: 60_000, active_ms: 60_000, ..Status::default() };
        assert_eq!(Summary::of(&waiting).result_age_ms, None);
    }

    #[test]
    fn percentiles_are_values_that_occurred() {
        let delays = Summary::of(&status(100, [0.0, 0.0])).delays;
        assert_eq!(delays, Delays { median_ms: 60, p99_ms: 109, max_ms: 0 });
    }

    #[test]
    fn an_application_without_batches_has_no_figures_and_no_panic() {
        let summary = Summary::of(&Status::default());
        assert_eq!((summary.records_per_second, summary.slowest, summary.records_behind), (0.0, None, None));
    }

    #[test]
    fn records_behind_are_unknown_if_one_partition_does_not_know() {
        let partition = |records_behind| Partition { records_behind, ..Partition::default() };
        let behind = |partitions| Summary::of(&Status { partitions, ..Status::default() }).records_behind;
        assert_eq!(behind(vec![partition(Some(3)), partition(Some(4))]), Some(7));
        assert_eq!(behind(vec![partition(Some(3)), partition(None)]), None);
    }
}
