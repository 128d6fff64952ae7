//! What the tasks of a batch report besides their results: how long the functions of each operator ran, malformed records,
//! and further attempts. Tasks measure times per chunk, not per record.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::Watch;
use super::waits::Waits;
use crate::compute::rdd::Suspects;
use millpond_connector::Inherited;
use millpond_connector::incidents::{Counted, Incidents};

/// The reports of all tasks since the last call of [`TaskReports::take`].
#[derive(Debug, Default)]
pub(crate) struct Reported {
    /// How long the functions of each operator ran, summed over all tasks.
    pub(crate) times: Vec<(Arc<str>, Duration)>,
    /// Number of records that each operator received.
    pub(crate) records: Vec<(Arc<str>, u64)>,
    /// Number of records that each function passed on.
    pub(crate) results: Vec<(Arc<str>, u64)>,
    /// Number of records that each inner join with a table has dropped.
    pub(crate) unmatched: Vec<(Arc<str>, u64)>,
    /// The malformed records of each source that has any.
    pub(crate) malformed: Vec<Malformed>,
    /// How far event time is in each operator over event time.
    pub(crate) event_times: Vec<EventTime>,
    /// Size of the largest output of a task.
    pub(crate) output_bytes: u64,
    /// Estimated size of the records that tasks have collected in memory, in the last batch of a plan.
    pub(crate) kept_bytes: u64,
    /// Number of attempts after a failed one.
    pub(crate) retries: u64,
    /// Number of attempts started while a slow first one ran.
    pub(crate) second_attempts: u64,
    /// Zero unless the tasks of a cluster share the threads.
    pub(crate) waits: Waits,
    /// A search computes the batch, and expects it to fail.
    trial: Option<Trial>,
    /// The operators whose keys no error shows.
    hidden: Arc<[Arc<str>]>,
    pub(crate) noted: Vec<Counted>,
    pub(crate) suspects: Suspects,
    /// Counts the incidents of the tasks.
    incidents: Incidents,
}

/// How a search computes a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trial {
    /// The computation counts if it succeeds. If a record fails, a search follows, so its task is not tried again.
    Hopeful,
    Whole,
    /// Operators over event time complete nothing that the watermark has passed.
    WithoutWatermark,
}

/// How far event time is in an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EventTime {
    pub(crate) operator: Arc<str>,
    pub(crate) watermark_ms: Option<u64>,
    /// The partition of the input that holds the watermark back.
    pub(crate) held_back_by: Option<Arc<str>>,
    /// Number of records that came too late.
    pub(crate) late: u64,
    /// How many of them are late only because silence has advanced the watermark.
    pub(crate) late_by_pacing: u64,
}

/// Malformed records of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Malformed {
    pub(crate) source: Arc<str>,
    pub(crate) records: u64,
    /// Where one of them was read.
    pub(crate) example: String,
}

/// Collects the reports of a batch's tasks.
#[derive(Debug, Default)]
pub(crate) struct TaskReports {
    reported: Mutex<Reported>,
    pub(crate) watch: Arc<Watch>,
    pub(crate) inherited: Arc<Inherited>,
    /// An error may name the key of a function that has failed.
    pub(crate) shows_keys: bool,
}

impl TaskReports {
    pub(crate) fn new(watch: Arc<Watch>, inherited: Arc<Inherited>, shows_keys: bool) -> Self {
        TaskReports { reported: Mutex::default(), watch, inherited, shows_keys }
    }

    /// Says how the failures of this batch are treated.
    pub(crate) fn on_failure(&self, trial: Option<Trial>, hidden: &Arc<[Arc<str>]>) {
        let mut reported = self.lock();
        (reported.trial, reported.hidden) = (trial, hidden.clone());
    }

    pub(crate) fn trial(&self) -> Option<Trial> {
        self.lock().trial
    }

    pub(crate) fn hides(&self, operator: &Arc<str>) -> bool {
        self.lock().hidden.contains(operator)
    }

    /// Sets what counts the incidents of all tasks until the next call of [`take`](Self::take).
    pub(crate) fn count_with(&self, incidents: Incidents) {
        self.lock().incidents = incidents;
    }

    pub(crate) fn incidents(&self) -> Incidents {
        self.lock().incidents.clone()
    }

    pub(crate) fn take(&self) -> Reported {
        std::mem::take(&mut self.lock())
    }

    /// Runs a step outside of tasks. The time of the tasks that it starts counts for their own steps.
    pub(crate) fn measure<R>(&self, step: &Arc<str>, work: impl FnOnce() -> R) -> R {
        let of_tasks = || self.lock().times.iter().map(|(_, time)| *time).sum::<Duration>();
        let (began, before) = (Instant::now(), of_tasks());
        let result = work();
        let own = (began.elapsed() + before).saturating_sub(of_tasks());
        add(&mut self.lock().times, step, own);
        result
    }

    /// Notes that the next batch of a plan begins.
    pub(crate) fn drop_kept(&self) {
        self.lock().kept_bytes = 0;
    }

    pub(super) fn with_suspects(&self, note: impl FnOnce(&mut Suspects)) {
        note(&mut self.lock().suspects);
    }

    pub(super) fn retried(&self) {
        self.lock().retries += 1;
    }

    pub(super) fn started_again(&self) {
        self.lock().second_attempts += 1;
    }

    pub(super) fn waited(&self, waits: Waits) {
        self.lock().waits += waits;
    }

    fn lock(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn add<N: std::ops::AddAssign>(sums: &mut Vec<(Arc<str>, N)>, name: &Arc<str>, more: N) {
    match sums.iter_mut().find(|(known, _)| known == name) {
        Some((_, sum)) => *sum += more,
        None => sums.push((name.clone(), more)),
    }
}

/// The report of one attempt of a task, with a stopwatch. A task runs one operator's function at a time.
pub(super) struct TaskReport {
    of_batch: Arc<TaskReports>,
    times: Vec<(Arc<str>, Duration)>,
    records: Vec<(Arc<str>, u64)>,
    results: Vec<(Arc<str>, u64)>,
    unmatched: Vec<(Arc<str>, u64)>,
    malformed: Vec<Malformed>,
    event_time: Option<EventTime>,
    pub(super) kept_bytes: u64,
    since: Instant,
}

impl TaskReport {
    pub(super) fn start(of_batch: &Arc<TaskReports>) -> Self {
        TaskReport {
            of_batch: of_batch.clone(),
            times: Vec::new(),
            records: Vec::new(),
            results: Vec::new(),
            unmatched: Vec::new(),
            malformed: Vec::new(),
            event_time: None,
            kept_bytes: 0,
            since: Instant::now(),
        }
    }

    /// Adds the time since the last call to `operator`.
    pub(super) fn lap(&mut self, operator: Option<&Arc<str>>) {
        let now = Instant::now();
        if let Some(operator) = operator {
            add(&mut self.times, operator, now - self.since);
        }
        self.since = now;
    }

    pub(super) fn received(&mut self, operator: &Arc<str>, records: u64) {
        add(&mut self.records, operator, records);
    }

    pub(super) fn passed_on(&mut self, function: &Arc<str>, results: u64) {
        add(&mut self.results, function, results);
    }

    pub(super) fn unmatched(&mut self, operator: &Arc<str>, records: u64) {
        add(&mut self.unmatched, operator, records);
    }

    pub(super) fn malformed(&mut self, source: &Arc<str>, records: u64, example: &str) {
        self.malformed.push(Malformed { source: source.clone(), records, example: example.to_owned() });
    }

    pub(super) fn event_time(&mut self, event_time: EventTime) {
        self.event_time = Some(event_time);
    }

    /// Adds this report to those of its batch. The records of an attempt that does not count are left out.
    pub(super) fn finish(self, counts: bool) {
        let mut all = self.of_batch.lock();
        self.times.into_iter().for_each(|(operator, time)| add(&mut all.times, &operator, time));
        if counts {
            self.records.into_iter().for_each(|(operator, records)| add(&mut all.records, &operator, records));
            self.results.into_iter().for_each(|(function, results)| add(&mut all.results, &function, results));
            self.unmatched.into_iter().for_each(|(operator, records)| add(&mut all.unmatched, &operator, records));
            all.malformed.extend(self.malformed);
            all.kept_bytes += self.kept_bytes;
            if let Some(event_time) = self.event_time {
                // All tasks of an operator have the same watermark.
                match all.event_times.iter_mut().find(|known| known.operator == event_time.operator) {
                    Some(known) => {
                        known.late += event_time.late;
                        known.late_by_pacing += event_time.late_by_pacing;
                    }
                    None => all.event_times.push(event_time),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_of_all_tasks_are_added_up_by_name() {
        let of_batch = Arc::new(TaskReports::default());
        let (lines, map, counts): (Arc<str>, Arc<str>, Arc<str>) =
            ("lines".into(), "lines.map".into(), "counts".into());
        for is_counted in [true, false, true] {
            let mut report = TaskReport::start(&of_batch);
            report.lap(None);
            report.lap(Some(&map));
            report.lap(Some(&counts));
            report.lap(Some(&map));
            report.received(&map, 5);
            report.malformed(&lines, 2, "lines, offset 7");
            report.finish(is_counted);
        }
        let reported = of_batch.take();
        let names: Vec<Arc<str>> = reported.times.into_iter().map(|(name, _)| name).collect();
        assert_eq!((names, reported.records), (vec![map.clone(), counts], vec![(map, 10)]));
        assert_eq!(reported.malformed.iter().map(|malformed| malformed.records).collect::<Vec<_>>(), [2, 2]);
        assert!(of_batch.take().times.is_empty());
    }
}
