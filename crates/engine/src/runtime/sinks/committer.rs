//! The thread that owns the sinks. It writes output as tasks finish, and commits the batches in order.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;

use super::commit_queue::{Feed, Order, OrderQueue, Waiting};
use crate::observe::at_work::AtWork;
use crate::protocol::settings::Settings;
use crate::threads::actor::{Runtime, Worker};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::guard::{Place, UserCode};
use millpond_connector::incidents::Incidents;
use millpond_connector::sink::{Cursor, Records, Sink, SinkStart, SourcePositions};
use millpond_connector::time::BatchTime;

/// Reports that a batch was committed to all its sinks, or that one of them failed.
pub(crate) struct Outcome {
    /// Recovery epoch of the order; reports from earlier epochs are ignored.
    pub(crate) incarnation: u64,
    pub(crate) batch: BatchTime,
    pub(crate) result: Result<()>,
    /// After a commit, how long each sink took for it and for writing the output.
    pub(crate) busy: Vec<(Arc<str>, Duration)>,
}

/// A sink with its name.
pub(crate) struct NamedSink {
    pub(crate) name: Arc<str>,
    pub(crate) sink: UserCode<Box<dyn Sink>>,
    /// Whether it can commit several batches together.
    pub(crate) shares: bool,
    /// Whether it can take back what it has been given. Other sinks get a batch only after the decision.
    pub(crate) is_transactional: bool,
    /// The open batch, neither committed nor aborted.
    pub(crate) begun: Option<BatchTime>,
    /// How long it has worked since its last commit.
    pub(crate) busy: Duration,
    pub(crate) at_work: AtWork,
    pub(crate) incidents: Incidents,
}

pub(crate) struct Committer {
    worker: Worker<Order>,
    /// Output waiting for the sinks, from all batches.
    waiting: Option<Arc<Waiting>>,
    notes: Arc<Mutex<Notes>>,
}

/// What the sinks have said after their newest cursors.
#[derive(Default)]
struct Notes {
    remembered: Vec<Vec<u8>>,
    transactions: Vec<Option<u64>>,
    idle_until: Option<BatchTime>,
}

impl Committer {
    pub(crate) fn start(
        runtime: &Runtime,
        sinks: Vec<NamedSink>,
        settings: &Settings,
        report: impl Fn(Outcome) + Send + 'static,
    ) -> Result<Committer> {
        let notes = Arc::<Mutex<Notes>>::default();
        let mut work = Work { sinks, failed: false, report, notes: notes.clone() };
        let worker =
            Worker::start(runtime, format!("{}-committer", settings.application), move |order| work.carry_out(order))?;
        Ok(Committer {
            worker,
            waiting: runtime.has_threads().then(|| Waiting::new(settings.limits.output as usize)),
            notes,
        })
    }

    /// Returns the data that each sink stores in the next checkpoint, as of its newest cursor.
    pub(crate) fn remembered(&self) -> Vec<Vec<u8>> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).remembered.clone()
    }

    /// Returns [`Sink::transaction`] of each sink.
    pub(crate) fn transactions(&self) -> Vec<Option<u64>> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).transactions.clone()
    }

    /// Returns the earliest [`Sink::idle_until`].
    pub(crate) fn idle_until(&self) -> Option<BatchTime> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).idle_until
    }

    /// Returns the handle for tasks to send output; `None` if the committer is closed.
    pub(crate) fn queue(&self) -> Option<OrderQueue> {
        Some(OrderQueue::new(self.worker.sender()?, self.waiting.clone()))
    }

    pub(crate) fn order(&self, order: Order) {
        // The thread only ends after `Close`, which is the last order.
        self.worker.send(order);
    }

    /// Sends an order and waits for the answer. The sinks' own timeouts limit the wait.
    pub(crate) fn ask<A>(&self, order: impl FnOnce(Sender<A>) -> Order) -> Result<A> {
        self.worker.ask(order).ok_or_else(has_died)
    }

    pub(crate) fn close(self) {
        let _ = self.ask(|done| Order::Close { done });
        self.worker.close();
    }
}

pub(crate) fn has_died() -> Error {
    Error::new(ErrorKind::Restart, "the thread that commits has died")
}

impl NamedSink {
    pub(super) fn call<R>(&mut self, place: Place, run: impl FnOnce(&mut dyn Sink) -> Result<R>) -> Result<R> {
        let call = || self.incidents.at(self.name.clone()).run(|| self.sink.call(place, |sink| run(&mut **sink))?);
        let outcome = self.at_work.during(self.name.clone(), call);
        outcome.map_err(|error| {
            error.limited(self.sink.ask(Place::SinkDescribe, |sink| sink.capabilities().has_time_limit).unwrap_or(true))
        })
    }

    /// Like [`call`](NamedSink::call), but adds the sink and the batch to the error.
    pub(super) fn of_batch(
        &mut self,
        batch: BatchTime,
        place: Place,
        run: impl FnOnce(&mut dyn Sink) -> Result<()>,
    ) -> Result<()> {
        let since = Instant::now();
        let outcome = self.call(place, run);
        self.busy += since.elapsed();
        outcome.map_err(|error| error.context(format!("sink `{}`, batch {batch}", self.name)))
    }

    /// Opens a batch, unless it can join the open one.
    pub(super) fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        let shares = self.begun.is_some() && self.shares;
        if self.begun != Some(batch) && !shares {
            self.of_batch(batch, Place::SinkBegin, |sink| sink.begin(batch, positions))?;
        }
        self.begun = Some(batch);
        Ok(())
    }

    pub(super) fn commit(&mut self, batch: BatchTime) -> Result<()> {
        self.of_batch(batch, Place::SinkCommit, |sink| sink.commit()).map(|()| self.begun = None)
    }

    pub(super) fn abort(&mut self) {
        if self.begun.take().is_some()
            && let Err(error) = self.call(Place::SinkAbort, |sink| sink.abort())
        {
            // Fencing will settle the batch.
            tracing::warn!(sink = %self.name, %error, "a sink could not abort its batch");
        }
    }

    pub(super) fn close(&mut self) {
        if let Err(error) = self.sink.call(Place::SinkClose, |sink| sink.close()) {
            tracing::warn!(sink = %self.name, %error, "a sink could not be closed; all its batches are committed");
        }
    }
}

struct Work<F> {
    sinks: Vec<NamedSink>,
    /// After a failure, orders are ignored until `Abort`.
    failed: bool,
    report: F,
    notes: Arc<Mutex<Notes>>,
}

impl<F: Fn(Outcome)> Work<F> {
    /// Executes the next order. Returns false after the last one.
    fn carry_out(&mut self, order: Order) -> bool {
        match order {
            Order::Write { .. } | Order::Commit { .. } if self.failed => {}
            Order::Write { incarnation, batch, of, sink, records, positions, room: _room } => {
                if let Err(error) = self.write(batch, of, sink, records, &positions) {
                    self.failed = true;
                    (self.report)(Outcome { incarnation, batch, result: Err(error), busy: Vec::new() });
                }
            }
            Order::Commit { incarnation, batch, cursors, positions, before, after } => {
                let result = self.commit_in_order(batch, cursors, &positions, (before, after));
                self.failed = result.is_err();
                let busy = self.sinks.iter_mut().map(|sink| (sink.name.clone(), std::mem::take(&mut sink.busy)));
                let busy = busy.collect();
                (self.report)(Outcome { incarnation, batch, result, busy });
            }
            Order::Append { sink, records, cursor, answer } => {
                let batch = cursor.batch;
                let written = self.write(batch, batch, sink, records, &[]);
                let _ = answer.send(written.and_then(|()| self.commit(batch, &[(sink, cursor)], &[])));
            }
            Order::WriteNow { batch, of, sink, records, positions, answer } => {
                let _ = answer.send(self.write(batch, of, sink, records, &positions));
            }
            Order::CommitNow { batch, cursors, positions, answer } => {
                let _ = answer.send(self.commit(batch, &cursors, &positions).and_then(|()| self.remember()));
            }
            Order::Rehearse { cursors, output, positions, answer } => {
                let batch = cursors.first().map(|(_, cursor)| cursor.batch).unwrap_or_default();
                let written = output
                    .into_iter()
                    .try_for_each(|(sink, of, records)| self.write(batch, of, sink, records, &positions));
                let prepared = written.and_then(|()| self.prepare(batch, &cursors, &positions));
                self.abort();
                let _ = answer.send(prepared);
            }
            Order::Abort { done } => {
                self.abort();
                self.failed = false;
                let _ = done.send(());
            }
            Order::Cursors { fence, starts, answer } => {
                let cursors = self.cursors(fence, &starts);
                let _ = answer.send(cursors.and_then(|cursors| self.remember().map(|()| cursors)));
            }
            Order::Finish { answer } => {
                let finish = |named: &mut NamedSink| {
                    let finished = named.call(Place::SinkClose, |sink| sink.finish());
                    finished.map_err(|error| error.context(format!("sink `{}`", named.name)))
                };
                let _ = answer.send(self.sinks.iter_mut().try_for_each(finish));
            }
            Order::Close { done } => {
                self.abort();
                self.sinks.iter_mut().for_each(NamedSink::close);
                let _ = done.send(());
                return false;
            }
        }
        true
    }

    fn remember(&self) -> Result<()> {
        let mut notes = Notes { idle_until: Some(BatchTime::NEVER), ..Notes::default() };
        for named in &self.sinks {
            let said = named
                .sink
                .ask(Place::SinkRemember, |sink| (sink.remember(), sink.capabilities().transaction, sink.idle_until()));
            let (remembered, transaction, idle_until) =
                said.map_err(|error| error.context(format!("sink `{}`", named.name)))?;
            notes.remembered.push(remembered);
            notes.transactions.push(transaction);
            notes.idle_until = notes.idle_until.min(idle_until);
        }
        *self.notes.lock().unwrap_or_else(PoisonError::into_inner) = notes;
        Ok(())
    }

    fn write(
        &mut self,
        batch: BatchTime,
        of: BatchTime,
        sink: usize,
        records: Records,
        positions: &[SourcePositions],
    ) -> Result<()> {
        self.sinks[sink].begin(batch, positions)?;
        self.sinks[sink].of_batch(of, Place::SinkWrite, |sink| sink.write(of, records))
    }

    fn prepare(&mut self, batch: BatchTime, cursors: &[(usize, Cursor)], positions: &[SourcePositions]) -> Result<()> {
        // A batch without output has not begun yet. Its cursor must still be committed.
        cursors.iter().try_for_each(|(sink, _)| self.sinks[*sink].begin(batch, positions))?;
        for (sink, cursor) in cursors {
            self.sinks[*sink].of_batch(batch, Place::SinkPrepare, |sink| sink.prepare(cursor))?;
        }
        Ok(())
    }

    /// Commits a batch to the sinks that need it: first to the transactional ones, of which the first decides, and then to the others.
    fn commit_in_order(
        &mut self,
        batch: BatchTime,
        cursors: Vec<(usize, Cursor)>,
        positions: &[SourcePositions],
        (before, after): (Option<Feed>, Option<Feed>),
    ) -> Result<()> {
        let (first, others) = cursors.into_iter().partition(|(sink, _)| self.sinks[*sink].is_transactional);
        for (feed, cursors) in [(before, first), (after, others)] {
            feed.map_or(Ok(()), |feed| feed(&mut |sink, of, records| self.write(batch, of, sink, records, positions)))?;
            let cursors = self.needed(batch, cursors, positions)?;
            self.commit(batch, &cursors, positions)?;
        }
        self.remember()
    }

    /// Drops the cursors of the sinks that have no use for a batch, so that their servers may be away.
    fn needed(
        &self,
        batch: BatchTime,
        mut cursors: Vec<(usize, Cursor)>,
        positions: &[SourcePositions],
    ) -> Result<Vec<(usize, Cursor)>> {
        let mut asked = vec![(false, None); self.sinks.len()];
        for (number, _) in &cursors {
            let named = &self.sinks[*number];
            let said = named.sink.ask(Place::SinkRemember, |sink| {
                let is_due = || sink.idle_until().is_none_or(|until| until <= batch) || sink.would_publish(positions);
                (named.begun.is_some() || is_due(), sink.capabilities().transaction)
            });
            asked[*number] = said.map_err(|error| error.context(format!("sink `{}`", named.name)))?;
        }
        // A further cursor in a transaction costs nothing, and spares a start the search for an old one.
        cursors
            .retain(|(sink, _)| asked[*sink].0 || asked[*sink].1.is_some() && asked.contains(&(true, asked[*sink].1)));
        Ok(cursors)
    }

    fn commit(&mut self, batch: BatchTime, cursors: &[(usize, Cursor)], positions: &[SourcePositions]) -> Result<()> {
        self.prepare(batch, cursors, positions)?;
        cursors.iter().try_for_each(|(sink, _)| self.sinks[*sink].commit(batch))
    }

    fn abort(&mut self) {
        self.sinks.iter_mut().for_each(NamedSink::abort);
    }

    fn cursors(&mut self, fence: bool, starts: &[(usize, SinkStart)]) -> Result<Vec<Option<Cursor>>> {
        let one = |(sink, start): &(usize, SinkStart)| {
            let named = &mut self.sinks[*sink];
            let cursor = match fence {
                true => named.call(Place::SinkFence, |sink| sink.fence(start)),
                false => named.call(Place::SinkReadCursor, |sink| sink.read_cursor(start)),
            };
            cursor.map_err(|error| error.context(format!("sink `{}`", named.name)))
        };
        starts.iter().map(one).collect()
    }
}
