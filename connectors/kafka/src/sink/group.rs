//! All Kafka sinks of a context on one cluster: one producer, one transaction.
//!
//! The steps of a transaction are begin, write, prepare and commit. Each sink begins and prepares. The first call to
//! commit commits for all sinks. The first sink to begin adds the source offsets to the transaction. The last one to
//! prepare waits until the output is acknowledged, then adds the cursors.
//!
//! Only the cursor shows whether a transaction was committed. After any failure that may affect more than the current
//! transaction, the producer is dropped. The next transaction begins after [`Group::fence`] has created a new producer
//! and read the cursors.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::client::Cluster;
use super::offsets::{Offsets, SentOffsets};
use super::own_topic::OwnTopic;
use super::partitioner::Placement;
use super::producer::{Failure, Outcome, TransactionalProducer};
use crate::limits::{Limits, check_keys};
use crate::offsets_group::Claim;
use crate::settings::Settings;
use millpond_connector::controls;
use millpond_connector::sink::{Cursor, Records, SourcePositions};
use millpond_connector::{BatchTime, Error, ErrorKind, Result};

/// Fenced this often without a commit in between: another live process uses this id.
const FENCED_TOO_OFTEN: u32 = 2;

/// The Kafka sinks of one cluster.
pub(crate) struct Group {
    pub(super) clients: Arc<dyn Cluster>,
    pub(super) cluster_id: String,
    pub(super) cluster: u64,
    pub(super) transactional_id: String,
    pub(super) offsets_group: String,
    pub(super) application: String,
    pub(super) brokers: String,
    pub(super) broker_timeout: Duration,
    /// Other processes may take over at any time.
    pub(super) is_in_cluster: bool,
    /// How much output may wait for the brokers.
    pub(super) buffer_bytes: u64,
    pub(super) cursors: OwnTopic,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) names: BTreeSet<String>,
    pub(super) topics: BTreeMap<String, Placement>,
    pub(super) settings: Settings,
    /// Those of the topics that could be read.
    pub(super) limits: BTreeMap<String, Limits>,
    /// Largest replica count of any output topic.
    pub(super) replicas: usize,
    pub(super) producer: Option<TransactionalProducer>,
    /// Producers for the first fence. They are not initialized, and have no topics.
    pub(super) spare: Vec<TransactionalProducer>,
    /// Number of fences so far. Each one creates a producer.
    pub(super) generation: u64,
    pub(super) transaction: Transaction,
    /// The cursors read by the last fence, updated by later commits.
    pub(super) committed: BTreeMap<String, Cursor>,
    /// The sinks whose cursors the last fence has looked for.
    pub(super) searched: BTreeSet<String>,
    /// Cursors read without fencing, for sinks that have not asked for theirs yet.
    pub(super) peeked: HashMap<String, Option<Cursor>>,
    /// No cursor was found, so there is hardly an open transaction to end.
    pub(super) is_first_start: bool,
    fenced_in_a_row: u32,
    pub(super) offsets: SentOffsets,
    pub(super) offsets_claim: Option<Arc<Claim>>,
}

#[derive(Default)]
pub(super) enum Transaction {
    /// No transaction. The outcomes of all earlier ones are known.
    #[default]
    None,
    Open(Open),
    /// Only the commit is missing.
    Prepared(Open),
    /// Committed. The listed sinks have not called commit yet.
    Committed(BatchTime, BTreeSet<String>),
    /// The outcome of the last transaction is unknown until the cursor is read.
    Unknown,
}

pub(super) struct Open {
    batch: BatchTime,
    sinks: BTreeSet<String>,
    cursors: BTreeMap<String, Cursor>,
    offsets: Offsets,
}

impl Group {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    pub(crate) fn transactional_id(&self) -> &str {
        &self.transactional_id
    }

    /// Returns the newest committed cursor of a sink, without fencing.
    pub(crate) fn peek(&self, sink: &str) -> Result<Option<Cursor>> {
        // All sinks ask in turn; one read serves all of them.
        if let Some(cursor) = self.state().peeked.remove(sink) {
            return Ok(cursor);
        }
        self.connect_ahead();
        let names = self.state().names.clone();
        let mut cursors = self.cursors.peek_cursors(&names)?;
        let mut state = self.state();
        state.is_first_start = cursors.is_empty();
        let cursor = cursors.remove(sink);
        state.peeked = names.iter().map(|name| (name.clone(), cursors.remove(name))).collect();
        state.peeked.remove(sink);
        Ok(cursor)
    }

    pub(crate) fn begin(&self, sink: &str, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        let mut state = self.state();
        match std::mem::take(&mut state.transaction) {
            Transaction::Unknown => {
                state.transaction = Transaction::Unknown;
                return Err(undecided());
            }
            // Batches can share a transaction, and a sink may have its first output in a later batch.
            Transaction::Open(mut open) if open.batch <= batch => {
                open.batch = batch;
                open.sinks.insert(sink.to_owned());
                state.transaction = Transaction::Open(open);
                return Ok(());
            }
            Transaction::Prepared(mut open) if open.batch == batch => {
                open.sinks.insert(sink.to_owned());
                state.transaction = Transaction::Open(open);
                return Ok(());
            }
            Transaction::Open(open) | Transaction::Prepared(open) => {
                let what = format!("batch {batch} cannot begin: the transaction of batch {} is still open", open.batch);
                state.transaction = Transaction::Open(open);
                return Err(Error::new(ErrorKind::Program, what));
            }
            Transaction::None | Transaction::Committed(..) => {}
        }
        self.renew_if_suspect(&mut state)?;
        let Some(producer) = &mut state.producer else {
            state.transaction = Transaction::Unknown;
            return Err(undecided());
        };
        let begun = producer.begin();
        self.decide(&mut state, begun)?;
        millpond_connector::failpoints::reach(crate::failpoint::TRANSACTION_BEGUN);
        let (sent, offsets) = self.send_changed_offsets(&mut state, positions);
        state.transaction = Transaction::Open(Open {
            batch,
            sinks: BTreeSet::from([sink.to_owned()]),
            cursors: BTreeMap::new(),
            offsets,
        });
        self.decide(&mut state, sent)?;
        millpond_connector::failpoints::reach(crate::failpoint::OFFSETS_SENT);
        Ok(())
    }

    pub(crate) fn write(&self, topic: &str, records: &Records) -> Result<()> {
        let mut state = self.state();
        if !matches!(state.transaction, Transaction::Open(_)) {
            return Err(match state.transaction {
                Transaction::Unknown => undecided(),
                _ => Error::new(ErrorKind::Program, "output was written before its batch began"),
            });
        }
        if let Err(error) = check_keys(&state.limits, topic, records) {
            return self.decide(&mut state, Err(Failure::Abort(error)));
        }
        let Some(producer) = &mut state.producer else { return Err(undecided()) };
        let produced = producer.produce(topic, records);
        self.decide(&mut state, produced)
    }

    pub(crate) fn prepare(&self, sink: &str, cursor: &Cursor) -> Result<()> {
        let mut state = self.state();
        let mut open = match std::mem::take(&mut state.transaction) {
            Transaction::Open(open) => open,
            Transaction::Unknown => {
                state.transaction = Transaction::Unknown;
                return Err(undecided());
            }
            other => {
                state.transaction = other;
                return Err(Error::new(ErrorKind::Program, "a batch cannot be prepared before it has begun"));
            }
        };
        open.cursors.insert(sink.to_owned(), cursor.clone());
        if open.sinks.iter().any(|sink| !open.cursors.contains_key(sink)) {
            state.transaction = Transaction::Open(open);
            return Ok(());
        }
        let prepared = self.complete(&mut state, &open);
        state.transaction = Transaction::Prepared(open);
        self.decide(&mut state, prepared)
    }

    /// Completes everything that precedes the commit.
    fn complete(&self, state: &mut State, open: &Open) -> Outcome<()> {
        let Some(producer) = &mut state.producer else { return Err(lost_producer()) };
        producer.drain()?;
        millpond_connector::failpoints::reach(crate::failpoint::OUTPUT_WRITTEN);
        let mut records = Records::new();
        for (sink, cursor) in &open.cursors {
            records.push(Some(sink.as_bytes()), Some(&cursor.encode()));
        }
        if controls::broken("break-cursor-outside-transaction") {
            return self.write_cursor_outside(&records);
        }
        // The cursor comes last and contains the record count, so that a partially committed batch can be detected.
        producer.produce(self.cursors.topic(), &records)?;
        producer.drain()
    }

    pub(crate) fn commit(&self, sink: &str) -> Result<()> {
        let mut state = self.state();
        let open = match std::mem::take(&mut state.transaction) {
            Transaction::Prepared(open) => open,
            // Another sink of the group has already committed.
            Transaction::Committed(batch, mut left) => {
                let found = left.remove(sink);
                state.transaction = Transaction::Committed(batch, left);
                return if found { Ok(()) } else { Err(not_prepared()) };
            }
            Transaction::Unknown => {
                state.transaction = Transaction::Unknown;
                return Err(undecided());
            }
            other => {
                state.transaction = other;
                return Err(not_prepared());
            }
        };
        millpond_connector::failpoints::reach(crate::failpoint::BEFORE_COMMIT);
        let committed = match &mut state.producer {
            Some(producer) => producer.commit(),
            None => Err(lost_producer()),
        };
        let committed = match committed {
            Err(Failure::Producer { error, .. }) if controls::broken("break-expired-ignored") => {
                tracing::error!(%error, "ignored");
                Ok(())
            }
            committed => committed,
        };
        match committed {
            Ok(()) => {
                millpond_connector::failpoints::reach(crate::failpoint::AFTER_COMMIT);
                state.fenced_in_a_row = 0;
                let mut left = open.sinks;
                left.remove(sink);
                state.transaction = Transaction::Committed(open.batch, left);
                state.committed.extend(open.cursors);
                state.offsets.committed(open.offsets, self.clients.now());
                Ok(())
            }
            failed => {
                state.transaction = Transaction::Prepared(open);
                self.decide(&mut state, failed)
            }
        }
    }

    pub(crate) fn abort(&self, sink: &str) -> Result<()> {
        let mut state = self.state();
        match std::mem::take(&mut state.transaction) {
            Transaction::None => Ok(()),
            Transaction::Unknown => {
                // The next fence resolves it.
                state.transaction = Transaction::Unknown;
                Ok(())
            }
            Transaction::Committed(batch, left) if left.contains(sink) => {
                state.transaction = Transaction::Committed(batch, left);
                Err(Error::new(ErrorKind::Restart, format!("batch {batch} cannot be aborted: it is committed")))
            }
            Transaction::Committed(batch, left) => {
                state.transaction = Transaction::Committed(batch, left);
                Ok(())
            }
            Transaction::Open(open) | Transaction::Prepared(open) => {
                let aborted = match &mut state.producer {
                    Some(producer) => producer.abort(),
                    None => Err(lost_producer()),
                };
                match aborted {
                    Ok(()) => Ok(()),
                    Err(Failure::Abort(error) | Failure::Producer { error, .. }) => {
                        // No commit was requested, so the next producer's fence aborts the transaction.
                        tracing::warn!(id = self.transactional_id, "batch {}: {error}", open.batch);
                        state.producer = None;
                        Ok(())
                    }
                }
            }
        }
    }

    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.producer = None;
        state.spare.clear();
        state.offsets_claim = None;
        state.transaction = Transaction::Unknown;
    }

    /// Handles a failure, and returns the error for the engine.
    fn decide(&self, state: &mut State, outcome: Outcome<()>) -> Result<()> {
        match outcome {
            Ok(()) => Ok(()),
            Err(Failure::Abort(error)) => {
                let aborted = match &mut state.producer {
                    Some(producer) => producer.abort(),
                    None => Err(lost_producer()),
                };
                state.transaction = Transaction::None;
                if let Err(Failure::Abort(why) | Failure::Producer { error: why, .. }) = aborted {
                    // If a commit was in flight, the next fence resolves its outcome.
                    tracing::warn!(id = self.transactional_id, "replacing the producer: {why}");
                    state.producer = None;
                    state.transaction = Transaction::Unknown;
                }
                Err(error)
            }
            Err(failure) => Err(self.lose(state, failure)),
        }
    }

    /// Drops the producer after it has failed.
    pub(super) fn lose(&self, state: &mut State, failure: Failure) -> Error {
        let overdue = state.producer.take().and_then(|producer| producer.overdue());
        state.transaction = Transaction::Unknown;
        let (error, fenced) = match failure {
            Failure::Producer { error, fenced } => (error, fenced),
            Failure::Abort(error) => (error, false),
        };
        if !fenced {
            // `Retry` even for a fatal producer error, because a new producer is created.
            let what = match overdue {
                Some((took, limit)) => format!(
                    "the transaction of the batch took {took:.0?}, but transaction.timeout.ms is {limit:?}. If the \
                     connection to the brokers is slow or has a quota, raise that setting of the sink"
                ),
                None => "the producer failed and is replaced".to_owned(),
            };
            return match error.kind() {
                ErrorKind::Configuration => error,
                _ => Error::new(ErrorKind::Retry, what).with_source(error),
            };
        }
        state.fenced_in_a_row += 1;
        let is_first = state.fenced_in_a_row < FENCED_TOO_OFTEN;
        if !is_first {
            state.fenced_in_a_row = 0;
        }
        let (id, times) = (&self.transactional_id, FENCED_TOO_OFTEN);
        let (kind, what) = match (overdue, is_first) {
            (Some((took, limit)), true) => {
                let what = "the broker fenced the producer: the transaction of its batch took";
                (ErrorKind::Retry, format!("{what} {took:.0?}, but transaction.timeout.ms is {limit:?}"))
            }
            (None, true) => (ErrorKind::Retry, "the producer was fenced: another process has started".to_owned()),
            (Some((took, limit)), false) => (
                ErrorKind::Configuration,
                format!(
                    "the broker has aborted transactions of transactional id `{id}` {times} times in a row: the last \
                     one took {took:.0?}, but transaction.timeout.ms is {limit:?}. Raise that setting of the sink; by \
                     default brokers allow up to 15 minutes (transaction.max.timeout.ms)"
                ),
            ),
            (None, false) if self.is_in_cluster => {
                (ErrorKind::TakenOver, format!("another process takes over the transactional id `{id}`"))
            }
            (None, false) => (
                ErrorKind::Restore,
                format!(
                    "another process runs with the transactional id `{id}`: it has fenced this one {times} times in a \
                     row. Stop it, or give one of the two another application name or `transactional_id`"
                ),
            ),
        };
        Error::new(kind, what).with_source(error)
    }

    /// Negative control: writes the cursor outside of the transaction, which must never happen.
    fn write_cursor_outside(&self, records: &Records) -> Outcome<()> {
        let written = self.clients.write_outside(&self.brokers, self.cursors.topic(), records);
        written.map_err(|error| Failure::Abort(crate::error::failed("negative control", error)))
    }
}

pub(super) fn undecided() -> Error {
    Error::new(ErrorKind::Retry, "the outcome of the last transaction is unknown; recovery resolves it")
}

fn not_prepared() -> Error {
    Error::new(ErrorKind::Program, "a batch cannot be committed before it is prepared")
}

pub(super) fn lost_producer() -> Failure {
    Failure::Producer { error: Error::new(ErrorKind::Retry, "there is no producer"), fenced: false }
}
