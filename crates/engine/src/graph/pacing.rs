//! Which batches a program needs besides those with records (docs/decisions/batches.md).

use super::Graph;
use crate::compute::rdd::RddEnv;
use millpond_connector::error::Result;

/// After a batch, returns a time in ms before which a batch without input would not change what an operator does.
pub(crate) type NextDue = Box<dyn Fn(&RddEnv) -> Result<u64> + Send>;

#[derive(Default)]
pub(crate) struct Cadence {
    /// Batches without input can have results or effects at any time.
    pub(crate) sees_empty: bool,
    /// Each batch has to stand for one interval.
    pub(crate) is_regular: bool,
    pub(crate) schedules: Vec<NextDue>,
    /// One of those ends something by batch time, whether or not its input is held back.
    pub(crate) goes_by_arrival: bool,
}

impl Graph<'_> {
    /// Declares that an operator of your own can have output in a batch without input. The batches that were missed during
    /// downtime are then computed one by one (H18).
    ///
    /// ```
    /// use millpond::prelude::*;
    ///
    /// fn is_silent<'g>(lines: DStream<'g, String>) -> DStream<'g, bool> {
    ///     lines.graph().needs_every_batch();
    ///     lines.try_map_batch(|lines, _time| Ok(vec![lines.is_empty()]))
    /// }
    /// ```
    pub fn needs_every_batch(&self) {
        self.with_parts(|parts| parts.needs_every_batch = true);
        self.sees_batches();
    }

    /// Notes that a function of the program is called once for each batch.
    pub(crate) fn sees_batches(&self) {
        self.with_parts(|parts| (parts.cadence.sees_empty, parts.cadence.is_regular) = (true, true));
    }

    /// Adds an operator for whole batches or partitions whose function does nothing without records.
    #[doc(hidden)]
    pub fn for_records_only<R>(&self, add: impl FnOnce() -> R) -> R {
        let before = self.with_parts(|parts| (parts.cadence.sees_empty, parts.cadence.is_regular));
        let added = add();
        self.with_parts(|parts| (parts.cadence.sees_empty, parts.cadence.is_regular) = before);
        added
    }

    pub(crate) fn schedule_by_arrival(&self, next_due: NextDue) {
        self.with_parts(|parts| parts.cadence.goes_by_arrival = true);
        self.schedule(next_due);
    }

    pub(crate) fn schedule(&self, next_due: NextDue) {
        self.with_parts(|parts| parts.cadence.schedules.push(next_due));
    }
}
