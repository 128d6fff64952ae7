//! What a process wants of one of its tasks, and how far the task has come.

use std::sync::{Arc, Condvar, MutexGuard, OnceLock};
use std::time::Duration;

use super::heartbeat::{Attempt, Role};
use crate::protocol::admin::GivenOrder;
use crate::protocol::role::Goal;
use crate::storage::lease::Lease;
use crate::threads::actor::Runtime;
use crate::threads::fork::ForkMutex;
use millpond_connector::cluster::MemberLog;

impl Goal {
    /// Returns what other processes are told about a task with this goal.
    pub(crate) fn role(self, reached: Option<Goal>) -> Option<Role> {
        Some(match (self, reached) {
            (Goal::Drop | Goal::Delete, _) => return None,
            (Goal::HandOver, _) => Role::Stopping,
            (Goal::Own, Some(Goal::Own)) => Role::Owner,
            (Goal::Own, _) => Role::Starting,
            (_, None) => Role::Fetching,
            (Goal::Follow, Some(Goal::Follow)) => Role::Follower,
            (Goal::Follow, _) => Role::CatchingUp,
            (Goal::StandBy, _) => Role::Standby,
        })
    }
}

/// Shared by the process and one task. The default is for a context that runs alone.
#[derive(Default)]
pub(crate) struct Control {
    state: ForkMutex<ControlState>,
    changed: Condvar,
    pub(crate) process: Option<Arc<ProcessLinks>>,
    pub(super) lease: OnceLock<Arc<Lease>>,
}

#[derive(Default)]
pub(crate) struct ControlState {
    pub(crate) goal: Goal,
    pub(crate) reached: Option<Goal>,
    /// 0 until the task is claimed.
    pub(crate) epoch: u64,
    /// Another living process owns the task, or is about to take it over.
    pub(crate) has_other_owner: bool,
    /// What earlier owners have tried in vain.
    pub(crate) attempt: Option<Attempt>,
    /// This run has announced a batch, so the member log no longer has the last word of the earlier owners.
    pub(crate) has_announced: bool,
    /// The task runs, and a committed plan says where each source begins.
    pub(crate) has_offsets: bool,
    /// The newest failure was in batches that an earlier run has committed.
    pub(crate) cannot_replay: bool,
    /// This run has committed a batch with records, so it has restored the task.
    pub(crate) has_continued: bool,
    /// Why this process cannot continue the task.
    pub(crate) obstacle: Option<String>,
    /// Those for this task, as the member log has them.
    pub(crate) orders: Vec<GivenOrder>,
}

/// What all tasks of a process need for their probation.
pub(crate) struct ProcessLinks {
    pub(crate) log: Arc<dyn MemberLog>,
    pub(crate) version: String,
    /// Has room for one message. The task that has sent it may compute a suspect batch.
    pub(crate) turn: (crossbeam_channel::Sender<()>, crossbeam_channel::Receiver<()>),
    pub(crate) runtime: Runtime,
}

impl Control {
    pub(crate) fn new(goal: Goal, process: Arc<ProcessLinks>) -> Self {
        let state = ForkMutex::new(ControlState { goal, ..ControlState::default() });
        Control { state, process: Some(process), ..Control::default() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, ControlState> {
        self.state.lock()
    }

    /// Ends the id of a run with a hash of the program's version, so that each record says which version has written it.
    pub(crate) fn with_version(&self, mut run: [u8; 16]) -> [u8; 16] {
        if let Some(process) = &self.process {
            run[12..].copy_from_slice(&crc32fast::hash(process.version.as_bytes()).to_le_bytes());
        }
        run
    }

    /// Returns whether a run had another version of the program.
    pub(crate) fn is_other_version(&self, run: [u8; 16]) -> bool {
        self.with_version(run) != run
    }

    /// Follows the member log until the first announcement of this run. A living owner withdraws its own during the takeover.
    pub(crate) fn heard_attempt(&self, attempt: Option<&Attempt>) {
        let mut state = self.lock();
        if !state.has_announced {
            state.attempt = attempt.cloned();
        }
    }

    pub(crate) fn goal(&self) -> Goal {
        self.lock().goal
    }

    pub(crate) fn set_goal(&self, goal: Goal) {
        self.lock().goal = goal;
        self.changed.notify_all();
    }

    /// Waits up to `limit` while the goal is `goal`.
    pub(crate) fn await_other_goal(&self, goal: Goal, limit: Duration) {
        drop(self.changed.wait_timeout_while(self.lock(), limit, |state| state.goal == goal));
    }

    pub(crate) fn report(&self, reached: Goal) {
        self.lock().reached = Some(reached);
    }

    pub(crate) fn claimed(&self, epoch: u64) {
        self.lock().epoch = epoch;
    }

    pub(crate) fn has_other_owner(&self) -> bool {
        self.lock().has_other_owner
    }
}
