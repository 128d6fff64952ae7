//! Cogroup of two keyed `Rdd`s, and the joins built on it.

#![expect(clippy::type_complexity, reason = "the type of a join is what it gives: an alias would hide it")]

use std::borrow::Borrow;
use std::sync::Arc;

use super::combine::CombineTable;
use super::{Compute, Feed, Key, KeyedExchange, Out, Rdd, in_chunks, shuffle};
use crate::compute::exec::{Stage, Task};
use millpond_connector::error::Result;
use millpond_connector::incidents::{Incident, Incidents};

/// Groups the values of both sides by key, in record order.
struct CoGroup<K, V, W> {
    left: KeyedExchange<K, V>,
    right: KeyedExchange<K, W>,
    label: Arc<str>,
    /// Where to count the values without a partner, if they are dropped next.
    drops_at: Option<Arc<str>>,
}

/// A key's values on the left and on the right.
type Both<V, W> = (Vec<V>, Vec<W>);

impl<K: Key, V: Send + 'static, W: Send + 'static> Compute<(K, Both<V, W>)> for CoGroup<K, V, W> {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.left.readers())
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        vec![self.left.clone(), self.right.clone()]
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, Both<V, W>)>) -> Result<()> {
        let (left, right) = (self.left.take(partition, task)?, self.right.take(partition, task)?);
        task.enter(&self.label);
        let mut table: CombineTable<K, Both<V, W>> = CombineTable::new();
        let left = left.into_iter().flatten().map(|record| (record.key, record.value));
        table.fold_all(task, left, &|value| (vec![value], Vec::new()), &|mut both: Both<V, W>, value| {
            both.0.push(value);
            both
        })?;
        let right = right.into_iter().flatten().map(|record| (record.key, record.value));
        table.fold_all(task, right, &|value| (Vec::new(), vec![value]), &|mut both: Both<V, W>, value| {
            both.1.push(value);
            both
        })?;
        let mut unmatched = 0;
        let count = |(_, (left, right)): &(K, Both<V, W>)| {
            if left.is_empty() || right.is_empty() {
                unmatched += (left.len() + right.len()) as u64;
            }
        };
        in_chunks(table.into_records().inspect(count), out)?;
        if let Some(place) = &self.drops_at {
            task.unmatched(place, unmatched);
            let detail = "join drops records without a partner in the same batch";
            Incidents::here().at(place.clone()).note(Incident::UnmatchedRecords, unmatched, detail);
        }
        Ok(())
    }

    fn retryable(&self) -> bool {
        self.left.repeatable() && self.right.repeatable()
    }

    fn repeatable(&self) -> bool {
        self.retryable()
    }
}

impl<'b, K: Key, V: Send + 'static> Rdd<'b, (K, V)> {
    pub(crate) fn cogroup_labelled<W: Send + 'static>(
        self,
        label: &Arc<str>,
        other: Rdd<'b, (K, W)>,
    ) -> Rdd<'b, (K, (Vec<V>, Vec<W>))> {
        self.cogroup_counting(label, other, None)
    }

    fn cogroup_counting<W: Send + 'static>(
        self,
        label: &Arc<str>,
        other: Rdd<'b, (K, W)>,
        drops_at: Option<Arc<str>>,
    ) -> Rdd<'b, (K, (Vec<V>, Vec<W>))> {
        let env = self.env_with(&other);
        let left = shuffle(self.within(env.clone()), label, None);
        let right = shuffle(other.within(env.clone()), label, None);
        Rdd::new(env, CoGroup { left, right, label: label.clone(), drops_at })
    }

    /// Groups the values of both sides by key, in record order. A key appears if either side has it.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::new();
    /// let prices = batch.parallelize([('a', 3), ('b', 1)], 2);
    /// let sold = batch.parallelize([('a', 10), ('a', 20), ('c', 5)], 2);
    ///
    /// let both = prices.cogroup(&sold).sort_by_key().collect()?;
    /// assert_eq!(both, [('a', (vec![3], vec![10, 20])), ('b', (vec![1], vec![])), ('c', (vec![], vec![5]))]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn cogroup<W: Send + 'static>(self, other: impl Borrow<Rdd<'b, (K, W)>>) -> Rdd<'b, (K, (Vec<V>, Vec<W>))> {
        let label = self.label("cogroup");
        self.cogroup_labelled(&label, other.borrow().clone())
    }

    /// Returns the records whose key does not occur in `other`, in their order within each key.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::new();
    /// let prices = batch.parallelize([('a', 3), ('b', 1)], 2);
    /// let sold = batch.parallelize([('a', 10), ('a', 20), ('c', 5)], 2);
    ///
    /// assert_eq!(prices.subtract_by_key(&sold).collect()?, [('b', 1)]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn subtract_by_key<W: Send + 'static>(self, other: impl Borrow<Rdd<'b, (K, W)>>) -> Self
    where
        K: Clone,
    {
        let label = self.label("subtract_by_key");
        // The other side only needs its keys.
        let others = other.borrow().clone().map_labelled(&label, |(key, _)| (key, ()));
        self.cogroup_labelled(&label, others).flat_map_labelled(&label, |(key, (left, right))| {
            let kept = if right.is_empty() { left } else { Vec::new() };
            kept.into_iter().map(move |value| (key.clone(), value))
        })
    }
}

impl<'b, K: Key + Clone, V: Clone + Send + 'static> Rdd<'b, (K, V)> {
    /// Returns every pair of values whose key occurs on both sides. The other side can be a data set
    /// ([`BatchContext`](crate::BatchContext)), passed by reference: `rdd.join(&users)`.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::new();
    /// let prices = batch.parallelize([('a', 3), ('b', 1)], 2);
    /// let sold = batch.parallelize([('a', 10), ('a', 20), ('c', 5)], 2);
    ///
    /// assert_eq!(prices.join(&sold).collect()?, [('a', (3, 10)), ('a', (3, 20))]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn join<W: Clone + Send + 'static>(self, other: impl Borrow<Rdd<'b, (K, W)>>) -> Rdd<'b, (K, (V, W))> {
        self.join_counting(other.borrow().clone(), None)
    }

    /// Like [`join`](Rdd::join). Counts the values without a partner at the place `drops_at`.
    pub(crate) fn join_counting<W: Clone + Send + 'static>(
        self,
        other: Rdd<'b, (K, W)>,
        drops_at: Option<Arc<str>>,
    ) -> Rdd<'b, (K, (V, W))> {
        let label = self.label("join");
        self.cogroup_counting(&label, other, drops_at)
            .flat_map_labelled(&label, |(key, (left, right))| pairs(key, left, right, |v, w| (v, w)))
    }

    /// Like [`join`](Rdd::join), but keeps a left value without a match, paired with `None`.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::new();
    /// let prices = batch.parallelize([('a', 3), ('b', 1)], 2);
    /// let sold = batch.parallelize([('a', 10), ('a', 20), ('c', 5)], 2);
    ///
    /// let joined = prices.left_outer_join(&sold).sort_by_key().collect()?;
    /// assert_eq!(joined, [('a', (3, Some(10))), ('a', (3, Some(20))), ('b', (1, None))]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn left_outer_join<W: Clone + Send + 'static>(
        self,
        other: impl Borrow<Rdd<'b, (K, W)>>,
    ) -> Rdd<'b, (K, (V, Option<W>))> {
        let label = self.label("left_outer_join");
        self.cogroup_labelled(&label, other.borrow().clone())
            .flat_map_labelled(&label, |(key, (left, right))| pairs(key, left, some_or_none(right), |v, w| (v, w)))
    }

    /// Like [`join`](Rdd::join), but keeps a right value without a match, paired with `None`.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::new();
    /// let prices = batch.parallelize([('a', 3), ('b', 1)], 2);
    /// let sold = batch.parallelize([('a', 10), ('a', 20), ('c', 5)], 2);
    ///
    /// let joined = prices.right_outer_join(&sold).sort_by_key().collect()?;
    /// assert_eq!(joined, [('a', (Some(3), 10)), ('a', (Some(3), 20)), ('c', (None, 5))]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn right_outer_join<W: Clone + Send + 'static>(
        self,
        other: impl Borrow<Rdd<'b, (K, W)>>,
    ) -> Rdd<'b, (K, (Option<V>, W))> {
        let label = self.label("right_outer_join");
        self.cogroup_labelled(&label, other.borrow().clone())
            .flat_map_labelled(&label, |(key, (left, right))| pairs(key, some_or_none(left), right, |v, w| (v, w)))
    }

    /// Like [`join`](Rdd::join), but keeps values of both sides without a match, paired with `None`.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::new();
    /// let prices = batch.parallelize([('a', 3), ('b', 1)], 2);
    /// let sold = batch.parallelize([('a', 10), ('a', 20), ('c', 5)], 2);
    ///
    /// let joined = prices.full_outer_join(&sold).sort_by_key().collect()?;
    /// assert_eq!(joined[2..], [('b', (Some(1), None)), ('c', (None, Some(5)))]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn full_outer_join<W: Clone + Send + 'static>(
        self,
        other: impl Borrow<Rdd<'b, (K, W)>>,
    ) -> Rdd<'b, (K, (Option<V>, Option<W>))> {
        let label = self.label("full_outer_join");
        self.cogroup_labelled(&label, other.borrow().clone()).flat_map_labelled(&label, |(key, (left, right))| {
            pairs(key, some_or_none(left), some_or_none(right), |v, w| (v, w))
        })
    }
}

/// Returns the values, or a single `None` if there are none.
fn some_or_none<T>(values: Vec<T>) -> Vec<Option<T>> {
    if values.is_empty() { vec![None] } else { values.into_iter().map(Some).collect() }
}

/// Returns the cross product of the values.
fn pairs<K: Clone, V: Clone, W: Clone, U>(
    key: K,
    left: Vec<V>,
    right: Vec<W>,
    pair: impl Fn(V, W) -> U,
) -> impl Iterator<Item = (K, U)> {
    let width = right.len();
    let places = (0..left.len()).flat_map(move |v| (0..width).map(move |w| (v, w)));
    places.map(move |(v, w)| (key.clone(), pair(left[v].clone(), right[w].clone())))
}
