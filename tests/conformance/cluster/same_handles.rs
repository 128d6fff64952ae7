//! A service uses the same handles with and without a cluster.

use std::sync::mpsc::{Sender, channel};

use millpond::listen::{BatchInfo, StreamingListener};
use millpond::prelude::*;
use millpond::source::PartitionedSource;
use millpond::state::LiveState;
use millpond::{ContextState, Result};
use millpond_connector::block_on;
use millpond_connector::cluster::{ClusterStorage, MemoryTasks};
use millpond_connector::files::MemoryFiles;

use super::tasks::Lines;
use crate::support::LIMIT;

struct Records(Sender<u64>);

impl StreamingListener for Records {
    fn on_batch_completed(&mut self, batch: &BatchInfo) {
        let _ = self.0.send(batch.records());
    }
}

fn describe(graph: &Graph<'_>, lines: Lines) -> Result<()> {
    let seen = graph.accumulator("seen");
    let words = graph.source("words", PartitionedSource::new("words", move || Ok(lines.clone())).utf8());
    let ones = words.map(move |word: String| {
        seen.add(1);
        (word, 1_u64)
    });
    let _ = ones.shuffle("by-word").fold_state("counts", 0, |total, one| total + one).served();
    Ok(())
}

fn serve(context: StreamingContext, lines: &Lines, tasks: usize) {
    let running: Running = context.start().unwrap();
    let (heard, records) = channel();
    running.add_listener(Records(heard)).unwrap();
    running.await_tasks(tasks, LIMIT).unwrap();
    running.await_ready(LIMIT).unwrap();
    assert_eq!((running.context_state(), running.tasks().len()), (ContextState::Active, tasks));
    assert!(running.graph().iter().any(|part| &*part.name == "counts"));

    lines.write(["ant", "bee", "bat", "bee", "cow"].map(String::from));
    while records.recv_timeout(LIMIT).expect("a batch") == 0 {}
    let counts: LiveState<String, u64> = running.state("counts").unwrap();
    let since = std::time::Instant::now();
    while *counts.get_many(["ant", "bee", "bat", "cow", "owl"]).unwrap() != [Some(1), Some(2), Some(1), Some(1), None] {
        assert!(since.elapsed() < LIMIT, "the words are not counted");
        records.recv_timeout(LIMIT).expect("a batch");
    }
    assert_eq!(*block_on(counts.get_many_async(["cow", "bee"])).unwrap(), [Some(1), Some(2)]);
    assert_eq!((block_on(counts.get_async("bee")).unwrap(), counts.owner_of("bee").unwrap()), (Some(2), None));

    let newest = running.tasks().values().map(|task| task.progress().committed).max().unwrap();
    running.await_checkpoint(newest, LIMIT).unwrap();
    assert!(running.progress().committed >= newest);
    assert_eq!(running.accumulators()["seen"], 5);
    let mut found = counts.scan().prefix("b").collect().unwrap().into_inner();
    found.sort();
    assert_eq!(found, [("bat".to_owned(), 1), ("bee".to_owned(), 2)]);
    assert_eq!(counts.scan().limit(3).collect().unwrap().len(), 3);

    assert!(!running.await_termination_for(Duration::ZERO).unwrap());
    running.stop_gracefully().unwrap();
    assert_eq!(running.context_state(), ContextState::Stopped);
}

#[test]
fn one_service_runs_alone_and_in_a_cluster() {
    for tasks in [1, 3] {
        let (place, lines) = (tempfile::tempdir().unwrap(), Lines::default());
        lines.add_partitions();
        let builder = StreamingContext::builder("words").directory(place.path()).batch_interval(milliseconds(20));
        let (builder, input) = (builder.checkpoint_interval(milliseconds(100)), lines.clone());
        let context = match tasks {
            1 => builder.open(|graph| describe(graph, input)),
            count => builder
                .cluster(ClusterStorage { count, ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new()) })
                .open(move |graph| describe(graph, input.clone())),
        };
        serve(context.unwrap(), &lines, tasks as usize);
    }
}
