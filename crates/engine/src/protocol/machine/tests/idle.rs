//! Batches that are left out, and those that a backlog adds.

use super::*;

/// A driver that executes commands in their order.
struct Driver {
    machine: Machine,
    now_ms: u64,
    has_input: bool,
    /// While this is set, only the commands are executed that the real driver runs on its own thread.
    is_busy: bool,
    to_do: VecDeque<Command>,
    log: Vec<Planned>,
    checkpoints: Vec<u64>,
}

impl Driver {
    fn new(checkpoint_every: u64) -> Self {
        let machine = Machine { quiet_until_ms: u64::MAX, ..machine(checkpoint_every) };
        let (to_do, log, checkpoints) = Default::default();
        Driver { machine, now_ms: 0, has_input: false, is_busy: false, to_do, log, checkpoints }
    }

    fn tell(&mut self, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front().or_else(|| if self.is_busy { None } else { self.work() }) {
            for command in self.machine.handle(event) {
                match command {
                    Command::Plan { time, until } => events.push_back(self.plan(time, until)),
                    Command::StopReceiving => events.push_back(Event::Waiting(self.has_input)),
                    Command::Wait(_) => self.to_do = [command].into(),
                    Command::Recover => {
                        self.to_do.clear();
                        let Machine { snapshot, committed, .. } = self.machine;
                        events.push_back(Event::Recovered { snapshot, committed });
                    }
                    later => self.to_do.push_back(later),
                }
            }
        }
    }

    fn plan(&mut self, time: BatchTime, until: BatchTime) -> Event {
        if !self.has_input && self.machine.may_sleep(until) {
            return Event::Idle;
        }
        let before = self.log.last().map_or(T(0), |plan| plan.last);
        assert!(before < time && time <= until, "{time} to {until} after {before}");
        let (left_out_ms, quiet_ms) = ((time.as_ms() - 1) / 1000 * 1000, self.machine.quiet_until_ms);
        assert!(
            left_out_ms <= before.as_ms() || left_out_ms < quiet_ms,
            "{left_out_ms} is left out despite {quiet_ms}"
        );
        let records = u64::from(std::mem::take(&mut self.has_input));
        let plan = Planned { first: time, last: if records == 0 { until } else { time }, records, blocks: 0 };
        self.log.push(plan);
        Event::Planned { plan, waiting: false }
    }

    fn work(&mut self) -> Option<Event> {
        Some(match self.to_do.pop_front()? {
            Command::Compute { batch } => computed(batch.as_ms()),
            Command::Commit { batch } => Event::Committed { batch },
            Command::Freeze { batch } => Event::Frozen { batch },
            Command::Write { batch, .. } => {
                self.checkpoints.push(batch.as_ms());
                Event::Written { batch }
            }
            Command::Wait(_) => Event::Rested,
            _ => return None,
        })
    }

    /// Ticks whenever the machine asks for it, and returns the times of all batches so far.
    fn run_until(&mut self, end_ms: u64) -> Vec<u64> {
        while let Some(due_ms) = self.machine.next_due_ms().filter(|ms| *ms <= end_ms) {
            self.now_ms = self.now_ms.max(due_ms);
            self.tell(Event::Tick(self.now_ms));
            assert_ne!(self.machine.next_due_ms(), Some(due_ms), "the driver would spin");
        }
        self.now_ms = end_ms;
        self.log.iter().flat_map(|plan| (plan.first.as_ms()..=plan.last.as_ms()).step_by(1000)).collect()
    }

    fn input(&mut self, at_ms: u64, event: fn(u64) -> Event) {
        self.run_until(at_ms);
        self.has_input = true;
        self.tell(event(at_ms));
    }

    fn restart(&mut self) {
        let Machine { schedule, snapshot, committed, quiet_until_ms, .. } = self.machine;
        let plans = self.log.iter().copied().filter(|plan| plan.last > snapshot);
        self.machine = Machine { quiet_until_ms, ..Machine::new(schedule, snapshot, committed, plans) };
        self.to_do.clear();
        self.tell(Event::Tick(self.now_ms));
    }
}

#[test]
fn a_silence_has_only_heartbeats_and_no_batch_is_missed_before_one_is_due() {
    let mut driver = Driver::new(1000);
    assert_eq!(driver.run_until(89_000), [30_000, 60_000]);
    assert_eq!([89_999, 91_000].map(|now_ms| driver.machine.missed_batches(T(60_000), now_ms)), [0, 2]);
}

#[test]
fn with_a_store_a_silence_has_few_heartbeats_and_no_news_to_upload() {
    let mut driver = Driver::new(1000);
    driver.machine.schedule.pays_per_plan = true;
    assert_eq!(driver.run_until(599_000), [150_000, 300_000, 450_000]);
    assert!(!driver.machine.has_news());
}

#[test]
fn input_gets_the_next_batch_and_a_false_alarm_gets_none() {
    let mut driver = Driver::new(1000);
    driver.run_until(3500);
    driver.tell(Event::Woken(3500));
    driver.input(7500, Event::Woken);
    assert_eq!(driver.run_until(40_000), [8000, 38_000]);
}

#[test]
fn no_batch_is_left_out_from_the_end_of_the_quiet_on_even_if_the_tick_is_late() {
    for quiet_until_ms in [4001, 5000] {
        let mut driver = Driver::new(1000);
        driver.machine.quiet_until_ms = quiet_until_ms;
        driver.run_until(2000);
        driver.tell(Event::Tick(6500));
        assert_eq!(driver.run_until(7000), [5000, 6000, 7000]);
    }
}

#[test]
fn input_is_saved_at_the_next_checkpoint_and_heartbeats_only_rarely() {
    let mut driver = Driver::new(10);
    driver.input(1500, Event::Woken);
    assert_eq!(driver.run_until(130_000), [2000, 10_000, 40_000, 70_000, 100_000, 130_000]);
    assert_eq!(driver.checkpoints, [10_000, 100_000]);
}

#[test]
fn a_graceful_stop_puts_its_last_input_after_the_silence() {
    let mut driver = Driver::new(1000);
    driver.input(20_500, Event::Woken);
    driver.tell(Event::StopGracefully);
    assert_eq!((driver.run_until(60_000), driver.checkpoints), (vec![21_000], vec![21_000]));
}

#[test]
fn a_backlog_gets_batches_between_the_intervals_while_nothing_is_computed() {
    let mut driver = Driver::new(1000);
    for ms in [100, 100, 200, 300, 400] {
        driver.is_busy = ms >= 300;
        driver.input(ms, Event::Backlog);
    }
    assert_eq!(driver.run_until(1000), [100, 200, 300, 1000]);
}

proptest! {
    #![proptest_config(millpond_test_support::cases(256))]

    #[test]
    fn whatever_happens_plans_ascend_and_no_batch_that_is_needed_is_left_out(
        steps in proptest::collection::vec((0..20_u8, 0..8000_u64), 1..200)
    ) {
        let mut driver = Driver::new(10);
        for (kind, ms) in steps {
            let now_ms = driver.now_ms;
            match kind {
                0..=3 => _ = driver.run_until(now_ms + ms),
                4 => driver.now_ms += 5 * ms,
                5 => driver.input(now_ms, Event::Woken),
                6 => driver.input(now_ms + ms / 20, Event::Backlog),
                7 => driver.tell(Event::Woken(now_ms)),
                8 | 9 => driver.machine.quiet_until_ms = [0, now_ms + ms, now_ms / 2, u64::MAX][ms as usize % 4],
                10 => driver.is_busy = !driver.is_busy,
                11 | 12 if driver.machine.is_waiting() => {}
                11 => driver.tell(failure(None, 0)),
                12 => driver.tell(outage()),
                13 => driver.tell(Event::StopGracefully),
                14 => driver.restart(),
                _ => driver.work().into_iter().for_each(|event| driver.tell(event)),
            }
            if driver.machine.phase == Phase::Finished {
                driver.restart();
            }
        }
        driver.is_busy = false;
        driver.restart();
        driver.tell(Event::StopGracefully);
        prop_assert!(!driver.has_input);
        prop_assert_eq!(driver.machine.snapshot, driver.log.last().map_or(T(0), |plan| plan.last));
    }
}

#[test]
fn a_source_that_polls_is_asked_once_in_each_interval_also_during_a_long_batch() {
    let mut driver = Driver { has_input: true, is_busy: true, ..Driver::new(10) };
    [Event::Tick(1000), Event::Tick(2000), Event::Woken(2001)].into_iter().for_each(|event| driver.tell(event));
    assert_eq!((driver.log.len(), driver.machine.next_due_ms()), (1, Some(3000)));
}

#[test]
fn an_owed_heartbeat_comes_at_the_next_batch_time_and_needs_no_checkpoint() {
    let mut driver = Driver { has_input: true, ..Driver::new(10) };
    assert_eq!(driver.run_until(12_500), [1000, 10_000]);
    assert!(driver.machine.is_asleep());
    driver.tell(Event::Woken(12_500));
    driver.machine.owe_heartbeat();
    assert_eq!(driver.run_until(50_000), [1000, 10_000, 13_000, 43_000]);
    assert_eq!(driver.checkpoints, [10_000]);
}
