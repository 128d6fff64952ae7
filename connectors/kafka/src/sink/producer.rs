//! A transactional producer: runs the calls of a transaction with time limits, and classifies librdkafka's errors by
//! the reaction they require.
//!
//! Retriable calls are retried within the transaction timeout. Before a commit, the producer waits until all records
//! are acknowledged; otherwise librdkafka would wait in steps of 100 ms.

use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_connector::sink::Records;
use millpond_connector::{Error, ErrorKind, Result};
use rdkafka::error::RDKafkaErrorCode as Code;

use super::client::{CallError, Cluster, GroupMetadata, Producer, deadline};
use super::partitioner::Placement;
use crate::client::{Reports, Undelivered};
use crate::error::{grant, kind_of};
use crate::settings::Settings;

/// librdkafka's default transaction timeout, from a batch's first record to its commit.
const DEFAULT_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_SOCKET_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit of one attempt of a retriable call.
const TRY: Duration = Duration::from_secs(2);
/// Maximum time for adding source offsets to a transaction. They are for monitoring only, and the output waits.
const OFFSETS_LIMIT: Duration = Duration::from_secs(10);
/// How often a producer looks whether the broker has answered that a transaction is still being aborted.
const LOOK: Duration = Duration::from_millis(5);
/// How long it looks that often.
const LOOK_LIMIT: Duration = Duration::from_millis(500);
/// First and longest time between checks for errors while records wait for their acknowledgements. Each check wakes all threads
/// of the client.
const FLUSH: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));
/// librdkafka spins during a flush while a partition has more than one request to send, which it does without a flush too. From
/// this number of records, a flush is therefore short, and a pause follows it.
const MANY_RECORDS: usize = 100_000;
const SHORT_FLUSH: Duration = Duration::from_millis(1);
/// Pause before a call is repeated.
const REST: Duration = Duration::from_millis(1);
/// After a refused record, librdkafka's abort can wait in vain for the others. The fence of a new producer aborts the transaction too.
const ABORT_LIMIT: Duration = Duration::from_secs(5);

/// Why a call failed, by the required reaction.
#[derive(Debug)]
pub(crate) enum Failure {
    /// Abort the transaction. The producer stays usable.
    Abort(Error),
    /// Replace the producer. Only the cursor shows the outcome of the transaction.
    Producer { error: Error, fenced: bool },
}

pub(crate) type Outcome<T> = Result<T, Failure>;

/// The reaction that librdkafka's flags and codes require.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Again,
    Abort,
    Fenced,
    Fatal,
}

fn class(error: &CallError) -> Class {
    match error.flags {
        // Has no flags: records in flight were not acknowledged in time.
        _ if error.is_flush => Class::Again,
        None => Class::Fatal,
        Some(_) if error.code.is_some_and(is_fence) => Class::Fenced,
        Some(flags) if flags.fatal => Class::Fatal,
        Some(flags) if flags.retriable => Class::Again,
        Some(flags) if flags.requires_abort => Class::Abort,
        Some(_) => Class::Fatal,
    }
}

/// Whether the broker has answered that the last transaction is still being aborted. librdkafka reports this when a call
/// runs out of time.
fn is_answered(error: &CallError) -> bool {
    error.code == Some(Code::ConcurrentTransactions)
}

fn is_fence(code: Code) -> bool {
    matches!(code, Code::Fenced | Code::ProducerFenced | Code::InvalidProducerEpoch)
}

pub(crate) struct TransactionalProducer {
    cluster: Arc<dyn Cluster>,
    client: Box<dyn Producer>,
    reports: Reports,
    brokers: String,
    id: String,
    transaction_timeout: Duration,
    socket_timeout: Duration,
    /// A call was retried, or took longer than the request timeout, so an earlier request may still be in flight.
    suspect: bool,
    /// Start of the current transaction.
    begun: Option<Instant>,
}

impl TransactionalProducer {
    /// Creates a producer. Does not connect or fence yet.
    pub(crate) fn new(cluster: &Arc<dyn Cluster>, brokers: &str, id: &str, settings: &Settings) -> Result<Self> {
        let reports = Reports::new(format!("transactional id `{id}`"));
        let client = cluster.producer(brokers, id, settings, &reports)?;
        let ms = |key: &str, default: Duration| {
            settings.get(key).and_then(|ms| ms.parse().ok()).map_or(default, Duration::from_millis)
        };
        Ok(TransactionalProducer {
            cluster: Arc::clone(cluster),
            client,
            reports,
            brokers: brokers.to_owned(),
            id: id.to_owned(),
            transaction_timeout: ms("transaction.timeout.ms", DEFAULT_TRANSACTION_TIMEOUT),
            socket_timeout: ms("socket.timeout.ms", DEFAULT_SOCKET_TIMEOUT),
            suspect: false,
            begun: None,
        })
    }

    pub(crate) fn add_topic(&mut self, topic: &str, placement: Placement) -> Result<()> {
        self.client
            .add_topic(topic, placement)
            .map_err(|error| crate::error::failed(format!("cannot write to topic {topic}"), error))
    }

    /// Whether an earlier request of this producer may still be in flight. The broker could apply it to the next
    /// transaction, unless a new producer fences it.
    pub(crate) fn is_suspect(&self) -> bool {
        self.suspect || self.reports.is_indefinite()
    }

    /// Returns the duration and the timeout of the current transaction if it has timed out. The broker has then aborted
    /// it.
    pub(crate) fn overdue(&self) -> Option<(Duration, Duration)> {
        let took = self.now().saturating_duration_since(self.begun?);
        (took >= self.transaction_timeout).then_some((took, self.transaction_timeout))
    }

    fn now(&self) -> Instant {
        self.cluster.now()
    }

    /// Fences every older producer of this id, and waits until its last transaction is decided. The transaction's markers
    /// may still be on their way to the partitions: [`OwnTopic::read_all`](super::own_topic::OwnTopic::read_all) waits for them.
    ///
    /// With `quickly`, returns false if the broker is still aborting that transaction. librdkafka repeats the request after
    /// half a second, which is hard-coded. A new producer can ask at once.
    pub(crate) fn init(&mut self, limit: Duration, quickly: bool) -> Outcome<bool> {
        let deadline = deadline(&*self.cluster, limit);
        // Gives a clear error for an unavailable broker. It also avoids a delay: if the brokers are unknown, the first
        // coordinator request may fail with its connection and is only retried half a second later.
        self.client
            .wait_for_cluster(&self.brokers, limit)
            .map_err(|error| Failure::Producer { error, fenced: false })?;
        let asked = self.now();
        loop {
            let left = deadline.saturating_duration_since(self.now());
            let step = if quickly && self.now() - asked < LOOK_LIMIT { LOOK } else { TRY };
            let result = self.client.init_transactions(left.clamp(Duration::from_millis(1), step));
            self.client.serve();
            match result {
                Ok(()) => {
                    self.reports.clear_indefinite();
                    return Ok(true);
                }
                // Only after the answer. A request that is still on its way would fence the next producer.
                Err(error)
                    if class(&error) == Class::Again
                        && quickly
                        && (is_answered(&error) || self.reports.is_put_off()) =>
                {
                    return Ok(false);
                }
                Err(error) if class(&error) == Class::Again && self.now() < deadline => {
                    // A retriable error may be returned immediately.
                    self.cluster.sleep(REST);
                }
                Err(error) => return Err(self.failure("cannot fence earlier producers", error)),
            }
        }
    }

    pub(crate) fn begin(&mut self) -> Outcome<()> {
        // `begin_transaction` can hang after a fatal error (librdkafka #4420).
        self.check_alive()?;
        let _ = self.reports.take_undelivered();
        self.client.begin_transaction().map_err(|error| self.failure("cannot begin a transaction", error))?;
        self.begun = Some(self.now());
        Ok(())
    }

    /// Passes records to librdkafka. Waits while its queue is full.
    pub(crate) fn produce(&mut self, topic: &str, records: &Records) -> Outcome<()> {
        let deadline = self.now() + self.transaction_timeout;
        let mut done = 0;
        while done < records.len() {
            let (taken, error) = self.client.produce(topic, records, done);
            done += taken;
            self.client.serve();
            match error {
                None => {}
                Some(Code::QueueFull) => {
                    self.check_delivery()?;
                    if self.now() >= deadline {
                        return Err(Failure::Abort(self.too_slow("the producer's queue is full")));
                    }
                    self.flush(FLUSH.0);
                }
                Some(code) => {
                    self.check_alive()?;
                    self.check_delivery()?;
                    return Err(Failure::Abort(refused_at(topic, records, done, code)));
                }
            }
        }
        self.check_delivery()
    }

    /// Waits until every record is acknowledged.
    pub(crate) fn drain(&mut self) -> Outcome<()> {
        let deadline = self.now() + self.transaction_timeout;
        let mut step = FLUSH.0;
        loop {
            self.client.serve();
            self.check_delivery()?;
            if self.client.in_flight() == 0 {
                // A fenced producer drops its records without individual reports.
                self.check_alive()?;
                return self.check_delivery();
            }
            self.check_alive()?;
            if self.now() >= deadline {
                return Err(Failure::Abort(self.too_slow("the broker has not acknowledged all records")));
            }
            self.flush(step);
            step = FLUSH.1.min(4 * step);
        }
    }

    /// Sends the waiting records, and waits up to `limit` for their acknowledgements. With [`MANY_RECORDS`], it returns after the
    /// first time of [`FLUSH`] instead, so that the next flush comes soon.
    fn flush(&self, limit: Duration) {
        if self.client.in_flight() >= MANY_RECORDS {
            self.client.flush(SHORT_FLUSH);
            self.cluster.sleep(FLUSH.0 - SHORT_FLUSH);
        } else {
            self.client.flush(limit);
        }
    }

    /// Adds source offsets to the transaction. Uses at most half of the transaction timeout, so that the batch can
    /// still commit without them.
    pub(crate) fn send_offsets(&mut self, offsets: &[(&str, i32, i64)], group: &GroupMetadata) -> Outcome<()> {
        let limit = (self.transaction_timeout / 2).min(OFFSETS_LIMIT);
        let what = "cannot add offsets to the transaction";
        self.again(what, limit, |client, left| client.send_offsets(offsets, group, left))
    }

    pub(crate) fn commit(&mut self) -> Outcome<()> {
        let started = self.now();
        let timeout = self.transaction_timeout;
        // Not a short timeout: after it expires, the only permitted call is another commit.
        let result = self.again("cannot commit", timeout, |client, _| client.commit_transaction(timeout));
        if self.now() - started >= self.socket_timeout {
            self.suspect = true;
        }
        self.client.serve();
        if result.is_ok() {
            self.begun = None;
        }
        result
    }

    pub(crate) fn abort(&mut self) -> Outcome<()> {
        let timeout = self.transaction_timeout.min(ABORT_LIMIT);
        let deadline = self.now() + timeout;
        let result = loop {
            match self.client.abort_transaction(timeout) {
                Err(error) if class(&error) == Class::Again && self.now() < deadline => self.cluster.sleep(REST),
                result => break result,
            }
        };
        let _ = self.reports.take_undelivered();
        result.map_err(|error| match self.failure("cannot abort", error) {
            Failure::Abort(error) => Failure::Producer { error, fenced: false },
            failure => failure,
        })
    }

    /// Retries a call until it succeeds, fails permanently, or the time limit is reached.
    fn again(
        &mut self,
        what: &str,
        limit: Duration,
        call: impl Fn(&dyn Producer, Duration) -> Result<(), CallError>,
    ) -> Outcome<()> {
        let deadline = self.now() + limit;
        loop {
            let left = deadline.saturating_duration_since(self.now());
            let result = call(&*self.client, left.max(Duration::from_millis(1)));
            self.client.serve();
            match result {
                Ok(()) => return Ok(()),
                Err(error) if class(&error) == Class::Again && self.now() < deadline => {
                    self.suspect = true;
                    self.cluster.sleep(REST);
                }
                Err(error) => return Err(self.failure(what, error)),
            }
        }
    }

    fn failure(&self, what: &str, error: CallError) -> Failure {
        let code = error.code;
        // The first fatal error is more specific than its consequences.
        let fatal = self.client.fatal_error();
        let class = match &fatal {
            Some((code, _)) if is_fence(*code) => Class::Fenced,
            Some(_) => Class::Fatal,
            None => class(&error),
        };
        let undelivered = self.reports.take_undelivered();
        let refusal = undelivered.filter(|record| kind_of(Some(record.code)) == ErrorKind::Configuration);
        let reason = fatal.map_or(String::new(), |(_, reason)| format!(" ({reason})"));
        let kind = kind_of(code);
        let what = format!("transactional id `{}`: {what}{reason}{}", self.id, grant(code, "Read"));
        let error = match refusal {
            Some(record) => refused(&record),
            None => Error::new(kind, what).with_source(error),
        };
        match class {
            Class::Abort => Failure::Abort(error),
            // Retriable, but out of time: the outcome of the request is unknown.
            Class::Again | Class::Fatal => Failure::Producer { error, fenced: false },
            Class::Fenced => Failure::Producer { error, fenced: true },
        }
    }

    fn check_alive(&self) -> Outcome<()> {
        let Some((code, reason)) = self.client.fatal_error() else { return Ok(()) };
        let what =
            format!("transactional id `{}`: the producer has failed: {reason}{}", self.id, grant(Some(code), "Write"));
        Err(Failure::Producer { error: Error::new(kind_of(Some(code)), what), fenced: is_fence(code) })
    }

    fn check_delivery(&self) -> Outcome<()> {
        match self.reports.take_undelivered() {
            None => Ok(()),
            Some(record) => {
                self.check_alive()?;
                Err(Failure::Abort(refused(&record)))
            }
        }
    }

    fn too_slow(&self, what: &str) -> Error {
        let limit = self.transaction_timeout;
        let what = format!("transactional id `{}`: {what} within the transaction timeout of {limit:?}", self.id);
        let reasons: Vec<_> = self.reports.take_errors().into_iter().map(|(_, reason)| reason).collect();
        let reasons = if reasons.is_empty() { String::new() } else { format!(" ({})", reasons.join("; ")) };
        Error::new(ErrorKind::Retry, format!("{what}{reasons}"))
    }
}

/// Error for the record at an index, which the client has not taken.
pub(super) fn refused_at(topic: &str, records: &Records, index: usize, code: Code) -> Error {
    let [key, value] = records.iter().nth(index).map(|record| [record.key(), record.value()]).unwrap_or_default();
    let bytes = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
    refused(&Undelivered { topic: topic.to_owned(), key: key.map(Vec::from), bytes, code })
}

/// Error for a record that could not be written.
pub(super) fn refused(record: &Undelivered) -> Error {
    let Undelivered { topic, key, bytes, code } = record;
    let key = key
        .as_ref()
        .map_or("no key".to_owned(), |key| format!("the key `{}`", key[..key.len().min(100)].escape_ascii()));
    let what = match code {
        Code::MessageSizeTooLarge | Code::InvalidMessageSize => format!(
            "a record of {bytes} bytes with {key} is too large for topic {topic}: raise `max.message.bytes` of the topic. The sink \
             follows that limit if it has DescribeConfigs on the topic, unless it has the settings `message.max.bytes` and `batch.size`"
        ),
        Code::InvalidRecord => format!(
            "topic {topic} refuses a record as invalid. If it is compacted, each record needs a key. If the broker validates \
             schemas, write with the topic's schema"
        ),
        Code::TopicAuthorizationFailed => format!("topic {topic} may not be written{}", grant(Some(*code), "Write")),
        Code::UnknownTopic | Code::UnknownTopicOrPartition => format!("topic {topic} does not exist: create it"),
        Code::UnknownPartition => {
            format!("a record names a partition that topic {topic} does not have. Add it, or choose another one")
        }
        code => format!("a record of {bytes} bytes could not be written to topic {topic}: {code}"),
    };
    let kind = match code {
        Code::UnknownTopicOrPartition => ErrorKind::Configuration,
        code => kind_of(Some(*code)),
    };
    match code {
        Code::MessageSizeTooLarge
        | Code::InvalidMessageSize
        | Code::InvalidRecord
        | Code::InvalidTimestamp
        | Code::UnknownPartition => Error::new(kind, what).of_record(),
        _ => Error::new(kind, what),
    }
}
