//! Actions: compute an `Rdd` and return a result.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use super::{AnyRdd, Rdd, unboxed};
use crate::compute::exec::{Stage, Task, run_stages};
use millpond_connector::error::{Error, ErrorKind, Result};

/// Computes the result of one partition.
type RunPartition = Box<dyn Fn(usize, &Task) -> Result<AnyResult> + Send + Sync>;

type AnyResult = Box<dyn std::any::Any + Send>;

/// The last stage of an action, with one result per partition.
struct Action {
    rdd: AnyRdd,
    /// Number of partitions to compute, starting with the first.
    partitions: usize,
    run: RunPartition,
    /// By partition.
    results: Mutex<Vec<Option<AnyResult>>>,
    done: AtomicBool,
}

impl Stage for Action {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.rdd.op.dependencies()
    }

    fn tasks(&self) -> usize {
        self.partitions
    }

    fn run(&self, task: &Task) -> Result<()> {
        let result = (self.run)(task.partition, task)?;
        if !task.claims() {
            return Ok(());
        }
        self.results.lock().unwrap_or_else(PoisonError::into_inner)[task.partition] = Some(result);
        Ok(())
    }

    fn can_retry(&self) -> bool {
        self.rdd.op.retryable()
    }

    fn can_race(&self) -> bool {
        self.rdd.op.repeatable()
    }

    fn done(&self) -> &AtomicBool {
        &self.done
    }
}

impl AnyRdd {
    fn run_any(&self, partitions: usize, run: RunPartition) -> Result<Vec<AnyResult>> {
        let stage = Arc::new(Action {
            rdd: self.clone(),
            partitions,
            run,
            results: Mutex::new((0..partitions).map(|_| None).collect()),
            done: AtomicBool::new(false),
        });
        run_stages(&self.env.executor, self.env.batch, vec![stage.clone()])?;
        let results = std::mem::take(&mut *stage.results.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(results.into_iter().map(|result| result.expect("every task has succeeded")).collect())
    }

    fn count_any(&self) -> Result<u64> {
        let partitions = self.run(|rdd, partition, task| {
            let mut count = 0;
            rdd.op.compute_any(partition, task, &mut |records, _| {
                count += records as u64;
                Ok(())
            })?;
            Ok(count)
        })?;
        Ok(partitions.into_iter().sum())
    }
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Runs a function on each partition and returns the results in partition order.
    pub(crate) fn run<R: Send + 'static>(
        &self,
        run: impl Fn(&Rdd<'static, T>, usize, &Task) -> Result<R> + Send + Sync + 'static,
    ) -> Result<Vec<R>> {
        self.run_some(self.op.partitions(), run)
    }

    /// Like [`run`](Rdd::run), but only on the first `partitions` partitions.
    pub(crate) fn run_some<R: Send + 'static>(
        &self,
        partitions: usize,
        run: impl Fn(&Rdd<'static, T>, usize, &Task) -> Result<R> + Send + Sync + 'static,
    ) -> Result<Vec<R>> {
        let (rdd, mut results) = (self.clone().unbound(), Vec::new());
        let run: RunPartition = Box::new(move |partition, task| Ok(Box::new(run(&rdd, partition, task)?)));
        for result in self.clone().cast().run_any(partitions, run)? {
            results.push(unboxed(result));
        }
        Ok(results)
    }

    /// Returns all records, in partition order.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([1, 2, 3], 2).collect()?, [1, 2, 3]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn collect(&self) -> Result<Vec<T>> {
        let partitions = self.run(|rdd, partition, task| {
            let mut records = Vec::new();
            rdd.op.compute(partition, task, &mut |chunk| {
                records.extend(chunk);
                Ok(())
            })?;
            Ok(records)
        })?;
        Ok(partitions.into_iter().flatten().collect())
    }

    /// Returns the number of records.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([1, 2, 3], 2).count()?, 3);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn count(&self) -> Result<u64> {
        self.clone().cast().count_any()
    }

    /// Returns the first `n` records, in partition order. The other partitions are computed only if the first one has
    /// too few records.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize(0..1_000_000, 100).take(3)?, [0, 1, 2]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn take(&self, n: usize) -> Result<Vec<T>> {
        if n == 0 || self.op.partitions() == 0 {
            return Ok(Vec::new());
        }
        if !self.op.dependencies().is_empty() {
            // A shuffle computes all partitions before the first record is available, so read them in one pass.
            return self.run_first(n, 0, self.op.partitions());
        }
        let mut records = self.run_first(n, 0, 1)?;
        if records.len() < n {
            records.extend(self.run_first(n - records.len(), 1, self.op.partitions())?);
        }
        Ok(records)
    }

    /// Returns the first `n` records of the partitions `from..to`.
    fn run_first(&self, n: usize, from: usize, to: usize) -> Result<Vec<T>> {
        let partitions = self.run_some(to, move |rdd, partition, task| {
            let mut records = Vec::new();
            if partition < from {
                return Ok(records);
            }
            // With keyed state in the lineage, the partition must be computed completely.
            let may_stop = rdd.op.repeatable();
            let mut full = false;
            let outcome = rdd.op.compute(partition, task, &mut |chunk| {
                records.extend(chunk.into_iter().take(n - records.len()));
                full = may_stop && records.len() == n;
                if full { Err(enough()) } else { Ok(()) }
            });
            if full { Ok(records) } else { outcome.map(|()| records) }
        })?;
        Ok(partitions.into_iter().flatten().take(n).collect())
    }

    /// Returns the first record, if any.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize([7, 8], 2).first()?, Some(7));
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn first(&self) -> Result<Option<T>> {
        Ok(self.take(1)?.pop())
    }

    /// Returns whether there are no records.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert!(BatchContext::new().parallelize([1, 2], 2).filter(|n| *n > 2).is_empty()?);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.take(1)?.is_empty())
    }

    /// Calls a function for each record, on the compute threads. Failed tasks are retried, so the function may see a
    /// record more than once.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// BatchContext::new().parallelize(["a", "b"], 2).for_each(|word| println!("{word}"))?;
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn for_each(&self, f: impl Fn(T) + Send + Sync + 'static) -> Result<()> {
        self.for_each_partition(move |_, records| records.for_each(&f))
    }

    /// Calls a function with the number and records of each partition, including empty ones. Each partition is
    /// collected in memory first. Failed tasks are retried, as in [`for_each`](Rdd::for_each).
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// BatchContext::new()
    ///     .parallelize(0..10, 2)
    ///     .for_each_partition(|number, records| println!("partition {number}: {}", records.len()))?;
    /// # Ok::<(), millpond::Error>(())
    /// ```
    ///
    /// # Errors
    /// Fails if computing the lineage fails.
    pub fn for_each_partition(&self, f: impl Fn(usize, std::vec::IntoIter<T>) + Send + Sync + 'static) -> Result<()> {
        let label = self.label("for_each");
        self.run(move |rdd, partition, task| {
            let mut records = Vec::new();
            rdd.op.compute(partition, task, &mut |chunk| {
                records.extend(chunk);
                Ok(())
            })?;
            task.enter(&label);
            f(partition, records.into_iter());
            Ok(())
        })?;
        Ok(())
    }
}

/// Stops computing a partition once enough records are collected. This error never leaves the file.
fn enough() -> Error {
    Error::new(ErrorKind::Stopped, "enough records")
}
