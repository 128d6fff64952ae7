//! Kills, failed tasks, wrong parameters, and clusters.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use millpond::StreamingContext;
use millpond::cluster_storage::{ClusterStorage, MemoryTasks};
use millpond::files::MemoryFiles;
use millpond::prelude::*;
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource, Queue};
use millpond_graph::{Edge, EdgeStream, Merge, PageRank};
use millpond_testkit::{Collection, KillTest};
use tempfile::TempDir;

use crate::{ALGORITHMS, Pond, algorithm, collect, json, random_edge, source};

#[test]
fn kills_change_no_bit_of_any_graph_algorithm() {
    let test = KillTest::new("failures::kills_change_no_bit_of_any_graph_algorithm", |numbers, out| {
        // The vertices move on, so components keep merging however long the test runs.
        let edges = numbers.map(|n| {
            let Edge(from, to) = random_edge(n, 30);
            Edge(from + n as u32 / 2, to + n as u32 / 2)
        });
        for name in ALGORITHMS {
            algorithm(name, edges.clone()).sink(&format!("{name}-out"), FileSink::text(out.join(name)));
        }
    });
    let output = test.batch_records(60).run().unwrap();
    assert!(ALGORITHMS.iter().all(|name| !output[*name].is_empty()));
}

#[test]
fn a_retried_task_finds_the_table_as_it_was() {
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);
    let mut pond = Pond::new(|edges| {
        let fail_once = |_: &String| assert!(HAS_FAILED.swap(true, Ordering::Relaxed), "on purpose");
        collect("growing", algorithm("growing", edges).inspect(fail_once));
    });
    assert_eq!(pond.batch((0..50).map(|n| Edge(n, n + 1))).results::<Merge<u32>>("growing").len(), 50);
}

#[test]
fn open_refuses_wrong_windows_and_dampings() {
    let place = tempfile::tempdir().unwrap();
    let opened = StreamingContext::builder("wrong").directory(place.path()).batch_interval(seconds(1)).open(|graph| {
        let (edges, rank) = (source(graph, &Queue::new()), PageRank::new().damping(f64::NAN));
        collect("a", json(edges.clone().components_by_window("a", seconds(3), seconds(2))));
        collect("b", json(edges.clone().components_by_window("b", seconds(3), seconds(0))));
        collect("c", json(edges.page_rank_by_window("c", rank, seconds(1), seconds(1))));
        Ok(())
    });
    let error = opened.unwrap_err().to_string();
    for part in ["the length of `a` is 3s", "the length of `b` is 3s", "`c` is PageRank with damping NaN"] {
        assert!(error.contains(part), "{error}");
    }
}

/// Eight partitions. Each has its number as its only record.
struct Numbers;

impl PartitionedLog for Numbers {
    fn partitions(&mut self) -> millpond::Result<Vec<String>> {
        Ok((0..8).map(|number| number.to_string()).collect())
    }

    fn fetch(&mut self, partition: &str, from: i64, _: usize, _: Duration) -> millpond::Result<Vec<OwnedRecord>> {
        Ok(Vec::from_iter((from == 0).then(|| OwnedRecord { value: Some(partition.into()), ..OwnedRecord::default() })))
    }

    fn ends(&mut self, _: &str) -> millpond::Result<Range<i64>> {
        Ok(0..1)
    }
}

/// Opens three tasks that share the edges of a path.
fn cluster(place: &TempDir, name: &'static str, gathers: bool, out: Collection) -> millpond::Result<StreamingContext> {
    let storage = ClusterStorage { count: 3, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
    let builder = StreamingContext::builder("path").directory(place.path()).batch_interval(milliseconds(100));
    builder.cluster(storage).open(move |graph| {
        let numbers = graph.source("numbers", PartitionedSource::new("numbers", || Ok(Numbers)).utf8());
        let edges = numbers.map(|text: String| text.parse().map(|n| Edge(n, n + 1)).unwrap());
        algorithm(name, if gathers { edges.gather("all") } else { edges }).sink("out", out.sink());
        Ok(())
    })
}

#[test]
fn a_cluster_refuses_each_graph_algorithm_without_gather() {
    for name in ALGORITHMS {
        let open = |gathers| cluster(&tempfile::tempdir().unwrap(), name, gathers, Collection::new()).map(drop);
        let error = open(false).unwrap_err().to_string();
        assert!(error.contains("Add a line before it: .gather(\"all\")") && !error.contains("shuffle"), "{error}");
        open(true).unwrap();
    }
}

#[test]
fn gathered_components_join_the_edges_of_all_tasks() {
    let (place, out) = (tempfile::tempdir().unwrap(), Collection::new());
    let running = cluster(&place, "growing", true, out.clone()).unwrap().start().unwrap();
    let merges = |sink| Vec::from_iter(out.committed(sink).into_iter().flat_map(|batch| batch.records));
    let began = Instant::now();
    while merges("out/0").len() < 8 {
        assert!(began.elapsed() < minutes(3), "only {:?}", merges("out/0"));
        std::thread::sleep(milliseconds(20));
    }
    running.stop().unwrap();
    let last: String = serde_json::from_slice(merges("out/0")[7].value.as_ref().unwrap()).unwrap();
    assert!(last.ends_with(r#""name":0,"size":9}"#), "{last}");
    assert!(merges("out/1").is_empty() && merges("out/2").is_empty());
}
