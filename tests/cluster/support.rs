//! An application with two tasks on a real Kafka, for tests that bring their own pipeline.

use millpond::prelude::*;
use millpond::{ClusterContext, Result, RunningCluster};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{LIMIT, read_committed, wait_until};
use tempfile::TempDir;

pub(crate) fn brokers() -> &'static str {
    KafkaBroker::shared().bootstrap_servers()
}

/// Creates a topic.
pub(crate) fn topic(partitions: u32) -> &'static str {
    let name = unique_name("topic");
    KafkaBroker::shared().create_topic(&name, partitions, &[]).unwrap();
    name.leak()
}

pub(crate) struct TwoTasks {
    application: String,
    place: TempDir,
}

impl TwoTasks {
    pub(crate) fn new() -> Self {
        TwoTasks { application: unique_name("application"), place: TempDir::new().unwrap() }
    }

    /// Opens both tasks with an empty directory.
    pub(crate) fn open(&self, describe: impl Fn(&Graph<'_>) + Send + Sync + 'static) -> Result<ClusterContext> {
        let cluster = crate::cluster()
            .tasks(2)
            .only(0..2)
            .checkpoints(self.place.path().join("checkpoints").display().to_string());
        let builder =
            StreamingContext::builder(&self.application).directory(self.place.path().join(unique_name("machine")));
        builder.batch_interval(milliseconds(100)).cluster(cluster).open(move |graph| {
            describe(graph);
            Ok(())
        })
    }

    pub(crate) fn start(&self, describe: impl Fn(&Graph<'_>) + Send + Sync + 'static) -> RunningCluster {
        let running = self.open(describe).and_then(ClusterContext::start).unwrap();
        running.await_tasks(2, LIMIT).unwrap();
        running
    }
}

/// Waits until a topic has at least `count` records, and returns their values.
pub(crate) fn values(topic: &str, count: usize) -> Vec<String> {
    let records = wait_until(LIMIT, "the output", || {
        Ok(Some(read_committed(brokers(), topic)?).filter(|records| records.len() >= count))
    });
    records.unwrap().iter().map(|record| record.value_text()).collect()
}
