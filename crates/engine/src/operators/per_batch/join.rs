//! Per-batch joins of two keyed streams.

#![expect(clippy::type_complexity, reason = "the type of a join is what it gives: an alias would hide it")]

use std::sync::Arc;

use crate::compute::rdd::{Key, Rdd};
use crate::graph::stream::DStream;

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Creates a stream whose `Rdd` is a function of the `Rdd`s of two streams.
    fn with<W: Send + 'static, U: Send + 'static>(
        self,
        operator: &str,
        other: DStream<'g, (K, W)>,
        f: impl Fn(Rdd<'static, (K, V)>, Rdd<'static, (K, W)>, &Arc<str>) -> Rdd<'static, U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let label: Arc<str> = format!("{}.{operator}({})", self.label, other.label).into();
        let (left, right, inner) = (self.node(), other.node(), label.clone());
        self.needs_the_same_tasks(&other, &label);
        self.needs_the_same_batches(&other, &label);
        let upstream = self.as_stateless_upstream().and(other.as_stateless_upstream());
        self.graph.needs_batches(&upstream.lineage);
        let scope = self.scope.and(other.scope);
        DStream::new(self.graph, label, upstream, move |run| Ok(f(left.rdd(run)?, right.rdd(run)?, &inner)))
            .in_scope(scope)
    }

    /// Groups the values of both streams by key within a batch, in record order. A key appears if either side has it.
    pub fn cogroup<W: Send + 'static>(self, other: DStream<'g, (K, W)>) -> DStream<'g, (K, (Vec<V>, Vec<W>))> {
        self.with("cogroup", other, |left, right, label| left.cogroup_labelled(label, right))
    }
}

impl<'g, K: Key + Clone, V: Clone + Send + 'static> DStream<'g, (K, V)> {
    /// Returns every pair of values whose key occurs in both streams in the same batch. The incident `unmatched_records` counts the
    /// other values.
    ///
    /// Records of two sources seldom meet in one batch. Join those with [`join_between`](crate::operators::event_time::EventStream::join_between).
    pub fn join<W: Clone + Send + 'static>(self, other: DStream<'g, (K, W)>) -> DStream<'g, (K, (V, W))> {
        let place: Arc<str> = format!("{}.join({})", self.upstream.join("+"), other.upstream.join("+")).into();
        self.with("join", other, move |left, right, _| left.join_counting(right, Some(place.clone())))
    }

    /// Like [`join`](DStream::join), but keeps a left value without a match, paired with `None`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(
    /// #     orders: DStream<'g, (u64, String)>,
    /// #     payments: DStream<'g, (u64, u32)>,
    /// # ) -> DStream<'g, (u64, String)> {
    /// // The orders without a payment in the same batch.
    /// orders.left_outer_join(payments).filter_map(|(id, (order, cents))| cents.is_none().then_some((id, order)))
    /// # }
    /// ```
    pub fn left_outer_join<W: Clone + Send + 'static>(
        self,
        other: DStream<'g, (K, W)>,
    ) -> DStream<'g, (K, (V, Option<W>))> {
        self.with("left_outer_join", other, |left, right, _| left.left_outer_join(right))
    }

    /// Like [`join`](DStream::join), but keeps a right value without a match, paired with `None`.
    pub fn right_outer_join<W: Clone + Send + 'static>(
        self,
        other: DStream<'g, (K, W)>,
    ) -> DStream<'g, (K, (Option<V>, W))> {
        self.with("right_outer_join", other, |left, right, _| left.right_outer_join(right))
    }

    /// Like [`join`](DStream::join), but keeps values of both sides without a match, paired with `None`.
    pub fn full_outer_join<W: Clone + Send + 'static>(
        self,
        other: DStream<'g, (K, W)>,
    ) -> DStream<'g, (K, (Option<V>, Option<W>))> {
        self.with("full_outer_join", other, |left, right, _| left.full_outer_join(right))
    }
}
