//! Tests of placement that depend on exact times.

use std::collections::BTreeSet;

use super::simulation::{SESSION_MS, World};
use super::*;
use crate::runtime::task::heartbeat::{Attempt, TaskProgress};

const TASKS: u32 = 6;

fn policy(followers: usize, standbys: usize) -> Policy {
    Policy { followers, standbys, session_ms: Some(SESSION_MS), retention_ms: Some(20_000) }
}

fn settled(processes: usize, followers: usize, standbys: usize) -> World {
    World::new(policy(followers, standbys), processes, TASKS)
}

#[test]
fn tasks_move_without_a_gap_when_processes_come_and_go() {
    let mut world = settled(2, 0, 0);
    world.add("old");
    assert_eq!(world.run(10_000), 0);
    world.processes[0].stop(world.now_ms);
    assert_eq!(world.run(10_000), 0);
    world.check();
}

#[test]
fn copies_take_over_before_the_group_notices_a_death() {
    for (followers, standbys, gap_ms) in [(1, 0, 500..1_000), (0, 1, 500..1_000), (0, 0, 8_000..10_000)] {
        let mut world = settled(4, followers, standbys);
        world.processes[1].kill();
        let found_ms = world.run(20_000);
        assert!(gap_ms.contains(&found_ms), "{found_ms} ms");
        world.check();
    }
}

#[test]
fn lost_copies_are_replaced_only_after_the_takeovers() {
    let mut world = settled(4, 1, 0);
    let threads = |world: &World| world.processes[1..].iter().map(|process| process.threads.len()).sum::<usize>();
    let before = threads(&world);
    world.processes[0].kill();
    world.run(1_500);
    assert_eq!(threads(&world), before);
    world.run(1_500);
    assert_eq!(threads(&world), 2 * TASKS as usize);
}

#[test]
fn cl2_a_task_that_is_taken_again_and_again_is_retaken_less_and_less_often() {
    let mut world = settled(2, 1, 0);
    let mut away_s = Vec::new();
    for _ in 0..7 {
        world.processes[0].paused_until_ms = world.now_ms + 1_500;
        world.run(1_500);
        away_s.push((0..100).take_while(|_| world.run(1_000) == 0 && world.owner(0) == Some(1)).count());
        world.run(5_000);
    }
    assert_eq!(away_s[3..], [8, 16, 32, 60]);
}

#[test]
fn cl9_tasks_go_on_while_the_group_assigns_nothing() {
    let mut world = settled(3, 1, 0);
    let takeovers = world.broker.takeovers;
    world.broker.fixed = Some(BTreeSet::new());
    assert_eq!((world.run(30_000), world.broker.takeovers), (0, takeovers));
}

#[test]
fn cl9_the_tasks_of_a_dead_process_are_taken_although_the_group_assigns_nothing() {
    let mut world = settled(3, 0, 0);
    let takeovers = world.broker.takeovers;
    world.broker.fixed = Some(BTreeSet::new());
    world.processes[0].kill();
    let gap_ms = world.run(30_000);
    assert!((15_000..16_000).contains(&gap_ms), "two sessions and a fetch: {gap_ms} ms");
    assert_eq!(world.broker.takeovers, takeovers + 2);
    world.broker.fixed = None;
    world.run(10_000);
    world.check();
}

#[test]
fn cl13_only_another_version_takes_a_parked_task() {
    let mut world = settled(2, 1, 0);
    world.processes[1].roster.attempts.insert(0, Attempt { attempts: 3, version: "old".into(), ..Attempt::default() });
    world.processes[0].kill();
    world.run(20_000);
    assert_eq!((world.owner(0), world.owner(2)), (None, Some(1)));
    world.processes[1].me.version = "new".into();
    world.run(5_000);
    world.check();
}

#[test]
fn cl14_a_task_of_a_dead_process_goes_to_its_version_first() {
    let mut world = settled(2, 0, 0);
    world.add("new");
    let gap_ms = world.run(10_000);
    assert!((100..500).contains(&gap_ms), "the owner stops when the state is fetched: {gap_ms} ms");
    // The group gives task 1 to the new version.
    world.processes[1].kill();
    world.run(10_000);
    assert_eq!(world.owner(1), Some(0));
    world.run(10_000);
    assert_eq!(world.owner(1), Some(2));
}

#[test]
fn cl14_a_task_does_not_wait_long_for_a_version_that_does_not_take_it() {
    let of =
        |version: &str| Heartbeat { version: version.into(), timeout_ms: 3_000, task_count: 1, ..Heartbeat::default() };
    let (mut placement, mut roster) = (Placement::new(policy(0, 0)), Roster::new("me"));
    let me = Heartbeat { assigned: [0].into(), ..of("new") };
    // Only the other process has seen a later owner stop gracefully.
    let progress = [(0, TaskProgress { epoch: 1, ..TaskProgress::default() })].into();
    roster.heard("dead", Some(Heartbeat { progress, ..of("old") }), 0);
    let waited_ms = (0..50_000).step_by(100).find(|now_ms| {
        roster.heard("other", Some(of("old")), 5_000 + now_ms);
        roster.heard("me", Some(me.clone()), 5_000 + now_ms);
        placement.next(&me, &roster, *now_ms) == [(0, Goal::Own)]
    });
    assert_eq!(waited_ms, Some(ORPHAN_SESSIONS * SESSION_MS + VERSION_WAIT_MS));
}

#[test]
fn cl16_of_two_processes_with_the_same_tasks_the_second_waits() {
    let mut world = settled(1, 0, 0);
    world.broker.fixed = Some((0..TASKS).collect());
    world.add("old");
    assert_eq!((world.run(30_000), world.broker.takeovers), (0, u64::from(TASKS)));
    world.processes[0].kill();
    assert!(world.run(5_000) < 1_000);
}

#[test]
fn a_process_that_starts_in_the_directory_of_a_dead_one_continues_before_the_group_notices() {
    let mut world = settled(2, 0, 0);
    world.restart(1, "old");
    assert_eq!(world.run(20_000), 200);
    world.check();
}

#[test]
fn a_directory_is_deleted_after_its_retention_and_only_while_another_process_runs_its_task() {
    let mut world = settled(1, 0, 0);
    let directories = |world: &World| Vec::from_iter(world.processes[0].directories.keys().copied());
    world.add("old");
    world.run(22_000);
    world.processes[1].paused_until_ms = world.now_ms + 4_000;
    world.run(3_900);
    assert_eq!(directories(&world), [0, 1, 2, 3, 4, 5]);
    world.run(1_000);
    assert_eq!(directories(&world), [0, 2, 4]);
}
