//! The driver's side of trailing sinks: it checks their trails at a start, plans batches for them, and decides about refused rows.

use std::ops::ControlFlow;

use millpond_connector::cluster::Task;
use millpond_connector::error::{Error, Result};
use millpond_connector::sink::SinkStart;
use millpond_connector::time::BatchTime;

use super::{Driver, Flow};
use crate::protocol::recovery_checks::Origin;
use crate::runtime::sinks::courier::Refusal;
use crate::runtime::sinks::refused;
use crate::runtime::sinks::trailing::CourierContext;
use crate::storage::fit;

impl Driver {
    /// Refuses a sink that begins or ceases to trail while batches are open. Their fate may depend on its cursor.
    pub(super) fn check_trailing_changes(&self) -> Result<()> {
        let (was, is) = (&self.journal.manifest.fingerprint, &self.journal.fingerprint);
        let has_changed = |name: &&String| {
            [was, is].iter().all(|program| program.kind_of(name) == Some("sink")) && was.trails(name) != is.trails(name)
        };
        let Some(name) = is.0.keys().find(has_changed) else { return Ok(()) };
        if self.journal.planned() == self.journal.manifest.batch {
            return Ok(());
        }
        self.resources.control.lock().cannot_replay = true;
        Err(Error::configuration(format!(
            "sink `{name}` {}, which can change only after a graceful stop. Start the program that ran before, and stop it gracefully",
            if is.trails(name) { "trails now" } else { "does not trail any more" }
        )))
    }

    /// Continues the trails of the open state.
    pub(super) fn resume_trails(&self) -> Result<()> {
        self.outputs.trailing.iter().try_for_each(|sink| sink.resume(self.journal.manifest.deployment, &self.settings))
    }

    /// Called when this process owns the state.
    pub(super) fn start_couriers(&mut self) -> Result<()> {
        let (manifest, settings, place) = (&self.journal.manifest, &self.settings, self.place());
        let storage = self.resources.storage.as_ref();
        let task = storage.map_or_else(|| Task::only(&settings.application), |storage| storage.task.clone());
        let at_work = self.reporting.status.read().sink_at_work.clone();
        for sink in &mut self.outputs.trailing {
            let name = sink.info.name.clone();
            let start = SinkStart {
                run: self.journal.run,
                epoch: self.outputs.epoch.get(),
                buffer_bytes: self.outputs.buffer_bytes,
                ..fit::sink_start(&name, &settings.application, manifest, self.state.directory.path(), &sink.shared)
            };
            let origin = Origin {
                directory: self.state.directory.name(),
                deployment: manifest.deployment,
                run: self.journal.run,
                runs: self.journal.runs.clone(),
                zero: manifest.zero,
                planned: self.journal.planned(),
                may_take_over: settings.savepoint.is_some() && settings.taken_over.iter().any(|taken| **taken == *name),
            };
            let (task, place, runtime, mailbox) = (task.clone(), place.clone(), &self.clock.runtime, &self.mailbox);
            sink.start(start, CourierContext { settings, task, origin, place, runtime, mailbox, at_work: &at_work })?;
            self.barriers.trails.push(sink.trail.clone());
        }
        Ok(())
    }

    /// Does what the couriers wait for. Called after each step.
    pub(super) fn attend_couriers(&mut self) -> Flow {
        for number in 0..self.outputs.trailing.len() {
            let sink = &mut self.outputs.trailing[number];
            let (trouble, (_, bytes), name) = (sink.trouble(), sink.trail.lag(), &sink.info.name);
            let (is_away, is_full) = (trouble.is_some(), bytes >= sink.trail.limit_bytes);
            let (was_away, was_full) = std::mem::replace(&mut sink.logged, (is_away, is_full && is_away));
            match trouble.as_deref().and_then(|why| why.lines().next()) {
                Some(why) if !was_away => {
                    tracing::warn!(sink = %name, why, "a trailing sink is away, and its output waits")
                }
                None if was_away => tracing::info!(sink = %name, "a trailing sink is back"),
                _ => {}
            }
            if is_away && is_full && !was_full {
                tracing::warn!(sink = %name, bytes, "the output for a trailing sink has reached limit_bytes, so all sources wait");
            }
            if self.machine.only_awaits_calls() {
                sink.trail.stop(is_away);
            } else if sink.trail.needs_batch(BatchTime::from_ms(self.clock.now_ms())) {
                self.mailbox.alarm.ask();
            }
            let (fatal, refusal) = {
                let mut notes = sink.notes();
                (notes.fatal.take(), notes.refusal.take())
            };
            if fatal.is_some() {
                return ControlFlow::Break(fatal);
            }
            if let Some(Err(error)) = refusal.map(|refusal| self.skip_refused(number, &refusal)) {
                tracing::warn!(%error, "a refused row is not skipped yet");
            }
        }
        Flow::Continue(())
    }

    /// Leaves out the rows of a refused batch that orders name, or else the refused one if `dead_letters` allows it.
    fn skip_refused(&mut self, number: usize, refusal: &Refusal) -> Result<()> {
        let (name, batch) = (self.outputs.trailing[number].info.name.clone(), refusal.batch);
        let (of, mut skipped) = self.outputs.trailing[number].notes().skipped.clone();
        skipped.retain(|_| of == batch);
        let (before, orders) = (skipped.len(), self.all_orders()?);
        let letters = orders.iter().filter(|given| given.letter.is_some());
        // An earlier process may have recorded the outcome, and died before the sink has committed.
        let obeyed =
            orders.iter().filter(|given| given.outcome.as_ref().is_some_and(|outcome| outcome.starts_with("Skipped")));
        skipped.extend(letters.chain(obeyed).filter_map(|given| refused::named_by(given, &name, batch)));
        for mut given in orders {
            let is_open = given.outcome.is_none() && given.letter.is_none() && !self.has_expired(&given);
            let Some(row) = refused::named_by(&given, &name, batch).filter(|_| is_open) else { continue };
            if skipped.insert(row) {
                self.post_refused(&name, refusal.letter(row)?, &format!("skipped by order {}", given.id))?;
            }
            given.outcome = Some(format!("Skipped 1: row {} of sink `{name}`", refused::origin(batch, row)));
            tracing::warn!("{given}");
            self.close_with(given)?;
        }
        let standing = self.calls.outside.dead_letters.get().map_or(0, |at_most| *at_most as usize);
        if let Some(row) = refusal.row.filter(|_| skipped.len() == before && before < standing)
            && self.post_refused(&name, refusal.letter(row)?, &refusal.reason)?
        {
            skipped.insert(row);
        }
        self.outputs.trailing[number].notes().skipped = (batch, skipped);
        self.mailbox.alarm.ask();
        Ok(())
    }

    pub(super) fn sample_trails(&self, now_ms: u64) {
        for sink in &self.outputs.trailing {
            let (oldest, bytes) = sink.trail.lag();
            let lag_ms = oldest.map_or(0, |oldest| now_ms.saturating_sub(oldest.as_ms()));
            self.reporting.observer.metrics().trailing(&sink.info.name, lag_ms, bytes);
        }
    }
}
