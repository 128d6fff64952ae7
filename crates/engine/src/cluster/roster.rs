//! What a process knows of all others, from the member log. Uses no clock and no thread.
//!
//! Time is that of the log, and advances only with the heartbeats of this process. So a process that is paused or cut off takes no
//! other one for dead.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::protocol::admin as orders;
use crate::protocol::admin::GivenOrder;
use crate::runtime::task::heartbeat::{ATTEMPT, Attempt, Heartbeat, MEMBER, PROTOCOL, Role};
use millpond_connector::cluster::TailRecord;

/// Time that other processes have to reconnect after this one was not heard either.
const GRACE_MS: u64 = 1_500;
/// Time after which a dead process is forgotten.
const FORGET_MS: u64 = 60_000;
/// Number of moves that are remembered.
const MOVES: usize = 20;

#[derive(Clone, Debug, Default)]
pub(super) struct Roster {
    pub(super) me: String,
    /// When the log stored the newest heartbeat of this process.
    pub(super) now_ms: u64,
    members: BTreeMap<String, Seen>,
    pub(super) attempts: BTreeMap<u32, Attempt>,
    /// By id.
    pub(super) orders: BTreeMap<String, GivenOrder>,
    /// The newest owner of each task.
    owners: BTreeMap<u32, Owner>,
    /// Task, old owner and new owner; the newest first.
    pub(super) moves: VecDeque<(u32, Owner, Owner)>,
    /// The tasks that have run with committed starting offsets while this process has lived.
    pub(super) with_offsets: BTreeSet<u32>,
    /// The versions that have run a task, and whether they have done so while this process has lived.
    versions: BTreeMap<String, bool>,
}

#[derive(Clone, Debug)]
pub(super) struct Owner {
    pub(super) address: String,
    pub(super) epoch: u64,
}

#[derive(Clone, Debug)]
struct Seen {
    heartbeat: Heartbeat,
    heard_ms: u64,
    alive_until_ms: u64,
    had_grace: bool,
}

impl Roster {
    pub(super) fn new(me: &str) -> Self {
        Roster { me: me.to_owned(), ..Roster::default() }
    }

    /// Adds the next record of the log. One that cannot be decoded counts as a deleted key.
    pub(super) fn add(&mut self, record: &TailRecord) {
        let key = String::from_utf8_lossy(&record.key);
        if let Some(id) = key.strip_prefix(MEMBER) {
            self.heard(id, serde_json::from_slice(&record.value).ok(), record.time_ms);
        } else if let Some(id) = key.strip_prefix(orders::KEY) {
            match GivenOrder::decode(&record.value) {
                Ok(order) => self.orders.insert(id.into(), order),
                Err(_) => self.orders.remove(id),
            };
        } else if let Some(task) = key.strip_prefix(ATTEMPT).and_then(|task| task.parse().ok()) {
            match serde_json::from_slice(&record.value) {
                Ok(attempt) => self.attempts.insert(task, attempt),
                Err(_) => self.attempts.remove(&task),
            };
        }
    }

    /// Adds a heartbeat; `None` if the process has left.
    pub(super) fn heard(&mut self, id: &str, heartbeat: Option<Heartbeat>, time_ms: u64) {
        let Some(heartbeat) = heartbeat else { return drop(self.members.remove(id)) };
        if id == self.me {
            // The server may have been away for all.
            if self.now_ms > 0 && time_ms > self.now_ms + heartbeat.timeout_ms / 4 * 3 {
                for seen in
                    self.members.values_mut().filter(|seen| seen.alive_until_ms >= self.now_ms && !seen.had_grace)
                {
                    (seen.alive_until_ms, seen.had_grace) = (seen.alive_until_ms.max(time_ms + GRACE_MS), true);
                }
            }
            self.now_ms = time_ms;
        }
        for (task, progress) in &heartbeat.progress {
            if heartbeat.role(*task) >= Some(Role::Owner) && !progress.lacks_offsets {
                self.with_offsets.extend((self.now_ms > 0).then_some(*task));
                self.versions.insert(heartbeat.version.clone(), self.now_ms > 0);
            }
            if progress.epoch > self.epoch(*task) {
                let new = Owner { address: heartbeat.address.clone(), epoch: progress.epoch };
                if let Some(old) = self.owners.insert(*task, new.clone()) {
                    self.moves.push_front((*task, old, new));
                    self.moves.truncate(MOVES);
                }
            }
        }
        let alive_until_ms = time_ms.saturating_add(heartbeat.timeout_ms);
        self.members.insert(id.to_owned(), Seen { heartbeat, heard_ms: time_ms, alive_until_ms, had_grace: false });
    }

    /// Returns the newest epoch of a task.
    pub(super) fn epoch(&self, task: u32) -> u64 {
        self.owners.get(&task).map_or(0, |owner| owner.epoch)
    }

    /// Returns all processes, each with its id and whether it is alive.
    pub(super) fn all(&self) -> impl Iterator<Item = (&str, &Heartbeat, bool)> {
        self.members.iter().map(|(id, seen)| (id.as_str(), &seen.heartbeat, seen.alive_until_ms >= self.now_ms))
    }

    /// Returns the other processes that are alive.
    pub(super) fn peers(&self) -> impl Iterator<Item = (&str, &Heartbeat)> {
        self.all().filter(|(id, _, is_alive)| *is_alive && *id != self.me).map(|(id, heartbeat, _)| (id, heartbeat))
    }

    /// Returns whether another process will count as dead unless it is heard within this time.
    pub(super) fn expects_death_within(&self, time_ms: u64) -> bool {
        let soon = self.now_ms..self.now_ms + time_ms;
        self.members.iter().any(|(id, seen)| *id != self.me && soon.contains(&seen.alive_until_ms))
    }

    /// Returns the other living process that owns a task, or is taking it over.
    pub(super) fn owner(&self, task: u32) -> Option<&Heartbeat> {
        let is_current = |peer: &&Heartbeat| peer.owns(task) && [0, self.epoch(task)].contains(&peer.epoch(task));
        self.peers().map(|(_, peer)| peer).filter(is_current).min_by_key(|peer| peer.epoch(task))
    }

    /// Returns the version of the last owner of a task, if it has ended without a graceful stop.
    pub(super) fn interrupted_by(&self, task: u32) -> Option<&str> {
        let was_last = |dead: &Heartbeat| dead.epoch(task) > 0 && dead.epoch(task) == self.epoch(task);
        self.all()
            .find(|(_, member, is_alive)| !(*is_alive && member.owns(task)) && was_last(member))
            .map(|(_, dead, _)| dead.version.as_str())
    }

    /// Returns what earlier owners of this version have tried in vain.
    pub(super) fn attempt(&self, task: u32, version: &str) -> Option<&Attempt> {
        self.attempts.get(&task).filter(|attempt| attempt.version == version)
    }

    pub(super) fn orders_for(&self, task: u32) -> Vec<GivenOrder> {
        self.orders.values().filter(|order| order.task == Some(task)).cloned().collect()
    }

    pub(super) fn is_parked(&self, task: u32, version: &str) -> bool {
        self.attempt(task, version).is_some_and(Attempt::parks)
    }

    /// Returns why no living process runs a task, if none can.
    pub(super) fn why_parked(&self, task: u32) -> Option<String> {
        let living = || self.all().filter(|(.., is_alive)| *is_alive).map(|(_, member, _)| member);
        if living().any(|member| member.owns(task) && !member.obstacles.contains_key(&task)) {
            return None;
        }
        let attempt = self.attempts.get(&task).filter(|attempt| attempt.parks());
        let is_stuck =
            |member: &Heartbeat| member.obstacles.contains_key(&task) || self.is_parked(task, &member.version);
        let obstacle = living().find_map(|member| member.obstacles.get(&task)).filter(|_| living().all(is_stuck));
        obstacle.cloned().or(attempt.map(ToString::to_string))
    }

    /// Returns whether a heartbeat has shown a task that runs in this version.
    pub(super) fn has_seen_run(&self, version: &str) -> bool {
        self.versions.contains_key(version)
    }

    /// Returns whether this process has lived beside another version.
    pub(super) fn has_met_other(&self, version: &str) -> bool {
        let recent = self.versions.iter().filter(|(_, is_recent)| **is_recent).map(|(other, _)| other);
        recent.chain(self.peers().map(|(_, peer)| &peer.version)).any(|other| other != version)
    }

    /// Returns whether each task runs where it is assigned, and no process is about to leave or to count as dead.
    pub(super) fn is_settled(&self, me: &Heartbeat) -> bool {
        let members = || self.peers().map(|(_, peer)| peer).chain([me]);
        let runs_its_tasks = |member: &Heartbeat| {
            let owned = member.roles.iter().filter(|(_, role)| **role == Role::Owner).map(|(task, _)| task);
            !member.is_leaving && owned.eq(&member.assigned)
        };
        self.now_ms > 0
            && members().all(runs_its_tasks)
            && members().map(|member| member.assigned.len()).sum::<usize>() == me.task_count as usize
            && !self.expects_death_within(me.timeout_ms / 2)
    }

    /// Returns the members with an older protocol that count as alive, each with the time of its newest heartbeat.
    pub(super) fn outdated(&self) -> impl Iterator<Item = (&Heartbeat, u64)> {
        let is_outdated = |seen: &&Seen| seen.heartbeat.protocol < PROTOCOL && seen.alive_until_ms >= self.now_ms;
        self.members.values().filter(is_outdated).map(|seen| (&seen.heartbeat, seen.heard_ms))
    }

    /// Removes a process that has been dead for long, and returns its id.
    pub(super) fn forget_one(&mut self) -> Option<String> {
        let is_old = |seen: &Seen| seen.alive_until_ms.saturating_add(FORGET_MS) < self.now_ms;
        let id = self.members.iter().find(|(_, seen)| is_old(seen))?.0.clone();
        self.members.remove(&id).map(|_| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether another process, last heard at 1,000 ms, is alive after heartbeats of this one.
    fn is_alive_after(own_ms: &[u64]) -> bool {
        let (mut roster, heartbeat) = (Roster::new("me"), Heartbeat { timeout_ms: 500, ..Heartbeat::default() });
        roster.heard("other", Some(heartbeat.clone()), 1_000);
        own_ms.iter().for_each(|time_ms| roster.heard("me", Some(heartbeat.clone()), *time_ms));
        roster.peers().count() == 1
    }

    #[test]
    fn a_process_is_dead_when_it_is_silent_while_this_one_is_heard() {
        assert!(is_alive_after(&[1_100, 1_300, 1_500]));
        assert!(!is_alive_after(&[1_100, 1_300, 1_501]));
        assert!(!is_alive_after(&[9_000]), "it died before this process started");
    }

    #[test]
    fn a_process_that_restarts_during_a_deployment_knows_of_it() {
        let (mut roster, of) =
            (Roster::new("me"), |version: &str| Heartbeat { version: version.into(), ..Heartbeat::default() });
        let (roles, progress) = ([(0, Role::Owner)].into(), [(0, Default::default())].into());
        roster.heard("killed", Some(Heartbeat { roles, progress, ..of("old") }), 1_000);
        roster.heard("me", Some(of("old")), 2_000);
        assert!(roster.has_seen_run("old") && !roster.has_met_other("old"));
        roster.heard("other", Some(of("new")), 2_000);
        assert!(roster.has_met_other("old") && !roster.has_seen_run("new"));
    }

    #[test]
    fn a_cluster_is_settled_only_while_no_task_is_about_to_move() {
        let with = |task, role| {
            let (assigned, roles) = ([task].into(), [(task, role)].into());
            Heartbeat { assigned, roles, timeout_ms: 500, task_count: 2, ..Heartbeat::default() }
        };
        let is_settled = |other, now_ms| {
            let (mut roster, me) = (Roster::new("me"), with(0, Role::Owner));
            roster.heard("other", Some(other), 1_000);
            roster.heard("me", Some(me.clone()), now_ms);
            roster.is_settled(&me)
        };
        assert_eq!([1_100, 1_300, 1_600].map(|now_ms| is_settled(with(1, Role::Owner), now_ms)), [true, false, false]);
        assert!(!is_settled(with(1, Role::Starting), 1_100));
        assert!(!is_settled(Heartbeat { is_leaving: true, ..with(1, Role::Owner) }, 1_100));
    }

    #[test]
    fn a_death_is_expected_only_until_it_is_known() {
        let (mut roster, heartbeat) = (Roster::new("me"), Heartbeat { timeout_ms: 500, ..Heartbeat::default() });
        roster.heard("other", Some(heartbeat.clone()), 1_000);
        let expected = [1_100, 1_300, 1_400, 1_500, 1_501].map(|time_ms| {
            roster.heard("me", Some(heartbeat.clone()), time_ms);
            roster.expects_death_within(200)
        });
        assert_eq!(expected, [false, false, true, true, false]);
    }

    #[test]
    fn after_a_silence_of_all_a_process_has_time_to_return_once() {
        assert!(is_alive_after(&[1_100, 9_000, 9_100]));
        assert!(!is_alive_after(&[1_100, 9_000, 11_000]));
    }
}
