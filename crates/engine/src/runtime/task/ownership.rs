//! How a run becomes the owner of its task, and how it finds out that it is no longer.
//!
//! The sink for records is fenced first, and the new owner commits a record through it. Only one of several processes that try at the
//! same time succeeds. That one fences the other sinks.

use std::time::Duration;

use super::join::is_gone;
use super::member::Member;
use super::uploader::Job;
use crate::protocol::role::{Event, Goal, KEPT};
use crate::protocol::settings::Settings;
use crate::runtime::sinks::Outputs;
use crate::storage::journal::Journal;
use crate::storage::record::{TaskHistory, TaskRecord, as_result};
use crate::storage::refusals::SINK;
use crate::storage::results::Copier;
use millpond_connector::cluster::TaskStorage;
use millpond_connector::controls;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::BatchPlan;
use millpond_connector::sink::{Cursor, SinkStart};
use millpond_connector::time::BatchTime;

/// Pause between two reads of the task log while a successor may appear.
const CLAIM_STEP: Duration = Duration::from_millis(200);
/// How much of the small results stays in memory at a takeover, instead of waiting for a sync each.
const KEPT_RESULT_BYTES: usize = 32 << 20;

impl Member {
    /// Becomes the owner, and returns the final cursors of all sinks. The journal gets the committed plans and results that it lacks.
    pub(crate) fn claim(
        &mut self,
        outputs: &Outputs,
        journal: &mut Journal,
        settings: &Settings,
        starts: &[SinkStart],
        wall_ms: u64,
    ) -> Result<Vec<Option<Cursor>>> {
        // A follower has what it has read. Any other log may have lost a result, or have that of an earlier attempt.
        let known = if self.reading.take().is_some() { journal.planned() } else { journal.manifest.batch };
        if self.control.goal() != Goal::Own {
            return Err(Error::new(ErrorKind::Stopped, "stopped while recovering"));
        }
        let own = outputs.cursors_of(true, starts, |sink| outputs.is_for_records(sink))?;
        let own = outputs.without_taken_over(own, &journal.manifest, settings);
        let is_enough = |history: &TaskHistory| history.plans.first().is_some_and(|(_, plan)| plan.last <= known);
        let history = TaskHistory::read_back(&*self.storage.log, true, is_enough)?;
        history.check_not_continued(&self.storage.task)?;
        let mut checkpoints = match self.role.is_copy() {
            true => self.complete_copy(&history, journal, settings)?,
            false => self.check_newest(&history).map(|()| self.role.checkpoints().to_vec())?,
        };
        // After the claim, the directory would count as current.
        let (needed, oldest) = (journal.plans.after(known).next(), history.plans.first());
        if self.role.is_copy() && needed.zip(oldest).is_some_and(|(needed, (_, oldest))| needed.last < oldest.last) {
            let what = format!(
                "the copy of {} is too old: its last owner has deleted results that it needs. It has to be fetched again",
                self.storage.task
            );
            return Err(Error::new(ErrorKind::Retry, what));
        }
        self.adopt_results(&history, journal, known)?;
        self.runs.clone_from(&journal.runs);
        // The time keeps epochs rising even if the task log is lost.
        self.epoch.set(history.newest.as_ref().map_or(1, |newest| newest.epoch + 1).max(wall_ms));
        // The last owner may be deleting earlier ones, so their objects must not be used again.
        checkpoints.drain(..checkpoints.len().saturating_sub(KEPT));
        self.uploader.send(Job::Inherit { checkpoints: checkpoints.clone(), runs: journal.runs.clone() });
        // Without a cursor, the application joins the cluster, and commits its first record with its first cursors.
        let found = own.iter().flatten().next();
        let cursor = found.map(|found| Cursor { run: journal.run, records: 0, ..found.clone() });
        if let Some((found, cursor)) = found.zip(cursor.clone()) {
            journal.check(|stored| stored.check_cursor(SINK, found))?;
            let record = TaskRecord { checkpoints: checkpoints.clone(), ..self.record() };
            outputs.append_record(record.alone(&settings.application), cursor)?;
        }
        millpond_connector::failpoints::reach("task-claimed");
        self.outwait_lease(&history)?;
        tracing::debug!(task = self.storage.task.number, epoch = self.epoch.get(), "task claimed");
        self.control.claimed(self.epoch.get());
        self.handle(Event::Claimed { checkpoints, cursor })?;
        let others = outputs.cursors_of(true, starts, |sink| !outputs.is_for_records(sink))?;
        Ok(own.into_iter().zip(others).map(|(own, other)| own.or(other)).collect())
    }

    /// Takes the committed results after `known` from the task log.
    fn adopt_results(&self, history: &TaskHistory, journal: &mut Journal, known: BatchTime) -> Result<()> {
        let is_own = |plan: &BatchPlan| journal.plans.get(plan.last).is_some_and(|own| own.chain == plan.chain);
        let Some((from, first)) = history.plans.iter().find(|(_, plan)| plan.last > known && is_own(plan)) else {
            return Ok(());
        };
        for (_, plan) in history.plans.iter().filter(|(_, plan)| plan.last >= first.last && plan.earlier.is_some()) {
            journal.plans.set_answers(plan.last, history.answers.get(&plan.last).cloned().unwrap_or_default());
        }
        journal.plans.void_results(first.last);
        let mut copier = Copier::new(journal.log.clone(), known, KEPT_RESULT_BYTES);
        self.storage.log.read_part(true, &|_| *from, &mut |position, record| {
            let Some(entry) = as_result(record).filter(|_| position >= *from) else { return Ok(()) };
            copier.add(entry)?.into_iter().for_each(|(batch, sealed)| journal.plans.set_result(batch, sealed));
            Ok(())
        })
    }

    /// Adds what the last owner has committed since the directory was fetched. Returns its checkpoints.
    fn complete_copy(&self, history: &TaskHistory, journal: &mut Journal, settings: &Settings) -> Result<Vec<String>> {
        let newest = history.newest.as_ref().filter(|newest| newest.deployment == journal.manifest.deployment);
        let newest = newest.ok_or_else(|| is_gone(&self.storage))?;
        let mut is_outdated = newest.checkpoints.last() != self.role.checkpoints().last();
        history.runs.iter().try_for_each(|run| journal.add_run(*run))?;
        for (_, plan) in &history.plans {
            is_outdated |= journal.adopt(plan)?;
        }
        // The rules for a changed program were applied to what the directory had then (H12).
        if is_outdated && journal.is_changed(settings) {
            let what =
                format!("another version of the program continued {} while its state was fetched", self.storage.task);
            return Err(Error::new(ErrorKind::Retry, what));
        }
        Ok(newest.checkpoints.clone())
    }

    /// Refuses to continue if another process has taken over (CL1).
    pub(crate) fn check_owner(&self) -> Result<()> {
        self.check_newest(&TaskHistory::read_back(&*self.storage.log, true, |history| history.newest.is_some())?)
    }

    /// Like [`check_owner`](Self::check_owner), again and again for `limit`.
    ///
    /// Does not wait for an open transaction. It may be that of a failed producer, which only the fence ends (CL7).
    pub(super) fn await_successor(&self, limit: Duration) -> Result<()> {
        let deadline = self.runtime.now() + limit;
        loop {
            self.check_newest(&TaskHistory::read_newest(&*self.storage.log)?)?;
            if self.runtime.now() >= deadline {
                return if controls::broken("break-own-transaction-awaited") { self.check_owner() } else { Ok(()) };
            }
            self.runtime.sleep(CLAIM_STEP);
        }
    }

    fn check_newest(&self, history: &TaskHistory) -> Result<()> {
        if history.newest.as_ref().is_none_or(|newest| self.runs.contains(&newest.run)) {
            return Ok(());
        }
        Err(taken_over(&self.storage))
    }
}

pub(super) fn taken_over(storage: &TaskStorage) -> Error {
    let what = format!("another process has taken over {} and continues it, so this one stops", storage.task);
    Error::new(ErrorKind::TakenOver, what)
}
