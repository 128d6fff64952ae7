//! Failures, and how many recoveries may follow each other.

use super::*;

#[test]
fn h10_a_failure_goes_back_to_the_checkpoint_and_replays_without_committing_twice() {
    let mut machine = machine(10);
    machine.handle(Event::Tick(2000));
    machine.handle(planned(1000));
    machine.handle(planned(2000));
    machine.handle(computed(1000));
    machine.handle(Event::Committed { batch: T(1000) });
    assert_eq!(machine.handle(failure(None, 0)), [Command::Recover]);
    let commands = machine.handle(Event::Recovered { snapshot: T(0), committed: T(1000) });
    assert_eq!(commands, [Command::Compute { batch: T(1000) }]);
    assert_eq!(machine.handle(computed(1000)), [Command::Compute { batch: T(2000) }]);
    assert_eq!(machine.handle(computed(2000)), [Command::Commit { batch: T(2000) }]);
}

#[test]
fn a_batch_that_fails_for_good_leaves_a_checkpoint_at_c_and_ends() {
    let mut machine = machine(10);
    machine.handle(Event::Tick(2000));
    machine.handle(planned(1000));
    machine.handle(planned(2000));
    machine.handle(computed(1000));
    machine.handle(Event::Committed { batch: T(1000) });
    // Four attempts in place are the maximum.
    assert_eq!(machine.handle(failure(Some(2000), 4)), [Command::Recover]);
    assert_eq!(
        machine.handle(Event::Recovered { snapshot: T(0), committed: T(1000) }),
        [Command::Compute { batch: T(1000) }]
    );
    // The failed batch is not computed again.
    assert_eq!(machine.handle(computed(1000)), [Command::Freeze { batch: T(1000) }]);
    machine.handle(Event::Frozen { batch: T(1000) });
    let end = machine.handle(Event::Written { batch: T(1000) });
    assert_eq!(end, [Command::Finish { failed: true }]);
    assert_eq!(machine.snapshot, machine.committed);
}

#[test]
fn recoveries_in_a_row_without_a_commit_end_the_context() {
    let mut machine = machine(10);
    for _ in 0..3 {
        assert_eq!(machine.handle(failure(None, 0)), [Command::Recover]);
        machine.handle(Event::Recovered { snapshot: T(0), committed: T(0) });
    }
    assert_eq!(machine.handle(failure(None, 0)), [Command::Finish { failed: true }]);
}

#[test]
fn a_batch_that_is_committed_again_does_not_end_a_row_of_recoveries() {
    for (blamed, attempts) in [(Some(2000), 1), (None, 0)] {
        let mut machine = machine(10);
        machine.handle(planned(1000));
        machine.handle(planned(2000));
        for round in 1..=4 {
            machine.handle(computed(1000));
            machine.handle(Event::Committed { batch: T(1000) });
            let mut commands = machine.handle(failure(blamed, attempts));
            if commands == [Command::Recover] {
                // No sink keeps a cursor, so C returns to S.
                commands = machine.handle(Event::Recovered { snapshot: T(0), committed: T(0) });
            }
            let next = if round < 4 { Command::Compute { batch: T(1000) } } else { Command::Finish { failed: true } };
            assert_eq!(commands, [next], "round {round}, blamed {blamed:?}");
        }
    }
}

#[test]
fn a_commit_that_only_its_recovery_learns_of_ends_a_row_of_recoveries() {
    let mut machine = machine(10);
    for batch in (1000..=5000).step_by(1000) {
        machine.handle(planned(batch));
        assert_eq!(machine.handle(failure(None, 0)), [Command::Recover], "batch {batch}");
        machine.handle(Event::Recovered { snapshot: T(0), committed: T(batch) });
    }
}

#[test]
fn an_outage_is_tried_again_after_growing_pauses_until_a_batch_commits() {
    let mut machine = machine(10);
    machine.handle(planned(1000));
    assert_eq!(machine.handle(outage()), [Command::Recover]);
    for pause_ms in [250, 500, 1000, 2000].into_iter().chain([4000; 100]) {
        assert_eq!(machine.handle(outage()), [Command::Wait(std::time::Duration::from_millis(pause_ms))]);
        assert_eq!(machine.handle(Event::Tick(9000)), []);
        assert_eq!(machine.handle(Event::Rested), [Command::Recover]);
    }
    machine.handle(Event::Recovered { snapshot: T(0), committed: T(1000) });
    assert_eq!(machine.handle(outage()), [Command::Recover]);
}

#[test]
fn a_limit_of_the_program_ends_an_outage() {
    for (waits, is_limited) in [(false, false), (true, true)] {
        let mut machine = Machine::new(Schedule { waits, ..schedule(10) }, T(0), T(0), []);
        let mut fail = || machine.handle(Event::Failed(Failure { is_outage: true, is_limited, ..Failure::default() }));
        (0..3).for_each(|_| assert_eq!(fail(), [Command::Recover]));
        assert_eq!(fail(), [Command::Finish { failed: true }]);
    }
}
