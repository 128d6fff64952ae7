//! A plan while it is being made.

use std::collections::BTreeMap;

use crate::protocol::missed::Extent;
use millpond_connector::log::{BatchPlan, SourcePlan};

/// A plan that is not in the log yet. After a failure it is completed later with the same batches, because a source
/// never returns the same records to another plan.
pub(crate) struct UnloggedPlan {
    /// How far each versioned table is complete.
    pub(super) tables: Vec<(String, u64)>,
    pub(super) elapsed_ms: Option<u64>,
    pub(super) span_ms: Option<u64>,
    pub(super) extent: Extent,
    /// By source, for the sources queried so far.
    pub(super) sources: BTreeMap<usize, SourcePlan>,
}

impl UnloggedPlan {
    /// Returns the plan, whose hash continues that of all earlier plans.
    pub(crate) fn chained(self, chain: u64, lead_ms: Option<u64>) -> BatchPlan {
        let UnloggedPlan { extent: Extent { first, last, .. }, sources, tables, elapsed_ms, span_ms } = self;
        let sources = sources.into_values().collect();
        let mut plan =
            BatchPlan { first, last, sources, tables, elapsed_ms, span_ms, lead_ms, chain: 0, earlier: None };
        plan.chain = plan.chain_from(chain);
        plan
    }
}
