//! Which batches a program needs besides those with records (crates/engine/DECISIONS.md).

use super::Graph;
use crate::compute::rdd::RddEnv;
use millpond_connector::error::Result;

/// After a batch, returns a time in ms before which a batch without input would not change what an operator does.
pub(crate) type NextDue = Box<dyn Fn(&RddEnv) -> Result<u64> + Send>;

#[derive(Default)]
pub(crate) struct BatchNeeds {
    /// Batches without input can have results or effects at any time.
    pub(crate) sees_empty: bool,
    /// Each batch has to stand for one interval.
    pub(crate) is_regular: bool,
    pub(crate) schedules: Vec<NextDue>,
    /// One of those makes it matter in which batch a record arrives.
    pub(crate) follows_time: bool,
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
        self.with_parts(|parts| (parts.batch_needs.sees_empty, parts.batch_needs.is_regular) = (true, true));
    }

    pub(crate) fn schedule_by_arrival(&self, next_due: NextDue) {
        self.with_parts(|parts| parts.batch_needs.goes_by_arrival = true);
        self.schedule(next_due);
    }

    pub(crate) fn schedule(&self, next_due: NextDue) {
        self.with_parts(|parts| parts.batch_needs.follows_time = true);
        self.wake(next_due);
    }

    /// Like [`schedule`](Self::schedule), for an operator that may never be due.
    pub(crate) fn wake(&self, next_due: NextDue) {
        self.with_parts(|parts| parts.batch_needs.schedules.push(next_due));
    }
}

/// Methods of `Graph` for extensions.
#[easy_ext::ext(GraphPacing)]
impl Graph<'_> {
    /// Adds an operator for whole batches or partitions whose function does nothing without records.
    pub fn for_records_only<R>(&self, add: impl FnOnce() -> R) -> R {
        let before = self.with_parts(|parts| (parts.batch_needs.sees_empty, parts.batch_needs.is_regular));
        let added = add();
        self.with_parts(|parts| (parts.batch_needs.sees_empty, parts.batch_needs.is_regular) = before);
        added
    }
}
