//! The sources of a growing application. Each record is in the topic, and in one of the others.

use std::cell::OnceCell;
use std::io::Write;
use std::sync::{Arc, Mutex};

use millpond::Result;
use millpond::cluster_storage::Task;
use millpond::source::{
    Capabilities, Division, Pacing, Plan, PlanRequest, Pusher, Receiver, ReceiverHandle, ReceiverSource, Replay,
    Source, SourcePartition, SourceStart,
};
use tempfile::TempDir;

use super::topic::Topic;
use super::*;

pub(super) struct Inputs {
    topic: Topic,
    sender: Sender,
    /// Its files grow.
    directory: TempDir,
    objects: MemoryFiles,
    received: Topic,
    pub(super) pushed: Topic,
}

/// Streams with the same records.
pub(super) struct Streams<'g> {
    pub(super) topic: Pairs<'g>,
    pub(super) co_partitioned: Pairs<'g>,
    pub(super) others: Pairs<'g>,
    /// Made of `others` when a branch needs them.
    pub(super) shuffled: OnceCell<Pairs<'g>>,
    pub(super) gathered: OnceCell<Pairs<'g>>,
}

impl Inputs {
    pub(super) fn new() -> Self {
        let (topic, sender, objects, received, pushed) = Default::default();
        Inputs { topic, sender, directory: TempDir::new().unwrap(), objects, received, pushed }
    }

    pub(super) fn write(&self, pair: &Pair, pusher: &Pusher<Pair>, now_ms: u64) {
        let (line, number) = (serde_json::to_string(pair).unwrap() + "\n", pair.1);
        self.topic.add(pair.0.as_bytes(), line.clone().into());
        match number % 4 {
            0 => self.sender.0.lock().unwrap().push(pair.clone()),
            1 => pusher.push_blocking(pair.clone()).unwrap(),
            2 => self.objects.put(format!("{number}.json"), line, now_ms / 1000),
            _ => {
                let path = self.directory.path().join(format!("{}.json", number / 100 + number % 5));
                let mut file = std::fs::File::options().create(true).append(true).open(path).unwrap();
                file.write_all(line.as_bytes()).unwrap();
            }
        }
    }

    pub(super) fn read<'g>(
        &self,
        graph: &Graph<'g>,
        pushes: impl Source<Item = Pair>,
        in_cluster: bool,
    ) -> Streams<'g> {
        let receiver = ReceiverSource::new(self.sender.clone());
        let received = match in_cluster {
            true => graph.source("receiver", receiver.through(self.received.clone())),
            false => graph.source("receiver", receiver),
        };
        Streams {
            topic: graph.source("topic", self.topic.reader().json()),
            co_partitioned: graph.source("keyed", CoPartitioned(self.topic.reader().json())),
            shuffled: OnceCell::new(),
            gathered: OnceCell::new(),
            others: graph.union([
                received,
                graph.source("pushes", pushes),
                graph.source("objects", FileSource::store(self.objects.clone()).existing_files(true).json()),
                graph.source("files", FileSource::directory(self.directory.path()).existing_files(true).json()),
            ]),
        }
    }
}

/// Sends everything after the position that it is told.
#[derive(Clone, Default)]
pub(super) struct Sender(pub(super) Arc<Mutex<Vec<Pair>>>);

impl Receiver for Sender {
    type Item = Pair;

    fn on_start(&mut self, handle: ReceiverHandle<Pair>) {
        let mut next = handle.last_position().map_or(0, |bytes| usize::from_le_bytes(bytes.try_into().unwrap()));
        let all = self.0.clone();
        std::thread::spawn(move || {
            while !handle.is_stopped() {
                let new = all.lock().unwrap()[next..].to_vec();
                next += new.len();
                if new.is_empty() {
                    std::thread::sleep(milliseconds(5));
                } else if handle.store_batch_with_position(&new, &next.to_le_bytes()).is_err() {
                    return;
                }
            }
        });
    }

    fn on_stop(&mut self) {}
}

/// Promises what `co_partitioned` does for Kafka.
pub(super) struct CoPartitioned<S>(pub(super) S);

impl<S: Source> Source for CoPartitioned<S> {
    type Item = S::Item;

    fn capabilities(&self) -> Capabilities {
        Capabilities { division: Division::Keys, ..Capabilities::default() }
    }

    fn kind(&self) -> &'static str {
        self.0.kind()
    }

    fn identity(&self) -> String {
        self.0.identity()
    }

    fn replay(&self) -> Replay {
        self.0.replay()
    }

    fn divide(&mut self, task: &Task) -> Result<()> {
        self.0.divide(task)
    }

    fn reads(&self, partition: &str) -> Result<bool> {
        self.0.reads(partition)
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.0.start(start)
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.0.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<S::Item>>>> {
        self.0.read(plan)
    }

    fn release(&mut self, committed: BatchTime) {
        self.0.release(committed);
    }

    fn stop_receiving(&mut self, limit: Duration) -> Result<()> {
        self.0.stop_receiving(limit)
    }

    fn stop(&mut self) {
        self.0.stop();
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }
}

impl<S: Source> Pacing for CoPartitioned<S> {
    fn survey_partitions(&mut self) -> bool {
        self.0.pacing().survey_partitions()
    }
}
