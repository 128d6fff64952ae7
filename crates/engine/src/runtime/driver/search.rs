//! The search for the records that make a batch fail, in a recovery. Each trial starts from the checkpoint, and commits to no sink.
//!
//! The finding joins the answers of the batch, so its next attempt leaves out these records.

use std::sync::Arc;
use std::time::Instant;

use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::remedy::COMMAND;
use millpond_connector::sink::Guarantee;
use millpond_connector::time::BatchTime;

use super::Driver;
use super::waiting::STEP;
use crate::compute::answers::Answers;
use crate::compute::exec::Trial;
use crate::compute::rdd::Skipped;
use crate::graph::output::OutputTarget;
use crate::operators::calls::Occasion;
use crate::protocol::search::{Search, Trials, blamed, no_help, too_long};
use crate::runtime::sinks::commit_queue::Order;
use crate::runtime::state::workers::{Computed, Job};

/// A batch that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Suspect {
    pub(super) batch: BatchTime,
    /// By a sink, so each trial is written to the sinks and aborted.
    pub(super) is_refused: bool,
}

struct FromCheckpoint<'d>(&'d mut Driver, Suspect);

impl Driver {
    /// Returns whether the next recovery searches a batch that has failed.
    pub(super) fn suspects(&mut self, suspect: Suspect) -> bool {
        let is_new = self.admin.searched.as_ref().is_none_or(|(searched, _)| *searched != suspect);
        self.admin.suspect = (is_new && self.machine.is_live() && self.may_leave_out(suspect.batch)).then_some(suspect);
        self.admin.suspect.is_some()
    }

    /// Returns whether a batch may go on without some of its records.
    pub(super) fn may_leave_out(&self, batch: BatchTime) -> bool {
        self.allowance(batch).is_some() || !self.requests_in(batch).is_empty()
    }

    fn requests_in(&self, batch: BatchTime) -> Vec<Arc<str>> {
        self.journal.plans.get(batch).map(|plan| self.calls.requests_in(plan)).unwrap_or_default()
    }

    /// Called in a recovery, while the state is closed. Returns whether it has found records to leave out.
    pub(super) fn search(&mut self) -> Result<bool> {
        let Some(suspect @ Suspect { batch, .. }) = self.admin.suspect.take() else { return Ok(false) };
        if batch <= self.fixed_until() || !self.may_leave_out(batch) {
            return Ok(false);
        }
        let (at_most, order) = self.allowance(batch).unwrap_or_default();
        let waits = (format!("the search for the records that make batch {batch} fail"), self.clock.now_ms());
        self.reporting.status.update(|shown| shown.stuck = Some(waits));
        let (answers, mut requests) = (self.occasion(batch).answers, self.requests_in(batch));
        // If other records may be left out too, the search does not tell them from the requests in a shuffle.
        requests.retain(|part| at_most == 0 || !self.calls.outside.passing.is_shuffle(part));
        let mut trials = FromCheckpoint(self, suspect);
        let mut search = Search::new(&mut trials, answers, requests, at_most as usize);
        let unseen = || {
            no_help(&format!(
                "the batch does not fail without its outputs. Name the record with `{COMMAND} skip DIR SOURCE RECORD`. \
                 `{COMMAND} records DIR` lists them"
            ))
        };
        let outcome = search.run().and_then(|()| if search.found.is_empty() { Err(unseen()) } else { Ok(()) });
        let Search { mut answers, found, .. } = search;
        self.reporting.status.update(|shown| shown.stuck = None);
        let has_found = outcome.is_ok();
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
                self.admin.searched = Some((suspect, (at_most > 0).then(|| why.to_string())));
            }
        }
        self.calls.unlogged.insert(batch, answers);
        Ok(has_found)
    }

    /// Computes the first plans after S for their state alone.
    pub(super) fn try_batches(&mut self, is_wanted: impl Fn(BatchTime) -> bool, deadline: Instant) -> Result<()> {
        for batch in Vec::from_iter(self.journal.plans.iter().map(|plan| plan.last).filter(|last| is_wanted(*last))) {
            let job = self.job(batch, true)?;
            self.try_job(job, Trial::Whole, self.occasion(batch).for_trial(), deadline)?.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    fn try_job(&mut self, job: Job, trial: Trial, occasion: Occasion, deadline: Instant) -> Result<Option<Error>> {
        *self.calls.outside.occasion() = occasion;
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
        Err(too_long())
    }
}

impl Trials for FromCheckpoint<'_> {
    fn now(&self) -> Instant {
        self.0.clock.now()
    }

    fn occasion(&self) -> Occasion {
        self.0.occasion(self.1.batch)
    }

    fn with_due_calls(&self) -> Vec<String> {
        self.0.calls.outside.with_due_calls()
    }

    fn run(&mut self, trial: Trial, occasion: Occasion, deadline: Instant) -> Result<(Option<Error>, Answers)> {
        self.0.open_state()?;
        let failure = self.compute(trial, occasion, deadline);
        let answers = self.0.calls.outside.occasion().answers.clone();
        self.0.drop_state()?;
        self.0.calls.reset();
        Ok((failure?, answers))
    }
}

impl FromCheckpoint<'_> {
    fn compute(&mut self, trial: Trial, occasion: Occasion, deadline: Instant) -> Result<Option<Error>> {
        let (driver, Suspect { batch, is_refused }) = (&mut *self.0, self.1);
        driver.try_batches(|earlier| earlier < batch, deadline)?;
        let (mut job, mut cursors, (written, output)) =
            (driver.job(batch, true)?, Vec::new(), crossbeam_channel::unbounded());
        // Other sinks cannot take their output back.
        for (number, _) in driver
            .outputs
            .sinks
            .iter()
            .enumerate()
            .filter(|(_, sink)| is_refused && sink.guarantee == Guarantee::Transactional)
        {
            let written = written.clone();
            job.targets[number] =
                OutputTarget::new(Some(Box::new(move |of, records| drop(written.send((number, of, records))))));
            cursors.push((number, driver.cursor_at(batch)));
        }
        let failure = driver.try_job(job, trial, occasion, deadline)?;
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
