//! Operators that pass the `Rdd`s of each batch to a function.

use std::sync::Arc;

use crate::compute::rdd::Rdd;
use crate::graph::Graph;
use crate::graph::run::for_user;
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use crate::graph::upstream::Upstream;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Any function of each batch's `Rdd`; it is called for every batch, also empty ones.
    ///
    /// The `Rdd` is there for this batch ([`Rdd`]); what a function needs of an earlier one is state, and not kept in its closure:
    ///
    /// ```compile_fail
    /// # fn f(numbers: millpond::DStream<'_, u64>) {
    /// let before = std::sync::Mutex::new(None);
    /// numbers.transform(move |rdd, _time| match before.lock().unwrap().replace(rdd.clone()) {
    ///     Some(last) => rdd.union(last), // would be gone after a crash
    ///     None => rdd,
    /// });
    /// # }
    /// ```
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(counts: DStream<'_, (String, u64)>) -> DStream<'_, (String, u64)> {
    /// counts.transform(|rdd, _time| rdd.top_by(10, |(_, count)| *count))
    /// # }
    /// ```
    #[track_caller]
    pub fn transform<U: Send + 'static>(
        self,
        f: impl for<'b> Fn(Rdd<'b, T>, BatchTime) -> Rdd<'b, U> + Send + Sync + 'static,
    ) -> DStream<'g, U>
    where
        T: Clone,
    {
        self.graph.needs_every_batch();
        let scope = self.scope_of_total("transform");
        let transformed = self.apply("transform", move |rdd, label, run| {
            let rdd = for_user(rdd, label);
            let stages = rdd.op.dependencies();
            Ok(f(rdd, run.env.batch).after(stages).within(run.env.clone()))
        });
        transformed.in_scope(scope)
    }

    /// Any function of the `Rdd`s of two streams; it is called for every batch.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(clicks: DStream<'g, (u64, String)>, banned: DStream<'g, (u64, ())>) -> DStream<'g, (u64, String)> {
    /// clicks.transform_with(banned, |clicks, banned, _time| clicks.subtract_by_key(&banned))
    /// # }
    /// ```
    #[track_caller]
    pub fn transform_with<U: Clone + Send + 'static, V: Send + 'static>(
        self,
        other: DStream<'g, U>,
        f: impl for<'b> Fn(Rdd<'b, T>, Rdd<'b, U>, BatchTime) -> Rdd<'b, V> + Send + Sync + 'static,
    ) -> DStream<'g, V>
    where
        T: Clone,
    {
        self.graph.needs_every_batch();
        let (left, right) = (self.node(), other.node());
        let label: Arc<str> = format!("{}.transform_with({})", self.label, other.label).into();
        let mut upstream = self.as_stateless_upstream().and(other.as_stateless_upstream());
        let inner = self.graph.step("transform_with", &label, &mut upstream.lineage);
        self.graph.needs_batches(&upstream.lineage);
        let scope = self.scope_of_total("transform_with").and(other.scope_of_total("transform_with"));
        let transformed = DStream::new(self.graph, label, upstream, move |run| {
            let (left, right) = (for_user(left.rdd(run)?, &inner), for_user(right.rdd(run)?, &inner));
            let stages = [left.op.dependencies(), right.op.dependencies()].concat();
            Ok(f(left, right, run.env.batch).after(stages).within(run.env.clone()))
        });
        transformed.in_scope(scope)
    }
}

impl<'g> Graph<'g> {
    /// Any function of the `Rdd`s of any number of streams of one type, in the order given; it is
    /// called for every batch. A transform of no streams is an error when the context is opened.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f<'g>(graph: &Graph<'g>, regions: Vec<DStream<'g, String>>) -> DStream<'g, u64> {
    /// graph.transform(regions, |rdds, _time| {
    ///     let all = rdds.into_iter().reduce(|all, region| all.union(region)).expect("at least one region");
    ///     all.distinct().map(|name| name.len() as u64)
    /// })
    /// # }
    /// ```
    #[track_caller]
    pub fn transform<T: Clone + Send + 'static, U: Send + 'static>(
        &self,
        streams: impl IntoIterator<Item = DStream<'g, T>>,
        f: impl for<'b> Fn(Vec<Rdd<'b, T>>, BatchTime) -> Rdd<'b, U> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.needs_every_batch();
        let streams: Vec<_> = streams.into_iter().collect();
        if streams.is_empty() {
            self.fail("a transform of no streams");
        }
        let labels: Vec<&str> = streams.iter().map(|stream| &*stream.label).collect();
        let label: Arc<str> = format!("transform({})", labels.join(", ")).into();
        let mut upstream = streams.iter().map(DStream::as_stateless_upstream).fold(Upstream::default(), Upstream::and);
        let inner = self.step("transform", &label, &mut upstream.lineage);
        self.needs_batches(&upstream.lineage);
        let nodes: Vec<_> = streams.iter().map(DStream::node).collect();
        let scope = streams.iter().map(|stream| stream.scope_of_total("transform")).reduce(Scope::and);
        let transformed = DStream::new(self.clone(), label, upstream, move |run| {
            let rdds = nodes.iter().map(|node| Ok(for_user(node.rdd(run)?, &inner))).collect::<Result<Vec<_>>>()?;
            let stages = rdds.iter().flat_map(|rdd| rdd.op.dependencies()).collect();
            Ok(f(rdds, run.env.batch).after(stages).within(run.env.clone()))
        });
        transformed.in_scope(scope.unwrap_or_default())
    }
}
