//! The threads of all simulated processes, and their virtual clock.
//!
//! Each actor has a stack of its own, so it can wait for any other one, and a process can be paused in the middle of a call. One
//! runs at a time, until it waits. Time advances only when all of them wait.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::clock::Clock;
use millpond_connector::guard;
use millpond_engine::simulation::{Actor, Death, Simulator};

use super::stack::{Stack, suspend};
use crate::Dice;

/// The wall clock at the start of a run.
const START_MS: u64 = 1_000_000_000;
/// A process that takes more steps without waiting for the clock is spinning.
const MOST_STEPS_AT_ONCE: u64 = 100_000;

thread_local! {
    /// The process whose threads are running.
    static CURRENT: RefCell<Option<Arc<Host>>> = const { RefCell::new(None) };
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The clock, the random numbers and the events of a run.
pub(super) struct Timeline {
    base: Instant,
    elapsed_ms: AtomicU64,
    pub(super) steps: AtomicU64,
    dice: Mutex<Dice>,
    trace: Mutex<DefaultHasher>,
    pub(super) events: Mutex<Vec<String>>,
    /// The first violation.
    pub(super) finding: Mutex<Option<String>>,
}

impl Timeline {
    pub(super) fn new(seed: u64) -> Arc<Timeline> {
        let (elapsed_ms, steps, trace, events, finding) = Default::default();
        let dice = Mutex::new(Dice::new(seed));
        Arc::new(Timeline { base: Instant::now(), elapsed_ms, steps, dice, trace, events, finding })
    }

    /// Returns the time since the start of the run.
    pub(super) fn ms(&self) -> u64 {
        self.elapsed_ms.load(Relaxed)
    }

    pub(super) fn below(&self, limit: u64) -> u64 {
        lock(&self.dice).below(limit)
    }

    pub(super) fn one_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }

    pub(super) fn one_of<T: Clone>(&self, all: &[T]) -> Option<T> {
        all.get(self.below(all.len().max(1) as u64) as usize).cloned()
    }

    /// Records an event that a replay must repeat.
    pub(super) fn note(&self, what: &str) {
        (self.ms(), self.steps.load(Relaxed), what).hash(&mut *lock(&self.trace));
        self.remark(what);
    }

    /// Records a text that may differ in a replay, for example by a path.
    pub(super) fn remark(&self, what: &str) {
        let process = CURRENT.with_borrow(|host| host.as_ref().map(|host| format!("[{}] ", host.number)));
        let (seconds, ms) = (self.ms() / 1000, self.ms() % 1000);
        lock(&self.events).push(format!("{seconds:>5}.{ms:03} s  {}{what}", process.unwrap_or_default()));
    }

    pub(super) fn trace(&self) -> u64 {
        lock(&self.trace).finish()
    }

    pub(super) fn broken(&self, what: String) {
        self.remark(&format!("BROKEN: {what}"));
        lock(&self.finding).get_or_insert(what);
    }
}

impl Clock for Timeline {
    fn now_ms(&self) -> u64 {
        START_MS + self.ms()
    }

    fn until(&self, time_ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(time_ms.saturating_sub(self.now_ms())))
    }

    fn wall_ms(&self) -> u64 {
        self.now_ms()
    }
}

/// The end of a fault, as a time of the [`Timeline`].
#[derive(Default)]
pub(super) struct Until(AtomicU64);

impl Until {
    pub(super) fn extend(&self, time_ms: u64) {
        self.0.fetch_max(time_ms, Relaxed);
    }

    pub(super) fn ms(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// What happens to a process at a later failpoint or request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trap {
    /// It dies after this many of them.
    Death(u64),
    /// The thread that reaches this one hangs for some ms. It must hold no lock there.
    Stall(&'static str, u64),
}

/// The operating system of one process.
pub(super) struct Host {
    pub(super) number: usize,
    pub(super) time: Arc<Timeline>,
    pub(super) paused: Until,
    pub(super) trap: Mutex<Option<Trap>>,
    is_dead: AtomicBool,
    /// When the thread that has just suspended itself continues at the latest.
    due_ms: AtomicU64,
    /// Threads that have no stack yet.
    new: Mutex<Vec<Body>>,
}

type Body = Box<dyn FnOnce(&Host) + Send>;

impl Host {
    pub(super) fn spawn(&self, body: impl FnOnce(&Host) + Send + 'static) {
        lock(&self.new).push(Box::new(body));
    }

    /// Ends the process. Its threads are unwound when they would run next.
    pub(super) fn kill(&self) {
        self.is_dead.store(true, Relaxed);
    }

    pub(super) fn is_dead(&self) -> bool {
        self.is_dead.load(Relaxed)
    }

    pub(super) fn sleep(&self, time_ms: u64) {
        self.block(&|| false, self.time.ms() + time_ms);
        self.unwind_if_dead();
    }

    /// Called where a trap can spring.
    pub(super) fn point(&self, name: &str) {
        let sprung = lock(&self.trap).take_if(|trap| match trap {
            Trap::Death(left) => std::mem::replace(left, left.saturating_sub(1)) == 0,
            Trap::Stall(at, _) => *at == name,
        });
        if let Some(trap) = sprung {
            self.time.note(&format!("{trap:?} at {name}"));
            match trap {
                Trap::Death(_) => self.kill(),
                Trap::Stall(_, time_ms) => self.sleep(time_ms),
            }
        }
        self.unwind_if_dead();
    }

    fn unwind_if_dead(&self) {
        if self.is_dead() && !std::thread::panicking() {
            resume_unwind(Box::new(Death));
        }
    }

    /// Lets other threads run until `ready`, the time, or the death of the process.
    fn block(&self, ready: &dyn Fn() -> bool, until_ms: u64) {
        // All stacks share the flag of a panic, so none may run while another unwinds.
        if std::thread::panicking() {
            return;
        }
        let mut gives_way = self.time.one_in(8);
        while !self.is_dead() && (std::mem::take(&mut gives_way) || self.time.ms() < until_ms && !ready()) {
            self.due_ms.store(until_ms, Relaxed);
            suspend();
        }
        self.time.steps.fetch_add(1, Relaxed);
    }

    fn ms_of(&self, time: Option<Instant>) -> u64 {
        time.map_or(u64::MAX, |time| (time - self.time.base).as_nanos().div_ceil(1_000_000) as u64)
    }
}

impl Simulator for Host {
    fn add(&self, _: &str, mut actor: Box<dyn Actor>) {
        self.spawn(move |host| {
            loop {
                host.block(&|| actor.is_ready() || actor.is_abandoned(), host.ms_of(actor.due()));
                if host.is_dead() || actor.is_abandoned() || !actor.step() {
                    return;
                }
            }
        });
    }

    fn wait(&self, ready: &dyn Fn() -> bool, until: Option<Instant>) -> bool {
        self.block(ready, self.ms_of(until));
        self.unwind_if_dead();
        ready()
    }

    fn now(&self) -> Instant {
        self.time.base + Duration::from_millis(self.time.ms())
    }

    fn random(&self, id: &mut [u8; 16]) {
        id.fill_with(|| self.time.below(256) as u8);
    }
}

/// Called when this thread passes a failpoint.
pub(in crate::simulation) fn point(name: &str) {
    // The log has a real thread, so the seed does not determine who passes its failpoints.
    if let Some(host) = CURRENT.with_borrow(Clone::clone).filter(|_| !name.starts_with("log-")) {
        host.point(name);
    }
}

/// The threads of one process. Only they and the clock can end their waits: they poll what is outside.
struct Threads {
    host: Arc<Host>,
    /// Each with the end of its wait.
    stacks: Vec<(Stack, u64)>,
    due_ms: u64,
}

impl Threads {
    /// Runs the threads in a random order until all of them wait.
    fn run(&mut self) {
        let (host, time) = (&self.host, &self.host.time);
        CURRENT.set(Some(host.clone()));
        let (first_step, now_ms) = (time.steps.load(Relaxed), time.ms());
        let mut next = self.stacks.iter().position(|(_, due_ms)| *due_ms <= now_ms).unwrap_or(0);
        let mut waiting = 0;
        loop {
            if waiting == 0 {
                self.stacks.retain(|(stack, _)| !stack.has_ended());
                for body in std::mem::take(&mut *lock(&host.new)) {
                    let at = time.below(self.stacks.len() as u64 + 1) as usize;
                    self.stacks.insert(at, (stack_of(host.clone(), body), 0));
                }
            }
            if waiting >= self.stacks.len() {
                break;
            }
            next %= self.stacks.len();
            let ((stack, due_ms), steps) = (&mut self.stacks[next], time.steps.load(Relaxed));
            stack.resume();
            *due_ms = host.due_ms.load(Relaxed);
            waiting = if time.steps.load(Relaxed) == steps { waiting + 1 } else { 0 };
            next += 1;
            if steps - first_step > MOST_STEPS_AT_ONCE && !host.is_dead() {
                time.broken(format!("process {} spins", host.number));
                host.kill();
            }
        }
        self.due_ms = self.stacks.iter().map(|(_, due_ms)| *due_ms).min().unwrap_or(u64::MAX);
        CURRENT.set(None);
    }

    fn due_ms(&self) -> u64 {
        match self.host.is_dead() {
            true => 0,
            false if lock(&self.host.new).is_empty() => self.due_ms.max(self.host.paused.ms()),
            false => self.host.paused.ms(),
        }
    }
}

fn stack_of(host: Arc<Host>, body: Body) -> Stack {
    Stack::new(move || {
        host.time.steps.fetch_add(1, Relaxed);
        // Only a `Death` passes the guard.
        let run = || guard::caught(|| if host.is_dead() { drop(body) } else { body(&host) });
        if let Ok(Err(text)) = catch_unwind(AssertUnwindSafe(run)) {
            host.time.broken(format!("the engine panicked: {text}"));
            host.kill();
        }
    })
}

/// Runs the processes.
#[derive(Default)]
pub(super) struct Scheduler(BTreeMap<usize, Threads>);

impl Scheduler {
    pub(super) fn add(&mut self, number: usize, time: &Arc<Timeline>) -> Arc<Host> {
        let (paused, trap, is_dead, due_ms, new) = Default::default();
        let host = Arc::new(Host { number, time: time.clone(), paused, trap, is_dead, due_ms, new });
        self.0.insert(number, Threads { host: host.clone(), stacks: Vec::new(), due_ms: 0 });
        host
    }

    pub(super) fn run_until(&mut self, time: &Timeline, until_ms: u64) {
        while let Some(next) = self.0.values_mut().min_by_key(|threads| threads.due_ms())
            && next.due_ms() <= until_ms
        {
            time.elapsed_ms.fetch_max(next.due_ms(), Relaxed);
            next.run();
            if next.stacks.is_empty() {
                let number = next.host.number;
                self.0.remove(&number);
            }
        }
        time.elapsed_ms.fetch_max(until_ms, Relaxed);
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        for threads in self.0.values_mut() {
            threads.host.kill();
            threads.run();
        }
    }
}
