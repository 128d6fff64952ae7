//! A topic in memory. As in Kafka, task `n` reads the partitions whose numbers leave the remainder `n`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use millpond::source::{OwnedRecord, PartitionPosition, PartitionedLog, PartitionedSource, Relay, RelayWriter, Source};
use millpond::{Error, ErrorKind, Result};
use millpond_connector::cluster::{Task, task_of_record_key};

/// The number of tasks must divide it.
pub(crate) const PARTITIONS: u32 = 12;

static NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let tasks = (0..PARTITIONS).map(|number| Task { application: String::new(), number, count: PARTITIONS });
    tasks.map(|task| (0..1000).map(|n| format!("part-{n}")).find(|name| task.has_name(name)).unwrap()).collect()
});

#[derive(Clone, Default)]
pub(crate) struct Topic(pub(crate) Arc<Mutex<Content>>);

#[derive(Default)]
pub(crate) struct Content {
    partitions: BTreeMap<String, Vec<Vec<u8>>>,
    writers: u32,
    /// So many of the next writes fail.
    pub(crate) failures: u32,
    /// The newest exclusive writer of each application, and its positions.
    exclusive: BTreeMap<String, (u32, Vec<u8>)>,
}

impl Content {
    fn append(&mut self, partition: u32, values: &[Vec<u8>]) {
        let name = NAMES[(partition % PARTITIONS) as usize].clone();
        self.partitions.entry(name).or_default().extend_from_slice(values);
    }
}

impl Topic {
    pub(crate) fn add(&self, key: &[u8], value: Vec<u8>) {
        self.0.lock().unwrap().append(task_of_record_key(key, PARTITIONS), &[value]);
    }

    pub(crate) fn reader(&self) -> PartitionedSource<Topic> {
        let topic = self.clone();
        PartitionedSource::new("topic", move || Ok(topic.clone()))
    }

    /// Returns the number of partitions with records.
    pub(crate) fn used(&self) -> usize {
        self.0.lock().unwrap().partitions.len()
    }

    fn writer(&self, application: Option<&str>) -> Box<Writer> {
        let mut content = self.0.lock().unwrap();
        content.writers += 1;
        Box::new(Writer { topic: self.clone(), number: content.writers, application: application.map(Into::into) })
    }
}

impl PartitionedLog for Topic {
    fn partitions(&mut self) -> Result<Vec<String>> {
        Ok(NAMES.clone())
    }

    fn fetch(&mut self, partition: &str, from: i64, max: usize, wait: Duration) -> Result<Vec<OwnedRecord>> {
        if self.ends(partition)?.end <= from {
            std::thread::sleep(wait);
        }
        let content = self.0.lock().unwrap();
        let values = (0..).zip(content.partitions.get(partition).into_iter().flatten()).skip(from as usize).take(max);
        Ok(values
            .map(|(offset, value)| OwnedRecord { offset, value: Some(value.clone()), ..Default::default() })
            .collect())
    }

    fn ends(&mut self, partition: &str) -> Result<Range<i64>> {
        Ok(0..self.0.lock().unwrap().partitions.get(partition).map_or(0, Vec::len) as i64)
    }
}

impl Relay for Topic {
    fn source(&self) -> Box<dyn Source<Item = OwnedRecord>> {
        Box::new(self.reader())
    }

    fn has_positions(&self, positions: &[PartitionPosition]) -> bool {
        positions.is_empty() || positions.iter().any(|one| NAMES.contains(&one.partition))
    }

    fn shared_writer(&self) -> Box<dyn RelayWriter> {
        self.writer(None)
    }

    fn first_task_writer(&self) -> Result<Box<dyn RelayWriter>> {
        Ok(Box::new(Writer { topic: self.clone(), number: 0, application: None }))
    }

    fn exclusive_writer(&self, application: &str) -> Result<(Box<dyn RelayWriter>, Vec<u8>)> {
        let (writer, mut content) = (self.writer(Some(application)), self.0.lock().unwrap());
        let (newest, positions) = content.exclusive.entry(application.into()).or_default();
        *newest = writer.number;
        Ok((writer, positions.clone()))
    }
}

struct Writer {
    topic: Topic,
    /// Also chooses its partition.
    number: u32,
    application: Option<String>,
}

impl RelayWriter for Writer {
    fn can_repeat(&self) -> bool {
        true
    }

    fn write(&mut self, values: &[Vec<u8>], positions: &[u8]) -> Result<()> {
        let mut content = self.topic.0.lock().unwrap();
        if let Some(left) = content.failures.checked_sub(1) {
            content.failures = left;
            return Err(Error::new(ErrorKind::Retry, "the topic is away"));
        }
        match self.application.as_ref().and_then(|application| content.exclusive.get_mut(application)) {
            Some((newest, stored)) if *newest == self.number => *stored = positions.into(),
            Some(_) => return Err(Error::new(ErrorKind::TakenOver, "a later writer has fenced this one")),
            None => {}
        }
        content.append(self.number, values);
        Ok(())
    }

    fn write_by_key(&mut self, values: &[Vec<u8>], keys: &[[u8; 8]]) -> Result<()> {
        keys.iter().zip(values).for_each(|(key, value)| self.topic.add(key, value.clone()));
        Ok(())
    }
}
