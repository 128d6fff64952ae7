//! Processes that only place tasks, with fixed durations for all else. `testing/fault-injection` simulates whole processes.
//!
//! - `broker` is what the processes share
//! - `process` is one of them

mod broker;
mod process;

use self::broker::Broker;
use self::process::Process;
use super::Policy;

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
    pub(super) fn new(policy: Policy, processes: usize, tasks: u32) -> World {
        let mut world = World { policy, now_ms: 1_000_000, processes: Vec::new(), broker: Broker::new(tasks) };
        (0..processes).for_each(|_| world.add("old"));
        world.run(10_000);
        world.check();
        world
    }

    fn tasks(&self) -> std::ops::Range<u32> {
        0..self.broker.epochs.len() as u32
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

    /// Checks that each task runs where the group wants it, has its copies and stays there.
    pub(super) fn check(&mut self) {
        let takeovers = self.broker.takeovers;
        assert_eq!((self.run(2_000), self.broker.takeovers), (0, takeovers));
        let living = Vec::from_iter(self.processes.iter().filter(|process| process.is_alive()));
        for task in self.tasks() {
            assert!(self.owner(task).is_some_and(|at| self.broker.assignment(at).contains(&task)), "task {task}");
            let roles = living.iter().filter_map(|process| process.me.role(task)).count();
            assert_eq!(roles, living.len().min(1 + self.policy.followers + self.policy.standbys), "task {task}");
        }
    }
}
