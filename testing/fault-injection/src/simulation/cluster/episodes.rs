//! What happens to a cluster in a run. It must settle after each episode.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::process::Process;
use super::program::Program;
use super::sink::CommitFault;
use super::store::Damage;
use super::threads::{Trap, Until, lock};
use super::world::{Checked, STEP_MS, World};

/// Maximum duration of most faults.
const FAULT_MS: u64 = 7_000;
/// That of the others, which can outlast a handover and a graceful stop.
const LONG_FAULT_MS: u64 = 35_000;
/// Where a single thread can hang.
const STALLS: [&str; 8] = [
    "directory-current",
    "recovery-run-logged",
    "task-claimed",
    "checkpoint-uploaded",
    "broker: fence",
    "broker: commit",
    "store: read",
    "store: delete",
];
const DAMAGES: [Damage; 3] = [Damage::Lost, Damage::CutOff, Damage::BitFlipped];

/// The last digit of a seed chooses its first episode, so ten seeds in a row have all of them.
const EPISODES: [fn(&mut World) -> Checked; 10] = [
    World::fail_producer,
    World::outdate_copy,
    World::lose_objects,
    World::damage_checkpoints,
    |world| world.deploy(Program { is_renamed: Some(world.program.is_renamed != Some(true)), ..world.program }),
    |world| world.deploy(Program { has_extra: Some(world.program.has_extra != Some(true)), ..world.program }),
    |world| world.deploy(Program { label: world.program.label + 1, ..world.program }),
    World::storm,
    World::storm,
    World::storm,
];

impl World {
    pub(super) fn play(&mut self, seed: u64) -> Checked {
        self.fill();
        if self.time.one_in(8) {
            self.storm()?;
        }
        let mut next = Some(EPISODES[(seed % 10) as usize]);
        while let Some(episode) = next {
            self.settle()?;
            episode(self)?;
            next = self.time.one_of(&EPISODES).filter(|_| self.time.one_in(4));
        }
        self.settle()
    }

    /// A producer leaves its transaction open, which holds up all readers of its shuffles.
    fn fail_producer(&mut self) -> Checked {
        self.count_fault("a producer fails");
        self.owner(0).iter().for_each(|owner| *lock(&owner.link.commit_fault) = Some(CommitFault::LeftOpen));
        self.run(2_000)?;
        if self.time.one_in(2) { self.storm() } else { Ok(()) }
    }

    /// Injects faults that overlap.
    fn storm(&mut self) -> Checked {
        for _ in 0..2 + self.time.below(5) {
            self.run(self.time.below(2_000))?;
            self.fault();
        }
        Ok(())
    }

    pub(super) fn count_fault(&mut self, what: &str) {
        self.time.note(what);
        (self.faults, self.recent_faults) = (self.faults + 1, self.recent_faults + 1);
    }

    fn begin<'u>(&mut self, what: &str, faults: impl IntoIterator<Item = &'u Until>) {
        let until_ms = self.time.ms() + self.time.below(if self.time.one_in(16) { LONG_FAULT_MS } else { FAULT_MS });
        self.time.note(&format!("until {until_ms} ms: {what}"));
        faults.into_iter().for_each(|fault| fault.extend(until_ms));
        self.healed_ms = self.healed_ms.max(until_ms);
    }

    fn set_trap(&mut self, process: &Process, trap: Trap) {
        *lock(&process.link.host.trap) = Some(trap);
        self.begin(&format!("{trap:?} awaits process {}", process.number()), []);
    }

    fn fault(&mut self) {
        let (time, servers, living) = (self.time.clone(), self.servers.clone(), self.living.clone());
        let Some(process) = time.one_of(&living) else { return self.fill() };
        self.count_fault(&format!("a fault, which may hit process {}", process.number()));
        let link = &process.link;
        match time.below(20) {
            0 => self.kill(&process),
            1 | 2 => self.replace(&process, time.one_in(2)),
            3 => living.iter().for_each(|process| self.replace(process, time.one_in(2))),
            4 => process.stop(),
            5 => self.start(self.program, None),
            6 => self.set_trap(&process, Trap::Death(time.below(60))),
            7 => self.set_trap(
                &process,
                Trap::Stall(STALLS[time.below(STALLS.len() as u64) as usize], time.below(FAULT_MS)),
            ),
            8 | 9 => self.begin("it is paused", [&link.host.paused]),
            10 => self.begin("it is cut off", [&link.cut_off]),
            11 => self.begin("it hears nothing of the group", [&link.without_group]),
            12 => self.begin("the broker is away", living.iter().map(|process| &process.link.cut_off)),
            13 => self.begin("the store is away", [&servers.store.away]),
            14 => self.begin("the store refuses writes", [&servers.store.read_only]),
            15 => self.begin("the store is slow", [&servers.store.slow]),
            16 | 17 => self.begin("some of its requests fail", [&link.unreliable]),
            18 => {
                *lock(&link.commit_fault) = time.one_of(&[CommitFault::LeftOpen, CommitFault::AnswerLost]);
                self.begin("its next commit fails", []);
            }
            _ => {
                self.may_need_help = true;
                time.one_of(&servers.store.names()).iter().for_each(|name| self.damage(name, &DAMAGES));
            }
        }
    }

    /// Kills a process, and starts the same version again.
    fn replace(&mut self, process: &Process, keeps_disk: bool) {
        self.kill(process);
        self.start(process.program, keeps_disk.then(|| process.directory.clone()));
    }

    pub(super) fn lose_machines(&mut self) {
        self.count_fault("all machines are lost");
        self.living.clone().iter().for_each(|process| self.replace(process, false));
    }

    fn damage(&self, name: &str, kinds: &[Damage]) {
        let damage = kinds[self.time.below(kinds.len() as u64) as usize];
        self.time.note(&format!("an object is {damage:?}"));
        self.time.remark(name);
        self.servers.store.damage(name, damage);
    }

    /// Deploys another version, and sometimes goes back, also halfway.
    fn deploy(&mut self, new: Program) -> Checked {
        let old = self.program;
        if self.time.one_in(3) {
            self.roll(new, 1 + self.time.below(self.living.len() as u64) as usize)?;
            self.run(self.time.below(4_000))?;
            return self.roll(old.after(new), usize::MAX);
        }
        self.roll(new, usize::MAX)
    }

    /// Replaces up to `most` processes, one by one or all at once. The new ones start before, or afterwards on the same disks.
    fn roll(&mut self, program: Program, most: usize) -> Checked {
        self.time.note(&format!("{program:?} is deployed"));
        self.program = program;
        let old = Vec::from_iter(self.living.iter().filter(|process| process.program != program).take(most).cloned());
        let (starts_first, faults) = (self.time.one_in(2), self.time.below(4));
        for group in old.chunks(if self.time.one_in(3) { usize::MAX } else { 1 }) {
            group.iter().filter(|_| starts_first).for_each(|_| self.start(program, None));
            self.run(self.time.below(1_500))?;
            group.iter().for_each(Process::stop);
            for _ in 0..faults {
                self.run(self.time.below(1_000))?;
                self.fault();
            }
            self.await_exits(group)?;
            for process in group.iter().filter(|_| !starts_first) {
                let is_free = self.living.iter().all(|other| other.directory != process.directory);
                self.start(program, is_free.then(|| process.directory.clone()));
            }
        }
        Ok(())
    }

    /// Waits until each of the tasks has uploaded two more checkpoints.
    fn await_uploads(&mut self, tasks: Range<u32>, paused: &[Arc<Process>]) -> Checked {
        let known = BTreeSet::from_iter(tasks.clone().flat_map(|task| self.checkpoints(task)));
        self.wait(|world| {
            world.hold(paused);
            let is_late =
                |task: &u32| world.checkpoints(*task).iter().filter(|name| !known.contains(*name)).count() < 2;
            tasks.clone().find(is_late).map_or(Ok(()), |task| Err(format!("task {task} uploads nothing")))
        })
    }

    /// The store loses objects while the owners have all files. Their later checkpoints must be whole.
    fn lose_objects(&mut self) -> Checked {
        self.await_uploads(0..self.shape.tasks, &[])?;
        let share = 1 + self.time.below(2);
        for name in self.servers.store.names().iter().filter(|_| self.time.one_in(share)) {
            self.damage(name, &[Damage::Lost, Damage::CutOff]);
        }
        self.await_uploads(0..self.shape.tasks, &[])?;
        self.lose_machines();
        Ok(())
    }

    /// The newest checkpoint of a task is damaged, so it must use the older one. Or all are, so it alone must be parked.
    fn damage_checkpoints(&mut self) -> Checked {
        self.await_uploads(0..self.shape.tasks, &[])?;
        let (task, is_ruined) = (self.time.below(self.shape.tasks.into()) as u32, self.time.one_in(2));
        let damaged = if is_ruined { usize::MAX } else { 1 };
        self.checkpoints(task).iter().rev().take(damaged).for_each(|name| self.damage(name, &DAMAGES));
        self.lose_machines();
        // Earlier damage may park other tasks too.
        if !is_ruined || std::mem::replace(&mut self.may_need_help, true) {
            return Ok(());
        }
        self.wait(|world| {
            let is_parked = world.shown().iter().any(|shown| shown.number == task && shown.parked.is_some());
            let others_run = (0..world.shape.tasks).all(|other| other == task || world.owner(other).is_some());
            if is_parked && others_run { Ok(()) } else { Err(format!("task {task} is not parked alone")) }
        })
    }

    /// An owner is paused during an upload. The others fetch its task, and are paused before their fence, while it uploads again.
    fn outdate_copy(&mut self) -> Checked {
        let Some(owner) = self.owner(0).cloned().filter(|_| self.living.len() > 1) else { return self.storm() };
        let others = Vec::from_iter(self.living.iter().filter(|other| other.number() != owner.number()).cloned());
        let owner = [owner];
        self.count_fault("a copy gets old");
        // The first batches have no shuffled records.
        self.run(2_000)?;
        self.run_to("checkpoint-uploaded", &owner, &[])?;
        self.run_to("recovery-run-logged", &others, &owner)?;
        self.await_uploads(0..1, &others)
    }

    /// Pauses processes for the next step of a wait.
    pub(super) fn hold(&self, paused: &[Arc<Process>]) {
        paused.iter().for_each(|process| process.link.host.paused.extend(self.time.ms() + STEP_MS + 1));
    }

    /// Waits until one of the `running` processes is at a failpoint.
    pub(super) fn run_to(&mut self, point: &'static str, running: &[Arc<Process>], paused: &[Arc<Process>]) -> Checked {
        running.iter().for_each(|process| *lock(&process.link.host.trap) = Some(Trap::Stall(point, 2 * STEP_MS)));
        self.wait(|world| {
            world.hold(paused);
            let is_there = running.iter().any(|process| lock(&process.link.host.trap).is_none());
            if is_there { Ok(()) } else { Err(format!("no process reaches {point}")) }
        })
    }
}
