//! The plans since the newest checkpoint, kept in memory for replays and for truncating the log.

use std::collections::{BTreeMap, VecDeque};

use super::legacy::answers;
use super::legacy::answers::Pieces;
use super::results::{self, Sealed, Series};
use crate::compute::answers::Answers;
use crate::protocol::legacy::inherited::Traces;
use crate::protocol::machine::Planned;
use millpond_connector::bytes::Reader;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::log::{BatchPlan, Block, LogEntry, ShortPlan, WholePlan};
use millpond_connector::source::BlockId;
use millpond_connector::time::BatchTime;

/// A withdrawal is logged as a block of this source. No real one has a slash in its name.
const WITHDRAWN: &str = "/withdrawn";
/// The same for the time at which a record has ended a silence.
const WOKEN: &str = "/woken";
/// The same for the time at which the next blocks arrive.
const ARRIVED: &str = "/arrived";
const NOTE_VERSION: u8 = 1;

/// Returns the entry that voids all earlier plans of batches after this one (crates/engine/FORMAT.md, "Entries of the log").
pub(crate) fn withdrawal(after: BatchTime) -> LogEntry {
    note(WITHDRAWN, after)
}

/// Returns the entry that says that the records after it belong to no batch before this time.
pub(crate) fn woken(at: BatchTime) -> LogEntry {
    note(WOKEN, at)
}

/// Returns the entry that says when the blocks up to the next such entry have arrived.
pub(crate) fn arrival(at: BatchTime) -> LogEntry {
    note(ARRIVED, at)
}

fn note(source: &str, time: BatchTime) -> LogEntry {
    let payload = [&[NOTE_VERSION][..], &time.as_ms().to_le_bytes()].concat();
    LogEntry::Block(Block { source: source.into(), records: 0, position: Vec::new(), payload })
}

fn read_note(what: &'static str, payload: &[u8]) -> Result<BatchTime> {
    let mut reader = Reader::new(what, payload);
    reader.version(NOTE_VERSION)?;
    let time = BatchTime::from_ms(reader.u64()?);
    reader.end().map(|()| time)
}

/// The position of a plan in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Logged {
    pub(crate) at: BlockId,
    /// The earlier plan that contains the remaining positions.
    pub(crate) whole: Option<BlockId>,
}

/// A plan with its position in the log.
struct StoredPlan {
    plan: BatchPlan,
    logged: Logged,
    answers: Answers,
    result: Option<Sealed>,
}

impl StoredPlan {
    /// Returns the oldest position in the log that this plan needs.
    fn needs(&self) -> BlockId {
        let blocks = self.plan.sources.iter().flat_map(|source| &source.plan.blocks);
        blocks
            .copied()
            .chain(self.logged.whole)
            .chain(self.result.as_ref().and_then(Sealed::position))
            .fold(self.logged.at, BlockId::min)
    }
}

/// The plans after S, oldest first.
#[derive(Default)]
pub(crate) struct Plans {
    after_snapshot: VecDeque<StoredPlan>,
    answered: BatchTime,
    /// When the last silence of an earlier process has ended.
    pub(crate) woken: BatchTime,
    /// The entries of [`arrival`] that earlier processes have left.
    pub(crate) arrivals: BTreeMap<BlockId, BatchTime>,
    /// Those that were withdrawn after the newest plan was made.
    pub(crate) withdrawn: Vec<BatchPlan>,
}

impl Plans {
    pub(crate) fn push(&mut self, plan: BatchPlan, logged: Logged) {
        self.withdrawn.clear();
        self.after_snapshot.push_back(StoredPlan { plan, logged, answers: Answers::default(), result: None });
    }

    pub(crate) fn get(&self, batch: BatchTime) -> Option<&BatchPlan> {
        self.after_snapshot.iter().map(|stored| &stored.plan).rfind(|plan| plan.last == batch)
    }

    pub(crate) fn after(&self, batch: BatchTime) -> impl Iterator<Item = &BatchPlan> {
        self.after_snapshot
            .range(self.after_snapshot.partition_point(|stored| stored.plan.last <= batch)..)
            .map(|stored| &stored.plan)
    }

    /// Returns the answers that the result of a plan is based on.
    pub(crate) fn answers(&self, batch: BatchTime) -> Answers {
        let stored = self.after_snapshot.iter().rfind(|stored| stored.plan.last == batch);
        stored.map(|stored| stored.answers.clone()).unwrap_or_default()
    }

    /// Replaces them, unless the plan is before S.
    pub(crate) fn set_answers(&mut self, batch: BatchTime, answers: Answers) {
        if let Some(stored) = self.after_snapshot.iter_mut().rfind(|stored| stored.plan.last == batch) {
            stored.answers = answers;
            self.answered = self.answered.max(batch);
        }
    }

    /// Returns the sealed result of a plan. Whether it counts depends on the sinks.
    pub(crate) fn result(&self, batch: BatchTime) -> Option<&Sealed> {
        let position = self.after_snapshot.binary_search_by_key(&batch, |stored| stored.plan.last).ok()?;
        self.after_snapshot[position].result.as_ref()
    }

    /// Replaces it, unless the plan is before S. Later results have built on another attempt, and become void.
    pub(crate) fn set_result(&mut self, batch: BatchTime, result: Sealed) {
        let mut result = Some(result);
        for stored in self.after_snapshot.iter_mut().rev().take_while(|stored| stored.plan.last >= batch) {
            stored.result = result.take_if(|_| stored.plan.last == batch);
        }
    }

    /// Drops the results of a batch and of all later ones.
    pub(crate) fn void_results(&mut self, from: BatchTime) {
        self.after_snapshot
            .iter_mut()
            .filter(|stored| stored.plan.last >= from)
            .for_each(|stored| stored.result = None);
    }

    /// Returns the sealed results with their batches, oldest first.
    pub(crate) fn results(&self) -> impl DoubleEndedIterator<Item = (BatchTime, &Sealed)> {
        self.after_snapshot.iter().filter_map(|stored| Some((stored.plan.last, stored.result.as_ref()?)))
    }

    /// Returns the newest batch with a sealed result.
    pub(crate) fn newest_sealed(&self) -> Option<BatchTime> {
        self.results().next_back().map(|(batch, _)| batch)
    }

    /// Returns the newest batch with answers.
    pub(crate) fn answered(&self) -> BatchTime {
        self.answered
    }

    /// Returns the newest batch whose answers an earlier release has logged.
    pub(crate) fn answered_earlier(&self) -> BatchTime {
        let earlier = self.after_snapshot.iter().take_while(|stored| stored.plan.earlier.is_some());
        earlier.filter(|stored| !stored.answers.0.is_empty()).last().map(|stored| stored.plan.last).unwrap_or_default()
    }

    pub(crate) fn answer_bytes(&self) -> u64 {
        self.after_snapshot.iter().map(|stored| stored.answers.bytes()).sum()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &BatchPlan> {
        self.after_snapshot.iter().map(|stored| &stored.plan)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut BatchPlan> {
        self.after_snapshot.iter_mut().map(|stored| &mut stored.plan)
    }

    pub(crate) fn planned(&self) -> Vec<Planned> {
        self.iter().map(Planned::of).collect()
    }

    /// Removes the plans after a batch, with their answers.
    pub(crate) fn withdraw(&mut self, after: BatchTime) -> Vec<BatchPlan> {
        let gone =
            self.after_snapshot.split_off(self.after_snapshot.partition_point(|stored| stored.plan.last <= after));
        let answered = self.after_snapshot.iter().rfind(|stored| !stored.answers.0.is_empty());
        self.answered = answered.map(|stored| stored.plan.last).unwrap_or_default();
        self.withdrawn = gone.into_iter().map(|stored| stored.plan).collect();
        self.withdrawn.clone()
    }

    /// Drops the plans up to a published checkpoint.
    pub(crate) fn forget(&mut self, batch: BatchTime) {
        while self.after_snapshot.front().is_some_and(|stored| stored.plan.last <= batch) {
            self.after_snapshot.pop_front();
        }
    }

    /// Returns the oldest position in the log that the plans after a checkpoint at `batch` need.
    pub(crate) fn needed_after(&self, batch: BatchTime) -> Option<BlockId> {
        self.after_snapshot.iter().filter(|stored| stored.plan.last > batch).map(StoredPlan::needs).min()
    }
}

/// The contents of the log, as recovery reads them.
#[derive(Default)]
pub(crate) struct LogState {
    pub(crate) plans: Plans,
    pub(crate) runs: Vec<[u8; 16]>,
    pub(crate) introduced: Vec<String>,
    /// Blocks that are in no plan, with their sources.
    pub(crate) unplanned: Vec<(BlockId, String)>,
    /// Number of entries read.
    pub(crate) entries: u64,
    /// Number of records in the newest plan up to S.
    pub(crate) saved_records: u64,
    /// Of all plans, also those up to S.
    pub(crate) traces: Traces,
    /// The last complete plan, which short plans refer to.
    whole: Option<WholePlan>,
    pieces: Pieces,
    series: Series,
    /// The blocks that a withdrawal would free, each after its batch.
    taken: Vec<(BatchTime, (BlockId, String))>,
    /// The first plan after S whose positions are missing from the log.
    incomplete: Option<(BatchTime, Error)>,
}

impl LogState {
    /// Processes the next entry. `snapshot` is S. Blocks before `needed` are obsolete: they are part of a plan, or
    /// their source was removed.
    /// Call [`check_end`](Self::check_end) after the last entry.
    pub(crate) fn read(&mut self, at: BlockId, entry: LogEntry, snapshot: BatchTime, needed: BlockId) -> Result<()> {
        self.entries += 1;
        match entry {
            LogEntry::Block(block) if block.source == answers::SOURCE => {
                if let Some((batch, answers)) = self.pieces.add(&block.payload)? {
                    self.plans.set_answers(batch, answers);
                }
            }
            LogEntry::Block(block) if block.source == results::SOURCE => {
                if let Some((batch, result)) = self.series.add(at, &block.payload)? {
                    self.plans.set_result(batch, result);
                }
            }
            LogEntry::Block(block) if block.source == WITHDRAWN => self.withdraw(&block.payload)?,
            LogEntry::Block(block) if block.source == WOKEN => {
                self.plans.woken = read_note("the end of a silence", &block.payload)?
            }
            LogEntry::Block(block) if block.source == ARRIVED => {
                self.plans.arrivals.insert(at, read_note("the arrival of blocks", &block.payload)?);
            }
            LogEntry::Block(_) if at < needed => {}
            LogEntry::Block(block) => self.unplanned.push((at, block.source)),
            LogEntry::Plan(plan) => {
                self.take_blocks(&plan);
                self.plans.withdrawn.clear();
                self.traces.add(&plan);
                self.whole = Some(WholePlan::new(at, &plan));
                if plan.last > snapshot {
                    self.plans.push(plan, Logged { at, whole: None });
                } else {
                    self.saved_records = plan.records();
                }
            }
            LogEntry::ShortPlan(short) => {
                self.take_blocks(&short.plan);
                if short.plan.last > snapshot {
                    let (batch, whole) = (short.plan.last, Some(short.whole));
                    match self.complete(short) {
                        Ok(plan) => self.plans.push(plan, Logged { at, whole }),
                        Err(error) => _ = self.incomplete.get_or_insert((batch, error)),
                    }
                } else {
                    self.saved_records = short.plan.records();
                }
            }
            LogEntry::Run(run) => self.runs.push(run),
            LogEntry::SinkIntroduced(name) => self.introduced.push(name),
        }
        Ok(())
    }

    /// Fails if a plan after S that is not withdrawn refers to a plan that is missing from the log.
    pub(crate) fn check_end(&mut self) -> Result<()> {
        self.incomplete.take().map_or(Ok(()), |(_, error)| Err(error))
    }

    fn withdraw(&mut self, payload: &[u8]) -> Result<()> {
        let after = read_note("a withdrawal of plans", payload)?;
        self.plans.withdraw(after);
        self.incomplete.take_if(|(batch, _)| *batch > after);
        self.unplanned.extend(self.taken.extract_if(.., |(batch, _)| *batch > after).map(|(_, block)| block));
        self.unplanned.sort();
        self.saved_records = 0;
        Ok(())
    }

    /// Removes the plan's blocks from the unplanned ones.
    fn take_blocks(&mut self, plan: &BatchPlan) {
        let blocks = plan.sources.iter().flat_map(|source| source.plan.blocks.iter().copied());
        let planned: std::collections::HashSet<BlockId> = blocks.collect();
        if !planned.is_empty() {
            let taken = self.unplanned.extract_if(.., |(block, _)| planned.contains(block));
            self.taken.extend(taken.map(|block| (plan.last, block)));
        }
    }

    fn complete(&self, short: ShortPlan) -> Result<BatchPlan> {
        let Some(whole) = &self.whole else {
            let what = format!(
                "the log has lost the plan with the positions of batch {}. Restore the directory",
                short.plan.last
            );
            return Err(Error::new(ErrorKind::Restore, what));
        };
        whole.complete(short)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millpond_connector::error::ErrorKind;

    #[test]
    fn the_end_of_a_silence_keeps_its_layout() {
        let payload = vec![1, 0xb8, 0x0b, 0, 0, 0, 0, 0, 0];
        let stored = LogEntry::Block(Block { source: "/woken".into(), records: 0, position: Vec::new(), payload });
        assert_eq!(woken(BatchTime::from_ms(3000)).encode(), stored.encode());
        let mut state = LogState::default();
        state.read(BlockId([1; 16]), stored, BatchTime::default(), BlockId([2; 16])).unwrap();
        assert_eq!((state.plans.woken.as_ms(), state.unplanned.len()), (3000, 0));
    }

    #[test]
    fn an_arrival_keeps_its_layout() {
        let payload = vec![1, 0xb8, 0x0b, 0, 0, 0, 0, 0, 0];
        let stored = LogEntry::Block(Block { source: "/arrived".into(), records: 0, position: Vec::new(), payload });
        assert_eq!(arrival(BatchTime::from_ms(3000)).encode(), stored.encode());
        let mut state = LogState::default();
        state.read(BlockId([1; 16]), stored, BatchTime::default(), BlockId([0; 16])).unwrap();
        assert_eq!((state.plans.arrivals[&BlockId([1; 16])].as_ms(), state.unplanned.len()), (3000, 0));
    }

    #[test]
    fn a_withdrawal_keeps_its_layout_and_a_cut_or_newer_one_is_refused() {
        let stored = [1, 0xb8, 0x0b, 0, 0, 0, 0, 0, 0];
        let LogEntry::Block(block) = withdrawal(BatchTime::from_ms(3000)) else { panic!("no block") };
        assert_eq!((&*block.source, &*block.payload), ("/withdrawn", &stored[..]));
        let read = |payload: &[u8]| LogState::default().withdraw(payload).map_err(|error| error.kind());
        assert_eq!((read(&stored), read(&[2])), (Ok(()), Err(ErrorKind::Configuration)));
        (0..stored.len()).for_each(|length| assert_eq!(read(&stored[..length]), Err(ErrorKind::Restore)));
    }
}
