//! Per-batch joins of two keyed streams.

#![expect(clippy::type_complexity, reason = "the type of a join is what it gives: an alias would hide it")]

use std::sync::Arc;

use crate::compute::rdd::{Key, Rdd};
use crate::graph::stream::DStream;

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Creates a stream whose `Rdd` is a function of the `Rdd`s of two streams.
    #[track_caller]
    fn with<W: Send + 'static, U: Send + 'static>(
        self,
        operator: &str,
        other: DStream<'g, (K, W)>,
        f: impl Fn(Rdd<'static, (K, V)>, Rdd<'static, (K, W)>) -> Rdd<'static, U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let label: Arc<str> = format!("{}.{operator}({})", self.label, other.label).into();
        let (left, right) = (self.node(), other.node());
        self.needs_the_same_tasks(&other, &label);
        self.needs_the_same_batches(&other, &label);
        let mut upstream = self.as_stateless_upstream().and(other.as_stateless_upstream());
        let inner = self.graph.helper_of(&self.graph.step(operator, &label, &mut upstream.lineage));
        self.graph.needs_batches(&upstream.lineage);
        let scope = self.scope.and(other.scope);
        DStream::new(self.graph, label, upstream, move |run| {
            let (left, right) = (left.rdd(run)?, right.rdd(run)?);
            let env = left.env_with(&right);
            let inside = env.clone().part_of(&inner);
            Ok(f(left.within(inside.clone()), right.within(inside)).within(env))
        })
        .in_scope(scope)
    }

    /// Groups the values of both streams by key within a batch, in record order. A key appears if either side has it.
    #[track_caller]
    pub fn cogroup<W: Send + 'static>(self, other: DStream<'g, (K, W)>) -> DStream<'g, (K, (Vec<V>, Vec<W>))> {
        self.with("cogroup", other, |left, right| left.cogroup(right))
    }
}

impl<'g, K: Key + Clone, V: Clone + Send + 'static> DStream<'g, (K, V)> {
    /// Returns every pair of values whose key occurs in both streams in the same batch. The incident `unmatched_records` counts the
    /// other values.
    ///
    /// Records of two sources seldom meet in one batch. Join those with [`join_between`](crate::operators::event_time::EventStream::join_between).
    #[track_caller]
    pub fn join<W: Clone + Send + 'static>(self, other: DStream<'g, (K, W)>) -> DStream<'g, (K, (V, W))> {
        let place: Arc<str> = format!("{}.join({})", self.upstream.join("+"), other.upstream.join("+")).into();
        self.with("join", other, move |left, right| left.join_counting(right, Some(place.clone())))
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
    #[track_caller]
    pub fn left_outer_join<W: Clone + Send + 'static>(
        self,
        other: DStream<'g, (K, W)>,
    ) -> DStream<'g, (K, (V, Option<W>))> {
        self.with("left_outer_join", other, |left, right| left.left_outer_join(right))
    }

    /// Like [`join`](DStream::join), but keeps a right value without a match, paired with `None`.
    #[track_caller]
    pub fn right_outer_join<W: Clone + Send + 'static>(
        self,
        other: DStream<'g, (K, W)>,
    ) -> DStream<'g, (K, (Option<V>, W))> {
        self.with("right_outer_join", other, |left, right| left.right_outer_join(right))
    }

    /// Like [`join`](DStream::join), but keeps values of both sides without a match, paired with `None`.
    #[track_caller]
    pub fn full_outer_join<W: Clone + Send + 'static>(
        self,
        other: DStream<'g, (K, W)>,
    ) -> DStream<'g, (K, (Option<V>, Option<W>))> {
        self.with("full_outer_join", other, |left, right| left.full_outer_join(right))
    }
}
