//! How earlier releases have counted and computed batches.

use super::{Planner, Release};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Batches {
    /// Each task of a cluster counts slides from its own zero time. A common one would close windows in other batches.
    pub has_own_zero: bool,
    /// Every batch of a range is computed, because its operators could not say when they are due.
    pub computes_all_missed: bool,
}

impl Batches {
    pub(super) fn of(planner: &Planner) -> Self {
        Batches {
            has_own_zero: planner.release == Release::First,
            computes_all_missed: planner.release < Release::Third,
        }
    }
}
