//! Collects records into blocks. A block ends with the block interval, or immediately if a producer waits for the log.
//! Blocks are logged in order, and then wait for a batch.
//!
//! One lock and one condition variable coordinate the producers, the thread that logs blocks (`logger`), the log's
//! callback and the engine. Memory is limited by the context's budget, and by the number of blocks that may wait for
//! the log.

mod polled;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::block::{Added, Block, IntakeContext, Next, Run};
use super::limits::Limits;
use super::payload::{self, Layout};
use super::positions::{self, Producers};
use super::state::State;
use super::ticket::{SharedResult, Ticket};
use super::tracker::{Waiting, batch_now, noted_arrival};
use crate::Process;
use crate::error::{Error, ErrorKind, Result};
use crate::source::{BlockId, Plan, PlanRequest, SourceStart};
use crate::time::BatchTime;

/// Maximum sleep of a waiting thread, in case it misses a notification.
const LOOK: Duration = Duration::from_secs(1);
/// Maximum time that planning waits for blocks in flight to the log.
const PLAN_WAIT: Duration = Duration::from_millis(500);

/// Collects records into blocks.
pub(crate) struct Intake {
    producers: Producers,
    /// Whether blocks may wait for room in the budget. Outside of the state, because it is read where the state must
    /// not be locked.
    patient: AtomicBool,
    state: Mutex<State>,
    changed: Arc<Condvar>,
    process: Process,
}

impl Intake {
    pub(crate) fn new(limits: Limits, layout: Layout, producers: Producers) -> Arc<Self> {
        let changed = Arc::<Condvar>::default();
        let state = Mutex::new(State::new(limits, layout, producers, Arc::clone(&changed)));
        Arc::new(Intake { producers, patient: AtomicBool::new(true), state, changed, process: Process::this() })
    }

    /// Fails in a forked process. Call it before locking in all methods not called by the engine: the thread that held
    /// the lock may not exist there.
    pub(super) fn check_process(&self) -> Result<()> {
        self.process.check()
    }

    /// Starts accepting records, after those that earlier runs left in the log. The logger has to run then.
    pub(super) fn open(self: &Arc<Self>, start: &SourceStart) -> Result<()> {
        let mut blocks = Vec::with_capacity(start.unplanned.len());
        for &id in &start.unplanned {
            // Only the metadata is kept, so that a long queue does not use up the memory. The batch reads the payload
            // again.
            let block = start.blocks.read(id)?;
            let bytes = block.payload.len() as u64;
            let position = match payload::version(&start.name, &block.payload)? {
                1 => super::legacy::from_version_1(self.producers, &block.position)?,
                _ => block.position,
            };
            let arrived = noted_arrival(start, id).unwrap_or_else(|| batch_now(&start.blocks, &*start.clock));
            blocks.push((id, Waiting { records: block.records, bytes, position, arrived }));
        }
        let intake = Arc::downgrade(self);
        start.clock.on_change(Box::new(move || {
            if let Some(intake) = intake.upgrade() {
                intake.wake_all(intake.lock());
            }
        }));
        self.lock().open(start, blocks)
    }

    /// Adds records without waiting until they are durable. Waits for permits and room.
    pub(crate) fn store(&self, run: Run<'_>) -> Result<()> {
        self.add(run, false).map(drop)
    }

    /// Adds records as one group, and blocks until they are durable.
    pub(crate) fn store_durably(&self, run: Run<'_>) -> Result<()> {
        match self.add(run, true)? {
            Some(ticket) => ticket.wait(),
            None => Ok(()),
        }
    }

    fn add(&self, run: Run<'_>, reliable: bool) -> Result<Option<Arc<Ticket>>> {
        self.check_process()?;
        let mut state = self.lock();
        loop {
            match state.add(run, reliable)? {
                Added::Yes(ticket) => return Ok(ticket),
                Added::Wait(until_ms) => state = self.wait(state, until_ms),
                Added::After(_) => state = self.wait(state, None),
            }
        }
    }

    /// Waits for the next block to log; `None` at the end.
    pub(super) fn next_block(&self) -> Option<(Block, IntakeContext)> {
        let mut state = self.lock();
        loop {
            state = match state.next_block() {
                Next::Log(block) => return Some(*block),
                Next::WakeFutures => {
                    self.wake_all(state);
                    self.lock()
                }
                Next::Wait(until_ms) => self.wait(state, until_ms),
                Next::End => return None,
            };
        }
    }

    /// Handles a durable block: tells its producers, and hands it over to the next batch.
    pub(super) fn block_logged(&self, block: &Block, id: BlockId, position: Vec<u8>, payload: Arc<[u8]>) {
        let mut state = self.lock();
        state.block_logged(block, id, position, payload);
        self.wake_all(state);
        if let Some(ticket) = &block.ticket {
            ticket.complete(Ok(()));
        }
    }

    /// Acknowledges a block that a relay has stored, with these positions after it.
    pub(super) fn block_relayed(&self, block: &Block, positions: positions::Positions) {
        let mut state = self.lock();
        state.block_relayed(block, &positions);
        self.wake_all(state);
        block.ticket.iter().for_each(|ticket| ticket.complete(Ok(())));
    }

    /// Handles a block that the log rejected: tells its producers, or keeps it for a retry. Returns false if the source
    /// has stopped, so that the error does not matter.
    pub(super) fn block_rejected(&self, block: Block, error: &Error, now_ms: u64) -> bool {
        let mut state = self.lock();
        let matters = !state.is_abandoned();
        let ticket = state.block_rejected(block, error, now_ms);
        if state.is_abandoned() {
            self.begin_shutdown();
        }
        self.wake_all(state);
        if let Some(ticket) = ticket {
            ticket.complete(Err(SharedResult::of(error)));
        }
        matters
    }

    /// Plans a batch: all durable records that were stored before the batch time.
    pub(crate) fn plan(&self, request: &PlanRequest) -> Result<Plan> {
        let mut state = self.lock();
        state.prepare_plan(request);
        self.settle(state).plan(request)
    }

    /// Waits until all complete blocks are in the log, unless the log or the budget blocks them.
    fn settle<'a>(&'a self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let began = Instant::now();
        let Some(newest) = state.newest_complete() else { return state };
        loop {
            let left = PLAN_WAIT.saturating_sub(began.elapsed());
            if state.is_settled(newest) || left.is_zero() {
                return state;
            }
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    pub(crate) fn release(&self, committed: BatchTime) {
        self.lock().release(committed);
    }

    /// Stops accepting records, and waits up to `limit` until the existing ones are logged.
    pub(crate) fn close(&self, limit: Duration) -> Result<()> {
        let began = Instant::now();
        let mut state = self.lock();
        state.close();
        self.begin_shutdown();
        self.wake_all(state);
        let mut state = self.lock();
        while state.has_unlogged() {
            let left = limit.saturating_sub(began.elapsed());
            if left.is_zero() || state.is_abandoned() {
                let records = state.unlogged_records();
                let error = Error::new(
                    ErrorKind::Retry,
                    format!("{records} received records could not be logged within {} ms", limit.as_millis()),
                );
                return Err(state.log_error().into_iter().fold(error, Error::with_source));
            }
            state = self.changed.wait_timeout(state, left.min(LOOK)).unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(())
    }

    /// Drops everything that is not in the log, like a crash, and fails its waiters.
    pub(crate) fn abandon(&self) {
        // A forked process drops its copy of the source.
        if !self.process.is_this() {
            return;
        }
        let mut state = self.lock();
        self.begin_shutdown();
        let tickets = state.abandon();
        self.wake_all(state);
        let error = Error::new(ErrorKind::Stopped, "the context stopped before the records were logged");
        tickets.iter().for_each(|ticket| ticket.complete(Err(SharedResult::of(&error))));
    }

    /// Begins a stop. Records are still accepted, but blocks no longer wait for room in the budget: whatever would free
    /// it may itself wait for the stop.
    pub(super) fn begin_shutdown(&self) {
        self.patient.store(false, Ordering::Release);
    }

    pub(super) fn waits_for_budget(&self) -> bool {
        self.patient.load(Ordering::Acquire)
    }

    /// Sets whether the logger is waiting for room.
    pub(super) fn set_blocked(&self, blocked: bool) {
        self.lock().set_blocked(blocked);
    }

    /// Whether the source was dropped or stopped without waiting for its records.
    pub(super) fn is_abandoned(&self) -> bool {
        self.lock().is_abandoned()
    }

    /// Whether there are records that no batch has taken.
    pub(crate) fn has_pending(&self) -> bool {
        self.lock().has_pending()
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.lock().is_behind()
    }

    /// Returns the last logged sequence number of a producer, even from an earlier process.
    pub(crate) fn last_number(&self, producer: &str) -> Option<u64> {
        self.check_process().ok()?;
        self.lock().last_number(producer)
    }

    /// Returns the last durable position of a partition, even from an earlier process.
    pub(crate) fn last_position(&self, partition: &str) -> Option<Vec<u8>> {
        self.check_process().ok()?;
        self.lock().last_position(partition)
    }

    /// Returns the last durable position of each partition.
    pub(crate) fn last_positions(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        self.check_process()?;
        self.lock().durable_positions().map(positions::Positions::into_map)
    }

    pub(crate) fn payload(&self, block: BlockId) -> Option<Arc<[u8]>> {
        self.lock().payload(block)
    }

    pub(crate) fn outside(&self) -> Result<IntakeContext> {
        let not_started = || Error::new(ErrorKind::Stopped, "the source has not been started");
        self.lock().outside().cloned().ok_or_else(not_started)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a change, or until the clock reaches a time.
    fn wait<'a>(&'a self, state: MutexGuard<'a, State>, until_ms: Option<u64>) -> MutexGuard<'a, State> {
        let clock = state.outside().map(|outside| &outside.clock);
        let time = clock.zip(until_ms).and_then(|(clock, until_ms)| clock.until(until_ms));
        let time = time.unwrap_or(LOOK).clamp(Duration::from_millis(1), LOOK);
        self.changed.wait_timeout(state, time).unwrap_or_else(PoisonError::into_inner).0
    }

    /// Notifies all waiters of a change. Wakers are called without the lock, because they may poll immediately.
    fn wake_all(&self, mut state: MutexGuard<'_, State>) {
        let wakers = state.take_wakers();
        drop(state);
        self.changed.notify_all();
        super::ticket::wake(wakers);
    }
}
