//! Reads one partition from its oldest record on, and waits for new ones.

use std::time::Duration;

use millpond_connector::cluster::{Tail, TailRecord};
use millpond_connector::{ErrorKind, Result};
use rdkafka::Message as _;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaError;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};

use crate::client::{Consumer, Reports, client_of, retry, serve, wait_for_cluster};
use crate::create::create;
use crate::error::{failed, kind_of};
use crate::sink::Options;

pub(super) struct KafkaTail {
    consumer: Consumer,
    topic: String,
    /// The end when the reader was opened. The client reports none while records keep arriving.
    end: i64,
    has_reached_end: bool,
}

impl KafkaTail {
    /// Connects. `id` is that of the application or of a task.
    pub(super) fn open(options: &Options, id: &str, topic: String, partition: i32) -> Result<Box<dyn Tail>> {
        let must = [
            ("group.id", &*options.offsets_group(id)),
            ("enable.auto.commit", "false"),
            ("enable.auto.offset.store", "false"),
            // A follower notices missing plans by their hashes.
            ("auto.offset.reset", "earliest"),
            ("enable.partition.eof", "true"),
            ("isolation.level", "read_committed"),
        ];
        let ours = [("fetch.wait.max.ms", "200")];
        let config = options.settings.for_application(id).common().client(&options.brokers, &ours, &must);
        let consumer: Consumer = create(&config, Reports::new(format!("topic `{topic}`")))?;
        wait_for_cluster(client_of(&consumer), &options.brokers, options.broker_timeout, || serve(&consumer), || true)?;
        let ends = retry(
            options.broker_timeout,
            |limit| consumer.fetch_watermarks(&topic, partition, limit),
            || serve(&consumer),
        );
        let (_, end) = ends.map_err(|error| failed(format!("cannot query the end of topic {topic}"), error))?;
        let mut list = TopicPartitionList::new();
        let listed = list.add_partition_offset(&topic, partition, Offset::Beginning);
        listed
            .and_then(|()| consumer.assign(&list))
            .map_err(|error| failed(format!("cannot read topic {topic}"), error))?;
        Ok(Box::new(KafkaTail { consumer, topic, end, has_reached_end: false }))
    }
}

impl Tail for KafkaTail {
    fn next(&mut self, limit: Duration) -> Result<Option<TailRecord>> {
        match self.consumer.poll(limit) {
            Some(Ok(message)) => {
                self.has_reached_end |= message.offset() + 1 >= self.end;
                Ok(Some(TailRecord {
                    key: message.key().unwrap_or_default().to_vec(),
                    value: message.payload().unwrap_or_default().to_vec(),
                    time_ms: message.timestamp().to_millis().unwrap_or_default().unsigned_abs(),
                }))
            }
            Some(Err(KafkaError::PartitionEOF(_))) => {
                self.has_reached_end = true;
                Ok(None)
            }
            Some(Err(error)) if kind_of(error.rdkafka_error_code()) == ErrorKind::Configuration => {
                Err(failed(format!("cannot read topic {}", self.topic), error))
            }
            // The client reconnects by itself.
            Some(Err(_)) | None => Ok(None),
        }
    }

    fn has_reached_end(&self) -> bool {
        self.has_reached_end
    }
}
