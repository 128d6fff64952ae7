//! Records that were fetched but belong to no batch yet, by partition, and how a plan takes from them.
//!
//! Shared by all sources that replay by offset. `K` names a partition, `B` buffers its records, and `O` is what the
//! source keeps about the partition in addition.

use std::collections::{BTreeMap, VecDeque};

use super::limits::{Available, Limits, PartitionLimits};
use super::ranges::{PlannedRange, encode_ranges};
use super::run::{Buffer, Run};
use crate::error::{Error, ErrorKind, Result};
use crate::source::{BlockId, NextTime, PartitionPosition, PartitionStatus, Plan};

/// Number of waiting records up to which a partition is always fetched, whatever the limit per batch.
const AHEAD_FLOOR: u64 = 20_000;

/// Queue of one partition.
pub struct PartitionQueue<B, O> {
    /// What the source keeps about the partition.
    pub origin: O,
    /// All records before this offset belong to a batch.
    pub next: i64,
    /// All records before this offset have been fetched.
    pub fetched: i64,
    /// End of the last run that was added. Unlike `fetched`, it does not advance over lost offsets.
    pub pushed: i64,
    /// Latest known end of the partition, used to compute the lag.
    pub high: i64,
    /// The partition was deleted. It is removed once none of its records are waiting.
    pub gone: bool,
    /// The latest end of the partition that was reached.
    end: Option<i64>,
    waiting: VecDeque<Run<B>>,
    waiting_records: u64,
    /// If nothing waits: no record is expected to be older. `None` at the end of the partition.
    reached_ms: Option<u64>,
    /// The last plan left records because other partitions are behind.
    is_held_back: bool,
    /// The offset after the newest plan of this process, and whether that was the end.
    planned: Option<(i64, bool)>,
    /// No plan has reached an end since the start, or since one has left records.
    is_behind: bool,
}

impl<B: Buffer, O> PartitionQueue<B, O> {
    /// Returns an empty queue. `at_end` says that the partition had no record at or after `next`.
    pub fn new(next: i64, at_end: bool, origin: O) -> Self {
        PartitionQueue {
            origin,
            next,
            fetched: next,
            pushed: next,
            high: next,
            gone: false,
            end: at_end.then_some(next),
            waiting: VecDeque::new(),
            waiting_records: 0,
            reached_ms: Some(0),
            is_held_back: false,
            planned: None,
            is_behind: true,
        }
    }

    pub fn waiting_records(&self) -> u64 {
        self.waiting_records
    }

    /// Whether all records that the log is known to have were fetched.
    pub fn is_read_whole(&self) -> bool {
        self.end == Some(self.fetched) && self.high <= self.fetched
    }

    /// Whether all records that the log is known to have belong to a batch.
    pub fn is_at_end(&self) -> bool {
        self.waiting.is_empty() && self.is_read_whole()
    }

    /// Sets the offset to start at, once it is known.
    pub fn start_at(&mut self, offset: i64) {
        (self.next, self.fetched, self.pushed, self.high) = (offset, offset, offset, offset);
    }

    fn available(&self, until_ms: Option<u64>) -> Available {
        let lag = u64::try_from(self.high - self.next).unwrap_or(0).max(self.waiting_records);
        Available { lag, fetched: until_ms.map_or(self.waiting_records, |until_ms| self.count_until(until_ms)) }
    }

    /// Returns the number of waiting records up to a time.
    fn count_until(&self, until_ms: u64) -> u64 {
        let mut count = 0;
        for run in &self.waiting {
            let of_run = run.count_until(until_ms);
            count += of_run;
            if of_run < run.records {
                break;
            }
        }
        count
    }

    /// Returns how far the next records go back; `None` at the end, and without timestamps.
    fn next_time(&self) -> Option<NextTime> {
        match self.waiting.front() {
            Some(next) => next.timestamp_ms(0).map(|earliest_ms| NextTime { earliest_ms, is_awaited: false }),
            None => self.reached_ms.map(|earliest_ms| NextTime { earliest_ms, is_awaited: true }),
        }
    }

    /// Returns the number of waiting records above which the partition should not be fetched. `limit` is that of the others.
    pub fn ahead_limit(&self, limit: u64) -> u64 {
        if self.is_held_back { limit.min(AHEAD_FLOOR) } else { limit }
    }

    /// Adds the next records. Records without a log block are merged into the previous run, unless it is large.
    pub fn push(&mut self, run: Run<B>) {
        self.fetched = run.end;
        self.pushed = run.end;
        self.waiting_records += run.records;
        let rest = match self.waiting.back_mut() {
            Some(last) => last.merge(run),
            None => Some(run),
        };
        self.waiting.extend(rest);
    }

    /// Skips offsets that are lost or have no records, and continues at `to`.
    pub fn jump(&mut self, to: i64) {
        self.fetched = to;
        self.pass_empty();
    }

    /// Records that everything before `end` has been received. The remaining offsets belong to markers and to aborted
    /// or compacted records. Advancing past them prevents a false loss report when retention deletes them.
    pub fn met_end(&mut self, end: i64) {
        self.fetched = self.fetched.max(end);
        self.end = Some(end);
        self.reached_ms = None;
        self.pass_empty();
    }

    fn pass_empty(&mut self) {
        if self.waiting.is_empty() {
            self.next = self.fetched;
        }
    }

    /// Drops records that no batch has taken. They are read again later.
    pub fn drop_waiting(&mut self) {
        self.waiting.clear();
        self.waiting_records = 0;
        self.fetched = self.next;
        self.pushed = self.next;
    }

    /// Takes up to `limit` records, in order. A log block is never split, so a single block may exceed the limit.
    ///
    /// Either all of them are in log blocks or none is, because a replay reads a partition's records from one place.
    /// Both kinds wait together if an earlier process logged the content of records and this one does not.
    fn take(&mut self, limit: u64) -> Vec<Run<B>> {
        let mut taken: Vec<Run<B>> = Vec::new();
        let mut left = limit;
        while left > 0 {
            let Some(mut run) = self.waiting.pop_front() else { break };
            if taken.last().is_some_and(|last| last.block.is_some() != run.block.is_some()) {
                self.waiting.push_front(run);
                break;
            }
            if run.records > left {
                if run.block.is_some() && !taken.is_empty() {
                    self.waiting.push_front(run);
                    break;
                }
                if run.block.is_none() {
                    let rest = run.split_off(left as usize);
                    self.waiting.push_front(rest);
                }
            }
            left = left.saturating_sub(run.records);
            self.waiting_records -= run.records;
            taken.push(run);
        }
        // A partition that was read to its end must not hold back the others.
        if let Some(last) = taken.last().filter(|_| self.end != Some(self.fetched)) {
            self.reached_ms = last.timestamp_ms(last.records.saturating_sub(1) as usize);
        }
        taken
    }
}

/// Records taken by a plan, with their partition and first offset.
pub type Taken<K, B> = Vec<(K, i64, Held<B>)>;

/// The runs that a batch took from one partition.
pub struct Held<B> {
    pub runs: Vec<Run<B>>,
}

/// The queues of all partitions of a source.
pub struct Queues<K, B, O> {
    pub partitions: BTreeMap<K, PartitionQueue<B, O>>,
    /// A survey has found other partitions, so the next discovery is due.
    pub lacks_partitions: bool,
    failure: Option<(ErrorKind, String)>,
    /// Log blocks to ignore. The next plan names them together with its own; otherwise the log could never delete them.
    pub discarded: Vec<BlockId>,
    /// Most records per partition that a recent plan could take. There is no need to fetch further ahead.
    asked_per_partition: Option<u64>,
    /// Total limit of the last batches, and the limit of each partition.
    asked: Option<u64>,
    most: u64,
}

impl<K, B, O> Default for Queues<K, B, O> {
    fn default() -> Self {
        Queues {
            partitions: BTreeMap::new(),
            lacks_partitions: false,
            failure: None,
            discarded: Vec::new(),
            asked_per_partition: None,
            asked: None,
            most: u64::MAX,
        }
    }
}

impl<K: Ord + Clone, B: Buffer, O> Queues<K, B, O> {
    /// Stores why reading has ended. Only the first reason is kept.
    pub fn fail(&mut self, error: &Error) {
        self.failure.get_or_insert_with(|| (error.kind(), error.to_string()));
    }

    /// Returns how far the partitions are read for which `name` returns a name.
    pub fn status(&self, name: impl Fn(&K, &PartitionQueue<B, O>) -> Option<String>) -> Vec<PartitionStatus> {
        let status = |(key, queue): (&K, &PartitionQueue<B, O>)| {
            let partition = name(key, queue)?;
            let next = u64::try_from(queue.next).unwrap_or(0);
            // Offsets up to the end may belong to transaction markers, so the end itself says little.
            let end = if queue.is_at_end() { next } else { next + queue.available(None).lag };
            Some(PartitionStatus { partition, next, end })
        };
        self.partitions.iter().filter_map(status).collect()
    }

    /// Returns how far the next records of the partitions go back that `is_read` accepts.
    pub fn next_time(&self, is_read: impl Fn(&PartitionQueue<B, O>) -> bool) -> Option<NextTime> {
        let read = self.partitions.values().filter(|queue| !queue.gone && is_read(queue));
        read.filter_map(PartitionQueue::next_time).min()
    }

    /// Returns whether the next plan would only repeat the positions of the last.
    pub(super) fn are_idle(&self) -> bool {
        let is_idle = |queue: &PartitionQueue<B, O>| {
            queue.waiting.is_empty() && queue.planned == Some((queue.next, queue.is_at_end()))
        };
        self.failure.is_none() && self.discarded.is_empty() && self.partitions.values().all(is_idle)
    }

    /// See [`Backlog::is_behind`](crate::source::Backlog::is_behind).
    pub fn are_behind(&self, limits: &PartitionLimits) -> bool {
        let ready = self.partitions.values().filter(|queue| !queue.is_held_back && !queue.waiting.is_empty());
        let unplanned: u64 =
            ready.clone().filter(|queue| queue.planned.is_none()).map(|queue| queue.waiting_records).sum();
        limits.are_open()
            && (unplanned >= AHEAD_FLOOR || ready.into_iter().any(|queue| queue.is_behind && queue.planned.is_some()))
    }

    pub fn has_pending(&self) -> bool {
        self.partitions.values().any(|queue| !queue.waiting.is_empty())
    }

    /// Makes the fetcher provide as many records as a batch may take.
    pub(super) fn expect(&mut self, of_batch: &Limits) {
        // A limit may be low for a single batch, because others wait to be computed.
        self.asked = of_batch.total.map(|total| total.max(self.asked.unwrap_or(0) / 2));
        self.most = of_batch.most.unwrap_or(u64::MAX);
    }

    /// Returns whether the next batches have enough records. Fetching more would take processors from their computation.
    pub fn are_ahead(&self) -> bool {
        // What a partition has beyond its own limit is of no use to the next batches.
        let useful = |queue: &PartitionQueue<B, O>| match queue.is_held_back {
            true => 0,
            false => queue.waiting_records.min(self.most.saturating_mul(2)),
        };
        let waiting = || self.partitions.values().map(useful).sum::<u64>();
        self.asked.is_some_and(|asked| waiting() > (2 * asked).max(AHEAD_FLOOR))
    }

    /// Returns the number of fetched records in memory, and their size in bytes.
    pub(super) fn in_memory(&self) -> (u64, u64) {
        let runs = self.partitions.values().flat_map(|queue| &queue.waiting);
        let fetched = runs.filter_map(|run| Some((run.records, run.memory.as_ref()?.1.bytes())));
        fetched.fold((0, 0), |(records, bytes), (more, more_bytes)| (records + more, bytes + more_bytes))
    }

    /// Returns the number of waiting records above which a partition should not be fetched, so that it does not use up
    /// the budget of the others. Returns `None` if batches have no limit.
    pub fn ahead_limit(&self, limits: &PartitionLimits) -> Option<u64> {
        let most = self.asked_per_partition.or(limits.max_records);
        most.map(|most| most.saturating_mul(8).max(AHEAD_FLOOR))
    }

    /// Whether a batch with these limits could take more records if everything in the log were fetched.
    pub fn would_take_more(&self, limits: &Limits) -> bool {
        let most = limits.most.unwrap_or(u64::MAX);
        let waiting: u64 = self.partitions.values().map(|queue| queue.waiting_records.min(most)).sum();
        self.failure.is_none()
            && limits.total.is_none_or(|total| waiting < total)
            && self.partitions.values().any(|queue| {
                !queue.gone && !queue.is_held_back && queue.fetched < queue.high && queue.waiting_records < most
            })
    }

    /// Takes the records of the next batch. `position` returns what to store for a partition.
    pub fn plan(
        &mut self,
        of_batch: &Limits,
        position: impl Fn(&K, &PartitionQueue<B, O>) -> PartitionPosition,
    ) -> Result<(Plan, Taken<K, B>)> {
        // Records fetched before a failure are planned first. After that, the failure is returned.
        if let (Some((kind, message)), false) = (&self.failure, self.has_pending()) {
            return Err(Error::new(*kind, message.clone()));
        }
        self.partitions.retain(|_, queue| !queue.gone || !queue.waiting.is_empty());
        let mut available = Vec::with_capacity(self.partitions.len());
        for queue in self.partitions.values_mut() {
            let of_queue = queue.available(of_batch.until_ms);
            queue.is_held_back = of_queue.fetched < queue.waiting_records;
            available.push(of_queue);
        }
        self.asked_per_partition = [of_batch.most, of_batch.total].into_iter().flatten().min();
        self.expect(of_batch);
        let (mut plan, mut held, mut ranges) = (Plan::default(), Vec::new(), Vec::new());
        for (index, ((key, queue), limit)) in self.partitions.iter_mut().zip(of_batch.divide(&available)).enumerate() {
            let has_met_end = queue.end > Some(queue.next) || queue.is_read_whole();
            let runs = queue.take(limit);
            queue.is_behind = !queue.waiting.is_empty() || queue.is_behind && !has_met_end;
            if let Some(last) = runs.last() {
                let (start, end) = (queue.next, last.end);
                let records = runs.iter().map(|run| run.records).sum();
                let blocks: Vec<_> = runs.iter().filter_map(|run| run.block).collect();
                ranges.push(PlannedRange { index: index as u32, start, end, records, blocks: blocks.len() as u32 });
                plan.blocks.extend(blocks);
                plan.records += records;
                queue.next = end;
                queue.pass_empty();
                held.push((key.clone(), start, Held { runs }));
            }
            queue.planned = Some((queue.next, queue.is_at_end()));
            plan.positions.push(position(key, queue));
        }
        plan.blocks.append(&mut self.discarded);
        plan.read = encode_ranges(&ranges);
        Ok((plan, held))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::position::{InDoubt, stored};
    use super::super::ranges::decode_ranges;
    use super::super::run::Lease;
    use super::*;
    use crate::log::Budget;
    use crate::source::OwnedRecord;

    type Queue = PartitionQueue<Vec<OwnedRecord>, InDoubt>;

    fn block(records: u64, end: i64, id: u8) -> Run<Vec<OwnedRecord>> {
        Run { records, end, block: Some(BlockId([id; 16])), memory: None }
    }

    fn fetched(budget: &Arc<Budget>, offsets: impl IntoIterator<Item = i64>) -> Run<Vec<OwnedRecord>> {
        let record = |offset| OwnedRecord { offset, value: Some(vec![0; 100]), ..OwnedRecord::default() };
        let records: Vec<_> = offsets.into_iter().map(record).collect();
        let (end, lease) = (records.last().unwrap().offset + 1, Lease::new(budget, records.bytes()));
        Run { records: records.len() as u64, end, block: None, memory: Some((records, lease)) }
    }

    fn queue() -> Queue {
        PartitionQueue::new(3, false, InDoubt(false))
    }

    #[test]
    fn a_plan_goes_from_the_position_to_one_past_the_last_record() {
        let mut queues = Queues::default();
        let mut first = queue();
        first.push(block(2, 9, 1));
        queues.partitions.insert(Arc::from("a"), first);
        queues.partitions.insert(Arc::from("b"), queue());
        let (plan, held) = queues.plan(&Limits::default(), stored).expect("a plan");
        assert_eq!((plan.records, plan.positions.len(), plan.blocks.len(), held.len()), (2, 2, 1, 1));
        let ranges = decode_ranges(&plan.read).expect("ranges");
        assert_eq!(ranges, [PlannedRange { index: 0, start: 3, end: 9, records: 2, blocks: 1 }]);
        let (empty, _) = queues.plan(&Limits::default(), stored).expect("a plan");
        // Nothing arrived, so nothing moves, but both positions are still present.
        assert_eq!((empty.records, empty.positions), (0, plan.positions));
    }

    #[test]
    fn a_partition_is_at_its_end_when_a_plan_has_all_that_the_log_reported() {
        let mut one = queue();
        assert!(!one.is_at_end(), "nobody has looked");
        one.push(block(5, 8, 1));
        one.met_end(9);
        assert!(!one.is_at_end(), "records wait");
        one.take(9);
        one.pass_empty();
        assert!(one.is_at_end() && one.next == 9);
        one.high = 10;
        assert!(!one.is_at_end(), "more has come");
    }

    #[test]
    fn blocks_are_taken_whole() {
        let mut one = queue();
        one.push(block(5, 8, 1));
        one.push(block(5, 13, 2));
        assert_eq!(one.take(1).len(), 1);
        assert_eq!(one.take(7).len(), 1);
        assert_eq!(one.take(7).len(), 0);
    }

    #[test]
    fn logged_blocks_and_records_that_are_only_in_memory_belong_to_different_batches() {
        let (budget, mut one) = (Budget::new(1 << 20), queue());
        one.push(block(5, 8, 1));
        one.push(fetched(&budget, 8..10));
        one.push(block(5, 15, 2));
        let records = |runs: Vec<Run<_>>| runs.iter().map(|run| run.records).collect::<Vec<_>>();
        assert_eq!([(); 3].map(|()| records(one.take(u64::MAX))), [[5], [2], [5]]);
    }

    #[test]
    fn records_hold_their_part_of_the_budget_until_the_batch_drops_them() {
        let budget = Budget::new(1 << 20);
        let mut queues = Queues::default();
        let mut first = queue();
        first.push(fetched(&budget, [5, 6]));
        first.push(fetched(&budget, [20]));
        queues.partitions.insert(Arc::from("a"), first);
        let used = budget.used_bytes();
        assert!(used > 300);
        let (plan, held) = queues.plan(&Limits { total: Some(2), ..Limits::default() }, stored).expect("a plan");
        let ranges = decode_ranges(&plan.read).expect("ranges");
        assert_eq!(ranges, [PlannedRange { index: 0, start: 3, end: 7, records: 2, blocks: 0 }]);
        assert_eq!(budget.used_bytes(), used, "the batch holds its records");
        drop(held);
        assert_eq!(budget.used_bytes(), used / 3);
        queues.partitions.values_mut().for_each(PartitionQueue::drop_waiting);
        assert_eq!((budget.used_bytes(), queues.partitions["a"].fetched), (0, 7));
    }

    #[test]
    fn runs_are_merged_up_to_a_limit() {
        let (budget, mut one) = (Budget::new(1 << 20), queue());
        for first in (0..20_000).step_by(1000) {
            one.push(fetched(&budget, 3 + first..1003 + first));
        }
        assert_eq!(one.take(u64::MAX).iter().map(|run| run.records).collect::<Vec<_>>(), [8000, 8000, 4000]);
    }

    #[test]
    fn a_failure_is_told_after_what_came_before_it() {
        let mut queues = Queues::default();
        let mut first = queue();
        first.push(block(1, 4, 1));
        queues.partitions.insert(Arc::from("a"), first);
        queues.fail(&Error::new(ErrorKind::Restore, "gone"));
        assert_eq!(queues.plan(&Limits::default(), stored).expect("what was fetched").0.records, 1);
        assert_eq!(queues.plan(&Limits::default(), stored).err().map(|error| error.kind()), Some(ErrorKind::Restore));
    }
}
