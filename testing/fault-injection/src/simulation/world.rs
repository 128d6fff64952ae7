//! One simulated run: an application that is repeatedly restarted, and the faults around it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millpond::{ContextState, ErrorKind, Running};
use millpond_engine::simulation;
use millpond_faulty_disk::{Call, EIO, ENOSPC, Effect, FaultFileSystem, Keep};
use tempfile::TempDir;

use super::changes::Awaited;
use super::copies::Home;
use super::judge::Life;
use super::kafka::KafkaSinks;
use super::pipeline::{SINKS, first_program};
use super::plan::Plan;
use super::scheduler::Scheduler;
use super::sinks::MemorySinks;
use super::sources::{Input, Producers};
use super::{Outcome, Outside};
use crate::program::{Name, Operator, Program};

/// Number of input partitions.
pub(super) const PARTITIONS: usize = 2;
/// Number of distinct words in the input.
pub(super) const WORDS: u64 = 6;
/// Maximum number of turns to finish after all faults are removed.
const SETTLE_TURNS: u64 = 20_000;
/// Number of turns with faults.
const TURNS: u64 = 600;

pub(super) struct World {
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) plan: Plan,
    pub(super) directory: TempDir,
    pub(super) home: Home,
    /// If two processes have run from copies of one directory, the other one.
    pub(super) other: Option<Home>,
    /// The program of the current or next process.
    pub(super) program: Program,
    /// The program that wrote the newest checkpoint.
    pub(super) stored: Program,
    /// The operators with state in the newest checkpoint, and the number of checkpoints at that time.
    pub(super) written: (u64, BTreeMap<Name, Operator>),
    /// All programs so far, each with where it began.
    pub(super) lives: Vec<Life>,
    /// Sources that are currently missing from the program and keep their positions.
    pub(super) left_out: BTreeSet<Name>,
    /// Sources that were removed, until the next graceful stop. Sources of pushed records stay here forever.
    pub(super) given_up: BTreeSet<Name>,
    /// Names that were replaced by others since the last graceful stop.
    pub(super) renamed: BTreeSet<Name>,
    /// Acknowledged records that were dropped with their source.
    pub(super) dropped: BTreeSet<String>,
    pub(super) awaited: Option<Awaited>,
    /// The last process that was live.
    pub(super) live: Option<u32>,
    /// Sinks whose cursors count, because a program with them was live.
    pub(super) counted: BTreeSet<Name>,
    /// The directory's zero time.
    pub(super) zero_ms: Option<u64>,
    pub(super) input: Input,
    pub(super) producers: Producers,
    pub(super) outside: Box<dyn Outside>,
    /// Number of further calls of the user function that will fail.
    pub(super) failing: Arc<AtomicU64>,
    /// Number of random draws so far, which seeds the next one.
    pub(super) drawn: Arc<AtomicU64>,
    pub(super) process: Option<(u32, Running)>,
    pub(super) healed: bool,
    fed: u64,
    /// When the last process ended.
    pub(super) ended_ms: Option<u64>,
    pub(super) outcome: Outcome,
    cursors: BTreeMap<&'static str, u64>,
    /// S, and the number of checkpoints at that time.
    pub(super) snapshot: (u64, Option<u64>),
}

pub(super) fn run(seed: u64, log: bool) -> (Result<Outcome, String>, Vec<String>) {
    let scheduler = Scheduler::new(seed, log);
    let outcome = scheduler.within(|| {
        let mut world = World::new(seed, &scheduler).map_err(|error| error.to_string())?;
        let ran = world.live().and_then(|()| world.settle()).and_then(|()| world.judge());
        if let Some((process, _)) = world.process.take() {
            scheduler.kill(process);
        }
        scheduler.bury(None);
        // A violation during a step comes first, because it may have caused the others.
        scheduler.finding().map_or(ran, Err)?;
        Ok(Outcome { steps: scheduler.steps(), trace: scheduler.trace(), ..world.outcome })
    });
    (outcome, scheduler.take_log())
}

/// Returns a directory on a fast file system.
pub(super) fn quick_directory() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() }
}

impl World {
    fn new(seed: u64, scheduler: &Arc<Scheduler>) -> std::io::Result<World> {
        let plan = Plan::of(seed);
        let program = first_program(&plan);
        let first = Life {
            program: program.clone(),
            after_ms: 0,
            planned_ms: 0,
            committed_ms: BTreeMap::new(),
            anew: BTreeSet::new(),
            gave_up_source: false,
        };
        let once_in = plan.sinks_fail_once_in;
        let outside: Box<dyn Outside> = match plan.kafka {
            None => Box::new(MemorySinks::new(scheduler, once_in)),
            Some(generation) => Box::new(KafkaSinks::new(scheduler, generation, once_in, &SINKS)),
        };
        let directory = tempfile::tempdir_in(quick_directory())?;
        Ok(World {
            outside,
            scheduler: Arc::clone(scheduler),
            plan,
            home: Home {
                pond: directory.path().join("pond"),
                disk: FaultFileSystem::new(),
                acknowledged: Arc::default(),
            },
            directory,
            other: None,
            stored: program.clone(),
            written: (0, program.operators.clone()),
            program,
            lives: vec![first],
            left_out: BTreeSet::new(),
            given_up: BTreeSet::new(),
            renamed: BTreeSet::new(),
            dropped: BTreeSet::new(),
            awaited: None,
            live: None,
            counted: BTreeSet::new(),
            zero_ms: None,
            input: Input::new(PARTITIONS),
            producers: Producers::default(),
            failing: Arc::default(),
            drawn: Arc::default(),
            process: None,
            healed: false,
            fed: 0,
            ended_ms: None,
            outcome: Outcome::default(),
            cursors: BTreeMap::new(),
            snapshot: (0, None),
        })
    }

    /// Runs the turns in which faults can happen.
    fn live(&mut self) -> Result<(), String> {
        for _ in 0..TURNS {
            self.turn()?;
        }
        Ok(())
    }

    fn turn(&mut self) -> Result<(), String> {
        if self.process.is_none() {
            self.start()?;
        }
        let scheduler = Arc::clone(&self.scheduler);
        match scheduler.below(1000) {
            0..100 => self.feed(),
            100..105 => self.kill(),
            105..112 => self.arm(),
            112..118 if self.plan.events => {
                let partition = scheduler.one_in(2).then(|| scheduler.below(PARTITIONS as u64) as usize);
                scheduler.note(|| format!("partition {partition:?} cannot be read"));
                self.input.lose(partition);
            }
            124..136 if self.plan.late_stops => self.stop_late()?,
            130..136 => self.ask_to_stop(),
            136..150 if self.plan.disk_fails => self.break_disk(),
            150..160 if self.plan.functions_fail => {
                self.outcome.faults += 1;
                self.failing.store(1 + scheduler.below(4), Ordering::Relaxed);
            }
            // Do not do this before a changed program starts, because its expected outcome depends on what is
            // committed.
            160..180 if self.awaited.is_none() || !self.plan.changes => self.outside.turn(),
            185..188 if self.plan.copies => self.run_a_copy()?,
            // Longer than the transaction timeout.
            183..185 => {
                scheduler.note(|| "the machine stalls".into());
                let since_ms = scheduler.outside_ms();
                scheduler.pause(Duration::from_secs(5 + scheduler.below(20)));
                self.feed_backlog(since_ms);
            }
            180..183 => scheduler.jump(scheduler.below(40_000) as i64 - 10_000),
            188..190 if self.plan.downtime => scheduler.suspend(self.long_time()),
            _ => self.step()?,
        }
        self.look()
    }

    pub(super) fn set_batches(&mut self, batches: u64) {
        self.outcome.batches = batches;
    }

    /// Runs one step of an actor.
    fn step(&mut self) -> Result<(), String> {
        if !self.scheduler.run_one(None)
            && let Some((process, running)) = &self.process
            && self.scheduler.is_alive(*process)
        {
            return Err(format!("deadlock: {running:?}, {:?}", running.context_state()));
        }
        Ok(())
    }

    /// Checks the state of the process, and the order of the cursors.
    fn look(&mut self) -> Result<(), String> {
        if let Some(finding) = self.scheduler.finding() {
            return Err(finding);
        }
        self.watch_start()?;
        self.check_cursors()?;
        let Some((process, running)) = &self.process else { return Ok(()) };
        let (process, stopped) = (*process, running.context_state() == ContextState::Stopped);
        if running.context_state() == ContextState::Active {
            self.other = None;
        }
        if self.scheduler.is_dead(process) {
            self.outcome.deaths += 1;
            self.awaited = None;
            self.process = None;
            self.ended_ms = Some(self.scheduler.outside_ms());
            self.scheduler.bury(None);
            self.crash_disk();
        } else if stopped {
            let error = running.await_termination().err();
            let is_drained = self.home.acknowledged.lock().is_ok_and(|log| log.is_all_planned());
            self.process = None;
            self.ended_ms = Some(self.scheduler.outside_ms());
            self.scheduler.bury(Some(process));
            let said = error.as_ref().map_or("by itself".into(), |error| self.without_path(error));
            self.scheduler.note(|| format!("process {process} stopped: {said}"));
            // An operator or supervisor takes some time to restart it.
            self.scheduler.pause(Duration::from_millis(self.scheduler.below(2000)));
            if error.is_none() && is_drained {
                self.forget_names();
            }
            if error.as_ref().is_some_and(|error| self.was_to_be_refused(error)) {
                return Ok(());
            }
            self.awaited = None;
            match error.map(|error| error.kind()) {
                // Of two copies, the one known to the sinks continues.
                Some(ErrorKind::Restore | ErrorKind::Configuration) if self.other.is_some() => {
                    if let Some(other) = self.other.take() {
                        self.scheduler.note(|| "the other copy continues".into());
                        self.take_home(other);
                    }
                }
                // It was fenced off twice, because its transactions took too long.
                Some(ErrorKind::Restore | ErrorKind::Configuration)
                    if said.contains("times in a row") && !self.healed => {}
                Some(ErrorKind::Restore | ErrorKind::Configuration) => return Err(format!("refused: {said}")),
                // It was stopped during recovery, before it began any batch. The next start continues.
                Some(ErrorKind::Stopped) => {}
                Some(_) if self.healed => return Err(format!("without any fault: {said}")),
                _ => {}
            }
        }
        Ok(())
    }

    /// Loses some of the unsynced data if the machine loses power, but nothing if only the process dies.
    fn crash_disk(&mut self) {
        let keep = match self.scheduler.below(4) {
            0 if self.plan.power_fails => Keep::Synced,
            1 | 2 if self.plan.power_fails => Keep::Random(self.scheduler.below(u64::MAX)),
            _ => Keep::Everything,
        };
        self.scheduler.note(|| format!("the log keeps {keep:?}"));
        self.home.disk.crash(keep);
    }

    pub(super) fn feed(&mut self) {
        for _ in 0..self.scheduler.below(6) {
            let (number, word) = self.next_record();
            if self.takes_pushes() && self.scheduler.one_in(3) {
                self.producers.push(format!("pushed-{number} w{word}"));
            } else if self.plan.events {
                self.feed_event(number, word, self.scheduler.outside_ms());
            } else {
                let partition = self.scheduler.below(PARTITIONS as u64) as usize;
                self.input.push(partition, format!("{partition}-{number} w{word}"));
            }
        }
    }

    /// Returns the number and the word of a new record.
    pub(super) fn next_record(&mut self) -> (u64, u64) {
        self.fed += 1;
        (self.fed - 1, self.scheduler.below(WORDS))
    }

    fn kill(&mut self) {
        if let Some((process, _)) = &self.process {
            self.scheduler.kill(*process);
        }
    }

    fn arm(&mut self) {
        if let Some((process, _)) = &self.process {
            self.scheduler.dies_after(*process, 1 + self.scheduler.below(60));
        }
    }

    fn ask_to_stop(&mut self) {
        if let Some((process, running)) = &self.process {
            self.scheduler.note(|| format!("process {process} is asked to stop"));
            simulation::begin_graceful_stop(running);
        }
    }

    /// Asks for a stop, and stalls for most of its ten seconds.
    fn stop_late(&mut self) -> Result<(), String> {
        self.feed();
        self.ask_to_stop();
        for _ in 0..self.scheduler.below(8) {
            self.step().and_then(|()| self.look())?;
        }
        let since_ms = self.scheduler.outside_ms();
        self.scheduler.pause(Duration::from_secs(7));
        if self.process.is_some() {
            self.feed_backlog(since_ms);
        }
        Ok(())
    }

    fn break_disk(&mut self) {
        self.outcome.faults += 1;
        let nth = 1 + self.scheduler.below(6);
        let (call, effect) = match self.scheduler.below(6) {
            0 => (Call::Write, Effect::Fail(EIO)),
            1 => (Call::Write, Effect::Torn(1 + self.scheduler.below(600) as usize, EIO)),
            2 => (Call::SyncData, Effect::Fail(EIO)),
            3 => (Call::Write, Effect::Fail(ENOSPC)),
            4 => (Call::Create, Effect::Fail(ENOSPC)),
            _ => (Call::SyncDirectory, Effect::Fail(EIO)),
        };
        self.scheduler.note(|| format!("{call:?} number {nth} from now on: {effect:?}"));
        self.home.disk.fail(call, nth, effect);
    }

    /// Formats an error without the random name of the directory, so that the same seed gives the same trace.
    pub(super) fn without_path(&self, error: &millpond::Error) -> String {
        error.to_string().replace(&*self.directory.path().to_string_lossy(), "")
    }

    /// Checks C <= P for every sink, and that no cursor goes back. A sink without output may lag behind S.
    fn check_cursors(&mut self) -> Result<(), String> {
        let planned = self.home.planned_ms();
        let published = self.scheduler.published();
        if self.snapshot.0 != published {
            self.snapshot = (published, snapshot_ms(&self.home.pond));
        }
        let snapshot = self.snapshot.1;
        let Some(snapshot) = snapshot else { return Ok(()) };
        for sink in SINKS {
            if !self.counted.contains(sink) {
                continue;
            }
            let Some(committed) = self.outside.cursor(sink).map(|cursor| cursor.batch.as_ms()) else { continue };
            if committed > planned.max(snapshot) && self.other.is_none() {
                return Err(format!("C > P: sink `{sink}` has committed {committed} ms, the log ends at {planned} ms"));
            }
            let before = self.cursors.insert(sink, committed).unwrap_or_default();
            if committed < before {
                return Err(format!("the cursor of sink `{sink}` went back from {before} ms to {committed} ms"));
            }
        }
        Ok(())
    }

    /// Removes all faults, and waits for all output.
    fn settle(&mut self) -> Result<(), String> {
        self.scheduler.note(|| "all faults are healed".into());
        self.failing.store(0, Ordering::Relaxed);
        self.kill();
        self.look()?;
        self.home.disk.heal();
        self.outside.heal();
        self.input.lose(None);
        self.healed = true;
        if self.plan.changes {
            // Follows the guide: runs the old program once, stops it gracefully, and then starts the changed one.
            self.program = self.stored.clone();
            self.run_until(|_| true)?;
            self.program = self.whole_program();
        }
        self.run_until(World::is_complete)
    }

    /// Runs until `is_done` returns true, and then stops gracefully.
    fn run_until(&mut self, is_done: impl Fn(&World) -> bool) -> Result<(), String> {
        let mut asked = false;
        for turn in 0..SETTLE_TURNS {
            if self.process.is_none() {
                if asked {
                    return Ok(());
                }
                self.start()?;
            }
            let is_live =
                || self.process.as_ref().is_some_and(|(_, running)| running.context_state() == ContextState::Active);
            if !asked && turn % 16 == 0 && is_live() && is_done(self) {
                self.ask_to_stop();
                asked = true;
            }
            self.step()?;
            self.look()?;
        }
        Err(format!("the output is incomplete after {SETTLE_TURNS} turns without faults: {:?}", self.process))
    }
}

/// Returns the batch of the newest checkpoint: S.
pub(super) fn snapshot_ms(pond: &Path) -> Option<u64> {
    let batch = |name: String| name.strip_suffix(".manifest")?.parse::<u64>().ok();
    let entries = std::fs::read_dir(pond.join("checkpoints/manifests")).ok()?;
    entries.filter_map(|entry| batch(entry.ok()?.file_name().into_string().ok()?)).max()
}

/// Returns the word that a record counts for.
pub(super) fn word(record: &str) -> &str {
    record.split(' ').next_back().unwrap_or_default()
}
