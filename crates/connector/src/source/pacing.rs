//! What a source can tell the engine about the right moment for a plan.

use super::{Plan, PlanRequest};
use crate::error::Result;
use crate::time::BatchTime;

/// What waits in a source to be planned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Received records are waiting. A graceful stop plans batches until there are none.
    pub has_pending: bool,
    /// Records are ready that only the engine's limits have kept out of earlier plans. The source may then be planned between two
    /// multiples of the interval, so this must be false if it limits its own rate.
    pub is_behind: bool,
    /// Even if it is not behind, the source may be planned between two multiples of the interval, for the backlog of another one.
    pub can_hurry: bool,
    /// Records are fetched and wait for a plan. In a cluster, a request among them starts a batch.
    pub is_ready: bool,
    /// A batch has failed for input that a person can correct where it is.
    pub awaits_correction: bool,
}

/// Lets batches, watermarks and joins follow what a source has. Return it from [`Source::pacing`](super::Source::pacing).
pub trait Pacing {
    /// Says how the pipeline uses the source. Called before [`start`](super::Source::start).
    fn expect_use(&mut self, _: Use<'_>) {}

    /// Announces that watermarks follow the partitions of this source. Called before [`start`](super::Source::start). Returns whether the
    /// source makes surveys: it asks its server for partitions and records that it does not know of. Default: false.
    ///
    /// If so, set [`Plan::watermark_ms`] to the time of a batch once the plan lists every partition that existed when that batch was
    /// planned, and none is [caught up](super::SourcePartition::is_caught_up) before the end that it had then. Set it to 0 in other plans.
    /// The records of a batch advance the watermark only when a plan has confirmed the batch in this way.
    fn survey_partitions(&mut self) -> bool {
        false
    }

    /// Begins to fetch the batch that will be read first, if the source can read it again. Called before
    /// [`start`](super::Source::start), while sinks settle what the last process left open. Must not wait for a server. The start
    /// may still be refused; the source is dropped then.
    ///
    /// The default does nothing, and [`read`](super::Source::read) fetches the batch.
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        let _ = prefetch;
    }

    /// Returns when the oldest pending record arrived, if the source knows. Called when several batches are due at
    /// once, for example after downtime; `request` is for the newest of them. The record then belongs to the first of
    /// these batches that is not earlier. With `None`, the default, all pending records belong to the newest batch.
    ///
    /// # Errors
    /// Same as [`plan`](super::Source::plan).
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        let _ = request;
        Ok(None)
    }

    /// Like [`pending_since`](Pacing::pending_since), for records that wait in this process, and `newest` if none does. If the next
    /// plan is for an earlier batch, it takes only what has arrived by its time.
    fn follow_arrivals(&mut self, _newest: BatchTime) -> Option<BatchTime> {
        None
    }

    /// Announces the limits of the next plan, and returns whether it would get more records if it were made later, because they are
    /// being fetched. The engine may wait for them. Must be fast. By default, it does not wait.
    fn is_fetching(&self, request: &PlanRequest) -> bool {
        let _ = request;
        false
    }

    /// Returns a lower bound for the timestamps of the records that are not planned yet. With `align_sources`, sources that are far
    /// ahead of others wait. Must be fast.
    ///
    /// `None`, the default: everything is planned, or the records have no timestamps.
    fn next_time(&self) -> Option<NextTime> {
        None
    }

    /// Returns whether plans have all that the input had at the first call since [`start`](super::Source::start). If the source feeds a table,
    /// the streams that are joined with it wait until then. Called before and after each plan, so it must be fast. Default: true.
    fn is_loaded(&mut self) -> bool {
        true
    }

    /// Makes the next call of [`is_loaded`](Pacing::is_loaded) count as the first, after it has returned true. A versioned table
    /// learns in this way up to which moment it is complete. Must be fast.
    ///
    /// The default returns false, and the table is then complete whenever nothing is [pending](Backlog::has_pending).
    fn reload(&mut self) -> bool {
        false
    }
}

/// The argument of [`Pacing::expect_use`].
#[derive(Clone, Copy, Debug)]
pub enum Use<'a> {
    /// Other records of the source are joined with this one of its tables.
    JoinedTable(&'a str),
    /// A plan may take only the records of this many ms.
    Aligned(u64),
    /// The program has `accept_changed_program()` for this start.
    AcceptedChange,
    /// Each write to the log is a request to a store, so a receiver should make few.
    RemoteLog,
    /// The context stops once the source [is loaded](Pacing::is_loaded), so that must include records which are still being written.
    ToTheEnd,
}

/// A lower bound for the timestamps of a source's next records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NextTime {
    /// Lowest expected timestamp over all partitions, in ms since the Unix epoch. 0 if unknown.
    pub earliest_ms: u64,
    /// The partition with this timestamp has no fetched record. If memory is full, the engine lifts the limit for the others, so that it
    /// can be fetched.
    pub is_awaited: bool,
}

/// The argument of [`Pacing::prefetch`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Prefetch<'a> {
    /// The source's name in the graph.
    pub name: &'a str,
    /// The application's id.
    pub application: &'a str,
    /// The source's part of the first plan that has to be read again, if there is one.
    pub plan: Option<&'a Plan>,
}

impl<'a> Prefetch<'a> {
    /// Creates the argument, for tests of a source.
    ///
    /// ```
    /// use millpond_connector::source::{Plan, Prefetch};
    ///
    /// let plan = Plan { records: 100, ..Plan::default() };
    /// let prefetch = Prefetch::new("orders", "billing", Some(&plan));
    /// assert_eq!(prefetch.plan.map(|plan| plan.records), Some(100));
    /// ```
    pub fn new(name: &'a str, application: &'a str, plan: Option<&'a Plan>) -> Self {
        Prefetch { name, application, plan }
    }
}
