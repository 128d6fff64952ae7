//! Finds the records that make a batch fail, by bisection. [`Trials`] computes the batch again and again, without any effect.
//!
//! Most requests need no bisection, because their failure can be `traced` to them.

mod traced;

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::COMMAND;

use crate::compute::answers::Answers;
use crate::compute::exec::Trial;
use crate::compute::rdd::{Accusation, Probe, Skipped, Strand};
use crate::operators::calls::Occasion;
use crate::operators::tables::skips::READS;

/// Maximum duration of the search for one record.
pub(crate) const LIMIT: Duration = Duration::from_secs(300);
/// Maximum length of the error in a dead letter.
pub(crate) const REASON_CHARS: usize = 4000;
/// Maximum number of findings of which all pairs are tried.
const PAIRED_RECORDS: usize = 10;

pub(crate) trait Trials {
    fn now(&self) -> Instant;

    /// Returns what a trial knows about the batch, apart from what the search sets.
    fn occasion(&self) -> Occasion;

    /// Returns the operators that make due calls.
    fn with_due_calls(&self) -> Vec<String>;

    /// Computes the batch. Returns the error of the program, if any, and the answers that the batch has at its end.
    fn run(&mut self, trial: Trial, occasion: Occasion, deadline: Instant) -> Result<(Option<Error>, Answers)>;

    /// Returns where the last computation has failed, if that is known.
    fn accusation(&mut self) -> Option<Accusation> {
        None
    }
}

pub(crate) struct Search<'t> {
    trials: &'t mut dyn Trials,
    /// The sources of which any number of records may fail, because their senders are told.
    requests: Vec<Arc<str>>,
    /// How many other records may.
    at_most: usize,
    /// All trials share them, so that a service is asked only once.
    pub(crate) answers: Answers,
    pub(crate) found: Vec<Skipped>,
    deadline: Instant,
    /// The operator whose due calls are searched; `None` for the input.
    part: Option<String>,
    /// The operators that make no due calls meanwhile.
    idle: Vec<String>,
    /// The failure does not come from the input alone.
    is_older: bool,
}

impl<'t> Search<'t> {
    pub(crate) fn new(trials: &'t mut dyn Trials, answers: Answers, requests: Vec<Arc<str>>, at_most: usize) -> Self {
        let deadline = trials.now() + LIMIT;
        Search {
            trials,
            requests,
            at_most,
            answers,
            found: Vec::new(),
            deadline,
            part: None,
            idle: Vec::new(),
            is_older: false,
        }
    }

    /// Searches the input, and then the changes that the readers of tables get. If what earlier batches have left is at fault, it also
    /// searches the calls that have become due, operator by operator.
    pub(crate) fn run(&mut self) -> Result<()> {
        let mut all = self.trials.with_due_calls();
        all.retain(|_| self.at_most > 0);
        let readers = Vec::from_iter(all.iter().filter(|part| part.ends_with(READS)).cloned());
        let has_others = readers.len() < all.len();
        match self.search(readers) {
            Err(_) if self.is_older && has_others => self.search(all),
            outcome => outcome,
        }
    }

    /// Searches the input while these parts make no calls, and then each of them.
    fn search(&mut self, parts: Vec<String>) -> Result<()> {
        (self.idle, self.part) = (parts, None);
        self.found.clear();
        self.search_input()?;
        while !self.idle.is_empty() {
            self.part = Some(self.idle.remove(0));
            if self.trial(None)?.is_some() {
                // A call can make further ones due.
                let lengths =
                    Vec::from_iter(self.lengths()?.into_iter().map(|(strand, length)| (strand, 4 * length + 16)));
                self.bisect(&lengths)?;
            }
        }
        Ok(())
    }

    /// Counts what can be left out.
    fn lengths(&mut self) -> Result<Vec<(Strand, u64)>> {
        let none = self.first_records(&[], 0);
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

    fn search_input(&mut self) -> Result<()> {
        let mut lengths = self.lengths()?;
        let outcome = self.bisect(&lengths);
        if lengths.iter().all(|((source, ..), _)| *source == lengths[0].0.0) {
            return outcome;
        }
        // Of two records that fail only together, the later one is blamed. So the other order of the sources must not contradict.
        let first = outcome.map(|()| std::mem::take(&mut self.found));
        self.found.clear();
        lengths.sort_by(|((one, ..), _), ((other, ..), _)| other.cmp(one));
        match (first, self.bisect(&lengths)) {
            (Err(error), _) | (_, Err(error))
                if error.kind() != ErrorKind::Program || self.trials.now() >= self.deadline =>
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
    fn bisect(&mut self, lengths: &[(Strand, u64)]) -> Result<()> {
        let mut good = 0;
        while let Some(mut error) = self.trial(None)? {
            // The first `good` records pass, and the first `bad` ones fail.
            let mut bad: u64 = lengths.iter().map(|(_, length)| length).sum();
            while bad > good + 1 {
                let (middle, probe) = (good.midpoint(bad), self.first_records(lengths, good.midpoint(bad)));
                match self.trial(Some(&probe))? {
                    Some(earlier) => (bad, error) = (middle, earlier),
                    None => good = middle,
                }
            }
            let passed = self.first_records(lengths, good);
            let is_confirmed = match self.trial(Some(&passed))? {
                Some(error) if !self.found.is_empty() => {
                    return Err(no_help(&format!("the batch also fails with the dead letter in its place: {error}")));
                }
                failure => failure.is_none() && self.trial(Some(&self.first_records(lengths, bad)))?.is_some(),
            };
            let next = lengths.iter().find_map(|(strand, _)| passed.seen().remove(strand)?.1).filter(|_| is_confirmed);
            let mut next = next.ok_or_else(|| no_help("the batch does not always fail at the same record"))?;
            if self.part.is_none()
                && self.trial_as(Trial::WithoutWatermark, Some(&self.first_records(lengths, bad)))?.is_none()
            {
                self.is_older = true;
                return Err(no_help(
                    "it fails when the watermark completes what earlier records have left. Correct the program",
                ));
            }
            next.record.reason = error.to_string().chars().take(REASON_CHARS).collect();
            self.found.push(next);
            self.check_count()?;
            self.deadline = self.trials.now() + LIMIT;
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
        let mut answers = Answers(self.found.iter().map(Skipped::section).collect::<Result<_>>()?);
        answers.0.extend_from_slice(&self.answers.0);
        let (probe, probed, idle) = (probe.cloned(), self.part.clone(), self.idle.clone());
        let occasion = Occasion { answers, probe, probed, idle, ..self.trials.occasion() }.for_trial();
        let (failure, mut answers) = self.trials.run(trial, occasion, self.deadline)?;
        self.answers.0 = answers.0.split_off(self.found.len());
        Ok(failure)
    }

    /// Returns a probe that lets this many records pass.
    fn first_records(&self, lengths: &[(Strand, u64)], mut count: u64) -> Arc<Probe> {
        let limits = lengths.iter().map(|(strand, length)| {
            let taken = count.min(*length);
            count -= taken;
            (strand.clone(), taken)
        });
        let parts = if self.at_most == 0 { self.requests.clone() } else { Vec::new() };
        Arc::new(Probe { limits: limits.collect(), parts, ..Probe::default() })
    }

    /// Fails if more records were found than may be left out.
    fn check_count(&self) -> Result<()> {
        let is_other = |found: &&Skipped| self.requests.iter().all(|source| **source != *found.strand.0);
        if self.found.iter().filter(is_other).count() <= self.at_most {
            return Ok(());
        }
        Err(no_help(&format!(
            "more than {} fail. Correct the program, or allow more with `{COMMAND} skip --at-most`",
            self.at_most
        )))
    }
}

/// Returns an error as the result of a trial if a record can have caused it.
pub(crate) fn blamed(error: Error) -> Result<Option<Error>> {
    if error.is_of_record() { Ok(Some(error)) } else { Err(error) }
}

pub(crate) fn too_long() -> Error {
    no_help(&format!("the search has taken more than {LIMIT:?}"))
}

/// Names the first of some records that is not among the others.
fn lacking(records: &[Skipped], others: &[Skipped]) -> Option<String> {
    let found = records
        .iter()
        .find(|one| others.iter().all(|other| (&other.strand, other.index) != (&one.strand, one.index)))?;
    Some(format!("'{}' of `{}`", found.record.origin, found.strand.0))
}

pub(crate) fn no_help(why: &str) -> Error {
    Error::new(ErrorKind::Program, why)
}
