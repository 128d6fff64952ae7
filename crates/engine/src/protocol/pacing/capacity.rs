//! How many records of a source the pipeline manages in one batch, however slow it is.
//!
//! [`ramp`](super::ramp) fits the batches of a fast backlog to the interval. This limit is wider, but has no floor, and holds for
//! pushed records and during a stop too.

use std::time::Duration;

/// How long a batch may compute, and how long a sink may take for it, unless the interval is longer.
const TIME: Duration = Duration::from_secs(2);
/// The same for the records of other sources that requests have to wait for.
const BRIEF_TIME: Duration = Duration::from_millis(10);
const FIRST_BRIEF_RECORDS: u64 = 16;
/// The speed that is assumed until one is measured, in records per second.
const FIRST_SPEED: f64 = 250.0;
/// What a record is assumed to become in memory until that is measured.
const FIRST_BYTES: u64 = 256 << 10;

pub(crate) struct Capacity {
    time: Duration,
    computing: Cost,
    writing: Cost,
    memory: Cost,
}

impl Capacity {
    /// An earlier process has committed a batch of `proven` records. `round` look-ups take as long as one.
    /// A batch may hold `bytes`.
    pub(crate) fn new(interval: Duration, proven: u64, round: Option<u64>, bytes: u64) -> Self {
        let time = TIME.max(interval);
        let first = round.unwrap_or((FIRST_SPEED * time.as_secs_f64()) as u64);
        let cost = Cost { records: round.unwrap_or(first.max(proven)), first, least: 1, fixed: 0.0, other: None };
        let fitting = (bytes / FIRST_BYTES).clamp(2, first.max(2));
        let memory = Cost { records: fitting.max(proven), first: fitting, ..cost };
        Capacity { time, computing: Cost { least: round.unwrap_or(1), ..cost }, writing: cost, memory }
    }

    /// Returns the capacity for a backlog beside requests.
    pub(crate) fn brief(round: Option<u64>) -> Self {
        let first = round.unwrap_or(FIRST_BRIEF_RECORDS);
        let cost = Cost { records: first, first, least: round.unwrap_or(1), fixed: 0.0, other: None };
        Capacity { time: BRIEF_TIME, computing: cost, writing: cost, memory: Cost { records: u64::MAX, ..cost } }
    }

    pub(crate) fn records(&self) -> u64 {
        self.computing.records.min(self.writing.records).min(self.memory.records)
    }

    /// Notes how long a batch was computed. The turn of a task may have `allowed` more than usual.
    pub(crate) fn computed(&mut self, records: u64, took: Duration, allowed: Duration) {
        self.computing.measure(records, took.as_secs_f64(), self.time.max(allowed).as_secs_f64());
    }

    /// Notes how long the sinks have worked for a commit.
    pub(crate) fn written(&mut self, records: u64, took: Duration) {
        self.writing.measure(records, took.as_secs_f64(), self.time.as_secs_f64());
    }

    /// Notes how many bytes of answers, records or output a batch has held at once.
    pub(crate) fn held(&mut self, records: u64, bytes: u64, allowed: u64) {
        self.memory.measure(records, bytes as f64, allowed as f64);
    }
}

/// The number of records whose time or memory is within a limit.
#[derive(Clone, Copy)]
struct Cost {
    records: u64,
    first: u64,
    least: u64,
    /// What a batch costs without records. Smaller batches do not help against it, so records may always cost as much again.
    fixed: f64,
    /// The size and the cost of an earlier batch, from which one of another size shows the fixed cost.
    other: Option<(f64, f64)>,
}

impl Cost {
    fn measure(&mut self, records: u64, cost: f64, allowed: f64) {
        let size = records as f64;
        let (other_size, other_cost) = *self.other.get_or_insert((size, cost));
        if records <= 1 {
            (self.fixed, self.other) = (cost, Some((size, cost)));
        } else if size.max(other_size) >= 1.5 * size.min(other_size) {
            self.fixed = cost - size * (cost - other_cost) / (size - other_size);
            self.other = Some((size, cost));
        }
        self.fixed = self.fixed.clamp(0.0, cost);
        if records == 0 {
            return;
        }
        let allowed = allowed.max(2.0 * self.fixed);
        let fitting = (size * (allowed / cost)) as u64;
        // The less a batch has had and has cost, the more of that may have been a stall.
        let floor = match cost / allowed {
            1.0.. if records >= self.records / 2 => 0,
            1.0.. => self.first.min(self.records / 8),
            0.2.. => self.first.min(self.records),
            _ => self.records,
        };
        self.records = fitting.max(floor).max(self.least);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the durations in seconds of the batches of an endless backlog.
    fn backlog(fixed: f64, per_record: f64) -> Vec<f64> {
        let mut capacity = Capacity::new(Duration::from_secs(1), 0, None, 1 << 30);
        let batch = |_| {
            let records = capacity.records();
            let took = fixed + per_record * records as f64;
            capacity.computed(records, Duration::from_secs_f64(took), Duration::ZERO);
            capacity.written(records, Duration::ZERO);
            capacity.held(records, 0, 1);
            took
        };
        (0..40).map(batch).collect()
    }

    #[test]
    fn the_second_batch_has_the_measured_size() {
        for per_record in [1e-6, 0.005, 0.2] {
            let took = backlog(0.0, per_record);
            assert!(took[1..].iter().all(|took| (1.7..2.1).contains(took)), "{took:?}");
        }
    }

    #[test]
    fn a_fixed_cost_above_the_limit_leaves_half_of_the_time_to_records() {
        for fixed in [2.2, 30.0] {
            let took = backlog(fixed, 1e-4);
            assert!((1.9..2.1).contains(&(took[39] / fixed)), "{took:?}");
        }
    }

    #[test]
    fn little_memory_makes_the_first_batch_small_but_not_the_second() {
        let mut capacity = Capacity::new(Duration::from_secs(1), 0, None, 10 << 20);
        assert_eq!(capacity.records(), 40);
        capacity.held(40, 4000, 10 << 20);
        assert_eq!(capacity.records(), 500);
    }

    #[test]
    fn the_scarcest_of_time_sinks_and_memory_decides() {
        let mut capacity = Capacity::new(Duration::from_secs(1), 0, None, 1 << 30);
        capacity.computed(500, Duration::from_millis(1), Duration::ZERO);
        capacity.written(500, Duration::from_secs(4));
        assert_eq!(capacity.records(), 250);
        capacity.held(500, 4000, 1000);
        assert_eq!(capacity.records(), 125);
    }
}
