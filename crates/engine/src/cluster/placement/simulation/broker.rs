//! A model of what the processes share: the fences of the tasks, the member log and the group.

use std::collections::{BTreeMap, BTreeSet};

use super::SESSION_MS;
use crate::runtime::task::heartbeat::Heartbeat;

#[derive(Default)]
pub(crate) struct Broker {
    /// Of the last fence of each task; 0 before the first.
    pub(super) epochs: Vec<u64>,
    /// Process, heartbeat and time.
    pub(super) member_log: Vec<(usize, Option<Heartbeat>, u64)>,
    /// When the group has last heard each of its members.
    sessions: BTreeMap<usize, u64>,
    /// Replaces what the group assigns to each process.
    pub(crate) fixed: Option<BTreeSet<u32>>,
    pub(crate) takeovers: u64,
}

impl Broker {
    pub(super) fn new(tasks: u32) -> Self {
        Broker { epochs: vec![0; tasks as usize], ..Broker::default() }
    }

    /// Ends the sessions of silent members.
    pub(super) fn step(&mut self, now_ms: u64) {
        self.sessions.retain(|_, heard_ms| *heard_ms + SESSION_MS > now_ms);
    }

    pub(super) fn assignment(&self, process: usize) -> BTreeSet<u32> {
        let place = self.sessions.keys().position(|member| *member == process);
        let is_assigned = |task: &u32| place.is_some_and(|place| *task as usize % self.sessions.len() == place);
        self.fixed.clone().unwrap_or_else(|| (0..self.epochs.len() as u32).filter(is_assigned).collect())
    }

    /// Shuts out earlier owners, and returns the new epoch.
    pub(super) fn fence(&mut self, task: u32) -> u64 {
        self.takeovers += 1;
        self.epochs[task as usize] = self.takeovers;
        self.takeovers
    }

    /// Stores a heartbeat; `None` if the process has left.
    pub(super) fn receive(&mut self, process: usize, heartbeat: Option<Heartbeat>, now_ms: u64) {
        match heartbeat.as_ref().is_some_and(|heartbeat| !heartbeat.is_leaving) {
            true => self.sessions.insert(process, now_ms),
            false => self.sessions.remove(&process),
        };
        self.member_log.push((process, heartbeat, now_ms));
    }
}
