//! A process with the engine's own placement, roster and report. A model stands for the threads of its tasks.

use std::collections::{BTreeMap, BTreeSet};

use super::STEP_MS;
use super::broker::Broker;
use crate::cluster::placement::{End, Placement, Policy};
use crate::cluster::report::{Report, ThreadState};
use crate::cluster::roster::Roster;
use crate::protocol::role::Goal;
use crate::runtime::task::heartbeat::Heartbeat;

/// Time to fetch a checkpoint.
const FETCH_MS: u64 = 3_000;

#[derive(Default)]
pub(crate) struct Thread {
    state: ThreadState,
    /// When it reaches its goal.
    done_ms: u64,
    /// It runs only if its directory is the newest.
    is_adopted: bool,
}

#[derive(Default)]
pub(in crate::cluster) struct Process {
    number: usize,
    pub(crate) me: Heartbeat,
    pub(crate) roster: Roster,
    placement: Placement,
    report: Report,
    pub(crate) threads: BTreeMap<u32, Thread>,
    /// The directories on its disk, each with the epoch of its last owner there, or 0.
    pub(crate) directories: BTreeMap<u32, u64>,
    /// Number of records of the member log that it has read.
    read: usize,
    has_joined: bool,
    /// It does nothing until then: for ever if it is dead.
    pub(crate) paused_until_ms: u64,
}

impl Process {
    /// Starts a process. It finds only the newest heartbeat of each other one, because the member log is compacted.
    pub(super) fn new(number: usize, version: &str, policy: Policy, broker: &Broker) -> Self {
        let (mut roster, mut seen) = (Roster::new(&number.to_string()), BTreeSet::new());
        let newest: Vec<_> = broker.member_log.iter().rev().filter(|(process, ..)| seen.insert(*process)).collect();
        for (process, heartbeat, time_ms) in newest.into_iter().rev() {
            roster.heard(&process.to_string(), heartbeat.clone(), *time_ms);
        }
        let task_count = broker.epochs.len() as u32;
        let me = Heartbeat { version: version.into(), timeout_ms: 500, task_count, ..Heartbeat::default() };
        Process {
            number,
            me,
            roster,
            placement: Placement::new(policy),
            read: broker.member_log.len(),
            ..Process::default()
        }
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.paused_until_ms < u64::MAX
    }

    pub(crate) fn kill(&mut self) {
        self.paused_until_ms = u64::MAX;
    }

    pub(crate) fn stop(&mut self, now_ms: u64) {
        (self.me.is_leaving, self.me.assigned) = (true, BTreeSet::new());
        self.placement.leave_by_ms.get_or_insert(now_ms + 15_000);
    }

    /// Returns whether the broker would accept a batch of the task from this process now.
    pub(super) fn can_commit(&self, task: u32, broker: &Broker, now_ms: u64) -> bool {
        let epoch = self.threads.get(&task).map_or(0, |thread| thread.state.progress.epoch);
        self.paused_until_ms <= now_ms && epoch > 0 && epoch == broker.epochs[task as usize]
    }

    /// Ends the thread of a task.
    fn end(&mut self, task: u32, end: End, now_ms: u64) {
        if let Some(thread) = self.threads.remove(&task) {
            self.report.ended(task, Some(thread.state.goal), end, &self.me);
            self.placement.ended(task, end, &self.me, now_ms);
        }
    }

    pub(super) fn step(&mut self, broker: &mut Broker, now_ms: u64) {
        if self.paused_until_ms > now_ms {
            return;
        }
        if !self.me.is_leaving {
            self.me.assigned = broker.assignment(self.number);
        }
        for task in Vec::from_iter(self.threads.keys().copied()) {
            self.work(task, broker, now_ms).into_iter().for_each(|end| self.end(task, end, now_ms));
        }
        broker.receive(self.number, self.decide(now_ms), now_ms);
        let from = std::mem::replace(&mut self.read, broker.member_log.len());
        for (process, heartbeat, time_ms) in &broker.member_log[from..] {
            self.roster.heard(&process.to_string(), heartbeat.clone(), *time_ms);
        }
    }

    /// Does what the thread of a real process does in one step, and returns its heartbeat.
    fn decide(&mut self, now_ms: u64) -> Option<Heartbeat> {
        if self.roster.now_ms > 0 {
            if !std::mem::replace(&mut self.has_joined, true) {
                self.adopt(now_ms);
            }
            self.describe();
            for (task, goal) in self.placement.next(&self.me, &self.roster, now_ms) {
                self.direct(task, goal, now_ms);
            }
            self.describe();
            self.roster.forget_one();
        }
        let mut heartbeat = Some(self.me.clone());
        if self.me.is_leaving && self.threads.is_empty() {
            heartbeat = self.me.last();
            self.kill();
        }
        heartbeat
    }

    fn adopt(&mut self, now_ms: u64) {
        for (task, epoch) in &self.directories {
            self.placement.found_directory(*task, now_ms);
            if *epoch > 0 && self.placement.adopt(*task, &self.me, &self.roster) {
                self.threads.insert(*task, Thread { is_adopted: true, ..Thread::default() });
            }
        }
    }

    fn describe(&mut self) {
        self.report.describe(
            &mut self.me,
            &self.roster,
            self.threads.iter().map(|(task, thread)| (*task, thread.state)),
        );
    }

    fn direct(&mut self, task: u32, goal: Goal, now_ms: u64) {
        let before = self.threads.get(&task).map(|thread| thread.state.goal);
        assert!(before.is_none_or(|before| before < goal && goal != Goal::Delete), "{goal:?} after {before:?}");
        let thread = self.threads.entry(task).or_default();
        let is_fetching = thread.state.reached.is_none() && goal <= Goal::Own;
        (thread.state.goal, thread.done_ms) = (goal, now_ms + if is_fetching { FETCH_MS } else { STEP_MS });
    }

    /// Lets the thread of a task approach its goal. Returns how it has ended, if it has.
    fn work(&mut self, task: u32, broker: &mut Broker, now_ms: u64) -> Option<End> {
        let thread = self.threads.get_mut(&task)?;
        let (epoch, newest) = (thread.state.progress.epoch, broker.epochs[task as usize]);
        if epoch > 0 && epoch != newest {
            return Some(End::TakenOver);
        }
        if thread.done_ms > now_ms {
            return None;
        }
        if std::mem::take(&mut thread.is_adopted) && self.directories[&task] != newest {
            return Some(End::Stopped);
        }
        match thread.state.goal {
            Goal::Own if epoch == 0 => thread.state.progress.epoch = broker.fence(task),
            Goal::StandBy | Goal::Follow | Goal::Own => {}
            Goal::HandOver | Goal::Drop => return Some(End::Stopped),
            Goal::Delete => {
                self.directories.remove(&task);
                return Some(End::Stopped);
            }
        }
        self.directories.insert(task, thread.state.progress.epoch);
        thread.state.reached = Some(thread.state.goal);
        None
    }
}
