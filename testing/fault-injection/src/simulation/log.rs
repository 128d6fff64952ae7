//! Observes the engine's log, and records what it has acknowledged as durable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use millpond::Result;
use millpond::source::BlockId;
use millpond_connector::log::{BatchLog, Block, Done, LogEntry, ShortPlan};
use millpond_wal::LocalBatchLog;

use super::scheduler::Scheduler;

/// What a log has acknowledged, over all starts.
#[derive(Clone, Debug, Default)]
pub(super) struct Acknowledged {
    /// The last batch of the newest plan, in ms: P.
    pub(super) planned_ms: u64,
    /// Blocks that are in no plan.
    blocks: BTreeSet<BlockId>,
    /// The others, each with its batch.
    taken: BTreeMap<BlockId, u64>,
}

impl Acknowledged {
    pub(super) fn is_all_planned(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Discards the blocks that are in no plan, together with their source.
    pub(super) fn give_up_blocks(&mut self) {
        self.blocks.clear();
        self.taken.clear();
    }

    fn note(&mut self, at: BlockId, entry: &LogEntry) {
        match (entry, withdrawn_after_ms(entry)) {
            (_, Some(after_ms)) => {
                self.planned_ms = after_ms;
                self.blocks.extend(self.taken.iter().filter(|(_, ms)| **ms > after_ms).map(|(block, _)| block));
                self.taken.retain(|_, ms| *ms <= after_ms);
            }
            (LogEntry::Plan(plan) | LogEntry::ShortPlan(ShortPlan { plan, .. }), _) => {
                self.planned_ms = plan.last.as_ms();
                for block in plan.sources.iter().flat_map(|source| &source.plan.blocks) {
                    self.blocks.remove(block);
                    self.taken.insert(*block, self.planned_ms);
                }
            }
            (LogEntry::Block(block), _) if !is_note(block) => _ = self.blocks.insert(at),
            _ => {}
        }
    }
}

/// A log that records what it acknowledges, and checks that the next start finds it.
pub(super) struct WatchedLog {
    pub(super) log: LocalBatchLog,
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) acknowledged: Arc<Mutex<Acknowledged>>,
    /// Returns S. Nothing in the log is needed before it.
    pub(super) snapshot_ms: Box<dyn Fn() -> u64 + Send + Sync>,
}

/// Returns whether a block is a note of the engine. No plan takes it, and it has no records.
pub(super) fn is_note(block: &Block) -> bool {
    ["/arrived", "/results"].contains(&&*block.source)
}

/// Returns the batch after which an entry voids all plans.
pub(super) fn withdrawn_after_ms(entry: &LogEntry) -> Option<u64> {
    let LogEntry::Block(block) = entry else { return None };
    block.payload.last_chunk().filter(|_| block.source == "/withdrawn").map(|ms| u64::from_le_bytes(*ms))
}

impl BatchLog for WatchedLog {
    fn recover(&self, visit: &mut dyn FnMut(BlockId, LogEntry) -> Result<()>) -> Result<()> {
        let mut found = Acknowledged { planned_ms: (self.snapshot_ms)(), ..Acknowledged::default() };
        let (mut present, mut newest_ms) = (BTreeSet::new(), found.planned_ms);
        self.log.recover(&mut |at, entry| {
            present.insert(at);
            found.note(at, &entry);
            // A withdrawal that was not acknowledged may be in the log too.
            if matches!(entry, LogEntry::Plan(_) | LogEntry::ShortPlan(_)) {
                newest_ms = found.planned_ms;
            }
            visit(at, entry)
        })?;
        let mut acknowledged = self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
        if newest_ms < acknowledged.planned_ms {
            let (was, is) = (acknowledged.planned_ms, found.planned_ms);
            self.scheduler.broken(format!("the plan of batch {was} ms was acknowledged, but the log ends at {is} ms"));
        }
        // A plan that was not acknowledged may still be in the log. Its blocks are then taken.
        acknowledged.blocks.retain(|block| !found.taken.contains_key(block));
        let lost: Vec<&BlockId> = acknowledged.blocks.difference(&present).collect();
        if !lost.is_empty() {
            self.scheduler.broken(format!("acknowledged blocks are not in the log: {lost:?}"));
        }
        acknowledged.planned_ms = found.planned_ms;
        Ok(())
    }

    fn append(&self, entry: &LogEntry) -> Result<BlockId> {
        let outcome = self.log.append(entry);
        if let Ok(at) = &outcome {
            self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).note(*at, entry);
            if let Some(after_ms) = withdrawn_after_ms(entry) {
                self.scheduler.note(|| format!("the plans after {after_ms} are withdrawn"));
            }
        }
        outcome
    }

    fn submit(&self, entry: LogEntry, done: Done) {
        // A simulation has no log thread, so append immediately.
        done(self.append(&entry));
    }

    fn read(&self, id: BlockId) -> Result<LogEntry> {
        self.log.read(id)
    }

    fn release(&self, before: BlockId) -> Result<()> {
        self.log.release(before)
    }

    fn end(&self) -> BlockId {
        self.log.end()
    }

    fn block_limit_bytes(&self) -> usize {
        self.log.block_limit_bytes()
    }

    fn close(&self) -> Result<()> {
        self.log.close()
    }
}
