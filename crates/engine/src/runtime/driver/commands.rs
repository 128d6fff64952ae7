//! Executes the machine's commands for a batch: plan, compute, commit. Those for checkpoints are in
//! [`super::checkpoints`].

use std::time::Duration;

use super::Driver;
use super::search::Suspect;
use crate::graph::output::OutputTarget;
use crate::protocol::machine::{Command, Event, Planned};
use crate::protocol::pacing::ramp::Done;
use crate::protocol::{BatchTimes, role};
use crate::runtime::sources::PlanLimits;
use crate::runtime::state::workers::{Compute, Computed, Job, ListenerClock};
use millpond_connector::Legacy;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::BatchPlan;
use millpond_connector::sink::{Cursor, SourcePositions};
use millpond_connector::time::BatchTime;

/// Fraction of the remaining graceful stop timeout that a source may use.
const SHARE_OF_SOURCES: f64 = 0.75;

impl Driver {
    pub(super) fn carry_out(&mut self, command: Command) -> Vec<Event> {
        let outcome = match command {
            Command::Plan { time, until } => self.plan(time, until).map(|event| vec![event]),
            Command::Compute { batch } => self.compute(batch).map(|()| Vec::new()),
            Command::Seal { batch } => self.seal(batch).map(|()| vec![Event::Sealed]),
            Command::Commit { batch } => Ok(self.commit(batch).into_iter().collect()),
            Command::Freeze { batch } => self.freeze(batch).map(|()| Vec::new()),
            Command::Write { batch, full } => {
                // The write shows the batch to readers of served state, so its commit has to be in the progress first.
                self.show();
                let (incarnation, now) = (self.mailbox.incarnation, self.clock.now());
                self.state.write(incarnation, batch, full, now);
                Ok(Vec::new())
            }
            Command::StopReceiving => {
                self.stop_receiving();
                Ok(vec![self.waiting()])
            }
            // During a graceful stop, the sources are queried again. A batch whose plan failed may also be due.
            Command::Recover => {
                let recovered = self.recover_inside();
                recovered.map(|recovered| vec![recovered, self.waiting(), Event::Tick(self.clock.now_ms())])
            }
            Command::Rest(pause) => {
                self.rest_ends = Some(self.clock.now() + pause);
                Ok(Vec::new())
            }
            Command::Wait(pause) => {
                self.rest_ends = Some(self.clock.now() + pause);
                self.halt().map(|()| Vec::new())
            }
            Command::Withdraw { after } => self.withdraw(after).map(|event| vec![event]),
            Command::Finish { .. } => Ok(Vec::new()),
        };
        outcome.unwrap_or_else(|error| vec![self.failed(None, 0, error)])
    }

    fn plan(&mut self, time: BatchTime, until: BatchTime) -> Result<Event> {
        self.inputs.requests.iter().for_each(|requests| requests.bell.clear());
        if self.is_idle(until)? {
            return Ok(Event::Idle);
        }
        let (time, until) = self.waiting_time(time).map_or((time, until), |time| (time, time));
        let limits = PlanLimits {
            observer: &self.reporting.observer,
            state_fits: self.state.fits_into(self.settings.limits.state),
            waiting_records: self.machine.waiting_records(),
            is_stopping: self.clock.is_stopping(),
            has_break: self.turn.has_break(),
            elapsed_ms: self.machine.elapsed_ms(time),
        };
        let mut plan = self.inputs.plan(time, until, &limits)?;
        if self.inputs.notes_spans {
            let (planned_ms, now_ms) = (self.machine.planned.as_ms(), self.clock.now_ms());
            self.inputs.note_span(&mut plan, |source| {
                let behind = self.samples.behind(source.name(), &source.status(), planned_ms, now_ms);
                behind.iter().filter(|of| of.age_ms > 0).map(|of| now_ms.saturating_sub(of.age_ms)).min()
            });
        }
        let plan = plan.chained(self.journal.chain, self.notable_lead_ms());
        millpond_connector::failpoints::reach("plan-appended");
        let waits = self.reporting.on_full_disk(self.clock.now_ms());
        let logged = match self.journal.append(&plan, &self.clock.runtime, self.settings.full_disk_wait, &waits) {
            Ok(logged) => logged,
            Err(error) => {
                self.inputs.keep(plan);
                return Err(error);
            }
        };
        millpond_connector::failpoints::reach("plan-synced");
        self.inputs.planned(&plan);
        self.idleness.planned(&plan, self.inputs.hurried_requests().is_some(), self.clock.now());
        self.bound_orders(plan.last);
        self.turn.planned(plan.records(), || self.inputs.backlog_records(), self.clock.now());
        self.reporting.planned(&plan, self.clock.now_ms());
        let planned = Planned::of(&plan);
        tracing::debug!(batch = %planned.last, records = planned.records, "planned");
        self.journal.push(plan, logged);
        // The last batch of a backlog ends its interval, and with it the windows that are due.
        let has_more = || self.inputs.owe_plan() || planned.records > 0 && !self.machine.is_on_grid(planned.last);
        Ok(Event::Planned { plan: planned, waiting: self.clock.is_stopping() && has_more() })
    }

    /// Returns the job that computes a batch. That of a trial writes to no sink.
    pub(super) fn job(&mut self, batch: BatchTime, is_trial: bool) -> Result<Job> {
        let no_plan = || Error::new(ErrorKind::Restart, format!("batch {batch} has no plan"));
        let plan = self.journal.plans.get(batch).ok_or_else(no_plan)?;
        let times = BatchTimes { first: plan.first, last: plan.last, interval_ms: self.settings.interval_ms() };
        let result = self.results.open.clone().filter(|_| !is_trial);
        let targets = if is_trial {
            self.outputs.sinks.iter().map(|_| OutputTarget::new(None)).collect()
        } else {
            self.outputs.targets(self.mailbox.incarnation, plan, self.positions_after(batch), result.as_ref())
        };
        let is_fixed = self.is_fixed(batch);
        let legacy = plan.earlier.as_ref().map_or_else(|| Legacy::none().clone(), |earlier| earlier.legacy(is_fixed));
        let incidents = self.reporting.observer.metrics().incidents.clone();
        let (read, noted) = incidents.watch(|| self.inputs.read(plan));
        let (inputs, empty) = read?;
        let (incarnation, store) = (self.mailbox.incarnation, self.state.store()?);
        let elapsed_ms = plan.elapsed_ms.unwrap_or(times.interval_ms);
        let looks_ahead = self.idleness.may_sleep && plan.records() == 0;
        let is_range = times.first < times.last && !legacy.batches.computes_all_missed;
        // An outcome may be logged for any batch of the range.
        let may_skip = self.idleness.may_skip && is_range && self.answers(batch).0.is_empty();
        // An order names a record of the whole batch.
        let pieces = self.inputs.pieces(plan).filter(|_| !self.admin.has_orders() && plan.earlier.is_none());
        let is_undone_in_place = !is_trial && !is_fixed && pieces.is_none();
        Ok(Job {
            incarnation,
            records: plan.records(),
            requests: if is_undone_in_place { self.calls.requests_in(plan) } else { Vec::new() },
            pieces,
            has_database: is_trial || !self.machine.is_checkpointing(),
            store,
            times,
            elapsed_ms,
            looks_ahead,
            may_skip,
            sweeps: !is_trial && self.erasure.sweeps(batch),
            is_fixed,
            legacy,
            incidents,
            noted,
            inputs,
            empty,
            targets,
            result,
        })
    }

    fn compute(&mut self, batch: BatchTime) -> Result<()> {
        self.begin_result(batch)?;
        let job = self.job(batch, false)?;
        self.begun = self.begun.max(batch);
        *self.calls.outside.occasion() = self.occasion(batch);
        let is_new = batch > self.machine.committed;
        if let Some(plan) = self.journal.plans.get(batch).filter(|_| is_new) {
            self.member.iter_mut().for_each(|member| member.crash_loop.begin(plan));
        }
        // CrashLoop may have waited for Kafka, which is not the time of the batch.
        let (now, now_ms) = (self.clock.now(), self.clock.now_ms());
        if is_new {
            self.inputs.ramp.started(batch, now, self.turn.is_current());
        }
        self.read_state();
        let is_told = self.reporting.observer.started(batch, now_ms);
        let listener_clock = is_told.then_some(ListenerClock { clock_offset_ms: self.clock.offset_ms() });
        self.state.compute(Compute::Batch(job, listener_clock), now, now_ms);
        Ok(())
    }

    pub(super) fn computed(&mut self, report: Computed) -> Event {
        let has_answers = self.take_answers();
        match report {
            Computed::Batch { batch, sent, added, over_limit, unread, mut reported, state, due_ms } => {
                self.note_due(batch, due_ms);
                let took = self.state.computing_for(self.clock.now());
                self.reporting.computed(batch, took);
                tracing::debug!(%batch, ?took, "computed");
                let unread = unread / self.settings.threads() as u32;
                let queued = reported.waits.queued;
                if let Some(plan) = self.journal.plans.get(batch) {
                    let allowed =
                        self.turn.time(reported.waits.slowdown()).unwrap_or(self.settings.batch_interval + queued);
                    self.inputs.ramp.computed(plan.records(), took + unread, allowed);
                    self.inputs.requests.iter_mut().for_each(|requests| requests.computed(plan, took));
                    if let Some(capacity) = &mut self.inputs.capacity {
                        let answers = self
                            .calls
                            .unlogged
                            .get(&batch)
                            .map_or_else(|| self.journal.plans.answers(batch).bytes(), |new| new.bytes());
                        capacity.computed(largest_input(plan), took, allowed);
                        let held = answers.max(reported.output_bytes).max(reported.kept_bytes);
                        capacity.held(largest_input(plan), held, self.settings.limits.batch());
                    }
                }
                if self.ends_replay(batch) {
                    self.replayed();
                }
                self.outputs.computed(batch, &sent);
                self.tell_role(role::Event::Computed);
                // A checkpoint frees the answers.
                let over_limit =
                    over_limit || has_answers && self.journal.plans.answer_bytes() > self.settings.limits.output;
                let totals = self.state.totals.computed(batch, &added, self.machine.committed);
                let applied_ms = match self.end_result(&sent, &added) {
                    Ok(applied_ms) => applied_ms,
                    Err(error) => return self.failed(None, 0, error),
                };
                if batch > self.machine.committed {
                    self.reporting.observer.noted(batch, std::mem::take(&mut reported.noted));
                }
                self.reporting.observer.computed(batch, totals, *reported, self.clock.now_ms());
                if let Some(state) = state {
                    self.reporting.state(state);
                }
                let took_ms = self.state.computing_ms(self.clock.now_ms()) + unread.as_millis() as u64;
                Event::Computed {
                    batch,
                    took_ms: applied_ms.unwrap_or(took_ms.saturating_sub(queued.as_millis() as u64)),
                    over_limit,
                    has_result: has_answers || applied_ms.is_some(),
                }
            }
            Computed::Frozen { batch, frozen } => self.frozen(batch, frozen),
            Computed::Failed { batch, error, .. } if error.is_later() => self.postpone(batch, error),
            Computed::Failed { batch, attempts, error } => {
                if error.is_of_record() && self.machine.computing == Some(batch) && batch > self.fixed_until() {
                    if self.suspects(Suspect { batch, is_refused: false }) {
                        return self.postpone(batch, error);
                    }
                    self.advise_to_skip(batch);
                }
                let to_blame = matches!(error.kind(), ErrorKind::Program | ErrorKind::Configuration);
                self.failed(to_blame.then_some(batch), attempts, error)
            }
        }
    }

    /// Returns what the cursors of all sinks have in common.
    pub(super) fn cursor_at(&self, batch: BatchTime) -> Cursor {
        let plans = self.journal.chain_at(batch, self.journal.chain);
        Cursor {
            deployment: self.journal.manifest.deployment,
            run: self.journal.run,
            batch,
            plans,
            digest: self.newest_result(batch).map_or(0, |(_, sealed)| sealed.seal.attempt),
            records: 0,
        }
    }

    fn commit(&mut self, batch: BatchTime) -> Option<Event> {
        let cursors = self.outputs.next_cursors(&self.cursor_at(batch));
        if cursors.is_empty() {
            return Some(self.committed(batch, Duration::ZERO));
        }
        let positions = self.positions_after(batch);
        let (committed, mut records) = (self.machine.committed, None);
        let own = cursors.iter().find(|(sink, _)| self.outputs.is_for_records(*sink));
        if let Some((member, (sink, cursor))) = self.member.as_ref().zip(own) {
            records = Some(member.records(*sink, batch, &self.journal, committed));
            self.tell_role(role::Event::Recorded(cursor.clone()));
        }
        let held_back = self.outputs.held_back(
            &self.journal,
            std::mem::replace(&mut self.results.ordered, batch).max(committed),
            batch,
        );
        self.outputs.commit(self.mailbox.incarnation, batch, cursors, positions, (records, held_back));
        None
    }

    /// Returns the positions of all sources after a batch.
    pub(super) fn positions_after(&self, batch: BatchTime) -> Vec<SourcePositions> {
        self.inputs.positions_after(self.journal.plans.get(batch), &self.journal.manifest)
    }

    /// `busy` is how long the sinks have worked for the commit.
    pub(super) fn committed(&mut self, batch: BatchTime, busy: Duration) -> Event {
        tracing::debug!(%batch, "committed");
        self.state.totals.committed(batch);
        self.note_offsets(batch);
        let Done { plans, batches, .. } = self.inputs.ramp.committed(
            batch,
            self.journal.plans.after(self.machine.committed),
            self.settings.interval_ms(),
            self.clock.now(),
        );
        if batches > plans {
            tracing::info!(committed = %batch, missed_batches = self.missed_batches(batch), "catching up with missed batches");
        }
        self.reporting.committed(batch, plans, self.clock.now_ms());
        self.tell_role(role::Event::Committed(batch));
        let plans = || self.journal.plans.after(self.machine.committed).take_while(|plan| plan.last <= batch);
        let records = plans().map(largest_input).sum();
        self.inputs.requests.iter_mut().for_each(|requests| requests.written(plans(), busy));
        self.resources.control.lock().has_continued |= records > 0;
        self.inputs.capacity.iter_mut().for_each(|capacity| capacity.written(records, busy));
        self.inputs.release(batch);
        self.release(batch);
        self.end_quiet();
        millpond_connector::failpoints::reach("state-applied");
        Event::Committed { batch }
    }

    /// Stops the sources one after the other, within the remaining timeout. A source that does not stop delays the
    /// others only by its share, and its error becomes the result of the stop.
    fn stop_receiving(&mut self) {
        for (number, source) in self.inputs.sources.iter_mut().enumerate() {
            self.reporting.waits_for(format!("source `{}` to stop receiving", source.name()));
            let timeout = self.settings.graceful_stop_timeout();
            let left = self.clock.stop_time_left().map_or(timeout, |left| left.min(timeout));
            // Reserve the rest for the last batches and the checkpoint.
            if let Err(error) = source.stop_receiving(left.mul_f64(SHARE_OF_SOURCES)) {
                let error = error.context(format!("source `{}`", source.name()));
                tracing::error!(%error, "a source did not stop as it should; what it handed over is processed");
                self.reporting.source_did_not_stop(error);
            }
            self.reporting.observer.source(number).stopped();
        }
        self.reporting.waits_for("the last batches".into());
        self.clock.reserve_end();
    }

    /// Reports whether a source still has records that are in no plan.
    fn waiting(&self) -> Event {
        // Only full checkpoints are uploaded, and the next owner needs one of the last batch (CL14).
        Event::Waiting(
            self.inputs.have_unlogged()
                || self.idleness.owes_offsets
                || self.member.is_some() && self.machine.ends_with_changes(),
        )
    }
}

/// Returns the number of records from the source that has most, because each source may fill the capacity.
fn largest_input(plan: &BatchPlan) -> u64 {
    plan.sources.iter().map(|source| source.plan.records).max().unwrap_or(0)
}
