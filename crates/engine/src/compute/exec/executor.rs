//! Runs stages in the order of their dependencies.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::pool::Pool;
use super::pool::{as_task, refuse_in_task};
use super::reports::TaskReports;
use super::speculate::{Speculation, race};
use super::stage::{Outcome, Stage, try_task};
use millpond_connector::error::{Error, Result};
use millpond_connector::time::BatchTime;
use std::time::{Duration, Instant};

/// Runs the tasks of one context.
pub(crate) struct Executor {
    pub(crate) pool: Arc<Pool>,
    /// Maximum number of attempts per task.
    pub(crate) max_attempts: u32,
    /// Number of attempts of the last failed task.
    pub(crate) failed_attempts: AtomicU32,
    /// Whether the pipeline has accumulators. If so, `Rdd`s passed to users' functions are cached, so that they count
    /// once.
    pub(crate) has_accumulators: bool,
    pub(crate) speculation: Option<Speculation>,
    /// How long the operators have run since a batch began.
    pub(crate) reports: Arc<TaskReports>,
    /// Whether the current batch was missed, and has no input.
    pub(crate) is_missed: AtomicBool,
    /// Whether waking other threads would be a large part of the current batch and of its interval.
    pub(crate) is_small: AtomicBool,
}

impl Executor {
    pub(crate) fn new(pool: Arc<Pool>, max_attempts: u32) -> Self {
        Executor {
            pool,
            max_attempts,
            failed_attempts: AtomicU32::new(0),
            has_accumulators: false,
            speculation: None,
            reports: Arc::default(),
            is_missed: AtomicBool::new(false),
            is_small: AtomicBool::new(false),
        }
    }

    /// Returns whether idle tasks are left out. Only missed batches come so fast that this pays.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.is_missed.load(Ordering::Relaxed)
    }
}

/// Runs `stages` and their dependencies, each once.
pub(crate) fn run_stages(executor: &Executor, batch: BatchTime, stages: Vec<Arc<dyn Stage>>) -> Result<()> {
    // An explicit stack, because a long lineage could overflow the thread's stack.
    let mut stack: Vec<(Arc<dyn Stage>, bool)> = stages.into_iter().rev().map(|stage| (stage, false)).collect();
    while let Some((stage, expanded)) = stack.pop() {
        if stage.done().load(Ordering::Acquire) && !stage.spent() {
            continue;
        }
        if expanded {
            run_stage(executor, batch, &stage)?;
            stage.done().store(true, Ordering::Release);
        } else {
            let dependencies = stage.dependencies();
            stack.push((stage, true));
            stack.extend(dependencies.into_iter().rev().map(|stage| (stage, false)));
        }
    }
    Ok(())
}

fn run_stage(executor: &Executor, batch: BatchTime, stage: &Arc<dyn Stage>) -> Result<()> {
    let span = tracing::debug_span!("stage", tasks = stage.tasks());
    let _entered = span.enter();
    let is_quick =
        executor.is_catching_up() || executor.is_small.load(Ordering::Relaxed) && executor.speculation.is_none();
    let first = if is_quick { run_here(executor, batch, &**stage)? } else { 0 };
    if first == stage.tasks() {
        return Ok(());
    }
    if let Some(speculation) = executor.speculation
        && first == 0
        && stage.tasks() > 1
        && stage.can_race()
    {
        return race(&executor.pool, executor.max_attempts, speculation, batch, stage, &executor.reports).map_err(
            |(attempts, error)| {
                executor.failed_attempts.store(attempts, Ordering::Relaxed);
                error
            },
        );
    }
    let failure: Arc<Mutex<Option<Error>>> = Arc::default();
    let failed = Arc::new(AtomicBool::new(false));
    let attempts_made = Arc::new(AtomicU32::new(0));
    let max_attempts = executor.max_attempts;
    let work = {
        let (stage, failure, failed) = (stage.clone(), failure.clone(), failed.clone());
        let (attempts_made, reports) = (attempts_made.clone(), executor.reports.clone());
        move |partition| {
            if let Outcome::Failed { attempts, error } =
                try_task(&*stage, batch, first + partition, max_attempts, &failed, None, &reports)
            {
                failed.store(true, Ordering::Relaxed);
                attempts_made.store(attempts, Ordering::Relaxed);
                failure.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(error);
            }
        }
    };
    executor.reports.waited(executor.pool.for_each(stage.tasks() - first, work)?);
    executor.failed_attempts.store(attempts_made.load(Ordering::Relaxed), Ordering::Relaxed);
    let failure = failure.lock().unwrap_or_else(PoisonError::into_inner).take();
    failure.map_or(Ok(()), Err)
}

/// Runs the tasks that are not idle on this thread, until it is worth waking others. Returns the first task that is left.
fn run_here(executor: &Executor, batch: BatchTime, stage: &dyn Stage) -> Result<usize> {
    const WORTH_THREADS: Duration = Duration::from_millis(1);
    refuse_in_task()?;
    let (mut began, failed) = (None, AtomicBool::new(false));
    for partition in (0..stage.tasks()).filter(|partition| !(executor.is_catching_up() && stage.skip(*partition))) {
        // A single thread gains nothing, and a simulation must not depend on the time.
        if executor.pool.threads() > 1 && began.get_or_insert_with(Instant::now).elapsed() > WORTH_THREADS {
            return Ok(partition);
        }
        let outcome =
            as_task(|| try_task(stage, batch, partition, executor.max_attempts, &failed, None, &executor.reports));
        if let Outcome::Failed { attempts, error } = outcome {
            executor.failed_attempts.store(attempts, Ordering::Relaxed);
            return Err(error);
        }
    }
    Ok(stage.tasks())
}
