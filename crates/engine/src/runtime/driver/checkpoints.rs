//! Executes the machine's commands for checkpoints, and truncates the log after them.

use std::time::Duration;

use millpond_state::{Frozen, Snapshot};

use super::Driver;
use crate::observe::listen::CheckpointInfo;
use crate::observe::status::Upkeep;
use crate::protocol::machine::Event;
use crate::protocol::manifest::Manifest;
use crate::protocol::role;
use crate::protocol::role::Goal;
use crate::runtime::state::checkpoint_writer::Written;
use crate::storage::directory::publish;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

impl Driver {
    pub(super) fn freeze(&mut self, batch: BatchTime) -> Result<()> {
        self.state.freeze(self.mailbox.incarnation, batch)?;
        self.reporting.observer.freezing(batch);
        Ok(())
    }

    pub(super) fn frozen(&mut self, batch: BatchTime, frozen: Frozen) -> Event {
        self.reporting.observer.frozen(batch, self.clock.now_ms());
        let manifest = self.manifest_of(batch);
        self.journal.begin_checkpoint(batch);
        // After the last batch, the threads of the tasks have nothing else to do.
        let is_last = self.clock.is_stopping() && self.machine.waiting_records() == 0;
        self.state.frozen(frozen, manifest, if is_last { self.settings.threads() } else { 1 });
        Event::Frozen { batch }
    }

    /// Returns the manifest of a checkpoint at `batch`, which must be the last computed batch.
    fn manifest_of(&self, batch: BatchTime) -> Manifest {
        let (newest, absent) = (&self.journal.manifest, &self.journal.absent);
        // Read the end first: a block that is logged meanwhile is then either unplanned or after it.
        let log_end = self.journal.log.end();
        let needed = [self.journal.plans.needed_after(batch), self.inputs.oldest_unplanned()];
        let sources = self.inputs.states_after(batch, &self.journal.plans, newest);
        Manifest {
            application: newest.application.clone(),
            deployment: newest.deployment,
            batch,
            zero: newest.zero,
            interval_ms: self.settings.interval_ms(),
            fingerprint: self.journal.fingerprint.clone(),
            plans: self.journal.chain_at(batch, newest.plans),
            log: needed.into_iter().flatten().min().unwrap_or(log_end),
            runs: self.journal.runs.clone(),
            sinks: self.outputs.states().into_iter().chain(absent.sinks.iter().cloned()).collect(),
            sources: sources.chain(absent.sources.iter().cloned()).collect(),
            accumulators: self.state.totals.for_checkpoint(),
            routes: newest.routes.clone(),
            additions: None,
            parser: newest.parser,
            has_older_rows: newest.has_older_rows,
            erased: newest.erased,
        }
    }

    pub(super) fn written(&mut self, written: Written) -> Event {
        let batch = written.batch;
        match written.outcome {
            Err(error) => self.failed(None, 0, error.context(format!("checkpoint of batch {batch}"))),
            Ok(written) => {
                tracing::debug!(%batch, took = ?written.time, full = !written.incremental, bytes = written.new_bytes, "saved");
                // The changes are saved all the time. What is worth a report is a checkpoint of everything.
                if !written.incremental {
                    let took = self.state.writing_for(self.clock.now());
                    self.reporting.checkpointed(CheckpointInfo { batch, took, bytes: written.bytes });
                    // In the middle of a replay, the state may be that of a program which will be refused.
                    let is_compared = self.outputs.replayed(batch) == batch;
                    let is_wanted = self.machine.has_news()
                        || self.erasure.is_under_way()
                        || !self.reporting.status.read().upkeep.is_empty();
                    // The last upload would wait for one with a low priority.
                    if !self.clock.is_stopping()
                        && self.alone.as_mut().is_none_or(|alone| is_compared && alone.wants_upload(is_wanted))
                    {
                        self.tell_role(role::Event::Checkpointed);
                    }
                }
                // After a failure the checkpoint is valid; only disk space was not freed.
                let cleaned = self.checkpointed(batch);
                self.reporting.upkept(Upkeep::CleanLog, cleaned.as_ref().err(), self.clock.now_ms());
                if !written.incremental {
                    self.erase();
                }
                self.settle_orders(self.machine.committed);
                Event::Written { batch }
            }
        }
    }

    /// Returns the time for a last upload, if a task has ended with a checkpoint of all that it has committed: after a graceful stop, or
    /// after a failure that a corrected program should continue from.
    pub(super) fn prepare_last_upload(&self, failure: Option<&Error>) -> Option<Result<Duration>> {
        let (machine, snapshots) = (&self.machine, &self.state.directory.snapshots);
        let limit = match failure.map(Error::kind) {
            None => self.clock.stop_time_left().filter(|_| machine.snapshot == machine.planned)?,
            Some(ErrorKind::Program | ErrorKind::Configuration) => self.settings.graceful_stop_timeout(),
            Some(_) => return None,
        };
        let is_owner =
            (self.member.is_some() || self.alone.is_some()) && self.resources.control.lock().reached == Some(Goal::Own);
        let is_saved = machine.computing.is_none() && [machine.computed, machine.committed] == [machine.snapshot; 2];
        let store = self.state.store().ok().filter(|_| is_owner && is_saved)?;
        let make_full = || {
            let full = Snapshot::newest_full(snapshots.clone())?;
            if full.is_none_or(|full| full.batch() != machine.snapshot.as_ms()) {
                publish(&store, &**snapshots, &self.journal.manifest)?;
            }
            Ok(limit.saturating_add(self.resources.handover_timeout))
        };
        Some(make_full())
    }

    /// Adopts a checkpoint that this process published but did not report before a failure.
    pub(super) fn adopt_newest_checkpoint(&mut self) -> Result<()> {
        let unreported = self.state.unreported_checkpoint(self.journal.manifest.batch)?;
        unreported.map_or(Ok(()), |batch| self.checkpointed(batch))
    }

    /// Processes a published checkpoint at `batch` and truncates the log up to what the retained checkpoints need.
    pub(super) fn checkpointed(&mut self, batch: BatchTime) -> Result<()> {
        self.journal.checkpointed(self.state.checkpointed(batch)?);
        self.journal.log.release(self.state.needed_log(batch)?)
    }
}
