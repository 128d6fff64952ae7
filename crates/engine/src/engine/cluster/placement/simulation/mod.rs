//! Simulates processes that place tasks and read partitions, under a virtual clock (docs/testing.md, "A cluster").
//!
//! - `broker` is what the processes share, and checks what readers see
//! - `process` is one of them

mod broker;
mod process;

use self::broker::Broker;
use self::process::Process;
use super::{End, Policy};

const STEP_MS: u64 = 100;
pub(super) const SESSION_MS: u64 = 6_000;

pub(super) struct World {
    policy: Policy,
    pub(super) now_ms: u64,
    /// Also the dead ones.
    pub(super) processes: Vec<Process>,
    pub(super) broker: Broker,
}

impl World {
    /// Starts processes of the version `old`, and lets them place the tasks.
    pub(super) fn new(policy: Policy, processes: usize, tasks: u32, partitions: usize) -> World {
        let mut world =
            World { policy, now_ms: 1_000_000, processes: Vec::new(), broker: Broker::new(tasks, partitions) };
        (0..processes).for_each(|_| world.add("old"));
        world.run(10_000);
        world.check();
        world
    }

    fn tasks(&self) -> std::ops::Range<u32> {
        0..self.broker.tasks.len() as u32
    }

    pub(super) fn add(&mut self, version: &str) {
        self.processes.push(Process::new(self.processes.len(), version, self.policy, &self.broker));
    }

    /// Kills a process, and starts another one in its directory.
    pub(super) fn restart(&mut self, at: usize, version: &str) {
        let new = self.processes.len();
        self.processes[at].kill();
        self.add(version);
        self.processes[new].directories = std::mem::take(&mut self.processes[at].directories);
    }

    /// Returns the process that can commit a task.
    pub(super) fn owner(&self, task: u32) -> Option<usize> {
        self.processes.iter().position(|process| process.can_commit(task, &self.broker, self.now_ms))
    }

    /// Lets time pass, and returns for how long of it some task could not commit.
    pub(super) fn run(&mut self, time_ms: u64) -> u64 {
        let mut gap_ms = 0;
        for _ in 0..time_ms / STEP_MS {
            self.now_ms += STEP_MS;
            self.broker.step(self.now_ms);
            self.processes.iter_mut().for_each(|process| process.step(&mut self.broker, self.now_ms));
            gap_ms += STEP_MS * u64::from(self.tasks().any(|task| self.owner(task).is_none()));
        }
        gap_ms
    }

    /// Lets one random thing happen. `below` returns a random number below its argument. A fault lasts for up to 12 seconds.
    pub(super) fn trouble(&mut self, below: &mut impl FnMut(u64) -> u64) {
        let living = Vec::from_iter((0..self.processes.len()).filter(|at| self.processes[*at].is_alive()));
        let version = ["old", "new"][below(2) as usize];
        let Some(&at) = living.get(below(living.len().max(1) as u64) as usize) else { return self.add(version) };
        let (until_ms, task) = (self.now_ms + below(12_000), below(self.tasks().end.into()) as u32);
        let process = &mut self.processes[at];
        match below(13) {
            0 => process.kill(),
            1 => process.stop(self.now_ms),
            2 => process.paused_until_ms = until_ms,
            3 => process.cut_off_until_ms = until_ms,
            4 => process.without_store_until_ms = until_ms,
            5 => process.without_group_until_ms = until_ms,
            6 => process.end(task, End::Failed, self.now_ms),
            7 => self.processes.iter_mut().for_each(|process| process.cut_off_until_ms = until_ms),
            8 => self.processes.iter_mut().for_each(|process| process.without_store_until_ms = until_ms),
            9 => self.broker.partitions.push(Default::default()),
            10 => self.restart(at, version),
            _ => self.add(version),
        }
    }

    /// Checks that each task runs where the group wants it, has its copies and stays there, and that readers have seen all records once.
    pub(super) fn check(&mut self) {
        let takeovers = self.broker.takeovers;
        let ends = Vec::from_iter(self.broker.partitions.iter().map(|partition| partition.end));
        assert_eq!((self.run(2_000), self.broker.takeovers), (0, takeovers));
        self.broker.check_output(&ends);
        let living = Vec::from_iter(self.processes.iter().filter(|process| process.is_alive()));
        for task in self.tasks() {
            assert!(self.owner(task).is_some_and(|at| self.broker.assignment(at).contains(&task)), "task {task}");
            let roles = living.iter().filter_map(|process| process.me.role(task)).count();
            assert_eq!(roles, living.len().min(1 + self.policy.followers + self.policy.standbys), "task {task}");
        }
    }
}
