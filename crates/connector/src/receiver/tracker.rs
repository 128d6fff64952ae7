//! Tracks the blocks of a source from the log to the batch: waiting, planned, released.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::plan::encode;
use super::positions::{self, Positions};
use crate::clock::Clock;
use crate::error::Result;
use crate::log::BlockLog;
use crate::source::PlannedBatches;
use crate::source::{BlockId, PartitionPosition, Plan, PlanRequest, SourceStart};
use crate::time::BatchTime;

/// Maximum size in bytes of a partition that is shared by several blocks.
const PARTITION_BYTES: u64 = 256 << 10;

/// Maximum number of blocks per batch, because a plan must fit into a log entry.
const BATCH_BLOCKS: usize = 100_000;

/// A durable block that no batch has taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// The encoded positions stored with the block; empty if there are none.
    pub(crate) position: Vec<u8>,
    /// When it was logged, or else when this process has found it.
    pub(crate) arrived: BatchTime,
}

/// Returns the time that is compared with that of batches.
pub(super) fn batch_now(log: &BlockLog, clock: &dyn Clock) -> BatchTime {
    log.arrivals.as_ref().map_or_else(|| BatchTime::from_ms(clock.now_ms()), |arrivals| arrivals.now())
}

pub(super) fn noted_arrival(start: &SourceStart, block: BlockId) -> Option<BatchTime> {
    start.blocks.arrivals.as_ref()?.noted(block)
}

/// The waiting and the planned blocks, and the payloads received by this process.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    waiting: BTreeMap<BlockId, Waiting>,
    /// The waiting blocks with which a batch must not end.
    unfinished: BTreeSet<BlockId>,
    memory: HashMap<BlockId, Arc<[u8]>>,
    planned: PlannedBatches,
    /// Positions after the newest planned block.
    positions: Positions,
    /// The newest block that an earlier process has left without a batch and without the time of its arrival.
    left_over: Option<BlockId>,
    /// Batches up to this time were missed.
    started: BatchTime,
    /// The newest block that waited at the first call of `is_loaded`.
    pub(super) load_end: Option<BlockId>,
    /// If the next plan is for an earlier batch, it leaves out what has arrived after its time.
    pub(super) newest_due: BatchTime,
    /// The newest plan has left blocks of its time behind.
    pub(super) is_cut: bool,
}

impl Tracker {
    /// Continues after a restart, from the positions of the newest plan.
    pub(crate) fn recover(&mut self, positions: Option<&[PartitionPosition]>) {
        *self = Tracker { positions: Positions::of_plan(positions.unwrap_or_default()), ..Tracker::default() };
    }

    /// Returns whether plans have the blocks that waited at the first call.
    pub(crate) fn is_loaded(&mut self) -> bool {
        self.load_end = self.load_end.or(self.waiting.keys().next_back().copied());
        self.waiting.keys().next().is_none_or(|oldest| Some(*oldest) > self.load_end)
    }

    /// Records that the blocks so far are those of earlier processes.
    pub(crate) fn started(&mut self, start: &SourceStart) {
        self.left_over = self.waiting.keys().copied().rfind(|block| noted_arrival(start, *block).is_none());
        self.started = batch_now(&start.blocks, &*start.clock);
    }

    /// Returns the earliest time while blocks of earlier processes wait, because they belong to the first missed batch (M4).
    pub(crate) fn pending_since(&self) -> Option<BatchTime> {
        (self.is_waiting() && self.waiting.keys().next() <= self.left_over.as_ref()).then(BatchTime::default)
    }

    /// Returns when the oldest block that a batch could take has arrived.
    pub(crate) fn oldest_arrival(&self) -> Option<BatchTime> {
        self.waiting.values().next().filter(|_| self.is_waiting()).map(|block| block.arrived)
    }

    /// Adds a durable block. `payload` is set if the block is in memory.
    pub(crate) fn add(&mut self, id: BlockId, block: Waiting, payload: Option<Arc<[u8]>>) {
        if let Some(payload) = payload {
            self.memory.insert(id, payload);
        }
        self.waiting.insert(id, block);
    }

    /// Adds a durable block that belongs into the same batch as the next one.
    pub(crate) fn add_unfinished(&mut self, id: BlockId, block: Waiting) {
        self.unfinished.insert(id);
        self.add(id, block, None);
    }

    /// Returns the number of records in waiting blocks.
    pub(crate) fn waiting_records(&self) -> u64 {
        self.waiting.values().map(|block| block.records).sum()
    }

    /// Plans a batch: all waiting blocks in log order, or as many whole blocks as the record limit allows, but at least
    /// one. A batch that was planned before gets the same plan.
    pub(crate) fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        if let Some(plan) = self.planned.again(request.time)? {
            return Ok(plan);
        }
        let mut plan = Plan::default();
        let mut partitions: Vec<Vec<u64>> = Vec::new();
        let mut partition_bytes = 0;
        let mut may_end = false;
        // What this process has received does not join the blocks that go to a missed batch.
        let last = self.pending_since().and(self.left_over).filter(|_| request.time <= self.started);
        let is_missed = request.time < std::mem::take(&mut self.newest_due);
        let is_due = |arrived: BatchTime| !is_missed || arrived <= request.time;
        while self.is_waiting()
            && request.max_records != Some(0)
            && let Some(first) = self.waiting.first_entry()
        {
            let records = first.get().records;
            let full = request.max_records.is_some_and(|max| plan.records + records > max);
            if may_end && (full || last.is_some_and(|last| *first.key() > last) || plan.blocks.len() >= BATCH_BLOCKS) {
                break;
            }
            if (may_end || plan.blocks.is_empty()) && !is_due(first.get().arrived) {
                break;
            }
            let (id, block) = first.remove_entry();
            may_end = !self.unfinished.remove(&id);
            plan.blocks.push(id);
            plan.records += records;
            match partitions.last_mut() {
                Some(newest) if partition_bytes + block.bytes <= PARTITION_BYTES => newest.push(records),
                _ => {
                    partitions.push(vec![records]);
                    partition_bytes = 0;
                }
            }
            partition_bytes += block.bytes;
            self.positions.pass(&block.position)?;
        }
        self.is_cut = self.oldest_arrival().is_some_and(is_due);
        plan.read = if partitions.is_empty() { Vec::new() } else { encode(&partitions) };
        plan.positions = self.positions.to_plan();
        self.planned.keep(request.time, &plan);
        Ok(plan)
    }

    /// Forgets the blocks of committed batches. Returns the number of freed bytes.
    pub(crate) fn release(&mut self, committed: BatchTime) -> u64 {
        let released = self.planned.release(committed);
        let blocks = released.iter().flat_map(|plan| &plan.blocks);
        blocks.filter_map(|block| self.memory.remove(block)).map(|payload| payload.len() as u64).sum()
    }

    /// Drops all payloads. Returns the number of freed bytes.
    pub(crate) fn clear_memory(&mut self) -> u64 {
        self.memory.drain().map(|(_, payload)| payload.len() as u64).sum()
    }

    pub(crate) fn payload(&self, block: BlockId) -> Option<Arc<[u8]>> {
        self.memory.get(&block).cloned()
    }

    /// Returns whether a batch could take blocks.
    pub(crate) fn is_waiting(&self) -> bool {
        self.waiting.len() > self.unfinished.len()
    }

    /// Returns the position of a partition after the newest durable block; `None` if it has none.
    pub(crate) fn last_position(&self, partition: &str) -> Option<Vec<u8>> {
        let in_block = |block: &Waiting| {
            // All positions were valid when the block was added.
            let positions = positions::decode(&block.position).ok()?;
            positions.iter().find(|(of, _)| *of == partition).map(|(_, position)| position.to_vec())
        };
        let newest = self.waiting.values().rev().find_map(in_block);
        newest.or_else(|| self.positions.get(partition).map(<[u8]>::to_vec)).filter(|position| !position.is_empty())
    }

    /// Returns all positions after the newest durable block.
    pub(crate) fn durable_positions(&self) -> Result<Positions> {
        let mut positions = self.positions.clone();
        self.waiting.values().try_for_each(|block| positions.pass(&block.position))?;
        Ok(positions)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::plan::partitions;
    use super::super::positions::RECEIVER;
    use super::*;

    fn id(n: u8) -> BlockId {
        BlockId([n; 16])
    }

    fn request(time: u64) -> PlanRequest {
        PlanRequest { time: BatchTime::from_ms(time), interval: Duration::from_secs(1), ..PlanRequest::default() }
    }

    fn add(tracker: &mut Tracker, numbers: std::ops::RangeInclusive<u8>) {
        for n in numbers {
            let (position, arrived) = (positions::encode(&[(RECEIVER, &[n])]), BatchTime::from_ms(u64::from(n) * 500));
            let block = Waiting { records: 10, bytes: 100, position, arrived };
            tracker.add(id(n), block, Some(vec![n; 100].into()));
        }
    }

    #[test]
    fn m2_a_plan_takes_what_waits_and_planning_again_changes_nothing() {
        let mut tracker = Tracker::default();
        add(&mut tracker, 1..=5);
        let first = tracker.plan(&request(1000)).unwrap();
        assert_eq!(first.blocks, (1..=5).map(id).collect::<Vec<_>>());
        assert_eq!((first.records, &first.positions[0].position[..]), (50, &[5][..]));
        assert!(!tracker.is_waiting());
        let second = tracker.plan(&request(2000)).unwrap();
        assert_eq!((second.blocks.len(), second.records), (0, 0));
        assert_eq!(second.positions, first.positions, "an idle partition keeps its position");
        assert_eq!(tracker.plan(&request(1000)).unwrap(), first);
        add(&mut tracker, 6..=10);
        assert_eq!(tracker.plan(&request(2000)).unwrap(), second);
        assert!(tracker.is_waiting());
        assert_eq!(tracker.plan(&request(3000)).unwrap().blocks.len(), 5);
    }

    #[test]
    fn blocks_are_planned_in_the_order_of_the_log() {
        let mut tracker = Tracker::default();
        for n in [3, 1, 2] {
            add(&mut tracker, n..=n);
        }
        assert_eq!(tracker.plan(&request(1000)).unwrap().blocks, [id(1), id(2), id(3)]);
    }

    #[test]
    fn a_limit_on_records_is_kept_by_whole_blocks_and_one_goes_always() {
        let mut tracker = Tracker::default();
        add(&mut tracker, 1..=5);
        let limited = |time, max| PlanRequest { max_records: Some(max), ..request(time) };
        assert_eq!(tracker.plan(&limited(1000, 25)).unwrap().blocks.len(), 2);
        assert_eq!(tracker.waiting_records(), 30);
        assert_eq!(tracker.plan(&limited(2000, 5)).unwrap().blocks.len(), 1);
    }

    #[test]
    fn a_missed_batch_takes_what_has_arrived_by_its_time_and_the_newest_one_takes_all() {
        let mut tracker = Tracker::default();
        add(&mut tracker, 3..=9);
        let taken = [1000, 2000, 3000].map(|time| {
            tracker.newest_due = BatchTime::from_ms(3000);
            (tracker.plan(&request(time)).unwrap().blocks.len(), tracker.is_cut)
        });
        assert_eq!(taken, [(0, false), (2, false), (5, false)]);
    }

    #[test]
    fn small_blocks_share_a_partition() {
        let mut tracker = Tracker::default();
        for n in 1..=5 {
            let block = Waiting { records: u64::from(n), bytes: PARTITION_BYTES / 2, ..Waiting::default() };
            tracker.add(id(n), block, None);
        }
        let plan = tracker.plan(&request(1000)).unwrap();
        let expected = vec![vec![(id(1), 1), (id(2), 2)], vec![(id(3), 3), (id(4), 4)], vec![(id(5), 5)]];
        assert_eq!(partitions(&plan).unwrap(), expected);
    }

    #[test]
    fn memory_is_given_back_on_release() {
        let mut tracker = Tracker::default();
        add(&mut tracker, 1..=2);
        tracker.plan(&request(1000)).unwrap();
        add(&mut tracker, 3..=3);
        assert!(tracker.payload(id(1)).is_some());
        assert_eq!(tracker.release(BatchTime::from_ms(1000)), 200);
        assert!(tracker.payload(id(1)).is_none() && tracker.payload(id(3)).is_some());
        assert_eq!(tracker.clear_memory(), 100);
    }

    #[test]
    fn the_last_position_is_that_of_the_newest_durable_block_of_the_partition() {
        let mut tracker = Tracker::default();
        assert_eq!(tracker.last_position(RECEIVER), None);
        add(&mut tracker, 1..=2);
        let of_shard = |position: &[u8]| Waiting {
            records: 1,
            bytes: 9,
            position: positions::encode(&[("shard", position)]),
            ..Waiting::default()
        };
        tracker.add(id(3), of_shard(&[30]), None);
        let last = |tracker: &Tracker| [RECEIVER, "shard"].map(|partition| tracker.last_position(partition));
        assert_eq!(last(&tracker), [Some(vec![2]), Some(vec![30])]);
        let positions = tracker.plan(&request(1000)).unwrap().positions;
        tracker.recover(Some(&positions));
        assert_eq!(last(&tracker), [Some(vec![2]), Some(vec![30])]);
        tracker.add(id(4), of_shard(&[]), None);
        assert_eq!(last(&tracker), [Some(vec![2]), None], "forgotten");
        assert_eq!(tracker.durable_positions().unwrap().to_plan(), tracker.plan(&request(2000)).unwrap().positions);
    }
}
