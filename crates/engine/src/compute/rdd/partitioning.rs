//! Operators that move records between partitions or change the number of partitions.

use millpond_state::hash;
use std::sync::Arc;

use super::{Bucket, Compute, Exchange, Feed, Key, Out, Rdd};
use crate::compute::exec::Task;
use millpond_connector::error::{Error, Result};
use millpond_connector::source::chunk_len;

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Distributes the records evenly over `partitions` partitions (at least one), round-robin. Records keep their
    /// order within a partition.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let numbers = BatchContext::new().parallelize(0..100, 1).repartition(4);
    /// assert_eq!(numbers.partitions(), 4);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn repartition(self, partitions: usize) -> Rdd<'b, T> {
        let label = self.label("repartition");
        self.repartition_labelled(&label, partitions)
    }

    pub(crate) fn repartition_labelled(self, label: &Arc<str>, partitions: usize) -> Rdd<'b, T> {
        let partitions = partitions.max(1);
        // Start at a different partition for each input; otherwise the first ones would get all the remainders.
        self.redistribute(label, partitions, move |m| {
            let mut next = m % partitions;
            move |_| {
                let chosen = next;
                next = if next + 1 == partitions { 0 } else { next + 1 };
                Ok(chosen)
            }
        })
    }

    /// Reduces the number of partitions to `partitions` (at least one) by combining neighbours, without a shuffle. Has
    /// no effect if there are not more partitions than that.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(BatchContext::new().parallelize(0..4, 4).coalesce(2).glom().collect()?, [[0, 1], [2, 3]]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn coalesce(self, partitions: usize) -> Rdd<'b, T> {
        let (from, to) = (self.op.partitions(), partitions.max(1));
        if from <= to {
            return self;
        }
        let env = self.env.clone();
        Rdd::new(env, Coalesced { parent: self.unbound(), partitions: to })
    }

    /// Sends each record to a chosen partition. `chooser(m)` creates the function that chooses for the records of
    /// partition `m`, in order.
    fn redistribute<C: FnMut(&T) -> Result<usize>>(
        self,
        label: &Arc<str>,
        partitions: usize,
        chooser: impl Fn(usize) -> C + Send + Sync + 'static,
    ) -> Rdd<'b, T> {
        let (env, label) = (self.env.clone(), label.clone());
        let exchange = Exchange::new(self, partitions, move |parent, m, task| {
            let mut buckets: Vec<Bucket<T>> = (0..partitions).map(|_| Bucket::new()).collect();
            let mut choose = chooser(m);
            parent.op.compute(m, task, &mut |chunk| {
                task.enter_with(&label, chunk.len());
                for record in chunk {
                    let chosen = choose(&record)?;
                    buckets[chosen].push(record);
                }
                Ok(())
            })?;
            task.keeps::<T>(Bucket::total(&buckets));
            Ok(buckets)
        });
        Rdd::new(env, Redistributed { exchange })
    }
}

impl<'b, K: Key, V: Send + 'static> Rdd<'b, (K, V)> {
    /// Distributes the records over `partitions` partitions (at least one) by the stable hash of their key. All records
    /// of a key are in the same partition, in record order.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let visits = BatchContext::new()
    ///     .parallelize([("ada", 1), ("brook", 2), ("ada", 3)].map(|(name, n)| (name.to_owned(), n)), 3);
    /// let partitions = visits.partition_by(4).glom().collect()?;
    /// assert!(
    ///     partitions.contains(&vec![("ada".to_owned(), 1), ("ada".to_owned(), 3)])
    ///         || partitions.iter().any(|all| all.len() == 3)
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn partition_by(self, partitions: usize) -> Self {
        let partitions = partitions.max(1);
        let label = self.label("partition_by");
        let codec = super::keyed::key_codec::<K>(&self.env.legacy());
        self.redistribute(&label, partitions, move |_| {
            move |(key, _): &(K, V)| {
                let hash = hash::hash_with(&codec, key).map_err(|error| Error::from(error).context("a key"))?;
                // Scale the high half of the hash, so that patterns in the low bits do not matter.
                Ok((((hash >> 32) * partitions as u64) >> 32) as usize)
            }
        })
    }
}

struct Redistributed<T> {
    exchange: Exchange<Bucket<T>>,
}

impl<T: Send + 'static> Compute<T> for Redistributed<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Exchange(&self.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        let buckets = self.exchange.take(partition, task)?;
        let pieces = buckets.into_iter().flat_map(Bucket::into_pieces).filter(|piece| !piece.is_empty());
        // Combine small pieces from several tasks into one chunk.
        let mut chunk: Vec<T> = Vec::new();
        for piece in pieces {
            if !chunk.is_empty() && chunk.len() + piece.len() > chunk_len::<T>() {
                out(std::mem::take(&mut chunk))?;
            }
            if chunk.is_empty() {
                chunk = piece;
            } else {
                chunk.extend(piece);
            }
        }
        if chunk.is_empty() { Ok(()) } else { out(chunk) }
    }
}

struct Coalesced<T> {
    parent: Rdd<'static, T>,
    partitions: usize,
}

impl<T: Send + 'static> Compute<T> for Coalesced<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn partitions(&self) -> usize {
        self.partitions
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, T>) -> Result<()> {
        let of = self.parent.op.partitions();
        let (from, to) = (partition * of / self.partitions, (partition + 1) * of / self.partitions);
        (from..to).try_for_each(|parent| self.parent.op.compute(parent, task, out))
    }
}
