//! Limits for the records of a batch, and how partitions share them.

use super::queues::Queues;
use super::run::Buffer;
use crate::log::Budget;
use crate::source::PlanRequest;

/// Limits that a program sets for each partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionLimits {
    pub max_records: Option<u64>,
    /// In records per second.
    pub max_rate: Option<u64>,
    /// Under backpressure.
    pub min_records: u64,
}

impl Default for PartitionLimits {
    fn default() -> Self {
        PartitionLimits { max_records: None, max_rate: None, min_records: 1 }
    }
}

impl PartitionLimits {
    /// Returns whether only the engine limits the size of a batch.
    pub fn are_open(&self) -> bool {
        self.max_records.or(self.max_rate).is_none()
    }

    /// Returns the limits for a batch.
    pub fn of_batch(&self, request: &PlanRequest) -> Limits {
        let of_rate =
            |rate: u64| (u128::from(rate) * request.interval.as_millis() / 1000).clamp(1, u128::from(u64::MAX)) as u64;
        let most = [self.max_records, self.max_rate.map(of_rate)];
        Limits {
            most: most.into_iter().flatten().min(),
            least: if request.max_records == Some(0) { 0 } else { self.min_records },
            total: request.max_records,
            until_ms: request.until_ms,
        }
    }
}

/// Limits for the records of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Maximum per partition.
    pub most: Option<u64>,
    /// Minimum per partition under a total limit, if the partition has that many.
    pub least: u64,
    /// Maximum for all partitions together, set by backpressure.
    pub total: Option<u64>,
    /// Records with later timestamps are left.
    pub until_ms: Option<u64>,
}

/// What a batch could take from a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Available {
    /// Number of offsets to the partition's end, at least `fetched`.
    pub(super) lag: u64,
    /// Number of fetched records.
    pub(super) fetched: u64,
}

impl Limits {
    /// Leaves a part of the budget to records that arrive while the batch is computed. Without that, full and empty batches
    /// would alternate. Applies only if there is a total limit.
    pub fn leave_room<K: Ord + Clone, B: Buffer, O>(&mut self, budget: &Budget, queues: &Queues<K, B, O>) {
        let (records, bytes) = queues.in_memory();
        let limit = budget.batch_limit_bytes();
        if let Some(total @ 1..) = &mut self.total
            && bytes > limit
        {
            *total = (*total).min((u128::from(records) * u128::from(limit) / u128::from(bytes)) as u64).max(1);
        }
    }

    /// Returns how many records to take from each partition. A total limit is divided by lag. If a partition cannot use
    /// its share, because of its maximum or because the records are not fetched yet, the others can.
    pub(super) fn divide(&self, partitions: &[Available]) -> Vec<u64> {
        let most = self.most.unwrap_or(u64::MAX);
        let can: Vec<u64> = partitions.iter().map(|partition| partition.fetched.min(most)).collect();
        let Some(total) = self.total.filter(|total| *total < can.iter().sum()) else { return can };
        let lags: Vec<u64> = partitions.iter().map(|partition| partition.lag).collect();
        let shares = share(&lags, lags.iter().sum(), total);
        let mut give: Vec<u64> = shares.iter().zip(&can).map(|(share, can)| *share.min(can)).collect();
        let left: Vec<u64> = can.iter().zip(&give).map(|(can, give)| can - give).collect();
        let unused = total - give.iter().sum::<u64>();
        let more = share(&left, left.iter().sum(), unused.min(left.iter().sum()));
        for ((give, more), can) in give.iter_mut().zip(more).zip(&can) {
            *give = (*give + more).max(self.least.min(*can));
        }
        give
    }
}

/// Divides `total` in proportion to `wanted`, whose sum is `sum`. The rounding remainder goes to the first partitions
/// that want more.
fn share(wanted: &[u64], sum: u64, total: u64) -> Vec<u64> {
    let part = |want: u64| (u128::from(want) * u128::from(total) / u128::from(sum.max(1))) as u64;
    let mut shares: Vec<u64> = wanted.iter().map(|want| part(*want)).collect();
    let mut left = total - shares.iter().sum::<u64>();
    for (share, want) in shares.iter_mut().zip(wanted) {
        if left > 0 && *share < *want {
            *share += 1;
            left -= 1;
        }
    }
    shares
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_on_all_is_shared_out_by_what_waits() {
        assert_eq!(share(&[50, 50], 100, 20), [10, 10]);
        assert_eq!(share(&[90, 10, 0], 100, 10), [9, 1, 0]);
        assert_eq!(share(&[1, 1, 1], 3, 2), [1, 1, 0]);
        assert_eq!(share(&[7, 0], 7, 0), [0, 0]);
    }

    /// Divides a limit among partitions given as `(lag, fetched records)`.
    fn limits(partitions: &[(u64, u64)], limits: Limits) -> Vec<u64> {
        limits.divide(&partitions.iter().map(|&(lag, fetched)| Available { lag, fetched }).collect::<Vec<_>>())
    }

    #[test]
    fn p9_each_partition_gives_its_share_of_the_rate_by_lag_within_its_minimum_and_maximum() {
        // At most 100 records/s, with batches of 100 ms.
        let most = Limits { most: Some(10), least: 1, ..Limits::default() };
        assert_eq!(limits(&[(50, 50), (50, 50)], most), [10, 10]);
        let rate = |total| Limits { total: Some(total), ..most };
        assert_eq!(limits(&[(0, 0), (0, 0)], rate(10)), [0, 0]);
        assert_eq!(limits(&[(50, 50), (50, 50)], rate(10)), [5, 5]);
        assert_eq!(limits(&[(90, 50), (10, 10)], rate(10)), [9, 1]);
        // A share above the maximum goes to the others, and every partition gets its minimum.
        assert_eq!(limits(&[(900, 50), (100, 50)], rate(15)), [10, 5]);
        assert_eq!(limits(&[(10_000, 50), (1, 1)], rate(5)), [5, 1]);
        assert_eq!(limits(&[(10_000, 50), (10, 10)], Limits { least: 3, ..rate(5) }), [5, 3]);
        // Only fetched records can be taken.
        assert_eq!(limits(&[(10_000, 2), (10, 10)], Limits { most: None, ..rate(10) }), [2, 8]);
    }
}
