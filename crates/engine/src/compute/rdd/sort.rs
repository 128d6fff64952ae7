//! Sorting. Each partition sorts its own records, one task cuts the sorted runs into ranges, and one task per range
//! merges them. The sort is stable and holds all records in memory once.

use std::cmp::{Ordering, Reverse};
use std::sync::Arc;

use super::{Compute, Exchange, Feed, Out, Rdd, in_chunks};
use crate::compute::exec::Task;
use millpond_connector::error::Result;

/// Number of records sampled per run to find the range bounds.
const SAMPLED: usize = 64;

/// Compares two records by their sort key.
type Compare<T> = Arc<dyn Fn(&T, &T) -> Ordering + Send + Sync>;

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Sorts the records by the key that `f` returns. The number of partitions stays the same, and each partition
    /// contains a range, in ascending order. The sort is stable.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(
    ///     BatchContext::new().parallelize(["the", "a", "to"], 2).sort_by(|word| word.len()).collect()?,
    ///     ["a", "to", "the"]
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn sort_by<O: Ord>(self, f: impl Fn(&T) -> O + Send + Sync + 'static) -> Rdd<'b, T> {
        self.sorted("sort_by", Arc::new(move |a, b| f(a).cmp(&f(b))))
    }

    fn sorted(self, operator: &str, compare: Compare<T>) -> Rdd<'b, T> {
        let (label, ranges) = (self.label(operator), self.op.partitions().max(1));
        let env = self.env.clone();
        let each = compare.clone();
        let runs = self.map_partitions_labelled(&label, move |records| {
            let mut run: Vec<T> = records.collect();
            run.sort_by(|a, b| each(a, b));
            std::iter::once(run)
        });
        let merge = compare.clone();
        let exchange = Exchange::new(runs.gather(), ranges, move |parent, m, task| {
            let mut runs = Vec::new();
            parent.op.compute(m, task, &mut |chunk| {
                runs.extend(chunk);
                Ok(())
            })?;
            Ok(cut(runs, ranges, &*compare))
        });
        Rdd::new(env, Sorted { exchange, compare: merge, label })
    }
}

impl<'b, K: Ord + Send + 'static, V: Send + 'static> Rdd<'b, (K, V)> {
    /// Sorts the records by key (`Ord`), like [`sort_by`](Rdd::sort_by).
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(
    ///     BatchContext::new().parallelize([(2, "b"), (1, "a")], 2).sort_by_key().collect()?,
    ///     [(1, "a"), (2, "b")]
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn sort_by_key(self) -> Self {
        self.sorted("sort_by_key", Arc::new(|a, b| a.0.cmp(&b.0)))
    }

    /// Like [`sort_by_key`](Rdd::sort_by_key), largest key first.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(
    ///     BatchContext::new().parallelize([(1, "a"), (2, "b")], 2).sort_by_key_descending().collect()?,
    ///     [(2, "b"), (1, "a")]
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn sort_by_key_descending(self) -> Self {
        self.sorted("sort_by_key_descending", Arc::new(|a, b| Reverse(&a.0).cmp(&Reverse(&b.0))))
    }
}

/// Cuts sorted runs into ranges at the same bounds. Returns for each range its piece of every run, in run order. Equal
/// records are in the same range.
fn cut<T>(mut runs: Vec<Vec<T>>, ranges: usize, compare: &dyn Fn(&T, &T) -> Ordering) -> Vec<Vec<Vec<T>>> {
    // Find the position of each bound in every run before moving anything, because the bounds are references to
    // records.
    let mut samples: Vec<&T> = runs.iter().flat_map(|run| run.iter().step_by(run.len() / SAMPLED + 1)).collect();
    samples.sort_by(|a, b| compare(a, b));
    let bounds: Vec<&T> = match samples.len() {
        0 => Vec::new(),
        sampled => (1..ranges).map(|range| samples[range * sampled / ranges]).collect(),
    };
    let places: Vec<Vec<usize>> = bounds
        .iter()
        .map(|bound| runs.iter().map(|run| run.partition_point(|record| compare(record, bound).is_lt())).collect())
        .collect();
    let mut pieces: Vec<Vec<Vec<T>>> = Vec::with_capacity(ranges);
    // Split from the end, so that the remaining records of a run are not moved.
    for places in places.iter().rev() {
        pieces.push(runs.iter_mut().zip(places).map(|(run, &at)| run.split_off(at)).collect());
    }
    pieces.push(runs);
    pieces.reverse();
    pieces.resize_with(ranges, Vec::new);
    pieces
}

struct Sorted<T> {
    /// Filled by a single task: for each range, its piece of every run.
    exchange: Exchange<Vec<Vec<T>>>,
    compare: Compare<T>,
    label: Arc<str>,
}

impl<T: Send + 'static> Compute<T> for Sorted<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Exchange(&self.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        let pieces = self.exchange.take(partition, task)?;
        task.enter(&self.label);
        let mut records: Vec<T> = pieces.into_iter().flatten().flatten().collect();
        // The standard library's sort detects the sorted runs and merges them.
        records.sort_by(|a, b| (self.compare)(a, b));
        in_chunks(records, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_records_are_never_cut_apart() {
        let runs = vec![vec![1, 1, 1, 5], vec![1, 1, 2], vec![], vec![9]];
        for ranges in 1..6 {
            let pieces = cut(runs.clone(), ranges, &|a: &i32, b: &i32| a.cmp(b));
            assert_eq!(pieces.len(), ranges);
            let mut before = i32::MIN;
            for piece in pieces {
                let mut all: Vec<i32> = piece.into_iter().flatten().collect();
                all.sort_unstable();
                assert!(all.first().is_none_or(|first| *first > before), "{ranges} ranges");
                before = all.last().copied().unwrap_or(before);
            }
        }
    }
}
