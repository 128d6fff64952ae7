//! The thread of the process. It reads the heartbeats and the group, lets `placement` decide, and sends its own heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};

use super::open::Tasks;
use super::placement::{End, Placement};
use super::report::{Report, ThreadState};
use super::roster::Roster;
use super::running::{Shared, Slot, State, Stop};
use super::slot;
use crate::protocol::role::Goal;
use crate::runtime::task::control::{Control, ProcessLinks};
use crate::runtime::task::heartbeat::{Heartbeat, MEMBER, PROTOCOL, Role, TaskProgress, version_of_executable};
use crate::runtime::task::member::no_last_checkpoint;
use crate::storage::directory;
use crate::threads::actor::Runtime;
use millpond_connector::cluster::{Membership, Tail};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard;
use millpond_wal::DirectoryLock;

/// How long the thread waits for a heartbeat, before it looks what its tasks do.
const STEP: Duration = Duration::from_millis(25);
/// Maximum time between two looks while the cluster is settled.
const SETTLED_STEP: Duration = Duration::from_millis(100);
/// Time for a task to end after its own limit for a graceful stop.
const PATIENCE: Duration = Duration::from_secs(2);
/// Maximum time that a stop waits for a context that owns no task.
const OPENED_PATIENCE: Duration = Duration::from_secs(10);
/// Maximum time until a new process reads its own first heartbeat.
const JOIN_LIMIT: Duration = Duration::from_secs(60);
/// Maximum difference between the clocks of this machine and of the member log (CL12).
const CLOCK_LIMIT_MS: u64 = 10_000;
/// Number of heartbeats within their timeout.
const HEARTBEATS: u64 = 5;
/// Maximum length of the trouble of a task in a heartbeat. The task's own page has all of it.
const TROUBLE_CHARS: usize = 200;

pub(super) struct Process {
    tasks: Arc<Tasks>,
    runtime: Runtime,
    shared: Arc<Shared>,
    tail: Box<dyn Tail>,
    /// `None` if the program has chosen the tasks, and after the process has begun to leave.
    membership: Option<Box<dyn Membership>>,
    /// Gets a message when the process has left the group.
    leaving: Option<Receiver<()>>,
    placement: Placement,
    key: String,
    me: Heartbeat,
    /// The newest heartbeat that was sent, and when the next one is due.
    sent: (Heartbeat, Instant),
    /// The parked tasks that are reported.
    parked: BTreeSet<u32>,
    /// The tasks that have failed after they had run here, and that no process has continued since.
    unsaved: BTreeSet<u32>,
    report: Report,
    /// When the headlines of its tasks were last looked at.
    #[cfg(feature = "console")]
    judged: Option<Instant>,
    since: Instant,
    ended: Receiver<(u32, Result<End>)>,
    reports: Sender<(u32, Result<End>)>,
    _lock: Option<DirectoryLock>,
}

impl Process {
    /// Connects, and learns what the other processes do.
    pub(super) fn join(tasks: Arc<Tasks>, port: Option<std::net::SocketAddr>) -> Result<Process> {
        let (storage, application) = (&tasks.storage, &tasks.settings.application);
        let is_locked = tasks.is_alone_in_directory();
        let lock = if is_locked { Some(DirectoryLock::acquire(&directory::path_of(&tasks.settings)?)?) } else { None };
        storage.tasks.create(application, storage.count).map_err(|error| tasks.with_missing(error))?;
        let log = storage.tasks.members(application)?;
        let version = storage.member.program_version.clone().map_or_else(version_of_executable, Ok)?;
        let (runtime, mut id) = (tasks.runtime.clone(), [0; 16]);
        runtime.random(&mut id)?;
        let id = format!("{:032x}", u128::from_le_bytes(id));
        let me = Heartbeat {
            address: storage.member.address.clone().unwrap_or_else(host_and_process),
            version: version.clone(),
            port,
            protocol: PROTOCOL,
            timeout_ms: tasks.heartbeat_timeout().as_millis() as u64,
            task_count: storage.count,
            ..Heartbeat::default()
        };
        let (reports, ended) = unbounded();
        let mut process = Process {
            tail: log.tail()?,
            shared: Arc::new(Shared::new(
                tasks.clone(),
                ProcessLinks { log, version, turn: bounded(1), runtime: runtime.clone() },
                Roster::new(&id),
            )),
            membership: None,
            leaving: None,
            placement: Placement::new(tasks.policy),
            key: format!("{MEMBER}{id}"),
            sent: (me.clone(), runtime.now()),
            me,
            parked: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            report: Report::default(),
            #[cfg(feature = "console")]
            judged: None,
            since: runtime.now(),
            runtime,
            ended,
            reports,
            _lock: lock,
            tasks,
        };
        process.await_own_heartbeat()?;
        process.await_outdated_members()?;
        Ok(process)
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    /// Reads the member log up to the present, and compares the clocks (CL12).
    fn await_own_heartbeat(&mut self) -> Result<()> {
        let before_ms = self.tasks.clock.wall_ms();
        while self.shared.lock().roster.now_ms == 0 {
            if self.runtime.now() - self.since > JOIN_LIMIT {
                let what = format!(
                    "this process has not read its own heartbeat within {JOIN_LIMIT:?}. May it write to the member topic?"
                );
                return Err(Error::new(ErrorKind::Retry, what));
            }
            self.send_heartbeat();
            self.listen()?;
        }
        let (stored_ms, after_ms) = (self.shared.lock().roster.now_ms, self.tasks.clock.wall_ms());
        let (off_ms, how) =
            (before_ms.saturating_sub(stored_ms), "ahead of").max((stored_ms.saturating_sub(after_ms), "behind"));
        if off_ms <= CLOCK_LIMIT_MS {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "the clock of this machine is {} s {how} that of the brokers. Every later owner of its tasks would have to continue from \
             its batch times. Set the clock",
            off_ms / 1000
        )))
    }

    /// Refuses to run beside a member with an older protocol. One that was killed looks alive until its heartbeat times out, so only
    /// a further heartbeat proves that it runs.
    fn await_outdated_members(&mut self) -> Result<()> {
        let joined_ms = self.shared.lock().roster.now_ms;
        loop {
            let state = self.shared.lock();
            let Some((member, heard_ms)) = state.roster.outdated().max_by_key(|(_, heard_ms)| *heard_ms) else {
                return Ok(());
            };
            let address = member.address.clone();
            drop(state);
            if heard_ms > joined_ms || self.runtime.now() - self.since > JOIN_LIMIT {
                self.shared.links.log.append(&self.key, None, PATIENCE);
                return Err(Error::configuration(format!(
                    "process {address} of this application runs an older version of Millpond, which cannot read what this one \
                     writes. Stop all processes of the application first, and then start them with this version"
                )));
            }
            self.send_heartbeat();
            self.listen()?;
        }
    }

    /// Joins the group, and starts the thread. `console` lives as long as it.
    pub(super) fn start(mut self, console: impl Send + 'static) -> Result<()> {
        let (storage, application) = (&self.tasks.storage, &self.tasks.settings.application);
        match &storage.only {
            Some(only) => self.me.assigned = only.clone().collect(),
            None => self.membership = Some(storage.tasks.join(application, storage.count)?),
        }
        let (name, shared, runtime) = (format!("{application}-tasks"), self.shared(), self.runtime.clone());
        let run = move || {
            let panicked =
                |text| Err(Error::new(ErrorKind::Restart, format!("the thread that runs tasks panicked: {text}")));
            let outcome = guard::caught(|| self.run()).unwrap_or_else(panicked);
            #[cfg(feature = "console")]
            shared.update(|state| state.last_error = outcome.as_ref().err().map(Error::to_string));
            drop(console);
            shared.ended(outcome);
        };
        runtime.spawn(name, run)
    }

    fn run(mut self) -> Result<()> {
        let mut outcome = self.adopt();
        while outcome.is_ok() && self.shared.lock().stop.is_none() {
            outcome = self.step();
        }
        let stopped = self.stop(outcome.as_ref().err().map(Error::kind));
        self.shared.links.log.append(
            &self.key,
            self.me.last().and_then(|last| serde_json::to_vec(&last).ok()).as_deref(),
            PATIENCE,
        );
        let _ = self.leaving.map(|left| self.runtime.receive(&left));
        tracing::info!("the process has left");
        outcome.and(stopped)?;
        if self.unsaved.is_empty() || self.shared.lock().stop == Some(Stop::Now) {
            return Ok(());
        }
        Err(no_last_checkpoint().context(format!("tasks {:?} have failed", self.unsaved)))
    }

    /// Continues the tasks that a crash has interrupted in this directory, before any other process has noticed it.
    fn adopt(&mut self) -> Result<()> {
        let shared = self.shared();
        let mut state = shared.lock();
        for task in 0..self.me.task_count {
            if self.tasks.directory(task).exists() || self.tasks.deleted_directory(task).exists() {
                self.placement.found_directory(task, self.now_ms());
            }
            if self.tasks.has_run_here(task) && self.placement.adopt(task, &self.me, &state.roster) {
                self.direct(&mut state, task, Goal::Own, true)?;
            }
        }
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        (self.runtime.now() - self.since).as_millis() as u64
    }

    /// Waits for records of the member log, and reads those that have arrived.
    fn listen(&mut self) -> Result<()> {
        let mut limit = STEP;
        if self.shared.lock().roster.is_settled(&self.me) {
            // Nothing is urgent, so one decision serves all heartbeats of this time.
            self.runtime.sleep(self.sent.1.saturating_duration_since(self.runtime.now()).min(SETTLED_STEP));
            limit = Duration::ZERO;
        }
        let until = self.runtime.now() + STEP;
        while let Some(record) = self.tail.next(std::mem::take(&mut limit))? {
            self.shared.lock().roster.add(&record);
            if self.runtime.now() > until {
                break;
            }
        }
        Ok(())
    }

    fn step(&mut self) -> Result<()> {
        let mut outcome = self.listen();
        if let Some(membership) = &mut self.membership {
            self.me.assigned = membership.assignment()?;
        }
        self.shared().update(|state| {
            while let Ok((task, end)) = self.ended.try_recv() {
                tracing::debug!(task, ?end, "the thread of a task has ended");
                let control = state.slots.remove(&task).map(|slot| slot.control);
                let goal = control.as_ref().map(|control| control.goal());
                let was_live = control.as_ref().is_some_and(|control| control.lock().reached == Some(Goal::Own));
                self.me.obstacles.extend(control.and_then(|control| Some((task, control.lock().obstacle.take()?))));
                let how = *end.as_ref().unwrap_or(&End::Failed);
                if was_live && how == End::Failed {
                    self.unsaved.insert(task);
                } else if was_live {
                    self.unsaved.remove(&task);
                }
                self.report.ended(task, goal, how, &self.me);
                self.placement.ended(task, how, &self.me, self.now_ms());
                if let Err(error) = end {
                    outcome = std::mem::replace(&mut outcome, Ok(())).and(Err(error));
                }
            }
            self.describe(state);
            if state.stop != Some(Stop::Now) {
                for (task, goal) in self.placement.next(&self.me, &state.roster, self.now_ms()) {
                    self.direct(state, task, goal, false)?;
                    self.describe(state);
                }
            }
            // A claim is not enough: another version may refuse the state.
            let progress = |task: &u32| state.roster.owner(*task)?.progress.get(task);
            self.unsaved.retain(|task| progress(task).is_none_or(|progress| progress.lacks_offsets));
            self.report_parked(&state.roster);
            if let Some(id) = state.roster.forget_one() {
                self.shared.links.log.append(&format!("{MEMBER}{id}"), None, Duration::ZERO);
            }
            Ok::<_, Error>(())
        })?;
        self.send_heartbeat();
        outcome
    }

    /// Updates what this process says of its tasks.
    fn describe(&mut self, state: &State) {
        let threads = state.slots.iter().map(|(task, slot)| {
            let shown = slot.running.as_ref().map(|running| running.status.read());
            let (committed_ms, lag_records) = shown.map_or((0, 0), |shown| {
                (shown.progress.committed.as_ms(), shown.behind.iter().map(|behind| behind.records).sum())
            });
            slot.set_other_owner(state.roster.owner(*task).is_some());
            slot.control.heard_attempt(state.roster.attempt(*task, &self.shared.links.version));
            let mut control = slot.control.lock();
            control.orders = state.roster.orders_for(*task);
            let progress =
                TaskProgress { epoch: control.epoch, committed_ms, lag_records, lacks_offsets: !control.has_offsets };
            (*task, ThreadState { goal: control.goal, reached: control.reached, progress })
        });
        self.report.describe(&mut self.me, &state.roster, threads);
        let now_ms = self.now_ms();
        self.placement.forget_obstacles(&mut self.me, &state.roster, now_ms);
        let (least_ms, clock_ms) = (self.tasks.settings.interval_ms(), self.tasks.clock.now_ms());
        let trouble = |(task, slot): (&u32, &Slot)| {
            let trouble = slot.owned()?.status.read().trouble(least_ms, clock_ms)?;
            Some((*task, trouble.chars().take(TROUBLE_CHARS).collect()))
        };
        self.me.troubles = state.slots.iter().filter_map(trouble).collect();
        #[cfg(feature = "console")]
        super::console::describe(&mut self.me, &mut self.judged, state, self.runtime.now());
    }

    /// Sends a heartbeat if one is due, or if others wait for what has changed.
    fn send_heartbeat(&mut self) {
        let (me, (sent, due)) = (&self.me, &self.sent);
        // A follower falls behind and catches up many times per second.
        let steady =
            |(task, role): (&u32, &Role)| (*task, if *role == Role::CatchingUp { Role::Follower } else { *role });
        let starting = |of: &Heartbeat| of.progress.values().filter(|progress| progress.lacks_offsets).count();
        let is_same = starting(me) == starting(sent)
            && me.roles.iter().map(steady).eq(sent.roles.iter().map(steady))
            && (&me.assigned, me.is_leaving) == (&sent.assigned, sent.is_leaving);
        if !is_same || self.runtime.now() >= *due {
            self.shared.links.log.append(&self.key, serde_json::to_vec(me).ok().as_deref(), Duration::ZERO);
            let interval_ms = me.timeout_ms / HEARTBEATS;
            // Only its own heartbeats tell this process that the time of another one is up.
            let is_urgent = self.shared.lock().roster.expects_death_within(2 * interval_ms);
            let interval_ms = if is_urgent { interval_ms / 4 } else { interval_ms };
            self.sent = (me.clone(), self.runtime.now() + Duration::from_millis(interval_ms));
        }
    }

    fn report_parked(&mut self, roster: &Roster) {
        let is_parked = |task: &u32| {
            roster.is_parked(*task, &self.me.version) && !self.me.owns(*task) && roster.owner(*task).is_none()
        };
        let parked: BTreeSet<u32> = roster.attempts.keys().copied().filter(is_parked).collect();
        for task in parked.difference(&self.parked) {
            let why = &roster.attempts[task];
            tracing::error!(
                "task {task} is parked: {why}. Deploy a corrected program, or call unpark({task}) to try again"
            );
        }
        self.parked = parked;
    }

    /// Gives a task a new goal, and starts its thread if it has none.
    fn direct(&self, state: &mut State, task: u32, goal: Goal, only_if_here: bool) -> Result<()> {
        tracing::info!(task, ?goal, "a task has a new goal");
        if let Some(slot) = state.slots.get(&task) {
            slot.direct(goal);
            return Ok(());
        }
        let control = Arc::new(Control::new(goal, self.shared.links.clone()));
        control.heard_attempt(state.roster.attempt(task, &self.me.version));
        control.lock().orders = state.roster.orders_for(task);
        let (tasks, shared, reports, own) = (self.tasks.clone(), self.shared(), self.reports.clone(), control.clone());
        // The process does not listen any more if it has given up waiting.
        let run = move || drop(reports.send((task, slot::run(&tasks, &shared, task, &own, only_if_here))));
        self.runtime.spawn(format!("{}-task-{task}", self.tasks.settings.application), run)?;
        state.slots.insert(task, Slot { control, running: None });
        Ok(())
    }

    /// Leaves the group, and waits until the tasks are taken over or have stopped.
    fn stop(&mut self, failure: Option<ErrorKind>) -> Result<()> {
        tracing::info!(tasks = ?self.me.roles, "leaving the application");
        (self.me.is_leaving, self.me.assigned) = (true, BTreeSet::new());
        // That can take long, and the heartbeats must continue.
        let (membership, (has_left, left)) = (self.membership.take(), bounded(1));
        let leave = move || {
            drop(membership);
            let _ = has_left.send(());
        };
        self.leaving =
            self.runtime.spawn(format!("{}-leaving", self.tasks.settings.application), leave).ok().map(|()| left);
        match failure {
            None => {}
            // The corrected program needs a last checkpoint of the other tasks too.
            Some(ErrorKind::Program | ErrorKind::Configuration) => {
                _ = self.shared.lock().stop.get_or_insert(Stop::Gracefully)
            }
            Some(_) => self.shared.lock().stop = Some(Stop::Now),
        }
        let is_graceful = failure.is_none() && self.shared.lock().stop == Some(Stop::Gracefully);
        let handover = if is_graceful { self.tasks.storage.member.handover_timeout } else { Duration::ZERO };
        self.placement.leave_by_ms =
            Some(self.now_ms().saturating_add(handover.as_millis().try_into().unwrap_or(u64::MAX)));
        let limit = handover.saturating_add(self.tasks.settings.graceful_stop_timeout()).saturating_add(PATIENCE);
        let (since, mut outcome) = (self.runtime.now(), Ok(()));
        let opened_patience = self.tasks.settings.graceful_stop_timeout().clamp(PATIENCE, OPENED_PATIENCE);
        loop {
            outcome = outcome.and(self.step());
            let state = self.shared.lock();
            if state.stop == Some(Stop::Now) {
                state
                    .slots
                    .values()
                    .filter(|slot| slot.control.goal() != Goal::Drop)
                    .for_each(|slot| slot.direct(Goal::Drop));
            }
            // One that still fetches or recovers has nothing to finish, and may wait for a server. But if the process exits while
            // a context opens or closes RocksDB, it aborts.
            let patience = |slot: &Slot| if slot.running.is_some() { opened_patience } else { PATIENCE };
            let is_awaited = |slot: &Slot| {
                self.runtime.now() - since < patience(slot) || slot.control.lock().reached == Some(Goal::Own)
            };
            let left: Vec<u32> =
                state.slots.iter().filter(|(_, slot)| is_awaited(slot)).map(|(task, _)| *task).collect();
            if left.is_empty() || self.runtime.now() - since >= limit {
                state.slots.values().for_each(|slot| slot.direct(Goal::Drop));
                let what =
                    format!("tasks {left:?} did not stop within {limit:?}. Nothing is lost: the next owner recovers");
                return outcome.and(if left.is_empty() { Ok(()) } else { Err(Error::new(ErrorKind::Stopped, what)) });
            }
        }
    }
}

/// Names a process that has no address.
fn host_and_process() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}/{}", host.trim(), std::process::id())
}
