//! Logs the result of each batch before its commit, and continues from the committed results after a failure. No function of the
//! program runs for them again.
//!
//! The tasks of a cluster log no results. Their committed batches are computed again, like those that an earlier release has left.

use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_connector::log::BatchPlan;
use millpond_connector::sink::{Cursor, Digest, Records};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

use super::Driver;
use crate::engine::base::manifest::{Manifest, SourceState};
use crate::engine::base::results::{OpenResult, Seal, Sealed, Section};
use crate::engine::stored::journal::when_there_is_room;
use crate::engine::stored::refusals::SINK;

/// About how much of its results a restart applies in one millisecond.
const APPLIED_BYTES_PER_MS: u64 = 200 << 10;

#[derive(Default)]
pub(super) struct Results {
    /// Of the batch that was computed last, until it is sealed.
    pub(super) open: Option<Arc<OpenResult>>,
    seal: Option<Seal>,
    /// Bytes that [`Driver::end_result`] has not turned into a millisecond yet.
    uncounted_bytes: u64,
}

/// Returns the digest of a sink's output in a result, and the encoding in which the result has that output.
fn output_of(sealed: Option<&Sealed>, sink: &str) -> (Digest, u64) {
    sealed.and_then(|sealed| sealed.seal.outputs.get(sink).copied()).unwrap_or_default()
}

impl Driver {
    pub(super) fn logs_results(&self) -> bool {
        self.member.is_none() && !self.settings.replays
    }

    pub(super) fn begin_result(&mut self, batch: BatchTime) {
        let is_logged = self.logs_results() && batch > self.machine.committed;
        self.results.open = is_logged.then(|| OpenResult::new(batch, self.journal.log.clone()));
        self.results.seal = None;
    }

    /// Prepares the seal of a computed batch, and returns how many ms a restart would need for its result.
    ///
    /// Returns `None` if the batch needs no seal: nothing has happened in it, or the cursor of the only sink says all about it.
    pub(super) fn end_result(&mut self, digests: &[Digest], added: &[i64]) -> Result<Option<u64>> {
        let Some(open) = &self.results.open else { return Ok(None) };
        let (plans, bytes) = (&self.journal.plans, open.bytes());
        let Some(plan) = plans.get(open.batch) else { return Ok(None) };
        let is_busy = plan.records() > 0 || digests.iter().any(|digest| digest.count > 0);
        let is_needed = bytes > 0
            || added.iter().any(|amount| *amount != 0)
            || is_busy && (self.state.has_operators() || digests.len() > 1)
            // The result of an earlier attempt must not count.
            || plans.newest_sealed() >= Some(open.batch);
        if !is_needed {
            return Ok(None);
        }
        let sinks = self.outputs.sinks.iter().zip(digests).enumerate().filter(|(_, (_, digest))| digest.count > 0);
        let outputs = sinks.map(|(number, (sink, digest))| {
            (
                sink.name.to_string(),
                (*digest, if self.outputs.is_logged(number, open.batch) { sink.encoding } else { 0 }),
            )
        });
        self.results.seal = Some(Seal {
            plans: plan.chain,
            layout: self.state.store()?.layout(),
            delivered: self.machine.committed,
            accumulators: self.state.totals.for_checkpoint(),
            outputs: outputs.collect(),
        });
        let bytes = bytes + self.results.uncounted_bytes;
        self.results.uncounted_bytes = bytes % APPLIED_BYTES_PER_MS;
        Ok(Some(bytes / APPLIED_BYTES_PER_MS))
    }

    pub(super) fn seal_result(&mut self) -> Result<()> {
        let Some((open, seal)) = self.results.open.take().zip(self.results.seal.take()) else { return Ok(()) };
        fail::fail_point!("result-written");
        let (runtime, waits) = (&self.clock.runtime, self.reporting.on_full_disk(self.clock.now_ms()));
        let sealed = open.seal(seal, |entry| {
            when_there_is_room(runtime, self.settings.full_disk_wait, &waits, || self.journal.log.append(entry))
        })?;
        self.journal.plans.set_result(open.batch, sealed);
        fail::fail_point!("result-sealed");
        Ok(())
    }

    /// Returns the batches after S, up to `decided`, whose results lead on from the checkpoint without a gap.
    pub(super) fn with_results(&self, decided: BatchTime) -> Result<Vec<BatchTime>> {
        let (manifest, plans) = (&self.journal.manifest, &self.journal.plans);
        let was_in_cluster = manifest.sink(SINK).is_some_and(|sink| !sink.absent);
        if !self.logs_results() || was_in_cluster || manifest.additions.is_some() || decided <= manifest.batch {
            return Ok(Vec::new());
        }
        let stored = self.state.manifest(manifest.batch.as_ms())?;
        let layout = stored.layout();
        let has_result = |plan: &&BatchPlan| match plans.result(plan.last) {
            Some(Sealed { seal, .. }) => (seal.plans, seal.layout) == (plan.chain, layout),
            None => plan.earlier.is_none() && (plan.records() == 0 || stored.operators.is_empty()),
        };
        Ok(plans.iter().take_while(has_result).map(|plan| plan.last).take_while(|batch| *batch <= decided).collect())
    }

    /// Gives the fenced sinks the output that they lack of the decided batches. Returns the newest batch that all sinks have then, and
    /// whose state needs no function.
    ///
    /// The first commit of a sink decides a batch. If no sink keeps a cursor, its seal does.
    pub(super) fn deliver_results(&mut self) -> Result<BatchTime> {
        let (snapshot, plans) = (self.journal.manifest.batch, &self.journal.plans);
        let cursors = self.outputs.sinks.iter().filter(|sink| sink.introduced).filter_map(|sink| sink.cursor.as_ref());
        let by_log = plans.newest_sealed().unwrap_or(snapshot).max(self.machine.reached);
        let decided = cursors.map(|cursor| cursor.batch).max();
        let newest = plans.newest_sealed().and_then(|batch| plans.result(batch));
        let delivered = newest.map_or(snapshot, |sealed| sealed.seal.delivered).max(self.machine.reached);
        let mut settled = snapshot;
        for batch in self.with_results(decided.unwrap_or(by_log))? {
            match self.deliver(batch, delivered) {
                Ok(true) => settled = batch,
                Ok(false) => break,
                // The batch is computed again, so that dead letters, an order or a corrected program can get past the record.
                Err(refusal) if refusal.is_of_record() => {
                    let fenced = self.fence_again(|_| ())?;
                    self.outputs.take_cursors(fenced, snapshot);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if settled > snapshot {
            self.close_obeyed_orders(settled)?;
        }
        Ok(settled)
    }

    /// Commits a batch to the sinks that lack it, and returns whether its result has all their output as they encode it. Sinks without a cursor have
    /// the batches up to `delivered`.
    fn deliver(&mut self, batch: BatchTime, delivered: BatchTime) -> Result<bool> {
        let (sealed, mut cursors) = (self.journal.plans.result(batch), Vec::new());
        for (number, sink) in self.outputs.sinks.iter().enumerate() {
            let (digest, encoding) = output_of(sealed, &sink.name);
            let chain = match &sink.cursor {
                Some(cursor) if sink.introduced && cursor.batch < batch => cursor.digest,
                None if !sink.keeps_cursors() && delivered < batch && digest.count > 0 => 0,
                _ => continue,
            };
            if digest.count > 0 && encoding != sink.encoding {
                return Ok(false);
            }
            let digest = Cursor { digest: digest.chain(chain, batch), records: digest.count, ..self.cursor_at(batch) };
            cursors.push((number, digest));
        }
        if cursors.is_empty() {
            return Ok(true);
        }
        let positions = self.positions_after(batch).into();
        let write = |section: Section<'_>| {
            let Section::Output { sink, of, records } = section else { return Ok(()) };
            let lacking = cursors.iter().find(|(number, _)| *self.outputs.sinks[*number].name == *sink);
            lacking.map_or(Ok(()), |(number, _)| {
                self.outputs.write_now(*number, (batch, of), Records::decode(records)?, Arc::clone(&positions))
            })
        };
        let written = sealed.map_or(Ok(()), |sealed| sealed.read(&*self.journal.log, write));
        let committed = written.and_then(|()| self.outputs.commit_now(batch, cursors, positions));
        committed.or_else(|error| self.outputs.abort().and(Err(error))).map(|()| true)
    }

    /// Adds the rows of the results up to a batch to the state of the checkpoint. No operator is open yet.
    pub(super) fn apply_results(&self, until: BatchTime) -> Result<()> {
        if until <= self.journal.manifest.batch {
            return Ok(());
        }
        let (store, plans) = (self.state.store()?, &self.journal.plans);
        let mut applying = store.apply()?;
        for sealed in plans.iter().take_while(|plan| plan.last <= until).filter_map(|plan| plans.result(plan.last)) {
            sealed.read(&*self.journal.log, |section| match section {
                Section::Changes(chunk) => Ok(applying.add(chunk)?),
                Section::Output { .. } => Ok(()),
            })?;
        }
        Ok(applying.finish(until.as_ms())?)
    }

    /// Returns the manifest of S, moved on to a batch that all sinks have. `unplanned` is the oldest block that is in no plan.
    pub(super) fn manifest_after(&self, batch: BatchTime, unplanned: impl FnOnce() -> Option<BlockId>) -> Manifest {
        let (earlier, plans) = (&self.journal.manifest, &self.journal.plans);
        let applied = || plans.iter().take_while(|plan| plan.last <= batch);
        // Read the end first: a block that is logged meanwhile is then either unplanned or after it.
        let log_end = self.journal.log.end();
        let log = [plans.needed_after(batch), unplanned()].into_iter().flatten().min().unwrap_or(log_end);
        let mut manifest =
            Manifest { batch, plans: self.journal.chain_at(batch, earlier.plans), log, ..earlier.clone() };
        manifest.runs.clone_from(&self.journal.runs);
        if let Some(newest) = applied().filter_map(|plan| plans.result(plan.last)).last() {
            manifest.accumulators.clone_from(&newest.seal.accumulators);
        }
        let planned = applied().flat_map(|plan| &plan.sources).map(|planned| &planned.source);
        let names =
            std::collections::BTreeSet::from_iter(earlier.sources.iter().map(|source| &source.name).chain(planned));
        let state =
            |name: &String| SourceState { name: name.clone(), positions: earlier.positions_after(name, applied()) };
        manifest.sources = names.into_iter().map(state).collect();
        for (kept, remembered) in manifest.sinks.iter_mut().map(|kept| (kept, self.outputs.committer.remembered())) {
            let Some(number) = self.outputs.sinks.iter().position(|sink| *sink.name == *kept.name) else { continue };
            let sink = &self.outputs.sinks[number];
            let add =
                |chain, plan: &BatchPlan| output_of(plans.result(plan.last), &kept.name).0.chain(chain, plan.last);
            let own = sink.cursor.as_ref().filter(|cursor| cursor.batch == batch).map(|cursor| cursor.digest);
            kept.digest = own.unwrap_or_else(|| applied().fold(kept.digest, add));
            (kept.introduced, kept.may_differ) = (sink.introduced, kept.may_differ && own.is_none());
            remembered.into_iter().nth(number).into_iter().for_each(|newest| kept.remembered = newest);
        }
        manifest
    }

    /// Makes a later manifest that of S.
    pub(super) fn continue_from(&mut self, manifest: Manifest) {
        self.state.totals.show(&manifest.accumulators);
        self.outputs.recover(&manifest);
        self.journal.begin_checkpoint(manifest.batch);
        self.journal.checkpointed(manifest);
    }

    /// Publishes the committed results as a checkpoint, inside a running process. The sinks are fenced, and the state is closed.
    pub(super) fn save_results(&mut self) -> Result<()> {
        let settled = self.deliver_results()?;
        if settled > self.journal.manifest.batch {
            let manifest = self.manifest_after(settled, || self.inputs.oldest_unplanned());
            self.state.open_store(self.journal.manifest.batch)?;
            self.apply_results(settled)?;
            self.journal.begin_checkpoint(settled);
            self.state.publish(&manifest)?;
            self.state.close_store();
            self.continue_from(manifest);
        }
        Ok(())
    }
}
