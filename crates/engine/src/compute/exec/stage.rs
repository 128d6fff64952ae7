//! Stages: sets of independent tasks, each with a limited number of attempts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::reports::{TaskReports, Trial};
use super::task::{Failed, Task};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::printable;
use millpond_connector::time::BatchTime;

/// Pause before the next attempt of a task that has said "later". Its batch has longer ones, but they cost a recovery.
const LATER_PAUSE: Duration = Duration::from_millis(100);

/// A set of independent tasks.
pub(crate) trait Stage: Send + Sync {
    /// Returns the stages whose results these tasks read.
    fn dependencies(&self) -> Vec<Arc<dyn Stage>>;

    fn tasks(&self) -> usize;

    /// Runs the task of `task.partition`. Called again after a failure.
    fn run(&self, task: &Task) -> Result<()>;

    /// Counts a task of a missed batch as done if it would have no records and no effects. Returns whether it has.
    fn skip(&self, _partition: usize) -> bool {
        false
    }

    /// Returns whether a failed task can be retried. If not, its input is gone, because it was consumed and depends on
    /// state that has changed since. The batch must then be recovered.
    fn can_retry(&self) -> bool;

    /// Returns whether two attempts of a task may run at the same time. This requires that no keyed state is in its
    /// lineage and that all its external effects are staged or guarded by [`Task::claims`].
    fn can_race(&self) -> bool {
        false
    }

    /// Whether the stage has run; set once by [`run_stages`](super::run_stages).
    fn done(&self) -> &AtomicBool;

    /// Returns whether an earlier reader has taken the results and they can be recomputed. The stage then runs again.
    fn spent(&self) -> bool {
        false
    }
}

/// The result of a task's attempts.
pub(super) enum Outcome {
    Won,
    /// Another attempt won, or the stage has failed.
    Lost,
    Failed {
        attempts: u32,
        error: Error,
    },
}

/// Runs a task, with a limited number of attempts.
pub(super) fn try_task(
    stage: &dyn Stage,
    batch: BatchTime,
    partition: usize,
    max_attempts: u32,
    failed: &AtomicBool,
    claim: Option<&Arc<AtomicBool>>,
    reports: &Arc<TaskReports>,
) -> Outcome {
    let (mut attempt, mut is_at_fault) = (1, false);
    while attempt <= max_attempts {
        if failed.load(Ordering::Relaxed) {
            return Outcome::Lost;
        }
        let mut task = Task::new(batch, partition).with_claim(claim.cloned()).with_reports(reports);
        task.attempts = attempt;
        task.trace = (std::mem::take(&mut is_at_fault) && attempt == max_attempts).then(Default::default);
        let trace = task.trace.clone();
        let Failed { error, has_left_half } = match task.attempt(|task| stage.run(task)) {
            Ok(true) => return Outcome::Won,
            Ok(false) => return Outcome::Lost,
            Err(failed) => failed,
        };
        if trace.is_some_and(|trace| trace.has_passed.get()) && !has_left_half {
            continue;
        }
        // Retrying does not help if the context is stopped or a setting is wrong.
        let hopeless = has_left_half
            || matches!(
                error.kind(),
                ErrorKind::Stopped | ErrorKind::Configuration | ErrorKind::Restore | ErrorKind::Restart
            );
        let is_searched = || reports.trial().is_some_and(|trial| trial != Trial::Hopeful || error.is_of_record());
        if attempt < max_attempts && !hopeless && stage.can_retry() && !is_searched() {
            is_at_fault = error.kind() == ErrorKind::Program;
            tracing::warn!(error = %printable::lines(&error), attempt, "a task failed and is tried again");
            reports.retried();
            if error.is_later() {
                std::thread::sleep(LATER_PAUSE);
            }
            attempt += 1;
            continue;
        }
        return Outcome::Failed { attempts: attempt, error };
    }
    Outcome::Lost
}
