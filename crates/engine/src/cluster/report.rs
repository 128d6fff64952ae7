//! Derives what a heartbeat says of the tasks of this process. Uses no clock and no thread.

use std::collections::BTreeMap;

use super::placement::End;
use super::roster::Roster;
use crate::protocol::role::Goal;
use crate::runtime::task::heartbeat::{Heartbeat, TaskProgress};

/// How far the thread of a task has come.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ThreadState {
    pub(super) goal: Goal,
    pub(super) reached: Option<Goal>,
    pub(super) progress: TaskProgress,
}

#[derive(Default)]
pub(super) struct Report {
    /// The tasks that have ended here without a graceful stop. Their epochs show which version has to continue them (CL14).
    unfinished: BTreeMap<u32, TaskProgress>,
}

impl Report {
    /// Notes the end of a thread that had this goal.
    pub(super) fn ended(&mut self, task: u32, goal: Option<Goal>, end: End, me: &Heartbeat) {
        if (goal, end) != (Some(Goal::HandOver), End::Stopped) && end != End::Unable {
            self.unfinished.extend(me.progress.get_key_value(&task));
        }
    }

    /// Updates the roles and the progress in `me`.
    pub(super) fn describe(
        &mut self,
        me: &mut Heartbeat,
        roster: &Roster,
        threads: impl Iterator<Item = (u32, ThreadState)>,
    ) {
        self.unfinished.retain(|task, progress| progress.epoch >= roster.epoch(*task));
        (me.roles, me.progress) = (BTreeMap::new(), self.unfinished.clone());
        for (task, ThreadState { goal, reached, progress }) in threads {
            me.roles.extend(goal.role(reached).map(|role| (task, role)));
            if goal == Goal::Own {
                me.progress.remove(&task);
            }
            if progress.epoch > 0 {
                me.progress.insert(task, progress);
            }
        }
    }
}
