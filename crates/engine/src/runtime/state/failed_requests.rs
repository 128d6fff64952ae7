//! A request that fails is left out of its batch on the compute thread, without a recovery.
//!
//! Such a batch notes the rows that it replaces, and keeps its output from the sinks until it has succeeded. After a failure it is
//! undone, searched, and computed without the requests that were found. If it is too large to undo, or if no request is at fault, the
//! driver gets the failure.

use std::time::Instant;

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::printable;

use super::workers::{Attempt, BatchRunner, Job};
use crate::compute::answers::Answers;
use crate::compute::exec::Trial;
use crate::graph::output::OutputTarget;
use crate::operators::calls::Occasion;
use crate::protocol::search::{Search, Trials, blamed, too_long};

struct InPlace<'a> {
    runner: &'a BatchRunner,
    job: &'a Job,
    /// That of the batch itself.
    occasion: Occasion,
}

impl BatchRunner {
    pub(super) fn without_failing_requests(&self, job: &Job, attempt: &dyn Fn() -> Attempt) -> Attempt {
        job.store.note_undo(true);
        job.targets.iter().for_each(|target| target.hold());
        let mut last = attempt();
        if last.outcome.as_ref().is_err_and(|(_, error)| error.is_of_record()) && self.leave_out(job).is_ok() {
            last = attempt();
        }
        job.store.note_undo(false);
        job.targets.iter().for_each(|target| target.release());
        last
    }

    /// Undoes a batch, and adds the requests that make it fail to its answers.
    fn leave_out(&self, job: &Job) -> Result<()> {
        if !job.targets.iter().all(|target| target.undo()) {
            return Err(too_large());
        }
        // The result has the changes so far, so it needs their reversal too. Trials leave no trace.
        self.undo(job)?;
        job.store.end_changes();
        let mut trials = InPlace { runner: self, job, occasion: self.outside.occasion().clone() };
        let answers = std::mem::take(&mut trials.occasion.answers);
        let mut search = Search::new(&mut trials, answers, job.requests.clone(), 0);
        let outcome = search.run();
        let Search { answers, found, .. } = search;
        let mut occasion = self.outside.occasion();
        *occasion = Occasion { answers, ..trials.occasion };
        outcome?;
        for skipped in found {
            tracing::warn!(error = %printable::lines(&skipped.record.reason), "a request has failed, and its caller is told");
            occasion.answers.0.push(skipped.section()?);
        }
        Ok(())
    }

    fn undo(&self, job: &Job) -> Result<()> {
        guard::call(Place::Drop, || self.after_commit.iter().for_each(|part| part.undo(job.times.last)))?;
        if job.store.undo()? { Ok(()) } else { Err(too_large()) }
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
        let Attempt { outcome, .. } = runner.attempt(job, nowhere, None, Some(trial));
        runner.undo(job)?;
        let failure = outcome.map_or_else(|(_, error)| blamed(error), |()| Ok(None))?;
        Ok((failure, runner.outside.occasion().answers.clone()))
    }
}

fn too_large() -> Error {
    Error::new(ErrorKind::Restart, "the batch is too large to be undone")
}
