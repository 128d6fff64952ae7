//! The state of an intake: its blocks on their way from producers to a batch. A block is being built, then waits for
//! the logger, is under way to the log, and is durable.
//!
//! Only this file changes the state. The intake locks it and waits for changes. Through the intake, the logger takes
//! blocks and reports the answers of the log.

mod queries;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar};
use std::task::Waker;

use super::block::{Added, Block, IntakeContext, Next, Once, Run};
use super::claims::Claim;
use super::ids;
use super::limits::Limits;
use super::payload::Layout;
use super::positions::{Positions, Producers, Sizes};
use super::rate::RateLimiter;
use super::sequences::{Push, Sequences};
use super::ticket::{SharedResult, Ticket};
use super::tracker::{Tracker, Waiting, batch_now};
use crate::error::{Error, ErrorKind, Result};
use crate::incidents::Incidents;
use crate::source::{BlockId, Plan, PlanRequest, SourceStart, SourceStatus};
use crate::time::BatchTime;

/// Delay in milliseconds before retrying a block that the log rejected.
const RETRY_MS: u64 = 1000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Created,
    Open,
    /// Accepts no more records. Existing ones are still logged.
    Closed,
    /// Like after a crash: records that are not in the log are dropped.
    Abandoned,
}

pub(super) struct State {
    limits: Limits,
    pub(super) layout: Layout,
    /// The source has a retention for ids.
    pub(super) takes_ids: bool,
    producers: Producers,
    phase: Phase,
    building: Option<Block>,
    /// Complete blocks that wait for the logger.
    cut: VecDeque<Block>,
    /// Record counts, by block number, of blocks that were submitted to the log or wait for room in the budget.
    under_way: BTreeMap<u64, u64>,
    /// The logger is waiting for room in the budget.
    blocked: bool,
    /// The log's error for a block that is kept, and when to retry.
    failing: Option<(SharedResult, u64)>,
    next_number: u64,
    rate: RateLimiter,
    room_wakers: Vec<Waker>,
    /// Tells the engine of the next block, while it is idle.
    engine: Option<Waker>,
    tracker: Tracker,
    sequences: Sequences,
    sizes: Sizes,
    outside: Option<IntakeContext>,
    /// Wakes the logger, and threads that wait for room.
    changed: Arc<Condvar>,
}

impl State {
    pub(super) fn new(limits: Limits, layout: Layout, producers: Producers, changed: Arc<Condvar>) -> Self {
        State {
            limits,
            layout,
            takes_ids: false,
            producers,
            phase: Phase::Created,
            building: None,
            cut: VecDeque::new(),
            under_way: BTreeMap::new(),
            blocked: false,
            failing: None,
            next_number: 0,
            rate: RateLimiter::new(None, 0),
            room_wakers: Vec::new(),
            engine: None,
            tracker: Tracker::default(),
            sequences: Sequences::default(),
            sizes: Sizes::default(),
            outside: None,
            changed,
        }
    }

    /// Starts accepting records, after the blocks that earlier runs left in the log.
    pub(super) fn open(&mut self, start: &SourceStart, blocks: Vec<(BlockId, Waiting)>) -> Result<()> {
        if self.phase != Phase::Created {
            return Err(Error::new(ErrorKind::Program, "a source was started twice"));
        }
        self.tracker.recover(start.positions.as_deref());
        blocks.into_iter().for_each(|(id, block)| self.track(id, block, None));
        self.tracker.started(start);
        let positions = self.tracker.durable_positions()?;
        match self.producers {
            Producers::Many => self.sequences.recover(&positions)?,
            // The limits are for new positions. Those that are in the log must not prevent a start.
            Producers::One => positions.iter().for_each(|(partition, position)| {
                let _ = self.sizes.set(partition, position);
            }),
        }
        self.rate = RateLimiter::new(self.limits.max_rate, start.clock.now_ms());
        self.outside = Some(IntakeContext {
            source: start.name.as_str().into(),
            application: start.application.as_str().into(),
            batch_interval: start.batch_interval,
            clock: Arc::clone(&start.clock),
            log: start.blocks.clone(),
            events: start.events.clone(),
            incidents: Incidents::here(),
        });
        self.phase = Phase::Open;
        Ok(())
    }

    /// Adds the claimed records of a producer up to a number. Returns what the next record has to wait for, if
    /// anything. If a record is rejected, the later ones fail too, because logging them would pass over it.
    pub(super) fn add_claimed(&mut self, producer: &str, up_to: u64) -> Option<Added> {
        while let Some(claim) = self.sequences.claims.first(producer, up_to) {
            if let Err(error) = self.sequences.check_order(producer, claim.number) {
                claim.done(Err(SharedResult::of(&error)));
            } else if let Some(record) = claim.record() {
                match self.add(Run::pushed(&record, Some(Once::Number(producer, claim.number))), true) {
                    Ok(Added::Yes(ticket)) => claim.done(Ok(ticket)),
                    Ok(waits) => {
                        claim.keep(record);
                        return Some(waits);
                    }
                    Err(error) => self.sequences.claims.fail(producer, &SharedResult::of(&error)),
                }
            }
            self.sequences.claims.remove(&claim);
        }
        None
    }

    pub(super) fn add(&mut self, run: Run<'_>, reliable: bool) -> Result<Added> {
        let (now_ms, pace) = self.check_open().map(|outside| (outside.clock.now_ms(), outside.log.budget().pace()))?;
        if run.records == 0 && run.position.is_none() {
            return Ok(Added::Yes(None));
        }
        let bytes = run.content.bytes();
        if bytes > self.limits.group_bytes {
            return Err(Error::new(
                ErrorKind::Configuration,
                format!("records of {bytes} bytes in one piece: the limit is {}", self.limits.group_bytes),
            ));
        }
        if let Some((partition, position)) = run.position {
            self.sizes.set(partition, position)?;
        }
        if let Some(Once::Id(id)) = run.once {
            ids::check(id, self.takes_ids)?;
        }
        let fits = |block: &Block| {
            block.ticket.is_some() == reliable
                && pace.is_none_or(|pace| block.records < pace)
                && block.bytes() - self.layout.shape_bytes() + bytes <= self.limits.block_bytes
        };
        if self.building.as_ref().is_some_and(|block| !fits(block)) && !self.cut() {
            return Ok(Added::Wait(None));
        }
        if let Some(Once::Number(producer, number)) = run.once {
            let building = self.building.as_ref().and_then(|block| block.ticket.as_ref());
            match self.sequences.look(producer, number, building)? {
                Push::New => {}
                Push::Logged => return Ok(Added::Yes(None)),
                Push::UnderWay(ticket) => return Ok(Added::Yes(Some(ticket))),
                Push::After(ticket) => return Ok(Added::After(ticket)),
            }
        }
        if let Err(until_ms) = self.rate.take(run.records, now_ms) {
            return Ok(Added::Wait(Some(until_ms)));
        }
        let block = self.building(reliable, now_ms);
        run.content.copy_to(&mut block.payload);
        if let Some(Once::Id(id)) = run.once {
            ids::append(&mut block.ids, block.records, id, now_ms);
        }
        block.records += run.records;
        if let Some((partition, position)) = run.position {
            block.positions.insert(partition.to_owned(), position.to_vec());
        }
        let (ticket, bytes) = (block.ticket.clone(), block.bytes());
        if let Some((Once::Number(producer, number), ticket)) = run.once.zip(ticket.clone()) {
            block.producers.insert(producer.to_owned());
            self.sequences.add(producer, number, ticket);
        }
        if bytes - self.layout.shape_bytes() >= self.limits.block_bytes {
            self.cut();
        }
        Ok(Added::Yes(ticket))
    }

    /// Returns the block that is being built, and begins one if there is none.
    fn building(&mut self, reliable: bool, now_ms: u64) -> &mut Block {
        self.building.get_or_insert_with(|| {
            let interval_ms = (self.limits.block_interval.as_millis() as u64).max(1);
            let number = self.next_number;
            self.next_number += 1;
            self.engine.take().into_iter().for_each(Waker::wake);
            // Tells the logger when the interval ends.
            self.changed.notify_all();
            Block {
                number,
                payload: self.layout.header(),
                ticket: reliable.then(Arc::default),
                due_ms: (now_ms / interval_ms + 1) * interval_ms,
                ..Block::default()
            }
        })
    }

    /// Ends the current block. Returns false if too many blocks wait for the log.
    fn cut(&mut self) -> bool {
        if self.blocks_waiting() >= self.limits.blocks_waiting {
            return false;
        }
        if let Some(block) = self.building.take() {
            self.cut.push_back(block);
            self.changed.notify_all();
        }
        true
    }

    /// Ends the current block if its interval has ended or a producer waits for it. Otherwise returns when to check
    /// again.
    fn cut_if_due(&mut self, now_ms: u64) -> Option<u64> {
        let block = self.building.as_ref()?;
        if self.phase == Phase::Closed || block.ticket.is_some() || block.due_ms <= now_ms {
            self.cut();
            return None;
        }
        Some(block.due_ms)
    }

    /// Takes the next block to log.
    pub(super) fn next_block(&mut self) -> Next {
        let Some(outside) = self.outside.clone().filter(|_| self.phase != Phase::Abandoned) else { return Next::End };
        let now_ms = outside.clock.now_ms();
        let mut look_ms = self.cut_if_due(now_ms);
        let mut look = |time_ms: u64| look_ms = Some(look_ms.map_or(time_ms, |look_ms| look_ms.min(time_ms)));
        if !self.room_wakers.is_empty() {
            match self.rate.take(0, now_ms) {
                Ok(()) if self.blocks_waiting() < self.limits.blocks_waiting => return Next::WakeFutures,
                Ok(()) => {}
                Err(permit_ms) => look(permit_ms),
            }
        }
        match &self.failing {
            // After a rejection, blocks are tried one at a time, once the others in flight have completed.
            Some((_, retry_ms)) if *retry_ms > now_ms => look(*retry_ms),
            Some(_) if !self.under_way.is_empty() => {}
            _ => {
                if let Some(mut block) = self.cut.pop_front() {
                    block.positions.extend(self.sequences.positions(&block.producers));
                    self.under_way.insert(block.number, block.records);
                    return Next::Log(Box::new((block, outside)));
                }
            }
        }
        if self.phase == Phase::Closed && !self.has_unlogged() { Next::End } else { Next::Wait(look_ms) }
    }

    /// Records whether the logger is waiting for room in the budget.
    pub(super) fn set_blocked(&mut self, blocked: bool) {
        self.blocked = blocked;
        self.changed.notify_all();
    }

    /// Hands a durable block over to the next batch.
    pub(super) fn block_logged(&mut self, block: &Block, id: BlockId, position: Vec<u8>, payload: Arc<[u8]>) {
        self.under_way.remove(&block.number);
        let bytes = payload.len() as u64;
        if self.phase == Phase::Abandoned {
            self.give_back(bytes);
            return;
        }
        self.failing = None;
        self.sequences.are_logged(&block.producers);
        let arrived = self.batch_now();
        self.track(id, Waiting { records: block.records, bytes, position, arrived }, Some(payload));
    }

    /// Lets a durable block wait for its batch.
    fn track(&mut self, id: BlockId, block: Waiting, payload: Option<Arc<[u8]>>) {
        let positions = super::positions::decode(&block.position).unwrap_or_default();
        if self.limits.is_unfinished.is_some_and(|is| positions.iter().any(|(_, position)| is(position))) {
            // The rest of the transaction needs room in the budget. The batch reads this block from the log.
            self.give_back(payload.map_or(0, |payload| payload.len() as u64));
            self.tracker.add_unfinished(id, block);
        } else {
            self.tracker.add(id, block, payload);
        }
    }

    /// Forgets a block that a relay has stored. Batches read it from there.
    pub(super) fn block_relayed(&mut self, block: &Block, positions: &Positions) {
        self.under_way.remove(&block.number);
        self.tracker.recover(Some(&positions.to_plan()));
    }

    /// Refuses pushes with sequence numbers from now on.
    pub(super) fn refuse_numbers(&mut self) {
        self.sequences.are_refused = true;
    }

    /// Handles a block that the log rejected. Keeps it if no producer waits for it and a retry may succeed. Otherwise
    /// returns the ticket of its producers, if there are any.
    pub(super) fn block_rejected(&mut self, block: Block, error: &Error, now_ms: u64) -> Option<Arc<Ticket>> {
        self.under_way.remove(&block.number);
        if self.phase == Phase::Abandoned {
            return block.ticket;
        }
        let told = SharedResult::of(error);
        if block.ticket.is_none() && error.kind() == ErrorKind::Retry {
            let at = self.cut.partition_point(|other| other.number < block.number);
            self.cut.insert(at, block);
            self.failing = Some((told, now_ms + RETRY_MS));
            return None;
        }
        self.sequences.are_lost(&block.producers, &told);
        if block.ticket.is_none() {
            self.failing = Some((told, u64::MAX));
            self.phase = Phase::Abandoned;
        }
        block.ticket
    }

    /// Adapts the intake rate to a batch's limit, and ends the block whose interval ends with the batch.
    pub(super) fn prepare_plan(&mut self, request: &PlanRequest) {
        if let Some(outside) = &self.outside {
            let interval_ms = (request.interval.as_millis() as u64).max(1);
            let asked = request
                .max_records
                .filter(|records| *records > 0 && outside.log.budget().pace().is_none())
                .map(|records| records.saturating_mul(1000) / interval_ms);
            self.rate.update(asked, outside.clock.now_ms());
        }
        self.cut_if_due(request.time.as_ms());
    }

    /// Plans a batch: all durable records that were stored before the batch time.
    pub(super) fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.tracker.plan(request)
    }

    pub(super) fn release(&mut self, committed: BatchTime) {
        let bytes = self.tracker.release(committed);
        self.give_back(bytes);
    }

    /// Stops accepting records.
    pub(super) fn close(&mut self) {
        if matches!(self.phase, Phase::Created | Phase::Open) {
            self.phase = Phase::Closed;
        }
    }

    /// Drops everything that is not in the log. Returns the tickets of the dropped blocks.
    pub(super) fn abandon(&mut self) -> Vec<Arc<Ticket>> {
        self.phase = Phase::Abandoned;
        let bytes = self.tracker.clear_memory();
        self.give_back(bytes);
        self.cut.drain(..).chain(self.building.take()).filter_map(|block| block.ticket).collect()
    }

    fn batch_now(&self) -> BatchTime {
        self.outside.as_ref().map(|outside| batch_now(&outside.log, &*outside.clock)).unwrap_or_default()
    }

    fn give_back(&self, bytes: u64) {
        if let Some(outside) = self.outside.as_ref().filter(|_| bytes > 0) {
            outside.log.budget().give_back(bytes);
        }
    }

    fn check_open(&self) -> Result<&IntakeContext> {
        if let Some((told, _)) = &self.failing {
            return Err(told.error().context("records cannot be logged"));
        }
        match (self.phase, &self.outside) {
            (Phase::Open, Some(outside)) => Ok(outside),
            (Phase::Created, _) | (_, None) => {
                Err(Error::new(ErrorKind::Retry, "no records are taken before the context has started"))
            }
            (Phase::Closed | Phase::Abandoned, _) => {
                Err(Error::new(ErrorKind::Stopped, "no more records are taken: the source was stopped"))
            }
        }
    }

    pub(super) fn claim(&mut self, producer: String, number: u64, record: Vec<u8>) -> Arc<Claim> {
        self.sequences.claims.add(producer, number, record)
    }

    pub(super) fn give_up(&mut self, claim: &Arc<Claim>) {
        self.sequences.claims.give_up(claim);
    }

    /// Adds a future that waits for room.
    pub(super) fn add_waker(&mut self, waker: Waker) {
        self.room_wakers.push(waker);
    }

    pub(super) fn take_wakers(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.room_wakers)
    }

    pub(super) fn is_idle(&mut self, engine: &Waker) -> bool {
        self.engine = (!self.has_pending()).then(|| engine.clone());
        self.engine.is_some()
    }

    pub(super) fn is_loaded(&mut self) -> bool {
        self.limits.is_loaded.iter().all(|flag| flag.load(Ordering::Acquire)) && self.tracker.is_loaded()
    }

    pub(super) fn reload(&mut self) {
        self.limits.is_loaded.iter().for_each(|flag| flag.store(false, Ordering::Release));
        self.tracker.load_end = None;
    }

    pub(super) fn pending_since(&self) -> Option<BatchTime> {
        self.tracker.pending_since()
    }

    pub(super) fn follow_arrivals(&mut self, newest: BatchTime) -> BatchTime {
        self.tracker.newest_due = newest;
        self.tracker.oldest_arrival().unwrap_or(newest)
    }

    pub(super) fn status(&self) -> SourceStatus {
        let oldest = self.tracker.oldest_arrival();
        let waiting_ms = oldest.map_or(0, |arrived| self.batch_now().as_ms().saturating_sub(arrived.as_ms()));
        SourceStatus { waiting_records: self.tracker.waiting_records(), waiting_ms, ..SourceStatus::default() }
    }

    pub(super) fn payload(&self, block: BlockId) -> Option<Arc<[u8]>> {
        self.tracker.payload(block)
    }

    pub(super) fn last_number(&self, producer: &str) -> Option<u64> {
        self.sequences.last(producer)
    }

    pub(super) fn last_position(&self, partition: &str) -> Option<Vec<u8>> {
        self.tracker.last_position(partition)
    }

    pub(super) fn durable_positions(&self) -> Result<Positions> {
        self.tracker.durable_positions()
    }

    #[cfg(test)]
    pub(super) fn is_blocked(&self) -> bool {
        self.blocked
    }

    #[cfg(test)]
    pub(super) fn rate(&self) -> Option<u64> {
        self.rate.rate()
    }
}
