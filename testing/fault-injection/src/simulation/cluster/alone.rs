//! One process with its log in a store. It loses its disk, the store fails, and former processes wake up beside their successors.
//!
//! The program reads numbers from a topic and from pushes. It writes each with a recorded time, and with the sum of all times of its
//! key. A number may have one result, an acknowledged one must have it, and each sum must continue the last.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use millpond::sink::Records;
use millpond::stream::State;
use millpond::{BatchTime, ContextState, ErrorKind, Graph, Result, Running, StateBackend, StreamingContext};
use millpond_connector::cluster::Shuffled;
use millpond_engine::simulation::{Simulator, begin, begin_graceful_stop, simulate};
use millpond_engine::testing::TestHooks;
use tempfile::TempDir;

use super::broker::{Broker, INPUT, OUTPUT};
use super::client::{Client, Link, Servers};
use super::program::field;
use super::pushes::{Numbers, Pushes};
use super::sink::{CommitFault, TopicSink};
use super::source::TopicSource;
use super::threads::{Scheduler, Timeline, Trap, lock};
use super::world::{Checked, STEP_MS};
use crate::simulation::Outcome;
use crate::simulation::world::quick_directory;

const KEYS: u64 = 5;
/// The longest fault. An append gives up after less than half of it.
const FAULT_MS: u64 = 12_000;
/// Time for all results after the last fault.
const PROGRESS_LIMIT_MS: u64 = 90_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Killed,
    DiesLater,
    Stopped,
    /// It is paused, and a successor starts.
    Zombie,
    /// A successor starts while it runs.
    Rival,
    StoreAway,
    StoreReadOnly,
    StoreSlow,
    RequestsLost,
    CommitFails,
}

const FAULTS: [Fault; 10] = {
    use Fault::*;
    [Killed, DiesLater, Stopped, Zombie, Rival, StoreAway, StoreReadOnly, StoreSlow, RequestsLost, CommitFails]
};

/// Where the state of the application is.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Home {
    Directory,
    /// The directory is needed until a start with the store has succeeded.
    Moving,
    Store,
}

struct Process {
    link: Arc<Link>,
    directory: PathBuf,
    running: OnceLock<Running>,
    exit: OnceLock<Result<()>>,
}

impl Process {
    fn main(&self, has_store: bool, numbers: &Arc<Mutex<Numbers>>) -> Result<()> {
        let (host, time) = (&self.link.host, &self.link.host.time);
        let builder = StreamingContext::builder("simulated")
            .directory(&self.directory)
            .batch_interval(Duration::from_secs(1))
            .checkpoint_interval(Duration::from_secs(1 + time.below(6)))
            .state_backend(StateBackend::Memory)
            .partitions(1)
            .memory(1 << 30)
            .log_segment_bytes(64 << 10)
            .test_hooks(TestHooks { unsaved_limit: time.one_in(8).then_some(Duration::ZERO), ..TestHooks::default() })
            .clock(time.clone());
        let builder = if has_store { builder.store(Client(self.link.clone())) } else { builder };
        // A local log has a real thread, so no seed would determine when it answers.
        let pushes = Pushes::new(host, numbers, has_store && !time.one_in(3));
        let context = simulate(builder, host.clone()).open(|graph| {
            self.describe(graph, pushes);
            Ok(())
        })?;
        let running = begin(context)?;
        host.wait(&|| running.context_state() != ContextState::Initialized, None);
        if running.context_state() == ContextState::Active {
            self.running.get_or_init(|| running.clone());
        }
        host.wait(&|| running.context_state() == ContextState::Stopped, None);
        running.await_termination()
    }

    fn describe(&self, graph: &Graph<'_>, pushes: Pushes) {
        let add = |_: BatchTime, _: &u64, timed: Option<(u64, u64)>, sum: &mut State<'_, u64>| {
            let (number, time_ms) = timed?;
            sum.update(sum.get().unwrap_or(&0) + time_ms);
            Some([number, time_ms, *sum.get()?])
        };
        let encode = |result: &[u64; 3], _: BatchTime, out: &mut Records| {
            out.push(None, Some(result.map(u64::to_le_bytes).as_flattened()));
            Ok::<(), Infallible>(())
        };
        let clock = self.link.clone();
        graph
            .source(INPUT, TopicSource::new(&self.link, INPUT, [0]))
            .union(graph.source("pushes", pushes))
            .map(|record| field(&record, 0))
            .map_recorded("times", |number| *number, move |_| clock.now_ms())
            .map(|(number, time_ms)| (number % KEYS, (number, time_ms)))
            .map_with_state("sums", add)
            .sink_records(OUTPUT, TopicSink::new(&self.link, OUTPUT), encode);
    }
}

struct World {
    /// First, so that the threads end before their directories do.
    scheduler: Scheduler,
    time: Arc<Timeline>,
    servers: Arc<Servers>,
    home: Home,
    /// Oldest first.
    living: Vec<Arc<Process>>,
    /// The directories of dead processes, oldest first.
    unused: Vec<PathBuf>,
    /// When the last fault ends.
    healed_ms: u64,
    numbers: Arc<Mutex<Numbers>>,
    /// The numbers with a result.
    seen: BTreeSet<u64>,
    sums: BTreeMap<u64, u64>,
    outcome: Outcome,
    disks: TempDir,
}

pub(super) fn play(time: &Arc<Timeline>) -> Result<Outcome, String> {
    let (store, requests, scheduler, living, unused, numbers, seen, sums, outcome) = Default::default();
    let servers = Arc::new(Servers { broker: Mutex::new(Broker::new(1)), store, requests });
    let disks = tempfile::tempdir_in(quick_directory()).expect("a temporary directory");
    let (time, home) = (time.clone(), if time.one_in(3) { Home::Directory } else { Home::Store });
    World { scheduler, time, servers, home, living, unused, healed_ms: 0, numbers, seen, sums, outcome, disks }.play()
}

impl World {
    fn play(mut self) -> Result<Outcome, String> {
        self.start();
        if self.home == Home::Directory {
            self.run(self.time.below(8_000))?;
            self.inflict(Fault::Killed);
            self.home = Home::Moving;
            self.run(STEP_MS)?;
        }
        for _ in 0..2 {
            for _ in 0..2 + self.time.below(6) {
                self.inflict(self.time.one_of(&FAULTS).expect("there are faults"));
                self.run(self.time.below(if self.time.one_in(3) { 300 } else { 6_000 }))?;
            }
            self.settle()?;
        }
        let batches = lock(&self.servers.requests).remove("broker: commit").unwrap_or(0);
        Ok(Outcome {
            steps: self.time.steps.load(Ordering::Relaxed),
            batches,
            trace: self.time.trace(),
            ..self.outcome
        })
    }

    /// Starts a process on the last disk, on an outdated one, or on an empty one.
    fn start(&mut self) {
        let number = self.outcome.starts as usize;
        let used = match if self.home == Home::Store { self.time.below(4) } else { 0 } {
            0 => self.unused.pop(),
            1 if !self.unused.is_empty() => Some(self.unused.remove(0)),
            _ => None,
        };
        let directory = used.unwrap_or_else(|| self.disks.path().join(format!("disk-{number}")));
        let disk = directory.file_name().unwrap_or_default();
        self.time.note(&format!("process {number} starts on {disk:?}: {:?}", self.home));
        let link = Link::new(self.scheduler.add(number, &self.time), self.servers.clone(), 0);
        let process = Arc::new(Process { link, directory, running: OnceLock::new(), exit: OnceLock::new() });
        let (own, numbers, has_store) = (process.clone(), self.numbers.clone(), self.home != Home::Directory);
        process.link.host.spawn(move |host| {
            let exit = own.main(has_store, &numbers);
            host.time.note(&format!("exits with {:?}", exit.as_ref().map_err(|error| error.kind())));
            own.exit.get_or_init(|| exit);
            host.kill();
        });
        self.living.push(process);
        self.outcome.starts += 1;
    }

    fn inflict(&mut self, fault: Fault) {
        let process = self.living.last().expect("a dead process is replaced").clone();
        let (link, store) = (process.link.clone(), &self.servers.store);
        let until_ms = self.time.ms() + self.time.below(FAULT_MS);
        self.time.note(&format!("{fault:?} for process {}, until {until_ms} ms", link.host.number));
        self.healed_ms = self.healed_ms.max(until_ms);
        self.outcome.faults += 1;
        match fault {
            Fault::Killed => link.host.kill(),
            Fault::Zombie if self.home == Home::Store => {
                link.host.paused.extend(until_ms);
                self.start();
            }
            Fault::Rival if self.home == Home::Store => self.start(),
            Fault::DiesLater | Fault::Zombie | Fault::Rival => {
                *lock(&link.host.trap) = Some(Trap::Death(self.time.below(60)));
            }
            Fault::Stopped => link.host.spawn(move |host| {
                host.wait(&|| process.running.get().is_some(), None);
                process.running.get().into_iter().for_each(begin_graceful_stop);
            }),
            Fault::StoreAway => store.away.extend(until_ms),
            Fault::StoreReadOnly => store.read_only.extend(until_ms),
            Fault::StoreSlow => store.slow.extend(until_ms),
            Fault::RequestsLost => link.unreliable.extend(until_ms),
            Fault::CommitFails => {
                *lock(&link.commit_fault) = self.time.one_of(&[CommitFault::LeftOpen, CommitFault::AnswerLost]);
            }
        }
    }

    /// Lets time pass, and starts a process whenever none lives.
    fn run(&mut self, time_ms: u64) -> Checked {
        let until_ms = self.time.ms() + time_ms;
        while self.time.ms() < until_ms {
            self.scheduler.run_until(&self.time, until_ms.min(self.time.ms() + STEP_MS));
            lock(&self.time.finding).take().map_or(Ok(()), Err)?;
            for process in self.living.extract_if(.., |process| process.link.host.is_dead()) {
                match process.exit.get() {
                    None => self.outcome.deaths += 1,
                    Some(Err(error)) if needs_person(error.kind()) => {
                        return Err(format!("process {} asks for a person: {error}", process.link.host.number));
                    }
                    Some(_) => {}
                }
                self.unused.push(process.directory.clone());
            }
            match self.living.last() {
                None => self.start(),
                Some(process) if self.home == Home::Moving && process.running.get().is_some() => {
                    self.home = Home::Store
                }
                Some(_) => {}
            }
            self.send();
            self.read()?;
        }
        Ok(())
    }

    fn send(&self) {
        let mut numbers = lock(&self.numbers);
        let number = numbers.take();
        let record = Shuffled { key: Vec::new(), value: number.to_le_bytes().into() };
        lock(&self.servers.broker).partition(INPUT, 0).records.push(record);
        numbers.acknowledged.insert(number);
    }

    fn read(&mut self) -> Checked {
        for record in &lock(&self.servers.broker).partition(OUTPUT, 0).records[self.seen.len()..] {
            let [number, time_ms, sum] = [0, 1, 2].map(|index| field(record, index));
            if !self.seen.insert(number) {
                return Err(format!("record {number} is doubled"));
            }
            let expected = self.sums.insert(number % KEYS, sum).unwrap_or(0) + time_ms;
            if sum != expected {
                return Err(format!("record {number} has the sum {sum} instead of {expected}"));
            }
        }
        Ok(())
    }

    /// Waits until the faults are over, one process is left, and all that was acknowledged has its result.
    fn settle(&mut self) -> Checked {
        self.run(self.healed_ms.saturating_sub(self.time.ms()))?;
        let (since_ms, due) = (self.time.ms(), lock(&self.numbers).acknowledged.clone());
        loop {
            let what = match due.difference(&self.seen).next() {
                Some(number) => format!("record {number} was acknowledged, and has no result"),
                None if self.living.len() > 1 => "a process that was replaced lives on".into(),
                None => return Ok(()),
            };
            if self.time.ms() > since_ms + PROGRESS_LIMIT_MS {
                return Err(what);
            }
            self.run(STEP_MS)?;
        }
    }
}

fn needs_person(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Restore | ErrorKind::Configuration | ErrorKind::Program)
}
