//! A graceful stop that runs out of time.

use super::*;

/// Returns a machine that has committed the first of three batches, and computes the second.
fn stopping() -> Machine {
    let mut machine = machine(10);
    let work = [planned(1000), planned(2000), planned(3000), computed(1000), Event::Committed { batch: T(1000) }];
    work.into_iter()
        .chain([Event::StopGracefully, Event::Waiting(false)])
        .for_each(|event| drop(machine.handle(event)));
    machine
}

#[test]
fn the_running_batch_is_undone_and_the_sinks_are_fenced_before_plans_are_withdrawn() {
    let mut machine = stopping();
    assert_eq!(machine.handle(Event::StopIsLate { kept: T(1000) }), [Command::Recover]);
    let commands = machine.handle(Event::Recovered { snapshot: T(0), committed: T(1000) });
    assert_eq!(commands, [Command::Withdraw { after: T(1000) }]);
    assert_eq!(machine.handle(Event::Withdrawn { after: T(1000) }), [Command::Compute { batch: T(1000) }]);
    assert_eq!(machine.handle(Event::Waiting(true)), []);
    assert_eq!(machine.handle(computed(1000)), [Command::Freeze { batch: T(1000) }]);
    machine.handle(Event::Frozen { batch: T(1000) });
    assert_eq!(machine.handle(Event::Written { batch: T(1000) }), [Command::Finish { failed: false }]);
}

#[test]
fn a_batch_that_somebody_has_seen_is_finished() {
    let mut machine = stopping();
    assert_eq!(machine.handle(Event::StopIsLate { kept: T(2000) }), [Command::Withdraw { after: T(2000) }]);
    assert_eq!(machine.handle(Event::Withdrawn { after: T(2000) }), []);
    assert_eq!(machine.handle(computed(2000)), [Command::Commit { batch: T(2000) }]);
}

#[test]
fn a_stop_with_a_backlog_is_at_most_one_interval_ahead_of_the_clock() {
    let next = |pace| {
        let mut machine = machine(10);
        machine.stop_pace = pace;
        [planned(1000), Event::Tick(1400), Event::StopGracefully]
            .into_iter()
            .for_each(|event| drop(machine.handle(event)));
        let mut times = Vec::new();
        let mut event = Event::Waiting(true);
        while let [Command::Plan { time, .. }] = machine.handle(event)[..]
            && times.len() < 3
        {
            times.push(time.as_ms());
            event = Event::Planned { plan: Planned { blocks: 0, first: time, last: time, records: 1 }, waiting: true };
        }
        (times, machine.stop_due_ms())
    };
    assert_eq!(next(StopPace::Ahead), (vec![2000, 3000, 4000], None));
    assert_eq!(next(StopPace::Between), (vec![1400, 1401, 1402], None));
    assert_eq!(next(StopPace::WithClock), (vec![2000], Some(2000)));
}
