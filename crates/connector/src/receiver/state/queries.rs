//! How far the blocks of an intake have come.

use super::{IntakeContext, Phase, State};
use crate::error::Error;

impl State {
    pub(in crate::receiver) fn outside(&self) -> Option<&IntakeContext> {
        self.outside.as_ref()
    }

    pub(in crate::receiver) fn is_abandoned(&self) -> bool {
        self.phase == Phase::Abandoned
    }

    /// Returns the log's error, if it rejected a block that is kept.
    pub(in crate::receiver) fn log_error(&self) -> Option<Error> {
        self.failing.as_ref().map(|(told, _)| told.error())
    }

    /// Returns the number of the newest complete block that is not in the log.
    pub(in crate::receiver) fn newest_complete(&self) -> Option<u64> {
        self.complete().max()
    }

    /// Whether all blocks up to this one are in the log, or the log or the budget holds them up.
    pub(in crate::receiver) fn is_settled(&self, newest: u64) -> bool {
        let held_up = self.blocked || (self.failing.is_some() && self.under_way.is_empty());
        held_up || self.complete().min().is_none_or(|oldest| oldest > newest)
    }

    fn complete(&self) -> impl Iterator<Item = u64> {
        self.under_way.keys().copied().chain(self.cut.iter().map(|block| block.number))
    }

    /// Returns the number of complete blocks that are not in the log.
    pub(in crate::receiver) fn blocks_waiting(&self) -> usize {
        self.cut.len() + self.under_way.len()
    }

    pub(in crate::receiver) fn has_unlogged(&self) -> bool {
        self.building.is_some() || self.blocks_waiting() > 0
    }

    /// Returns the number of records that are not in the log.
    pub(in crate::receiver) fn unlogged_records(&self) -> u64 {
        self.cut.iter().chain(&self.building).map(|block| block.records).chain(self.under_way.values().copied()).sum()
    }

    /// Whether there are blocks that no batch has taken.
    pub(in crate::receiver) fn has_pending(&self) -> bool {
        self.tracker.is_waiting() || self.has_unlogged()
    }

    /// Returns whether the size of a batch or the budget holds records back.
    pub(in crate::receiver) fn is_behind(&self) -> bool {
        self.tracker.is_waiting() && (self.tracker.is_cut || self.blocked)
    }
}
