//! What waits while batches are computed again after a crash, and for a moment afterwards: fetching, planning and upkeep.

use std::time::{Duration, Instant};

use super::Driver;
use millpond_connector::log::BatchPlan;
use millpond_connector::time::BatchTime;

/// The time after a replay whose batches have the processors to themselves. They find none of their keys in memory.
const QUIET_MS: u64 = 800;
/// The first plan waits for records that a server is known to have: up to a quarter of an interval, within these limits. It is
/// overdue, and if it were empty, the next results would come an interval later.
const FIRST_FETCH: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(500));
/// Interval at which it looks whether they have arrived.
const LOOK: Duration = Duration::from_millis(4);

/// How far a context has come since its start or recovery.
#[derive(Default)]
pub(crate) struct Replay {
    /// A batch after C has to be computed again before anything else.
    is_running: bool,
    /// When the next plan stops waiting for the first records.
    fetch_until: Option<Instant>,
    /// A batch is due, and its plan waits for the replay or for the first records.
    holds_plan: bool,
    /// After a replay: the time in ms until which compaction and verification still wait.
    quiet_until_ms: Option<u64>,
    /// The checksums of the checkpoint that this process began with are being verified, or have been.
    is_verified: bool,
}

impl Replay {
    /// Notes that the sources begin to fetch.
    pub(super) fn expect_records(&mut self, now: Instant, interval: Duration) {
        self.fetch_until = Some(now + (interval / 4).clamp(FIRST_FETCH.0, FIRST_FETCH.1));
    }

    pub(super) fn holds_upkeep(&self) -> bool {
        self.is_running || self.quiet_until_ms.is_some()
    }

    pub(super) fn holds_plan(&self) -> bool {
        self.holds_plan
    }

    /// Returns when to look again whether the plan can be made. A message announces the end of the replay itself.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        (self.holds_plan && !self.is_running).then(|| now + LOOK)
    }
}

impl Driver {
    /// Leaves the processors to the batches that must be computed again, up to the first that is not committed. Reading
    /// further input waits until then. Compacting state and verifying files wait up to [`QUIET_MS`] more.
    pub(super) fn begin_replay(&mut self) {
        self.idleness.due_ms = 0;
        let has_records = self.has_records_to_replay();
        (self.replay.is_running, self.replay.quiet_until_ms) = (has_records, None);
        self.inputs.pause_polling(has_records);
        if !has_records {
            self.start_upkeep();
        }
    }

    pub(super) fn has_records_to_replay(&self) -> bool {
        self.journal.plans.iter().any(|plan| plan.records() > 0)
    }

    /// Decides whether the plan of a batch that is due has to wait, because it would get no records now.
    pub(super) fn hold_plan(&mut self, is_due: bool, now: Instant) {
        self.replay.holds_plan = match self.replay.fetch_until {
            // Without threads, nothing is fetched meanwhile.
            _ if !is_due || !self.clock.runtime.has_threads() => false,
            _ if self.replay.is_running => self.inputs.have_offsets(),
            until => until.is_some_and(|until| now < until) && self.is_fetching(),
        };
        if is_due && !self.replay.holds_plan {
            self.replay.fetch_until = None;
        }
    }

    /// Returns whether a computed batch is the last of a replay, or a later one. The small remainder of an interval does not count.
    pub(super) fn ends_replay(&self, batch: BatchTime) -> bool {
        let mut records = self.journal.plans.after(batch - Duration::from_millis(1)).map(BatchPlan::records);
        let is_small = records.next().zip(records.next()).is_some_and(|(own, next)| 4 * own < next);
        batch > self.machine.committed && !is_small || self.machine.waiting_records() == 0
    }

    /// Called at the end of a replay, and after each later batch.
    pub(super) fn replayed(&mut self) {
        if std::mem::take(&mut self.replay.is_running) {
            self.inputs.pause_polling(false);
            self.replay.expect_records(self.clock.now(), self.settings.batch_interval);
            self.replay.quiet_until_ms = Some(self.clock.now_ms() + QUIET_MS);
        } else {
            self.end_quiet();
        }
    }

    /// Starts the upkeep if its wait ends before the next batch does. The last batch of a replay is committed without it.
    pub(super) fn end_quiet(&mut self) {
        let next_ms = self.clock.now_ms() + self.settings.interval_ms();
        if self.replay.quiet_until_ms.take_if(|until_ms| *until_ms < next_ms).is_some() {
            self.start_upkeep();
        }
    }

    fn start_upkeep(&mut self) {
        if let Err(error) = self.state.store().and_then(|store| Ok(store.start_compaction()?)) {
            tracing::warn!(%error, "the state is not compacted");
        }
        if !std::mem::replace(&mut self.replay.is_verified, true) {
            self.verify_in_background();
        }
    }
}
