//! [`DStream`], a sequence of `Rdd`s with one per batch.

use super::Graph;
use super::run::{self, BatchRun};
use super::source;
use super::upstream::{self, Upstream};
use std::any::Any;
use std::cell::RefCell;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use super::lineage::Lineage;
use super::scope::Scope;
use crate::compute::rdd::{AnyRdd, Rdd, Untyped};
use millpond_connector::error::Result;

/// A stream of batches of `T`.
///
/// A stream belongs to its [`Graph`] and cannot leave the function that describes the graph, so adding an operator to a
/// running context does not compile (case J11):
///
/// ```compile_fail
/// use millpond::{StreamingContext, source::{Queue, QueueSource}};
/// let queue = Queue::<u64>::new();
/// let mut kept = None;
/// let context = StreamingContext::builder("late").open(|graph| {
///     kept = Some(graph.source("numbers", QueueSource::one_at_a_time(&queue)));
///     Ok(())
/// });
/// kept.unwrap().map(|n| n + 1);
/// ```
#[must_use = "a stream that ends in no output is never computed"]
pub struct DStream<'g, T> {
    pub(crate) graph: Graph<'g>,
    pub(crate) node: RefCell<Node>,
    /// Position in the graph, for messages: `lines.flat_map`.
    pub(crate) label: Arc<str>,
    /// The named operators or sources directly upstream, for the fingerprint.
    pub(crate) upstream: Vec<Arc<str>>,
    /// How long its batches are kept.
    pub(crate) kept: Arc<upstream::Retention>,
    /// The stream has records only in batches whose time is a multiple of this after zero time.
    pub(crate) slide_ms: u64,
    /// `remember` was called on this stream.
    pub(crate) remembered: bool,
    /// Which records a task of a cluster has.
    pub(crate) scope: Scope,
    pub(crate) lineage: Lineage,
    /// Merges what several tasks have for a key, if this is the direct output of an operator that combines by key.
    pub(crate) merge: Option<Arc<Apply>>,
    /// Finds the records that remove their key, if these are the updates of a table.
    pub(crate) is_removal: Option<fn(&T) -> bool>,
    /// Later records can take earlier ones back, so none may be skipped alone.
    pub(crate) retracts: bool,
    /// The source's number and division, if this is the direct output of a source.
    pub(crate) source: Option<source::FromSource>,
    /// The operator, if this is the direct output of a stateful operator.
    pub(crate) operator: Option<Arc<dyn Any + Send + Sync>>,
}

/// Creates a stream's `Rdd` for each batch.
pub(crate) struct Node<T = Untyped>(pub(crate) Arc<MakeRdd>, PhantomData<fn(T) -> T>);

pub(crate) type MakeRdd = dyn Fn(&Arc<BatchRun>) -> Result<AnyRdd> + Send + Sync;

impl<T> Node<T> {
    pub(crate) fn new(make: impl Fn(&Arc<BatchRun>) -> Result<Rdd<'static, T>> + Send + Sync + 'static) -> Self {
        let make: Box<MakeRdd> = Box::new(move |run| Ok(make(run)?.cast()));
        Node(make.into(), PhantomData)
    }

    pub(crate) fn rdd(&self, run: &Arc<BatchRun>) -> Result<Rdd<'static, T>> {
        Ok(self.0(run)?.cast())
    }

    pub(crate) fn cast<U>(self) -> Node<U> {
        Node(self.0, PhantomData)
    }
}

impl<T> Clone for Node<T> {
    fn clone(&self) -> Self {
        Node(self.0.clone(), PhantomData)
    }
}

impl<'g> DStream<'g, Untyped> {
    /// Takes a box, so that it is compiled once for each type of record and not for each operator.
    pub(crate) fn of_node(graph: Graph<'g>, label: Arc<str>, mut upstream: Upstream, node: Node) -> Self {
        graph.count_step(&label, &mut upstream);
        let slide_ms = graph.slide_ms_of(&label, &upstream.names);
        // Operators such as `count` have results even without input.
        let is_here = !graph.is_elsewhere(&upstream.scope);
        // Between slides the stream is empty and does not compute its upstream.
        let node = move |run: &Arc<BatchRun>| {
            if is_here && run.env.is_slide(slide_ms) { node.rdd(run) } else { Ok(Rdd::nothing(run.env.clone())) }
        };
        DStream {
            node: RefCell::new(graph.by_round(&upstream.lineage, Node::new(node))),
            graph,
            label,
            upstream: upstream.names.clone(),
            kept: upstream.kept(slide_ms),
            slide_ms,
            remembered: false,
            scope: upstream.scope,
            lineage: upstream.lineage,
            merge: None,
            is_removal: None,
            retracts: false,
            source: None,
            operator: None,
        }
    }

    /// Takes a box, so that it is not compiled for each function.
    #[track_caller]
    pub(crate) fn apply_boxed(self, operator: &str, f: Box<Apply>) -> Self {
        let label: Arc<str> = format!("{}.{operator}", self.label).into();
        let (node, mut upstream) = (self.node(), self.as_stateless_upstream());
        let inner = self.graph.step(operator, &label, &mut upstream.lineage);
        DStream::new(self.graph, label, upstream, move |run| f(node.rdd(run)?, &inner, run))
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    pub(crate) fn new(
        graph: Graph<'g>,
        label: Arc<str>,
        upstream: Upstream,
        node: impl Fn(&Arc<BatchRun>) -> Result<Rdd<'static, T>> + Send + Sync + 'static,
    ) -> Self {
        DStream::of_node(graph, label, upstream, Node::new(node).cast()).cast()
    }

    /// Converts to or from a stream of [`Untyped`] records. What depends on their type is left out.
    pub(crate) fn cast<U>(self) -> DStream<'g, U> {
        DStream {
            node: self.node,
            graph: self.graph,
            label: self.label,
            upstream: self.upstream,
            kept: self.kept,
            slide_ms: self.slide_ms,
            remembered: self.remembered,
            scope: self.scope,
            lineage: self.lineage,
            source: self.source,
            operator: self.operator,
            merge: None,
            is_removal: None,
            retracts: false,
        }
    }

    /// Returns the time between two batches of this stream: the batch interval, or the slide of the nearest upstream
    /// window.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(tags: DStream<'_, String>) {
    /// let trends = tags.count_by_value_and_window("trends", minutes(10), seconds(30));
    /// assert_eq!(trends.slide(), seconds(30));
    /// # trends.print();
    /// # }
    /// ```
    pub fn slide(&self) -> Duration {
        Duration::from_millis(self.slide_ms)
    }

    /// Returns the upstream of a stream derived from this one.
    pub(crate) fn as_upstream(&self) -> Upstream {
        let mut upstream = self.as_stateless_upstream();
        upstream.lineage.is_divisible = false;
        upstream
    }

    /// Like [`as_upstream`](Self::as_upstream), for an operator whose `Rdd` depends only on those of its parents.
    pub(crate) fn as_stateless_upstream(&self) -> Upstream {
        let scope = self.scope.with_new_keys().filtered();
        Upstream::of(self.upstream.clone(), self.kept.clone(), scope, self.lineage.clone())
    }

    pub(crate) fn node(&self) -> Node<T> {
        self.node.borrow().clone().cast()
    }

    /// Changes what this handle passes on, without a new step.
    pub(crate) fn set_node(&self, node: Node<T>) {
        self.node.replace(node.cast());
    }

    /// Creates an unnamed stream whose `Rdd` is a function of this stream's `Rdd`.
    #[track_caller]
    pub(crate) fn apply<U: Send + 'static>(
        self,
        operator: &str,
        f: impl Fn(Rdd<'static, T>, &Arc<str>, &Arc<BatchRun>) -> Result<Rdd<'static, U>> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.cast().apply_boxed(operator, Box::new(move |rdd, label, run| Ok(f(rdd.cast(), label, run)?.cast()))).cast()
    }
}

pub(crate) type Apply = dyn Fn(AnyRdd, &Arc<str>, &Arc<BatchRun>) -> Result<AnyRdd> + Send + Sync;

impl<T: Clone + Send + 'static> Clone for DStream<'_, T> {
    /// Returns a second handle to the same stream. Each batch is computed once and kept until both handles have read
    /// it.
    fn clone(&self) -> Self {
        // Wrapping an already shared node only costs one more lookup per batch.
        let shared = self.graph.by_round(&self.lineage, run::share(self.graph.next_memo(), self.node()).cast());
        self.node.replace(shared.clone());
        if let Some(source) = self.source {
            self.graph.with_parts(|parts| parts.cloned_sources.push(source.number));
        }
        DStream {
            graph: self.graph.clone(),
            node: RefCell::new(shared),
            label: self.label.clone(),
            upstream: self.upstream.clone(),
            kept: self.kept.clone(),
            slide_ms: self.slide_ms,
            remembered: self.remembered,
            scope: self.scope.clone(),
            lineage: self.lineage.clone(),
            merge: self.merge.clone(),
            is_removal: self.is_removal,
            retracts: self.retracts,
            source: self.source,
            operator: None,
        }
    }
}

impl<T> std::fmt::Debug for DStream<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "DStream({})", self.label)
    }
}
