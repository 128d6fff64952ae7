//! Logs the result of each batch before its commit, and continues from the committed results after a failure. No function of the
//! program runs for them again.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_connector::controls;
use millpond_connector::error::Result;
use millpond_connector::log::BatchPlan;
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

use super::Driver;
use crate::compute::answers::{Answers, Kind};
use crate::protocol::manifest::{Manifest, SinkState, SourceState};
use crate::protocol::role;
use crate::storage::results::{OpenResult, Output, Seal, Sealed, Section};

/// About how much of its results a restart applies in one millisecond.
const APPLIED_BYTES_PER_MS: u64 = 200 << 10;

#[derive(Default)]
pub(super) struct Results {
    /// Of the batch that was computed last, until it is sealed.
    pub(super) open: Option<Arc<OpenResult>>,
    seal: Option<Seal>,
    /// The newest batch whose commit was ordered since the last recovery.
    pub(super) ordered: BatchTime,
    /// Bytes that [`Driver::end_result`] has not turned into a millisecond yet.
    uncounted_bytes: u64,
    /// Other machines lack the checkpoint after a replay.
    owes_upload: bool,
}

impl Driver {
    pub(super) fn logs_results(&self) -> bool {
        !self.settings.replays && !controls::broken("break-result-computed-again")
    }

    /// Notes that the batches after S, up to a committed one, have no results. Later results can lead on only from its checkpoint.
    pub(super) fn expect_replay(&mut self, replayed: BatchTime) -> Result<()> {
        if !self.logs_results() || replayed <= self.journal.manifest.batch {
            return Ok(());
        }
        (self.machine.owes_full, self.results.owes_upload) = (replayed, true);
        self.ask_role(role::Event::Changing)
    }

    pub(super) fn begin_result(&mut self, batch: BatchTime) -> Result<()> {
        if self.results.owes_upload && batch > self.machine.owes_full {
            self.ask_role(role::Event::Changing)?;
            self.ask_role(role::Event::Starting { is_new: false })?;
            self.results.owes_upload = false;
        }
        let is_logged = self.logs_results() && batch > self.machine.committed;
        self.results.open = is_logged.then(|| OpenResult::new(batch, self.journal.log.clone()));
        self.results.seal = None;
        Ok(())
    }

    /// Prepares the seal of a computed batch, and returns how many ms a restart would need for its result. `sent` is the number of
    /// records for each sink.
    ///
    /// Returns `None` if the batch needs no seal: nothing has happened in it, or the first transaction says all about it.
    pub(super) fn end_result(&mut self, sent: &[u64], added: &[i64]) -> Result<Option<u64>> {
        let Some(open) = &self.results.open else { return Ok(None) };
        let Some(plan) = self.journal.plans.get(open.batch) else { return Ok(None) };
        if self.admin.has_orders() {
            let mut skipped = self.answers(open.batch);
            skipped.0.retain(|section| section.kind == Kind::Skipped);
            if !skipped.0.is_empty() {
                open.add_skipped(&skipped);
            }
        }
        let (bytes, has_output) = (open.bytes(), sent.iter().any(|records| *records > 0));
        let has_transaction = has_output || self.member.is_some();
        let is_needed = bytes > 0
            || added.iter().any(|amount| *amount != 0)
            || (plan.records() > 0 || has_output) && (self.state.has_operators() || !has_transaction)
            || plan.earlier.is_some()
            // The result of an earlier attempt must not count.
            || self.journal.plans.newest_sealed() >= Some(open.batch);
        if !is_needed {
            return Ok(None);
        }
        let outputs = self.outputs.sinks.iter().zip(sent).enumerate().map(|(number, (sink, &records))| {
            let encoding = if self.outputs.is_logged(number, open.batch) { sink.encoding } else { 0 };
            (sink.name.to_string(), Output { written: sink.written, records, encoding })
        });
        self.results.seal = Some(Seal {
            plans: plan.chain,
            attempt: xxhash_rust::xxh3::xxh3_64_with_seed(&self.journal.run, self.mailbox.incarnation),
            layout: self.state.store()?.layout(),
            delivered: self.machine.committed,
            accumulators: self.state.totals.for_checkpoint(),
            outputs: outputs.collect(),
        });
        let bytes = bytes + self.results.uncounted_bytes;
        self.results.uncounted_bytes = bytes % APPLIED_BYTES_PER_MS;
        Ok(Some(bytes / APPLIED_BYTES_PER_MS))
    }

    /// Makes the result of the batch that was computed last durable.
    pub(super) fn seal(&mut self, batch: BatchTime) -> Result<()> {
        if let Some((open, seal)) = self.results.open.take().zip(self.results.seal.take()) {
            millpond_connector::failpoints::reach("result-written");
            let (runtime, waits) = (&self.clock.runtime, self.reporting.on_full_disk(self.clock.now_ms()));
            let sealed = open.seal(seal, |entry| match controls::broken("break-result-not-logged") {
                true => Ok(None),
                false => self.journal.log_seal(entry, runtime, self.settings.full_disk_wait, &waits),
            })?;
            self.journal.plans.set_result(batch, sealed);
            millpond_connector::failpoints::reach("result-sealed");
        }
        self.settle_answers(batch)
    }

    /// Returns the newest result up to a batch, which a commit of that batch names.
    pub(super) fn newest_result(&self, until: BatchTime) -> Option<(BatchTime, &Sealed)> {
        self.journal.plans.results().rfind(|(batch, _)| *batch <= until)
    }

    /// Returns whether a sink has committed another attempt than this result, as after a copy of a running directory.
    fn is_superseded(&self, plan: &BatchPlan) -> bool {
        let cursors = self.outputs.sinks.iter().filter_map(|sink| sink.cursor.as_ref());
        // The cursors of earlier releases have a digest in this place.
        cursors.filter(|cursor| plan.earlier.is_none() && cursor.digest != 0).any(|cursor| {
            self.newest_result(cursor.batch)
                .is_some_and(|(batch, sealed)| batch == plan.last && sealed.seal.attempt != cursor.digest)
        })
    }

    /// Returns the batches after S, up to `decided`, whose results lead on from the checkpoint without a gap.
    pub(super) fn with_results(&self, decided: BatchTime) -> Result<Vec<BatchTime>> {
        let (manifest, plans) = (&self.journal.manifest, &self.journal.plans);
        if !self.logs_results() || manifest.additions.is_some() || decided <= manifest.batch {
            return Ok(Vec::new());
        }
        let stored = self.state.manifest(manifest.batch.as_ms())?;
        let layout = stored.layout();
        let has_result = |plan: &&BatchPlan| match plans.result(plan.last) {
            Some(Sealed { seal, .. }) => (seal.plans, seal.layout) == (plan.chain, layout) && !self.is_superseded(plan),
            None if controls::broken("break-earlier-plans-skipped") => true,
            None => plan.earlier.is_none() && (plan.records() == 0 || stored.operators.is_empty()),
        };
        Ok(plans.iter().take_while(has_result).map(|plan| plan.last).take_while(|batch| *batch <= decided).collect())
    }

    /// Adds the rows of the results up to a batch to the state of the checkpoint. No operator is open yet.
    pub(super) fn apply_results(&self, until: BatchTime) -> Result<()> {
        if until <= self.journal.manifest.batch {
            return Ok(());
        }
        let store = self.state.store()?;
        let mut applying = store.apply()?;
        for (_, sealed) in self.journal.plans.results().take_while(|(batch, _)| *batch <= until) {
            sealed.read(&*self.journal.log, |section| match section {
                Section::Changes(chunk) => Ok(applying.add(chunk)?),
                Section::Output { .. } | Section::Skipped(_) => Ok(()),
            })?;
        }
        Ok(applying.finish(until.as_ms())?)
    }

    /// Gives the plans up to a batch the records that their results have left out on an order.
    pub(super) fn read_skipped(&mut self, until: BatchTime) -> Result<()> {
        let mut found = Vec::new();
        for (batch, sealed) in self.journal.plans.results().take_while(|(batch, _)| *batch <= until) {
            sealed.read(&*self.journal.log, |section| {
                if let Section::Skipped(skipped) = section {
                    found.push((batch, Answers::decode(&skipped.to_vec().into())?));
                }
                Ok(())
            })?;
        }
        found.into_iter().for_each(|(batch, skipped)| self.journal.plans.set_answers(batch, skipped));
        Ok(())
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
        let newest = self.newest_result(batch).map(|(_, sealed)| sealed);
        if let Some(newest) = newest {
            manifest.accumulators.clone_from(&newest.seal.accumulators);
        }
        let planned = applied().flat_map(|plan| &plan.sources).map(|planned| &planned.source);
        let names = BTreeSet::from_iter(earlier.sources.iter().map(|source| &source.name).chain(planned));
        let state =
            |name: &String| SourceState { name: name.clone(), positions: earlier.positions_after(name, applied()) };
        manifest.sources = names.into_iter().map(state).collect();
        for (sink, remembered) in self.outputs.sinks.iter().zip(self.outputs.committer.remembered()) {
            // A savepoint and a rescaled task begin without entries.
            if manifest.sink(&sink.name).is_none() && earlier.fingerprint.0.contains_key(&*sink.name) {
                manifest.sinks.push(SinkState { name: sink.name.to_string(), ..SinkState::default() });
            }
            let Some(kept) = manifest.sinks.iter_mut().find(|kept| *kept.name == *sink.name) else { continue };
            // The program of the checkpoint has introduced its sinks before its first batch.
            if !kept.absent || earlier.fingerprint.0.contains_key(&kept.name) {
                let sealed = newest.map(|newest| newest.output(&sink.name).written);
                let own = sink.cursor.as_ref().map(|cursor| cursor.batch.min(batch));
                kept.written = sealed.max(own).unwrap_or_default().max(kept.written);
                (kept.introduced, kept.absent, kept.remembered) = (sink.keeps_cursors(), false, remembered);
            }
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

    /// Applies the results up to the batch of a later manifest to the open state, and publishes both.
    pub(super) fn publish_results(&mut self, manifest: Manifest) -> Result<()> {
        self.apply_results(manifest.batch)?;
        self.journal.begin_checkpoint(manifest.batch);
        self.state.publish(&manifest)?;
        self.continue_from(manifest);
        Ok(())
    }

    /// Publishes the committed results as a checkpoint, inside a running process. The sinks are fenced, and the state is closed.
    pub(super) fn save_results(&mut self) -> Result<()> {
        let settled = self.deliver_results(false)?;
        if settled > self.journal.manifest.batch {
            self.state.open_store(self.journal.manifest.batch)?;
            let published = self.publish_results(self.manifest_after(settled, || self.inputs.oldest_unplanned()));
            self.state.close_store();
            published?;
        }
        Ok(())
    }
}
