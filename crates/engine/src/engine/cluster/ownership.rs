//! How a run becomes the owner of its task, and how it finds out that it is no longer.
//!
//! The sink for records is fenced first, and the new owner commits a record through it. Only one of several processes that try at the
//! same time succeeds. That one fences the other sinks.

use std::time::Duration;

use super::checkpoints::batch_of;
use super::control::Goal;
use super::join::is_gone;
use super::member::Member;
use super::record::TaskHistory;
use super::uploader::{Job, KEPT};
use crate::engine::actor::Runtime;
use crate::engine::directory::RESTORING;
use crate::engine::journal::Journal;
use crate::engine::outputs::Outputs;
use crate::engine::settings::Settings;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::{Cursor, SinkStart};
use millpond_wal::durable::delete;

/// Time that a successor has from its fence to its first record, before this process fences again.
const CLAIM_LIMIT: Duration = Duration::from_secs(2);
/// Pause between two reads of the task log in that time.
const CLAIM_STEP: Duration = Duration::from_millis(200);

impl Member {
    /// Returns whether the directory was fetched, and this process has not taken over yet.
    pub(crate) fn is_copy(&self) -> bool {
        self.is_copy
    }

    /// Becomes the owner, and returns the final cursors of all sinks. A copy gets the plans that it lacks.
    pub(crate) fn claim(
        &mut self,
        outputs: &Outputs,
        journal: &mut Journal,
        settings: &Settings,
        starts: &[SinkStart],
        wall_ms: u64,
    ) -> Result<Vec<Option<Cursor>>> {
        let control = &settings.resources.control;
        if control.goal() != Goal::Own {
            return Err(Error::new(ErrorKind::Stopped, "stopped while recovering"));
        }
        let own = outputs.cursors_of(true, starts, |sink| outputs.is_for_records(sink))?;
        let own = outputs.without_taken_over(own, &journal.manifest, settings);
        let history = TaskHistory::read_final(&*self.storage.log)?;
        history.check_not_continued(&self.storage.task)?;
        match self.is_copy {
            true => self.complete_copy(&history, journal, settings)?,
            false => self.check_newest(&history, &journal.runs)?,
        }
        // The time keeps epochs rising even if the task log is lost.
        self.epoch.set(history.newest.map_or(1, |newest| newest.epoch + 1).max(wall_ms));
        // The last owner may be deleting earlier ones, so their objects must not be used again.
        self.checkpoints.drain(..self.checkpoints.len().saturating_sub(KEPT));
        self.uploader.send(Job::Inherit { checkpoints: self.checkpoints.clone(), runs: journal.runs.clone() });
        // Without a cursor, the application joins the cluster, and commits its first record with its first cursors.
        if let Some(cursor) = own.iter().flatten().next() {
            journal.check(|stored| stored.check_cursor(super::SINK, cursor))?;
            let cursor = Cursor { run: journal.run, records: 0, ..cursor.clone() };
            outputs.append_record(self.without_plan(), cursor.clone())?;
            self.cursor = Some(cursor);
        }
        fail::fail_point!("task-claimed");
        tracing::debug!(task = self.storage.task.number, epoch = self.epoch.get(), "task claimed");
        control.claimed(self.epoch.get());
        if std::mem::take(&mut self.is_copy) {
            // Not synced: if it returns after a loss of power, the next start fetches what the directory has already.
            delete(&self.directory.join(RESTORING))?;
        }
        let others = outputs.cursors_of(true, starts, |sink| !outputs.is_for_records(sink))?;
        Ok(own.into_iter().zip(others).map(|(own, other)| own.or(other)).collect())
    }

    /// Adds what the last owner has committed since the directory was fetched.
    fn complete_copy(&mut self, history: &TaskHistory, journal: &mut Journal, settings: &Settings) -> Result<()> {
        let newest = history.newest.as_ref().filter(|newest| newest.deployment == journal.manifest.deployment);
        let newest = newest.ok_or_else(|| is_gone(&self.storage))?;
        let mut is_outdated = newest.checkpoints.last().and_then(|name| batch_of(name)) > Some(journal.manifest.batch);
        // The plans may be complete all the same, because they run ahead of the uploads (CL8).
        let oldest_kept = newest.checkpoints.iter().rev().take(KEPT).filter_map(|name| batch_of(name)).min();
        if self.reads_shuffles && oldest_kept > Some(journal.manifest.batch) {
            let what = format!(
                "the copy of {} is too old: its last owner may have deleted shuffled records that it needs. It has to be fetched again",
                self.storage.task
            );
            return Err(Error::new(ErrorKind::Retry, what));
        }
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
        self.checkpoints.clone_from(&newest.checkpoints);
        Ok(())
    }

    /// Refuses to continue if another process has taken over (CL1). `runs` are those of this directory.
    pub(crate) fn check_owner(&self, runs: &[[u8; 16]]) -> Result<()> {
        self.check_newest(&TaskHistory::read_final(&*self.storage.log)?, runs)
    }

    /// Like [`check_owner`](Self::check_owner), before this process fences again. If a sink has failed, a successor may be between
    /// its fence and its first record.
    ///
    /// Does not wait for an open transaction. It may be that of a failed producer, which only the fence ends (CL7).
    pub(crate) fn await_successor(&mut self, runs: &[[u8; 16]], runtime: &Runtime) -> Result<()> {
        let limit = if std::mem::take(&mut self.may_be_fenced) { CLAIM_LIMIT } else { Duration::ZERO };
        let deadline = runtime.now() + limit;
        loop {
            self.check_newest(&TaskHistory::read(&*self.storage.log)?, runs)?;
            if runtime.now() >= deadline {
                return Ok(());
            }
            runtime.sleep(CLAIM_STEP);
        }
    }

    fn check_newest(&self, history: &TaskHistory, runs: &[[u8; 16]]) -> Result<()> {
        if history.newest.as_ref().is_none_or(|newest| runs.contains(&newest.run)) {
            return Ok(());
        }
        let what = format!("another process has taken over {} and continues it, so this one stops", self.storage.task);
        Err(Error::new(ErrorKind::TakenOver, what))
    }
}
