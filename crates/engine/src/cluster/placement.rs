//! Decides what this process does with each task. Uses no clock and no thread.
//!
//! The group proposes who runs a task, and the fence decides who does. An owner runs on until its successor is ready, so a task is never
//! without one because of a rebalance. All processes apply the same rules to the same heartbeats. If two disagree for a moment, that
//! costs time, and no result.

use std::collections::BTreeMap;

use super::roster::Roster;
use crate::protocol::role::Goal;
use crate::runtime::task::heartbeat::{Heartbeat, Role};

/// Pause after a task has ended against the will of this process.
const REST_MS: u64 = 1_000;
/// Limit of the pause before this process takes a task back from a living owner (CL2), or hands it over again after
/// that has failed. It doubles each time.
const LONGEST_PAUSE_MS: u64 = 60_000;
/// Limit of the pause before this process tries a task again that it could not continue. It doubles each time.
const LONGEST_REST_MS: u64 = 30_000;
/// Time in which a task is not followed after that has failed. Other pauses are forgotten after it.
const MEMORY_MS: u64 = 300_000;
/// Time after the loss of a process in which no new copies start. Their fetches would slow down the takeovers.
const TAKEOVER_MS: u64 = 1_500;
/// Number of times that a follower starts again before that.
const FOLLOW_RETRIES: u32 = 5;
/// Number of sessions after which a task without an owner is taken, although the group has not assigned it (CL9).
const ORPHAN_SESSIONS: u64 = 2;
/// Further time after which any version tries such a task. A process that started late may not know its last owner, and would wait
/// for the version of an earlier one, while all others wait for this process.
const VERSION_WAIT_MS: u64 = 5_000;

/// The settings that placement depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Policy {
    pub(super) followers: usize,
    pub(super) standbys: usize,
    /// Time after which the group assigns the tasks of a dead process to others. `None` without a group.
    pub(super) session_ms: Option<u64>,
    /// Time after which the directory of a task that runs elsewhere is deleted. `None`: never.
    pub(super) retention_ms: Option<u64>,
}

/// How the thread of a task has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Stopped,
    /// Another process runs it.
    TakenOver,
    /// Another attempt may succeed.
    Failed,
    /// The follower has failed for a reason that does not pass, or was too slow.
    CannotFollow,
    /// The task cannot be restored, or needs another version. Another process may be able to continue it.
    Unable,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Placement {
    policy: Policy,
    tasks: BTreeMap<u32, Task>,
    /// Number of other processes that stay, at the last decision.
    members: usize,
    /// When new copies may start.
    copy_from_ms: u64,
    /// When a process that leaves stops waiting for successors.
    pub(super) leave_by_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Task {
    /// `None` while it has no thread.
    goal: Option<Goal>,
    rest_until_ms: u64,
    follow_from_ms: u64,
    failed_followers: u32,
    pause_ms: u64,
    move_from_ms: u64,
    /// When its directory was last used. `None` if it has none.
    used_ms: Option<u64>,
    /// Since when it has no owner, by the clock of the roster, which stands still while this process is cut off.
    orphaned_ms: Option<u64>,
}

impl Task {
    fn back_off(&mut self, now_ms: u64) {
        let is_again = now_ms < self.move_from_ms + MEMORY_MS;
        self.pause_ms = (self.pause_ms * 2 * u64::from(is_again)).clamp(REST_MS, LONGEST_PAUSE_MS);
        self.move_from_ms = now_ms + self.pause_ms;
    }
}

/// What a decision about one task depends on.
struct Case<'a> {
    number: u32,
    task: Task,
    me: &'a Heartbeat,
    roster: &'a Roster,
    now_ms: u64,
}

impl Placement {
    pub(super) fn new(policy: Policy) -> Self {
        Placement { policy, ..Placement::default() }
    }

    /// Notes a directory that an earlier process has left.
    pub(super) fn found_directory(&mut self, task: u32, now_ms: u64) {
        self.tasks.entry(task).or_default().used_ms = Some(now_ms);
    }

    /// Decides about a task that has had an owner in the directory of this process. Returns whether it starts at once, before any other
    /// process has noticed that death.
    pub(super) fn adopt(&mut self, task: u32, me: &Heartbeat, roster: &Roster) -> bool {
        let is_ours = roster.owner(task).is_none_or(|owner| owner.version == me.version)
            && roster.interrupted_by(task).is_none_or(|version| version == me.version)
            && !roster.is_parked(task, &me.version);
        self.tasks.entry(task).or_default().goal = is_ours.then_some(Goal::Own);
        is_ours
    }

    pub(super) fn ended(&mut self, number: u32, end: End, me: &Heartbeat, now_ms: u64) {
        let task = self.tasks.entry(number).or_default();
        task.used_ms = ((task.goal, end) != (Some(Goal::Delete), End::Stopped)).then_some(now_ms);
        match (task.goal.take(), end) {
            (Some(Goal::Drop), _) | (_, End::Stopped) => return,
            (Some(Goal::Follow), End::Failed) if task.failed_followers < FOLLOW_RETRIES => task.failed_followers += 1,
            (Some(Goal::Follow), _) => (task.follow_from_ms, task.failed_followers) = (now_ms + MEMORY_MS, 0),
            (_, End::TakenOver) if me.assigned.contains(&number) => task.back_off(now_ms),
            (Some(Goal::HandOver), _) | (_, End::Unable) => task.back_off(now_ms),
            _ => {}
        }
        task.rest_until_ms = now_ms + if end == End::Unable { task.pause_ms.min(LONGEST_REST_MS) } else { REST_MS };
    }

    /// Forgets the obstacles of tasks that run again.
    pub(super) fn forget_obstacles(&self, me: &mut Heartbeat, roster: &Roster, now_ms: u64) {
        let mut obstacles = std::mem::take(&mut me.obstacles);
        obstacles.retain(|number, _| {
            let runs = |owner: &Heartbeat| {
                owner.role(*number) >= Some(Role::Owner)
                    && owner.progress.get(number).is_some_and(|progress| !progress.lacks_offsets)
            };
            let rests = self.tasks.get(number).is_some_and(|task| now_ms < task.rest_until_ms);
            rests || !(runs(me) || roster.owner(*number).is_some_and(runs))
        });
        me.obstacles = obstacles;
    }

    /// Returns the tasks that have a new goal. `me` is the state of this process.
    pub(super) fn next(&mut self, me: &Heartbeat, roster: &Roster, now_ms: u64) -> Vec<(u32, Goal)> {
        let members = roster.peers().filter(|(_, peer)| !peer.is_leaving).count();
        if std::mem::replace(&mut self.members, members) > members {
            self.copy_from_ms = now_ms + TAKEOVER_MS;
            // The process that has left may have removed an obstacle.
            me.obstacles.keys().for_each(|number| self.tasks.entry(*number).or_default().rest_until_ms = now_ms);
        }
        let mut changes = Vec::new();
        for number in 0..me.task_count {
            let (owner, task) = (roster.owner(number), self.tasks.entry(number).or_default());
            task.orphaned_ms = (owner.is_none() && !me.owns(number)).then(|| task.orphaned_ms.unwrap_or(roster.now_ms));
            let mut task = *task;
            let case = Case { number, task, me, roster, now_ms };
            let wanted = match task.goal {
                Some(Goal::HandOver | Goal::Drop | Goal::Delete) => continue,
                None if now_ms < task.rest_until_ms => continue,
                Some(Goal::Own) => Some(self.as_owner(&case)),
                _ if me.is_leaving => None,
                _ => owner.map_or_else(|| case.without_owner(&self.policy), |owner| self.with_owner(&case, owner)),
            };
            if wanted == task.goal {
                continue;
            }
            // A thread cannot go back to an earlier goal. A new one starts when it has ended.
            let goal = wanted.filter(|_| wanted > task.goal).unwrap_or(Goal::Drop);
            if (task.goal, goal) == (Some(Goal::Own), Goal::Drop) && me.assigned.contains(&number) {
                task.back_off(now_ms);
            }
            self.tasks.insert(number, Task { goal: Some(goal), ..task });
            changes.push((number, goal));
        }
        changes
    }

    fn as_owner(&self, &Case { number, task, me, roster, now_ms }: &Case<'_>) -> Goal {
        if (1..roster.epoch(number)).contains(&me.epoch(number)) {
            return Goal::Drop;
        }
        if me.epoch(number) == 0 && me.is_leaving {
            return Goal::Drop;
        }
        if me.assigned.contains(&number)
            || roster.owner(number).is_some() && self.leave_by_ms.is_none_or(|by_ms| now_ms < by_ms)
        {
            return Goal::Own;
        }
        let staying = || roster.peers().map(|(_, peer)| peer).filter(|peer| !peer.is_leaving);
        let successor = staying().find(|peer| peer.assigned.contains(&number));
        // A successor that cannot follow needs a last checkpoint (CL14).
        let is_awaited = me.role(number) == Some(Role::Owner)
            && now_ms >= task.move_from_ms
            && successor.is_some_and(|peer| peer.role(number) == Some(Role::Standby));
        let expects_one = successor.is_some() || self.policy.session_ms.is_some() && staying().next().is_some();
        let must_go = self.leave_by_ms.is_some_and(|by_ms| now_ms >= by_ms || !expects_one);
        if is_awaited || must_go { Goal::HandOver } else { Goal::Own }
    }

    /// Decides about a task that a living process owns.
    fn with_owner(&self, case: &Case<'_>, owner: &Heartbeat) -> Option<Goal> {
        let &Case { number, task, me, now_ms, .. } = case;
        if owner.role(number) != Some(Role::Owner) {
            return task.goal;
        }
        let Policy { followers, standbys, retention_ms, .. } = self.policy;
        let can_follow = owner.version == me.version && now_ms >= task.follow_from_ms;
        let warmest = if can_follow { Goal::Follow } else { Goal::StandBy };
        if me.assigned.contains(&number) {
            // If two processes have the same assignment, the first keeps the task (CL16).
            let is_free = !owner.assigned.contains(&number) && now_ms >= task.move_from_ms;
            return Some(if can_follow && is_free && me.role(number) == Some(Role::Follower) {
                Goal::Own
            } else {
                warmest
            });
        }
        if task.goal.is_none() && now_ms < self.copy_from_ms {
            return None;
        }
        let own = case.affinity(&case.roster.me);
        let rank = case.members().filter(|(id, member)| !member.owns(number) && case.affinity(id) > own).count();
        if rank < followers.saturating_add(standbys) {
            return Some(if rank < followers { warmest } else { Goal::StandBy });
        }
        // The owner has a newer directory, so this one could only shorten a fetch.
        let is_old = task.used_ms.zip(retention_ms).is_some_and(|(used_ms, limit_ms)| now_ms - used_ms >= limit_ms);
        (task.goal.is_none() && is_old).then_some(Goal::Delete)
    }
}

impl Case<'_> {
    /// Returns the living processes that stay, with this one.
    fn members(&self) -> impl Iterator<Item = (&str, &Heartbeat)> {
        self.roster.peers().chain([(self.roster.me.as_str(), self.me)]).filter(|(_, member)| !member.is_leaving)
    }

    /// Orders the processes differently for each task. The order of two does not depend on the others.
    fn affinity(&self, id: &str) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(id.as_bytes(), self.number.into())
    }

    /// Decides about a task that no living process owns: the one that is best prepared takes it.
    fn without_owner(&self, policy: &Policy) -> Option<Goal> {
        let &Case { number, task, roster, .. } = self;
        let unparked = || self.members().filter(|(_, member)| !roster.is_parked(number, &member.version));
        let willing = || unparked().filter(|(_, member)| !member.obstacles.contains_key(&number));
        if willing().next().is_none() && unparked().any(|(id, _)| id == roster.me) {
            return Some(Goal::Own);
        }
        let orphaned_for_ms = task.orphaned_ms.map_or(0, |since_ms| roster.now_ms.saturating_sub(since_ms));
        let due_ms = policy.session_ms.map(|session_ms| session_ms.saturating_mul(ORPHAN_SESSIONS));
        let is_overdue = due_ms.is_some_and(|due_ms| orphaned_for_ms >= due_ms);
        let may_wait = orphaned_for_ms.saturating_sub(due_ms.unwrap_or(0)) < VERSION_WAIT_MS;
        // Another version may refuse the state that this one has left (CL14).
        let needed = roster
            .interrupted_by(number)
            .filter(|version| may_wait && willing().any(|(_, member)| member.version == *version));
        let is_able = |member: &Heartbeat| {
            !member.obstacles.contains_key(&number) && needed.is_none_or(|version| member.version == version)
        };
        let needs_substitute =
            is_overdue || unparked().any(|(_, member)| member.assigned.contains(&number) && !is_able(member));
        let candidates = willing().filter(|(_, member)| is_able(member)).filter_map(|(id, member)| {
            let copy = member.role(number).filter(|role| (Role::Standby..=Role::Follower).contains(role));
            let is_assigned = member.assigned.contains(&number);
            let rank = (is_assigned && copy.is_some(), copy, is_assigned, self.affinity(id), id);
            (is_assigned || copy.is_some() || needs_substitute).then_some(rank)
        });
        if candidates.max().is_some_and(|(.., id)| id == roster.me) { Some(Goal::Own) } else { task.goal }
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
