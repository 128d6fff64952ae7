//! Narrow operators: each partition depends on one partition of the parent and is computed in the parent's task.

use std::borrow::Borrow;
use std::sync::Arc;

use super::untyped::{take, typed};
use super::{AnyCompute, AnyOut, AnyRdd, Compute, Env, Feed, Out, Rdd, in_chunks};
use crate::compute::exec::{Stage, Task};
use millpond_connector::error::{BoxError, Error, Result};
use millpond_connector::source::{chunk, chunk_len};

/// An operator that maps a chunk to chunks.
struct Narrow {
    parent: AnyRdd,
    label: Arc<str>,
    each_chunk: Arc<EachChunk>,
}

pub(crate) type EachChunk = dyn Fn(&mut dyn std::any::Any, &Task, &mut AnyOut<'_>) -> Result<()> + Send + Sync;

/// Returns the work of `map`. Each call is a sign of life, because a slow function can take minutes for a chunk.
pub(crate) fn mapping<T: 'static, U: 'static>(f: impl Fn(T) -> U + Send + Sync + 'static) -> Box<EachChunk> {
    // Unlike `collect`, a loop shares its code with the other functions of the same types.
    Box::new(move |chunk, task, out| {
        let (records, watch) = (take(chunk), task.watch());
        let mut made = Vec::with_capacity(records.len());
        for record in records {
            watch.pulse();
            made.push(f(record));
        }
        typed(out)(made)
    })
}

/// Returns the work of `try_map`.
pub(crate) fn try_mapping<T: 'static, U: 'static>(
    f: impl Fn(T) -> Result<U> + Send + Sync + 'static,
) -> Box<EachChunk> {
    Box::new(move |chunk, task, out| {
        let (records, watch) = (take(chunk), task.watch());
        let mut made = Vec::with_capacity(records.len());
        for record in records {
            watch.pulse();
            made.push(f(record)?);
        }
        typed(out)(made)
    })
}

impl AnyCompute for Narrow {
    fn partitions(&self) -> usize {
        self.parent.op.partitions()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.parent.op.dependencies()
    }

    fn compute_any(&self, partition: usize, task: &Task, out: &mut AnyOut<'_>) -> Result<()> {
        let mut results = 0;
        let outcome = self.parent.op.compute_any(partition, task, &mut |records, chunk| {
            task.enter_with(&self.label, records);
            task.watch().go_on()?;
            (self.each_chunk)(chunk, task, &mut |records, chunk| {
                results += records;
                out(records, chunk)
            })
        });
        task.count_results(&self.label, results);
        outcome
    }

    fn is_idle(&self, partition: usize) -> bool {
        self.parent.op.is_idle(partition)
    }

    fn retryable(&self) -> bool {
        self.parent.op.retryable()
    }

    fn repeatable(&self) -> bool {
        self.parent.op.repeatable()
    }
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    pub(crate) fn narrow<U: Send + 'static>(
        self,
        label: &Arc<str>,
        each_chunk: impl Fn(Vec<T>, &mut Out<'_, U>) -> Result<()> + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        self.narrow_in_task(label, move |chunk, _, out| each_chunk(chunk, out))
    }

    pub(crate) fn narrow_in_task<U: Send + 'static>(
        self,
        label: &Arc<str>,
        each_chunk: impl Fn(Vec<T>, &Task, &mut Out<'_, U>) -> Result<()> + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        let each_chunk: Box<EachChunk> =
            Box::new(move |chunk, task, out| each_chunk(take(chunk), task, &mut typed(out)));
        self.cast().narrow_any(label, each_chunk.into()).cast()
    }

    pub(crate) fn map_labelled<U: Send + 'static>(
        self,
        label: &Arc<str>,
        f: impl Fn(T) -> U + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        self.cast().narrow_any(label, mapping(f).into()).cast()
    }

    pub(crate) fn try_map_labelled<U: Send + 'static>(
        self,
        label: &Arc<str>,
        f: impl Fn(T) -> Result<U> + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        self.cast().narrow_any(label, try_mapping(f).into()).cast()
    }

    pub(crate) fn filter_labelled(
        self,
        label: &Arc<str>,
        f: impl Fn(&T) -> bool + Send + Sync + 'static,
    ) -> Rdd<'b, T> {
        self.narrow_in_task(label, move |mut chunk, task, out| {
            let watch = task.watch();
            chunk.retain(|record| {
                watch.pulse();
                f(record)
            });
            if chunk.is_empty() { Ok(()) } else { out(chunk) }
        })
    }

    pub(crate) fn flat_map_labelled<U, I>(
        self,
        label: &Arc<str>,
        f: impl Fn(T) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, U>
    where
        U: Send + 'static,
        I: IntoIterator<Item = U>,
    {
        let own = label.clone();
        self.narrow_in_task(label, move |records, task, out| {
            let (mut made, watch) = (chunk(), task.watch());
            for record in records {
                watch.pulse();
                for result in f(record) {
                    if made.len() == chunk_len::<U>() {
                        out(std::mem::replace(&mut made, chunk()))?;
                        task.enter(&own);
                    }
                    made.push(result);
                }
            }
            if made.is_empty() { Ok(()) } else { out(made) }
        })
    }

    pub(crate) fn flat_map_into_labelled<U: Send + 'static>(
        self,
        label: &Arc<str>,
        f: impl Fn(T, &mut Vec<U>) + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        self.narrow_in_task(label, move |records, task, out| {
            let (mut made, watch) = (chunk(), task.watch());
            for record in records {
                if made.len() >= chunk_len::<U>() {
                    out(std::mem::replace(&mut made, chunk()))?;
                }
                watch.go_on()?;
                f(record, &mut made);
            }
            if made.is_empty() { Ok(()) } else { out(made) }
        })
    }

    pub(crate) fn map_partitions_labelled<U, I>(
        self,
        label: &Arc<str>,
        f: impl Fn(std::vec::IntoIter<T>) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, U>
    where
        U: Send + 'static,
        I: IntoIterator<Item = U>,
    {
        let env = self.env.clone();
        Rdd::new(
            env,
            Whole { parent: self.unbound(), label: label.clone(), f: move |all: Vec<T>| Ok(f(all.into_iter())) },
        )
    }

    pub(crate) fn try_map_partitions_labelled<U, I>(
        self,
        label: &Arc<str>,
        f: impl Fn(std::vec::IntoIter<T>) -> Result<I> + Send + Sync + 'static,
    ) -> Rdd<'b, U>
    where
        U: Send + 'static,
        I: IntoIterator<Item = U>,
    {
        let env = self.env.clone();
        Rdd::new(env, Whole { parent: self.unbound(), label: label.clone(), f: move |all: Vec<T>| f(all.into_iter()) })
    }

    /// Applies a function to each record.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([1, 2], 2).map(|n| n * 10).collect()?, [10, 20]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn map<U: Send + 'static>(self, f: impl Fn(T) -> U + Send + Sync + 'static) -> Rdd<'b, U> {
        let label = self.label("map");
        self.map_labelled(&label, f)
    }

    /// Like [`map`](Rdd::map), but the function can fail. An error fails the task, like a panic.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let lines = BatchContext::new().parallelize(["1", "x"], 2);
    /// assert_eq!(lines.clone().filter(|line| *line != "x").try_map(|line| line.parse::<u64>()).collect()?, [1]);
    /// assert!(lines.try_map(|line| line.parse::<u64>()).collect().is_err());
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn try_map<U: Send + 'static, E: Into<BoxError>>(
        self,
        f: impl Fn(T) -> Result<U, E> + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        let label = self.label("try_map");
        self.try_map_labelled(&label, move |record| {
            f(record).map_err(|error| Error::of_function("a function failed", error))
        })
    }

    /// Keeps the records for which `f` returns true.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize(1..=6, 2).filter(|n| n % 2 == 0).collect()?, [2, 4, 6]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn filter(self, f: impl Fn(&T) -> bool + Send + Sync + 'static) -> Rdd<'b, T> {
        let label = self.label("filter");
        self.filter_labelled(&label, f)
    }

    /// Maps each record to any number of records.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(
    ///     BatchContext::new().parallelize(["to be", "or"], 2).flat_map(|line| line.split(' ')).collect()?,
    ///     ["to", "be", "or"]
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn flat_map<U: Send + 'static, I: IntoIterator<Item = U>>(
        self,
        f: impl Fn(T) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        let label = self.label("flat_map");
        self.flat_map_labelled(&label, f)
    }

    /// Adds any number of records to `out` for each record.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let lines = BatchContext::new().parallelize(["to be", "or"], 2);
    /// assert_eq!(lines.flat_map_into(|line, words| words.extend(line.split(' '))).collect()?, ["to", "be", "or"]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn flat_map_into<U: Send + 'static>(self, f: impl Fn(T, &mut Vec<U>) + Send + Sync + 'static) -> Rdd<'b, U> {
        let label = self.label("flat_map_into");
        self.flat_map_into_labelled(&label, f)
    }

    /// Applies a function to all records of each partition, in order. Each partition is collected in memory first.
    ///
    /// The function returns an iterator, as in Spark. A collection or a `Result` does not compile, so that no error is
    /// dropped by mistake.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let sums =
    ///     BatchContext::new().parallelize(1..=4, 2).map_partitions(|numbers| std::iter::once(numbers.sum::<i32>()));
    /// assert_eq!(sums.collect()?, [3, 7]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn map_partitions<U: Send + 'static, I: Iterator<Item = U>>(
        self,
        f: impl Fn(std::vec::IntoIter<T>) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        let label = self.label("map_partitions");
        self.map_partitions_labelled(&label, f)
    }

    /// Collects each partition into one element.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize(1..=4, 2).glom().collect()?, [[1, 2], [3, 4]]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn glom(self) -> Rdd<'b, Vec<T>> {
        self.map_partitions(|records| std::iter::once(records.collect::<Vec<_>>()))
    }

    /// Appends the partitions of `other`.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let batch = BatchContext::new();
    /// assert_eq!(batch.parallelize([1, 2], 1).union(batch.parallelize([3], 1)).collect()?, [1, 2, 3]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn union(self, other: impl Borrow<Rdd<'b, T>>) -> Rdd<'b, T> {
        let other = other.borrow().clone();
        let env = self.env_with(&other);
        Rdd::union_of_any(env, vec![self.cast(), other.cast()]).cast()
    }
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Returns an `Rdd` without partitions, for batches between a stream's slides.
    pub(crate) fn nothing(env: impl Into<Env>) -> Rdd<'b, T> {
        Rdd::union_of_any(env.into(), Vec::new()).cast()
    }

    /// Returns the partitions of all `parents`, in order.
    pub(crate) fn union_of(env: impl Into<Env>, parents: Vec<Rdd<'static, T>>) -> Rdd<'b, T> {
        Rdd::union_of_any(env.into(), parents.into_iter().map(Rdd::cast).collect()).cast()
    }
}

impl AnyRdd {
    pub(crate) fn narrow_any(self, label: &Arc<str>, each_chunk: Arc<EachChunk>) -> Self {
        Rdd::of_any(self.env.clone(), Box::new(Narrow { parent: self, label: label.clone(), each_chunk }))
    }

    fn union_of_any(env: Env, parents: Vec<Self>) -> Self {
        Rdd::of_any(env, Box::new(Union { parents }))
    }
}

/// Applies a function to a whole partition, including empty ones.
struct Whole<A, F> {
    parent: Rdd<'static, A>,
    label: Arc<str>,
    f: F,
}

impl<A, B, I, F> Compute<B> for Whole<A, F>
where
    A: Send + 'static,
    F: Fn(Vec<A>) -> Result<I> + Send + Sync,
    I: IntoIterator<Item = B>,
{
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, B>) -> Result<()> {
        let mut all = Vec::new();
        self.parent.op.compute(partition, task, &mut |chunk| {
            if all.is_empty() {
                all = chunk;
            } else {
                all.extend(chunk);
            }
            Ok(())
        })?;
        task.enter_with(&self.label, all.len());
        task.keeps::<A>(all.len());
        in_chunks((self.f)(all)?, out)
    }
}

/// An `Rdd` that runs additional stages first. Keyed state upstream of a user's function must advance even if the
/// function does not use all of its input.
struct After {
    rdd: AnyRdd,
    stages: Vec<Arc<dyn Stage>>,
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    pub(crate) fn after(self, stages: Vec<Arc<dyn Stage>>) -> Rdd<'b, T> {
        if stages.is_empty() {
            return self;
        }
        let env = self.env.clone();
        Rdd::of_any(env, Box::new(After { rdd: self.cast(), stages })).cast()
    }
}

impl AnyCompute for After {
    fn partitions(&self) -> usize {
        self.rdd.op.partitions()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.stages.iter().cloned().chain(self.rdd.op.dependencies()).collect()
    }

    fn compute_any(&self, partition: usize, task: &Task, out: &mut AnyOut<'_>) -> Result<()> {
        self.rdd.op.compute_any(partition, task, out)
    }

    fn retryable(&self) -> bool {
        self.rdd.op.retryable()
    }

    fn repeatable(&self) -> bool {
        self.rdd.op.repeatable()
    }
}

struct Union {
    parents: Vec<AnyRdd>,
}

impl AnyCompute for Union {
    fn partitions(&self) -> usize {
        self.parents.iter().map(|parent| parent.op.partitions()).sum()
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.parents.iter().flat_map(|parent| parent.op.dependencies()).collect()
    }

    fn compute_any(&self, mut partition: usize, task: &Task, out: &mut AnyOut<'_>) -> Result<()> {
        for parent in &self.parents {
            if partition < parent.op.partitions() {
                return parent.op.compute_any(partition, task, out);
            }
            partition -= parent.op.partitions();
        }
        Ok(())
    }

    fn retryable(&self) -> bool {
        self.parents.iter().all(|parent| parent.op.retryable())
    }

    fn repeatable(&self) -> bool {
        self.parents.iter().all(|parent| parent.op.repeatable())
    }
}
