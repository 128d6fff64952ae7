//! [`Rdd`]: the partitioned, lazily computed data of one batch, with its lineage.
//!
//! Operators pass records in chunks of a few thousand, which stay in cache. Only the call per chunk is dynamic, as in
//! vectorised query engines. Narrow operators (`narrow`) run in the task of their parent. An `exchange` moves records
//! between partitions, and filling it is a separate stage.

mod actions;
mod bucket;
mod combine;
mod counted;
mod exchange;
mod fold;
mod groups;
mod indexed;
mod join;
mod keyed;
mod narrow;
mod pairs;
mod partitioning;
mod persist;
mod runs;
mod save;
mod screen;
mod shared;
mod sort;
mod sources;
mod storage;
mod suspects;
mod top;
pub(crate) mod untyped;

use std::marker::PhantomData;
use std::sync::Arc;

use super::exec::{Executor, Stage, Task};
use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;
use millpond_connector::source::chunk_len;
use millpond_connector::time::BatchTime;

pub use keyed::{Key, Value};
pub use persist::StorageLevel;

pub(crate) use bucket::Bucket;
pub(crate) use combine::{CombineTable, combine, encoded};
pub(crate) use exchange::AnyExchange;
pub(crate) use exchange::Exchange;
pub(crate) use groups::{Shuffled, shuffle_to_state};
pub(crate) use keyed::{Keyed, KeyedExchange, shuffle};
pub(crate) use narrow::{EachChunk, mapping, try_mapping};
pub(crate) use persist::Persisted;
pub(crate) use runs::Merge;
pub(crate) use save::{PartWriter, read as read_saved};
pub(crate) use screen::{Probe, Screen, Skipped, Strand};
pub(crate) use sources::{Refused, SourceRdd};
pub(crate) use storage::{PERSIST_MEMORY_BYTES, Storage};
pub(crate) use suspects::{Accusation, Suspects};
use untyped::{AnyCompute, AnyOut, Erased, Op};
pub(crate) use untyped::{BoxChunk, Untyped, as_type, box_chunk, other_type, take, unboxed};

/// Receives a partition's records, chunk by chunk.
pub(crate) type Out<'a, T> = dyn FnMut(Vec<T>) -> Result<()> + 'a;

/// Passes records to `out` in chunks.
pub(crate) fn in_chunks<T>(records: impl IntoIterator<Item = T>, out: &mut Out<'_, T>) -> Result<()> {
    let mut records = records.into_iter();
    loop {
        let mut chunk = Vec::with_capacity(records.size_hint().0.min(chunk_len::<T>()));
        while chunk.len() < chunk_len::<T>()
            && let Some(record) = records.next()
        {
            chunk.push(record);
        }
        if chunk.is_empty() {
            return Ok(());
        }
        out(chunk)?;
    }
}

/// Returns `count` results of `make`. It compiles to much less code than `collect`.
pub(crate) fn filled<T>(count: usize, make: impl Fn() -> T) -> Vec<T> {
    let mut all = Vec::with_capacity(count);
    for _ in 0..count {
        all.push(make());
    }
    all
}

/// The partitioned data of one batch, or a data set. Evaluation is lazy: an action or an output triggers it.
///
/// Clones share the same lineage. Unless the `Rdd` is cached, each operator on it computes it again.
///
/// `'b` limits how long you can keep it. A data set, created by a [`BatchContext`](crate::BatchContext), has no limit:
/// `Rdd<'static, T>`. A batch of a stream is only valid inside the function that receives it
/// ([`transform`](crate::DStream::transform), [`for_each_rdd`](crate::DStream::for_each_rdd),
/// [`Slices::slice`](crate::operators::per_batch::remember::Slices::slice)), because its input may be deleted afterwards. The same applies to
/// everything derived from it. Keeping it longer does not compile:
///
/// ```compile_fail
/// # use std::sync::{Arc, Mutex};
/// # use millpond::{DStream, Error};
/// # fn f(numbers: DStream<'_, u64>) {
/// let kept = Arc::new(Mutex::new(None));
/// let place = kept.clone();
/// numbers.for_each_rdd(move |rdd, _time| {
///     *place.lock().unwrap() = Some(rdd.clone()); // a batch, past its time
///     Ok(())
/// });
/// # drop(kept.lock().unwrap().take().map(|rdd| rdd.map(|n: u64| n + 1)));
/// # }
/// ```
///
/// Collect the records instead, or [`remember`](crate::DStream::remember) the stream's batches. Your own functions can
/// omit the lifetime: `fn longest(words: Rdd<String>) -> Rdd<(String, u64)>` accepts both batches and data sets.
pub struct Rdd<'b, T> {
    pub(crate) op: Op<T>,
    pub(crate) env: Env,
    /// Covariant, so that a data set can be used where a batch is expected.
    bound: PhantomData<&'b ()>,
}

impl<T> Clone for Rdd<'_, T> {
    fn clone(&self) -> Self {
        Rdd { op: Op(self.op.0.clone(), PhantomData), env: self.env.clone(), bound: PhantomData }
    }
}

impl<T> std::fmt::Debug for Rdd<'_, T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Rdd({} partitions, batch {})", self.op.partitions(), self.env.batch)
    }
}

/// The environment of one `Rdd`.
#[derive(Clone)]
pub(crate) struct Env {
    shared: Arc<RddEnv>,
    labels: Labels,
}

/// How messages name the operators on an `Rdd`.
#[derive(Clone)]
enum Labels {
    Own,
    /// After the stream's operator whose function has received the `Rdd`.
    Below(Arc<str>),
    /// By the stream's operator that they implement.
    Fixed(Arc<str>),
}

impl Env {
    /// Returns the environment of an `Rdd` that a function of the stream's operator `label` receives.
    pub(crate) fn function_of(self, label: &Arc<str>) -> Env {
        Env { labels: Labels::Below(label.clone()), ..self }
    }

    /// Returns the environment of the `Rdd`s that implement the stream's operator `label`.
    pub(crate) fn part_of(self, label: &Arc<str>) -> Env {
        Env { labels: Labels::Fixed(label.clone()), ..self }
    }
}

impl From<Arc<RddEnv>> for Env {
    fn from(shared: Arc<RddEnv>) -> Self {
        Env { shared, labels: Labels::Own }
    }
}

impl std::ops::Deref for Env {
    type Target = RddEnv;

    fn deref(&self) -> &RddEnv {
        &self.shared
    }
}

/// Environment shared by all `Rdd`s of a batch.
#[derive(Clone)]
pub(crate) struct RddEnv {
    pub(crate) executor: Arc<Executor>,
    pub(crate) batch: BatchTime,
    /// Zero time of the directory.
    pub(crate) zero: BatchTime,
    /// Slides are counted from the Unix epoch instead, on which the tasks of a cluster agree.
    pub(crate) has_common_zero: bool,
    /// The batch interval.
    pub(crate) interval_ms: u64,
    /// Number of shuffle partitions, fixed when the directory was created (H13).
    pub(crate) partitions: usize,
    /// Number of state shards, fixed when the directory was created.
    pub(crate) shards: u16,
    /// Whether this is the environment of a data set. Combining a data set with a batch uses the batch's environment.
    pub(crate) data_set: bool,
    /// Storage for persisted `Rdd`s.
    pub(crate) storage: Arc<Storage>,
}

impl RddEnv {
    /// Returns what the replay of an inherited plan must do differently.
    pub(crate) fn legacy(&self) -> Arc<millpond_connector::Legacy> {
        self.executor.reports.inherited.of_batch()
    }

    /// Returns whether a stream with this slide has records in the batch. A stream without windows has records in every
    /// batch, even in one planned with a different batch interval.
    pub(crate) fn is_slide(&self, slide_ms: u64) -> bool {
        slide_ms == self.interval_ms
            || self.batch.as_ms().saturating_sub(self.zero_of_slides().as_ms()).is_multiple_of(slide_ms)
    }

    /// Returns the batch time from which slides are counted.
    pub(crate) fn zero_of_slides(&self) -> BatchTime {
        // The remainder is 0 unless the batch interval has changed.
        if self.has_common_zero { BatchTime::from_ms(self.zero.as_ms() % self.interval_ms) } else { self.zero }
    }
}

/// Computes the partitions of an `Rdd`.
pub(crate) trait Compute<T>: Send + Sync {
    /// The defaults of the other methods follow from this.
    fn feed(&self) -> Feed<'_>;

    fn partitions(&self) -> usize {
        self.feed().partitions()
    }

    /// Returns the stages that must run first.
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.feed().dependencies()
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()>;

    /// Returns whether it is known that computing a partition of a missed batch would have no records and no effects. The
    /// dependencies must have run.
    fn is_idle(&self, _partition: usize) -> bool {
        false
    }

    /// Returns whether a failed and undone attempt can be retried, which requires that its input is still available.
    fn retryable(&self) -> bool {
        self.feed().retryable()
    }

    /// Returns whether a computed partition can be computed again without side effects. False with keyed state in the
    /// lineage.
    fn repeatable(&self) -> bool {
        self.feed().repeatable()
    }

    /// Returns whether the partitions are already persisted, so that caching them again would only cost memory.
    fn is_kept(&self) -> bool {
        false
    }

    /// Drops the persisted partitions.
    fn unpersist(&self) {}

    /// Returns the records as a boxed [`Shuffled`], if the operator can share the exchange of the state that reads it.
    fn shuffled(&self, _label: &Arc<str>, _codec: KeyCodec) -> Option<Box<dyn std::any::Any>> {
        None
    }
}

/// Where an operator gets its records.
pub(crate) enum Feed<'a> {
    /// It has them itself, in this many partitions.
    Own(usize),
    Parent(&'a dyn AnyCompute),
    Exchange(&'a Arc<AnyExchange>),
    /// From an exchange, and they change its state.
    State(&'a Arc<AnyExchange>),
}

impl Feed<'_> {
    fn partitions(self) -> usize {
        match self {
            Feed::Own(partitions) => partitions,
            Feed::Parent(op) => op.partitions(),
            Feed::Exchange(exchange) | Feed::State(exchange) => exchange.readers(),
        }
    }

    fn dependencies(self) -> Vec<Arc<dyn Stage>> {
        match self {
            Feed::Own(_) => Vec::new(),
            Feed::Parent(op) => op.dependencies(),
            Feed::Exchange(exchange) | Feed::State(exchange) => exchange.stages(),
        }
    }

    fn retryable(self) -> bool {
        match self {
            Feed::Own(_) => true,
            Feed::Parent(op) => op.retryable(),
            Feed::Exchange(exchange) | Feed::State(exchange) => exchange.repeatable(),
        }
    }

    fn repeatable(self) -> bool {
        match self {
            Feed::Parent(op) => op.repeatable(),
            Feed::State(_) => false,
            other => other.retryable(),
        }
    }
}

pub(crate) type AnyRdd = Rdd<'static, Untyped>;

impl AnyRdd {
    fn of_any(env: Env, op: Box<dyn AnyCompute>) -> Self {
        let is_counted = matches!(env.labels, Labels::Below(_)) && env.executor.has_accumulators;
        Rdd {
            op: Op(if is_counted { counted::Counted::wrap(op) } else { op.into() }, PhantomData),
            env,
            bound: PhantomData,
        }
    }
}

impl<T> Rdd<'_, T> {
    /// Converts to or from an [`AnyRdd`].
    pub(crate) fn cast<U>(self) -> Rdd<'static, U> {
        Rdd { op: Op(self.op.0, PhantomData), env: self.env, bound: PhantomData }
    }
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Computes a partition and returns its records.
    pub(crate) fn chunks(&self, partition: usize, task: &Task) -> Result<Vec<Vec<T>>> {
        let mut chunks = Vec::new();
        self.op.compute(partition, task, &mut |chunk| {
            task.keeps::<T>(chunk.len());
            chunks.push(chunk);
            Ok(())
        })?;
        Ok(chunks)
    }

    pub(crate) fn new(env: impl Into<Env>, op: impl Compute<T> + 'static) -> Self {
        Rdd::of_any(env.into(), Box::new(Erased(op, PhantomData))).cast()
    }

    /// Returns the label of an operator on this `Rdd`, for messages: `map`, or `transform at src/main.rs:9.map` in a function of a
    /// stream's operator.
    pub(crate) fn label(&self, operator: &str) -> Arc<str> {
        match &self.env.labels {
            Labels::Own => operator.into(),
            Labels::Below(function) => format!("{function}.{operator}").into(),
            Labels::Fixed(label) => label.clone(),
        }
    }

    /// Removes the lifetime bound, for operators and for the engine, which releases a batch's `Rdd`s itself. An unbound
    /// `Rdd` never leaves the crate without the bound of its parents.
    pub(crate) fn unbound(self) -> Rdd<'static, T> {
        Rdd { op: self.op, env: self.env, bound: PhantomData }
    }

    /// Returns the same `Rdd` in another environment.
    pub(crate) fn within(self, env: impl Into<Env>) -> Rdd<'b, T> {
        Rdd { op: self.op, env: env.into(), bound: PhantomData }
    }

    /// Returns the environment for combining this `Rdd` with another: that of the batch if one is a data set.
    pub(crate) fn env_with<U>(&self, other: &Rdd<'_, U>) -> Env {
        if self.env.data_set { other.env.clone() } else { self.env.clone() }
    }

    /// Returns the number of partitions.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize(0..100, 4).partitions(), 4);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn partitions(&self) -> usize {
        self.op.partitions()
    }

    /// Returns the batch time, or 0 for a data set.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(counts: DStream<'_, u64>) {
    /// counts.for_each_rdd(|rdd, time| {
    ///     assert_eq!(rdd.batch_time(), time);
    ///     Ok(())
    /// });
    /// # }
    /// ```
    pub fn batch_time(&self) -> BatchTime {
        self.env.batch
    }
}
