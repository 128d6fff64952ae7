//! Tests the machine with explicit events, and with random ones against the invariants.

mod failures;
mod idle;
mod stops;

use proptest::prelude::*;

use super::*;

const T: fn(u64) -> BatchTime = BatchTime::from_ms;

fn schedule(checkpoint_every: u64) -> Schedule {
    Schedule {
        zero: T(0),
        interval_ms: 1000,
        checkpoint_interval_ms: checkpoint_every * 1000,
        checkpoint_lead_ms: 0,
        unsaved_limit_ms: 100,
        max_attempts: 4,
        max_recoveries: 3,
        waits: true,
        pays_per_plan: false,
        shares_commits: false,
    }
}

fn machine(checkpoint_every: u64) -> Machine {
    Machine::new(schedule(checkpoint_every), T(0), T(0), [])
}

fn planned(ms: u64) -> Event {
    Event::Planned { plan: Planned { first: T(ms), last: T(ms), records: 1, blocks: 0 }, waiting: false }
}

fn computed(ms: u64) -> Event {
    Event::Computed { batch: T(ms), took_ms: 1, over_limit: false, has_result: false }
}

fn outage() -> Event {
    Event::Failed(Failure { is_outage: true, ..Failure::default() })
}

fn failure(batch: Option<u64>, attempts: u32) -> Event {
    Event::Failed(Failure { batch: batch.map(T), attempts, ..Failure::default() })
}

#[test]
fn nothing_is_computed_before_its_plan_is_durable() {
    let mut machine = machine(10);
    assert_eq!(machine.handle(Event::Tick(1000)), [Command::Plan { time: T(1000), until: T(1000) }]);
    assert_eq!(machine.handle(planned(1000)), [Command::Compute { batch: T(1000) }]);
    assert_eq!(machine.handle(computed(1000)), [Command::Commit { batch: T(1000) }]);
}

#[test]
fn the_first_commits_after_a_crash_under_load_have_the_processors_to_themselves() {
    let plans =
        (1..=5).map(|batch| Planned { first: T(batch * 1000), last: T(batch * 1000), records: 1000, blocks: 0 });
    let mut machine = Machine::new(schedule(10), T(0), T(0), plans);
    assert_eq!(machine.handle(Event::Tick(0)), [Command::Compute { batch: T(1000) }]);
    for ms in [1000, 2000, 3000] {
        assert_eq!(machine.handle(computed(ms)), [Command::Commit { batch: T(ms) }]);
        assert_eq!(machine.handle(Event::Committed { batch: T(ms) }), [Command::Compute { batch: T(ms + 1000) }]);
    }
    let both = [Command::Commit { batch: T(4000) }, Command::Compute { batch: T(5000) }];
    assert_eq!(machine.handle(computed(4000)), both);
}

#[test]
fn a_tick_before_its_time_plans_nothing() {
    let mut machine = machine(10);
    assert_eq!(machine.handle(Event::Tick(999)), []);
    assert_eq!(machine.next_due_ms(), Some(1000));
}

#[test]
fn h18_missed_batches_are_offered_as_one_stretch_and_planned_one_by_one_while_there_is_input() {
    let mut machine = machine(10);
    assert_eq!(machine.handle(Event::Tick(5000)), [Command::Plan { time: T(1000), until: T(5000) }]);
    let commands = machine.handle(planned(1000));
    assert!(commands.contains(&Command::Plan { time: T(2000), until: T(5000) }), "{commands:?}");
    let stretch = Planned { first: T(2000), last: T(5000), records: 0, blocks: 0 };
    assert_eq!(machine.handle(Event::Planned { plan: stretch, waiting: false }), []);
    // How many missed batches the next plan may cover is only known once these are computed.
    assert_eq!(machine.next_due_ms(), None);
    // A range is computed and committed as one batch, identified by its last time.
    let commands = machine.handle(computed(1000));
    assert!(commands.contains(&Command::Compute { batch: T(5000) }), "{commands:?}");
    assert_eq!(machine.next_due_ms(), Some(6000));
}

#[test]
fn when_computing_does_not_keep_up_planning_waits_and_the_times_in_between_become_a_stretch() {
    let mut machine = machine(100);
    let ahead = MAX_PLANS_AHEAD as u64;
    for ms in (1..=ahead).map(|batch| batch * 1000) {
        assert_eq!(machine.handle(Event::Tick(ms))[..1], [Command::Plan { time: T(ms), until: T(ms) }]);
        machine.handle(planned(ms));
    }
    assert_eq!(machine.next_due_ms(), None);
    let (next, now) = ((ahead + 1) * 1000, (ahead + 5) * 1000);
    assert_eq!(machine.handle(Event::Tick(now)), []);
    let commands = machine.handle(computed(1000));
    assert!(commands.contains(&Command::Plan { time: T(next), until: T(now) }), "{commands:?}");
}

#[test]
fn h10_at_most_one_batch_waits_for_its_commit_while_the_next_is_computed() {
    let mut machine = machine(10);
    for ms in [1000, 2000, 3000] {
        machine.handle(Event::Tick(ms));
        machine.handle(planned(ms));
    }
    assert!(machine.handle(computed(1000)).contains(&Command::Compute { batch: T(2000) }));
    // 1000 is not committed and 2000 is computed, so 3000 waits.
    assert_eq!(machine.handle(computed(2000)), [Command::Commit { batch: T(2000) }]);
    assert_eq!(machine.handle(Event::Committed { batch: T(1000) }), [Command::Compute { batch: T(3000) }]);
}

#[test]
fn batches_that_are_computed_during_a_commit_share_the_next_one() {
    let mut machine = Machine::new(Schedule { shares_commits: true, ..schedule(100) }, T(0), T(0), []);
    for ms in (1..=22).map(|batch| batch * 1000) {
        machine.handle(Event::Tick(ms));
        machine.handle(planned(ms));
    }
    assert!(machine.handle(computed(1000)).contains(&Command::Commit { batch: T(1000) }));
    for ms in [2000, 3000] {
        assert_eq!(machine.handle(computed(ms)), [Command::Compute { batch: T(ms + 1000) }]);
    }
    // A commit of 3000 would include partial output of 4000.
    assert_eq!(machine.handle(Event::Committed { batch: T(1000) }), []);
    let commands = machine.handle(computed(4000));
    assert_eq!(commands, [Command::Commit { batch: T(4000) }, Command::Compute { batch: T(5000) }]);
    assert_eq!(machine.handle(Event::Committed { batch: T(4000) }), []);
    assert_eq!(machine.committed, T(4000));
    // Without a commit, only a limited number of batches is computed.
    let computed_ahead = (5..=21).take_while(|batch| {
        machine.handle(computed(batch * 1000)).contains(&Command::Compute { batch: T((batch + 1) * 1000) })
    });
    assert_eq!(computed_ahead.count(), MAX_SHARING_BATCHES);
}

#[test]
fn h8_a_freeze_is_written_after_its_commit_and_before_the_next_freeze() {
    let mut machine = machine(1);
    machine.handle(Event::Tick(2000));
    machine.handle(planned(1000));
    machine.handle(planned(2000));
    assert_eq!(
        machine.handle(computed(1000)),
        [Command::Commit { batch: T(1000) }, Command::Freeze { batch: T(1000) }]
    );
    // The next batch starts once the state is frozen; nothing is written before the commit.
    assert_eq!(machine.handle(Event::Frozen { batch: T(1000) }), [Command::Compute { batch: T(2000) }]);
    assert_eq!(machine.handle(computed(2000)), [Command::Commit { batch: T(2000) }]);
    assert_eq!(machine.handle(Event::Committed { batch: T(1000) }), [Command::Write { batch: T(1000), full: true }]);
    assert_eq!(machine.snapshot, T(0));
    assert_eq!(machine.handle(Event::Committed { batch: T(2000) }), []);
    assert_eq!(machine.handle(Event::Written { batch: T(1000) }), [Command::Freeze { batch: T(2000) }]);
    assert_eq!(machine.snapshot, T(1000));
}

#[test]
fn over_the_memory_limit_batches_wait_until_state_is_written() {
    let mut machine = machine(10);
    machine.handle(Event::Tick(2000));
    machine.handle(planned(1000));
    machine.handle(planned(2000));
    let commands = machine.handle(Event::Computed { batch: T(1000), took_ms: 10, over_limit: true, has_result: false });
    assert_eq!(commands, [Command::Commit { batch: T(1000) }, Command::Freeze { batch: T(1000) }]);
    assert_eq!(machine.handle(Event::Frozen { batch: T(1000) }), []);
    let write = Command::Write { batch: T(1000), full: false };
    assert_eq!(machine.handle(Event::Committed { batch: T(1000) }), [write]);
    let written = machine.handle(Event::Written { batch: T(1000) });
    assert_eq!(written, [Command::Compute { batch: T(2000) }]);
}

#[test]
fn only_after_a_long_batch_the_next_one_waits_for_the_checkpoint_before() {
    for (took_ms, waits) in [(499, false), (500, true)] {
        let mut machine = machine(1);
        machine.handle(Event::Tick(3000));
        let events = [planned(1000), planned(2000), planned(3000), computed(1000), Event::Frozen { batch: T(1000) }];
        events.into_iter().chain([Event::Committed { batch: T(1000) }]).for_each(|event| drop(machine.handle(event)));
        let commands =
            machine.handle(Event::Computed { batch: T(2000), took_ms, over_limit: false, has_result: false });
        assert_eq!(commands.contains(&Command::Compute { batch: T(3000) }), !waits);
        if waits {
            assert_eq!(machine.handle(Event::Written { batch: T(1000) }), [Command::Freeze { batch: T(2000) }]);
            assert_eq!(machine.handle(Event::Frozen { batch: T(2000) }), [Command::Compute { batch: T(3000) }]);
        }
    }
}

#[test]
fn a_lead_moves_the_full_checkpoints() {
    let mut machine = Machine::new(Schedule { checkpoint_lead_ms: 9000, ..schedule(10) }, T(0), T(0), []);
    machine.handle(planned(1000));
    assert!(machine.handle(computed(1000)).contains(&Command::Freeze { batch: T(1000) }));
}

#[test]
fn changes_are_saved_when_a_restart_would_have_much_to_compute_again() {
    let mut machine = machine(10);
    let mut batches = |range: std::ops::RangeInclusive<u64>, took_ms| -> Vec<Command> {
        let mut written = Vec::new();
        for batch in range.map(|batch| T(batch * 1000)) {
            machine.handle(Event::Tick(batch.as_ms()));
            machine.handle(planned(batch.as_ms()));
            let commands = machine.handle(Event::Computed { batch, took_ms, over_limit: false, has_result: false });
            machine.handle(Event::Committed { batch });
            if commands.contains(&Command::Freeze { batch }) {
                written.extend(machine.handle(Event::Frozen { batch }));
                machine.handle(Event::Written { batch });
            }
        }
        written.retain(|command| matches!(command, Command::Write { .. }));
        written
    };
    assert_eq!(batches(1..=3, 30), []);
    assert_eq!(batches(4..=9, 30), [4, 8].map(|batch| Command::Write { batch: T(batch * 1000), full: false }));
    // Once per interval there is a full checkpoint, however little has changed.
    assert_eq!(batches(10..=12, 0), [Command::Write { batch: T(10_000), full: true }]);
}

#[test]
fn a_graceful_stop_plans_what_waits_commits_it_and_leaves_a_checkpoint() {
    let mut machine = machine(10);
    assert_eq!(machine.handle(Event::StopGracefully), [Command::StopReceiving]);
    assert_eq!(machine.handle(Event::Waiting(true)), [Command::Plan { time: T(1000), until: T(1000) }]);
    machine.handle(planned(1000));
    let commands = machine.handle(computed(1000));
    assert_eq!(commands, [Command::Commit { batch: T(1000) }]);
    assert_eq!(machine.handle(Event::Committed { batch: T(1000) }), [Command::Freeze { batch: T(1000) }]);
    assert_eq!(machine.handle(Event::Frozen { batch: T(1000) }), [Command::Write { batch: T(1000), full: true }]);
    let end = machine.handle(Event::Written { batch: T(1000) });
    assert_eq!(end, [Command::Finish { failed: false }]);
    assert_eq!((machine.snapshot, machine.committed, machine.planned), (T(1000), T(1000), T(1000)));
}

#[test]
fn a_graceful_stop_saves_its_last_two_batches_together() {
    let mut machine = machine(1);
    for event in [planned(1000), planned(2000), Event::StopGracefully, Event::Waiting(false)] {
        machine.handle(event);
    }
    assert_eq!(
        machine.handle(computed(1000)),
        [Command::Commit { batch: T(1000) }, Command::Compute { batch: T(2000) }]
    );
    assert!(machine.handle(computed(2000)).contains(&Command::Freeze { batch: T(2000) }));
}

#[test]
fn a_graceful_stop_with_nothing_to_do_ends_at_once() {
    let mut machine = machine(10);
    machine.handle(Event::StopGracefully);
    assert_eq!(machine.handle(Event::Waiting(false)), [Command::Finish { failed: false }]);
}

#[test]
fn a_clock_that_is_set_back_does_not_plan_a_batch_twice() {
    let mut machine = Machine::new(
        schedule(10),
        T(2000),
        T(2000),
        [Planned { first: T(3000), last: T(3000), records: 0, blocks: 0 }],
    );
    assert_eq!(machine.next_due_ms(), Some(4000));
    let commands = machine.handle(Event::Tick(2500));
    assert_eq!(commands, [Command::Compute { batch: T(3000) }]);
}

#[test]
#[should_panic(expected = "the cursors are out of order: checkpoint 0 ms, committed 1000 ms, planned 0 ms")]
fn a_commit_without_a_plan_panics() {
    machine(10).handle(Event::Committed { batch: T(1000) });
}

#[test]
#[should_panic(expected = "the cursors are out of order: checkpoint 1000 ms, committed 0 ms, planned 1000 ms")]
fn a_checkpoint_before_its_commit_panics() {
    let mut machine = machine(10);
    machine.handle(planned(1000));
    machine.handle(Event::Written { batch: T(1000) });
}

/// A minimal environment of the machine, which executes commands in random order.
struct World {
    machine: Machine,
    now_ms: u64,
    to_do: Vec<Command>,
    /// Durable.
    log: Vec<Planned>,
    committed: BatchTime,
    snapshot: BatchTime,
    computed: BatchTime,
    over_limit: bool,
}

impl World {
    fn new() -> Self {
        World {
            machine: machine(3),
            now_ms: 0,
            to_do: Vec::new(),
            log: Vec::new(),
            committed: T(0),
            snapshot: T(0),
            computed: T(0),
            over_limit: false,
        }
    }

    fn tell(&mut self, event: Event) {
        let commands = self.machine.handle(event);
        for command in commands {
            match command {
                // The driver executes these immediately.
                Command::Plan { time, until } => {
                    let records = u64::from(time.as_ms() % 3000 != 0);
                    let last = if records == 0 { until } else { time };
                    let plan = Planned { first: time, last, records, blocks: 0 };
                    assert!(self.log.last().is_none_or(|before| before.last < plan.first), "planned twice");
                    self.log.push(plan);
                    self.tell(Event::Planned { plan, waiting: false });
                }
                Command::StopReceiving => self.tell(Event::Waiting(false)),
                Command::Wait(_) => self.to_do = vec![command],
                Command::Withdraw { after } => {
                    assert!(after >= self.committed.max(self.computed), "withdrew a batch that has left traces");
                    self.log.retain(|plan| plan.last <= after);
                    self.tell(Event::Withdrawn { after });
                }
                Command::Recover => {
                    self.to_do.clear();
                    self.computed = self.snapshot;
                    self.tell(Event::Recovered { snapshot: self.snapshot, committed: self.committed });
                }
                later => self.to_do.push(later),
            }
        }
    }

    /// Executes a random command. Commits stay in order, as in the committer.
    fn carry_out(&mut self, choice: usize) {
        if self.to_do.is_empty() {
            return;
        }
        let mut index = choice % self.to_do.len();
        if matches!(self.to_do[index], Command::Commit { .. }) {
            index = self.to_do.iter().position(|command| matches!(command, Command::Commit { .. })).unwrap_or(index);
        }
        match self.to_do.remove(index) {
            Command::Compute { batch } => {
                assert!(self.log.iter().any(|plan| plan.last == batch), "computed {batch} without a plan");
                let next = self.log.iter().find(|plan| plan.last > self.computed).map(|plan| plan.last);
                assert_eq!(next, Some(batch), "computed out of order");
                self.computed = batch;
                let has_result = choice.is_multiple_of(3);
                self.tell(Event::Computed {
                    batch,
                    took_ms: choice as u64 % 200,
                    over_limit: self.over_limit,
                    has_result,
                });
            }
            Command::Seal { batch } => {
                let too_early = [Command::Commit { batch }, Command::Freeze { batch }];
                assert!(
                    batch == self.computed && !too_early.iter().any(|one| self.to_do.contains(one)),
                    "went on without answers"
                );
                self.tell(Event::Sealed);
            }
            Command::Commit { batch } => {
                assert!(batch > self.committed, "committed {batch} twice");
                self.committed = batch;
                self.tell(Event::Committed { batch });
            }
            Command::Freeze { batch } => {
                assert_eq!(batch, self.computed, "frozen in the middle of a batch");
                self.tell(Event::Frozen { batch });
            }
            Command::Write { batch, .. } => {
                assert!(batch <= self.committed, "wrote {batch} before its commit");
                self.snapshot = batch;
                self.tell(Event::Written { batch });
            }
            Command::Finish { .. } => {}
            Command::Wait(_) => self.tell(Event::Rested),
            other => unreachable!("done at once: {other:?}"),
        }
        let planned = self.log.last().map_or(T(0), |plan| plan.last);
        assert!(self.snapshot <= self.committed && self.committed <= planned, "S <= C <= P");
    }

    /// Simulates a crash: memory is lost, durable data stays.
    fn crash(&mut self) {
        self.to_do.clear();
        self.computed = self.snapshot;
        let plans = self.log.iter().copied().filter(|plan| plan.last > self.snapshot).collect::<Vec<_>>();
        self.machine = Machine::new(schedule(3), self.snapshot, self.committed, plans);
        self.tell(Event::Tick(self.now_ms));
    }
}

proptest! {
    #![proptest_config(millpond_test_support::cases(256))]

    #[test]
    fn whatever_fails_and_in_whatever_order_cursors_hold_and_every_batch_is_committed_once(
        steps in proptest::collection::vec((0..24_u8, any::<usize>()), 1..300)
    ) {
        let mut world = World::new();
        for (kind, choice) in steps {
            match kind {
                0..=4 => {
                    world.now_ms += 500 * (1 + choice as u64 % 8);
                    world.tell(Event::Tick(world.now_ms));
                }
                5 => world.crash(),
                6 | 8 if world.machine.is_waiting() => {}
                6 => world.tell(failure(None, 0)),
                8 => world.tell(outage()),
                9 if choice % 4 == 0 => world.tell(Event::StopGracefully),
                10 => world.tell(Event::StopIsLate { kept: world.committed }),
                7 => world.over_limit = choice % 2 == 0,
                _ => world.carry_out(choice),
            }
            if world.to_do.contains(&Command::Finish { failed: false }) {
                prop_assert_eq!(world.snapshot, world.log.last().map_or(T(0), |plan| plan.last));
            }
            if world.to_do.iter().any(|command| matches!(command, Command::Finish { .. })) {
                world.crash();
            }
        }
        // Without further failures, everything planned is committed, and a graceful stop ends with S = C = P.
        world.over_limit = false;
        world.crash();
        world.tell(Event::StopGracefully);
        for _ in 0..2000 {
            if world.to_do.contains(&Command::Finish { failed: false }) {
                break;
            }
            prop_assert!(!world.to_do.is_empty(), "stuck");
            world.carry_out(0);
        }
        let planned = world.log.last().map_or(T(0), |plan| plan.last);
        prop_assert_eq!((world.snapshot, world.committed), (planned, planned));
    }
}
