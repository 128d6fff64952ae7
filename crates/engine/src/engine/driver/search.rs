//! Finds the records that make a batch fail, by bisection. Each trial starts from the checkpoint, and writes to no sink.
//!
//! The finding is logged with the answers of the batch, so a replay leaves out the same records without a search.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::engine::parts::mailbox::Message;
use crate::exec::Trial;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

use super::Driver;
use crate::answers::Answers;
use crate::engine::parts::workers::Computed;
use crate::rdd::{Probe, Skipped, Strand};
use crate::stream::Occasion;

/// Maximum duration of the search in one batch.
const LIMIT: Duration = Duration::from_secs(300);
/// Interval at which the driver attends to its other duties meanwhile.
const STEP: Duration = Duration::from_millis(50);
/// Maximum number of findings of which all pairs are tried.
const PAIRED_RECORDS: usize = 10;
/// Maximum length of the error in a dead letter.
const REASON_CHARS: usize = 4000;

struct Search<'d> {
    driver: &'d mut Driver,
    batch: BatchTime,
    /// All trials share them, so that a service is asked only once.
    answers: Answers,
    found: Vec<Skipped>,
    deadline: Instant,
}

impl Driver {
    /// Returns whether the next recovery searches a batch that has failed.
    pub(super) fn suspects(&mut self, batch: BatchTime) -> bool {
        let is_new = self.on_call.searched.as_ref().is_none_or(|(searched, _)| *searched != batch);
        self.on_call.suspect = Some(batch).filter(|_| is_new && self.machine.is_live() && self.allowance().is_some());
        self.on_call.suspect.is_some()
    }

    /// Keeps the time limits of futures and stops during a search. Fails if the context has to stop.
    fn attend(&mut self) -> Result<()> {
        let mut stops = self.clock.stop_is_overdue();
        for message in self.mailbox.take_all() {
            match message {
                Message::Await(barrier) => {
                    self.add_barrier(barrier);
                    continue;
                }
                Message::StopGracefully => self.clock.begin_stop(self.settings.graceful_stop_timeout()),
                Message::StopNow => stops = true,
                _ => {}
            }
            let _ = self.mailbox.sender().send(message);
        }
        self.pass_barriers();
        if stops { Err(Error::new(ErrorKind::Stopped, "the context stops")) } else { Ok(()) }
    }

    /// Called in a recovery, while the state is closed.
    pub(super) fn search(&mut self) -> Result<()> {
        let suspect = self.on_call.suspect.take().filter(|batch| *batch > self.fixed_until());
        let Some((batch, (at_most, order))) = suspect.zip(self.allowance()) else { return Ok(()) };
        let waits = (format!("the search for the records that make batch {batch} fail"), self.clock.now_ms());
        self.reporting.status.update(|shown| shown.stuck = Some(waits));
        let deadline = self.clock.now() + LIMIT;
        let mut search =
            Search { answers: self.occasion(batch).answers, driver: self, batch, found: Vec::new(), deadline };
        let unseen = || {
            no_help(
                "the batch does not fail without its outputs. Name the record with `millpond skip DIR SOURCE RECORD`",
            )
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
                self.on_call.searched = Some((batch, None));
            }
            Err(error) if error.is_later() || error.kind() == ErrorKind::Stopped => {}
            Err(why) => {
                order.iter().for_each(|order| self.close_order(order, &why.to_string()));
                self.on_call.searched = Some((batch, Some(why.to_string())));
            }
        }
        self.contacts.unlogged.insert(batch, answers);
        Ok(())
    }
}

impl Search<'_> {
    fn run(&mut self, at_most: usize) -> Result<()> {
        let none = Arc::new(Probe::default());
        if self.trial(Some(&none))?.is_some() {
            return Err(no_help("the batch also fails without the records that can be left out"));
        }
        let mut lengths = Vec::from_iter(
            none.seen().iter().map(|(strand, seen)| (strand.clone(), seen.0)).filter(|(_, length)| *length > 0),
        );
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
                    "either {one} or {other} may be at fault. Name one with `millpond skip DIR SOURCE RECORD`"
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
                    "more than {at_most} fail. Correct the program, or allow more with `millpond skip --at-most`"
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
            let is_confirmed =
                self.trial(Some(&passed))?.is_none() && self.trial(Some(&first_records(lengths, bad)))?.is_some();
            let next = lengths.iter().find_map(|(strand, _)| passed.seen().remove(strand)?.1).filter(|_| is_confirmed);
            let mut next = next.ok_or_else(|| no_help("the batch does not always fail at the same record"))?;
            if self.trial_as(Trial::WithoutWatermark, Some(&first_records(lengths, bad)))?.is_none() {
                return Err(no_help(
                    "it fails when the watermark completes what earlier records have left. Correct the program",
                ));
            }
            next.record.reason = error.to_string().chars().take(REASON_CHARS).collect();
            self.found.push(next);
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
        self.driver.contacts.interrupt();
        self.driver.state.await_threads(&self.driver.clock.runtime)?;
        self.driver.state.close_store();
        self.driver.contacts.reset();
        outcome
    }

    fn compute(&mut self, trial: Trial, probe: Option<&Arc<Probe>>) -> Result<Option<Error>> {
        let earlier =
            Vec::from_iter(self.driver.journal.plans.iter().map(|plan| plan.last).filter(|last| *last < self.batch));
        for batch in earlier {
            self.compute_one(Trial::Whole, self.driver.occasion(batch))?.map_or(Ok(()), Err)?;
        }
        let mut answers = Answers(self.found.iter().map(Skipped::section).collect::<Result<_>>()?);
        answers.0.extend_from_slice(&self.answers.0);
        let failure =
            self.compute_one(trial, Occasion { answers, probe: probe.cloned(), ..self.driver.occasion(self.batch) })?;
        self.answers.0 = self.driver.contacts.outside.occasion().answers.0.split_off(self.found.len());
        Ok(failure)
    }

    fn compute_one(&mut self, trial: Trial, occasion: Occasion) -> Result<Option<Error>> {
        let driver = &mut *self.driver;
        let job = driver.job(occasion.batch, true)?;
        *driver.contacts.outside.occasion() =
            Occasion { is_trial: true, is_live: false, is_news: false, to_skip: Vec::new(), ..occasion };
        let report = driver.state.try_batch(job, trial);
        while driver.clock.now() < self.deadline {
            driver.attend()?;
            match driver.clock.runtime.receive_within(&report, STEP) {
                Some(Computed::Failed { error, .. }) if error.kind() == ErrorKind::Program => return Ok(Some(error)),
                Some(Computed::Failed { error, .. }) => return Err(error),
                Some(_) => return Ok(None),
                None => {}
            }
        }
        Err(no_help(&format!("the search has taken more than {LIMIT:?}")))
    }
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
