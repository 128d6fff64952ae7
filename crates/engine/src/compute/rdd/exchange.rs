//! An exchange passes records from the tasks of one stage to those of the next.
//!
//! Each task `m` of the filling stage produces one bucket for each partition `r` of the reading stage. A reader takes
//! its buckets by value. If it then fails, its batch fails too: a second attempt of the filling tasks may divide the records
//! in another way than the one that the other readers have. Only where that cannot happen, or in a data set, are its buckets recomputed.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{AnyCompute, Compute, Feed, Out, Rdd, other_type, unboxed};
use crate::compute::exec::{Stage, Task, accumulator};
use millpond_connector::error::{Error, ErrorKind, Result};

/// Computes the buckets of task `m`, one per reading partition.
type Fill = Box<dyn Fn(usize, &Task) -> Result<Vec<AnyBucket>> + Send + Sync>;

type AnyBucket = Box<dyn Any + Send>;

pub(crate) struct Exchange<B>(Arc<AnyExchange>, PhantomData<fn() -> B>);

impl<B> std::ops::Deref for Exchange<B> {
    type Target = Arc<AnyExchange>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// An [`Exchange`] of any type.
pub(crate) struct AnyExchange {
    fill: Fill,
    parent: Arc<dyn AnyCompute>,
    /// By reading partition, then by filling task. `None` before the bucket is filled and after it is taken.
    buckets: Vec<Mutex<Vec<Option<AnyBucket>>>>,
    /// By filling task: it was idle, and has no buckets.
    skipped: Vec<AtomicBool>,
    /// The buckets of one reader may be recomputed alone.
    may_refill: bool,
    done: AtomicBool,
}

impl<B: Send + 'static> Exchange<B> {
    /// Creates an exchange that `fill` fills from `parent` and that `readers` partitions read.
    pub(crate) fn new<T: Send + 'static>(
        parent: Rdd<'_, T>,
        readers: usize,
        fill: impl Fn(&Rdd<'static, T>, usize, &Task) -> Result<Vec<B>> + Send + Sync + 'static,
    ) -> Self {
        let may_refill =
            parent.env.data_set || readers == 1 || millpond_connector::controls::broken("break-bucket-refilled");
        let (op, parent) = (parent.op.0.clone(), parent.unbound());
        let fill: Fill = Box::new(move |m, task| {
            let mut buckets: Vec<AnyBucket> = Vec::with_capacity(readers);
            for bucket in fill(&parent, m, task)? {
                buckets.push(Box::new(bucket));
            }
            Ok(buckets)
        });
        Exchange(AnyExchange::new(op, readers, fill, may_refill), PhantomData)
    }

    pub(crate) fn peek(&self, each: &mut dyn FnMut(&B)) {
        self.peek_any(&mut |bucket| if let Some(bucket) = bucket.downcast_ref() { each(bucket) } else { other_type() });
    }

    pub(crate) fn take(&self, r: usize, task: &Task) -> Result<Vec<B>> {
        let mut buckets = Vec::new();
        for bucket in self.take_any(r, task)? {
            buckets.push(unboxed(bucket));
        }
        Ok(buckets)
    }
}

impl AnyExchange {
    /// Returns the dependencies of a reader.
    pub(crate) fn stages(self: &Arc<Self>) -> Vec<Arc<dyn Stage>> {
        vec![self.clone()]
    }

    fn new(parent: Arc<dyn AnyCompute>, readers: usize, fill: Fill, may_refill: bool) -> Arc<Self> {
        let tasks = parent.partitions();
        let empty = || Mutex::new((0..tasks).map(|_| None).collect());
        Arc::new(AnyExchange {
            parent,
            fill,
            buckets: (0..readers).map(|_| empty()).collect(),
            skipped: (0..tasks).map(|_| AtomicBool::new(false)).collect(),
            may_refill,
            done: AtomicBool::new(false),
        })
    }

    pub(crate) fn readers(&self) -> usize {
        self.buckets.len()
    }

    fn is_skipped(&self, m: usize) -> bool {
        self.skipped[m].load(Ordering::Relaxed)
    }

    /// Returns whether no task has filled buckets, once the stage has run.
    pub(crate) fn is_empty(&self) -> bool {
        (0..self.skipped.len()).all(|m| self.is_skipped(m))
    }

    /// Shows each bucket that no reader has taken.
    fn peek_any(&self, each: &mut dyn FnMut(&dyn Any)) {
        (0..self.readers()).for_each(|r| self.lock(r).iter().flatten().for_each(|bucket| each(&**bucket)));
    }

    /// Takes the buckets of partition `r`, in the order of the filling tasks.
    fn take_any(&self, r: usize, task: &Task) -> Result<Vec<AnyBucket>> {
        let mut buckets = self.lock(r);
        let mut taken = Vec::with_capacity(buckets.len());
        for m in 0..buckets.len() {
            let bucket = match buckets[m].take() {
                Some(bucket) => bucket,
                None if self.is_skipped(m) => continue,
                // A failed attempt took the bucket; recompute it.
                None if self.repeatable() => accumulator::muted(|| (self.fill)(m, task))?.swap_remove(r),
                None => {
                    return Err(Error::new(
                        ErrorKind::Restart,
                        "the input of a task was consumed by a failed try and cannot be computed again",
                    ));
                }
            };
            taken.push(bucket);
        }
        if millpond_connector::controls::broken("break-map-order") {
            // Use the arbitrary order of a hash map.
            let map: std::collections::HashMap<usize, _> = taken.into_iter().enumerate().collect();
            taken = map.into_values().collect();
        }
        Ok(taken)
    }

    /// Returns whether the buckets can be recomputed after a reader took them.
    pub(crate) fn repeatable(&self) -> bool {
        self.may_refill && self.parent.repeatable()
    }

    fn lock(&self, r: usize) -> MutexGuard<'_, Vec<Option<AnyBucket>>> {
        self.buckets[r].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stage for AnyExchange {
    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.parent.dependencies()
    }

    fn tasks(&self) -> usize {
        self.parent.partitions()
    }

    fn run(&self, task: &Task) -> Result<()> {
        let fill = || (self.fill)(task.partition, task);
        // When filled again for another reader, accumulators have already counted the records.
        let made = if self.done.load(Ordering::Acquire) { accumulator::muted(fill)? } else { fill()? };
        if !task.claims() {
            return Ok(());
        }
        for (r, bucket) in made.into_iter().enumerate() {
            self.lock(r)[task.partition] = Some(bucket);
        }
        Ok(())
    }

    fn skip(&self, m: usize) -> bool {
        self.skipped[m].store(self.parent.is_idle(m), Ordering::Relaxed);
        self.is_skipped(m)
    }

    fn can_retry(&self) -> bool {
        self.parent.retryable()
    }

    fn can_race(&self) -> bool {
        self.parent.repeatable()
    }

    fn done(&self) -> &AtomicBool {
        &self.done
    }

    /// Returns whether an earlier reader took buckets. They are then refilled with one task each; otherwise every
    /// reader would recompute the whole parent.
    fn spent(&self) -> bool {
        self.repeatable() && (0..self.readers()).any(|r| self.lock(r).iter().any(Option::is_none))
    }
}

/// Combines several partitions into one, in order.
struct Gather<T> {
    exchange: Exchange<Vec<Vec<T>>>,
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Combines all partitions into one, in order.
    pub(crate) fn gather(self) -> Rdd<'b, T> {
        self.spread(1)
    }

    /// Combines the partitions into `readers` partitions: partition `m` goes to `m % readers`, in order.
    pub(crate) fn spread(self, readers: usize) -> Rdd<'b, T> {
        let env = self.env.clone();
        let exchange = Exchange::new(self, readers, move |parent, m, task| {
            let chunks = parent.chunks(m, task)?;
            let mut buckets: Vec<Vec<Vec<T>>> = (0..readers).map(|_| Vec::new()).collect();
            buckets[m % readers] = chunks;
            Ok(buckets)
        });
        Rdd::new(env, Gather { exchange })
    }
}

impl<T: Send + 'static> Compute<T> for Gather<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Exchange(&self.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        self.exchange.take(partition, task)?.into_iter().flatten().try_for_each(out)
    }

    fn is_idle(&self, _: usize) -> bool {
        self.exchange.is_empty()
    }
}
