//! Finds the records that make a batch fail, by bisection. Each trial starts from the checkpoint, and commits to no sink.
//!
//! The finding joins the answers of the batch, so its next attempt leaves out these records.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::compute::exec::Trial;
use crate::runtime::sinks::commit_queue::Order;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::COMMAND;
use millpond_connector::sink::Guarantee;
use millpond_connector::time::BatchTime;

use super::Driver;
use super::waiting::STEP;
use crate::compute::answers::Answers;
use crate::compute::rdd::{Probe, Skipped, Strand};
use crate::graph::output::OutputTarget;
use crate::operators::calls::Occasion;
use crate::runtime::state::workers::{Computed, Job};

/// Maximum duration of the search for one record.
pub(super) const LIMIT: Duration = Duration::from_secs(300);

/// Maximum number of findings of which all pairs are tried.
const PAIRED_RECORDS: usize = 10;
/// Maximum length of the error in a dead letter.
pub(super) const REASON_CHARS: usize = 4000;

/// A batch that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Suspect {
    pub(super) batch: BatchTime,
    /// By a sink, so each trial is written to the sinks and aborted.
    pub(super) is_refused: bool,
}

struct Search<'d> {
    driver: &'d mut Driver,
    batch: BatchTime,
    /// All trials share them, so that a service is asked only once.
    answers: Answers,
    found: Vec<Skipped>,
    deadline: Instant,
    is_refused: bool,
    /// The operator whose due calls are searched; `None` for the input.
    part: Option<String>,
    /// The operators that make no due calls meanwhile.
    idle: Vec<String>,
    /// The failure does not come from the input alone.
    is_older: bool,
}

impl Driver {
    /// Returns whether the next recovery searches a batch that has failed.
    pub(super) fn suspects(&mut self, suspect: Suspect) -> bool {
        let is_new = self.admin.searched.as_ref().is_none_or(|(searched, _)| *searched != suspect);
        self.admin.suspect =
            (is_new && self.machine.is_live() && self.allowance(suspect.batch).is_some()).then_some(suspect);
        self.admin.suspect.is_some()
    }

    /// Called in a recovery, while the state is closed.
    pub(super) fn search(&mut self) -> Result<()> {
        let Some(suspect @ Suspect { batch, is_refused }) = self.admin.suspect.take() else { return Ok(()) };
        let Some((at_most, order)) = self.allowance(batch) else { return Ok(()) };
        if batch <= self.fixed_until() {
            return Ok(());
        }
        let waits = (format!("the search for the records that make batch {batch} fail"), self.clock.now_ms());
        self.reporting.status.update(|shown| shown.stuck = Some(waits));
        let deadline = self.clock.now() + LIMIT;
        let mut search = Search {
            answers: self.occasion(batch).answers,
            driver: self,
            batch,
            found: Vec::new(),
            deadline,
            is_refused,
            part: None,
            idle: Vec::new(),
            is_older: false,
        };
        let unseen = || {
            no_help(&format!(
                "the batch does not fail without its outputs. Name the record with `{COMMAND} skip DIR SOURCE RECORD`. \
                 `{COMMAND} records DIR` lists them"
            ))
        };
        let outcome =
            search.run(at_most as usize).and_then(|()| if search.found.is_empty() { Err(unseen()) } else { Ok(()) });
        let Search { mut answers, found, .. } = search;
        self.reporting.status.update(|shown| shown.stuck = None);
        match outcome {
            Ok(()) => {
                for skipped in found {
                    answers.0.push(Skipped { order: order.clone(), ..skipped }.section()?);
                }
                self.admin.searched = Some((suspect, None));
            }
            Err(error) if error.is_later() => {}
            // The batch waits for nothing now, so the stop may withdraw it.
            Err(error) if error.kind() == ErrorKind::Stopped => {
                self.reporting.status.update(|shown| shown.postponed = None);
            }
            Err(error) if matches!(error.kind(), ErrorKind::Retry | ErrorKind::TakenOver) => return Err(error),
            Err(why) => {
                order.iter().for_each(|order| self.close_order(order, &why.to_string()));
                self.admin.searched = Some((suspect, Some(why.to_string())));
            }
        }
        self.calls.unlogged.insert(batch, answers);
        Ok(())
    }

    /// Computes the first plans after S for their state alone.
    pub(super) fn try_batches(&mut self, is_wanted: impl Fn(BatchTime) -> bool, deadline: Instant) -> Result<()> {
        for batch in Vec::from_iter(self.journal.plans.iter().map(|plan| plan.last).filter(|last| is_wanted(*last))) {
            let job = self.job(batch, true)?;
            self.try_job(job, Trial::Whole, self.occasion(batch), deadline)?.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    fn try_job(&mut self, job: Job, trial: Trial, occasion: Occasion, deadline: Instant) -> Result<Option<Error>> {
        *self.calls.outside.occasion() =
            Occasion { is_trial: true, is_live: false, is_news: false, to_skip: Vec::new(), ..occasion };
        let report = self.state.try_batch(job, trial);
        while self.clock.now() < deadline {
            self.attend()?;
            if self.clock.is_stop_late() {
                return Err(Error::new(ErrorKind::Stopped, "the stop has no time for further batches"));
            }
            match self.clock.runtime.receive_within(&report, STEP) {
                Some(Computed::Failed { error, .. }) => return blamed(error),
                Some(_) => return Ok(None),
                None => {}
            }
        }
        Err(no_help(&format!("the search has taken more than {LIMIT:?}")))
    }
}

impl Search<'_> {
    /// Searches the input. If what earlier batches have left is at fault, it also searches the calls that have become due, operator by operator.
    fn run(&mut self, at_most: usize) -> Result<()> {
        let of_input = self.search_input(at_most);
        self.idle = self.driver.calls.outside.with_due_calls();
        if of_input.is_ok() || !self.is_older || self.idle.is_empty() {
            return of_input;
        }
        self.found.clear();
        self.search_input(at_most)?;
        while !self.idle.is_empty() {
            self.part = Some(self.idle.remove(0));
            if self.trial(None)?.is_some() {
                // A call can make further ones due.
                let lengths =
                    Vec::from_iter(self.lengths()?.into_iter().map(|(strand, length)| (strand, 4 * length + 16)));
                self.bisect(&lengths, at_most)?;
            }
        }
        Ok(())
    }

    /// Counts what can be left out.
    fn lengths(&mut self) -> Result<Vec<(Strand, u64)>> {
        let none = Arc::new(Probe::default());
        if self.trial(Some(&none))?.is_some() {
            self.is_older = true;
            return Err(no_help(
                "the batch also fails without the records that can be left out. If a stored row of a table is the cause, correct it in its source, and give the order `replan`",
            ));
        }
        Ok(none
            .seen()
            .iter()
            .map(|(strand, seen)| (strand.clone(), seen.0))
            .filter(|(_, length)| *length > 0)
            .collect())
    }

    fn search_input(&mut self, at_most: usize) -> Result<()> {
        let mut lengths = self.lengths()?;
        let outcome = self.bisect(&lengths, at_most);
        if lengths.iter().all(|((source, ..), _)| *source == lengths[0].0.0) {
            return outcome;
        }
        // Of two records that fail only together, the later one is blamed. So the other order of the sources must not contradict.
        let first = outcome.map(|()| std::mem::take(&mut self.found));
        self.found.clear();
        lengths.sort_by(|((one, ..), _), ((other, ..), _)| other.cmp(one));
        match (first, self.bisect(&lengths, at_most)) {
            (Err(error), _) | (_, Err(error))
                if error.kind() != ErrorKind::Program || self.driver.clock.now() >= self.deadline =>
            {
                Err(error)
            }
            (Ok(first), Ok(())) => match lacking(&first, &self.found).zip(lacking(&self.found, &first)) {
                Some((one, other)) => Err(no_help(&format!(
                    "either {one} or {other} may be at fault. Name one with `{COMMAND} skip DIR SOURCE RECORD`"
                ))),
                None => Ok(()),
            },
            (Ok(first), Err(_)) => {
                self.found = first;
                Ok(())
            }
            (Err(_), second) => second,
        }
    }

    /// Lets more and more records pass, in the order of `lengths`.
    fn bisect(&mut self, lengths: &[(Strand, u64)], at_most: usize) -> Result<()> {
        let mut good = 0;
        while let Some(mut error) = self.trial(None)? {
            if self.found.len() == at_most {
                return Err(no_help(&format!(
                    "more than {at_most} fail. Correct the program, or allow more with `{COMMAND} skip --at-most`"
                )));
            }
            // The first `good` records pass, and the first `bad` ones fail.
            let mut bad: u64 = lengths.iter().map(|(_, length)| length).sum();
            while bad > good + 1 {
                let (middle, probe) = (good.midpoint(bad), first_records(lengths, good.midpoint(bad)));
                match self.trial(Some(&probe))? {
                    Some(earlier) => (bad, error) = (middle, earlier),
                    None => good = middle,
                }
            }
            let passed = first_records(lengths, good);
            let is_confirmed = match self.trial(Some(&passed))? {
                Some(error) if !self.found.is_empty() => {
                    return Err(no_help(&format!("the batch also fails with the dead letter in its place: {error}")));
                }
                failure => failure.is_none() && self.trial(Some(&first_records(lengths, bad)))?.is_some(),
            };
            let next = lengths.iter().find_map(|(strand, _)| passed.seen().remove(strand)?.1).filter(|_| is_confirmed);
            let mut next = next.ok_or_else(|| no_help("the batch does not always fail at the same record"))?;
            if self.part.is_none()
                && self.trial_as(Trial::WithoutWatermark, Some(&first_records(lengths, bad)))?.is_none()
            {
                self.is_older = true;
                return Err(no_help(
                    "it fails when the watermark completes what earlier records have left. Correct the program",
                ));
            }
            next.record.reason = error.to_string().chars().take(REASON_CHARS).collect();
            self.found.push(next);
            self.deadline = self.driver.clock.now() + LIMIT;
            good = bad;
        }
        self.acquit()
    }

    /// A record may have failed only because later ones were withheld. Lets those pass again that do alone or in a pair.
    fn acquit(&mut self) -> Result<()> {
        'again: loop {
            let all = self.found.clone();
            let most = if all.len() > PAIRED_RECORDS { 1 } else { all.len() };
            for pair in (0..most).flat_map(|distance| (distance..all.len()).map(move |later| [later - distance, later]))
            {
                self.found =
                    (0..all.len()).filter(|number| !pair.contains(number)).map(|number| all[number].clone()).collect();
                if self.trial(None)?.is_none() {
                    continue 'again;
                }
            }
            self.found = all;
            return Ok(());
        }
    }

    /// Computes the batch without the records found so far. Returns the error of the program, if any.
    fn trial(&mut self, probe: Option<&Arc<Probe>>) -> Result<Option<Error>> {
        self.trial_as(Trial::Whole, probe)
    }

    fn trial_as(&mut self, trial: Trial, probe: Option<&Arc<Probe>>) -> Result<Option<Error>> {
        self.driver.open_state()?;
        let outcome = self.compute(trial, probe);
        self.driver.drop_state()?;
        self.driver.calls.reset();
        outcome
    }

    fn compute(&mut self, trial: Trial, probe: Option<&Arc<Probe>>) -> Result<Option<Error>> {
        let (driver, batch) = (&mut *self.driver, self.batch);
        driver.try_batches(|earlier| earlier < batch, self.deadline)?;
        let mut answers = Answers(self.found.iter().map(Skipped::section).collect::<Result<_>>()?);
        answers.0.extend_from_slice(&self.answers.0);
        let (probed, idle) = (self.part.clone(), self.idle.clone());
        let occasion = Occasion { answers, probe: probe.cloned(), probed, idle, ..driver.occasion(batch) };
        let (mut job, mut cursors, (written, output)) =
            (driver.job(batch, true)?, Vec::new(), crossbeam_channel::unbounded());
        // Other sinks cannot take their output back.
        for (number, _) in driver
            .outputs
            .sinks
            .iter()
            .enumerate()
            .filter(|(_, sink)| self.is_refused && sink.guarantee == Guarantee::Transactional)
        {
            let written = written.clone();
            job.targets[number] =
                OutputTarget::new(Some(Box::new(move |of, records| drop(written.send((number, of, records))))));
            cursors.push((number, driver.cursor_at(batch)));
        }
        let failure = driver.try_job(job, trial, occasion, self.deadline)?;
        self.answers.0 = driver.calls.outside.occasion().answers.0.split_off(self.found.len());
        if failure.is_some() || cursors.is_empty() {
            return Ok(failure);
        }
        let (output, positions) = (output.try_iter().collect(), driver.positions_after(batch));
        let Err(refusal) =
            driver.outputs.committer.ask(|answer| Order::Rehearse { cursors, output, positions, answer })?
        else {
            return Ok(None);
        };
        if !refusal.is_of_record() {
            driver.tell_role(crate::protocol::role::Event::SinkFailed);
        }
        driver.fence_again(|_| ()).and_then(|_| blamed(refusal))
    }
}

/// Returns an error as the result of a trial if a record can have caused it.
fn blamed(error: Error) -> Result<Option<Error>> {
    if error.is_of_record() { Ok(Some(error)) } else { Err(error) }
}

/// Names the first of some records that is not among the others.
fn lacking(records: &[Skipped], others: &[Skipped]) -> Option<String> {
    let found = records
        .iter()
        .find(|one| others.iter().all(|other| (&other.strand, other.index) != (&one.strand, one.index)))?;
    Some(format!("'{}' of `{}`", found.record.origin, found.strand.0))
}

fn no_help(why: &str) -> Error {
    Error::new(ErrorKind::Program, why)
}

/// Returns a probe that lets this many records pass.
fn first_records(lengths: &[(Strand, u64)], mut count: u64) -> Arc<Probe> {
    let limits = lengths.iter().map(|(strand, length)| {
        let taken = count.min(*length);
        count -= taken;
        (strand.clone(), taken)
    });
    Arc::new(Probe { limits: limits.collect(), ..Probe::default() })
}
