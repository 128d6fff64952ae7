//! Actions that fold all records into one result.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{Key, Rdd};
use crate::compute::exec::pulsing;
use millpond_connector::error::Result;
use millpond_connector::source::chunk_len;

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Reduces all records to one, in record and partition order. Returns `None` if there are no records. The function
    /// must be associative.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([1, 5, 3], 2).reduce(i32::max)?, Some(5));
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn reduce(&self, f: impl Fn(T, T) -> T + Send + Sync + 'static) -> Result<Option<T>> {
        let f = Arc::new(f);
        let each = f.clone();
        let partitions = self.run(move |rdd, partition, task| {
            let mut folded: Option<T> = None;
            rdd.op.compute(partition, task, &mut |chunk| {
                let mut records = chunk.into_iter();
                if let Some(first) = folded.take().or_else(|| records.next()) {
                    folded = Some(records.fold(first, pulsing(task.watch(), &*each)));
                }
                Ok(())
            })?;
            Ok(folded)
        })?;
        Ok(partitions.into_iter().flatten().reduce(&*f))
    }

    /// Like [`reduce`](Rdd::reduce), starting with `zero` in each partition and again when merging the results. `zero`
    /// must be neutral: combining it with a value must return that value.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([1, 2, 3], 2).fold(0, |a, b| a + b)?, 6);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn fold(&self, zero: T, f: impl Fn(T, T) -> T + Send + Sync + 'static) -> Result<T>
    where
        T: Clone + Sync,
    {
        let f = Arc::new(f);
        let merge = f.clone();
        self.aggregate(zero, move |a, b| f(a, b), move |a, b| merge(a, b))
    }

    /// Folds the records of each partition with `add`, then the results with `merge`, in partition order. Both start
    /// with `zero`.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let words = BatchContext::new().parallelize(["to", "be", "or"], 2);
    /// assert_eq!(words.aggregate(0, |length, word| length + word.len(), |a, b| a + b)?, 6);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn aggregate<C: Clone + Send + Sync + 'static>(
        &self,
        zero: C,
        add: impl Fn(C, T) -> C + Send + Sync + 'static,
        merge: impl Fn(C, C) -> C,
    ) -> Result<C> {
        let begin = zero.clone();
        let partitions = self.run(move |rdd, partition, task| {
            let mut folded = Some(begin.clone());
            rdd.op.compute(partition, task, &mut |chunk| {
                folded = folded.take().map(|folded| chunk.into_iter().fold(folded, pulsing(task.watch(), &add)));
                Ok(())
            })?;
            Ok(folded)
        })?;
        Ok(partitions.into_iter().flatten().fold(zero, merge))
    }

    /// Returns the `n` largest records, largest first.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([4, 9, 2, 7], 2).top(2)?, [9, 7]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn top(&self, n: usize) -> Result<Vec<T>>
    where
        T: Ord,
    {
        self.first_in_order(n, |a, b| b.cmp(a))
    }

    /// Returns the `n` smallest records, smallest first.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([4, 9, 2, 7], 2).take_ordered(2)?, [2, 4]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn take_ordered(&self, n: usize) -> Result<Vec<T>>
    where
        T: Ord,
    {
        self.first_in_order(n, T::cmp)
    }

    fn first_in_order(&self, n: usize, compare: fn(&T, &T) -> Ordering) -> Result<Vec<T>> {
        let partitions = self.run(move |rdd, partition, task| {
            let mut best: Vec<T> = Vec::new();
            rdd.op.compute(partition, task, &mut |chunk| {
                best.extend(chunk);
                // Not for every chunk, so that each record is sorted about twice at most.
                if best.len() / 2 >= n.max(chunk_len::<T>()) {
                    keep_first(&mut best, n, compare);
                }
                Ok(())
            })?;
            keep_first(&mut best, n, compare);
            Ok(best)
        })?;
        let mut best = partitions.into_iter().flatten().collect();
        keep_first(&mut best, n, compare);
        Ok(best)
    }

    /// Returns each distinct record with its number of occurrences. Records are equal if their encoded bytes are equal
    /// ([`Key`]).
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let mut counts = BatchContext::new().parallelize(["a", "b", "a"].map(String::from), 2).count_by_value()?;
    /// counts.sort();
    /// assert_eq!(counts, [("a".into(), 2), ("b".into(), 1)]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn count_by_value(&self) -> Result<Vec<(T, u64)>>
    where
        T: Key,
    {
        let label = self.label("count_by_value");
        self.clone().map_labelled(&label, |record| (record, 1)).reduce_by_key_labelled(&label, |a, b| a + b).collect()
    }
}

impl<'b, K: Key, V: Send + 'static> Rdd<'b, (K, V)> {
    /// Returns each distinct key with its number of records. The result is a list of pairs because a key need not be
    /// `Ord` or `Hash`.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let mut counts = BatchContext::new().parallelize([(1, "x"), (2, "y"), (1, "z")], 2).count_by_key()?;
    /// counts.sort();
    /// assert_eq!(counts, [(1, 2), (2, 1)]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn count_by_key(&self) -> Result<Vec<(K, u64)>> {
        let label = self.label("count_by_key");
        self.clone().map_labelled(&label, |(key, _)| (key, 1)).reduce_by_key_labelled(&label, |a, b| a + b).collect()
    }
}

/// Sorts the records and keeps the first `n`. The sort is stable.
fn keep_first<T>(records: &mut Vec<T>, n: usize, compare: fn(&T, &T) -> Ordering) {
    records.sort_by(compare);
    records.truncate(n);
}
