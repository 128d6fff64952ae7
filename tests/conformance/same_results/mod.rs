//! A program gives the same results with several tasks as in one context. All tasks share a manual clock.

mod cases;
mod migration;
mod random;
mod table_joins;
mod tables;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use millpond::StateBackend;
use millpond::prelude::*;
use millpond::rate::{Backpressure, RateEstimator};
use millpond::source::PartitionedSource;
use millpond_connector::clock::Clock;
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use millpond_testkit::{Collection, ManualClock};
use tempfile::TempDir;

use crate::cluster::event_time::Clicks;
use crate::support::{LIMIT, until};
use millpond::extend::OneTask;

const PARTITIONS: u64 = 10;

type Pair = (u64, u64);
type Pairs<'g> = DStream<'g, Pair>;
type Program = dyn for<'g> Fn(Pairs<'g>, &Collection) -> Pairs<'g> + Send + Sync;

fn add(a: u64, b: u64) -> u64 {
    a + b
}

fn storage(count: u32) -> ClusterStorage {
    ClusterStorage { count, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) }
}

fn id_of(storage: &ClusterStorage) -> String {
    format!("in-{}-tasks", storage.count)
}

struct Unchanged;

impl RateEstimator for Unchanged {
    fn compute(&mut self, _: i64, _: i64, _: i64, _: i64) -> Option<f64> {
        None
    }
}

/// The sink `read` has its input, and `out` has the result of its program.
struct Application {
    running: BTreeMap<u32, (Running, Arc<TempDir>)>,
    /// It has no tasks if there is no cluster.
    storage: ClusterStorage,
    clock: Arc<ManualClock>,
    /// Records per batch, for the input and for each shuffle.
    rate: u64,
    settings: fn(millpond::Builder) -> millpond::Builder,
    input: Clicks,
    out: Collection,
    program: Arc<Program>,
}

impl Drop for Application {
    fn drop(&mut self) {
        self.running.values().for_each(|(running, _)| drop(running.stop()));
    }
}

impl Application {
    fn new(
        count: u32,
        rate: u64,
        program: impl for<'g> Fn(Pairs<'g>, &Collection) -> Pairs<'g> + Send + Sync + 'static,
    ) -> Self {
        Application {
            running: BTreeMap::new(),
            storage: storage(count),
            clock: Arc::new(ManualClock::at_ms(1_005_000)),
            rate,
            settings: |builder| builder,
            input: Clicks::of((0..PARTITIONS).map(|number| format!("in-{number}"))),
            out: Collection::new(),
            program: Arc::new(program),
        }
    }

    fn builder(&self, machine: &TempDir) -> millpond::Builder {
        let builder = StreamingContext::builder(&id_of(&self.storage)).directory(machine.path());
        let rate = Backpressure::estimators(|_, _| Ok(Box::new(Unchanged))).initial_rate(self.rate as f64);
        (self.settings)(builder)
            .clock(self.clock.clone())
            .state_backend(StateBackend::Memory)
            .threads(1)
            .partitions(2)
            .backpressure(rate)
    }

    fn pipeline(&self) -> impl Fn(&Graph<'_>) -> millpond::Result<()> + use<> {
        let (input, out, program) = (self.input.clone(), self.out.clone(), self.program.clone());
        move |graph| {
            let input = input.clone();
            let pairs = graph.source("in", PartitionedSource::new("in", move || Ok(input.clone())).json());
            program(pairs.clone(), &out).sink("out", out.sink());
            pairs.sink("read", out.sink());
            Ok(())
        }
    }

    fn open(&self, task: u32, machine: &TempDir) -> millpond::Result<StreamingContext> {
        let mut builder = self.builder(machine);
        if self.storage.count > 0 {
            builder = builder.one_task(self.storage.of_task(&id_of(&self.storage), task));
        }
        builder.open(self.pipeline())
    }

    /// Starts tasks on new machines. Those that run already end without a checkpoint.
    fn start(&mut self, tasks: Range<u32>) {
        for task in tasks {
            self.lose(task);
            let machine = Arc::new(TempDir::new().unwrap());
            let running = self.open(task, &machine).unwrap().start().unwrap();
            self.running.insert(task, (running, machine));
        }
    }

    fn lose(&mut self, task: u32) {
        if let Some((running, _machine)) = self.running.remove(&task) {
            running.stop().unwrap();
        }
    }

    /// Adds pairs to the partitions in turn.
    fn write(&self, pairs: impl IntoIterator<Item = Pair>) {
        (0..).zip(pairs).for_each(|(number, pair)| self.input.add(&format!("in-{}", number % PARTITIONS), pair));
    }

    fn tick(&self, batches: usize) {
        for _ in 0..batches {
            self.clock.advance(seconds(1));
            let now = BatchTime::from_ms(self.clock.now_ms());
            self.running.values().for_each(|(running, _)| running.await_committed(now, LIMIT).unwrap());
        }
    }

    fn tick_until(&self, what: &str, holds: impl Fn() -> bool) {
        until(what, || {
            self.tick(1);
            holds()
        });
    }

    /// Returns the records of a sink in all tasks, by the time of their batch.
    fn batches(&self, sink: &str) -> BTreeMap<u64, Vec<Pair>> {
        let names = (0..self.storage.count).map(|task| format!("{sink}/{task}")).chain([sink.to_owned()]);
        let mut batches = BTreeMap::<_, Vec<_>>::new();
        for batch in names.flat_map(|name| self.out.committed(&name)) {
            for record in batch.records {
                let pair = serde_json::from_slice(&record.value.unwrap()).unwrap();
                batches.entry(batch.batch.as_ms()).or_default().push(pair);
            }
        }
        batches
    }

    fn output(&self, sink: &str) -> Vec<Pair> {
        let mut pairs: Vec<Pair> = self.batches(sink).into_values().flatten().collect();
        pairs.sort_unstable();
        pairs
    }

    fn await_output(&self, sink: &str, count: usize) -> Vec<Pair> {
        self.tick_until(sink, || self.output(sink).len() >= count);
        self.output(sink)
    }
}
