//! An application grows from a directory to a store and to a cluster, and is deployed there.
//!
//! - `whole_way` takes the random pipelines of `branches` through all stages; `inputs` and `topic` feed them
//! - `service` has drains, savepoints, ordered pushes and peers

mod branches;
mod inputs;
mod service;
mod topic;
mod whole_way;

use std::hash::{DefaultHasher, Hasher};

use millpond::cluster_storage::{ClusterStorage, MemoryTasks};
use millpond::files::MemoryFiles;
use millpond::prelude::*;
use millpond_testkit::Collection;

const LIMIT: Duration = Duration::from_secs(60);
/// Records with numbers from here on close all earlier windows of event time.
const END: u64 = 100_000;

type Pair = (String, u64);
type Pairs<'g> = DStream<'g, Pair>;

fn storage(count: u32, files: MemoryFiles) -> ClusterStorage {
    ClusterStorage { count, ..ClusterStorage::new(MemoryTasks::new(), files) }
}

/// Returns the records of a sink in all tasks, oldest first.
fn output(out: &Collection, sink: &str) -> Vec<Pair> {
    let names = (0..topic::PARTITIONS).map(|task| format!("{sink}/{task}")).chain([sink.to_owned()]);
    let mut batches = Vec::from_iter(names.flat_map(|name| out.committed(&name)));
    batches.sort_by_key(|batch| batch.batch);
    let records = batches.into_iter().flat_map(|batch| batch.records);
    records.map(|record| serde_json::from_slice(&record.value.unwrap()).unwrap()).collect()
}

fn add(a: u64, b: u64) -> u64 {
    a + b
}

/// Random numbers from a seed.
struct Dice(DefaultHasher);

impl Dice {
    fn new(seed: u64) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(seed);
        Dice(hasher)
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.0.write_u8(0);
        self.0.finish() % limit
    }

    fn one_of<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len() as u64) as usize]
    }
}
