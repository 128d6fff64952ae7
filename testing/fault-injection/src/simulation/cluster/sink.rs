//! Writes to a topic of the model broker. Like Kafka sinks, those of a task share one producer and one transaction.

use std::sync::{Arc, MutexGuard};

use millpond::sink::{Cursor, Guarantee, Records, Sink, SinkCapabilities, SinkStart, SourcePositions};
use millpond::{BatchTime, Error, ErrorKind, Result};
use millpond_connector::cluster::{Shuffled, Task, task_of_shard};

use super::broker::{Broker, OUTPUT, TASK_LOG, Transaction};
use super::client::Link;
use super::threads::lock;

#[derive(Default)]
pub(super) struct Producer {
    /// 0 before the fence, and after a failure.
    pub(super) epoch: u64,
    unsent: Transaction,
}

/// How the next commit of a process fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommitFault {
    /// The producer has a fatal error, and leaves its transaction open.
    LeftOpen,
    AnswerLost,
}

pub(super) struct TopicSink {
    link: Arc<Link>,
    topic: String,
    task: Task,
    name: String,
    /// The producer's epoch after the last fence of this sink.
    fenced: u64,
}

impl TopicSink {
    pub(super) fn new(link: &Arc<Link>, topic: &str) -> Self {
        TopicSink { link: link.clone(), topic: topic.to_owned(), task: Task::only(""), name: String::new(), fenced: 0 }
    }

    fn producer<R>(&self, work: impl FnOnce(&mut Producer) -> R) -> R {
        work(lock(&self.link.producers).entry(self.task.number).or_default())
    }

    fn fail(&self, why: &str) -> Error {
        self.link.host.time.note(&format!("task {}: {why}", self.task.number));
        self.producer(std::mem::take);
        Error::new(ErrorKind::Retry, why.to_owned())
    }

    /// Makes a request that only the newest producer may make.
    fn as_owner(&self, what: &'static str) -> Result<MutexGuard<'_, Broker>> {
        let broker = self.link.request(what).map_err(|_| self.fail("the producer has timed out"))?;
        let is_newest = broker.tasks[self.task.number as usize].epoch == self.producer(|producer| producer.epoch);
        if is_newest { Ok(broker) } else { Err(self.fail("the producer was fenced")) }
    }
}

impl Sink for TopicSink {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        format!("topic {}", self.topic)
    }

    fn join(&mut self, task: &Task) {
        self.task = task.clone();
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        let broker = self.link.request("broker: read a cursor")?;
        Ok(broker.tasks[self.task.number as usize].cursors.get(&start.name).cloned())
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.name.clone_from(&start.name);
        if self.producer(|producer| producer.epoch) <= self.fenced {
            let epoch = self.link.request("broker: fence")?.fence(self.task.number, self.link.host.number);
            self.link.host.time.note(&format!("task {} is fenced", self.task.number));
            self.producer(|producer| *producer = Producer { epoch, ..Producer::default() });
        }
        self.fenced = self.producer(|producer| producer.epoch);
        self.read_cursor(start)
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        Ok(())
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { transaction: Some(0), takes_several_batches: true, ..SinkCapabilities::default() }
    }

    fn write(&mut self, _: BatchTime, records: Records) -> Result<()> {
        for record in records.iter() {
            let (key, value) = (record.key().unwrap_or_default().to_vec(), record.value().unwrap_or_default().to_vec());
            let partition = match &*self.topic {
                TASK_LOG | OUTPUT => self.task.number,
                _ => task_of_shard(key[0], self.task.count),
            };
            let place = (self.topic.clone(), partition);
            self.producer(|producer| producer.unsent.records.entry(place).or_default().push(Shuffled { key, value }));
        }
        Ok(())
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.producer(|producer| producer.unsent.cursors.insert(self.name.clone(), cursor.clone()));
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let (task, transaction) = (self.task.number, self.producer(|producer| std::mem::take(&mut producer.unsent)));
        // The first sink commits for all.
        let Some(batch) = transaction.cursors.values().next().map(|cursor| cursor.batch) else { return Ok(()) };
        // The cursors are in one more partition.
        self.link.count("broker: partitions in transactions", transaction.records.len() + 1);
        self.as_owner("broker: produce")?.produce(task, transaction, self.link.now_ms());
        let fault = lock(&self.link.commit_fault).take();
        if fault != Some(CommitFault::LeftOpen) {
            self.as_owner("broker: commit")?.end(task, true);
            self.link.host.time.note(&format!("task {task} commits {}", batch.as_ms()));
            self.link.host.point("after-commit");
        }
        fault.map_or(Ok(()), |fault| Err(self.fail(&format!("the commit fails: {fault:?}"))))
    }

    fn abort(&mut self) -> Result<()> {
        self.producer(|producer| producer.unsent = Transaction::default());
        Ok(())
    }

    fn close(&mut self) {
        self.producer(std::mem::take);
    }
}
