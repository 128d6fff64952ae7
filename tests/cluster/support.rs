//! An application with two tasks on a real Kafka, for tests that bring their own pipeline.

use std::ops::Range;
use std::task::{Context, Waker};

use millpond::prelude::*;
use millpond::{Cluster, Result, Running, StreamingContext};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{LIMIT, read_committed, wait_until};
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions};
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

/// Raises the number of partitions of a topic.
pub(crate) fn set_partitions(topic: &str, count: usize) {
    let admin: AdminClient<_> = rdkafka::ClientConfig::new().set("bootstrap.servers", brokers()).create().unwrap();
    let (partitions, options) = ([NewPartitions::new(topic, count)], AdminOptions::new());
    let mut request = std::pin::pin!(admin.create_partitions(&partitions, &options));
    let mut context = Context::from_waker(Waker::noop());
    wait_until(LIMIT, "the answer", || Ok(request.as_mut().poll(&mut context).is_ready().then_some(()))).unwrap();
    let found = || admin.inner().fetch_metadata(Some(topic), LIMIT).unwrap().topics()[0].partitions().len();
    wait_until(LIMIT, "the partitions", || Ok((found() == count).then_some(()))).unwrap();
}

pub(crate) struct TwoTasks {
    pub(crate) application: String,
    place: TempDir,
}

impl TwoTasks {
    pub(crate) fn new() -> Self {
        TwoTasks { application: unique_name("application"), place: TempDir::new().unwrap() }
    }

    /// Opens both tasks with an empty directory.
    pub(crate) fn open(&self, describe: impl Fn(&Graph<'_>) + Send + Sync + 'static) -> Result<StreamingContext> {
        self.open_only(0..2, describe)
    }

    /// Opens some tasks with an empty directory. The address of the process has the number of the first one.
    pub(crate) fn open_only(
        &self,
        tasks: Range<u32>,
        describe: impl Fn(&Graph<'_>) + Send + Sync + 'static,
    ) -> Result<StreamingContext> {
        self.open_on(crate::cluster().member_address(format!("host-{}:80", tasks.start)).only(tasks), describe)
    }

    /// Opens a process with these settings and an empty directory.
    pub(crate) fn open_on(
        &self,
        cluster: Cluster,
        describe: impl Fn(&Graph<'_>) + Send + Sync + 'static,
    ) -> Result<StreamingContext> {
        let cluster = cluster.tasks(2).checkpoints(self.place.path().join("checkpoints").display().to_string());
        let builder =
            StreamingContext::builder(&self.application).directory(self.place.path().join(unique_name("machine")));
        builder.batch_interval(milliseconds(100)).cluster(cluster).open(move |graph| {
            describe(graph);
            Ok(())
        })
    }

    pub(crate) fn start(&self, describe: impl Fn(&Graph<'_>) + Send + Sync + 'static) -> Running {
        let running = self.open(describe).and_then(StreamingContext::start).unwrap();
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

/// Returns the error that ends a process.
pub(crate) fn failure(running: Running) -> String {
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(running.await_termination()));
    ended.recv_timeout(LIMIT).expect("it ends").unwrap_err().to_string()
}
