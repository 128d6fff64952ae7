//! Operators on pairs.

use std::sync::Arc;

use super::{Key, Rdd};

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Pairs each record with its key.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(
    ///     BatchContext::new().parallelize(["to", "the"], 1).key_by(|word| word.len()).collect()?,
    ///     [(2, "to"), (3, "the")]
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn key_by<K: Send + 'static>(self, f: impl Fn(&T) -> K + Send + Sync + 'static) -> Rdd<'b, (K, T)> {
        let label = self.label("key_by");
        self.map_labelled(&label, move |record| (f(&record), record))
    }

    /// Removes duplicates. Records are equal if their encoded bytes are equal, like keys ([`Key`]).
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([3, 1, 3], 2).distinct().sort_by(|n| *n).collect()?, [1, 3]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn distinct(self) -> Rdd<'b, T>
    where
        T: Key,
    {
        let label = self.label("distinct");
        let folded = self.map_labelled(&label, |record| (record, ())).reduce_by_key_labelled(&label, |_, _| ());
        folded.map_labelled(&label, |(record, ())| record)
    }
}

impl<'b, K: Send + 'static, V: Send + 'static> Rdd<'b, (K, V)> {
    /// Returns the keys.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([("a", 1), ("b", 2)], 1).keys().collect()?, ["a", "b"]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn keys(self) -> Rdd<'b, K> {
        let label = self.label("keys");
        self.map_labelled(&label, |(key, _)| key)
    }

    /// Returns the values.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([("a", 1), ("b", 2)], 1).values().collect()?, [1, 2]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn values(self) -> Rdd<'b, V> {
        let label = self.label("values");
        self.map_labelled(&label, |(_, value)| value)
    }

    /// Applies a function to each value and keeps the keys.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(
    ///     BatchContext::new().parallelize([("a", 1), ("b", 2)], 1).map_values(|n| n * 10).collect()?,
    ///     [("a", 10), ("b", 20)]
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn map_values<U: Send + 'static>(self, f: impl Fn(V) -> U + Send + Sync + 'static) -> Rdd<'b, (K, U)> {
        let label = self.label("map_values");
        self.map_labelled(&label, move |(key, value)| (key, f(value)))
    }

    /// Maps each value to any number of values with the same key.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let ranges = BatchContext::new().parallelize([("a", 2), ("b", 1)], 1);
    /// assert_eq!(ranges.flat_map_values(|n| 0..n).collect()?, [("a", 0), ("a", 1), ("b", 0)]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn flat_map_values<U: Send + 'static, I: IntoIterator<Item = U>>(
        self,
        f: impl Fn(V) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, (K, U)>
    where
        K: Clone,
    {
        let label = self.label("flat_map_values");
        self.flat_map_values_labelled(&label, f)
    }

    pub(crate) fn flat_map_values_labelled<U: Send + 'static, I: IntoIterator<Item = U>>(
        self,
        label: &Arc<str>,
        f: impl Fn(V) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, (K, U)>
    where
        K: Clone,
    {
        self.flat_map_labelled(label, move |(key, value)| f(value).into_iter().map(move |made| (key.clone(), made)))
    }
}

impl<'b, K: Key, V: Send + 'static> Rdd<'b, (K, V)> {
    /// Aggregates the values of each key. `create` starts an accumulator from the first value, `add` adds a further
    /// value from the same partition, and `merge` combines the accumulators of two partitions, in partition order.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// // Sum and number of the values: what an average needs.
    /// let ratings = BatchContext::new().parallelize([(1, 4), (2, 5), (1, 2)], 2);
    /// let sums =
    ///     ratings.combine_by_key(|n| (n, 1), |(sum, count), n| (sum + n, count + 1), |a, b| (a.0 + b.0, a.1 + b.1));
    /// assert_eq!(sums.sort_by_key().collect()?, [(1, (6, 2)), (2, (5, 1))]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn combine_by_key<C: Send + 'static>(
        self,
        create: impl Fn(V) -> C + Send + Sync + 'static,
        add: impl Fn(C, V) -> C + Send + Sync + 'static,
        merge: impl Fn(C, C) -> C + Send + Sync + 'static,
    ) -> Rdd<'b, (K, C)> {
        let label = self.label("combine_by_key");
        self.combine(&label, None, create, add, merge)
    }

    /// Like [`combine_by_key`](Rdd::combine_by_key), but starts with `zero` for each key in each partition. `zero` must
    /// be neutral: merging it with a value must return that value.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let words = BatchContext::new().parallelize([(1, "to"), (2, "be"), (1, "or")], 2);
    /// let lengths = words.aggregate_by_key(0, |length, word| length + word.len(), |a, b| a + b);
    /// assert_eq!(lengths.sort_by_key().collect()?, [(1, 4), (2, 2)]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn aggregate_by_key<C: Clone + Send + Sync + 'static>(
        self,
        zero: C,
        add: impl Fn(C, V) -> C + Send + Sync + 'static,
        merge: impl Fn(C, C) -> C + Send + Sync + 'static,
    ) -> Rdd<'b, (K, C)> {
        let add = Arc::new(add);
        let first = add.clone();
        let create = move |value| first(zero.clone(), value);
        let label = self.label("aggregate_by_key");
        self.combine(&label, None, create, move |folded, value| add(folded, value), merge)
    }

    /// Like [`aggregate_by_key`](Rdd::aggregate_by_key), with one function for adding and merging.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let numbers = BatchContext::new().parallelize([(1, 10), (2, 20), (1, 30)], 2);
    /// assert_eq!(numbers.fold_by_key(0, |a, b| a + b).sort_by_key().collect()?, [(1, 40), (2, 20)]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn fold_by_key(self, zero: V, f: impl Fn(V, V) -> V + Send + Sync + 'static) -> Self
    where
        V: Clone + Sync,
    {
        let f = Arc::new(f);
        let merge = f.clone();
        self.aggregate_by_key(zero, move |a, b| f(a, b), move |a, b| merge(a, b))
    }
}
