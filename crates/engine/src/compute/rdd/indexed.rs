//! Operators that depend on the partition number, or on a record's position in its partition.

use std::sync::Arc;

use super::{Compute, Exchange, Feed, Out, Rdd, in_chunks};
use crate::compute::exec::Task;
use millpond_connector::error::Result;

/// A chunk operator with its own value per partition, created each time the partition is computed.
struct Scan<A, B, F> {
    parent: Rdd<'static, A>,
    label: Arc<str>,
    begin: B,
    each_chunk: F,
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    /// Applies `each_chunk` to all chunks of a partition, with the value that `begin(partition)` creates.
    pub(crate) fn scan<S, U: Send + 'static>(
        self,
        label: &Arc<str>,
        begin: impl Fn(usize) -> S + Send + Sync + 'static,
        each_chunk: impl Fn(&mut S, Vec<T>, &mut Out<'_, U>) -> Result<()> + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        let env = self.env.clone();
        Rdd::new(env, Scan { parent: self.unbound(), label: label.clone(), begin, each_chunk })
    }

    /// Applies a function to the number and records of each partition, including empty ones. Each partition is
    /// collected in memory first.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let numbered = BatchContext::new()
    ///     .parallelize(["a", "b"], 2)
    ///     .map_partitions_with_index(|index, records| records.map(move |record| (index, record)));
    /// assert_eq!(numbered.collect()?, [(0, "a"), (1, "b")]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn map_partitions_with_index<U: Send + 'static, I: Iterator<Item = U>>(
        self,
        f: impl Fn(usize, std::vec::IntoIter<T>) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        let label = self.label("map_partitions_with_index");
        self.map_partitions_with_index_labelled(&label, f)
    }

    /// Returns a random sample without replacement: each record is selected with probability `fraction`. The result is
    /// deterministic for the same seed, partitions and order.
    ///
    /// A fraction of 0 or less selects no records; 1 or more selects all.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let numbers = BatchContext::new().parallelize(0..10_000, 4);
    /// let sample = numbers.clone().sample(0.1, 42).collect()?;
    /// assert!((800..1200).contains(&sample.len()));
    /// assert_eq!(sample, numbers.sample(0.1, 42).collect()?);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn sample(self, fraction: f64, seed: u64) -> Rdd<'b, T> {
        // The bound for the random numbers, which have 53 bits so that a float represents them exactly.
        let bound = (fraction.clamp(0.0, 1.0) * (1_u64 << 53) as f64) as u64;
        let label = self.label("sample");
        self.scan(
            &label,
            move |partition| SplitMix(seed ^ (partition as u64 + 1).wrapping_mul(0xD6E8_FEB8_6659_FD93)),
            move |numbers, mut chunk, out| {
                chunk.retain(|_| numbers.next() >> 11 < bound);
                if chunk.is_empty() { Ok(()) } else { out(chunk) }
            },
        )
    }

    /// Pairs each record with its index, starting at 0, in partition order. This holds all records in memory, because a
    /// partition's first index depends on the number of records before it.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// assert_eq!(
    ///     BatchContext::new().parallelize(["a", "b", "c"], 2).zip_with_index().collect()?,
    ///     [("a", 0), ("b", 1), ("c", 2)]
    /// );
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn zip_with_index(self) -> Rdd<'b, (T, u64)> {
        let (env, readers) = (self.env.clone(), self.op.partitions());
        let exchange = Exchange::new(self, readers, move |parent, m, task| {
            let mut chunks = parent.chunks(m, task)?;
            let count = chunks.iter().map(|chunk| chunk.len() as u64).sum();
            // The partition itself gets the records; later partitions get their count.
            let for_reader = |r: usize| match r {
                r if r == m => Numbered { before: 0, chunks: std::mem::take(&mut chunks) },
                r if r > m => Numbered { before: count, chunks: Vec::new() },
                _ => Numbered { before: 0, chunks: Vec::new() },
            };
            Ok((0..readers).map(for_reader).collect())
        });
        Rdd::new(env, ZipWithIndex { exchange })
    }
}

impl<'b, T: Send + 'static> Rdd<'b, T> {
    pub(crate) fn map_partitions_with_index_labelled<U: Send + 'static, I: IntoIterator<Item = U>>(
        self,
        label: &Arc<str>,
        f: impl Fn(usize, std::vec::IntoIter<T>) -> I + Send + Sync + 'static,
    ) -> Rdd<'b, U> {
        // Turn each partition into one record that contains all its records.
        let numbered = self.map_partitions_labelled(label, |records| std::iter::once(records.collect::<Vec<T>>()));
        numbered.scan(
            label,
            |partition| partition,
            move |partition, chunk, out| {
                for records in chunk {
                    in_chunks(f(*partition, records.into_iter()), out)?;
                }
                Ok(())
            },
        )
    }
}

impl<A, B, S, N, F> Compute<B> for Scan<A, N, F>
where
    A: Send + 'static,
    N: Fn(usize) -> S + Send + Sync,
    F: Fn(&mut S, Vec<A>, &mut Out<'_, B>) -> Result<()> + Send + Sync,
{
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.parent.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, B>) -> Result<()> {
        let mut own = (self.begin)(partition);
        self.parent.op.compute(partition, task, &mut |chunk| {
            task.enter(&self.label);
            (self.each_chunk)(&mut own, chunk, out)
        })
    }
}

/// What a partition passes to another one: its record count to later partitions, its records to itself.
struct Numbered<T> {
    before: u64,
    chunks: Vec<Vec<T>>,
}

struct ZipWithIndex<T> {
    exchange: Exchange<Numbered<T>>,
}

impl<T: Send + 'static> Compute<(T, u64)> for ZipWithIndex<T> {
    fn feed(&self) -> Feed<'_> {
        Feed::Exchange(&self.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (T, u64)>) -> Result<()> {
        let left = self.exchange.take(partition, task)?;
        let first: u64 = left.iter().map(|numbered| numbered.before).sum();
        let mut numbers = first..;
        let chunks = left.into_iter().flat_map(|numbered| numbered.chunks);
        // Zip the records first. The other way round, every chunk would consume one index too many at its end.
        chunks.into_iter().try_for_each(|chunk| out(chunk.into_iter().zip(&mut numbers).collect()))
    }
}

/// SplitMix64 (Steele, Lea and Flood, 2014): sufficient for sampling, and identical on every machine.
struct SplitMix(u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}
