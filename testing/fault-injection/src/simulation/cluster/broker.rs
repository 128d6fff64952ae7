//! A model of what a cluster needs of Kafka: partitions, one transaction and one fence for each task, a member log and a group.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millpond::sink::Cursor;
use millpond_connector::cluster::{Shuffled, TailRecord};

pub(super) const INPUT: &str = "input";
pub(super) const OUTPUT: &str = "output";
pub(super) const TASK_LOG: &str = "tasks";
pub(super) const SESSION_MS: u64 = 3_000;
/// Time after which the broker aborts a transaction.
pub(super) const TRANSACTION_TIMEOUT_MS: u64 = 60_000;

/// A topic and a partition.
pub(super) type Place = (String, u32);

#[derive(Default)]
pub(super) struct Partition {
    /// The committed records, also the deleted ones.
    pub(super) records: Vec<Shuffled>,
    /// Earlier records are deleted.
    start: usize,
    /// Where the open transaction of each task begins, and when it times out. Readers wait there.
    open: BTreeMap<u32, (usize, u64)>,
}

impl Partition {
    /// Returns the offsets that a reader of committed records can read.
    pub(super) fn readable(&self, now_ms: u64) -> Range<usize> {
        self.start..self.first_open(now_ms).unwrap_or(self.records.len()).max(self.start)
    }

    pub(super) fn first_open(&self, now_ms: u64) -> Option<usize> {
        self.open.values().filter(|(_, until_ms)| now_ms < *until_ms).map(|(offset, _)| *offset).min()
    }

    pub(super) fn delete_before(&mut self, offset: usize) {
        self.start = self.start.max(offset);
    }
}

#[derive(Default)]
pub(super) struct Transaction {
    pub(super) records: BTreeMap<Place, Vec<Shuffled>>,
    pub(super) cursors: BTreeMap<String, Cursor>,
}

/// What belongs to the transactional id of a task.
#[derive(Default)]
pub(super) struct TaskState {
    /// Number of fences.
    pub(super) epoch: u64,
    /// The process that has fenced last.
    pub(super) owner: Option<usize>,
    pub(super) cursors: BTreeMap<String, Cursor>,
    /// The time of the newest committed batch, and its process.
    pub(super) newest: Option<(u64, usize)>,
    open: Transaction,
}

#[derive(Default)]
pub(super) struct Broker {
    partitions: BTreeMap<Place, Partition>,
    pub(super) tasks: Vec<TaskState>,
    pub(super) heartbeats: Vec<TailRecord>,
    /// When the session of each process ends.
    pub(super) sessions: BTreeMap<usize, u64>,
}

impl Broker {
    pub(super) fn new(tasks: u32) -> Broker {
        Broker { tasks: (0..tasks).map(|_| TaskState::default()).collect(), ..Broker::default() }
    }

    pub(super) fn partition(&mut self, topic: &str, number: u32) -> &mut Partition {
        self.partitions.entry((topic.to_owned(), number)).or_default()
    }

    /// Aborts the task's transaction, and returns the only epoch that may write from now on.
    pub(super) fn fence(&mut self, task: u32, process: usize) -> u64 {
        self.end(task, false);
        let state = &mut self.tasks[task as usize];
        (state.epoch, state.owner) = (state.epoch + 1, Some(process));
        state.epoch
    }

    pub(super) fn produce(&mut self, task: u32, transaction: Transaction, now_ms: u64) {
        for (topic, number) in transaction.records.keys() {
            let partition = self.partition(topic, *number);
            partition.open.insert(task, (partition.records.len(), now_ms + TRANSACTION_TIMEOUT_MS));
        }
        self.tasks[task as usize].open = transaction;
    }

    pub(super) fn end(&mut self, task: u32, commits: bool) {
        let state = &mut self.tasks[task as usize];
        let Transaction { records, cursors } = std::mem::take(&mut state.open);
        for (place, records) in records {
            let partition = self.partitions.entry(place).or_default();
            partition.open.remove(&task);
            partition.records.extend(records.into_iter().filter(|_| commits));
        }
        for (sink, cursor) in cursors.into_iter().filter(|_| commits) {
            if state.newest.is_none_or(|(batch_ms, _)| batch_ms < cursor.batch.as_ms()) {
                state.newest = state.owner.map(|owner| (cursor.batch.as_ms(), owner));
            }
            state.cursors.insert(sink, cursor);
        }
    }

    /// Deals the tasks out in turn, which moves more of them than Kafka would.
    pub(super) fn assignment(&mut self, process: usize, now_ms: u64) -> BTreeSet<u32> {
        self.sessions.retain(|_, until_ms| now_ms < *until_ms);
        let first = self.sessions.keys().position(|member| *member == process);
        let dealt = |first: usize| (first as u32..self.tasks.len() as u32).step_by(self.sessions.len()).collect();
        first.map(dealt).unwrap_or_default()
    }
}
