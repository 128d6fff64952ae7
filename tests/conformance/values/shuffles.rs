//! Records that are in a shuffle when their process dies.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use millpond::prelude::*;
use millpond::source::PartitionedSource;
use millpond::{ErrorKind, Result};
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use millpond_testkit::Collection;

use super::types::{Basket, Ordinary, decimal, ordinary};
use super::versions::{Account, Signed, WithDefault, accounts};
use super::{Storable, assert_says};
use crate::cluster::tasks::Lines;
use crate::support::until;

/// Four tasks. Their input is a single line, for which one of them sends all records.
struct Cluster {
    storage: ClusterStorage,
    lines: Lines,
    out: Collection,
    accepts_changes: bool,
}

impl Cluster {
    fn new() -> Self {
        let storage = ClusterStorage { count: 4, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
        let lines = Lines::default();
        lines.write(["send".to_owned()]);
        Cluster { storage, lines, out: Collection::new(), accepts_changes: false }
    }

    /// Returns a cluster whose process has died of the first record that came out of the shuffle.
    fn with<K: Storable, V: Storable>(records: Vec<(K, V)>) -> Self {
        let cluster = Cluster::new();
        let error = cluster.run(records, None).err().expect("it dies");
        assert_says(&format!("{error:#}"), &["dies on purpose"]);
        cluster
    }

    /// Runs a process on a new machine until `count` records are committed, and returns them.
    fn run<K: Storable, V: Storable>(&self, send: Vec<(K, V)>, count: Option<usize>) -> Result<Vec<(K, V)>> {
        let (machine, arrived) = (tempfile::tempdir().expect("a directory"), Arc::new(Mutex::new(Vec::new())));
        let (lines, out, keep) = (self.lines.clone(), self.out.clone(), arrived.clone());
        let builder = StreamingContext::builder("values").directory(machine.path()).batch_interval(milliseconds(20));
        // The sender's batch may be computed again, with the new type.
        let builder = if self.accepts_changes { builder.accept_changed_program() } else { builder };
        let context = builder.threads(2).task_attempts(1).cluster(self.storage.clone()).open(move |graph| {
            let (lines, send, keep) = (lines.clone(), send.clone(), keep.clone());
            let lines = graph.source("lines", PartitionedSource::new("lines", move || Ok(lines.clone())).utf8());
            let arrivals = lines.flat_map(move |_| send.clone()).shuffle("records").map(move |record| {
                count.expect("dies on purpose");
                keep.lock().expect("nobody panicked").push(record);
            });
            arrivals.sink("out", out.sink());
            Ok(())
        });
        let (running, mut ended) = (context?.start()?, None);
        until("the records", || {
            ended =
                running.await_tasks(usize::MAX, Duration::ZERO).err().filter(|error| error.kind() != ErrorKind::Retry);
            ended.is_some() || Some(self.committed().iter().sum()) == count
        });
        ended.map_or_else(|| running.stop(), Err)?;
        Ok(arrived.lock().expect("nobody panicked").clone())
    }

    /// Returns the number of records of each task.
    fn committed(&self) -> [usize; 4] {
        [0, 1, 2, 3]
            .map(|task| self.out.committed(&format!("out/{task}")).iter().map(|batch| batch.records.len()).sum())
    }

    fn assert_has<K: Storable, V: Storable>(&self, expected: Vec<(K, V)>)
    where
        (K, V): PartialEq + Debug,
    {
        let arrived = self.run(expected.clone(), Some(expected.len())).unwrap();
        assert!(expected.iter().all(|record| arrived.contains(record)), "{arrived:#?}");
    }
}

fn numbered<T>(values: Vec<T>) -> Vec<(u64, T)> {
    (0..).zip(values).collect()
}

#[test]
fn ordinary_keys_and_values_reach_the_next_process() {
    let records = || ordinary().into_iter().zip(ordinary()).collect::<Vec<_>>();
    Cluster::with(records()).assert_has(records());
}

#[test]
fn equal_decimals_reach_one_task() {
    let ten = |zeros| Ordinary::Refund(Some(decimal(&format!("10.{}", "0".repeat(zeros)))));
    let cluster = Cluster::new();
    cluster.assert_has((0..20).map(|zeros| (ten(zeros), ten(zeros))).collect());
    assert!(cluster.committed().contains(&20), "{:?}", cluster.committed());
}

#[test]
fn another_shape_is_refused_or_converted() {
    let cluster = Cluster { accepts_changes: true, ..Cluster::with(numbered(accounts::<Account>())) };
    let error = cluster.run(numbered(accounts::<Signed>()), Some(3)).unwrap_err();
    assert_says(&format!("{error:#}"), &["records", "cents: u64", "cents: i64"]);
    assert_eq!(cluster.committed(), [0; 4]);
    cluster.assert_has(numbered(accounts::<WithDefault>()));
}

#[test]
fn a_key_that_would_lose_a_field_inside_a_tagged_enum_is_refused() {
    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    #[serde(tag = "type")]
    enum Payer {
        Card {},
    }
    let keys = vec![(serde_json::json!({"type": "Card", "number": 7}), 1_u64)];
    let cluster = Cluster { accepts_changes: true, ..Cluster::with(keys) };
    let error = cluster.run(vec![(Payer::Card {}, 1_u64)], Some(1)).unwrap_err();
    assert_says(&format!("{error:#}"), &["number", "would be lost"]);
}

#[test]
fn a_rare_value_that_cannot_come_back_is_not_sent() {
    let baskets = numbered([vec![1], vec![], vec![2]].map(|articles| Basket { articles }).into());
    let error = Cluster::new().run(baskets, Some(3)).unwrap_err();
    assert_says(&format!("{error:#}"), &["cannot be stored", "articles"]);
}
