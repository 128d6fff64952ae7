//! A model of what the processes share: input partitions, task logs with their fences, the member log and the group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::SESSION_MS;
use crate::engine::task::heartbeat::Heartbeat;
use millpond_connector::cluster::Task;

/// The next offset of each partition that a task has read.
pub(super) type Positions = BTreeMap<u32, u64>;

/// What a process sends. During a network partition it waits, and arrives afterwards, even if the process has died.
pub(super) enum Request {
    /// `None` if the process has left.
    Heartbeat(Option<Heartbeat>),
    /// A batch with a range of each partition.
    Commit { task: u32, epoch: u64, ranges: Vec<(u32, Range<u64>)> },
}

#[derive(Clone, Default)]
pub(crate) struct TaskLog {
    /// Of the last fence; 0 before the first.
    pub(super) epoch: u64,
    pub(super) positions: Positions,
}

#[derive(Clone, Default)]
pub(crate) struct Partition {
    /// Number of records.
    pub(super) end: u64,
    /// The records whose results readers have seen, in that order.
    output: Vec<Range<u64>>,
}

#[derive(Default)]
pub(crate) struct Broker {
    pub(crate) partitions: Vec<Partition>,
    pub(super) tasks: Vec<TaskLog>,
    /// Process, heartbeat and time.
    pub(super) member_log: Vec<(usize, Option<Heartbeat>, u64)>,
    /// When the group has last heard each of its members.
    sessions: BTreeMap<usize, u64>,
    /// Replaces what the group assigns to each process.
    pub(crate) fixed: Option<BTreeSet<u32>>,
    pub(crate) takeovers: u64,
    /// Number of commits that came after the fence of a successor.
    pub(crate) zombie_commits: u64,
    /// The negative control.
    pub(crate) accepts_zombies: bool,
}

impl Broker {
    pub(super) fn new(tasks: u32, partitions: usize) -> Self {
        let (tasks, partitions) = (vec![TaskLog::default(); tasks as usize], vec![Partition::default(); partitions]);
        Broker { tasks, partitions, ..Broker::default() }
    }

    /// Adds records, and ends the sessions of silent members.
    pub(super) fn step(&mut self, now_ms: u64) {
        (0..).zip(&mut self.partitions).for_each(|(number, partition)| partition.end += 1 + number % 3);
        self.sessions.retain(|_, heard_ms| *heard_ms + SESSION_MS > now_ms);
    }

    pub(super) fn assignment(&self, process: usize) -> BTreeSet<u32> {
        let place = self.sessions.keys().position(|member| *member == process);
        let is_assigned = |task: &u32| place.is_some_and(|place| *task as usize % self.sessions.len() == place);
        self.fixed.clone().unwrap_or_else(|| (0..self.tasks.len() as u32).filter(is_assigned).collect())
    }

    /// Shuts out earlier owners, and returns what they have committed.
    pub(super) fn fence(&mut self, task: u32) -> TaskLog {
        self.takeovers += 1;
        self.tasks[task as usize].epoch = self.takeovers;
        self.tasks[task as usize].clone()
    }

    /// Returns the records of a task after `positions`, and advances these.
    pub(super) fn fetch(&self, number: u32, positions: &mut Positions) -> Vec<(u32, Range<u64>)> {
        let task = Task { application: String::new(), number, count: self.tasks.len() as u32 };
        let own = (0..).zip(&self.partitions).filter(|(partition, _)| task.has_partition(*partition));
        own.map(|(partition, &Partition { end, .. })| (partition, positions.insert(partition, end).unwrap_or(0)..end))
            .collect()
    }

    pub(super) fn receive(&mut self, process: usize, request: Request, now_ms: u64) {
        match request {
            Request::Heartbeat(heartbeat) => {
                match heartbeat.as_ref().is_some_and(|heartbeat| !heartbeat.is_leaving) {
                    true => self.sessions.insert(process, now_ms),
                    false => self.sessions.remove(&process),
                };
                self.member_log.push((process, heartbeat, now_ms));
            }
            Request::Commit { task, epoch, ranges } => {
                let log = &mut self.tasks[task as usize];
                self.zombie_commits += u64::from(epoch != log.epoch);
                if epoch == log.epoch || self.accepts_zombies {
                    for (partition, range) in ranges {
                        log.positions.insert(partition, range.end);
                        self.partitions[partition as usize].output.push(range);
                    }
                }
            }
        }
    }

    /// Checks that readers have seen each partition once and in order, at least up to these offsets.
    pub(super) fn check_output(&self, ends: &[u64]) {
        for (number, (partition, end)) in self.partitions.iter().zip(ends).enumerate() {
            let seen = partition.output.iter().fold(0, |next, range| {
                assert_eq!(range.start, next, "records of partition {number} are lost or doubled");
                range.end
            });
            assert!(seen >= *end, "partition {number} is read up to {seen} of {end}");
        }
    }
}
