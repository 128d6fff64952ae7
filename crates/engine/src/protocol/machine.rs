//! The protocol of a context as a single state machine: events in, commands out.
//!
//! All decisions about planning, the three cursors, checkpoints, recovery and stopping are made here. Threads, clock,
//! disk and broker are outside: they execute commands and report events. Nothing in this file blocks, reads a clock or
//! touches a file, so that it can be reviewed and simulated in isolation.
//!
//! ```text
//!   Tick ----> Plan ----> Planned ----> Compute ----> Computed ----> Commit ----> Committed
//!                                          ^              |                           |
//!                                          |              v                           v
//!                                          +---------- (Freeze ----> Frozen) ----> (Write ----> Written)
//!   Plan ----> Idle ----> Woken
//!   Failed --> (Wait --> Rested) --> Recover --> Recovered
//!   StopIsLate --> (Recover --> Recovered) --> Withdraw --> Withdrawn
//! ```
//!
//! Rules enforced here:
//! - A batch is computed only after its plan is durable, and while at most one earlier batch waits for its commit
//!   (H10).
//! - State is frozen between two batches and written only after its batch has committed. It is not frozen again before
//!   it has been written (H8). Each write is a checkpoint: of everything once per checkpoint interval, of the changes
//!   whenever a restart would have many results to apply.
//! - A batch commits only after its result is durable.
//! - Any failure that is not retried in place recovers from the newest checkpoint (H10).
//! - A follower plans, computes and commits nothing. It learns P and C from the owner of its task.
//! - S <= C <= P holds after every event.

pub(crate) mod calls;
mod idle;
mod later;
mod messages;
mod recovery;
mod stop;

use std::collections::VecDeque;

use millpond_connector::time::BatchTime;

pub(crate) use self::messages::{Command, Event, Failure, Planned, Schedule};
pub(crate) use self::stop::StopPace;

/// Maximum number of plans waiting to be computed. Up to this number, each record belongs to the batch in which it
/// arrived, even if a batch takes many intervals.
const MAX_PLANS_AHEAD: usize = 64;

/// The same limit for plans of missed batches. How many of them a plan covers depends on the duration of earlier ones.
const MAX_MISSED_PLANS_AHEAD: usize = 2;

/// Maximum number of computed batches waiting for a shared commit.
const MAX_SHARING_BATCHES: usize = 16;

/// A batch is long if it takes this, and half an interval. The next one does not start before it can be frozen, or a crash would cost
/// both. Short batches never wait for a checkpoint, because their latency matters more.
const LONG_BATCH_MS: u64 = 500;

/// Number of commits after a crash under load during which no batch is computed. Readers have been waiting for them.
const URGENT_COMMITS: u32 = 3;
/// A crash was under load if at least this number of records were planned but not committed.
const UNDER_LOAD_RECORDS: u64 = 5000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The driver applies the results of another process.
    Following,
    Live,
    /// A graceful stop, until everything is planned and committed.
    Draining {
        drained: bool,
    },
    /// Between `Recover` and `Recovered`.
    Recovering {
        draining: bool,
    },
    /// A batch has failed permanently: write a checkpoint at C, then stop.
    Closing,
    /// Between `Recover` and `Recovered`, before `Closing`.
    RecoveringToClose,
    Finished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Frozen {
    batch: BatchTime,
    full: bool,
    writing: bool,
}

pub(crate) struct Machine {
    schedule: Schedule,
    phase: Phase,
    /// The three cursors, followed by the position of the state in memory.
    pub(crate) snapshot: BatchTime,
    pub(crate) committed: BatchTime,
    pub(crate) planned: BatchTime,
    pub(crate) computed: BatchTime,
    /// The newest batch that was ever committed. After a recovery, C can be older if a sink keeps no cursor.
    pub(crate) reached: BatchTime,
    /// Plans after the newest checkpoint, oldest first.
    plans: VecDeque<Planned>,
    pub(crate) computing: Option<BatchTime>,
    /// Batches computed but not committed.
    uncommitted: VecDeque<BatchTime>,
    /// The newest batch for which a commit was requested.
    committing: Option<BatchTime>,
    freezing: bool,
    frozen: Option<Frozen>,
    /// The newest full checkpoint of this process, or the one it began with.
    full: BatchTime,
    /// How long the batches since the last freeze were computed.
    unsaved_ms: u64,
    /// Whether the newest batch was long, and is not frozen yet.
    was_long: bool,
    /// How many of the [`URGENT_COMMITS`] are still to come.
    urgent_commits: u32,
    over_limit: bool,
    now_ms: u64,
    /// Failed attempts since `reached` last advanced.
    attempts: u32,
    recoveries: u32,
    postponed: later::Postponed,
    outage: later::Outage,
    stop: stop::Stop,
    pub(crate) stop_pace: StopPace,
    idle: idle::Idle,
    /// Before this time, neither an operator nor a sink needs a batch without input.
    pub(crate) quiet_until_ms: u64,
    /// Number of records that the pipeline manages in one batch.
    pub(crate) capacity: u64,
    /// A plan with more blocks is computed in pieces, which write to the database. It waits for the checkpoint before it.
    pub(crate) whole_blocks: usize,
    /// Received records wait for open calls, and batch time waits for them.
    pub(crate) is_held: bool,
    /// The batches up to this one share no commit, so that it shows which of them a sink refuses.
    pub(crate) singly_until: BatchTime,
    /// The batches up to this one are committed without a result. No later one begins before a full checkpoint covers them.
    pub(crate) owes_full: BatchTime,
    /// From this time on, a batch is followed by a full checkpoint, so that earlier ones can go.
    pub(crate) full_due: BatchTime,
    /// The result of the batch that was computed last is not durable yet.
    is_sealing: bool,
    /// A graceful stop does not end before [`Event::CallsEnded`].
    pub(crate) awaits_calls: bool,
}

impl Machine {
    /// Creates the machine from what recovery found: state at `snapshot`, sinks at `committed`, and the plans since
    /// then.
    pub(crate) fn new(
        schedule: Schedule,
        snapshot: BatchTime,
        committed: BatchTime,
        plans: impl IntoIterator<Item = Planned>,
    ) -> Self {
        let plans: VecDeque<Planned> = plans.into_iter().collect();
        let interrupted: u64 = plans.iter().filter(|plan| plan.last > committed).map(|plan| plan.records).sum();
        Machine {
            schedule,
            phase: Phase::Live,
            snapshot,
            committed,
            planned: plans.back().map_or(snapshot, |plan| plan.last),
            computed: snapshot,
            reached: committed,
            plans,
            computing: None,
            uncommitted: VecDeque::new(),
            committing: None,
            freezing: false,
            frozen: None,
            full: snapshot,
            unsaved_ms: 0,
            was_long: false,
            urgent_commits: if interrupted >= UNDER_LOAD_RECORDS { URGENT_COMMITS } else { 0 },
            over_limit: false,
            now_ms: 0,
            attempts: 0,
            recoveries: 0,
            postponed: later::Postponed::default(),
            outage: later::Outage::default(),
            stop: stop::Stop::default(),
            stop_pace: StopPace::default(),
            idle: idle::Idle::default(),
            quiet_until_ms: 0,
            capacity: u64::MAX,
            whole_blocks: usize::MAX,
            is_held: false,
            singly_until: BatchTime::default(),
            owes_full: BatchTime::default(),
            full_due: BatchTime::from_ms(u64::MAX),
            is_sealing: false,
            awaits_calls: false,
        }
    }

    /// Shows how far a follower has come. It gets a new machine when it takes over.
    pub(crate) fn follow(&mut self, snapshot: BatchTime, committed: BatchTime, planned: BatchTime) {
        self.plans.clear();
        (self.phase, self.snapshot, self.computed, self.full) = (Phase::Following, snapshot, snapshot, snapshot);
        (self.committed, self.reached, self.planned) = (committed, committed, planned);
    }

    pub(crate) fn schedule(&self) -> Schedule {
        self.schedule
    }

    /// Returns whether only the changes of the newest planned batch are saved, so that a stop now would end without a full checkpoint.
    pub(crate) fn ends_with_changes(&self) -> bool {
        let newest =
            self.frozen.map_or((self.snapshot, self.full == self.snapshot), |frozen| (frozen.batch, frozen.full));
        newest == (self.planned, false)
    }

    /// Returns when the next batch is due, in ms; `None` if the clock does not trigger one.
    pub(crate) fn next_due_ms(&self) -> Option<u64> {
        (self.phase == Phase::Live && !self.is_held && !self.has_fallen_behind()).then(|| self.due_time().as_ms())
    }

    /// Returns whether computation has fallen behind the clock. Planning then waits, and the batch times in between become a
    /// single range instead of many small batches with their own commits.
    fn has_fallen_behind(&self) -> bool {
        let ahead = || self.plans.iter().rev().take_while(|plan| plan.last > self.computed);
        let missed = ahead().any(|plan| plan.first < plan.last);
        ahead().count() >= if missed { MAX_MISSED_PLANS_AHEAD } else { MAX_PLANS_AHEAD } || self.is_overloaded()
    }

    /// Returns whether a full batch waits for the compute thread, or three for their commit.
    fn is_overloaded(&self) -> bool {
        let uncommitted = self.plans.iter().rev().take_while(|plan| plan.last > self.committed);
        self.waiting_records().max(uncommitted.skip(1).map(|plan| plan.records).sum::<u64>() / 2) >= self.capacity
    }

    fn shares_commits(&self) -> bool {
        self.schedule.shares_commits && self.committed >= self.singly_until
    }

    /// Returns the number of planned records that wait for the compute thread.
    pub(crate) fn waiting_records(&self) -> u64 {
        let last = self.computing.unwrap_or(self.computed);
        self.plans.iter().rev().take_while(|plan| plan.last > last).map(|plan| plan.records).sum()
    }

    /// Returns the number of plans that are not committed.
    pub(crate) fn waiting_batches(&self) -> usize {
        self.plans_after(self.committed).len()
    }

    fn plans_after(&self, batch: BatchTime) -> impl ExactSizeIterator<Item = &Planned> {
        self.plans.range(self.plans.partition_point(|plan| plan.last <= batch)..)
    }

    /// Processes an event and returns the commands to execute, in order.
    ///
    /// # Panics
    /// Panics if S <= C <= P no longer holds. No command is executed then, and the directory is as after a crash.
    pub(crate) fn handle(&mut self, event: Event) -> Vec<Command> {
        let mut commands = Vec::new();
        match event {
            Event::Tick(now_ms) => {
                self.pass_time(now_ms, None);
                self.plan_what_is_due(&mut commands);
            }
            Event::Idle => self.pass_time(0, Some(true)),
            Event::Woken(now_ms) => self.pass_time(now_ms, Some(false)),
            Event::Backlog(now_ms) => {
                self.pass_time(now_ms, None);
                self.plan_backlog(&mut commands);
            }
            Event::Planned { plan, waiting } => {
                self.add_plan(plan);
                match self.phase {
                    Phase::Draining { .. } => self.drain(waiting, &mut commands),
                    _ => self.plan_what_is_due(&mut commands),
                }
            }
            Event::Computed { batch, took_ms, over_limit, has_result } => {
                self.computing = None;
                self.unsaved_ms += took_ms;
                let Schedule { interval_ms, unsaved_limit_ms, .. } = self.schedule;
                self.was_long = took_ms >= LONG_BATCH_MS.max(interval_ms / 2).max(unsaved_limit_ms);
                self.computed = batch;
                self.over_limit = over_limit;
                self.commit_computed(has_result, &mut commands);
                // Planning may have been waiting for this batch.
                self.plan_what_is_due(&mut commands);
            }
            Event::Sealed => self.commit_computed(false, &mut commands),
            Event::CallsEnded => self.awaits_calls = false,
            Event::Frozen { batch } => {
                self.freezing = false;
                debug_assert_eq!(self.frozen.map(|frozen| frozen.batch), Some(batch));
            }
            Event::Committed { batch } => {
                self.set_committed(batch);
                self.uncommitted.retain(|&uncommitted| uncommitted > batch);
                self.committing = self.committing.filter(|&committing| committing > batch);
                self.commit_what_waits(&mut commands);
                self.urgent_commits = self.urgent_commits.saturating_sub(1);
            }
            Event::Written { batch } => {
                if self.frozen.take().is_some_and(|frozen| frozen.full) {
                    self.full = batch;
                }
                // Changes of later batches still have to be frozen.
                self.over_limit &= batch != self.computed;
                self.snapshot = batch;
                self.plans.retain(|plan| plan.last > batch);
                if self.plans.is_empty() {
                    self.outage.failures = 0;
                }
            }
            Event::Failed(failure) => self.failed(failure, &mut commands),
            Event::Postponed { batch } => self.postpone(batch, &mut commands),
            Event::Rested => self.rested(&mut commands),
            Event::Recovered { snapshot, committed } => self.recovered(snapshot, committed),
            Event::StopGracefully => self.begin_stop(&mut commands),
            Event::StopIsLate { kept } => self.cut_short(kept, &mut commands),
            Event::Withdrawn { after } => self.withdrawn(after),
            Event::Waiting(waiting) => self.drain(waiting, &mut commands),
        }
        self.advance(&mut commands);
        let (snapshot, committed, planned) = (self.snapshot, self.committed, self.planned);
        assert!(
            snapshot <= committed && committed <= planned,
            "the cursors are out of order: checkpoint {snapshot}, committed {committed}, planned {planned}"
        );
        commands
    }

    /// Returns whether batches are processed normally: no failure is being handled, and none has stopped the context.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self.phase, Phase::Live | Phase::Draining { .. })
    }

    /// Returns the batch after which the state can be read now; `None` during a replay, when it is older than the output.
    pub(crate) fn readable_batch(&self) -> Option<BatchTime> {
        (self.is_live() && self.computed >= self.reached).then_some(self.computed)
    }

    /// Returns the newest committed batch whose state may be shown.
    pub(crate) fn visible_batch(&self) -> Option<BatchTime> {
        let is_owner = self.phase != Phase::Following;
        (is_owner && !self.is_waiting() && self.computed >= self.committed && self.committed >= self.reached)
            .then_some(self.committed)
    }

    /// Requests the next commit: of each batch as soon as it is computed, or, with shared commits, of all computed
    /// batches once the previous commit is done. A shared commit also waits for the running batch, because it would
    /// include that batch's partial output.
    fn commit_what_waits(&mut self, commands: &mut Vec<Command>) {
        let Some(&newest) = self.uncommitted.back() else { return };
        if self.committing == Some(newest)
            || self.shares_commits() && (self.committing.is_some() || self.computing.is_some() || self.is_sealing)
        {
            return;
        }
        self.committing = Some(newest);
        commands.push(Command::Commit { batch: newest });
    }

    /// Issues all commands that are possible in the current state.
    fn advance(&mut self, commands: &mut Vec<Command>) {
        if matches!(self.phase, Phase::Recovering { .. } | Phase::RecoveringToClose | Phase::Finished)
            || self.is_sealing
            || self.continue_stop(commands)
        {
            return;
        }
        if self.computing.is_none()
            && !self.freezing
            && self.frozen.is_none()
            && let Some(frozen) = self.freeze_now()
        {
            self.frozen = Some(frozen);
            (self.unsaved_ms, self.was_long) = (0, false);
            self.freezing = true;
            commands.push(Command::Freeze { batch: frozen.batch });
        }
        if let Some(frozen) = &mut self.frozen
            && !self.freezing
            && !frozen.writing
            && frozen.batch <= self.committed
        {
            frozen.writing = true;
            commands.push(Command::Write { batch: frozen.batch, full: frozen.full });
        }
        if let Some(batch) = self.compute_now() {
            self.computing = Some(batch);
            commands.push(Command::Compute { batch });
        }
        if self.is_at_its_end() {
            let failed = self.phase == Phase::Closing;
            self.phase = Phase::Finished;
            commands.push(Command::Finish { failed });
        }
    }

    /// Returns the next batch to compute, if one can start now.
    fn compute_now(&self) -> Option<BatchTime> {
        let hold = (self.over_limit || self.was_long) && self.frozen.is_some() || self.is_full_owed();
        let may_wait = match self.urgent_commits {
            0 if self.shares_commits() => MAX_SHARING_BATCHES,
            0 => 1,
            _ => 0,
        };
        if self.computing.is_some() || self.freezing || hold || self.uncommitted.len() > may_wait {
            return None;
        }
        let next = self.plans_after(self.computed).next();
        let next = next.filter(|plan| plan.blocks <= self.whole_blocks || !self.is_checkpointing())?.last;
        // Before the final stop, only committed batches are recomputed.
        (self.phase != Phase::Closing || next <= self.committed).then_some(next).filter(|_| !self.postponed.holds(next))
    }

    /// Returns what to freeze now, between two batches.
    fn freeze_now(&self) -> Option<Frozen> {
        let batch = self.computed;
        if batch == self.snapshot {
            return None;
        }

        let last = self.compute_now().is_none() && self.nothing_left();
        let full = last || self.is_checkpoint_due(batch) || self.is_full_owed() || batch >= self.full_due;
        let is_drained = self.phase == (Phase::Draining { drained: true });
        // The last checkpoint of a stop would have to wait for this one.
        let is_next_to_last = is_drained && self.plans_with_records_after(batch) == 1;
        let due = self.over_limit
            || self.is_full_owed()
            || !is_next_to_last && (full || self.unsaved_ms >= self.schedule.unsaved_limit_ms);
        // No later freeze would make it full.
        let full = full || is_drained && batch == self.planned;
        due.then_some(Frozen { batch, full, writing: false })
    }

    pub(crate) fn is_checkpointing(&self) -> bool {
        self.frozen.is_some()
    }

    fn is_full_owed(&self) -> bool {
        self.full < self.owes_full && self.owes_full <= self.computed
    }

    fn plans_with_records_after(&self, batch: BatchTime) -> usize {
        self.plans.iter().filter(|plan| plan.last > batch && plan.records > 0).count()
    }

    /// Returns whether a stop has computed and committed all remaining batches.
    fn nothing_left(&self) -> bool {
        let computed_all = match self.phase {
            Phase::Draining { drained: true } => self.computed == self.planned && !self.awaits_calls,
            Phase::Closing => self.computed == self.committed,
            _ => false,
        };
        computed_all && self.computing.is_none() && self.uncommitted.is_empty()
    }

    fn is_at_its_end(&self) -> bool {
        self.nothing_left() && self.frozen.is_none() && self.snapshot == self.computed
    }
}

#[cfg(test)]
mod tests;
