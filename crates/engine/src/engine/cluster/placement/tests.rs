//! Simulates processes that place tasks, with deaths, pauses, network partitions and zombies.

use std::collections::BTreeSet;

use super::super::heartbeat::{Attempt, TaskProgress};
use super::*;

const STEP_MS: u64 = 100;
const SESSION_MS: u64 = 6_000;
const TASKS: u32 = 6;

struct Thread {
    goal: Goal,
    reached: Option<Goal>,
    epoch: u64,
    /// When it reaches its goal.
    done_ms: u64,
}

struct Process {
    me: Heartbeat,
    roster: Roster,
    placement: Placement,
    threads: BTreeMap<u32, Thread>,
    /// Number of records of the member log that it has read.
    read: usize,
    heard_ms: u64,
    /// It does nothing until then: for ever if it is dead.
    paused_until_ms: u64,
    /// It decides, but reaches neither log, group nor fence until then.
    cut_off_until_ms: u64,
}

#[derive(Default)]
struct World {
    policy: Policy,
    now_ms: u64,
    processes: Vec<Process>,
    log: Vec<(String, Option<Heartbeat>, u64)>,
    /// The process that has fenced each task last, and its epoch.
    fences: BTreeMap<u32, (usize, u64)>,
    takeovers: u64,
    /// Replaces what the group assigns to each process.
    fixed: Option<BTreeSet<u32>>,
}

impl World {
    fn settled(processes: usize, followers: usize, standbys: usize) -> World {
        let policy = Policy { followers, standbys, can_follow: true, has_group: true };
        let mut world = World { policy, now_ms: 1_000_000, ..World::default() };
        (0..processes).for_each(|_| world.add("old"));
        world.run(10_000);
        world.check();
        world
    }

    fn add(&mut self, version: &str) {
        self.processes.push(Process {
            me: Heartbeat { version: version.into(), timeout_ms: 500, task_count: TASKS, ..Heartbeat::default() },
            roster: Roster::new(&self.processes.len().to_string()),
            placement: Placement::new(self.policy),
            threads: BTreeMap::new(),
            read: 0,
            heard_ms: self.now_ms,
            paused_until_ms: 0,
            cut_off_until_ms: 0,
        });
    }

    fn kill(&mut self, at: usize) {
        self.processes[at].paused_until_ms = u64::MAX;
    }

    fn stop(&mut self, at: usize) {
        self.processes[at].me.is_leaving = true;
        self.processes[at].placement.leave_by_ms.get_or_insert(self.now_ms + 15_000);
    }

    fn assignment(&self, at: usize) -> BTreeSet<u32> {
        let is_member = |process: &Process| !process.me.is_leaving && process.heard_ms + SESSION_MS > self.now_ms;
        let group: Vec<usize> = (0..self.processes.len()).filter(|at| is_member(&self.processes[*at])).collect();
        let of_group = (0..TASKS).filter(|task| group.get(*task as usize % group.len().max(1)) == Some(&at));
        self.fixed.clone().unwrap_or_else(|| of_group.collect())
    }

    /// Returns the process that can commit a task.
    fn owner(&self, task: u32) -> Option<usize> {
        let &(at, epoch) = self.fences.get(&task)?;
        let process = &self.processes[at];
        let works = process.paused_until_ms.max(process.cut_off_until_ms) <= self.now_ms;
        (works && process.threads.get(&task)?.epoch == epoch).then_some(at)
    }

    /// Lets time pass, and returns for how long of it some task could not commit.
    fn run(&mut self, time_ms: u64) -> u64 {
        let mut gap_ms = 0;
        for _ in 0..time_ms / STEP_MS {
            self.now_ms += STEP_MS;
            (0..self.processes.len()).for_each(|at| self.step(at));
            gap_ms += STEP_MS * u64::from((0..TASKS).any(|task| self.owner(task).is_none()));
        }
        gap_ms
    }

    fn step(&mut self, at: usize) {
        let now_ms = self.now_ms;
        if self.processes[at].paused_until_ms > now_ms {
            return;
        }
        let is_connected = self.processes[at].cut_off_until_ms <= now_ms;
        if is_connected {
            self.processes[at].heard_ms = now_ms;
            self.processes[at].me.assigned = self.assignment(at);
            self.work(at);
        }
        let process = &mut self.processes[at];
        process.describe();
        if process.roster.now_ms > 0 {
            for (task, goal) in process.placement.next(&process.me, &process.roster, now_ms) {
                let thread =
                    process.threads.entry(task).or_insert(Thread { goal, reached: None, epoch: 0, done_ms: 0 });
                assert!(thread.goal <= goal, "a goal went back");
                let must_fetch = thread.reached.is_none() && goal <= Goal::Own;
                (thread.goal, thread.done_ms) = (goal, now_ms + if must_fetch { 3_000 } else { STEP_MS });
            }
        }
        process.describe();
        if is_connected {
            let has_left = process.me.is_leaving && process.threads.is_empty();
            self.log.push((at.to_string(), (!has_left).then(|| process.me.clone()), now_ms));
            for (id, heartbeat, time_ms) in &self.log[std::mem::replace(&mut process.read, self.log.len())..] {
                process.roster.heard(id, heartbeat.clone(), *time_ms);
            }
            if has_left {
                self.kill(at);
            }
        }
    }

    /// Lets the threads of a process reach their goals.
    fn work(&mut self, at: usize) {
        let Process { threads, placement, me, .. } = &mut self.processes[at];
        threads.retain(|task, thread| {
            let is_fenced = thread.epoch > 0 && self.fences[task].1 != thread.epoch;
            if thread.done_ms > self.now_ms && !is_fenced {
                return true;
            }
            if is_fenced || thread.goal > Goal::Own {
                placement.ended(*task, if is_fenced { End::TakenOver } else { End::Stopped }, me, self.now_ms);
                return false;
            }
            if thread.goal == Goal::Own && thread.epoch == 0 {
                self.takeovers += 1;
                thread.epoch = self.takeovers;
                self.fences.insert(*task, (at, thread.epoch));
            }
            thread.reached = Some(thread.goal);
            true
        });
    }

    /// Checks that each task runs where the group wants it, has its copies, and stays there.
    fn check(&mut self) {
        let takeovers = self.takeovers;
        assert_eq!((self.run(2_000), self.takeovers), (0, takeovers));
        let living: Vec<&Process> =
            self.processes.iter().filter(|process| process.paused_until_ms < u64::MAX).collect();
        for task in 0..TASKS {
            assert!(self.owner(task).is_some_and(|at| self.assignment(at).contains(&task)), "task {task}");
            let threads = living.iter().filter(|process| process.threads.contains_key(&task)).count();
            assert_eq!(threads, living.len().min(1 + self.policy.followers + self.policy.standbys), "task {task}");
        }
    }
}

impl Process {
    fn describe(&mut self) {
        let threads = || self.threads.iter();
        self.me.roles =
            threads().filter_map(|(task, thread)| Some((*task, thread.goal.role(thread.reached)?))).collect();
        let progress = |epoch| TaskProgress { epoch, ..TaskProgress::default() };
        self.me.progress = threads()
            .filter(|(_, thread)| thread.epoch > 0)
            .map(|(task, thread)| (*task, progress(thread.epoch)))
            .collect();
    }
}

#[test]
fn tasks_move_without_a_gap_when_processes_come_and_go() {
    let mut world = World::settled(2, 0, 0);
    world.add("old");
    assert_eq!(world.run(10_000), 0);
    world.stop(0);
    assert_eq!(world.run(10_000), 0);
    world.check();
}

#[test]
fn copies_take_over_before_the_group_notices_a_death() {
    for (followers, standbys, gap_ms) in [(1, 0, 500..1_000), (0, 1, 500..1_000), (0, 0, 8_000..10_000)] {
        let mut world = World::settled(4, followers, standbys);
        world.kill(1);
        let found_ms = world.run(20_000);
        assert!(gap_ms.contains(&found_ms), "{found_ms} ms");
        world.check();
    }
}

#[test]
fn lost_copies_are_replaced_only_after_the_takeovers() {
    let mut world = World::settled(4, 1, 0);
    let threads = |world: &World| world.processes[1..].iter().map(|process| process.threads.len()).sum::<usize>();
    let before = threads(&world);
    world.kill(0);
    world.run(1_500);
    assert_eq!(threads(&world), before);
    world.run(1_500);
    assert_eq!(threads(&world), 2 * TASKS as usize);
}

#[test]
fn cl2_a_task_that_is_taken_again_and_again_is_retaken_less_and_less_often() {
    let mut world = World::settled(2, 1, 0);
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
    let mut world = World::settled(3, 1, 0);
    let takeovers = world.takeovers;
    world.fixed = Some(BTreeSet::new());
    assert_eq!((world.run(30_000), world.takeovers), (0, takeovers));
}

#[test]
fn cl13_only_another_version_takes_a_parked_task() {
    let mut world = World::settled(2, 1, 0);
    world.processes[1].roster.attempts.insert(0, Attempt { attempts: 3, version: "old".into(), ..Attempt::default() });
    world.kill(0);
    world.run(20_000);
    assert_eq!((world.owner(0), world.owner(2)), (None, Some(1)));
    world.processes[1].me.version = "new".into();
    world.run(5_000);
    world.check();
}

#[test]
fn cl14_a_task_of_a_dead_process_goes_to_its_version_first() {
    let mut world = World::settled(2, 0, 0);
    world.add("new");
    let gap_ms = world.run(10_000);
    assert!((100..500).contains(&gap_ms), "the owner stops when the state is fetched: {gap_ms} ms");
    // The group gives task 1 to the new version.
    world.kill(1);
    world.run(10_000);
    assert_eq!(world.owner(1), Some(0));
    world.run(10_000);
    assert_eq!(world.owner(1), Some(2));
}

#[test]
fn cl16_of_two_processes_with_the_same_tasks_the_second_waits() {
    let mut world = World::settled(1, 0, 0);
    world.fixed = Some((0..TASKS).collect());
    world.add("old");
    assert_eq!((world.run(30_000), world.takeovers), (0, u64::from(TASKS)));
    world.kill(0);
    assert!(world.run(5_000) < 1_000);
}

#[test]
fn after_any_trouble_each_task_has_one_owner_that_the_group_agrees_with() {
    let seeds = std::env::var("MILLPOND_PLACEMENTS").ok().and_then(|seeds| seeds.parse().ok());
    for seed in 0..seeds.unwrap_or(12) {
        println!("seed {seed}");
        let mut drawn = 0_u64;
        let mut below = |limit: u64| {
            drawn += 1;
            xxhash_rust::xxh3::xxh3_64_with_seed(&drawn.to_le_bytes(), seed) % limit
        };
        let mut world = World::settled(4, below(2) as usize, below(2) as usize);
        for _ in 0..12 {
            let (at, until_ms) = (below(world.processes.len() as u64) as usize, world.now_ms + below(9_000));
            let process = &mut world.processes[at];
            match below(6) {
                0 => world.kill(at),
                1 => world.stop(at),
                2 => process.paused_until_ms = process.paused_until_ms.max(until_ms),
                3 => process.cut_off_until_ms = until_ms,
                version => world.add(if version == 4 { "old" } else { "new" }),
            }
            world.run(below(4_000));
        }
        world.add("new");
        world.run(45_000);
        world.check();
    }
}
