//! The processes and servers of one run, what must always hold for them, and what must hold once the faults have ended.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use millpond::TaskStatus;
use tempfile::TempDir;

use super::Shape;
use super::broker::{Broker, TASK_LOG, TRANSACTION_TIMEOUT_MS};
use super::client::{Link, Servers};
use super::process::Process;
use super::program::{Judge, Program};
use super::threads::{Scheduler, Timeline, lock};
use crate::simulation::world::quick_directory;

/// Interval at which input arrives and output is checked.
pub(super) const STEP_MS: u64 = 250;
/// Time that the cluster has for anything after the last fault. It must not need the timeout of a transaction.
const PROGRESS_LIMIT_MS: u64 = TRANSACTION_TIMEOUT_MS * 3 / 4;

/// Says which guarantee was violated.
pub(super) type Checked = Result<(), String>;

pub(super) struct World {
    /// First, so that the threads end before their directories do.
    scheduler: Scheduler,
    pub(super) shape: Shape,
    pub(super) time: Arc<Timeline>,
    pub(super) servers: Arc<Servers>,
    /// All processes that have ever started, by number.
    pub(super) processes: Vec<Arc<Process>>,
    pub(super) living: Vec<Arc<Process>>,
    /// The version that should run.
    pub(super) program: Program,
    /// When the last fault ends.
    pub(super) healed_ms: u64,
    /// Number of faults since the cluster has last settled.
    pub(super) recent_faults: u64,
    pub(super) faults: u64,
    /// An operator may have to repair the store, and to unpark a task.
    pub(super) may_need_help: bool,
    judge: Judge,
    disks: TempDir,
}

impl World {
    pub(super) fn new(time: &Arc<Timeline>, shape: Shape) -> World {
        time.note(&format!("{shape:?}"));
        let (store, requests) = Default::default();
        World {
            scheduler: Scheduler::default(),
            shape,
            time: time.clone(),
            servers: Arc::new(Servers { broker: Mutex::new(Broker::new(shape.tasks)), store, requests }),
            processes: Vec::new(),
            living: Vec::new(),
            program: Program::default(),
            healed_ms: 0,
            recent_faults: 0,
            faults: 0,
            may_need_help: false,
            judge: Judge::default(),
            disks: tempfile::tempdir_in(quick_directory()).expect("a temporary directory"),
        }
    }

    pub(super) fn broker(&self) -> MutexGuard<'_, Broker> {
        lock(&self.servers.broker)
    }

    /// Starts a process in the directory of a dead one, or on a new machine.
    pub(super) fn start(&mut self, program: Program, directory: Option<PathBuf>) {
        let number = self.processes.len();
        let directory = directory.unwrap_or_else(|| self.disks.path().join(format!("disk-{number}")));
        self.time
            .note(&format!("process {number} starts on {:?}: {program:?}", directory.file_name().unwrap_or_default()));
        let link =
            Link::new(self.scheduler.add(number, &self.time), self.servers.clone(), self.shape.heartbeat_ms / 10);
        let process = Process::start(link, program, directory, self.shape);
        self.living.push(process.clone());
        self.processes.push(process);
    }

    /// Starts processes until enough of the wanted version stay.
    pub(super) fn fill(&mut self) {
        let stays = |process: &&Arc<Process>| process.program == self.program && process.leaves.get().is_none();
        for _ in self.living.iter().filter(stays).count()..self.shape.processes {
            self.start(self.program, None);
        }
    }

    pub(super) fn kill(&mut self, process: &Process) {
        self.time.note(&format!("process {} is killed", process.number()));
        process.link.host.kill();
        self.living.retain(|living| living.number() != process.number());
    }

    /// Lets time pass.
    pub(super) fn run(&mut self, time_ms: u64) -> Checked {
        let until_ms = self.time.ms() + time_ms;
        while self.time.ms() < until_ms {
            self.scheduler.run_until(&self.time, until_ms.min(self.time.ms() + STEP_MS));
            lock(&self.time.finding).take().map_or(Ok(()), Err)?;
            let ended = Vec::from_iter(self.living.extract_if(.., |process| !process.is_alive()));
            ended.iter().try_for_each(|process| self.check_exit(process))?;
            let mut broker = lock(&self.servers.broker);
            while self.judge.sent < self.time.ms() * self.shape.records_per_second / 1000 {
                self.judge.send(&mut broker, self.shape);
            }
            self.judge.read(&mut broker, self.shape)?;
        }
        Ok(())
    }

    fn check_exit(&self, process: &Process) -> Checked {
        let number = process.number();
        match (process.exit.get(), process.leaves.get()) {
            (Some(exit), None) => Err(format!("process {number} has ended by itself: {exit:?}")),
            (Some(Err(error)), _) if self.recent_faults == 0 => Err(format!("process {number} cannot stop: {error}")),
            (Some(Ok(())), Some(())) => {
                let has_fenced_last = |task: u32| self.broker().tasks[task as usize].owner == Some(number);
                let left = (0..self.shape.tasks)
                    .find(|task| has_fenced_last(*task) && self.interrupted(*task) == Some(number));
                left.map_or(Ok(()), |task| {
                    Err(format!("process {number} reports success without a last checkpoint of task {task}"))
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns the process that has committed the newest batch of a task, unless a checkpoint of that batch was uploaded.
    fn interrupted(&self, task: u32) -> Option<usize> {
        let (batch_ms, process) = self.broker().tasks[task as usize].newest?;
        let is_last = |name: &String| name.ends_with(&format!("{batch_ms}.checkpoint"));
        (!self.checkpoints(task).iter().any(is_last)).then_some(process)
    }

    /// Returns the checkpoints that the newest record of a task names, oldest first.
    pub(super) fn checkpoints(&self, task: u32) -> Vec<String> {
        /// The id of a run, a dot and a batch.
        const STEM_BYTES: usize = 32 + 1 + 20;
        let newest = self.broker().partition(TASK_LOG, task).records.last().cloned();
        let text = String::from_utf8_lossy(&newest.unwrap_or_default().value).into_owned();
        text.match_indices(".checkpoint").map(|(at, end)| text[at - STEM_BYTES..at + end.len()].to_owned()).collect()
    }

    /// Lets time pass until `lacks` no longer finds something missing.
    pub(super) fn wait(&mut self, mut lacks: impl FnMut(&mut World) -> Checked) -> Checked {
        let since_ms = self.time.ms();
        while let Err(what) = lacks(self) {
            if self.time.ms() > since_ms.max(self.healed_ms) + PROGRESS_LIMIT_MS {
                return Err(format!("no progress: {what}"));
            }
            self.run(STEP_MS)?;
        }
        Ok(())
    }

    pub(super) fn await_exits(&mut self, processes: &[Arc<Process>]) -> Checked {
        self.wait(|_| {
            let left = processes.iter().find(|process| process.is_alive());
            left.map_or(Ok(()), |process| Err(format!("process {} does not stop", process.number())))
        })
    }

    /// Returns the process that runs a task, and can commit it.
    pub(super) fn owner(&self, task: u32) -> Option<&Arc<Process>> {
        let fenced = self.broker().tasks[task as usize].owner?;
        Some(&self.processes[fenced]).filter(|process| process.tasks().contains(&task))
    }

    /// Returns the tasks as the console of a process of the wanted version shows them.
    pub(super) fn shown(&self) -> Vec<TaskStatus> {
        let running =
            self.living.iter().filter(|process| process.program == self.program).find_map(|one| one.running());
        running.map(|running| running.status().tasks).unwrap_or_default()
    }

    /// Waits until the wanted version runs each task where the group wants it, with its copies, and all input has its results.
    pub(super) fn settle(&mut self) -> Checked {
        self.fill();
        self.run(self.healed_ms.saturating_sub(self.time.ms()))?;
        self.living.iter().for_each(|process| *lock(&process.link.host.trap) = None);
        let (sent, mut helps) = (self.judge.sent, 0);
        self.wait(|world| {
            // Each help gives the cluster more time, so their number is limited.
            if world.operate() && helps < 2 * world.shape.tasks {
                (world.healed_ms, helps) = (world.time.ms(), helps + 1);
            }
            world.check_placement()?;
            world
                .judge
                .awaited
                .range(..sent)
                .next()
                .map_or(Ok(()), |number| Err(format!("record {number} has no result")))
        })?;
        self.living.iter().for_each(|process| *lock(&process.link.commit_fault) = None);
        self.recent_faults = 0;
        self.time.note("the cluster has settled");
        Ok(())
    }

    /// Does what the manual asks of an operator. Returns whether a parked task has needed help.
    fn operate(&mut self) -> bool {
        self.fill();
        if (0..self.shape.tasks).all(|task| self.owner(task).is_some()) {
            self.living.iter().filter(|process| process.program != self.program).for_each(Process::stop);
            return false;
        }
        let mut has_helped = false;
        for task in self.shown().iter().filter(|task| task.parked.is_some()).map(|task| task.number) {
            let needed = self.interrupted(task).map(|process| self.processes[process].program);
            if let Some(needed) = needed.filter(|needed| self.living.iter().all(|process| process.program != *needed)) {
                self.start(needed, None);
                has_helped = true;
            } else if self.may_need_help {
                self.time.note(&format!("the store is repaired, and task {task} unparked"));
                self.servers.store.repair();
                self.living
                    .iter()
                    .filter_map(|process| process.running())
                    .take(1)
                    .for_each(|running| running.unpark(task));
                has_helped = true;
            }
        }
        has_helped
    }

    fn check_placement(&self) -> Checked {
        for task in 0..self.shape.tasks {
            let owner = self.owner(task).ok_or_else(|| format!("task {task} has no owner"))?.number();
            if !self.broker().assignment(owner, self.time.ms()).contains(&task) {
                return Err(format!("task {task} stays in process {owner}"));
            }
        }
        if let Some(process) = self.living.iter().find(|process| process.leaves.get().is_some()) {
            return Err(format!("process {} does not stop", process.number()));
        }
        if !self.broker().sessions.keys().copied().eq(self.living.iter().map(|process| process.number())) {
            return Err("the group does not consist of the living processes".into());
        }
        let copies = (self.shape.followers + self.shape.standbys).min(self.living.len() - 1);
        let wrong = self.shown().into_iter().find(|task| task.followers.len() + task.standbys.len() != copies);
        wrong.map_or(Ok(()), |task| Err(format!("{copies} copies are wanted: {task:?}")))
    }

    /// Returns the requests since the last call.
    pub(super) fn take_requests(&self) -> BTreeMap<&'static str, u64> {
        std::mem::take(&mut lock(&self.servers.requests))
    }
}
