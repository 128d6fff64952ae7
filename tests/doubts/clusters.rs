//! The doubts of clusters and of replays.

use std::ops::Range;

use millpond::prelude::*;
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource, Source, channel};
use millpond::{Feed, Result, RunningCluster, StateBackend};
use millpond_chaos::wait_until;
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;
use millpond_connector::rules::Rules;
use millpond_engine::testing::TestHooks;
use millpond_testkit::Collection;

use crate::harness::{Way, three_ways};
use crate::support::{LIMIT, Outcome};
use crate::topic::Topic;

/// A log with a single record.
struct OnePair;

impl PartitionedLog for OnePair {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(vec!["only".into()])
    }

    fn fetch(&mut self, _: &str, from: i64, _: usize, _: Duration) -> Result<Vec<OwnedRecord>> {
        Ok((from..1).map(|_| OwnedRecord { value: Some("[1,1]".into()), ..OwnedRecord::default() }).collect())
    }

    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        Ok(0..1)
    }
}

fn source() -> impl Source<Item = (u64, u64)> {
    PartitionedSource::new("pairs", || Ok(OnePair)).json()
}

type Pairs<'g> = DStream<'g, (u64, u64)>;

fn summed(pairs: Pairs<'_>) -> Pairs<'_> {
    pairs.fold_state("sums", 0, |sum, one| sum + one)
}

/// Runs each version on a new machine until there is output, and kills it. The program gets the number of the run.
fn run(way: Way, tasks: u32, versions: &[&str], program: for<'g> fn(&Graph<'g>, u64) -> Pairs<'g>) -> Outcome {
    let mut storage = ClusterStorage { count: tasks, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) };
    let (out, mut doubts) = (Collection::new(), Vec::new());
    for (number, version) in (0..).zip(versions) {
        storage.member.program_version = Some((*version).into());
        storage.member.heartbeat_timeout = Some(seconds(1));
        let (disk, sink) = (tempfile::tempdir().unwrap(), out.clone());
        let context = way
            .apply(StreamingContext::builder("app"))
            .directory(disk.path())
            .batch_interval(milliseconds(50))
            .checkpoint_interval(minutes(60))
            .state_backend(StateBackend::Memory)
            .partitions(2)
            .test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() })
            .cluster(storage.clone())
            .open(move |graph| {
                program(graph, number).sink("out", sink.sink());
                Ok(())
            });
        let running = context?.start()?;
        running.await_tasks(tasks as usize, LIMIT)?;
        let has_output = |sink: &&str| out.committed(sink).iter().any(|batch| !batch.records.is_empty());
        wait_until(LIMIT, "output", || Ok(["out", "out/0", "out/1"].into_iter().find(has_output))).unwrap();
        for task in running.tasks().values() {
            task.await_committed(task.progress().planned + milliseconds(50), LIMIT)?;
        }
        running.stop()?;
        doubts = running.doubts();
    }
    Ok((doubts, String::new()))
}

/// A process describes its pipeline once for itself, and once for each of its two tasks.
const DESCRIPTIONS: u64 = 3;

#[test]
fn partial_results() {
    three_ways(Doubt::PARTIAL_RESULTS, "in.reduce_by_key", DESCRIPTIONS, |way| {
        run(way, 2, &["one"], |graph, _| {
            summed(graph.source("in", source()).reduce_by_key(|a, b| a + b).map_values(|sum| sum * sum).shuffle("keys"))
        })
    });
}

#[test]
fn a_shuffle_hides_no_filter_of_results_from_a_table() {
    three_ways(Doubt::FILTERED_RESULTS, "large", DESCRIPTIONS, |way| {
        run(way, 2, &["one"], |graph, _| {
            let large = summed(graph.source("in", source()).shuffle("keys")).filter(|(_, sum)| *sum > 0);
            large.shuffle("again").into_table("large").updates().map_values(Option::unwrap_or_default)
        })
    });
}

#[test]
fn repeated_records() {
    three_ways(Doubt::REPEATED_RECORDS, "in", DESCRIPTIONS, |way| {
        run(way, 2, &["one"], |graph, _| graph.source_for_every_task("in", source()).shuffle("keys"))
    });
}

#[test]
fn changed_key_function() {
    three_ways(Doubt::CHANGED_KEY_FUNCTION, "sums", 2, |way| {
        run(way, 2, &["one", "two"], |graph, _| {
            summed(graph.source("in", source()).shuffle("keys").map(|pair| pair).per_task())
        })
    });
}

#[test]
fn replay_by_other_rules() {
    three_ways(Doubt::REPLAY_BY_OTHER_RULES, "out", 1, |way| {
        run(way, 1, &["one", "one"], |graph, release| {
            graph.source("in", source()).map_values(move |_| {
                Rules::NEWEST.cannot_keep("a parser is corrected");
                release
            })
        })
    });
}

#[test]
fn replay_on_other_cpu() {
    three_ways(Doubt::REPLAY_ON_OTHER_CPU, "out", 1, |way| {
        run(way, 1, &["one", "one"], |graph, cpu| {
            let network = graph.source("in", source()).global_state("network", "", 0_u64, |_, _, _| Ok(Some(1)));
            network.machine_dependent().changes().map(move |key| (key, cpu))
        })
    });
}

#[test]
fn changed_steps() {
    three_ways(Doubt::CHANGED_STEPS, "keys", 1, |way| {
        let mut storage = two_tasks();
        let out = Collection::new();
        let mut run = |tasks, has_filter: bool| {
            storage.only = Some(tasks);
            let (topic, sink) = (Topic::default(), out.clone());
            (0..20).for_each(|key| topic.add(&[key], format!("[{key},1]").into()));
            let describe = move |graph: &Graph<'_>| {
                let pairs: Pairs<'_> = graph.source("in", topic.reader().json());
                let pairs = if has_filter { pairs.filter(|pair| pair.1 > 0) } else { pairs };
                summed(pairs.shuffle("keys")).sink("out", sink.sink());
            };
            with_process(way, &storage, describe, |_| {
                wait_until(LIMIT, "output", || {
                    Ok(["out/0", "out/1"].iter().all(|sink| !out.committed(sink).is_empty()).then_some(()))
                })
                .unwrap();
            })
        };
        run(0..2, false)?;
        run(0..1, true)
    });
}

fn two_tasks() -> ClusterStorage {
    ClusterStorage { count: 2, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) }
}

/// Uses a process on a new machine, and kills it.
fn with_process<T>(
    way: Way,
    storage: &ClusterStorage,
    describe: impl Fn(&Graph<'_>) + Send + Sync + 'static,
    work: impl FnOnce(&RunningCluster) -> T,
) -> Result<(Vec<millpond::RaisedDoubt>, T)> {
    let disk = tempfile::tempdir().unwrap();
    let builder = way.apply(StreamingContext::builder("app")).directory(disk.path()).batch_interval(milliseconds(50));
    let builder = builder.checkpoint_interval(minutes(60)).state_backend(StateBackend::Memory).partitions(2);
    let builder = builder.test_hooks(TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() });
    let context = builder.cluster(storage.clone()).open(move |graph| {
        describe(graph);
        Ok(())
    });
    let running = context?.start()?;
    running.await_tasks(storage.only.clone().unwrap_or(0..storage.count).len(), LIMIT)?;
    let result = work(&running);
    running.stop().map(|()| (running.doubts(), result))
}

#[test]
fn unordered_pushes() {
    let partitions = three_ways(Doubt::UNORDERED_PUSHES, "in", DESCRIPTIONS, |way| {
        let (storage, topic, out) = (two_tasks(), Topic::default(), Collection::new());
        let push = || {
            let (pusher, source) = channel::<u64>();
            let (source, out) = (source.through(topic.clone()), out.clone());
            let describe = move |graph: &Graph<'_>| graph.source("in", source.clone()).sink("out", out.sink());
            with_process(way, &storage, describe, |_| pusher.push_blocking(1).map(|()| topic.used()).unwrap())
        };
        push().and_then(|_| push())
    });
    assert_eq!(partitions, (2, Some(1)));
}

#[test]
fn partial_feed() {
    let run = |way, is_meant: bool| {
        let describe = move |graph: &Graph<'_>| {
            let sums = summed(graph.source("in", source()).shuffle("keys"));
            if is_meant { sums.per_task() } else { sums }.publish(&Feed::new(1));
        };
        with_process(way, &two_tasks(), describe, |_| ())
    };
    three_ways(Doubt::PARTIAL_FEED, "sums", DESCRIPTIONS, |way| run(way, false));
    run(Way::With, true).unwrap();
}

#[test]
fn mixed_read() {
    three_ways(Doubt::MIXED_READ, "sums", 1, |way| {
        let out = Collection::new();
        let describe =
            move |graph: &Graph<'_>| summed(graph.source("in", source()).shuffle("keys")).sink("out", out.sink());
        with_process(way, &two_tasks(), describe, |running| {
            let sums = running.state::<u64, u64>("sums").unwrap();
            wait_until(LIMIT, "the sum", || Ok(sums.get_many(&[1, 1]).unwrap()[0])).unwrap();
            assert_eq!(sums.get_many(&Vec::from_iter(0..20)).unwrap()[..3], [None, Some(1), None]);
        })
    });
}
