//! Connection to the model broker. Requests and answers can be lost, delayed or duplicated, and the broker can be
//! unavailable.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::Result;
use millpond_connector::sink::{Cursor, Records};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::broker::{Broker, Generation, Identity, Record, Refusal, Request};
use super::producer::ModelProducer;
use super::reader::ModelReader;
use crate::client::{Reports, Time};
use crate::settings::Settings;
use crate::sink::KafkaSink;
use crate::sink::client::{CallError, Cluster, Place, Producer, TopicReader};

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Handled and answered.
    Answered,
    /// Never arrives: the connection was cut.
    Lost,
    /// Handled, but the connection is cut before the answer.
    AnswerLost,
    /// The client sees a cut connection. The request arrives later.
    Late,
    /// Answered, and arrives a second time later.
    Twice,
    /// The coordinator is moving, and the client has to retry.
    Refused,
}

/// Controls time and chance for a model cluster.
pub trait Fates: Send + Sync + 'static {
    /// Returns the current time, which never goes backwards.
    fn now(&self) -> Instant;
    /// Returns the broker's time, which advances even while the clients' machine is suspended.
    fn broker_now(&self) -> Instant {
        self.now()
    }
    /// Sleeps for the given time.
    fn sleep(&self, time: Duration);
    /// Returns a random number below `limit`.
    fn below(&self, limit: u64) -> u64;
    /// Decides the outcome of a request.
    fn fate(&self, request: &str) -> Fate;
    /// Receives a description of each event.
    fn note(&self, what: String);
}

/// A cluster with one model broker. It outlives its clients.
pub struct ModelCluster {
    fates: Box<dyn Fates>,
    state: Mutex<State>,
    /// Maximum time until a marker reaches a partition, in µs.
    marker_delay_us: u64,
}

struct State {
    broker: Broker,
    /// Requests in flight.
    late: Vec<Request>,
}

/// The connection was cut and the outcome of the request is unknown.
pub(super) struct Cut;

impl ModelCluster {
    /// Creates a cluster without topics. `marker_delay` is the maximum time until a transaction marker reaches a
    /// partition.
    pub fn new(fates: Box<dyn Fates>, generation: Generation, marker_delay: Duration) -> Arc<Self> {
        let state = State { broker: Broker::new(generation), late: Vec::new() };
        let marker_delay_us = marker_delay.as_micros() as u64;
        Arc::new(ModelCluster { fates, state: Mutex::new(state), marker_delay_us })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates a topic with one partition.
    pub fn create_topic(&self, topic: &str) {
        self.lock().broker.create_topic(topic);
    }

    /// Returns a sink that writes to a topic of this cluster.
    pub fn sink(self: &Arc<Self>, topic: &str) -> KafkaSink {
        KafkaSink::to("model:9092", topic).on(self.clone())
    }

    /// Returns the committed records of a topic in partition order: transaction number, key and value.
    #[allow(clippy::type_complexity, reason = "a record is a key and a value")]
    pub fn committed(&self, topic: &str) -> Vec<(u64, (Option<Vec<u8>>, Option<Vec<u8>>))> {
        self.lock().broker.committed(topic)
    }

    /// Returns the cursors committed to a topic, with transaction number and sink name.
    pub fn cursors(&self, topic: &str) -> Vec<(u64, String, Cursor)> {
        let cursor = |(number, (key, value)): (u64, Record)| {
            let sink = String::from_utf8_lossy(&key.unwrap_or_default()).into_owned();
            Some((number, sink, Cursor::decode(&value?).ok()?))
        };
        self.committed(topic).into_iter().filter_map(cursor).collect()
    }

    /// Returns the committed offset of a group.
    pub fn offset(&self, group: &str, topic: &str, partition: i32) -> Option<i64> {
        self.lock().broker.offset(group, topic, partition)
    }

    /// Returns the transactional ids with an unfinished transaction.
    pub fn open_transactions(&self) -> Vec<String> {
        self.advance();
        self.lock().broker.open()
    }

    /// Returns the number of decided transactions.
    pub fn decided(&self) -> usize {
        self.lock().broker.decided()
    }

    /// Returns the number of requests in flight.
    pub fn late_requests(&self) -> usize {
        self.lock().late.len()
    }

    /// Delivers one of the requests in flight. Its client no longer waits for it.
    pub fn deliver_late(&self) {
        let late = self.late_requests() as u64;
        if late == 0 {
            return;
        }
        let request = self.lock().late.swap_remove(self.fates.below(late) as usize);
        let outcome = self.handle(&request);
        self.fates.note(format!("a late {} arrives: {outcome:?}", request.name()));
    }

    fn handle(&self, request: &Request) -> Result<Option<Identity>, Refusal> {
        let mut delay = || Duration::from_micros(self.fates.below(self.marker_delay_us + 1));
        self.lock().broker.handle(request, self.fates.broker_now(), &mut delay)
    }

    fn advance(&self) {
        let mut delay = || Duration::from_micros(self.fates.below(self.marker_delay_us + 1));
        self.lock().broker.advance(self.fates.broker_now(), &mut delay);
    }

    /// Sends a client's request.
    pub(super) fn request(&self, request: Request) -> Result<Result<Option<Identity>, Refusal>, Cut> {
        let name = request.name();
        let fate = self.fates.fate(name);
        let answer = match fate {
            Fate::Answered => Ok(self.handle(&request)),
            Fate::Lost => Err(Cut),
            Fate::AnswerLost => {
                let _ = self.handle(&request);
                Err(Cut)
            }
            Fate::Late => {
                self.lock().late.push(request);
                Err(Cut)
            }
            Fate::Twice => {
                let answer = self.handle(&request);
                self.lock().late.push(request);
                Ok(answer)
            }
            Fate::Refused => Ok(Err(Refusal::NotCoordinator)),
        };
        self.fates.note(match &answer {
            Ok(answer) => {
                format!("{name}: {answer:?}{}", if fate == Fate::Twice { ", and once more later" } else { "" })
            }
            Err(Cut) => format!("{name}: cut off ({fate:?})"),
        });
        answer
    }

    /// Sends a read-only request to the broker.
    pub(super) fn ask<R>(&self, what: &str, question: impl FnOnce(&mut Broker) -> R) -> Result<R, CallError> {
        let fate = self.fates.fate(what);
        self.advance();
        let mut state = self.lock();
        match fate {
            Fate::Answered | Fate::Twice => Ok(question(&mut state.broker)),
            _ => Err(Code::BrokerTransportFailure.into()),
        }
    }
}

impl Time for ModelCluster {
    fn now(&self) -> Instant {
        self.fates.now()
    }

    fn sleep(&self, time: Duration) {
        self.fates.sleep(time);
    }
}

impl Time for Arc<ModelCluster> {
    fn now(&self) -> Instant {
        self.fates.now()
    }

    fn sleep(&self, time: Duration) {
        self.fates.sleep(time);
    }
}

impl Cluster for Arc<ModelCluster> {
    fn producer(&self, _: &str, id: &str, settings: &Settings, reports: &Reports) -> Result<Box<dyn Producer>> {
        let timeout = settings.get("transaction.timeout.ms").and_then(|ms| ms.parse().ok()).unwrap_or(60_000);
        let timeout = Duration::from_millis(timeout);
        Ok(Box::new(ModelProducer::new(self, id, timeout, reports.clone())))
    }

    fn reader(&self, _: &str, place: &Place, group: &str, _: &Settings) -> Result<Box<dyn TopicReader>> {
        Ok(Box::new(ModelReader::new(self, &place.topic, group)))
    }

    fn write_outside(&self, _: &str, topic: &str, records: &Records) -> Result<(), CallError> {
        self.lock().broker.append(topic, records_of(records, 0));
        Ok(())
    }
}

/// Copies the records starting at index `from`.
pub(super) fn records_of(records: &Records, from: usize) -> Vec<Record> {
    let record = |record: millpond_connector::sink::RecordView<'_>| {
        (record.key().map(<[u8]>::to_vec), record.value().map(<[u8]>::to_vec))
    };
    records.iter().skip(from).map(record).collect()
}
