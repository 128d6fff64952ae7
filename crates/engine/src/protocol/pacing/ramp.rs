//! Limits for the size of a batch, based on the duration of earlier ones.
//!
//! After downtime, the backlog is too large for a single batch. A sink's transaction has a time limit, the process
//! might be killed before such a batch commits, and nobody would see progress. The backlog is therefore processed in
//! pieces.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use millpond_connector::log::BatchPlan;
use millpond_connector::time::BatchTime;

/// Target duration for a plan of several missed batches, up to its commit. The cost can grow eightfold from one plan to
/// the next and still stay within a quarter of Kafka's default transaction timeout of 60 s.
const MISSED_TARGET: Duration = Duration::from_millis(1500);
/// Number of missed batches in the first plan, before anything is measured.
const FIRST_MISSED_BATCHES: u64 = 10;
/// Minimum number of missed batches per plan, because plans of a single batch would not update that limit.
const LEAST_MISSED_BATCHES: u64 = 2;
/// Maximum number of missed batches per plan.
const MISSED_BATCHES_LIMIT: u64 = 100_000;

/// Maximum number of backlog records in a batch before anything is measured. Such a batch never shrinks: if the
/// sink cannot write it within the transaction timeout, every start fails at it.
const FIRST_RECORDS: u64 = 25_000;
/// The same if an earlier process has committed as many in a batch. No more, because the program may have become slower.
pub(crate) const PROVEN_RECORDS: u64 = 4 * FIRST_RECORDS;
/// Maximum number of backlog records in the first plan of a start.
pub(crate) const LARGEST_FIRST_PLAN: u64 = PROVEN_RECORDS / 100 * PLANNED_PERCENT;
/// Minimum value of the record limit.
pub(crate) const LEAST_RECORDS: u64 = 1000;
/// Minimum time that a backlog batch may take. With a shorter one, its fixed cost could leave no time for records.
const LEAST_BATCH: Duration = Duration::from_millis(100);
/// Share of an interval that a restart may take to compute a backlog batch. It also has to begin and to commit. With
/// less, a pipeline that needs 95 % of its intervals would fall behind.
const RESTART_SHARE: f64 = 0.83;
/// A plan takes a little more than fits, because the compute thread would idle otherwise.
const PLANNED_PERCENT: u64 = 115;
/// Maximum growth from one backlog batch to the next.
const MOST_GROWTH: f64 = 32.0;
/// Maximum time of a backlog batch up to its commit, if the batch interval is short. A batch may wait for the commit of
/// others, and share its own with them.
const LEAST_COMMIT_LIMIT: Duration = Duration::from_secs(2);
/// The same if the batch interval is long, unless that is longer.
const COMMIT_LIMIT: Duration = Duration::from_secs(20);
/// Time that a restart needs in addition to recovering and computing: it loads the program, fetches, and commits over new connections.
const RESTART_EXTRA: Duration = Duration::from_millis(100);

/// The limits for the next plan.
#[derive(Debug)]
pub(crate) struct Ramp {
    missed_batches: u64,
    /// What the smallest plans take up to their commit. Fewer batches do not help against it, so they may always take as long again.
    fixed: Duration,
    records: u64,
    /// The bounds of `records`.
    least: u64,
    most: u64,
    /// How long a restart takes to compute a record.
    per_record: Duration,
    /// Mean number of records in the last batches.
    usual_records: u64,
    /// Maximum time of a backlog batch up to its commit.
    commit_limit: Duration,
    /// Start times of batches that are not committed yet.
    began: BTreeMap<BatchTime, Instant>,
    /// The newest batch was computed in a turn. Its plan covers the batches that were missed while it waited.
    takes_turns: bool,
    /// How long a plan took up to each of the last commits.
    per_plan: [Duration; 4],
}

/// Plans that have been committed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Done {
    /// Number of plans committed together.
    pub(crate) plans: u64,
    /// Number of batches they covered.
    pub(crate) batches: u64,
    pub(crate) records: u64,
    /// Time from the start of the computation to the commit.
    pub(crate) took: Duration,
}

impl Ramp {
    /// `saved` is the size of the last batch that an earlier process has saved.
    pub(crate) fn new(batch_interval: Duration, saved: u64) -> Self {
        Ramp {
            missed_batches: FIRST_MISSED_BATCHES,
            fixed: Duration::ZERO,
            records: saved.clamp(FIRST_RECORDS, PROVEN_RECORDS),
            least: LEAST_RECORDS,
            most: u64::MAX,
            per_record: Duration::ZERO,
            usual_records: 0,
            commit_limit: (4 * batch_interval).clamp(LEAST_COMMIT_LIMIT, COMMIT_LIMIT.max(2 * batch_interval)),
            began: BTreeMap::new(),
            takes_turns: false,
            per_plan: [Duration::ZERO; 4],
        }
    }

    /// Begins with one round of calls if batches wait for them, because a service can be very slow. A plan has at most `most` records.
    pub(crate) fn with_calls(self, in_flight: Option<u64>, most: Option<u64>) -> Self {
        let least = in_flight.map(|in_flight| in_flight.min(LEAST_RECORDS));
        Ramp {
            least: least.unwrap_or(self.least),
            records: least.unwrap_or(self.records),
            most: most.unwrap_or(self.most),
            ..self
        }
    }

    /// Returns the maximum number of missed batches for the next plan.
    pub(crate) fn missed_batches(&self) -> u64 {
        self.missed_batches
    }

    /// Returns how many missed batches a plan with records must cover to be four times as fast as the clock. A commit that hangs
    /// delays the next ones too, so the fastest counts.
    pub(crate) fn gaining_batches(&self, interval_ms: u64) -> u64 {
        let span = LEAST_BATCH.max(4 * self.per_plan.into_iter().min().unwrap_or_default());
        (span.as_millis() as u64).div_ceil(interval_ms)
    }

    /// Returns the maximum number of records that the next plan may take from a source with a backlog, if `waiting` planned
    /// records are not being computed yet.
    ///
    /// A restart computes a batch of a backlog within about one interval, so that a crash costs little more than that. What waits in
    /// addition would only be more to compute again.
    pub(crate) fn records(&self, waiting: u64) -> u64 {
        (self.records / 100 * PLANNED_PERCENT).max(self.records).saturating_sub(waiting).max(self.least).min(self.most)
    }

    /// Records how long a batch would take to compute after a restart, and how long it may take.
    pub(crate) fn computed(&mut self, records: u64, took: Duration, allowed: Duration) {
        if records > 0 {
            // The mean of the last batches, by their sizes: the time of a small one is mostly fixed cost.
            let weight = records as f64 / (records + self.usual_records) as f64;
            self.per_record = self.per_record.mul_f64(1.0 - weight) + took.mul_f64(weight / records as f64);
        }
        self.usual_records = if self.usual_records == 0 { records } else { self.usual_records.midpoint(records) };
        let target = allowed.max(LEAST_BATCH).mul_f64(RESTART_SHARE);
        // Ignore small batches: their duration is mostly fixed cost.
        if took > target || records >= self.records / 2 {
            // One fast batch may have been luck, and a plan cannot be made smaller afterwards. But a stall stays in the mean for long.
            let took = self.per_record.mul_f64(records as f64).clamp(took, took.mul_f64(1.5));
            self.limit(fitting(records, took, target, MOST_GROWTH));
        }
    }

    /// Estimates how long a restart takes to compute the batches that are not committed, up to the first of the usual size, and to
    /// commit that one. `uncommitted` has the number of records of each. With `may_plan_again`, a restart begins with a smaller batch.
    pub(crate) fn restart(&self, uncommitted: impl Iterator<Item = u64>, may_plan_again: bool) -> Duration {
        let mut new = 0;
        for records in uncommitted {
            new += records;
            if 4 * new > self.usual_records {
                break;
            }
        }
        // Otherwise that batch is not planned yet.
        let new = if 4 * new > self.usual_records { new } else { self.usual_records };
        let new = if may_plan_again { new.min(LARGEST_FIRST_PLAN) } else { new };
        self.per_record.mul_f64(new as f64) + RESTART_EXTRA
    }

    /// Changes the number of records in a batch, down to an eighth at most.
    fn limit(&mut self, records: u64) {
        self.records = records.max(self.records / 8).max(self.least);
    }

    /// Records that a batch starts computing, to be committed later.
    pub(crate) fn started(&mut self, batch: BatchTime, now: Instant, in_turn: bool) {
        self.began.insert(batch, now);
        self.takes_turns = in_turn;
    }

    /// Forgets the batches that are not committed, because a failure has interrupted them.
    pub(crate) fn interrupted(&mut self) {
        self.began.clear();
    }

    /// Records how long the plans up to `committed` took, and returns what they covered.
    pub(crate) fn committed<'p>(
        &mut self,
        committed: BatchTime,
        plans: impl Iterator<Item = &'p BatchPlan>,
        interval_ms: u64,
        now: Instant,
    ) -> Done {
        let later = self.began.split_off(&BatchTime::from_ms(committed.as_ms() + 1));
        let began = std::mem::replace(&mut self.began, later);
        let mut done = Done { plans: began.len() as u64, batches: 0, records: 0, took: Duration::ZERO };
        let Some((&first, &since)) = began.first_key_value() else { return done };
        done.took = now - since;
        for plan in plans.filter(|plan| plan.last >= first && plan.last <= committed) {
            done.batches += (plan.last.as_ms() - plan.first.as_ms()) / interval_ms + 1;
            done.records += plan.records();
        }
        self.done(done);
        done
    }

    fn done(&mut self, done: Done) {
        self.per_plan.rotate_right(1);
        self.per_plan[0] = done.took.div_f64(done.plans.max(1) as f64);
        let is_smallest = done.batches <= LEAST_MISSED_BATCHES * done.plans;
        self.fixed = if is_smallest { done.took } else { self.fixed.min(done.took) };
        if done.batches > done.plans {
            let batches = fitting(done.batches, done.took, MISSED_TARGET.max(2 * self.fixed), 8.0);
            self.missed_batches = batches.clamp(LEAST_MISSED_BATCHES, MISSED_BATCHES_LIMIT);
        }
        if done.took > self.commit_limit && (done.batches <= done.plans || self.takes_turns) {
            self.limit(fitting(done.records, done.took, self.commit_limit, 1.0).min(self.records));
        }
    }
}

/// Returns how many items would take `target` if `count` items took `took`; at most `growth` times `count`.
fn fitting(count: u64, took: Duration, target: Duration, growth: f64) -> u64 {
    let factor = (target.as_secs_f64() / took.as_secs_f64().max(1e-6)).min(growth);
    (count as f64 * factor) as u64
}

/// Returns the last of at most `batches` batches from `first`, but not later than `until`.
pub(crate) fn last_of(first: BatchTime, batches: u64, interval_ms: u64, until: BatchTime) -> BatchTime {
    let last_ms = first.as_ms().saturating_add((batches.max(1) - 1).saturating_mul(interval_ms));
    BatchTime::from_ms(last_ms.min(until.as_ms()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn missed_batches_come_in_plans_of_about_the_same_time() {
        let mut pace = Ramp::new(ms(1000), 0);
        assert_eq!(pace.missed_batches(), 10);
        pace.done(Done { plans: 1, batches: 10, records: 0, took: ms(1) });
        assert_eq!(pace.missed_batches(), 80, "grows eightfold at most");
        pace.done(Done { plans: 1, batches: 80, records: 0, took: ms(3000) });
        assert_eq!(pace.missed_batches(), 40);
        pace.done(Done { plans: 1, batches: 40, records: 0, took: Duration::from_secs(1000) });
        assert_eq!(pace.missed_batches(), 2);
    }

    #[test]
    fn slow_commits_do_not_shrink_plans_until_they_lose_against_the_clock() {
        let settled = |commit_ms, batch_ms| {
            let mut pace = Ramp::new(ms(50), 0);
            for _ in 0..30 {
                let batches = pace.missed_batches();
                pace.done(Done { plans: 1, batches, records: 0, took: ms(commit_ms + batches * batch_ms) });
            }
            pace.missed_batches()
        };
        assert!((150..250).contains(&settled(2000, 10)), "{}", settled(2000, 10));
        assert_eq!(settled(0, 5000), 4, "slow batches do not make them grow");
    }

    #[test]
    fn a_backlog_comes_in_batches_that_take_an_interval_to_compute() {
        let mut pace = Ramp::new(ms(1000), 0);
        pace.computed(100_000, ms(500), ms(1000));
        assert_eq!(pace.records(0), 190_900);
        assert_eq!((pace.records(180_000), pace.records(500_000)), (10_900, 1000), "what waits counts");
        pace.computed(10, ms(5), ms(1000));
        assert_eq!(pace.records(0), 190_900, "a quiet time changes nothing");
        pace.computed(200_000, ms(4000), ms(1000));
        assert_eq!(pace.records(0), 47_725);
        pace.computed(10, Duration::from_secs(100), ms(1000));
        assert_eq!(pace.records(0), 5865, "a machine that was busy once makes it an eighth at most");
    }

    #[test]
    fn missed_batches_with_records_are_planned_singly_unless_commits_keep_being_slow() {
        let mut pace = Ramp::new(ms(1000), 0);
        let covered = [10, 60_000, 59_000, 1400, 1400, 10].map(|took| {
            pace.done(Done { plans: 1, batches: 1, records: 5, took: ms(took) });
            pace.gaining_batches(1000)
        });
        assert_eq!((covered, pace.gaining_batches(1)), ([1, 1, 1, 1, 6, 1], 100));
    }

    #[test]
    fn one_fast_batch_counts_half() {
        let mut pace = Ramp::new(ms(1000), 0);
        pace.computed(100_000, ms(1000), ms(1000));
        pace.computed(100_000, ms(500), ms(1000));
        assert_eq!(pace.records, 110_666, "as if it had taken 750 ms");
    }

    #[test]
    fn one_stall_is_soon_forgotten() {
        let mut pace = Ramp::new(ms(1000), 0);
        pace.computed(83_000, ms(830), ms(1000));
        pace.computed(83_000, ms(10_000), ms(1000));
        pace.computed(10_000, ms(100), ms(1000));
        assert_eq!(pace.records, 55_333);
    }

    #[test]
    fn a_start_goes_on_with_what_earlier_processes_have_managed() {
        let first = |saved| Ramp::new(ms(1000), saved).records(0) * 100 / PLANNED_PERCENT;
        assert_eq!([0, 60_000, 900_000].map(first), [25_000, 60_000, 100_000]);
    }

    #[test]
    fn a_restart_computes_what_is_not_committed_up_to_a_batch_of_the_usual_size() {
        let mut pace = Ramp::new(ms(1000), 0);
        pace.computed(100_000, ms(800), ms(1000));
        let restart_ms = |pace: &Ramp, plans: &[u64]| pace.restart(plans.iter().copied(), false).as_millis();
        assert_eq!(restart_ms(&pace, &[50_000, 100_000]), 500);
        assert_eq!(restart_ms(&pace, &[1000, 99_000]), 900);
        assert_eq!(restart_ms(&pace, &[]), 900, "the next batch is not planned yet");
        assert_eq!(pace.restart([500_000].into_iter(), true), ms(1020), "a start plans a large batch again");
        pace.computed(10, ms(5), ms(1000));
        assert_eq!(restart_ms(&pace, &[100_000]), 904, "a small batch says little about records");
        (0..20).for_each(|_| pace.computed(0, ms(1), ms(1000)));
        assert_eq!(restart_ms(&pace, &[]), 100, "the input has ended");
    }

    #[test]
    fn a_slow_sink_gets_smaller_batches() {
        let mut pace = Ramp::new(ms(1000), 0);
        pace.computed(100_000, ms(1000), ms(1000));
        pace.done(Done { plans: 2, batches: 2, records: 200_000, took: ms(3000) });
        assert_eq!(pace.records(0), 95_450, "it keeps up");
        pace.done(Done { plans: 1, batches: 1, records: 100_000, took: ms(16_000) });
        assert_eq!(pace.records(0), 28_750);
        let range = Done { plans: 1, batches: 4, records: 25_000, took: ms(8000) };
        pace.done(range);
        assert_eq!(pace.records(0), 28_750, "the missed batches may have taken that time");
        pace.started(BatchTime::from_ms(1000), Instant::now(), true);
        pace.done(range);
        assert_eq!(pace.records(0), 14_375, "every batch of a task that takes turns is a range");
    }

    #[test]
    fn batches_that_keep_up_are_not_cut() {
        for interval in [ms(10), ms(100), Duration::from_secs(1), Duration::from_secs(60)] {
            let mut pace = Ramp::new(interval, 0);
            for _ in 0..100 {
                pace.computed(90_000, interval.mul_f64(0.95), interval);
                pace.done(Done { plans: 1, batches: 1, records: 90_000, took: interval.mul_f64(1.9) });
            }
            assert!(pace.records(0) >= 90_000, "{interval:?}: {}", pace.records(0));
        }
    }

    #[test]
    fn a_plan_ends_at_its_limit_or_at_the_newest_batch() {
        let last = |batches| last_of(BatchTime::from_ms(5000), batches, 1000, BatchTime::from_ms(9000)).as_ms();
        assert_eq!([last(0), last(1), last(3), last(100), last(u64::MAX)], [5000, 5000, 7000, 9000, 9000]);
    }
}
