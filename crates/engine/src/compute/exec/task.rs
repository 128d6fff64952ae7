//! One attempt of a task, and the effects it stages.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use super::accumulator;
use super::blame::KEY_CHARS;
use super::reports::{EventTime, TaskReport, TaskReports};
use super::stopwatch::Stopwatch;
use super::watch::{Watch, lock};
use crate::compute::rdd::Skipped;
use millpond_connector::Legacy;
use millpond_connector::error::{Error, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::incidents::Incidents;
use millpond_connector::time::BatchTime;

/// An external effect of a task, such as changed state or output. It is applied when the task has succeeded and undone
/// when it has failed, so that a failed attempt is never visible (H9).
pub(crate) trait Effect {
    /// # Errors
    /// Staged changes are lost, in part or completely, and the batch must be recovered.
    fn keep(self: Box<Self>) -> Result<()>;
    fn undo(self: Box<Self>);
}

/// What a record that owns other memory is assumed to own. Not every type of records can be measured.
const OWNED_BYTES: usize = 128;

/// One attempt of a task, on the thread that runs it.
pub(crate) struct Task {
    pub(crate) batch: BatchTime,
    pub(crate) partition: usize,
    /// This one and those before it.
    pub(crate) attempts: u32,
    pub(crate) legacy: Arc<Legacy>,
    stopwatch: Rc<Stopwatch>,
    effects: RefCell<Vec<Box<dyn Effect>>>,
    /// Set by the first attempt to finish, if several can run at the same time.
    claim: Option<Arc<AtomicBool>>,
    claimed: Cell<bool>,
    reports: Option<Arc<TaskReports>>,
    /// Sources pass on one record at a time, so that an error can name it.
    pub(crate) trace: Option<Rc<Trace>>,
    /// In a traced computation, the request that is passing through.
    pub(crate) request: RefCell<Option<Arc<Skipped>>>,
}

#[derive(Default)]
pub(crate) struct Trace {
    /// Where the current record was read.
    pub(crate) origin: Cell<Option<String>>,
    /// No single record has failed. The attempt is given up all the same, because the failure may depend on the size of chunks.
    pub(crate) has_passed: Cell<bool>,
}

impl Task {
    pub(crate) fn new(batch: BatchTime, partition: usize) -> Self {
        Task {
            batch,
            partition,
            attempts: 1,
            legacy: Legacy::none().clone(),
            stopwatch: Rc::default(),
            effects: RefCell::new(Vec::new()),
            claim: None,
            claimed: Cell::new(false),
            reports: None,
            trace: None,
            request: RefCell::default(),
        }
    }

    /// Makes this one of several concurrent attempts. The first to set the claim counts.
    pub(crate) fn with_claim(mut self, claim: Option<Arc<AtomicBool>>) -> Self {
        self.claim = claim;
        self
    }

    /// Measures how long each operator runs.
    pub(crate) fn with_reports(self, reports: &Arc<TaskReports>) -> Self {
        reports.watch.add(&self.stopwatch.step);
        self.stopwatch.report.replace(Some(TaskReport::start(reports)));
        Task { legacy: reports.inherited.of_batch(), reports: Some(reports.clone()), ..self }
    }

    /// Returns whether this attempt counts. Call this before any external effect that is not staged. After it has
    /// returned `true`, the attempt must not fail.
    pub(crate) fn claims(&self) -> bool {
        let Some(claim) = &self.claim else { return true };
        if !self.claimed.get() {
            self.claimed.set(!claim.swap(true, Ordering::AcqRel));
        }
        self.claimed.get()
    }

    pub(crate) fn watch(&self) -> &Watch {
        static UNWATCHED: LazyLock<Watch> = LazyLock::new(Watch::default);
        self.reports.as_ref().map_or_else(|| &*UNWATCHED, |reports| &reports.watch)
    }

    /// Records the operator whose function runs next. Called once per chunk.
    pub(crate) fn enter(&self, operator: &Arc<str>) {
        self.enter_with(operator, 0);
    }

    /// Like [`enter`](Task::enter), for a function that gets this many records.
    pub(crate) fn enter_with(&self, operator: &Arc<str>, records: usize) {
        // The next place that can fail ends an interrupted task.
        let _ = self.watch().go_on();
        match self.owner_of(operator) {
            Some(owner) => self.stopwatch.enter(owner, 0),
            None => self.stopwatch.enter(operator, records),
        }
    }

    /// Reports how many records a function has passed on.
    pub(crate) fn count_results(&self, label: &Arc<str>, results: usize) {
        let step = self.watch().owners.get().and_then(|owners| owners.of_results(label));
        if let Some((step, report)) = step.zip(self.stopwatch.report.borrow_mut().as_mut()) {
            report.passed_on(step, results as u64);
        }
    }

    fn owner_of(&self, helper: &Arc<str>) -> Option<&Arc<str>> {
        self.watch().owners.get()?.of(helper)
    }

    /// Reports records that are collected in memory, so that later batches can take less input.
    pub(crate) fn keeps<T>(&self, records: usize) {
        self.keeps_bytes(records * (size_of::<T>() + if std::mem::needs_drop::<T>() { OWNED_BYTES } else { 0 }));
    }

    fn keeps_bytes(&self, bytes: usize) {
        if let Some(report) = &mut *self.stopwatch.report.borrow_mut() {
            report.kept_bytes += bytes as u64;
        }
    }

    /// Reports malformed records of a source. `example` is where one of them was read.
    pub(crate) fn malformed(&self, source: &Arc<str>, records: u64, example: &str) {
        if let Some(report) = &mut *self.stopwatch.report.borrow_mut() {
            report.malformed(source, records, example);
        }
    }

    /// Reports how far event time is in an operator.
    pub(crate) fn event_time(&self, event_time: EventTime) {
        if let Some(report) = &mut *self.stopwatch.report.borrow_mut() {
            report.event_time(event_time);
        }
    }

    /// Reports the records that a join has dropped, because their keys have no row.
    pub(crate) fn unmatched(&self, operator: &Arc<str>, records: u64) {
        if let Some(report) = &mut *self.stopwatch.report.borrow_mut() {
            report.unmatched(self.owner_of(operator).unwrap_or(operator), records);
        }
    }

    /// Notes the keys that a traced request brings to an operator.
    pub(crate) fn trace_keys(&self, operator: &Arc<str>, count: usize, key: &dyn Fn(usize) -> Option<String>) {
        let Some((request, reports)) = self.request.borrow().clone().zip(self.reports.as_ref()) else { return };
        for key in (0..count).filter_map(key) {
            reports.with_suspects(|suspects| suspects.reached((operator.clone(), key), request.clone()));
        }
    }

    pub(crate) fn stage(&self, effect: impl Effect + 'static) {
        self.stage_boxed(Box::new(effect));
    }

    fn stage_boxed(&self, effect: Box<dyn Effect>) {
        self.effects.borrow_mut().push(effect);
    }

    /// Runs the task's work, then applies or undoes its effects. Returns false if another attempt counts.
    pub(crate) fn attempt(self, work: impl FnOnce(&Task) -> Result<()>) -> Result<bool, Failed> {
        let incidents = self.reports.as_ref().map_or_else(Incidents::here, |reports| reports.incidents());
        let ((outcome, noted), added) = accumulator::stage(|| {
            let call = || guard::call(Place::Task, || self.watch().go_on().and_then(|()| work(&self)))?;
            incidents.watch(|| self.stopwatch.during(call))
        });
        let (effects, key) = (self.effects.take(), super::blame::take_key());
        let lost = match outcome {
            Ok(()) => !self.claims(),
            Err(_) => !self.claimed.get() && self.claim.as_ref().is_some_and(|claim| claim.load(Ordering::Acquire)),
        };
        let counts = outcome.is_ok() && !lost;
        if counts {
            added.keep();
            incidents.keep(noted);
        }
        let ended = guard::call(Place::TaskEnd, || {
            if counts {
                return effects.into_iter().try_for_each(|effect| effect.keep());
            }
            // Newest first, because later effects build on earlier ones.
            effects.into_iter().rev().for_each(|effect| effect.undo());
            Ok(())
        });
        let ended = ended.and_then(|ended| ended);
        if let Some(mut report) = self.stopwatch.report.take() {
            // Applying the effects belongs to the last operator, which has staged most of them.
            report.lap(lock(&self.stopwatch.step).as_ref());
            report.finish(counts);
        }
        let has_left_half = ended.is_err();
        match outcome.and(ended) {
            Ok(()) => Ok(counts),
            Err(_) if lost && !has_left_half => Ok(false),
            Err(error) => {
                let operator = lock(&self.stopwatch.step).take();
                let is_shown = self
                    .reports
                    .as_ref()
                    .zip(operator.as_ref())
                    .is_some_and(|(reports, operator)| reports.shows_keys && !reports.hides(operator));
                let shown = key.as_ref().filter(|_| is_shown).map(|key| format!("key {key:.KEY_CHARS$}"));
                let origin = self
                    .trace
                    .and_then(|trace| trace.origin.take())
                    .filter(|origin| !error.to_string().contains(origin));
                let tried = (self.attempts > 1).then(|| format!("tried {} times", self.attempts));
                let error = shown.into_iter().chain(origin).chain(tried).fold(error, Error::context);
                let error = error.context(place(&operator, self.batch, self.partition));
                if let Some(reports) = self.reports {
                    let (request, reason) = (self.request.take(), error.to_string());
                    reports.with_suspects(|suspects| suspects.failed(request, operator.zip(key), reason));
                }
                Err(Failed { error, has_left_half })
            }
        }
    }
}

/// Why an attempt failed.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) error: Error,
    /// The staged effects were only partly applied or undone. The task cannot be retried, and the batch must be
    /// recovered.
    pub(crate) has_left_half: bool,
}

/// Returns the location of a task, as a prefix for its error.
fn place(operator: &Option<Arc<str>>, batch: BatchTime, partition: usize) -> String {
    match operator {
        Some(operator) => format!("operator `{operator}`, batch {batch}, partition {partition}"),
        None => format!("batch {batch}, partition {partition}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    struct Note(Arc<Mutex<Vec<&'static str>>>);

    impl Effect for Note {
        fn keep(self: Box<Self>) -> Result<()> {
            self.0.lock().expect("no panic").push("kept");
            Ok(())
        }
        fn undo(self: Box<Self>) {
            self.0.lock().expect("no panic").push("undone");
        }
    }

    #[test]
    fn h9_a_failed_try_leaves_nothing_and_names_operator_batch_and_text() {
        let notes = Arc::new(Mutex::new(Vec::new()));
        let task = Task::new(BatchTime::from_ms(3000), 1);
        let outcome = task.attempt(|task| {
            task.enter(&"counts".into());
            task.stage(Note(notes.clone()));
            panic!("error in map task");
        });
        assert_eq!(*notes.lock().expect("no panic"), ["undone"]);
        let message = outcome.expect_err("it panicked").error.to_string();
        assert!(
            message.contains("counts") && message.contains("3000") && message.contains("error in map task"),
            "{message}"
        );

        let task = Task::new(BatchTime::from_ms(3000), 1);
        task.attempt(|task| {
            task.stage(Note(notes.clone()));
            Ok(())
        })
        .expect("it ended well");
        assert_eq!(*notes.lock().expect("no panic"), ["undone", "kept"]);
    }

    #[test]
    fn of_two_attempts_the_first_to_end_counts_and_the_other_is_undone() {
        let notes = Arc::new(Mutex::new(Vec::new()));
        let claim = Arc::new(AtomicBool::new(false));
        let attempt = |fails: bool| {
            Task::new(BatchTime::from_ms(3000), 1).with_claim(Some(claim.clone())).attempt(|task| {
                task.stage(Note(notes.clone()));
                if fails { Err(Error::configuration("no")) } else { Ok(()) }
            })
        };
        assert!(attempt(true).is_err(), "nobody has ended yet");
        assert!(attempt(false).expect("it ended well"));
        assert!(!attempt(false).expect("it came late"));
        assert!(!attempt(true).expect("it came late, whatever became of it"));
        assert_eq!(*notes.lock().expect("no panic"), ["undone", "kept", "undone", "undone"]);
    }
}
