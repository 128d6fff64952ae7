//! The output that waits for a trailing sink. It is state, so it commits with its batch, and outlives whatever state outlives.
//!
//! Each batch appends its output as a parcel, removes the parcels that the sink has got, and copies the oldest others into a window in
//! memory. From there the sink's courier takes those that are committed. `rows` has the stored form.

mod rows;

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_connector::error::Result;
use millpond_connector::sink::Records;
use millpond_connector::time::BatchTime;

pub(crate) use self::rows::{Head, Parcel};
use self::rows::{Row, Rows};
use crate::compute::rdd::RddEnv;
use crate::graph::Graph;
use crate::graph::output::OutputTarget;
use crate::operators::calls::{AfterCommit, CallBook, OpenCalls};
use crate::operators::state::Stateful;

/// Follows the name of a sink in that of its trail.
pub(crate) const TRAIL: &str = "/trail";
/// No further batch enters a window of this size.
const WINDOW_BYTES: u64 = 32 << 20;

pub(crate) struct Trail {
    rows: Arc<Stateful<Row>>,
    outside: Arc<CallBook>,
    pub(crate) limit_bytes: u64,
    known: Mutex<Known>,
    /// The courier has something to do.
    changed: Condvar,
}

/// What the batches, the driver and the courier share.
#[derive(Default)]
struct Known {
    /// As of the last computed batch.
    head: Head,
    /// The oldest parcels, in whole batches.
    window: VecDeque<Arc<Parcel>>,
    /// How many of them the sink has, and the size of the others.
    delivered_parcels: usize,
    window_bytes: u64,
    /// The size of the delivered ones.
    delivered_bytes: u64,
    /// The batch of the first parcel after the window.
    beyond: Option<BatchTime>,
    /// The window lacks no parcel up to this batch.
    complete: BatchTime,
    committed: BatchTime,
    sink: Receipt,
    stop: Stop,
    is_closed: bool,
}

/// What the courier knows about its sink.
#[derive(Clone, Default)]
pub(crate) struct Receipt {
    /// The batch of its cursor.
    pub(crate) delivered: Option<BatchTime>,
    pub(crate) remembered: Vec<u8>,
    /// When it needs a commit, even without output.
    pub(crate) due: Option<BatchTime>,
}

/// A graceful stop removes the delivered parcels with one more batch. That may have output again, so there is no second one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Stop {
    #[default]
    NotYet,
    Delivering,
    Cleared,
    /// The sink is away, so the output waits for the next start.
    GivenUp,
}

/// The committed parcels that a sink lacks.
pub(crate) struct Ready {
    pub(crate) parcels: Vec<Arc<Parcel>>,
    /// There are no others up to this batch.
    pub(crate) until: BatchTime,
}

impl Known {
    fn undelivered(&self) -> impl Iterator<Item = &Arc<Parcel>> {
        self.window.range(self.delivered_parcels..)
    }

    fn oldest(&self) -> Option<BatchTime> {
        self.undelivered().next().map(|parcel| parcel.batch).or(self.beyond)
    }

    fn count_delivered(&mut self) {
        let is_delivered = |parcel: &&Arc<Parcel>| Some(parcel.batch) <= self.sink.delivered;
        while let Some(parcel) = self.window.get(self.delivered_parcels).filter(is_delivered) {
            self.delivered_parcels += 1;
            self.delivered_bytes += parcel.bytes.len() as u64;
            self.window_bytes -= parcel.bytes.len() as u64;
        }
    }

    fn ready_until(&self) -> BatchTime {
        self.committed.min(self.complete)
    }

    fn has_work(&self) -> bool {
        let until = self.ready_until();
        self.undelivered().next().is_some_and(|parcel| parcel.batch <= until)
            || self.sink.due.is_some_and(|due| due <= until) && self.sink.delivered < Some(until)
    }

    fn needs_batch(&self) -> bool {
        let has_receipt =
            self.sink.delivered.map(BatchTime::as_ms) != self.head.cursor_ms || self.delivered_parcels > 0;
        let has_room = self.beyond.is_some() && self.window_bytes < WINDOW_BYTES;
        match self.stop {
            Stop::NotYet => has_room || has_receipt,
            Stop::Delivering => has_room || self.delivered_parcels > 0 && self.oldest().is_none(),
            Stop::Cleared | Stop::GivenUp => false,
        }
    }
}

impl Trail {
    pub(super) fn register(graph: &Graph<'_>, sink: &str, limit_bytes: u64) -> Arc<Self> {
        let rows = Stateful::new::<u64>(format!("{sink}{TRAIL}").into(), "trail");
        graph.add_operator(rows.clone());
        let (outside, known, changed) = (graph.outside(), Mutex::default(), Condvar::new());
        let trail = Arc::new(Trail { rows, outside, limit_bytes, known, changed });
        graph.with_program(|parts| {
            parts.calls.after_commit.push(trail.clone());
            parts.calls.trails.push(trail.clone());
        });
        trail
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the head of the open state, at a start.
    pub(crate) fn stored(&self) -> Result<Option<Head>> {
        Head::stored(&self.rows.operator()?)
    }

    /// Continues after a head. The first batch drops the rows of a head with another deployment or addressee.
    pub(crate) fn resume(&self, head: Head) {
        let (delivered, remembered) = (head.cursor_ms.map(BatchTime::from_ms), head.remembered.clone());
        let (sink, beyond) = (Receipt { delivered, remembered, due: None }, head.oldest_ms.map(BatchTime::from_ms));
        *self.lock() = Known { head, sink, beyond, ..Known::default() };
    }

    /// Computes a batch, whose output `encode` sends to a target.
    pub(super) fn compute(&self, env: &RddEnv, encode: impl FnOnce(Arc<OutputTarget>) -> Result<()>) -> Result<()> {
        let (batch, is_trial) = {
            let occasion = self.outside.occasion();
            (occasion.batch, occasion.is_trial)
        };
        let (pieces, output) = crossbeam_channel::unbounded();
        encode(OutputTarget::new(Some(Box::new(move |of, records| drop(pieces.send((of, records)))))))?;
        if is_trial { Ok(()) } else { self.advance(env, batch, output.try_iter().collect()) }
    }

    fn advance(&self, env: &RddEnv, batch: BatchTime, output: Vec<(BatchTime, Records)>) -> Result<()> {
        // The driver must not wait for the rows, and only this thread changes the window.
        let (empty, sink, last, beyond, mut window_bytes) = {
            let known = self.lock();
            let empty = Head { deployment: known.head.deployment, addressee: known.head.addressee, ..Head::default() };
            let last = known.undelivered().next().and(known.window.back()).map(|parcel| (parcel.batch, parcel.end));
            (empty, known.sink.clone(), last, known.beyond, known.window_bytes)
        };
        let mut rows = Rows::open(self.rows.operator()?, env, empty)?;
        if let Some(delivered) = sink.delivered {
            rows.remove_until(delivered)?;
            (rows.head.cursor_ms, rows.head.remembered) = (Some(delivered.as_ms()), sink.remembered.clone());
        }
        let is_cleared = rows.head.records == 0;
        rows.append(batch, output)?;
        let (mut newest, mut next) = last.map_or((None, rows.head.first), |(batch, end)| (Some(batch), end));
        let (mut loaded, mut beyond) = (Vec::new(), beyond.filter(|_| window_bytes >= WINDOW_BYTES));
        while beyond.is_none()
            && let Some(of) = rows.batch_at(next)?
        {
            if window_bytes >= WINDOW_BYTES && newest != Some(of) {
                beyond = Some(of);
            } else {
                let parcel = rows.parcel(next)?;
                (newest, next, window_bytes) = (Some(of), parcel.end, window_bytes + parcel.bytes.len() as u64);
                loaded.push(Arc::new(parcel));
            }
        }
        let (head, known) = (rows.commit()?, &mut *self.lock());
        while let Some(removed) = known.window.pop_front_if(|parcel| Some(parcel.batch) <= sink.delivered) {
            known.delivered_parcels -= 1;
            known.delivered_bytes -= removed.bytes.len() as u64;
        }
        known.window_bytes += loaded.iter().map(|parcel| parcel.bytes.len() as u64).sum::<u64>();
        known.window.extend(loaded);
        known.count_delivered();
        (known.head, known.beyond) = (head, beyond);
        known.complete = beyond.map_or(env.batch, |beyond| env.batch.min(before(beyond)));
        if is_cleared && known.stop == Stop::Delivering {
            known.stop = Stop::Cleared;
        }
        Ok(())
    }

    /// Waits until there is something to commit. Returns false once the trail is closed.
    pub(crate) fn await_work(&self) -> bool {
        let known = self.changed.wait_while(self.lock(), |known| !known.is_closed && !known.has_work());
        !known.unwrap_or_else(PoisonError::into_inner).is_closed
    }

    pub(crate) fn ready(&self) -> Option<Ready> {
        let known = self.lock();
        let until = known.ready_until();
        let parcels = known.undelivered().take_while(|parcel| parcel.batch <= until).cloned().collect();
        (!known.is_closed && known.has_work()).then_some(Ready { parcels, until })
    }

    /// Returns whether the trail is still open after a pause.
    pub(crate) fn is_open_after(&self, pause: Duration) -> bool {
        let waited = self.changed.wait_timeout_while(self.lock(), pause, |known| !known.is_closed);
        !waited.unwrap_or_else(PoisonError::into_inner).0.is_closed
    }

    pub(crate) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    pub(crate) fn receipt(&self) -> Receipt {
        self.lock().sink.clone()
    }

    pub(crate) fn set_receipt(&self, receipt: Receipt) {
        let mut known = self.lock();
        known.sink = receipt;
        known.count_delivered();
    }

    /// Returns the oldest batch with output that the sink lacks, and the size of all such output.
    pub(crate) fn lag(&self) -> (Option<BatchTime>, u64) {
        let known = self.lock();
        (known.oldest(), known.head.bytes.saturating_sub(known.delivered_bytes))
    }

    /// Returns the batch up to which the sink has all its output.
    pub(crate) fn delivered_until(&self) -> BatchTime {
        self.lock().oldest().map_or(BatchTime::NEVER, before)
    }

    /// Returns whether the trail or its sink waits for a batch, even without input.
    pub(crate) fn needs_batch(&self, now: BatchTime) -> bool {
        let known = self.lock();
        known.needs_batch() || known.sink.due.is_some_and(|due| known.committed < due && due <= now)
    }

    /// Notes that a graceful stop has committed all input.
    pub(crate) fn stop(&self, is_away: bool) {
        let stop = &mut self.lock().stop;
        if is_away {
            *stop = Stop::GivenUp;
        } else if *stop == Stop::NotYet {
            *stop = Stop::Delivering;
        }
    }
}

fn before(batch: BatchTime) -> BatchTime {
    BatchTime::from_ms(batch.as_ms().saturating_sub(1))
}

impl AfterCommit for Trail {
    fn committed(&self, batch: BatchTime) {
        let mut known = self.lock();
        known.committed = known.committed.max(batch);
        if known.has_work() {
            self.changed.notify_all();
        }
    }

    fn undo(&self, batch: BatchTime) {
        let mut known = self.lock();
        while known.window.len() > known.delivered_parcels
            && let Some(parcel) = known.window.pop_back_if(|parcel| parcel.batch == batch)
        {
            known.window_bytes -= parcel.bytes.len() as u64;
        }
        known.beyond.take_if(|beyond| *beyond == batch);
        known.complete = known.complete.min(before(batch));
    }

    fn reset(&self) {
        let known = &mut *self.lock();
        (known.beyond, known.complete) = (known.oldest(), BatchTime::default());
        known.head.bytes = known.head.bytes.saturating_sub(known.delivered_bytes);
        known.window.clear();
        (known.delivered_parcels, known.delivered_bytes, known.window_bytes) = (0, 0, 0);
    }

    fn open_calls(&self) -> Option<OpenCalls> {
        let known = self.lock();
        let (bytes, needs_batch) = (known.head.bytes.saturating_sub(known.delivered_bytes), known.needs_batch());
        let is_awaited = known.stop != Stop::GivenUp && (needs_batch || known.oldest().is_some());
        Some(OpenCalls::of_output(is_awaited, bytes >= self.limit_bytes, needs_batch))
    }
}
