//! Recovery: the same algorithm at every start, regardless of how the process ended, and inside the process after a
//! failure that was not retried in place (H10). See "Recovery, step by step" in docs/design.md.

use std::sync::Arc;
use std::time::Duration;

use super::Driver;
use super::withdraw::is_large;
use crate::protocol::machine::{Event, Machine};
use crate::protocol::manifest::{Additions, Manifest, SinkState};
use crate::protocol::role;
use crate::protocol::settings::Settings;
use crate::runtime::sinks::{Outputs, SinkInfo};
use crate::runtime::sources::SourceContext;
use crate::runtime::task::alone::Alone;
use crate::runtime::task::member::Member;
use crate::storage::fit;
use crate::storage::history::{AFTER_CRASH, Entry};
use crate::storage::journal::Journal;
use crate::storage::status_file::Noted;
use crate::threads::aside::beside;

use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchPlan, LogEntry};

use millpond_connector::sink::{Cursor, SinkStart};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

impl Driver {
    /// The second half of a start: sinks, state and sources. `unplanned` are the blocks in the log that are in no plan,
    /// with their sources.
    pub(super) fn recover_from_outside(&mut self, unplanned: Vec<(BlockId, String)>) -> Result<()> {
        let (saved, has_followed) = (self.journal.manifest.batch, self.following.has_begun());
        // A task learns only from its claim which results there are.
        let may_apply = self.member.is_some() || self.journal.planned() > saved;
        let plans = &self.journal.plans;
        let is_copy = self.member.as_ref().is_some_and(|member| member.role.is_copy());
        let is_computed = |plan: &&BatchPlan| plan.records() > 0 && (plan.earlier.is_some() || !is_copy);
        let unsealed = || plans.after(plans.newest_sealed().unwrap_or_default());
        let stays = |plan: &&BatchPlan| plan.earlier.is_some() || !self.may_plan_again() || !unsealed().any(is_large);
        self.inputs.prefetch(unsealed().find(is_computed).filter(stays), &self.settings.application);
        // The cursor of a sink that has trailed may be ahead of the checkpoint.
        if self.member.is_none() {
            self.check_trailing_changes()?;
        }
        // The state is opened while the sinks wait for their servers. It is thrown away if the start is refused.
        let starts = self.outputs.starts(&self.settings.application, &self.journal, &self.state.directory);
        let Driver { outputs, journal, state, settings, member, .. } = self;
        let (has_threads, wall_ms) = (self.clock.runtime.has_threads(), self.clock.clock.wall_ms());
        let (committed, opened) = beside(
            has_threads,
            || if may_apply { state.open_store(saved) } else { state.open(saved, &settings.renamed) },
            || {
                if !has_followed {
                    peek_sinks(outputs, journal, member.as_ref(), settings, &starts)?;
                }
                fence_sinks(outputs, journal, member.as_mut(), settings, &starts, wall_ms)
            },
        );
        committed?;
        self.check_trailing_changes()?;
        self.begun = self.journal.planned();
        let opened = if may_apply { self.take_results(opened, &unplanned, is_copy)? } else { opened };
        let snapshot = self.journal.manifest.batch;
        let committed = self.outputs.committed(snapshot);
        self.continue_records(snapshot);
        tracing::debug!(%committed, "sinks fenced");
        millpond_connector::failpoints::reach("recovery-sinks-fenced");

        let accepted = self.settings.accept_changed_program;
        let needs_old = |_: &Error| self.resources.control.lock().cannot_replay = true;
        self.journal.absent.check(&self.journal.plans, committed, accepted).inspect_err(needs_old)?;
        let replayed = self.outputs.replayed(committed);
        // An orchestrator does not start the former version again.
        let can_move = self.member.is_some() || self.alone.is_some();
        let undone = self.journal.manifest.undo_additions(replayed);
        // A program without sinks has given each answer that it has logged. Its remedy for a failed request adds a sink.
        let stored = &self.journal.manifest.fingerprint;
        let has_given = !can_move
            && stored.0.keys().any(|name| name.ends_with(".answers"))
            && stored.0.keys().all(|name| stored.kind_of(name) != Some("sink"));
        self.calls.given = if has_given { self.journal.plans.answered_earlier() } else { BatchTime::default() };
        let replayed = replayed.max(self.calls.given);
        let fingerprint = &self.journal.replaying_program(can_move || has_given);
        self.calls.added =
            self.journal.fingerprint.0.keys().filter(|name| !fingerprint.0.contains_key(*name)).cloned().collect();
        self.journal.checkpoint().check_fingerprint(fingerprint, replayed, accepted).inspect_err(needs_old)?;
        opened?;
        self.resume_trails()?;
        tracing::debug!(%snapshot, "state opened");
        millpond_connector::failpoints::reach("recovery-state-opened");
        // Results of the next batches would not fit the stored rows.
        let is_migrated =
            self.logs_results() && self.state.store()?.layout() != self.state.manifest(saved.as_ms())?.layout();
        if self.journal.is_changed(&self.settings)
            || is_migrated
            || !undone.is_empty()
            || self.alone.as_ref().is_some_and(Alone::moves_in)
        {
            self.check_removed_operators(&undone)?;
            self.check_removed_sinks(committed)?;
            // Publish a checkpoint for the new program before its first batch runs (H12).
            let mut manifest = self.manifest_for_new_program();
            if replayed > snapshot && (self.logs_results() || !self.calls.added.is_empty()) {
                manifest.additions = Some(Additions { names: self.calls.added.to_vec(), replayed });
            }
            self.ask_role(role::Event::Changing)?;
            self.state.publish(&manifest)?;
            self.journal.manifest = manifest;
        } else if snapshot > saved {
            self.state.publish(&self.journal.manifest)?;
        }
        // The state of an application that moves into a cluster can be large, so it is uploaded while the application runs.
        let is_new = snapshot == self.journal.manifest.zero
            || self.resources.predecessor.is_some()
            || self.resources.is_inherited
            || self.alone.is_some();
        self.ask_role(role::Event::Starting { is_new })?;
        self.introduce_sinks(snapshot)?;
        self.create_note(committed);
        self.start_sources(unplanned)?;
        self.start_couriers()?;
        self.machine = Machine::new(self.machine.schedule(), snapshot, committed, self.journal.plans.planned());
        if !self.calls.added.is_empty() {
            // An added sink begins at the checkpoint, but readers have seen later state.
            self.machine.reached = replayed;
        }
        self.expect_replay(replayed)?;
        self.begin_replay();
        tracing::info!(
            directory = %self.state.directory.name(), %snapshot, %committed, planned = %self.machine.planned, "recovered"
        );
        Ok(())
    }

    /// Continues from the committed results, and opens the operators. Nothing is published yet, because the start may be refused.
    ///
    /// Returns the error of the state apart, because those about the program come first.
    fn take_results(
        &mut self,
        opened: Result<()>,
        unplanned: &[(BlockId, String)],
        is_copy: bool,
    ) -> Result<Result<()>> {
        self.check_removed_sinks(self.journal.manifest.batch)?;
        let settled = self.deliver_results(is_copy)?;
        let applied = opened.and_then(|()| self.apply_results(settled));
        if settled > self.journal.manifest.batch {
            self.continue_from(self.manifest_after(settled, || unplanned.iter().map(|(block, _)| *block).min()));
        }
        Ok(applied.and_then(|()| self.state.open_operators(&self.settings.renamed)))
    }

    /// Starts the sources after the newest plan.
    fn start_sources(&mut self, mut unplanned: Vec<(BlockId, String)>) -> Result<()> {
        self.inputs.continue_after(&self.journal.plans, &self.journal.manifest);
        self.take_orders(&mut unplanned)?;
        self.inputs.pause_polling(self.has_records_to_replay());
        let clock: Arc<dyn Clock> = self.clock.clock.clone();
        let context = SourceContext {
            settings: &self.settings,
            log: &self.journal.log,
            clock: &clock,
            zero: self.journal.manifest.zero,
            observer: &self.reporting.observer,
            mailbox: &self.mailbox,
        };
        self.inputs.start(unplanned, &context)?;
        for of in std::mem::take(&mut self.journal.plans.withdrawn).iter().flat_map(|plan| &plan.sources) {
            self.inputs
                .sources
                .iter_mut()
                .filter(|source| **source.name() == *of.source)
                .try_for_each(|source| source.was_withdrawn(&of.plan))?;
        }
        self.replay.expect_records(self.clock.now(), self.settings.batch_interval);
        Ok(())
    }

    /// Recovers inside the process: drops the state, reopens S and reads the sinks' cursors. Sources and log have not
    /// failed and keep running. The plans since S are still in memory.
    pub(super) fn recover_inside(&mut self) -> Result<Event> {
        if self.machine.outage_failures() <= 3 {
            tracing::warn!("recovering from the newest checkpoint");
        }
        let began_ms = self.clock.now_ms();
        self.halt()?;
        self.adopt_newest_checkpoint()?;
        // Readers keep their state until the sinks are back.
        let fenced = self.fence_again(Self::serve_committed)?;
        self.check_room()?;
        self.drop_state()?;
        self.outputs.take_cursors(fenced, self.journal.manifest.batch);
        self.save_results()?;
        let manifest = &self.journal.manifest;
        self.state.totals.recover(&manifest.accumulators);
        self.outputs.recover(manifest);
        let committed = self.outputs.committed(manifest.batch);
        let (snapshot, replayed) = (manifest.batch, self.batches_after(manifest.batch));
        self.expect_replay(self.outputs.replayed(committed))?;
        self.release(committed);
        self.calls.reset();
        let has_found = self.search()?;
        self.open_state()?;
        // The cursor of an aborted commit would keep a stop from naming its last checkpoint.
        if let Some(cursor) = self.outputs.recorded() {
            self.tell_role(role::Event::Recorded(Cursor { run: self.journal.run, ..cursor.clone() }));
        }
        self.continue_records(snapshot);
        self.begin_replay();
        self.reporting.recovered(committed, [began_ms, self.clock.now_ms()], replayed, has_found);
        Ok(Event::Recovered { snapshot, committed })
    }

    /// Gives up all batches that are not committed. The state stays open.
    pub(super) fn halt(&mut self) -> Result<()> {
        self.mailbox.incarnation += 1;
        self.inputs.ramp.interrupted();
        self.results.ordered = BatchTime::default();
        self.calls.keep_effects(self.admin.suspect.is_some());
        self.calls.interrupt();
        self.outputs.abort()?;
        self.state.await_threads(&self.clock.runtime)?;
        self.mailbox.drop_reports();
        self.questions.recover();
        // Also abort what the old epoch wrote between the first abort and the end of its last task.
        self.outputs.abort()
    }

    /// Settles what the sinks have left open, and returns their cursors. Calls `meanwhile` again and again.
    pub(super) fn fence_again(&mut self, meanwhile: fn(&mut Self)) -> Result<Vec<Option<Cursor>>> {
        self.ask_role(role::Event::Recovering)?;
        let starts = self.outputs.starts(&self.settings.application, &self.journal, &self.state.directory);
        let peeked = self.await_cursors(false, &starts, meanwhile)?;
        self.outputs.check_peeked(&peeked, &self.journal)?;
        let fenced = self.await_cursors(true, &starts, meanwhile)?;
        self.check_owner()?;
        self.outputs.check_cursors(&fenced, &self.journal).map(|()| fenced)
    }

    pub(super) fn drop_state(&mut self) -> Result<()> {
        self.calls.interrupt();
        self.state.await_threads(&self.clock.runtime)?;
        self.state.close_store();
        self.has_committed_state = None;
        Ok(())
    }

    /// Opens the state of S again.
    pub(super) fn open_state(&mut self) -> Result<()> {
        self.state.open(self.journal.manifest.batch, &self.settings.renamed)?;
        self.state.set_limit(self.settings.limits.state);
        Ok(())
    }

    /// Returns the error of a start. If another process has taken over meanwhile, its commits do not match this directory, and any
    /// check can fail.
    pub(super) fn blame(&self, error: Error) -> Error {
        let was_replaced = || self.check_owner().err().filter(|found| found.kind() == ErrorKind::TakenOver);
        // A server that does not answer cannot be asked, and a copy has never been the owner.
        if error.kind() == ErrorKind::Retry || self.member.as_ref().is_some_and(|member| member.role.is_copy()) {
            error
        } else {
            was_replaced().unwrap_or(error)
        }
    }

    /// Returns the error that stops a running context. A successor's fence, or its cleaning, can look like damage.
    pub(super) fn blame_at_end(&self, error: Error) -> Error {
        let is_owner = self.alone.is_some() || self.member.as_ref().is_some_and(|member| !member.role.is_copy());
        if !is_owner || error.kind() != ErrorKind::Restore {
            return error;
        }
        // An open transaction would hold up the read of the task log. Without an answer, the next start of the task finds out.
        let found = self.outputs.abort().and_then(|()| self.check_owner()).err();
        found.filter(|found| matches!(found.kind(), ErrorKind::TakenOver | ErrorKind::Retry)).unwrap_or(error)
    }

    fn check_owner(&self) -> Result<()> {
        self.alone.as_ref().map_or(Ok(()), Alone::check_owner)?;
        self.member.as_ref().map_or(Ok(()), Member::check_owner)
    }

    /// The next record for other machines is that of the first batch that none was committed with.
    pub(super) fn continue_records(&mut self, snapshot: BatchTime) {
        let committed = self.outputs.recorded().map_or(snapshot, |cursor| cursor.batch);
        self.tell_role(role::Event::Recovered(committed));
    }

    /// Reports the start, which began at `began_ms`.
    pub(super) fn started(&mut self, is_new: bool, began_ms: u64, took: Duration) {
        self.start_took = took;
        let replayed_batches = self.batches_after(self.journal.manifest.batch);
        let why = match replayed_batches {
            _ if is_new => "the first start".into(),
            0 => "a start with no batch to compute again".into(),
            _ => AFTER_CRASH.into(),
        };
        let took_ms = took.as_millis() as u64;
        let directory = self.clock.runtime.has_threads().then(|| self.state.directory.path());
        let start =
            Entry { at_ms: began_ms, took_ms, recovered: false, replayed_batches, why, end: Default::default() };
        self.reporting.started(directory, start);
    }

    fn batches_after(&self, batch: BatchTime) -> u64 {
        self.journal.plans.iter().filter(|plan| plan.last > batch).count() as u64
    }

    /// Refuses operators that are in the checkpoint but not in the program, unless the user confirmed their removal.
    fn check_removed_operators(&self, undone: &[String]) -> Result<()> {
        let store = self.state.store()?;
        for operator in store.unopened_operators() {
            fit::check_removable(&operator, &self.settings, undone, &self.state.directory.name())?;
            store.remove_operator(&operator.name)?;
        }
        Ok(())
    }

    /// Does the same for sinks that may lack output: that of a result, or of the batches up to `replayed`.
    fn check_removed_sinks(&self, replayed: BatchTime) -> Result<()> {
        let manifest = &self.journal.manifest;
        let newest = self.journal.plans.results().next_back().map(|(_, sealed)| sealed);
        let owed = |name: &str| {
            let logged = newest.map(|sealed| (sealed.output(name).written, sealed.seal.delivered));
            logged.filter(|(written, delivered)| written > delivered).map_or(replayed, |of| of.0.max(replayed))
        };
        // No confirmation is needed for a sink that an earlier start already lacked.
        let was = &manifest.fingerprint;
        let sinks = was.0.keys().filter(|name| manifest.sink(name).is_some() || was.trails(name));
        for name in sinks.filter(|name| !self.outputs.has(name) && !self.settings.removed.contains(name)) {
            let loss = if self.state.directory.has_staged_output(name)? {
                format!("has not uploaded the committed output in {}", self.state.directory.sink_path(name).display())
            } else if owed(name) > manifest.batch && !was.trails(name) {
                format!("may not have committed up to {}", owed(name))
            } else {
                continue;
            };
            return Err(fit::not_removed("sink", name, &format!("is not in the program any more, and {loss}")));
        }
        Ok(())
    }

    /// Returns the manifest of S with the new program's fingerprint and sinks.
    fn manifest_for_new_program(&self) -> Manifest {
        let manifest = &self.journal.manifest;
        let sinks = self.outputs.sinks.iter().map(|sink| SinkState {
            name: sink.name.to_string(),
            written: sink.written,
            introduced: sink.introduced,
            // Until the sink has a new cursor, the old one must not be mistaken for lost output.
            absent: sink.has_returned && sink.cursor.is_none(),
            remembered: manifest.sink(&sink.name).map(|kept| kept.remembered.clone()).unwrap_or_default(),
        });
        Manifest {
            fingerprint: self.journal.fingerprint.clone(),
            interval_ms: self.settings.interval_ms(),
            runs: self.journal.runs.clone(),
            sinks: sinks.chain(self.journal.absent.sinks.iter().cloned()).collect(),
            additions: None,
            ..manifest.clone()
        }
    }

    /// Commits a first cursor at S, without output, to each sink that has none, and then records this in the log (H3).
    pub(super) fn introduce_sinks(&mut self, snapshot: BatchTime) -> Result<()> {
        let (manifest, run) = (&self.journal.manifest, self.journal.run);
        let first = |(number, _): (usize, &SinkInfo)| {
            let (deployment, plans) = (manifest.deployment, manifest.plans);
            (number, Cursor { deployment, run, batch: snapshot, plans, digest: 0, records: 0 })
        };
        let sinks = self.outputs.sinks.iter().enumerate();
        let new = sinks.filter(|(_, sink)| sink.keeps_cursors() && sink.cursor.is_none());
        let cursors: Vec<(usize, Cursor)> = new.map(first).collect();
        if !cursors.is_empty() {
            let joins = cursors.iter().find(|(sink, _)| self.outputs.is_for_records(*sink));
            if let Some((member, (_, cursor))) = self.member.as_ref().zip(joins) {
                self.outputs.record(snapshot, member.without_plan())?;
                self.tell_role(role::Event::Recorded(cursor.clone()));
            }
            self.outputs.commit_now(snapshot, cursors, Arc::default())?;
        }
        for sink in self.outputs.sinks.iter_mut().filter(|sink| sink.keeps_cursors() && !sink.introduced) {
            self.journal.log.append(&LogEntry::SinkIntroduced(sink.name.to_string()))?;
            sink.introduced = true;
        }
        Ok(())
    }

    pub(super) fn create_note(&mut self, committed: BatchTime) {
        let sinks = self.outputs.sinks.iter().map(|sink| (sink.name.to_string(), sink.description.clone())).collect();
        let noted = Noted { run: self.journal.run, committed, sinks };
        self.reporting.create_note(self.state.directory.path(), &noted);
    }
}

/// Checks the sinks' cursors, without disturbing a running process.
pub(super) fn peek_sinks(
    outputs: &Outputs,
    journal: &Journal,
    member: Option<&Member>,
    settings: &Settings,
    starts: &[SinkStart],
) -> Result<()> {
    let peeked = outputs.cursors(false, starts)?;
    let mut peeked = outputs.without_taken_over(peeked, &journal.manifest, settings);
    if member.is_some_and(|member| member.role.is_copy()) {
        // The owner may be ahead of the copy.
        for cursor in &mut peeked {
            cursor.take_if(|cursor| cursor.deployment == journal.manifest.deployment);
        }
    }
    tracing::debug!("cursors read");
    outputs.check_peeked(&peeked, journal)
}

/// Shuts out earlier processes, and returns C.
fn fence_sinks(
    outputs: &mut Outputs,
    journal: &mut Journal,
    member: Option<&mut Member>,
    settings: &Settings,
    starts: &[SinkStart],
    wall_ms: u64,
) -> Result<BatchTime> {
    journal.log_run()?;
    millpond_connector::failpoints::reach("recovery-run-logged");
    let fenced = match member {
        Some(member) => member.claim(outputs, journal, settings, starts, wall_ms)?,
        None => outputs.cursors(true, starts)?,
    };
    let fenced = outputs.without_taken_over(fenced, &journal.manifest, settings);
    outputs.check_cursors(&fenced, journal)?;
    Ok(outputs.take_cursors(fenced, journal.manifest.batch))
}
