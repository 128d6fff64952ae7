//! The compute thread of the driver, which computes batches and freezes state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::Sender;
use millpond_connector::incidents::{Counted, Incidents};
use millpond_state::{Frozen, StateStore};

use super::pieces::Pieces;
use super::questions::Reading;
use crate::compute::exec::{Accumulator, Executor, Pool, Reported, TaskReports, Trial, accumulator};
use crate::compute::rdd::{PERSIST_MEMORY_BYTES, RddEnv, Storage};
use crate::graph::key_forms::JoinedKeys;
use crate::graph::output::{BatchOutputs, Output, OutputTarget};
use crate::graph::pacing::NextDue;
use crate::graph::run::BatchRun;
use crate::graph::source::Input;
use crate::observe::listen::{Bus, Event, OutputOperationInfo};
use crate::observe::metrics::{Metrics, OperatorState};
use crate::operators::calls::{AfterCommit, CallBook};
use crate::operators::program::Program;
use crate::operators::stale_keys::{OpenSchedule, sweep};
use crate::protocol::BatchTimes;
use crate::protocol::settings::{SHARDS, Settings};
use crate::runtime::mailbox::Message;
use crate::storage::directory::Directory;
use crate::storage::results::OpenResult;
use crate::threads::actor::Runtime;
use crate::threads::aside::on_threads;
use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::time::BatchTime;

/// Interval between two looks at the sizes of the state.
const STATE_INTERVAL_MS: u64 = 1000;
/// Up to these limits, a stage begins on the compute thread.
const SMALL_RECORDS: u64 = 256;
const SMALL_INTERVAL_MS: u64 = 5;

/// Messages to the compute thread.
pub(crate) enum Compute {
    /// A batch, and how to report its output operations to listeners, if at all.
    Batch(Job, Option<ListenerClock>),
    /// A batch of a search, and where its report goes.
    Trial(Job, Trial, Sender<Computed>),
    Freeze {
        incarnation: u64,
        store: StateStore,
        batch: BatchTime,
    },
    Read(Reading),
    /// Answered once all earlier jobs are done and their state is released.
    Barrier(Sender<()>),
}

/// A batch to compute.
pub(crate) struct Job {
    /// Recovery epoch; reports from earlier epochs are ignored.
    pub(crate) incarnation: u64,
    pub(crate) store: StateStore,
    pub(crate) times: BatchTimes,
    pub(crate) elapsed_ms: u64,
    pub(crate) records: u64,
    /// The sources of which it has requests, if one that fails may be left out.
    pub(crate) requests: Vec<Arc<str>>,
    /// The driver wants to know when the operators are due.
    pub(crate) looks_ahead: bool,
    /// Of the missed batches, only those for which an operator is due have to be computed.
    pub(crate) may_skip: bool,
    /// Removed keys leave the schedules of timers before it begins.
    pub(crate) sweeps: bool,
    pub(crate) pieces: Option<Pieces>,
    /// No checkpoint is under way, so pieces may write to the database.
    pub(crate) has_database: bool,
    /// A reader may have seen its results.
    pub(crate) is_fixed: bool,
    pub(crate) legacy: Arc<millpond_connector::Legacy>,
    pub(crate) incidents: Incidents,
    /// What the sources have noted when they read the plan.
    pub(crate) noted: Vec<Counted>,
    pub(crate) inputs: Vec<Input>,
    /// Inputs for a batch without records.
    pub(crate) empty: Vec<Input>,
    pub(crate) targets: Vec<Arc<OutputTarget>>,
    /// Takes the rows that it changes.
    pub(crate) result: Option<Arc<OpenResult>>,
}

/// Settings for reporting output operations to listeners.
#[derive(Clone, Copy)]
pub(crate) struct ListenerClock {
    /// Offset that the driver adds to the clock.
    pub(crate) clock_offset_ms: i64,
}

/// Reports from the compute thread.
pub(crate) enum Computed {
    Batch {
        batch: BatchTime,
        /// Number of records for each sink.
        sent: Vec<u64>,
        /// Amounts added by the batch, per accumulator.
        added: Vec<i64>,
        over_limit: bool,
        /// How long a thread would take to read the changed keys that were in memory.
        unread: Duration,
        /// What the tasks have reported.
        reported: Box<Reported>,
        /// Sizes of the operators' state, about once per second.
        state: Option<Vec<OperatorState>>,
        /// When an operator needs its next batch; 0 if that is unknown.
        due_ms: u64,
    },
    Frozen {
        batch: BatchTime,
        frozen: Frozen,
    },
    Failed {
        batch: BatchTime,
        attempts: u32,
        error: Error,
    },
}

/// One computation of a batch.
pub(super) struct Attempt {
    /// An error comes with the number of times that its task was tried.
    pub(super) outcome: Result<(), (u32, Error)>,
    pub(super) reported: Reported,
}

/// The parts of the graph and the settings that the compute thread needs.
pub(crate) struct BatchRunner {
    before_outputs: Vec<Box<dyn Output>>,
    outputs: Vec<Box<dyn Output>>,
    /// The operators whose keys no error shows.
    hidden: Arc<[Arc<str>]>,
    /// Maintenance of windows and tables, run after the outputs.
    upkeep: Vec<Box<dyn Output>>,
    swept: Vec<OpenSchedule>,
    joins: Vec<JoinedKeys>,
    pub(super) outside: Arc<CallBook>,
    pub(super) after_commit: Vec<Arc<dyn AfterCommit>>,
    pub(super) executor: Arc<Executor>,
    zero: BatchTime,
    is_divided: bool,
    interval_ms: u64,
    partitions: usize,
    shards: u16,
    every_batch: bool,
    schedules: Vec<NextDue>,
    bus: Arc<Bus>,
    metrics: Arc<Metrics>,
    clock: Arc<dyn Clock>,
    accumulators: Arc<[Accumulator]>,
    storage: Arc<Storage>,
    /// When the sizes of the state are due again.
    next_state_ms: AtomicU64,
}

impl BatchRunner {
    /// Takes the outputs and the window maintenance from the graph, and starts the task pool.
    pub(crate) fn new(
        parts: &mut Program,
        settings: &Settings,
        directory: &Directory,
        zero: BatchTime,
        clock: Arc<dyn Clock>,
        (bus, metrics): (Arc<Bus>, Arc<Metrics>),
        shared: Option<Arc<Pool>>,
    ) -> Result<Self> {
        let pool = match shared {
            Some(shared) => shared,
            None => Arc::new(Pool::new(settings.threads(), &settings.application)?),
        };
        let mut executor = Executor::new(pool, settings.task_attempts);
        executor.has_accumulators = !parts.graph.accumulators.is_empty();
        executor.speculation = settings.speculation;
        executor.reports = Arc::new(TaskReports::new(
            parts.calls.outside.signals.watch.clone(),
            parts.graph.shared_by_sinks.get(),
            settings.shows_keys,
        ));
        Ok(BatchRunner {
            before_outputs: std::mem::take(&mut parts.graph.before_outputs),
            outputs: std::mem::take(&mut parts.graph.outputs),
            hidden: parts
                .state
                .readable
                .iter()
                .filter(|state| state.is_hidden())
                .map(|state| state.name.clone())
                .collect(),
            upkeep: std::mem::take(&mut parts.graph.upkeep),
            swept: std::mem::take(&mut parts.state.schedules),
            joins: std::mem::take(&mut parts.graph.joins),
            outside: parts.calls.outside.clone(),
            after_commit: parts.calls.after_commit.clone(),
            executor: Arc::new(executor),
            zero,
            is_divided: parts.graph.is_divided,
            interval_ms: settings.interval_ms(),
            partitions: directory.partitions(),
            shards: SHARDS,
            schedules: std::mem::take(&mut parts.graph.batch_needs.schedules),
            every_batch: parts.graph.needs_every_batch || parts.graph.longest_slide_ms > 0,
            bus,
            metrics,
            clock,
            accumulators: parts.graph.accumulators.clone().into(),
            storage: Arc::new(Storage::new(directory.spill_path(), PERSIST_MEMORY_BYTES)),
            next_state_ms: AtomicU64::new(0),
        })
    }

    /// Does a job, and returns its report for the driver.
    pub(crate) fn run(&self, job: Compute, runtime: &Runtime) -> Option<Message> {
        let (incarnation, computed) = match job {
            Compute::Barrier(done) => {
                let _ = done.send(());
                return None;
            }
            Compute::Read(reading) => return Some(Message::Read(reading.run(runtime))),
            Compute::Batch(job, listener_clock) => (job.incarnation, self.batch(job, listener_clock, None)),
            Compute::Trial(job, trial, done) => {
                let _ = done.send(self.batch(job, None, Some(trial)));
                return None;
            }
            Compute::Freeze { incarnation, store, batch } => {
                let report = match self.freeze(&store, batch) {
                    Ok(frozen) => Computed::Frozen { batch, frozen },
                    Err(error) => Computed::Failed { batch, attempts: 1, error },
                };
                (incarnation, report)
            }
        };
        Some(Message::Computed(incarnation, computed))
    }

    fn batch(&self, job: Job, listener_clock: Option<ListenerClock>, trial: Option<Trial>) -> Computed {
        let Job { store, times, targets, .. } = &job;
        let is_awaited = self.interval_ms <= SMALL_INTERVAL_MS || !job.requests.is_empty();
        self.executor.is_small.store(job.records <= SMALL_RECORDS && is_awaited, Ordering::Relaxed);
        let span = tracing::info_span!("batch", time = %times.last);
        let _entered = span.enter();
        let log_changes = || {
            if let Some(result) = job.result.clone() {
                store.log_changes(Arc::new(move |parts| result.add_changes(parts)));
            }
        };
        let mut swept = Ok(());
        if job.sweeps {
            log_changes();
            swept = caught(|| sweep(&self.swept, store, self.executor.pool.threads()));
        }
        // Each batch of the range reads the previous one's changes, so they must stay in memory. The range was
        // planned because they fitted, but the memory limit may have been lowered since.
        store.hold_changes(self.is_several(*times) || job.pieces.is_some() && !job.has_database);
        let attempt = |trial| {
            log_changes();
            self.attempt(&job, targets.clone(), listener_clock, trial)
        };
        let Attempt { outcome, mut reported } = match swept {
            Err(error) => Attempt { outcome: Err((1, error)), reported: Reported::default() },
            Ok(()) if job.requests.is_empty() => attempt(trial),
            Ok(()) => self.without_failing_requests(&job, &attempt),
        };
        store.end_changes();
        store.computed(times.last.as_ms());
        reported.output_bytes = targets.iter().map(|target| target.largest_bytes()).max().unwrap_or(0);
        let computed = match outcome {
            Ok(()) => Computed::Batch {
                batch: times.last,
                sent: targets.iter().map(|target| target.sent()).collect(),
                added: self.accumulators.iter().map(Accumulator::added).collect(),
                over_limit: store.over_limit(),
                unread: store.take_unread_time(),
                reported: Box::new(reported),
                state: self.state(store),
                due_ms: self.due_ms(times.last, job.looks_ahead),
            },
            Err((attempts, error)) => Computed::Failed { batch: times.last, attempts, error },
        };
        // The input can have types of the user.
        guard::call_or_log(Place::Drop, "a record", || drop(job));
        computed
    }

    pub(super) fn attempt(
        &self,
        job: &Job,
        targets: Vec<Arc<OutputTarget>>,
        listener_clock: Option<ListenerClock>,
        trial: Option<Trial>,
    ) -> Attempt {
        let (outputs, times, reports) = (BatchOutputs { targets }, job.times, &self.executor.reports);
        self.outside.occasion().piece = None;
        reports.inherited.begin_batch(job.legacy.clone());
        self.accumulators.iter().for_each(Accumulator::begin_batch);
        reports.on_failure(trial, &self.hidden);
        // Dropping the batch's data can run user code too, so it happens inside.
        let compute = || {
            let incidents = Incidents::here();
            incidents.keep(job.noted.clone());
            reports.count_with(incidents);
            // Listeners get one event for the whole range, with its last time.
            let listener_clock = listener_clock.map(|listener_clock| (listener_clock, times.last));
            caught(|| {
                self.compute_missed(times, job.may_skip, &job.empty, &outputs)?;
                self.compute_pieces(job, times.last, &outputs)?;
                self.compute_one(times.last, job.inputs.clone(), Some(job.elapsed_ms), &outputs, listener_clock)
            })?;
            // A replay cannot be refused, so only new batches are checked.
            if !job.is_fixed {
                self.accumulators.iter().try_for_each(Accumulator::check_strays)?;
                self.joins.iter().try_for_each(JoinedKeys::check)?;
                job.store.check_key_types()?;
            }
            Ok(())
        };
        let (outcome, noted) = reports.watch.during(times.last, || job.incidents.watch(compute));
        let mut reported = reports.take();
        reported.noted = noted;
        self.metrics.tasks(reported.retries, reported.second_attempts);
        // A function that failed outside a task, in for_each_rdd, was tried once.
        let attempts = || self.executor.failed_attempts.swap(0, Ordering::Relaxed).max(1);
        Attempt { outcome: outcome.map_err(|error| (attempts(), error)), reported }
    }

    /// Returns the sizes of the operators' state if the last ones are a second old. No task is running.
    fn state(&self, store: &StateStore) -> Option<Vec<OperatorState>> {
        let now_ms = self.clock.now_ms();
        if now_ms < self.next_state_ms.load(Ordering::Relaxed) {
            return None;
        }
        self.next_state_ms.store(now_ms + STATE_INTERVAL_MS, Ordering::Relaxed);
        // Only figures for people: an error will come up where it matters.
        Some(OperatorState::of(store.statistics().ok()?, &store.notable_keys()))
    }

    fn freeze(&self, store: &StateStore, batch: BatchTime) -> Result<Frozen> {
        let threads = self.executor.pool.threads();
        Ok(store.freeze(batch.as_ms(), &|count, work| on_threads(threads, count, work))?)
    }

    fn compute_missed(&self, times: BatchTimes, may_skip: bool, empty: &[Input], outputs: &BatchOutputs) -> Result<()> {
        let mut time = times.first;
        while self.is_several(times) && time < times.last {
            self.compute_one(time, empty.to_vec(), None, outputs, None)?;
            let due_ms = if may_skip && !self.is_divided { self.due_ms(time, true) } else { 0 };
            let quiet_ms = due_ms.min(times.last.as_ms()).saturating_sub(time.as_ms());
            time = BatchTime::from_ms(time.as_ms() + quiet_ms.max(1).next_multiple_of(times.interval_ms));
        }
        Ok(())
    }

    /// Returns whether other batches of the range than the last one can have results.
    fn is_several(&self, times: BatchTimes) -> bool {
        self.every_batch && times.first < times.last
    }

    pub(super) fn env(&self, batch: BatchTime) -> RddEnv {
        RddEnv {
            executor: self.executor.clone(),
            batch,
            zero: self.zero,
            has_common_zero: self.is_divided && !self.executor.reports.inherited.of_batch().batches.has_own_zero,
            interval_ms: self.interval_ms,
            partitions: self.partitions,
            shards: self.shards,
            data_set: false,
            storage: self.storage.clone(),
        }
    }

    /// An operator that cannot tell is due, and its next batch meets the error.
    fn due_ms(&self, batch: BatchTime, looks_ahead: bool) -> u64 {
        let due_ms = |next: &NextDue| if looks_ahead { next(&self.env(batch)).unwrap_or(0) } else { 0 };
        self.schedules.iter().map(due_ms).fold(u64::MAX, u64::min)
    }

    pub(super) fn compute_one(
        &self,
        batch: BatchTime,
        inputs: Vec<Input>,
        elapsed_ms: Option<u64>,
        outputs: &BatchOutputs,
        listener_clock: Option<(ListenerClock, BatchTime)>,
    ) -> Result<()> {
        self.executor.is_missed.store(elapsed_ms.is_none(), Ordering::Relaxed);
        self.executor.reports.drop_kept();
        let run = BatchRun::new(Arc::new(self.env(batch)), inputs, elapsed_ms);
        let run_all = |parts: &[Box<dyn Output>]| {
            parts.iter().try_for_each(|part| {
                self.executor.reports.watch.enter(part.name())?;
                caught(|| part.run(&run, outputs)).map_err(|error| blame(error, "operator", part.name()))
            })
        };
        run_all(&self.before_outputs)?;
        self.outputs.iter().enumerate().try_for_each(|(number, output)| {
            self.executor.reports.watch.enter(output.name())?;
            let span = tracing::info_span!("output", name = output.name());
            let _entered = span.enter();
            let operation = listener_clock.map(|(listener_clock, batch)| {
                let operation = OutputOperationInfo::started(batch, number, output.name(), self.now_ms(listener_clock));
                self.bus.send(Event::OperationStarted(operation.clone()));
                (listener_clock, operation)
            });
            // Includes additions outside of tasks, in for_each_rdd.
            let (outcome, added) = accumulator::stage(|| caught(|| output.run(&run, outputs)));
            let outcome = outcome.map_err(|error| blame(error, "output", output.name()));
            added.keep();
            if let Some((listener_clock, mut operation)) = operation {
                operation.end_ms = Some(self.now_ms(listener_clock));
                operation.failure = outcome.as_ref().err().map(Error::to_string);
                self.bus.send(Event::OperationCompleted(operation));
            }
            outcome
        })?;
        run_all(&self.upkeep)
    }

    fn now_ms(&self, listener_clock: ListenerClock) -> u64 {
        self.clock.now_ms().saturating_add_signed(listener_clock.clock_offset_ms)
    }
}

/// Runs user functions outside of tasks, such as those of `transform`. A panic fails the batch, not the thread.
fn caught(run: impl FnOnce() -> Result<()>) -> Result<()> {
    guard::call(Place::Output, run)?
}

/// Names the part that was running, unless the error begins with an operator. Streams are lazy, so an output runs the operators
/// before it, and is innocent of their errors.
fn blame(error: Error, kind: &str, name: &str) -> Error {
    if error.message().starts_with("operator `") { error } else { error.context(format!("{kind} `{name}`")) }
}
