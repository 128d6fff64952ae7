//! A request that fails is left out of its batch on the compute thread, without a recovery.
//!
//! Such a batch notes the rows that it replaces, and keeps its output from the sinks until it has succeeded. After a failure it is
//! undone, searched, and computed without the requests that were found. If it is too large to undo, or if no request is at fault, the
//! driver gets the failure.

use std::time::Instant;

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};

use super::workers::{Attempt, BatchRunner, Job};
use crate::compute::answers::Answers;
use crate::compute::exec::Trial;
use crate::compute::rdd::{Accusation, Skipped};
use crate::graph::output::OutputTarget;
use crate::operators::calls::Occasion;
use crate::protocol::search::{Search, Trials, blamed, too_long};

struct InPlace<'a> {
    runner: &'a BatchRunner,
    job: &'a Job,
    /// That of the batch itself.
    occasion: Occasion,
    /// Where the last trial has failed.
    accusation: Option<Accusation>,
    has_left_changes: bool,
}

impl BatchRunner {
    pub(super) fn without_failing_requests(&self, job: &Job, attempt: &dyn Fn(Option<Trial>) -> Attempt) -> Attempt {
        job.store.note_undo(true);
        job.targets.iter().for_each(|target| target.hold());
        let mut last = attempt(Some(Trial::Hopeful));
        // Usually one request fails, so the batch is computed in earnest as soon as one is found.
        let (mut found, mut is_first) = (Vec::new(), true);
        while self.is_undone(job, &last) {
            let Some(has_helped) = self.leave_out(job, &mut found, is_first) else { break };
            // If no request is at fault, the driver gets the error of an ordinary attempt.
            let may_go_on = std::mem::take(&mut is_first) && has_helped;
            last = attempt(may_go_on.then_some(Trial::Hopeful));
            if !may_go_on {
                break;
            }
        }
        job.store.note_undo(false);
        job.targets.iter().for_each(|target| target.release());
        last
    }

    /// Undoes an attempt in which a record has failed. Returns false after any other, and if that is not possible.
    fn is_undone(&self, job: &Job, attempt: &Attempt) -> bool {
        // The result has the changes so far, so it needs their reversal too. Trials leave no trace.
        let is_undone = attempt.outcome.as_ref().is_err_and(|(_, error)| error.is_of_record())
            && job.targets.iter().all(|target| target.undo())
            && self.undo(job).is_ok();
        if is_undone {
            job.store.end_changes();
        }
        is_undone
    }

    /// Continues a search from the requests that were `found` so far, and puts its findings into the batch's answers in their place.
    /// Returns whether it has succeeded, or `None` if a trial could not be undone.
    fn leave_out(&self, job: &Job, found: &mut Vec<Skipped>, stops_at_one: bool) -> Option<bool> {
        let sections = |found: &[Skipped]| found.iter().map(Skipped::section).collect::<Result<Vec<_>>>().ok();
        let (occasion, earlier) = (self.outside.occasion().clone(), sections(found)?);
        let mut trials = InPlace { runner: self, job, occasion, accusation: None, has_left_changes: false };
        let mut answers = std::mem::take(&mut trials.occasion.answers);
        answers.0.retain(|section| !earlier.contains(section));
        let mut search = Search::new(&mut trials, answers, job.requests.clone(), 0);
        search.found = std::mem::take(found);
        let has_helped = search.follow_traces(stops_at_one).is_ok();
        let Search { answers, found: now_found, .. } = search;
        let mut occasion = self.outside.occasion();
        *occasion = Occasion { answers, ..trials.occasion };
        if has_helped {
            *found = now_found;
            occasion.answers.0.extend(sections(found)?);
        }
        (!trials.has_left_changes).then_some(has_helped)
    }

    fn undo(&self, job: &Job) -> Result<()> {
        guard::call(Place::Drop, || self.after_commit.iter().for_each(|part| part.undo(job.times.last)))?;
        let too_large = || Error::new(ErrorKind::Restart, "the batch is too large to be undone");
        job.store.undo()?.then_some(()).ok_or_else(too_large)
    }
}

impl Trials for InPlace<'_> {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn occasion(&self) -> Occasion {
        self.occasion.clone()
    }

    fn with_due_calls(&self) -> Vec<String> {
        Vec::new()
    }

    fn run(&mut self, trial: Trial, occasion: Occasion, deadline: Instant) -> Result<(Option<Error>, Answers)> {
        let InPlace { runner, job, .. } = *self;
        if self.now() >= deadline {
            return Err(too_long());
        }
        *runner.outside.occasion() = occasion;
        let nowhere = job.targets.iter().map(|_| OutputTarget::new(None)).collect();
        let Attempt { outcome, reported } = runner.attempt(job, nowhere, None, Some(trial));
        self.accusation = reported.suspects.accusation();
        runner.undo(job).inspect_err(|_| self.has_left_changes = true)?;
        let failure = outcome.map_or_else(|(_, error)| blamed(error), |()| Ok(None))?;
        Ok((failure, runner.outside.occasion().answers.clone()))
    }

    fn accusation(&mut self) -> Option<Accusation> {
        self.accusation.take()
    }
}
