//! The journal of a context: its log, the plans since the newest checkpoint, and the manifest of that checkpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millpond_state::SnapshotStore;

use super::directory::Directory;
use super::plans::{LogState, Logged, Plans, withdrawal};
use super::stored_names::{Absent, Names};
use crate::graph::fingerprint::{Fingerprint, TABLE};
use crate::operators::program::Program;
use crate::protocol::legacy::inherited::Traces;
use crate::protocol::manifest::Manifest;
use crate::protocol::recovery_checks as rules;
use crate::protocol::recovery_checks::Stored;
use crate::protocol::routes::Routes;
use crate::protocol::settings::Settings;
use crate::threads::actor::Runtime;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchLog, BatchPlan, LogEntry, WholePlan};
use millpond_connector::remedy::ON_THE_BUILDER;
use millpond_connector::source::{BlockId, Replay};
use millpond_connector::time::BatchTime;

/// Interval between attempts to append a plan while the disk is full.
const FULL_DISK_RETRY: Duration = Duration::from_millis(200);

pub(crate) struct Journal {
    pub(crate) log: Arc<dyn BatchLog>,
    /// The manifest of the newest checkpoint.
    pub(crate) manifest: Manifest,
    pub(crate) plans: Plans,
    /// The hash over all plans.
    pub(crate) chain: u64,
    /// The newest plan in the log with all positions, which later plans refer to. `None` if the next plan must contain
    /// all of them.
    whole_plan: Option<WholePlan>,
    /// Another machine could continue without this log, so nothing waits for its syncs.
    pub(crate) is_cache: bool,
    /// An entry that nothing waited for was not written.
    has_gap: Arc<AtomicBool>,
    /// The id of this start.
    pub(crate) run: [u8; 16],
    /// All runs known to the checkpoint and the log.
    pub(crate) runs: Vec<[u8; 16]>,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) absent: Absent,
    /// The manifest differs from the stored one, for example in a name, so the start publishes it.
    pub(crate) was_renamed: bool,
    /// The directory's path, for messages.
    directory: String,
}

/// What a start finds in the log about sinks and sources.
pub(crate) struct Found {
    /// Sinks whose first cursor is committed.
    pub(crate) introduced: Vec<String>,
    /// Blocks that are in no plan, with their sources.
    pub(crate) unplanned: Vec<(BlockId, String)>,
    /// Number of records in the batch of the checkpoint, if the log still has its plan.
    pub(crate) saved_records: u64,
}

impl Journal {
    /// Reads the log up to its valid end, which is P. `task_traces` are those of the task log, which goes further back.
    ///
    /// # Errors
    /// Fails if the log is corrupt or does not continue from the checkpoint, or if the program has changed in a way that
    /// would lose data.
    pub(crate) fn read(
        log: Arc<dyn BatchLog>,
        mut manifest: Manifest,
        parts: &Program,
        settings: &Settings,
        directory: &Directory,
        task_traces: Traces,
        runtime: &Runtime,
    ) -> Result<(Journal, Found)> {
        let mut state = LogState::default();
        log.recover(&mut |at, entry| state.read(at, entry, manifest.batch, manifest.log))?;
        state.check_end()?;
        millpond_connector::failpoints::reach("recovery-log-read");
        // Other machines must get the translated manifest before the first result.
        let is_translated = manifest.parser.is_none() || manifest.has_older_rows.is_none();
        if is_translated {
            let stored = millpond_state::Manifest::decode(&directory.snapshots.manifest(manifest.batch.as_ms())?)?;
            state.traces.then(task_traces).settle(&mut manifest, &stored.operators);
        }
        let directory = directory.name();
        rules::check_plans(&directory, &manifest, state.plans.iter())?;

        let (absent, was_renamed) = apply_program(&mut manifest, &mut state, parts, settings)?;
        let LogState { plans, runs, introduced, unplanned, saved_records, .. } = state;
        let mut run = [0; 16];
        runtime.random(&mut run)?;

        let is_late = |(table, source): &(&str, &str)| {
            !parts.will_copy(source, table, manifest.positions_of(source).map_or(&[], Vec::as_slice))
        };
        let late = parts.graph.fingerprint.late_tables(&manifest.fingerprint, Routes::of(parts).shuffles).find(is_late);
        if let Some((table, source)) = late {
            let (earlier, now) = (&manifest.fingerprint, &parts.graph.fingerprint);
            let is_gone = |name: &&String| earlier.kind_of(name) == Some(TABLE) && !now.0.contains_key(*name);
            let old = earlier.0.keys().find(is_gone).map_or("old_name".into(), |old| format!("\"{old}\""));
            parts.graph.refuse_change(
                &format!("the new table `{table}` would lack the rows that `{source}` has read already"),
                &format!("If it only has a new name, call renamed({old}, \"{table}\"). Otherwise give it a source with a new name"),
            )?;
        }
        parts.tables.fills.iter().try_for_each(|fill| fill.compare(&manifest.fingerprint, parts))?;
        parts.compare_views(&manifest.fingerprint)?;
        parts.graph.compare_sources(&manifest.fingerprint)?;
        parts.graph.compare_readings(&manifest.fingerprint)?;

        let journal = Journal {
            log,
            chain: plans.iter().last().map_or(manifest.plans, |plan| plan.chain),
            plans,
            whole_plan: None,
            is_cache: false,
            has_gap: Arc::default(),
            run,
            runs: manifest.runs.iter().copied().chain(runs).collect(),
            fingerprint: parts.graph.fingerprint.clone(),
            absent,
            was_renamed: was_renamed || is_translated,
            directory,
            manifest,
        };
        Ok((journal, Found { introduced, unplanned, saved_records }))
    }

    /// Logs the id of this start. From then on, a copy of the directory can detect that this one has run (H2).
    pub(crate) fn log_run(&mut self) -> Result<()> {
        self.add_run(self.run)
    }

    /// Logs the id of a run, unless it is known.
    pub(crate) fn add_run(&mut self, run: [u8; 16]) -> Result<()> {
        if !self.runs.contains(&run) {
            self.write(LogEntry::Run(run))?;
            self.runs.push(run);
        }
        Ok(())
    }

    /// Returns whether the context waits until each entry is durable. After a gap it waits again, so that it reports the errors of
    /// the disk.
    fn awaits_syncs(&self) -> bool {
        !self.is_cache || self.has_gap.load(Ordering::Relaxed)
    }

    /// Appends an entry. Returns its position, or an earlier one.
    fn write(&self, entry: LogEntry) -> Result<BlockId> {
        if self.awaits_syncs() {
            return self.log.append(&entry);
        }
        // A start that misses the entry fetches the state, as if the directory were lost.
        let (before, has_gap) = (self.log.end(), self.has_gap.clone());
        self.log.submit(entry, Box::new(move |outcome| _ = has_gap.fetch_or(outcome.is_err(), Ordering::Relaxed)));
        Ok(before)
    }

    /// Appends a plan to the log, without the positions that an earlier plan already contains. Waits up to `limit` while
    /// the disk is full, and calls `waits` once if it has to.
    pub(crate) fn append(
        &mut self,
        plan: &BatchPlan,
        runtime: &Runtime,
        limit: Option<Duration>,
        waits: &dyn Fn(&Error),
    ) -> Result<Logged> {
        if !self.awaits_syncs() {
            // A short plan would need the exact position of a whole one.
            self.whole_plan = None;
            return Ok(Logged { at: self.write(LogEntry::Plan(plan.clone()))?, whole: None });
        }
        let short = self.whole_plan.as_mut().and_then(|whole| whole.shorten(plan));
        let whole = short.as_ref().map(|short| short.whole);
        let entry = short.map_or_else(|| LogEntry::Plan(plan.clone()), LogEntry::ShortPlan);
        let at = when_there_is_room(runtime, limit, waits, || self.log.append(&entry))?;
        if whole.is_none() {
            self.whole_plan = Some(WholePlan::new(at, plan));
        }
        Ok(Logged { at, whole })
    }

    /// Adds a plan that is in the log.
    pub(crate) fn push(&mut self, plan: BatchPlan, logged: Logged) {
        self.chain = plan.chain;
        self.plans.push(plan, logged);
    }

    /// Returns P.
    pub(crate) fn planned(&self) -> BatchTime {
        self.plans.iter().last().map_or(self.manifest.batch, |plan| plan.last)
    }

    /// Voids the plans after a batch durably, and returns them.
    pub(crate) fn withdraw(&mut self, after: BatchTime) -> Result<Vec<BatchPlan>> {
        if after < self.planned() {
            self.log.append(&withdrawal(after))?;
        }
        let withdrawn = self.plans.withdraw(after);
        (self.chain, self.whole_plan) = (self.chain_at(self.planned(), self.manifest.plans), None);
        Ok(withdrawn)
    }

    /// Adds a plan that another process has committed. Returns false if it is known.
    ///
    /// # Errors
    /// Fails if plans before it are missing.
    pub(crate) fn adopt(&mut self, plan: &BatchPlan) -> Result<bool> {
        if plan.last <= self.planned() {
            return Ok(false);
        }
        if plan.chain != plan.chain_from(self.chain) {
            let what =
                format!("the state in {} is too old: the plans before {} are deleted", self.directory, plan.first);
            return Err(Error::new(ErrorKind::Retry, what));
        }
        let at = self.write(LogEntry::Plan(plan.clone()))?;
        self.push(plan.clone(), Logged { at, whole: None });
        Ok(true)
    }

    /// Logs the seal of a result, and returns its position if it has waited for the sync. See [`append`](Self::append) for a full disk.
    pub(crate) fn log_seal(
        &self,
        seal: LogEntry,
        runtime: &Runtime,
        limit: Option<Duration>,
        waits: &dyn Fn(&Error),
    ) -> Result<Option<BlockId>> {
        match self.awaits_syncs() {
            true => when_there_is_room(runtime, limit, waits, || self.log.append(&seal)).map(Some),
            false => self.write(seal).map(|_| None),
        }
    }

    /// Returns whether the program differs from that of the checkpoint.
    pub(crate) fn is_changed(&self, settings: &Settings) -> bool {
        let is_same = self.fingerprint.difference(&self.manifest.fingerprint).is_empty();
        !is_same || self.was_renamed || self.manifest.interval_ms != settings.interval_ms()
    }

    /// Returns the program as far as a replay can tell it from the stored one. A source without records in any plan has no part in it.
    pub(crate) fn replaying_program(&self, ignores_additions: bool) -> Fingerprint {
        let stored = &self.manifest.fingerprint;
        let mut program = if ignores_additions { self.fingerprint.within(stored) } else { self.fingerprint.clone() };
        let planned = || self.plans.iter().flat_map(|plan| &plan.sources);
        for (name, is) in
            program.0.iter_mut().filter(|(name, _)| self.fingerprint.kind_of(name) == stored.kind_of(name))
        {
            if planned().filter(|of| of.source == *name).map(|of| of.plan.records).max() == Some(0) {
                is.clone_from(&stored.0[name]);
            }
        }
        program
    }

    /// Returns the hash over all plans up to `batch`.
    pub(crate) fn chain_at(&self, batch: BatchTime, otherwise: u64) -> u64 {
        self.plans.get(batch).map_or(otherwise, |plan| plan.chain)
    }

    /// Prepares for a checkpoint at `batch`, after which the log may be truncated up to its end. The next plan must not
    /// refer to an earlier one then.
    pub(crate) fn begin_checkpoint(&mut self, batch: BatchTime) {
        if self.plans.needed_after(batch).is_none() {
            self.whole_plan = None;
        }
    }

    /// Adopts the manifest of a published checkpoint.
    pub(crate) fn checkpointed(&mut self, manifest: Manifest) {
        self.plans.forget(manifest.batch);
        self.manifest = manifest;
    }

    /// Passes the contents of the directory to a check.
    pub(crate) fn check<R>(&self, check: impl FnOnce(&Stored<'_>) -> R) -> R {
        let plans: Vec<BatchPlan> = self.plans.iter().cloned().collect();
        check(&Stored { directory: &self.directory, manifest: &self.manifest, plans: &plans, runs: &self.runs })
    }

    /// Like [`check`](Self::check), for checks that only need the checkpoint.
    pub(crate) fn checkpoint(&self) -> Stored<'_> {
        Stored { directory: &self.directory, manifest: &self.manifest, plans: &[], runs: &[] }
    }

    pub(crate) fn close(&self) {
        if let Err(error) = self.log.close() {
            tracing::warn!(%error, "the log could not be closed");
        }
    }
}

/// Gives stored entries the names of the program, and refuses changes that they do not fit. Returns those of missing parts, and
/// whether any has changed.
pub(super) fn apply_program(
    manifest: &mut Manifest,
    state: &mut LogState,
    parts: &Program,
    settings: &Settings,
) -> Result<(Absent, bool)> {
    let sources: Vec<&str> = parts.graph.sources.iter().map(|source| &**source.name()).collect();
    let sinks: Vec<&str> = parts.graph.sinks.iter().map(|sink| &*sink.name).collect();
    let names = Names {
        sources: &sources,
        sinks: &sinks,
        removed: &settings.removed,
        retired: &parts.state.retired,
        renamed: &settings.renamed,
        fingerprint: &parts.graph.fingerprint,
    };
    names.check()?;
    let mut was_renamed = names.apply(manifest, state);
    let absent = names.absent(manifest, state)?;
    was_renamed |= leave_relays(manifest, parts)?;
    if parts.graph.is_divided {
        let stored = Routes::stored(manifest)?;
        // Before its first run, a task has at most what a rescale has divided for this program.
        if !manifest.runs.is_empty() {
            stored.check_keys(&manifest.fingerprint, &|name| names.renamed(name), parts)?;
        }
        was_renamed |= stored.first_names != parts.shuffles.earlier.first_names;
        let mut routes = Routes::of(parts);
        routes.step_changes = stored.step_changes + u64::from(stored.with_other_steps(parts).next().is_some());
        was_renamed |= routes.step_changes > stored.step_changes;
        manifest.routes = Some(routes.encode());
    }
    let every_batch = parts.graph.needs_every_batch || parts.graph.longest_slide_ms > 0;
    let stretches = state.plans.iter().filter(|plan| every_batch && plan.first < plan.last);
    parts.graph.fingerprint.check_placements(&manifest.fingerprint)?;
    rules::check_settings(&manifest.fingerprint, &parts.graph.fingerprint)?;
    rules::check_interval(&parts.state.windows, stretches, manifest.interval_ms, settings.interval_ms())?;
    Ok((absent, was_renamed))
}

/// Drops the offsets of the channels and receivers that have no topic any more. Returns whether there are any.
fn leave_relays(manifest: &mut Manifest, parts: &Program) -> Result<bool> {
    let has_left = |name: &str| {
        [&manifest.fingerprint, &parts.graph.fingerprint].map(|program| program.kind_of(name) == Some("kafka"))
            == [true, false]
            && parts.graph.sources.iter().any(|source| **source.name() == *name && source.replay() == Replay::FromLog)
    };
    let mut has_changed = false;
    for source in manifest.sources.iter_mut().filter(|source| has_left(&source.name)) {
        let has_read = source.positions.take().into_iter().flatten().any(|one| !one.is_answer());
        if has_read && !parts.graph.accepts_change() {
            return Err(Error::configuration(format!(
                "source `{}` has read its records from a Kafka topic, and no longer does. Records that wait there would be lost, and a \
                 receiver would begin anew. Keep `through` with that topic, or accept the loss for this start: \
                 accept_changed_program() {ON_THE_BUILDER}",
                source.name
            )));
        }
        has_changed |= has_read;
    }
    Ok(has_changed)
}

/// Appends entries, and waits until all are durable. They share a few syncs.
pub(crate) fn append_all(log: &dyn BatchLog, mut entries: Vec<LogEntry>) -> Result<()> {
    let Some(last) = entries.pop() else { return Ok(()) };
    let (written, outcomes) = std::sync::mpsc::channel();
    for entry in entries {
        let written = written.clone();
        log.submit(entry, Box::new(move |outcome| drop(written.send(outcome))));
    }
    drop(written);
    log.append(&last)?;
    outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
}

/// Waits for space on a full disk, up to a limit. Nothing is lost, and appends work again once there is space
/// (H20). Without a limit, the state machine takes over the wait after a second.
fn when_there_is_room<T>(
    runtime: &Runtime,
    limit: Option<Duration>,
    waits: &dyn Fn(&Error),
    mut append: impl FnMut() -> Result<T>,
) -> Result<T> {
    let since = runtime.now();
    let mut said = false;
    loop {
        match append() {
            Err(error) if error.kind() == ErrorKind::Retry => {
                if limit.is_none() && runtime.now() - since >= 5 * FULL_DISK_RETRY {
                    return Err(error.context("the log"));
                }
                if limit.is_some_and(|limit| runtime.now() - since >= limit) {
                    // The sources have removed records that are now in no plan. Only a restart returns them.
                    return Err(Error::new(ErrorKind::Restart, error.to_string()));
                }
                if !said {
                    said = true;
                    tracing::error!(%error, "the log cannot be written; batches wait until it can");
                    waits(&error);
                }
                // Blocking is fine: without a plan there is no next batch.
                runtime.sleep(FULL_DISK_RETRY);
            }
            outcome => return outcome,
        }
    }
}
