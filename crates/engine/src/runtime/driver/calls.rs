//! The driver's side of the operators that deal with the outside: it keeps their answers, and tells them of commits.

use std::collections::BTreeMap;
use std::sync::Arc;

use std::time::{Duration, Instant};

use millpond_connector::error::{Error, Result};
use millpond_connector::guard::{self, Place};
use millpond_connector::log::BatchPlan;
use millpond_connector::source::Replay;
use millpond_connector::time::BatchTime;

use super::{Driver, Flow};
use crate::compute::answers::Answers;
use crate::compute::rdd::Skipped;
use crate::observe::status::Letter;
use crate::operators::calls::{AfterCommit, CallBook, Occasion, OpenCalls};
use crate::operators::program::Program;
use crate::operators::state::Readable;
use crate::protocol::machine::Event;
use crate::runtime::mailbox::{Mailbox, Message};
use crate::runtime::sinks::barriers::Barrier;

/// Interval at which the driver looks at open calls that it waits for.
const CALLS_STEP: Duration = Duration::from_millis(10);
/// The same for the topics, while the caller of a request waits for them.
const ROUND_STEP: Duration = Duration::from_millis(1);

pub(super) struct CallDriver {
    pub(super) outside: Arc<CallBook>,
    after_commit: Vec<Arc<dyn AfterCommit>>,
    /// The state that a handler may read as soon as it has its answer.
    readable: Vec<Readable>,
    /// The sources whose records are answered.
    requests: Vec<Arc<str>>,
    /// The answers of a batch that has no seal yet. If the batch fails, its next attempt gets them.
    pub(super) unlogged: BTreeMap<BatchTime, Answers>,
    /// The newest batch that a subscriber may have seen.
    pub(super) published: BatchTime,
    /// The newest batch whose answers an earlier program has given without a sink.
    pub(super) given: BatchTime,
    /// `for_each_rdd` sees batches before their commit.
    pub(super) has_effects: bool,
    /// The parts that this start has added, and that its replay has no answers for.
    pub(super) added: Arc<[String]>,
    /// The program has timers, timeouts or windows by batch time.
    pub(super) goes_by_arrival: bool,
    /// Batch time waits, because open calls hold back records that have arrived for those.
    holds_time: bool,
}

impl CallDriver {
    pub(super) fn new(parts: &mut Program, mailbox: &Mailbox) -> Self {
        let (outside, driver) = (parts.calls.outside.clone(), mailbox.sender());
        let report = move |name: &Arc<str>, has_begun| drop(driver.send(Message::Outage(name.clone(), has_begun)));
        outside.signals.on_outage.get_or_init(|| Box::new(report));
        outside.signals.driver.get_or_init(|| mailbox.alarm.clone().into());
        let after_commit = std::mem::take(&mut parts.calls.after_commit);
        CallDriver {
            outside,
            after_commit,
            readable: if parts.calls.requests.is_empty() { Vec::new() } else { parts.state.readable.clone() },
            requests: parts.calls.requests.clone(),
            unlogged: BTreeMap::new(),
            published: BatchTime::default(),
            given: BatchTime::default(),
            has_effects: parts.calls.with_effects.is_some(),
            added: Arc::default(),
            goes_by_arrival: parts.graph.batch_needs.goes_by_arrival,
            holds_time: false,
        }
    }

    /// Decides whether the effects that were sent outlast the next interruptions.
    pub(super) fn keep_effects(&self, keeps: bool) {
        self.outside.signals.keeps_effects.store(keeps, std::sync::atomic::Ordering::SeqCst);
    }

    /// Cancels the running batch, and all calls that are not kept.
    pub(super) fn interrupt(&self) {
        self.outside.signals.watch.set_interrupted(true);
    }

    /// Drops what is not committed. The compute thread must be idle.
    pub(super) fn reset(&self) {
        self.each(|part| part.reset());
        self.outside.signals.watch.set_interrupted(false);
    }

    /// What the operators drop has types of the user.
    pub(super) fn each(&self, work: impl Fn(&dyn AfterCommit)) {
        self.after_commit.iter().for_each(|part| guard::call_or_log(Place::Drop, "a record", || work(&**part)));
    }

    /// Returns the sources of which a plan has requests, and the shuffles that can deliver some.
    pub(super) fn requests_in(&self, plan: &BatchPlan) -> Vec<Arc<str>> {
        let has_records = |name: &&Arc<str>| plan.sources.iter().any(|of| *of.source == ***name && of.plan.records > 0);
        self.requests.iter().filter(has_records).cloned().chain(self.outside.passing.shuffles()).collect()
    }

    pub(super) fn open_calls(&self) -> impl Iterator<Item = OpenCalls> {
        self.after_commit.iter().filter_map(|part| part.open_calls())
    }
}

impl Drop for CallDriver {
    /// Nobody would keep the time limits of those who wait.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.each(|part| part.end(None));
        }
    }
}

impl Driver {
    /// Returns the newest batch that a sink may have. Without cursors, that is each batch whose answers an earlier release has logged.
    pub(super) fn fixed_until(&self) -> BatchTime {
        let known = self.outputs.replayed(self.machine.committed).max(self.journal.manifest.batch);
        known.max(if self.has_cursors() { self.calls.given } else { self.journal.plans.answered_earlier() })
    }

    pub(super) fn is_fixed(&self, batch: BatchTime) -> bool {
        batch <= self.fixed_until()
    }

    pub(super) fn has_cursors(&self) -> bool {
        !self.outputs.sinks.is_empty() && self.outputs.sinks.iter().all(|sink| sink.keeps_cursors())
    }

    pub(super) fn answers(&self, batch: BatchTime) -> Answers {
        if self.is_fixed(batch) {
            return self.journal.plans.answers(batch);
        }
        let mut answers = self.calls.unlogged.get(&batch).cloned().unwrap_or_else(|| self.journal.plans.answers(batch));
        self.add_letters(batch, &mut answers);
        answers
    }

    /// Returns what the operators need to know about a batch.
    pub(super) fn occasion(&self, batch: BatchTime) -> Occasion {
        let is_fixed = self.is_fixed(batch);
        let to_skip = if is_fixed { Vec::new() } else { self.to_skip(batch) };
        let mut answers = self.answers(batch);
        let mut tables = self.journal.plans.get(batch).map(|plan| plan.tables.clone()).unwrap_or_default();
        for name in answers.0.iter_mut().map(|section| &mut section.part).chain(tables.iter_mut().map(|(name, _)| name))
        {
            let renamed = self.settings.renamed.iter().find(|(old, _)| name.split('/').next() == Some(old));
            renamed.into_iter().for_each(|(old, new)| name.replace_range(..old.len(), new));
        }

        Occasion {
            batch,
            answers,
            is_fixed,
            may_differ: self.settings.accept_changed_program || self.inputs.can_lose_records(),
            tables,
            is_live: !is_fixed && batch >= self.journal.plans.answered(),
            is_news: batch > self.calls.published,
            to_skip,
            lead_ms: self.journal.plans.get(batch).and_then(|plan| plan.lead_ms),
            run: self.journal.run,
            added: self.calls.added.clone(),
            is_impatient: self.admin.is_impatient(batch),
            ..Occasion::default()
        }
    }

    /// Keeps what an attempt of a batch has added to its answers. Returns whether there is any.
    pub(super) fn take_answers(&mut self) -> bool {
        let Occasion { batch, answers, .. } = std::mem::take(&mut *self.calls.outside.occasion());
        let has_new = answers.0.len() > self.journal.plans.answers(batch).0.len();
        if has_new {
            self.calls.unlogged.insert(batch, answers);
        }
        has_new
    }

    /// Makes the answers of a computed batch those of its plan.
    pub(super) fn settle_answers(&mut self, batch: BatchTime) -> Result<()> {
        if let Some(answers) = self.calls.unlogged.remove(&batch) {
            let new = Answers(answers.0[self.journal.plans.answers(batch).0.len()..].to_vec());
            self.journal.plans.set_answers(batch, answers);
            for Skipped { strand: (source, ..), record, order, .. } in Skipped::all_in(&new)? {
                if order.is_none() && self.calls.requests.iter().any(|requests| **requests == *source) {
                    let error = millpond_connector::printable::lines(&record.reason);
                    tracing::warn!(source, %batch, %error, "a request has failed, and its caller is told");
                } else {
                    tracing::warn!(source, origin = record.origin, %batch, order, "a record is skipped");
                    let letter = Letter { batch, part: source.clone(), origin: record.origin, reason: record.reason };
                    self.reporting.status.update(|shown| shown.left_out(letter));
                }
                self.reporting.observer.metrics().skipped(source.split('/').next().unwrap_or_default());
            }
        }
        self.calls.unlogged.retain(|of, _| *of > batch);
        Ok(())
    }

    /// Called when this process begins to commit.
    pub(super) fn begin_contacts(&mut self) {
        self.machine.awaits_calls = self.calls.open_calls().next().is_some();
        // Without cursors, an earlier process may have published all that it has planned.
        self.calls.published = if self.has_cursors() { self.machine.committed } else { self.machine.planned };
        self.settle_orders(self.machine.committed);
    }

    /// Sends the calls and publishes the records of the batches up to a committed one.
    pub(super) fn release(&mut self, committed: BatchTime) {
        self.calls.published = self.calls.published.max(committed);
        self.calls.readable.iter().for_each(|state| state.show_no_older_than(committed));
        self.calls.each(|part| part.committed(committed));
        self.settle_orders(committed);
    }

    pub(super) fn outage(&mut self, operator: Arc<str>, has_begun: bool) {
        if let Some(member) = self.member.as_mut().filter(|_| has_begun) {
            // A process that dies while it waits says nothing against the batch.
            member.crash_loop.end(None);
            member.crash_loop.interrupted();
        }
        let now_ms = self.clock.now_ms();
        self.reporting.status.update(|shown| {
            _ = if has_begun { shown.outages.insert(operator, now_ms) } else { shown.outages.remove(&operator) };
            shown.active_ms = now_ms;
        });
    }

    pub(super) fn add_barrier(&mut self, barrier: Barrier) {
        let round = if barrier.batch.is_none() { self.inputs.catch_up() } else { 0 };
        if barrier.batch.is_none()
            && round == 0
            && self.inputs.sources.iter().all(|source| source.replay() != Replay::FromLog)
        {
            return barrier.promise.set(Err(Error::configuration(
                "processed() follows pushes, and this program has none. For other records, subscribe to a feed, and wait for the result there",
            )));
        }
        if barrier.batch.is_some() || round > 0 {
            self.mailbox.alarm.ring();
        }
        self.barriers.add(barrier, (self.journal.log.end(), round), self.clock.now());
    }

    /// Holds the sources while too many calls are open. If batch time waits too, only outcomes get batches.
    pub(super) fn hold_for_calls(&mut self) {
        self.inputs.is_full = self.calls.open_calls().any(|calls| calls.is_full());
        let waits = self.inputs.is_full && self.calls.goes_by_arrival && self.inputs.have_timed_arrivals();
        self.calls.holds_time = waits;
        // A batch that takes a whole interval is spent only when no further outcome is in sight.
        let has_work = |calls: OpenCalls| {
            calls.needs_batch || calls.answered > 0 && (self.may_plan_between() || calls.awaited() == 0)
        };
        self.machine.is_held = waits && !(self.has_rested() && self.calls.open_calls().any(has_work));
    }

    /// Returns the time of a batch that must not follow the clock, because it would overtake received records.
    pub(super) fn waiting_time(&self, next: BatchTime) -> Option<BatchTime> {
        let between = || self.machine.planned + Duration::from_millis(1);
        self.calls.holds_time.then(|| if self.may_plan_between() { between() } else { next })
    }

    /// Returns when to look at the open calls again, or at the topics through which a request comes.
    pub(super) fn calls_due(&self, now: Instant) -> Option<Instant> {
        let of_calls = (self.machine.only_awaits_calls() || self.machine.is_held).then_some(now + CALLS_STEP);
        self.inputs.hurry_to_catch_up().then_some(now + ROUND_STEP).or(of_calls)
    }

    /// Gives the open calls half of a graceful stop, and commits their outcomes. The next start sends the others again.
    pub(super) fn finish_calls(&mut self) -> Flow {
        if !self.machine.only_awaits_calls() {
            return Flow::Continue(());
        }
        let (open, answered) = self.calls.open_calls().fold((0, 0), |sum, of| (sum.0 + of.open, sum.1 + of.answered));
        let is_late = self.clock.stop_time_left().is_some_and(|left| left <= self.settings.graceful_stop_timeout() / 2);
        let needs_batch =
            self.machine.computed == self.machine.planned && self.calls.open_calls().any(|of| of.needs_batch);
        if needs_batch || answered > 0 && (answered >= open || is_late) {
            self.handle(Event::Waiting(true))?;
        }
        let outputs: usize = self.calls.open_calls().filter(|of| of.is_output).map(|of| of.open).sum();
        if is_late && answered + outputs < open {
            tracing::warn!(
                calls = open - answered - outputs,
                "calls have no outcome yet, and are sent again after the next start"
            );
        }
        if open == 0 || is_late { self.handle(Event::CallsEnded) } else { Flow::Continue(()) }
    }
}
