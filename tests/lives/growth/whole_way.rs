//! From a directory to a store, to a cluster, to more tasks, to fewer and to one, with kills and lost disks at each stage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use millpond::source::{Pusher, channel};
use millpond::{Builder, Running, StateBackend};
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::cluster::task_of_record_key;
use millpond_test_support::{repetitions, seed};
use millpond_testkit::ManualClock;
use tempfile::TempDir;

use super::branches::{self, Bank, Branch, LONGEST_SLIDE, Operator, is_charged};
use super::inputs::{Inputs, Streams};
use super::topic::PARTITIONS;
use super::*;

/// Later than the times that the system gives to files.
const START_MS: u64 = 4_000_000_000_000;
/// The last records get this many batches to leave all windows, however slow the machine is.
const LEAST_BATCHES: u64 = 50;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    Directory,
    Store,
    Tasks(u32),
}

/// A process compares its wall clock with that of the others, so only batches follow the test.
struct ManualBatches(Arc<ManualClock>);

impl Clock for ManualBatches {
    fn now_ms(&self) -> u64 {
        self.0.now_ms()
    }
    fn wall_ms(&self) -> u64 {
        SystemClock::new().wall_ms()
    }
    fn until(&self, _: u64) -> Option<Duration> {
        None
    }
    fn on_change(&self, wake: Box<dyn Fn() + Send + Sync>) {
        self.0.on_change(wake);
    }
}

/// Dropping it is like a kill.
enum Process {
    Alone(Running),
    Member(Running),
}

impl Process {
    fn tasks(&self) -> Vec<Running> {
        match self {
            Process::Alone(running) => vec![running.clone()],
            Process::Member(running) => running.tasks().into_values().collect(),
        }
    }

    fn stop_gracefully(self) {
        match &self {
            Process::Alone(running) => running.stop_gracefully().unwrap(),
            Process::Member(running) => running.stop_gracefully().unwrap(),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let outcome = match self {
            Process::Alone(running) => running.stop(),
            Process::Member(running) => running.stop(),
        };
        assert!(outcome.is_ok() || std::thread::panicking(), "{outcome:?}");
    }
}

struct Application {
    processes: Vec<Process>,
    pusher: Pusher<Pair>,
    branches: Vec<Branch>,
    partitions: usize,
    clock: Arc<ManualClock>,
    inputs: Arc<Inputs>,
    bank: Arc<Mutex<Bank>>,
    /// Calls stay open at a graceful stop too, and not only at kills. It waits half of its time for them.
    leaves_calls_open: bool,
    drains: bool,
    store: MemoryFiles,
    /// Each rescale begins another application, with its id, storage and output.
    generations: Vec<(String, ClusterStorage, Collection)>,
    disks: TempDir,
    written: Vec<Pair>,
}

impl Application {
    fn new(branches: &[Branch], dice: &mut Dice) -> Self {
        let store = MemoryFiles::new();
        Application {
            processes: Vec::new(),
            pusher: channel().0,
            branches: branches.into(),
            partitions: 1 << dice.below(2),
            clock: Arc::new(ManualClock::at_ms(START_MS + 1000 * dice.below(12))),
            inputs: Arc::new(Inputs::new()),
            bank: Arc::default(),
            generations: vec![("shop".into(), storage(1, store.clone()), Collection::new())],
            leaves_calls_open: false,
            drains: false,
            store,
            disks: TempDir::new().unwrap(),
            written: Vec::new(),
        }
    }

    fn builder(&self, id: &str, machine: u32) -> Builder {
        StreamingContext::builder(id)
            .directory(self.disks.path().join(format!("{id}-{machine}")))
            .clock(Arc::new(ManualBatches(self.clock.clone())))
            .checkpoint_interval(seconds(4))
            .graceful_stop_timeout(if self.leaves_calls_open { seconds(10) } else { LIMIT })
            .log_segment_bytes(1 << 20)
            .state_backend(StateBackend::Memory)
            .threads(1)
            .partitions(self.partitions)
    }

    fn start(&mut self, stage: Stage) {
        self.try_start(stage).unwrap();
    }

    /// Several tasks get two processes.
    fn try_start(&mut self, stage: Stage) -> millpond::Result<()> {
        let ((id, storage, out), former) = self.generations.split_last().unwrap();
        let (branches, bank, out) = (self.branches.clone(), self.bank.clone(), out.clone());
        let describe = move |streams: Streams<'_>| {
            branches.iter().for_each(|branch| branch.apply(&streams, &bank).sink(&branch.sink(), out.sink()));
            Ok(())
        };
        let pushes;
        (self.pusher, pushes) = channel();
        let Stage::Tasks(count) = stage else {
            let builder = self.builder(id, 0);
            let builder = if stage == Stage::Store { builder.store(self.store.clone()) } else { builder };
            let context = builder.open(|graph| describe(self.inputs.read(graph, pushes, false)));
            self.processes.push(Process::Alone(context?.start()?));
            return Ok(());
        };
        let pushes = pushes.order_by(|pair| pair.0.clone()).through(self.inputs.pushed.clone());
        for tasks in [0..count / 2, count / 2..count].into_iter().filter(|tasks| !tasks.is_empty()) {
            let mut storage = ClusterStorage { only: Some(tasks.clone()), ..storage.clone() };
            storage.member.heartbeat_timeout = Some(seconds(1));
            let mut builder = self.builder(id, tasks.start).cluster(storage);
            if let Some((id, storage, _)) = former.last() {
                builder = builder.rescale_from(id, storage.clone());
            }
            if self.drains {
                builder = builder.draining();
            }
            let (describe, inputs, pushes) = (describe.clone(), self.inputs.clone(), pushes.clone());
            let context = builder.open(move |graph| describe(inputs.read(graph, pushes.clone(), true)));
            let running = context?.start()?;
            running.await_tasks(tasks.len(), LIMIT)?;
            self.processes.push(Process::Member(running));
        }
        Ok(())
    }

    fn rescale(&mut self, count: u32) {
        self.generations.push((format!("shop-to-{count}"), storage(count, MemoryFiles::new()), Collection::new()));
    }

    /// Follows the advice of the refusal until a single task can continue these.
    fn drain_into_one(&mut self, count: u32) {
        for _ in 0..10 {
            self.rescale(1);
            let Err(refusal) = self.try_start(Stage::Tasks(1)) else { return self.processes.clear() };
            assert!(refusal.to_string().contains("draining"), "{refusal}");
            self.generations.pop();
            self.drains = true;
            self.start(Stage::Tasks(count));
            (0..5).for_each(|_| self.tick());
            self.processes.drain(..).for_each(Process::stop_gracefully);
            self.drains = false;
        }
        panic!("the shuffles do not run empty");
    }

    fn write(&mut self, pair: Pair) {
        self.inputs.write(&pair, &self.pusher, self.clock.now_ms());
        self.written.push(pair);
    }

    fn tick(&self) {
        self.clock.advance(seconds(1));
        let now = BatchTime::from_ms(self.clock.now_ms());
        self.processes.iter().flat_map(Process::tasks).for_each(|task| task.await_committed(now, LIMIT).unwrap());
    }

    /// Computes up to two batches, and leaves the input for another.
    fn work(&mut self, dice: &mut Dice) {
        let keys = keys();
        for left in (0..=dice.below(3)).rev() {
            (0..8).for_each(|_| self.write((dice.one_of(&keys).clone(), self.written.len() as u64 + 1)));
            if left > 0 {
                self.tick();
            }
        }
    }

    fn pass(&mut self, stage: Stage, dice: &mut Dice) {
        println!("{stage:?} after record {} at {}", self.written.len(), self.clock.now_ms());
        if let Stage::Tasks(count @ 2..) = stage {
            self.rescale(count);
        }
        self.bank.lock().unwrap().answers_up_to = self.written.len() as u64 / 2;
        let loses_first = dice.below(2) == 0;
        for loses_disks in [loses_first, !loses_first] {
            self.start(stage);
            self.work(dice);
            // The kill meets a batch that has just begun.
            self.clock.advance(seconds(dice.below(2)));
            self.processes.clear();
            if loses_disks && stage != Stage::Directory {
                self.disks = TempDir::new().unwrap();
            }
        }
        if !self.leaves_calls_open {
            self.bank.lock().unwrap().answers_up_to = u64::MAX;
        }
        self.start(stage);
        // Tasks stop at different batches, and with records on their way.
        while !self.processes.is_empty() {
            self.work(dice);
            self.processes.remove(dice.below(self.processes.len() as u64) as usize).stop_gracefully();
        }
        if stage != Stage::Directory && dice.below(2) == 0 {
            self.disks = TempDir::new().unwrap();
        }
        self.clock.advance(seconds(dice.below(4)));
    }

    fn finish(&mut self, stage: Stage, pairs: impl IntoIterator<Item = Pair>) {
        self.bank.lock().unwrap().answers_up_to = u64::MAX;
        self.start(stage);
        pairs.into_iter().for_each(|pair| self.write(pair));
    }

    fn digest(&self, branch: Branch) -> BTreeMap<String, u64> {
        branch.digest(self.generations.iter().flat_map(|(.., out)| output(out, &branch.sink())))
    }

    fn differences(&self, undisturbed: &Application) -> Vec<String> {
        let differs = |branch: &Branch| {
            let (found, expected) = (self.digest(*branch), undisturbed.digest(*branch));
            let least = match branch.operator {
                Operator::Records | Operator::Numbered | Operator::TimedOut => self.written.len(),
                Operator::Charged => self.written.iter().filter(|pair| is_charged(pair)).count(),
                _ => 1,
            };
            let keys = BTreeSet::from_iter(found.keys().chain(expected.keys())).into_iter();
            let both = keys.map(|key| (key, found.get(key), expected.get(key)));
            let wrong = Vec::from_iter(both.filter(|(_, found, expected)| found != expected).take(8));
            (!wrong.is_empty() || found.len() < least)
                .then(|| format!("{branch:?} has {} of {} results: {wrong:?}", found.len(), expected.len()))
        };
        self.branches.iter().filter_map(differs).collect()
    }
}

/// Returns two keys of each partition.
pub(super) fn keys() -> Vec<String> {
    let of = |partition| {
        let all = (0..).map(|number: u32| format!("k{number}"));
        all.filter(move |key| task_of_record_key(key.as_bytes(), PARTITIONS) == partition).take(2)
    };
    (0..PARTITIONS).flat_map(of).collect()
}

fn grow(dice: &mut Dice, has_only_calls: bool) {
    let mut branches = branches::random(dice);
    branches.retain(|branch| !has_only_calls || matches!(branch.operator, Operator::Records | Operator::Charged));
    let (more, fewer) = *dice.one_of(&[(3, 2), (4, 2), (4, 3)]);
    let (mut grown, mut undisturbed) = (Application::new(&branches, dice), Application::new(&branches, dice));
    for stage in [Stage::Directory, Stage::Store, Stage::Tasks(1), Stage::Tasks(more), Stage::Tasks(fewer)] {
        grown.leaves_calls_open =
            has_only_calls && [Stage::Store, Stage::Tasks(1), Stage::Tasks(more)].contains(&stage);
        grown.pass(stage, dice);
    }
    let last = *dice.one_of(&[fewer, 1]);
    if last == 1 {
        grown.drain_into_one(fewer);
        grown.pass(Stage::Tasks(1), dice);
    }
    grown.finish(Stage::Tasks(last), keys().into_iter().zip(END..));
    undisturbed.finish(Stage::Directory, grown.written.clone());
    let (since, mut batches, mut equal_batches) = (Instant::now(), 0, 0);
    while equal_batches < 2 * LONGEST_SLIDE {
        grown.tick();
        undisturbed.tick();
        batches += 1;
        let differences = grown.differences(&undisturbed);
        assert!(
            differences.is_empty() || batches < LEAST_BATCHES || since.elapsed() < LIMIT,
            "{}",
            differences.join("\n")
        );
        equal_batches = if differences.is_empty() { equal_batches + 1 } else { 0 };
    }
    let ids = grown.bank.lock().unwrap().ids.clone();
    let charged = grown.written.iter().filter(|pair| is_charged(pair)).count();
    assert_eq!([ids.len(), BTreeSet::from_iter(ids.iter().map(|(_, id)| id)).len()], [charged; 2], "{ids:?}");
}

#[test]
fn a_random_pipeline_that_grows_has_the_results_of_one_undisturbed_process() {
    let first = seed();
    for seed in (0..repetitions(1)).map(|number| first.wrapping_add(number.into())) {
        println!("the pipeline of MILLPOND_SEED={seed}");
        grow(&mut Dice::new(seed), false);
    }
}

#[test]
fn calls_that_stay_open_while_an_application_grows_keep_their_ids_and_have_one_outcome() {
    grow(&mut Dice::new(seed()), true);
}

/// With this seed, the inbox of a gather has its records in one row, and no ledger.
#[test]
fn records_that_a_rescale_has_left_in_an_inbox_are_drained_before_a_single_task_continues() {
    grow(&mut Dice::new(2_815_517_052_475_536_744), false);
}

/// With this seed, the single task stops before it has planned a record of its receiver's topic.
#[test]
fn a_receiver_that_still_has_its_positions_from_before_the_cluster_is_rescaled() {
    grow(&mut Dice::new(2_826_002_752_901_395_550), false);
}
