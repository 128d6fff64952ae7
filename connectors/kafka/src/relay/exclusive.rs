//! Writes what a receiver gets. Each transaction also has a cursor: the writer, the number of the write, and the receiver's positions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::sink::Records;
use millpond_connector::source::RelayWriter;
use millpond_connector::{Error, ErrorKind, Result};

use super::{KafkaTopic, random_id};
use crate::client::after;
use crate::limits::{fit, sizes};
use crate::purpose::CURSOR_TOPIC;
use crate::sink::client::{Cluster, Place};
use crate::sink::fence::fence;
use crate::sink::own_topic::OwnTopic;
use crate::sink::{Failure, Librdkafka, Placement, TransactionalProducer};

const VERSION: u8 = 1;
/// Time between two attempts of a write.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Time after which a write that will be repeated reports its error.
const REPORT_AFTER: Duration = Duration::from_secs(20);

#[derive(Default)]
struct Cursor {
    writer: [u8; 8],
    number: u64,
    positions: Vec<u8>,
}

impl Cursor {
    fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.u8(VERSION);
        out.fixed(&self.writer);
        out.u64(self.number);
        out.rest(&self.positions);
        out.into_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<Cursor> {
        let mut bytes = Reader::new("the cursor of a receiver", bytes);
        match bytes.u8()? {
            VERSION => Ok(Cursor { writer: bytes.fixed()?, number: bytes.u64()?, positions: bytes.rest().to_vec() }),
            other => Err(bytes.unknown("version", other)),
        }
    }
}

pub(super) struct ExclusiveWriter {
    topic: KafkaTopic,
    clients: Arc<dyn Cluster>,
    /// The transactional id, and the key of the cursor.
    id: String,
    cursors: OwnTopic,
    /// That of the current write, or of the last one.
    cursor: Cursor,
    /// The last write has failed, so the next one repeats it under its number.
    is_unconfirmed: bool,
    header: Option<(&'static str, &'static str)>,
    /// `None` after an error.
    producer: Option<TransactionalProducer>,
}

fn error_of(failure: Failure) -> Error {
    match failure {
        // The transaction may have timed out instead. The cursor decides.
        Failure::Producer { error, fenced: true } => Error::new(ErrorKind::Retry, error.to_string()),
        Failure::Abort(error) | Failure::Producer { error, .. } => error,
    }
}

impl ExclusiveWriter {
    /// Fences earlier writers, and returns their last positions.
    pub(super) fn open(mut topic: KafkaTopic, application: &str) -> Result<(Self, Vec<u8>)> {
        let KafkaTopic { brokers, name, settings, broker_timeout, .. } = &topic;
        settings.check_sink()?;
        let (clients, id): (Arc<dyn Cluster>, _) = (Arc::new(Librdkafka), topic.transactional_id(application));
        let place = Place { topic: topic.cursor_topic(), partition: 0, partitions: 1 };
        let (cursors, _) = OwnTopic::connect(&CURSOR_TOPIC, &clients, brokers, place, &id, settings, *broker_timeout)?;
        let found = cursors.describe(name)?;
        cursors.create(found.as_ref().map_or(1, |found| found.replicas.max(1)))?;
        fit(&mut topic.settings, sizes(&found.and_then(|found| cursors.limits(&found.name))));
        let mut writer = ExclusiveWriter {
            topic,
            clients,
            id,
            cursors,
            cursor: Cursor::default(),
            is_unconfirmed: false,
            header: None,
            producer: None,
        };
        let producer = writer.fence()?;
        let positions = writer.stored(true)?.positions;
        // Tells earlier writers that they were replaced.
        writer.cursor = Cursor { writer: random_id(), number: 0, positions: positions.clone() };
        writer.commit(producer, &Records::new())?;
        // Until its marker has arrived, this writer would take the earlier cursor for that of a successor.
        writer.own_number(true)?;
        Ok((writer, positions))
    }

    fn fence(&self) -> Result<TransactionalProducer> {
        let mut new = || {
            let mut producer =
                TransactionalProducer::new(&self.clients, &self.topic.brokers, &self.id, &self.topic.settings)?;
            producer.add_topic(&self.topic.name, Placement::To(0))?;
            producer.add_topic(self.cursors.topic(), self.cursors.placement())?;
            Ok(producer)
        };
        fence(&*self.clients, self.topic.broker_timeout, &mut new)?.map_err(error_of)
    }

    /// Reads the newest cursor. `is_final` waits until all transactions are decided (H1).
    fn stored(&self, is_final: bool) -> Result<Cursor> {
        self.cursors.read_newest(is_final, &[self.id.clone()].into(), |newest, key, value| {
            if key == self.id.as_bytes() {
                *newest = Cursor::decode(value)?;
            }
            Ok(())
        })
    }

    /// Returns the number of the last committed write, unless another writer has made it.
    fn own_number(&self, is_final: bool) -> Result<u64> {
        let stored = self.stored(is_final)?;
        if stored.writer == self.cursor.writer {
            return Ok(stored.number);
        }
        let what = format!("another process has taken over the receiver of topic {}, and continues", self.topic.name);
        Err(Error::new(ErrorKind::TakenOver, what))
    }

    fn commit(&mut self, mut producer: TransactionalProducer, records: &Records) -> Result<()> {
        let mut cursor = Records::new();
        cursor.push(Some(self.id.as_bytes()), Some(&self.cursor.encode()));
        let committed = producer.begin().and_then(|()| {
            producer.produce(&self.topic.name, records)?;
            producer.produce(self.cursors.topic(), &cursor)?;
            producer.drain()?;
            producer.commit()
        });
        committed.map_err(error_of)?;
        self.producer = Some(producer);
        Ok(())
    }

    fn attempt(&mut self, records: &Records) -> Result<()> {
        if let Some(producer) = self.producer.take().filter(|producer| !producer.is_suspect()) {
            return self.commit(producer, records);
        }
        // Before the fence, so that a successor is not disturbed (CL1).
        self.own_number(false)?;
        let producer = self.fence()?;
        if self.own_number(true)? == self.cursor.number {
            self.producer = Some(producer);
            return Ok(());
        }
        self.commit(producer, records)
    }
}

impl RelayWriter for ExclusiveWriter {
    fn can_repeat(&self) -> bool {
        !self.topic.has_time_limit
    }

    fn set_header(&mut self, name: &'static str, value: &'static str) -> bool {
        self.header = Some((name, value));
        true
    }

    fn write(&mut self, values: &[Vec<u8>], positions: &[u8]) -> Result<()> {
        let mut records = Records::new();
        for value in values {
            // A fixed partition needs a key.
            let record = records.record().key([0]).value(value);
            self.header.iter().fold(record, |record, (name, value)| record.header(name, value)).end();
        }
        self.cursor.number += u64::from(!self.is_unconfirmed);
        self.cursor.positions = positions.to_vec();
        let (mut deadline, limit) = (None, if self.can_repeat() { REPORT_AFTER } else { self.topic.broker_timeout });
        loop {
            match self.attempt(&records) {
                // Counted from the first failure, so that a process that was paused finds out whether it was replaced.
                Err(error)
                    if error.kind() == ErrorKind::Retry
                        && Instant::now() < *deadline.get_or_insert_with(|| after(limit)) =>
                {
                    tracing::warn!(topic = self.topic.name, %error, "a write of received records failed, and is retried");
                    self.clients.sleep(RETRY_PAUSE);
                }
                outcome => {
                    self.is_unconfirmed = outcome.is_err();
                    return outcome;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_version_is_called_newer() {
        let Err(error) = Cursor::decode(&[VERSION + 1]) else { panic!("it was accepted") };
        assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
    }
}
