//! The plans and results of a task, in its partition of the task topic, from which another machine continues; and the topics of shuffles.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::cluster::{Shuffle, Shuffled, Tail, Task, TaskLog, Visit};
use millpond_connector::sink::Sink;
use millpond_connector::source::{PartitionPosition, RecordRef};
use millpond_connector::{Error, ErrorKind, Result};

use super::tail::{KafkaTail, Tails};
use super::{place, task_topic};
use crate::position::decode_all;
use crate::purpose::{Purpose, SHUFFLE_TOPIC, TASK_TOPIC};
use crate::sink::client::Cluster;
use crate::sink::own_topic::OwnTopic;
use crate::sink::{KafkaSink, Options, Placement, hide_from_patterns, output_topics};
use crate::source::KafkaSource;

/// The log of one task.
pub(super) struct KafkaTaskLog {
    options: Options,
    clients: Arc<dyn Cluster>,
    task: Task,
    topic: Mutex<Option<OwnTopic>>,
    tails: Tails,
    /// The topics that have yet to be created, before the first sink starts.
    shuffles: Mutex<Vec<String>>,
}

impl KafkaTaskLog {
    pub(super) fn new(options: &Options, clients: &Arc<dyn Cluster>, tails: &Tails, task: Task) -> Self {
        let options = Options { task: Some(task.clone()), ..options.clone() };
        KafkaTaskLog {
            options,
            clients: Arc::clone(clients),
            task,
            topic: Mutex::default(),
            tails: Arc::clone(tails),
            shuffles: Mutex::default(),
        }
    }

    /// Passes the topic to `work`. The first call connects to it, and creates the topics that are missing.
    pub(super) fn with_topic<R>(&self, work: impl FnOnce(&OwnTopic) -> Result<R>) -> Result<R> {
        // Held meanwhile, because a topic has one reader.
        let mut known = self.topic.lock().unwrap_or_else(PoisonError::into_inner);
        let topic = self.connected(&mut known)?;
        let mut shuffles = self.shuffles.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(shuffle) = shuffles.last() {
            let place = place(shuffle.clone(), &self.task)?;
            topic.create_other(&SHUFFLE_TOPIC, &place, self.replicas(topic))?;
            shuffles.pop();
        }
        work(topic)
    }

    /// Returns the connection to the task topic, which is made if there is none.
    fn connected<'t>(&self, known: &'t mut Option<OwnTopic>) -> Result<&'t mut OwnTopic> {
        Ok(match known {
            Some(topic) => topic,
            none => none.insert(self.connect(&TASK_TOPIC, task_topic(&self.task.application))?.with_rivals(true)),
        })
    }

    /// Connects to the task's partition of one of the application's topics, which is created if it is missing.
    fn connect(&self, purpose: &'static Purpose, topic: String) -> Result<OwnTopic> {
        let topic = self.reach(purpose, topic)?;
        if purpose.name == TASK_TOPIC.name && self.task.number == 0 {
            topic.check_ids(&self.task.application, self.task.count)?;
        }
        topic.create(self.replicas(&topic))?;
        Ok(topic)
    }

    /// Like [`connect`](Self::connect), but neither creates nor checks the topic.
    pub(super) fn reach(&self, purpose: &'static Purpose, topic: String) -> Result<OwnTopic> {
        self.options.settings.check_sink()?;
        if self.options.brokers.trim().is_empty() {
            let what = "a cluster needs the address of a Kafka broker: `host:port`";
            return Err(Error::new(ErrorKind::Configuration, what));
        }
        let id = self.task.id();
        let Options { brokers, settings, broker_timeout, .. } = &self.options;
        let (settings, group) = (settings.for_application(&id), self.options.offsets_group(&id));
        let place_of = place(topic, &self.task)?;
        Ok(OwnTopic::connect(purpose, &self.clients, brokers, place_of, &group, &settings, *broker_timeout)?.0)
    }

    /// Returns the largest replica count of the output topics. The sinks report those that cannot be described.
    pub(super) fn replicas(&self, own: &OwnTopic) -> usize {
        let outputs = output_topics(&self.task.application);
        outputs.iter().filter_map(|topic| Some(own.describe(topic).ok()??.replicas)).max().unwrap_or(1)
    }

    fn sink_to(&self, topic: String, placement: Placement) -> Box<dyn Sink> {
        let options = Options { topic, placement, ..self.options.clone() };
        Box::new(KafkaSink::of(options, Arc::clone(&self.clients)))
    }

    fn shuffle_topic(&self, name: &str) -> String {
        format!("{}.{name}", self.task.application)
    }
}

impl TaskLog for KafkaTaskLog {
    fn describe(&self) -> String {
        let topic = task_topic(&self.task.application);
        match self.task.count {
            1 => format!("Kafka topic {topic}"),
            _ => format!("partition {} of Kafka topic {topic}", self.task.number),
        }
    }

    fn read(&self, visit: &mut Visit<'_>) -> Result<()> {
        self.with_topic(|topic| topic.read_committed(&mut |offset, _, record| visit(offset.unsigned_abs(), record)))
    }

    fn read_final(&self, visit: &mut Visit<'_>) -> Result<()> {
        self.with_topic(|topic| topic.read_all(&mut |offset, _, record| visit(offset.unsigned_abs(), record)))
    }

    fn read_part(&self, is_final: bool, first: &dyn Fn(Range<u64>) -> u64, visit: &mut Visit<'_>) -> Result<()> {
        let first = |low: i64, end: i64| first(low.unsigned_abs()..end.unsigned_abs()).cast_signed();
        let mut visit = |offset: i64, _: &[u8], record: &[u8]| visit(offset.unsigned_abs(), record);
        self.with_topic(|topic| topic.read_part(is_final, first, &mut visit))
    }

    fn tail(&self) -> Result<Box<dyn Tail>> {
        let Task { application, number, .. } = &self.task;
        KafkaTail::open(&self.tails, &self.options, application, (task_topic(application), *number as i32))
    }

    fn sink(&self) -> Box<dyn Sink> {
        self.sink_to(task_topic(&self.task.application), Placement::To(self.task.number as i32))
    }

    fn delete_before(&self, position: u64) -> Result<()> {
        let offset = i64::try_from(position).unwrap_or(i64::MAX);
        self.with_topic(|topic| topic.delete_before(topic.topic(), self.task.number as i32, offset))
    }

    fn shuffle(&self, name: &str) -> Shuffle {
        let topic = self.shuffle_topic(name);
        self.shuffles.lock().unwrap_or_else(PoisonError::into_inner).push(topic.clone());
        hide_from_patterns(&topic);
        let decode = |record: &RecordRef<'_>| {
            let bytes = |bytes: Option<&[u8]>| bytes.unwrap_or_default().to_vec();
            Ok::<_, Infallible>(Shuffled { key: bytes(record.key()), value: bytes(record.value()) })
        };
        let mut source = KafkaSource::assign(&self.options.brokers, [(&topic, self.task.number as i32)]).decode(decode);
        (source.options.is_in_cluster, source.options.is_shuffle) = (true, true);
        source.options.settings = self.options.settings.common();
        source.options.broker_timeout = self.options.broker_timeout;
        Shuffle { sink: self.sink_to(topic, Placement::ByShard { tasks: self.task.count }), source: Box::new(source) }
    }

    fn read_shuffled(
        &self,
        name: &str,
        positions: &[PartitionPosition],
        visit: &mut dyn FnMut(Shuffled) -> Result<()>,
    ) -> Result<()> {
        let from = decode_all(positions)?.first().map_or(0, |(.., position)| position.next);
        self.connect(&SHUFFLE_TOPIC, self.shuffle_topic(name))?.read_all(&mut |offset, key, value| match offset >= from
        {
            true => visit(Shuffled { key: key.to_vec(), value: value.to_vec() }),
            false => Ok(()),
        })
    }

    fn delete_shuffled(&self, name: &str, positions: &[PartitionPosition]) -> Result<()> {
        let shuffle = self.shuffle_topic(name);
        for (topic, partition, position) in decode_all(positions)? {
            if topic == shuffle {
                self.with_topic(|own| own.delete_before(&topic, partition, position.next))?;
            }
        }
        Ok(())
    }
}
