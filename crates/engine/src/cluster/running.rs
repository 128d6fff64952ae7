//! A handle to the tasks that this process runs.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::listener;
use super::open::Tasks;
use super::roster::Roster;
use super::status::ClusterStatus;
use crate::context::running::RunningContext;
use crate::context::supervisor;
use crate::graph::part_info::PartInfo;
use crate::observe::listen::StreamingListener;
use crate::observe::status::ContextState;
use crate::protocol::role::Goal;
use crate::runtime::mailbox::Message;
use crate::runtime::task::control::{Control, ProcessLinks};
use crate::runtime::task::heartbeat::ATTEMPT;
use crate::threads::fork::ForkMutex;
use crate::threads::pending::EndWaiters;
use millpond_connector::clock::Clock;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::UserCode;

/// The handle of a process in a cluster.
#[derive(Clone)]
pub(crate) struct RunningCluster(pub(super) Arc<Shared>);

/// What the handle and the threads of the tasks share.
pub(super) struct Shared {
    pub(super) tasks: Arc<Tasks>,
    pub(super) links: Arc<ProcessLinks>,
    state: ForkMutex<State>,
    changed: Condvar,
}

/// A task that has a thread in this process.
pub(super) struct Slot {
    pub(super) control: Arc<Control>,
    pub(super) running: Option<RunningContext>,
}

impl Slot {
    pub(super) fn direct(&self, goal: Goal) {
        self.control.set_goal(goal);
        match (&self.running, goal) {
            (None, _) => {}
            (Some(running), Goal::HandOver) => running.ask_to_stop(),
            (Some(running), Goal::Drop) => running.ask_to_stop_now(),
            (Some(running), _) => drop(running.outbox.send(Message::Wake)),
        }
    }

    /// Tells the task whether another living process owns it. A follower may be waiting for a commit of one that has died.
    pub(super) fn set_other_owner(&self, has_other_owner: bool) {
        let had = std::mem::replace(&mut self.control.lock().has_other_owner, has_other_owner);
        if let Some(running) = self.running.as_ref().filter(|_| had && !has_other_owner) {
            drop(running.outbox.send(Message::Wake));
        }
    }

    /// The goal may have changed while the task was opened.
    fn opened(&mut self, running: RunningContext) {
        self.running = Some(running);
        self.direct(self.control.goal());
    }

    /// Returns the task if this process owns it.
    pub(super) fn owned(&self) -> Option<&RunningContext> {
        let control = self.control.lock();
        self.running.as_ref().filter(|_| control.reached == Some(Goal::Own) && control.goal != Goal::Drop)
    }
}

#[derive(Default)]
pub(super) struct State {
    pub(super) slots: BTreeMap<u32, Slot>,
    pub(super) roster: Roster,
    /// The newest attempt to use the store for checkpoints. The first success stays.
    pub(super) probe: Option<Result<(), String>>,
    /// Whether the program fits the state that other processes run. `None` until it is compared.
    pub(super) fits: Option<Result<(), String>>,
    #[cfg(feature = "console")]
    pub(super) console_address: Option<std::net::SocketAddr>,
    /// The error that ends the process. The console shows it before callers learn of the end.
    #[cfg(feature = "console")]
    pub(super) last_error: Option<String>,
    pub(super) stop: Option<Stop>,
    /// Set when all tasks have ended. Of an error, every caller gets a copy.
    outcome: Option<Option<(ErrorKind, String)>>,
    pub(super) end_waiters: EndWaiters,
    /// Those that were added after the start.
    listeners: Vec<listener::Shared>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Gracefully,
    Now,
}

impl Shared {
    pub(super) fn new(tasks: Arc<Tasks>, links: ProcessLinks, roster: Roster) -> Self {
        let state = ForkMutex::new(State { roster, ..State::default() });
        Shared { tasks, links: Arc::new(links), state, changed: Condvar::new() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn update<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let result = change(&mut self.lock());
        self.changed.notify_all();
        result
    }

    pub(super) fn ended(&self, outcome: Result<()>) {
        self.tasks.after_commit.iter().for_each(|part| part.end(outcome.as_ref().err()));
        let failure = outcome.as_ref().err();
        let waiters = self.update(|state| {
            state.outcome = Some(failure.map(|error| (error.kind(), error.to_string())));
            std::mem::take(&mut state.end_waiters)
        });
        waiters.complete(failure);
    }
}

impl State {
    pub(super) fn opened(&mut self, task: u32, running: &RunningContext) {
        for listener in &self.listeners {
            if let Err(error) = running.add_listener(listener.clone()) {
                tracing::warn!(task, %error, "a listener does not hear a task");
            }
        }
        self.slots.get_mut(&task).into_iter().for_each(|slot| slot.opened(running.clone()));
    }

    fn tasks(&self) -> BTreeMap<u32, RunningContext> {
        self.slots.iter().filter_map(|(task, slot)| Some((*task, slot.owned()?.clone()))).collect()
    }

    pub(super) fn outcome(&self) -> Option<Result<()>> {
        let outcome = self.outcome.as_ref()?;
        Some(outcome.clone().map_or(Ok(()), |(kind, message)| Err(Error::new(kind, message))))
    }
}

impl std::fmt::Debug for RunningCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("RunningCluster").field(&self.tasks()).finish()
    }
}

impl RunningCluster {
    pub(crate) fn context_state(&self) -> ContextState {
        if self.0.lock().outcome.is_some() { ContextState::Stopped } else { ContextState::Active }
    }

    pub(crate) fn graph(&self) -> &[PartInfo] {
        &self.0.tasks.named
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.0.tasks.clock
    }

    pub(crate) fn add_listener(&self, listener: impl StreamingListener) -> Result<()> {
        self.0.tasks.process.check()?;
        let listener = listener::Shared(Arc::new(Mutex::new(UserCode::new(Box::new(listener)))));
        let mut state = self.0.lock();
        state.slots.values().flat_map(|slot| &slot.running).try_for_each(|task| task.add_listener(listener.clone()))?;
        state.listeners.push(listener);
        Ok(())
    }

    pub(crate) fn await_termination_for(&self, timeout: Duration) -> Result<bool> {
        self.0.tasks.process.check()?;
        Ok(self.wait(Some(timeout), |state| state.outcome.is_some()).outcome().transpose()?.is_some())
    }

    pub(crate) fn tasks(&self) -> BTreeMap<u32, RunningContext> {
        self.0.lock().tasks()
    }

    pub(crate) fn status(&self) -> ClusterStatus {
        ClusterStatus::of(&self.0.tasks.settings.application, &self.0.lock().roster)
    }

    /// Returns the metrics of the tasks that this process runs, and those of the cluster, in the Prometheus text format.
    pub(crate) fn prometheus(&self) -> String {
        let pages: Vec<String> = self.tasks().values().map(RunningContext::prometheus).collect();
        crate::observe::metrics::merge_pages(&pages) + &self.status().prometheus()
    }

    pub(crate) fn unpark(&self, task: u32) {
        if let Err(error) = self.0.tasks.process.check() {
            return tracing::error!(task, %error, "the task stays parked");
        }
        self.0.links.log.append(&format!("{ATTEMPT}{task}"), None, Duration::from_secs(5));
    }

    pub(crate) fn await_tasks(&self, count: usize, timeout: Duration) -> Result<()> {
        self.0.tasks.process.check()?;
        let state = self.wait(Some(timeout), |state| state.tasks().len() >= count || state.outcome.is_some());
        if state.tasks().len() >= count {
            return Ok(());
        }
        let verdict = ClusterStatus::of(&self.0.tasks.settings.application, &state.roster).verdict();
        let what = format!("waited {timeout:?} for {count} tasks, this process has {}. {verdict}", state.tasks().len());
        state.outcome().unwrap_or(Err(Error::new(ErrorKind::Retry, what)))
    }

    pub(super) fn wait(&self, timeout: Option<Duration>, is_done: impl Fn(&State) -> bool) -> MutexGuard<'_, State> {
        let limit = self.0.tasks.runtime.before_wait(timeout.unwrap_or(Duration::MAX), || is_done(&self.0.lock()));
        let waits = |state: &mut State| !is_done(state);
        match timeout {
            Some(_) => {
                let waited = self.0.changed.wait_timeout_while(self.0.lock(), limit, waits);
                waited.unwrap_or_else(PoisonError::into_inner).0
            }
            None => self.0.changed.wait_while(self.0.lock(), waits).unwrap_or_else(PoisonError::into_inner),
        }
    }

    /// Blocks until the process has ended all tasks.
    pub(crate) fn await_termination(&self) -> Result<()> {
        self.0.tasks.process.check()?;
        self.wait(None, |state| state.outcome.is_some()).outcome().unwrap_or(Ok(()))
    }

    /// Leaves the group, and runs each task until another process has taken it over. Without another process, or after the
    /// cluster's `handover_timeout`, the tasks commit what they have received, and stop.
    pub(crate) fn stop_gracefully(&self) -> Result<()> {
        self.ask_to_stop();
        self.await_termination()
    }

    /// Stops the tasks without processing what they have received, and leaves the group. Other processes continue them.
    pub(crate) fn stop(&self) -> Result<()> {
        self.0.update(|state| state.stop = Some(Stop::Now));
        self.await_termination()
    }

    /// Gives signs of life to systemd until the process has ended all tasks.
    pub(crate) fn give_signs_of_life(&self) {
        let (waiting, watched) = (self.clone(), self.clone());
        let has_stopped = move |limit| waiting.wait(Some(limit), |state| state.outcome.is_some()).outcome.is_some();
        supervisor::give_signs(has_stopped, move || watched.tasks().values().any(supervisor::is_hung));
    }

    pub(crate) fn ask_to_stop(&self) {
        self.0.update(|state| {
            state.stop.get_or_insert(Stop::Gracefully);
        });
    }
}
