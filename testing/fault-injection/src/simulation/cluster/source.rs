//! Reads partitions of a topic of the model broker: the input, or a shuffle.

use std::collections::BTreeMap;
use std::sync::Arc;

use millpond::source::{
    Backlog, PartitionPosition, Plan, PlanRequest, Replay, Source, SourceOutput, SourcePartition, SourceStart,
};
use millpond::{BatchTime, Error, ErrorKind, Result};
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::cluster::{Shuffled, Task};

use super::client::Link;
use super::threads::lock;

/// Returns the next offset of a partition. As in Kafka, a position belongs to its topic.
pub(super) fn offset_of(positions: &[PartitionPosition], topic: &str, partition: u32) -> Result<usize> {
    let found = positions.iter().find(|position| position.partition == format!("{topic}/{partition}"));
    found.map_or(Ok(0), |found| Ok(Reader::new("a position", &found.position).u64()? as usize))
}

pub(super) struct TopicSource {
    link: Arc<Link>,
    topic: String,
    /// The next offset of each partition.
    next: BTreeMap<u32, usize>,
}

impl TopicSource {
    pub(super) fn new(link: &Arc<Link>, topic: &str, partitions: impl IntoIterator<Item = u32>) -> Self {
        let next = partitions.into_iter().map(|partition| (partition, 0)).collect();
        TopicSource { link: link.clone(), topic: topic.to_owned(), next }
    }
}

impl Source for TopicSource {
    type Item = Shuffled;

    fn kind(&self) -> &'static str {
        "topic"
    }

    fn identity(&self) -> String {
        String::new()
    }

    fn replay(&self) -> Replay {
        Replay::ByPosition
    }

    fn divide(&mut self, task: &Task) -> Result<()> {
        self.next.retain(|partition, _| partition % task.count == task.number);
        Ok(())
    }

    fn start(&mut self, start: SourceStart) -> Result<()> {
        for (partition, next) in &mut self.next {
            *next = offset_of(start.positions.as_deref().unwrap_or_default(), &self.topic, *partition)?;
        }
        Ok(())
    }

    fn plan(&mut self, _: &PlanRequest) -> Result<Plan> {
        let (mut plan, mut read, topic) = (Plan::default(), Writer::new(), &self.topic);
        for (partition, next) in &mut self.next {
            let from = *next;
            if let Some(mut broker) = self.link.connected() {
                *next = broker.partition(topic, *partition).readable(self.link.now_ms()).end.max(from);
            }
            read.text(topic);
            read.u64(from as u64);
            read.u64(*next as u64);
            plan.records += (*next - from) as u64;
            let position = (*next as u64).to_le_bytes().to_vec();
            plan.positions.push(PartitionPosition { partition: format!("{topic}/{partition}"), position });
        }
        Ok(Plan { read: read.into_bytes(), ..plan })
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<Shuffled>>>> {
        let (mut read, mut records) = (Reader::new("a plan", &plan.read), Vec::new());
        let mut broker = lock(&self.link.servers.broker);
        for number in self.next.keys().filter(|_| plan.records > 0) {
            let (topic, range) = (read.text()?, read.u64()? as usize..read.u64()? as usize);
            let partition = broker.partition(&topic, *number);
            if !range.is_empty() && range.start < partition.readable(self.link.now_ms()).start {
                let what = format!("the offsets {range:?} of {topic}/{number} are deleted");
                // Only a follower, or an owner that was replaced, may be that far behind.
                let task = &broker.tasks[*number as usize];
                if lock(&self.link.producers).get(number).is_some_and(|producer| producer.epoch == task.epoch) {
                    self.link.host.time.broken(format!("the owner of task {number} cannot replay: {what}"));
                }
                return Err(Error::new(ErrorKind::Restore, what));
            }
            records.extend_from_slice(&partition.records[range]);
        }
        Ok(vec![Arc::new(Fetched(records))])
    }

    fn release(&mut self, _: BatchTime) {}

    fn backlog(&self) -> Backlog {
        Backlog { has_pending: false, ..Backlog::default() }
    }
}

pub(super) struct Fetched(pub(super) Vec<Shuffled>);

impl SourcePartition<Shuffled> for Fetched {
    fn compute(&self, out: &mut dyn SourceOutput<Shuffled>) -> Result<()> {
        out.records(self.0.clone())
    }

    fn records(&self) -> u64 {
        self.0.len() as u64
    }
}
