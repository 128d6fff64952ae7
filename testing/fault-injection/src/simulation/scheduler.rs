//! Runs the actors of all processes on one thread, in random order. The virtual clock advances when all actors are
//! waiting, and occasionally at other times.
//!
//! A process is identified by a number; each start of an application is a new process. It dies at a failpoint, at an
//! external call, or between two steps. Its current step is then unwound, and none of its actors runs again.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::clock::Clock;
use millpond_engine::simulation::{Actor, Death, Simulator};

use crate::Dice;

/// Maximum duration of a short pause of the machine.
const HICCUP_MS: u64 = 700;
/// A run with more steps hangs.
const MAX_STEPS: u64 = 200_000;

thread_local! {
    /// The scheduler of the simulation that runs on this thread.
    static CURRENT: RefCell<Option<Arc<Scheduler>>> = const { RefCell::new(None) };
}

/// The scheduler of one simulation.
pub struct Scheduler {
    base: Instant,
    /// Virtual time since the base, in µs.
    elapsed_us: AtomicU64,
    /// Offset of the wall clock, in ms.
    wall_offset_ms: AtomicI64,
    /// How long the machine was suspended, in µs. This time passed for everything else.
    suspended_us: AtomicU64,
    /// Number of manifests renamed so far.
    published: AtomicU64,
    state: Mutex<State>,
}

struct State {
    dice: Dice,
    slots: Vec<Slot>,
    next_slot: u64,
    /// Processes with a step in progress. Each runs during a wait of the previous one.
    stack: Vec<u32>,
    /// The process that new actors belong to if there is no step in progress.
    process: u32,
    dead: BTreeSet<u32>,
    /// The process that will die, and the number of failpoints until then.
    dies: Option<(u32, u64)>,
    steps: u64,
    trace: DefaultHasher,
    log: Option<Vec<String>>,
    finding: Option<String>,
}

struct Slot {
    number: u64,
    process: u32,
    name: String,
    /// `None` while the actor is running.
    actor: Option<Box<dyn Actor>>,
}

impl Scheduler {
    /// Creates a scheduler whose choices are derived from the seed. If `log` is set, it records all events for
    /// printing.
    pub fn new(seed: u64, log: bool) -> Arc<Self> {
        let state = State {
            dice: Dice::new(seed),
            slots: Vec::new(),
            next_slot: 0,
            stack: Vec::new(),
            process: 0,
            dead: BTreeSet::new(),
            dies: None,
            steps: 0,
            trace: DefaultHasher::new(),
            log: log.then(Vec::new),
            finding: None,
        };
        let (elapsed_us, wall_offset_ms) = (AtomicU64::new(0), AtomicI64::new(1_000_000));
        let (base, published, suspended_us) = (Instant::now(), AtomicU64::new(0), AtomicU64::new(0));
        Arc::new(Scheduler { base, elapsed_us, wall_offset_ms, suspended_us, published, state: Mutex::new(state) })
    }

    /// Makes this the scheduler for failpoints on this thread while `run` is running.
    pub fn within<R>(self: &Arc<Self>, run: impl FnOnce() -> R) -> R {
        CURRENT.set(Some(Arc::clone(self)));
        let result = run();
        CURRENT.set(None);
        result
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the next random number below `limit`.
    pub fn below(&self, limit: u64) -> u64 {
        self.lock().dice.below(limit)
    }

    /// Returns true with probability 1 in `times`.
    pub fn one_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Records an event in the trace, which is the same for the same seed.
    pub fn note(&self, what: impl FnOnce() -> String) {
        let now = self.elapsed_us.load(Ordering::Relaxed);
        let mut state = self.lock();
        let what = what();
        (now, &what).hash(&mut state.trace);
        let process = state.stack.last().copied();
        if let Some(log) = &mut state.log {
            log.push(format!(
                "{:>9.3} s  {}{what}",
                now as f64 / 1e6,
                process.map_or(String::new(), |p| format!("[{p}] "))
            ));
        }
    }

    /// Returns the hash of all events.
    pub fn trace(&self) -> u64 {
        self.lock().trace.finish()
    }

    /// Returns the recorded events.
    pub fn take_log(&self) -> Vec<String> {
        self.lock().log.take().unwrap_or_default()
    }

    /// Returns the number of steps so far.
    pub fn steps(&self) -> u64 {
        self.lock().steps
    }

    /// Returns a panic of the engine, or a violation detected during a step.
    pub fn finding(&self) -> Option<String> {
        self.lock().finding.clone()
    }

    /// Reports a violation. Only the first one is kept.
    pub fn broken(&self, what: String) {
        self.note(|| format!("BROKEN: {what}"));
        self.lock().finding.get_or_insert(what);
    }

    /// Makes new actors belong to this process if there is no step in progress.
    pub fn begin_process(&self, process: u32) {
        self.lock().process = process;
    }

    /// Returns the process whose step is in progress, or else the newest one.
    pub fn process(&self) -> u32 {
        let state = self.lock();
        state.stack.last().copied().unwrap_or(state.process)
    }

    /// Makes the process die after passing `points` more failpoints.
    pub fn dies_after(&self, process: u32, points: u64) {
        self.lock().dies = Some((process, points));
    }

    /// Kills the process immediately. Its actors are dropped once no step is in progress.
    pub fn kill(&self, process: u32) {
        self.note(|| format!("process {process} dies"));
        self.lock().dead.insert(process);
    }

    /// Returns whether the process has died.
    pub fn is_dead(&self, process: u32) -> bool {
        self.lock().dead.contains(&process)
    }

    /// Returns whether the process has any actors left.
    pub fn is_alive(&self, process: u32) -> bool {
        let state = self.lock();
        !state.dead.contains(&process) && state.slots.iter().any(|slot| slot.process == process)
    }

    /// Returns whether a step does not end while the others continue.
    fn has_run_too_long(&self) -> bool {
        let state = self.lock();
        state.steps > MAX_STEPS && !state.stack.is_empty()
    }

    /// Drops the actors of dead processes, and of `ended`. Call it only between steps.
    pub fn bury(&self, ended: Option<u32>) {
        let mut state = self.lock();
        let dead = state.dead.clone();
        let (gone, left) = std::mem::take(&mut state.slots)
            .into_iter()
            .partition(|slot: &Slot| dead.contains(&slot.process) || ended == Some(slot.process));
        state.slots = left;
        drop(state);
        // Release the lock first, because dropping an actor may read the clock.
        let gone: Vec<Slot> = gone;
        drop(gone);
    }

    /// Called when a process passes a failpoint, at which it can die.
    fn point(&self, name: &str) {
        if name == "manifest-renamed" {
            self.published.fetch_add(1, Ordering::Relaxed);
        }
        let mut state = self.lock();
        let Some(process) = state.stack.last().copied() else { return };
        if state.dead.contains(&process) {
            drop(state);
            resume_unwind(Box::new(Death));
        }
        let hit = match &mut state.dies {
            Some((dying, points)) if *dying == process => {
                *points = points.saturating_sub(1);
                *points == 0
            }
            _ => false,
        };
        if hit {
            state.dies = None;
            drop(state);
            self.note(|| format!("at {name}"));
            self.kill(process);
            resume_unwind(Box::new(Death));
        }
    }

    /// Returns the number of checkpoints published so far.
    pub fn published(&self) -> u64 {
        self.published.load(Ordering::Relaxed)
    }

    /// Returns the time of the machine's wall clock, in ms.
    pub fn wall_ms(&self) -> u64 {
        let elapsed = (self.elapsed_us.load(Ordering::Relaxed) / 1000) as i64;
        (self.wall_offset_ms.load(Ordering::Relaxed) + elapsed).max(0) as u64
    }

    /// Moves the wall clock forward or back. Running processes do not notice, but their next start does.
    pub fn jump(&self, by_ms: i64) {
        self.note(|| format!("the clock jumps by {by_ms} ms"));
        self.wall_offset_ms.fetch_add(by_ms, Ordering::Relaxed);
    }

    /// Suspends the machine. Its wall clock and the external systems continue, but the monotonic clock of its processes
    /// stops.
    pub fn suspend(&self, time: Duration) {
        self.note(|| format!("the machine is suspended for {time:?}"));
        self.suspended_us.fetch_add(time.as_micros() as u64, Ordering::Relaxed);
        self.wall_offset_ms.fetch_add(time.as_millis() as i64, Ordering::Relaxed);
    }

    /// Returns the time outside the machine.
    pub fn outside_now(&self) -> Instant {
        self.now() + Duration::from_micros(self.suspended_us.load(Ordering::Relaxed))
    }

    /// Returns the time outside the machine in ms. It begins long after 0, and never goes back.
    pub fn outside_ms(&self) -> u64 {
        let us = self.elapsed_us.load(Ordering::Relaxed) + self.suspended_us.load(Ordering::Relaxed);
        1_000_000_000 + us / 1000
    }

    /// Pauses the whole machine for this time.
    pub fn pause(&self, time: Duration) {
        self.move_to(self.now() + time);
    }

    fn move_to(&self, time: Instant) {
        let us = time.saturating_duration_since(self.base).as_micros() as u64;
        self.elapsed_us.fetch_max(us, Ordering::Relaxed);
    }

    /// Runs one step of an actor, advancing the clock if necessary, but not beyond `until`. Returns false if there was
    /// nothing to do.
    pub fn run_one(&self, until: Option<Instant>) -> bool {
        if self.one_in(40) {
            let hiccup = Duration::from_millis(self.below(HICCUP_MS));
            let time = self.now() + hiccup;
            self.move_to(until.map_or(time, |until| until.min(time)));
        }
        let Some(number) = self.choose(until) else { return false };
        let (actor, process) = {
            let mut state = self.lock();
            state.steps += 1;
            if state.steps > MAX_STEPS && state.finding.is_none() {
                state.finding = Some(format!("the run did not end within {MAX_STEPS} steps"));
            }
            let Some(slot) = state.slots.iter_mut().find(|slot| slot.number == number) else { return false };
            let (actor, process, name) = (slot.actor.take(), slot.process, slot.name.clone());
            (number, &name, self.elapsed_us.load(Ordering::Relaxed)).hash(&mut state.trace);
            state.stack.push(process);
            (actor, process)
        };
        let Some(mut actor) = actor else { return false };
        let outcome = catch_unwind(AssertUnwindSafe(|| actor.step()));
        let mut state = self.lock();
        state.stack.pop();
        let slot = state.slots.iter().position(|slot| slot.number == number);
        match outcome {
            Ok(true) => {
                if let Some(slot) = slot {
                    state.slots[slot].actor = Some(actor);
                }
            }
            Ok(false) => {
                if let Some(slot) = slot {
                    state.slots.remove(slot);
                }
                drop(state);
                drop(actor);
            }
            Err(payload) => {
                drop(state);
                if !payload.is::<Death>() {
                    let text = payload.downcast_ref::<String>().cloned();
                    let text = text.or_else(|| payload.downcast_ref::<&str>().map(|text| (*text).to_owned()));
                    self.broken(format!("the engine panicked: {}", text.unwrap_or_default()));
                }
                self.lock().dead.insert(process);
                drop(catch_unwind(AssertUnwindSafe(|| drop(actor))));
            }
        }
        true
    }

    /// Returns whether only other processes can go on, while a step of this one is suspended below the current step. On one
    /// thread, a wait for that step would last as long as they run.
    fn waits_for_outer_step(&self, process: u32) -> bool {
        let state = self.lock();
        let can_go_on = |slot: &&Slot| slot.actor.as_ref().is_some_and(|it| it.is_ready() || it.due().is_some());
        let mut going =
            state.slots.iter().filter(|slot| !state.dead.contains(&slot.process)).filter(can_go_on).peekable();
        state.stack.iter().filter(|stepping| **stepping == process).count() > 1
            && going.peek().is_some()
            && going.all(|slot| slot.process != process)
    }

    /// Chooses an actor that can run now, or after advancing the clock.
    fn choose(&self, until: Option<Instant>) -> Option<u64> {
        let ready = |state: &State, now: Instant| -> Vec<u64> {
            let alive = state.slots.iter().filter(|slot| !state.dead.contains(&slot.process));
            let can = |slot: &&Slot| {
                slot.actor.as_ref().is_some_and(|actor| actor.is_ready() || actor.due().is_some_and(|due| due <= now))
            };
            alive.filter(can).map(|slot| slot.number).collect()
        };
        let mut state = self.lock();
        let mut found = ready(&state, self.now());
        if found.is_empty() {
            let alive = state.slots.iter().filter(|slot| !state.dead.contains(&slot.process));
            let due = alive.filter_map(|slot| slot.actor.as_ref()?.due()).min()?;
            if until.is_some_and(|until| until < due) {
                return None;
            }
            self.move_to(due);
            found = ready(&state, self.now());
        }
        if found.is_empty() {
            return None;
        }
        let choice = state.dice.below(found.len() as u64) as usize;
        Some(found[choice])
    }
}

impl Simulator for Scheduler {
    fn add(&self, name: &str, actor: Box<dyn Actor>) {
        let process = self.process();
        let mut state = self.lock();
        let number = state.next_slot;
        state.next_slot += 1;
        state.slots.push(Slot { number, process, name: name.to_owned(), actor: Some(actor) });
    }

    fn wait(&self, ready: &dyn Fn() -> bool, until: Option<Instant>) -> bool {
        let process = self.process();
        loop {
            // A process that is being unwound must not wait for others, which may run forever.
            let is_over = self.is_dead(process) || self.has_run_too_long();
            if is_over && std::thread::panicking() {
                return ready();
            }
            if is_over {
                resume_unwind(Box::new(Death));
            }
            if ready() {
                return true;
            }
            if until.is_some_and(|until| until <= self.now()) {
                return false;
            }
            if !self.run_one(until) || until.is_none() && self.waits_for_outer_step(process) {
                let Some(until) = until else { return ready() };
                self.move_to(until);
                return ready();
            }
        }
    }

    fn now(&self) -> Instant {
        self.base + Duration::from_micros(self.elapsed_us.load(Ordering::Relaxed))
    }

    fn random(&self, id: &mut [u8; 16]) {
        let mut state = self.lock();
        id.iter_mut().for_each(|byte| *byte = state.dice.below(256) as u8);
    }
}

/// The clock of one process. It reads the wall clock once and then follows the monotonic time.
pub(super) struct SimulatedClock {
    scheduler: Arc<Scheduler>,
    started: Instant,
    started_ms: u64,
}

impl SimulatedClock {
    /// Reads the wall clock.
    pub(super) fn new(scheduler: &Arc<Scheduler>) -> Self {
        let (started, started_ms) = (scheduler.now(), scheduler.wall_ms());
        SimulatedClock { scheduler: Arc::clone(scheduler), started, started_ms }
    }
}

impl Clock for SimulatedClock {
    fn now_ms(&self) -> u64 {
        self.started_ms + (self.scheduler.now() - self.started).as_millis() as u64
    }

    fn until(&self, time_ms: u64) -> Option<Duration> {
        let now = Duration::from_millis(self.started_ms) + (self.scheduler.now() - self.started);
        Some(Duration::from_millis(time_ms).saturating_sub(now))
    }

    fn wall_ms(&self) -> u64 {
        self.scheduler.wall_ms()
    }
}

/// Called when this thread passes a failpoint. If it runs a simulated process, that process may die.
pub fn point(name: &str) {
    let current = CURRENT.with_borrow(Clone::clone);
    if let Some(scheduler) = current {
        scheduler.point(name);
    }
}
