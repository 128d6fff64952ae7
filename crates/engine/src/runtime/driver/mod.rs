//! The driver: the thread that owns the state machine. It receives messages, passes them to the machine as events, and
//! executes the resulting commands.
//!
//! Each of its fields owns one kind of data, and has the methods that need no other. The files here have those that need several:
//!
//! - `start` and `recover` lead from an opened directory to the first batch, with `results`, `delivery` and `replay`.
//! - `lifecycle` then takes a step for each message. `commands` plans, computes and commits, and `checkpoints` saves.
//!   After a checkpoint, `erasure` makes the files forget.
//! - `pacing` finds out when no batch is needed, and `waiting` and `watch` do what goes on without one.
//! - `failures` turns errors into events. `search` finds the record that causes one, and `withdraw` takes back its plan.
//! - `admin` carries out the commands of operators, `calls` serves requests and calls, and `follower` applies another's results.
//! - `trailing` attends to the sinks that commit behind the pipeline.

pub(crate) mod admin;
pub(crate) mod calls;
mod checkpoints;
mod commands;
mod delivery;
mod erasure;
mod failures;
mod follower;
pub(crate) mod lifecycle;
mod listing;
pub(crate) mod pacing;
mod parser;
mod recover;
mod replay;
pub(crate) mod resources;
mod results;
mod search;
pub(crate) mod start;
mod trailing;
mod verify;
mod waiting;
mod watch;
mod withdraw;

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use super::mailbox::{Mailbox, Message, died};
use super::pacing::batch_clock::BatchClock;
use super::pacing::fair_scheduling::Turn;
use super::sinks::Outputs;
use super::sinks::barriers::Barriers;
use super::sources::Inputs;
use super::sources::end::End;
use super::state::ProgramState;
use super::state::questions::Questions;
use super::task::alone::Alone;
use super::task::member::Member;
use crate::observe::reporting::Reporting;
use crate::observe::samples::Samples;
use crate::observe::stall_detector::StallDetector;
use crate::observe::status::Upkeep;
use crate::protocol::erasure::Erasure;
use crate::protocol::machine::{Command, Event, Machine};
use crate::protocol::memory::Memory;
use crate::protocol::role;
use crate::protocol::role::Goal;
use crate::protocol::settings::Settings;
use crate::storage::checkpoints::Uploaded;
use crate::storage::journal::Journal;
use millpond_connector::error::{Error, Result};

use self::admin::AdminCommands;
use self::calls::CallDriver;
use millpond_connector::time::BatchTime;
use replay::Replay;
use resources::Resources;

/// Maximum time between two steps, so that metrics and probes are current while nothing happens.
const SAMPLE_LIMIT: Duration = Duration::from_secs(2);
/// The timeout of the stop at the end of the input, which closes all windows and awaits all calls.
const END_LIMIT: Duration = Duration::from_hours(365 * 24);

/// Whether the context continues, and if not, the error that stops it.
pub(crate) type Flow = ControlFlow<Option<Error>>;

/// The parts of a running context that are owned by the driver's thread.
pub(crate) struct Driver {
    settings: Settings,
    resources: Resources,
    clock: BatchClock,
    mailbox: Mailbox,
    machine: Machine,
    erasure: Erasure,
    inputs: Inputs,
    outputs: Outputs,
    state: ProgramState,
    journal: Journal,
    /// If plans and checkpoints outlive this machine.
    member: Option<Member>,
    /// With a store and without a cluster.
    alone: Option<Alone>,
    reporting: Reporting,
    samples: Samples,
    memory: Memory,
    questions: Questions,
    barriers: Barriers,
    calls: CallDriver,
    admin: AdminCommands,
    turn: Turn,
    /// How long the start of this process took.
    start_took: Duration,
    /// The newest batch that this process or an earlier one may have begun to compute.
    begun: BatchTime,
    /// In an outage: whether the state of C could be computed for readers, once that was tried.
    has_committed_state: Option<bool>,
    stall_detector: Option<StallDetector>,
    /// When the pause of a postponed batch or of an outage ends.
    rest_ends: Option<Instant>,
    replay: Replay,
    following: follower::Following,
    results: results::Results,
    idleness: pacing::Idleness,
}

impl Driver {
    /// Executes the first step.
    pub(crate) fn begin(&mut self) -> Flow {
        match self.is_following() {
            true => self.reporting.live(false),
            false => self.go_live(),
        }
        self.first_tick()?;
        self.follow()
    }

    /// Sets the machine going, even if it may not learn the time yet.
    fn first_tick(&mut self) -> Flow {
        let tick = self.tick();
        self.handle(tick.unwrap_or(Event::Tick(0)))
    }

    /// Executes a further step, for the next message or, without one, because a deadline has passed.
    pub(crate) fn step(&mut self) -> Flow {
        let message = self.mailbox.receive(&self.clock.runtime, self.due());
        if self.clock.stop_is_overdue() {
            return Flow::Break(Some(self.stop_took_too_long()));
        }
        self.follow_clock();
        let event = match message {
            Some(message) => self.take(message),
            None => Ok(self.tick()),
        };
        match event {
            Ok(Some(Event::StopGracefully)) => self.stop_gracefully()?,
            Ok(Some(event)) => self.handle(event)?,
            Ok(None) => {}
            Err(failure) => return Flow::Break(failure),
        }
        if self.rest_ends.take_if(|end| *end <= self.clock.now()).is_some() {
            self.handle(Event::Rested)?;
        }
        self.turn.computed(self.machine.computed, self.clock.now());
        if self.plan_waits() {
            match self.tick() {
                Some(tick) => self.handle(tick)?,
                // A task that waits is alive, and its lag changes.
                None => self.show(),
            }
        }
        self.hurry()?;
        let may_end = self.machine.is_live() && !self.clock.is_stopping();
        if may_end && self.inputs.reach_end(self.machine.planned, self.machine.committed) {
            self.clock.begin_stop(END_LIMIT);
            self.stop_gracefully()?;
        }
        self.serve_questions();
        self.pass_barriers();
        self.look_at_orders();
        self.hurry_stop()?;
        self.attend_couriers()?;
        self.finish_calls()?;
        self.follow()
    }

    /// The last batches come after those that were left out.
    fn stop_gracefully(&mut self) -> Flow {
        self.handle(Event::Woken(self.clock.now_ms()))?;
        self.handle(Event::StopGracefully)
    }

    /// Returns the time for the machine, unless a batch is due that has to wait for records or for its turn.
    fn tick(&mut self) -> Option<Event> {
        let (now, now_ms) = (self.clock.now(), self.clock.now_ms());
        let is_due = self.machine.next_due_ms().is_some_and(|due_ms| due_ms <= now_ms);
        self.hold_plan(is_due, now);
        let is_ready = self.machine.computed == self.machine.planned
            && self.machine.waiting_batches() <= 1
            && !self.replay.holds_plan()
            && !self.turn.gathers(|| self.is_fetching(), now);
        let is_admitted = self.turn.admits(is_due.then_some(now_ms), is_ready, now);
        (is_admitted && !self.replay.holds_plan()).then_some(Event::Tick(now_ms))
    }

    /// Returns whether the next plan would get more records if it were made later.
    fn is_fetching(&self) -> bool {
        let time = self.machine.next_due_ms().map(BatchTime::from_ms);
        time.is_some_and(|time| self.inputs.are_fetching(time, &self.reporting.observer))
    }

    /// Returns whether a batch is due, and may not be planned yet.
    fn plan_waits(&self) -> bool {
        self.turn.is_awaited() || self.replay.holds_plan()
    }

    /// Returns whether a message is waiting.
    pub(crate) fn is_ready(&self) -> bool {
        !self.mailbox.is_empty()
    }

    /// Returns the next deadline: the next batch, or the limit of a graceful stop, a question or a handover.
    pub(crate) fn due(&self) -> Option<Instant> {
        let next =
            self.clock.due(self.machine.next_due_ms().or(self.machine.stop_due_ms()).filter(|_| !self.plan_waits()));
        let (now, handover) = (self.clock.now(), self.member.as_ref().and_then(|member| member.role.due()));
        [
            next,
            self.turn.due(now),
            self.replay.due(now),
            self.questions.due(),
            handover,
            self.rest_ends,
            self.barriers.due,
            self.calls_due(now),
            self.backlog_due(now),
            self.request_due(),
            (self.inputs.end == End::Reading).then(|| now + waiting::STEP),
            self.clock.runtime.has_threads().then(|| now + SAMPLE_LIMIT),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Passes an event to the machine and executes the commands, including those that result from them.
    fn handle(&mut self, event: Event) -> Flow {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let has_recovered = matches!(event, Event::Recovered { .. });
            (self.machine.capacity, self.machine.quiet_until_ms) = (self.inputs.capacity(), self.quiet_until_ms());
            self.machine.whole_blocks = self.inputs.division.blocks();
            if has_recovered {
                self.erasure.recovered();
            }
            self.machine.full_due = self.erasure.due();
            self.machine.quiet_until_ms = self.machine.quiet_until_ms.min(self.machine.full_due.as_ms());
            self.hold_for_calls();
            self.machine.stop_pace = self.stop_pace();
            let commands = self.machine.handle(event);
            if has_recovered && self.machine.is_live() {
                self.reporting.forget_failure();
                self.admin.advice = None;
            }
            for command in commands {
                if let Command::Finish { failed } = command {
                    self.show();
                    return Flow::Break(self.reason_to_stop(failed));
                }
                for next in self.carry_out(command) {
                    // One recovery covers all failures before it. A second one would compute batches twice.
                    if !(is_failure(&next) && events.iter().any(is_failure)) {
                        events.push_back(next);
                    }
                }
            }
        }
        self.show();
        self.report_offsets();
        if let Some(batch) = self.machine.visible_batch() {
            self.state.show(batch);
        }
        Flow::Continue(())
    }

    /// Passes an event to the role of a task, and returns whether the driver may go on.
    fn ask_role(&mut self, event: role::Event) -> Result<()> {
        let Some(member) = &mut self.member else {
            return self.alone.as_mut().map_or(Ok(()), |alone| alone.handle(event));
        };
        let outcome = member.handle(event);
        // No seed determines how far the thread of the log has come.
        self.journal.is_cache = member.can_do_without_log() && self.clock.runtime.has_threads();
        outcome
    }

    /// Like [`ask_role`](Self::ask_role), for events after which only the cleaning of the directory can fail.
    fn tell_role(&mut self, event: role::Event) {
        if let Err(error) = self.ask_role(event) {
            tracing::warn!(%error, "the next start may upload a checkpoint again");
        }
    }

    fn go_live(&mut self) {
        self.clock.continue_from(self.machine.planned);
        self.show_clock();
        self.show_erased();
        self.begin_contacts();
        self.show();
        let now_ms = self.clock.now_ms();
        self.reporting.observer.live(now_ms);
        // Batches that an earlier process planned but did not commit.
        let committed = self.machine.committed;
        for plan in self.journal.plans.iter().filter(|plan| plan.last > committed) {
            self.reporting.observer.submitted(plan, None, now_ms);
        }
        self.reporting.live(self.inputs.have_positions());
        // An earlier process may not have uploaded it.
        self.tell_role(role::Event::Checkpointed);
        self.resources.control.report(Goal::Own);
    }

    /// Tells the process whether another owner would begin to read where this one has.
    fn report_offsets(&self) {
        let committed = self.machine.committed;
        let is_replayed = self.machine.is_live() && self.machine.computed >= committed;
        self.resources.control.lock().has_offsets |=
            is_replayed && committed > self.journal.manifest.zero && self.inputs.have_positions();
    }

    /// Converts a message to an event for the machine. `Err` stops the context immediately.
    fn take(&mut self, message: Message) -> Result<Option<Event>, Option<Error>> {
        if self.mailbox.is_outdated(&message) {
            return Ok(None);
        }
        Ok(match message {
            Message::Wake => self.tick(),
            Message::Woken => Some(Event::Woken(self.clock.now_ms())),
            Message::StopGracefully => {
                self.clock.begin_stop(self.settings.graceful_stop_timeout());
                Some(Event::StopGracefully)
            }
            Message::StopNow => return Err(None),
            Message::SourceFailed { source, error } => {
                return Err(Some(error.context(format!("source `{source}`"))));
            }
            Message::Died(thread) => return Err(Some(died(thread))),
            Message::Computed(_, report) => Some(self.computed(report)),
            Message::Written(_, written) => {
                self.questions.unblock();
                Some(self.written(written))
            }
            Message::Ask(question) => {
                self.questions.add(question, self.clock.now());
                None
            }
            Message::Await(barrier) => {
                self.add_barrier(barrier);
                None
            }
            Message::Outage(operator, has_begun) => {
                self.outage(operator, has_begun);
                None
            }
            Message::Read(reading) => {
                self.questions.take_back(reading, self.mailbox.incarnation);
                None
            }
            Message::Followed(record) => {
                self.followed(record).map_err(Some)?;
                None
            }
            Message::Cleaned(outcome) => {
                self.reporting.upkept(Upkeep::CleanStore, outcome.as_ref().err(), self.clock.now_ms());
                outcome.iter().for_each(|()| self.store_cleaned());
                None
            }
            Message::Uploaded(outcome) => {
                self.reporting.upkept(Upkeep::Upload, outcome.as_ref().err(), self.clock.now_ms());
                let uploaded = outcome.unwrap_or_default();
                if let Some(Uploaded { batch, bytes, took, .. }) = uploaded {
                    tracing::info!(%batch, bytes, ?took, "checkpoint uploaded");
                    self.reporting.observer.metrics().uploaded(batch, took);
                }
                self.tell_role(role::Event::Uploaded(uploaded.map(|uploaded| uploaded.name)));
                None
            }
            Message::Outcome(outcome) => Some(match outcome.result {
                Ok(()) => {
                    let busy = outcome.busy.iter().map(|(_, busy)| *busy).sum();
                    self.reporting.observer.busy(outcome.batch, outcome.busy);
                    self.committed(outcome.batch, busy)
                }
                Err(error) => self.sink_failed(outcome.batch, error),
            }),
        })
    }

    fn pass_barriers(&mut self) {
        self.barriers.pass(&self.machine, &self.inputs, self.clock.now());
    }

    fn show(&mut self) {
        let missed = self.missed_batches(self.machine.committed);
        let uncommitted = self.journal.plans.after(self.machine.committed);
        let uncommitted = uncommitted.fold((0, 0), |(batches, records), plan| (batches + 1, records + plan.records()));
        let crash = (self.crash_cost(), uncommitted);
        self.reporting.show(&self.machine, self.state.memory_bytes(), missed, crash, self.clock.now_ms());
        self.sample();
    }

    /// Estimates how long a new process would take to go on if this one were killed now.
    fn crash_cost(&self) -> Duration {
        let uncommitted = self.journal.plans.after(self.machine.committed);
        self.start_took + self.inputs.ramp.restart(uncommitted.map(|plan| plan.records()), self.may_plan_again())
    }

    /// Returns the number of batches that are due but not committed.
    fn missed_batches(&self, committed: BatchTime) -> u64 {
        self.machine.missed_batches(committed, self.clock.now_ms())
    }

    /// Closes threads, state, sinks and log, then stops the sources (case J13).
    pub(crate) fn finish(mut self, mut failure: Option<Error>) {
        self.calls.keep_effects(false);
        self.calls.interrupt();
        self.pass_barriers();
        failure.iter().for_each(|error| self.barriers.fail(error));
        let now_ms = self.clock.now_ms();
        let mut last_upload = self.prepare_last_upload(failure.as_ref());
        let Driver { mailbox, mut inputs, outputs, state, journal, member, mut reporting, turn, .. } = self;
        drop(turn);
        reporting.observer.stopped(failure.as_ref(), now_ms);
        inputs.refuse();
        let directory = state.close(mailbox);
        self.calls.reset();
        if self.resources.control.process.is_none() {
            self.calls.each(|part| part.end(failure.as_ref()));
        }
        if let Some(mut member) = member {
            let leave = |limit: Result<Duration>| member.leave(&outputs, self.machine.snapshot, limit?);
            if let Some(Err(error)) = last_upload.take().map(leave) {
                tracing::warn!(%error, "the next owner has to apply some results");
                failure.get_or_insert(error);
            }
            member.close(failure.as_ref().map(Error::kind));
        }
        let finished = || {
            let is_empty = inputs.oldest_unplanned().is_none() && self.machine.snapshot == self.machine.planned;
            (is_empty && failure.is_none() && outputs.finish().is_ok()).then_some(self.machine.snapshot)
        };
        if let Some(Err(error)) = self.alone.map(|alone| alone.leave(last_upload, finished)) {
            failure.get_or_insert(error);
        }
        outputs.close();
        journal.close();
        inputs.stop(&reporting.observer);
        reporting.close(failure.as_ref());
        drop(self.stall_detector);
        // Release the lock before reporting the stop, because the caller may reopen the directory immediately.
        drop(directory);
        reporting.stopped(failure);
    }
}

fn is_failure(event: &Event) -> bool {
    matches!(event, Event::Failed(_))
}
