//! A machine that follows, and takes over.

use super::*;

/// Returns a follower that has computed its first batch.
fn follower(checkpoint_every: u64) -> (Machine, Vec<Command>) {
    let mut machine = machine(checkpoint_every);
    machine.follow();
    assert_eq!(machine.handle(Event::Tick(5000)), []);
    assert_eq!(machine.handle(planned(1000)), [Command::Compute { batch: T(1000) }]);
    let commands =
        machine.handle(Event::Computed { batch: T(1000), took_ms: 0, over_limit: false, has_answers: false });
    (machine, commands)
}

#[test]
fn a_follower_commits_nothing_and_checkpoints_only_what_all_sinks_have() {
    let (mut machine, commands) = follower(1);
    assert_eq!(commands, [Command::Freeze { batch: T(1000) }]);
    assert_eq!(machine.handle(Event::Frozen { batch: T(1000) }), []);
    assert_eq!(machine.handle(Event::Committed { batch: T(1000) }), [Command::Write { batch: T(1000), full: true }]);
}

#[test]
fn a_follower_keeps_its_state_unless_a_sink_lacks_what_it_has_computed() {
    let (mut machine, _) = follower(10);
    assert_eq!(machine.handle(Event::TookOver { committed: T(1000), plans: Vec::new() }), []);
    assert_eq!(machine.handle(Event::Tick(5000)), [Command::Plan { time: T(2000), until: T(5000) }]);
    assert_eq!(follower(10).0.handle(Event::TookOver { committed: T(0), plans: Vec::new() }), [Command::Recover]);
}
