//! Keyed records. Each key is encoded and hashed once, and its hash determines the partition.

use millpond_connector::Legacy;
use millpond_connector::codec::KeyCodec;
use millpond_state::hash;
use std::any::TypeId;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::bucket::Bucket;
use super::combine::{Block, CombineTable};
use super::{Compute, Exchange, Feed, Out, Rdd, filled, in_chunks};
use crate::compute::exec::{Task, blame, pulsing};
use millpond_connector::controls::seeded;
use millpond_connector::error::{Error, Result};

/// A type that can be a key: anything that serde can serialize and deserialize.
///
/// A key is identified by its encoded bytes: two keys are equal if and only if their bytes are, in memory and on disk,
/// regardless of `Eq` (H15). Normalise keys first: `-0.0` and `0.0`, or names that differ in case, are different keys.
/// The order of a hash map and the trailing zeros of a decimal do not count.
pub trait Key: Serialize + DeserializeOwned + Send + 'static {}

impl<K: Serialize + DeserializeOwned + Send + 'static> Key for K {}

/// A type that can be state: cloneable, and anything that serde can serialize and deserialize.
pub trait Value: Serialize + DeserializeOwned + Clone + Send + 'static {}

impl<V: Serialize + DeserializeOwned + Clone + Send + 'static> Value for V {}

/// A record in a shuffle, with the hash of its key.
pub(crate) struct Keyed<K, V> {
    pub(crate) hash: u64,
    pub(crate) key: K,
    pub(crate) value: V,
}

pub(crate) type KeyedExchange<K, V> = Exchange<Bucket<Keyed<K, V>>>;

/// Moves all records of a key to the same partition, in record order.
pub(crate) fn shuffle<K: Key, V: Send + 'static>(
    parent: Rdd<'_, (K, V)>,
    label: &Arc<str>,
    of_state: Option<KeyCodec>,
) -> KeyedExchange<K, V> {
    let (shards, partitions) = (parent.env.shards, parent.env.partitions);
    let label = label.clone();
    let partition_of = partition_of_shards(shards, partitions);
    Exchange::new(parent, partitions, move |parent, m, task| {
        let mut buckets: Vec<Bucket<Keyed<K, V>>> = filled(partitions, Bucket::new);
        let (mut hashes, mut checked) = (hash::Hashes::default(), false);
        let codec = of_state.unwrap_or_else(|| key_codec::<K>(&task.legacy));
        parent.op.compute(m, task, &mut |chunk| {
            task.enter_with(&label, chunk.len());
            if let [(key, _), ..] = chunk.as_slice() {
                check_key(&codec, key, &mut checked)?;
            }
            task.trace_keys(&label, chunk.len(), &|index| blame::shown(&chunk[index].0));
            let hashes = hashes.with(&codec, chunk.iter().map(|(key, _)| key)).map_err(bad_key)?;
            for ((key, value), hash) in chunk.into_iter().zip(hashes) {
                let hash = seeded(*hash);
                let partition = usize::from(partition_of[usize::from(hash::shard_of(hash, shards))]);
                buckets[partition].push(Keyed { hash, key, value });
            }
            Ok(())
        })?;
        task.keeps::<Keyed<K, V>>(Bucket::total(&buckets));
        Ok(buckets)
    })
}

/// Returns the partition of each shard. A table avoids a division per record.
fn partition_of_shards(shards: u16, partitions: usize) -> Vec<u16> {
    let partition = |shard: u16| usize::from(shard) * partitions / usize::from(shards);
    (0..shards).map(|shard| partition(shard) as u16).collect()
}

/// Checks that the first key of a task survives a round trip through the codec (H16).
#[inline]
fn check_key<K: Key>(codec: &KeyCodec, key: &K, checked: &mut bool) -> Result<()> {
    if !*checked {
        *checked = true;
        codec.check(key).map_err(bad_key)?;
    }
    Ok(())
}

/// Returns the codec for keys that no state keeps.
pub(super) fn key_codec<K: Key>(legacy: &Legacy) -> KeyCodec {
    let codec = KeyCodec::of::<K>();
    match (legacy.operators.decimal_keys_are_exact, legacy.python.equal_keys_differ) {
        (true, _) => codec.with_exact_decimals(),
        (_, true) => codec,
        _ => codec.with_equal_values(),
    }
}

#[cold]
fn bad_key(error: impl Into<Error>) -> Error {
    error.into().context("a key")
}

/// Combines the values of each key, before and after the shuffle.
pub(crate) struct Combined<K, C, M> {
    exchange: Exchange<CombineTable<K, C>>,
    label: Arc<str>,
    merge: M,
}

impl<'b, K: Key, V: Send + 'static> Rdd<'b, (K, V)> {
    /// Combines the values of each key: `create` for the first value, `add` for further values in the same partition,
    /// and `merge` across partitions in their order. The partition boundaries are fixed by the plan (H13).
    pub(crate) fn combine<C: Send + 'static>(
        self,
        label: &Arc<str>,
        of_state: Option<KeyCodec>,
        create: impl Fn(V) -> C + Send + Sync + 'static,
        add: impl Fn(C, V) -> C + Send + Sync + 'static,
        merge: impl Fn(C, C) -> C + Send + Sync + 'static,
    ) -> Rdd<'b, (K, C)> {
        let env = self.env.clone();
        let (shards, partitions) = (env.shards, env.partitions);
        let inner = label.clone();
        let partition_of = partition_of_shards(shards, partitions);
        let exchange = Exchange::new(self, partitions, move |parent: &Rdd<'static, (K, V)>, m, task| {
            let mut tables: Vec<CombineTable<K, C>> = filled(partitions, CombineTable::new);
            let (mut block, mut checked, add) = (Block::new(), false, pulsing(task.watch(), &add));
            let codec = of_state.unwrap_or_else(|| key_codec::<K>(&task.legacy));
            parent.op.compute(m, task, &mut |chunk| {
                task.enter_with(&inner, chunk.len());
                // Groups hold every value.
                if TypeId::of::<C>() == TypeId::of::<Vec<V>>() {
                    task.keeps::<V>(chunk.len());
                }
                for record in chunk {
                    check_key(&codec, &record.0, &mut checked)?;
                    let partition = |hash| partition_of[usize::from(hash::shard_of(hash, shards))];
                    block.add(&codec, record, partition).map_err(bad_key)?;
                    block.fold_if_full(&mut tables, &create, &add);
                }
                Ok(())
            })?;
            block.fold(&mut tables, &create, &add);
            for table in &tables {
                table.report(task);
            }
            Ok(tables)
        });
        Rdd::new(env, Combined { exchange, label: label.clone(), merge })
    }

    pub(crate) fn reduce_by_key_labelled(
        self,
        label: &Arc<str>,
        f: impl Fn(V, V) -> V + Send + Sync + 'static,
    ) -> Self {
        let f = Arc::new(f);
        let g = f.clone();
        self.combine(label, None, |value| value, move |a, b| f(a, b), move |a, b| g(a, b))
    }

    /// Reduces the values of each key to one: in record order within a partition, then in partition order.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let words =
    ///     BatchContext::new().parallelize([("a", 1), ("b", 1), ("a", 1)].map(|(word, n)| (word.to_owned(), n)), 2);
    /// assert_eq!(words.reduce_by_key(|a, b| a + b).sort_by_key().collect()?, [("a".into(), 2), ("b".into(), 1)]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn reduce_by_key(self, f: impl Fn(V, V) -> V + Send + Sync + 'static) -> Self {
        let label = self.label("reduce_by_key");
        self.reduce_by_key_labelled(&label, f)
    }
}

impl<K, C, M> Compute<(K, C)> for Combined<K, C, M>
where
    K: Key,
    C: Send + 'static,
    M: Fn(C, C) -> C + Send + Sync,
{
    fn feed(&self) -> Feed<'_> {
        Feed::Exchange(&self.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, C)>) -> Result<()> {
        let mut tables = self.exchange.take(partition, task)?.into_iter();
        let Some(mut merged) = tables.next() else { return Ok(()) };
        task.enter(&self.label);
        for table in tables {
            merged.merge(table, &pulsing(task.watch(), &self.merge));
        }
        in_chunks(merged.into_records(), out)
    }

    fn is_idle(&self, _: usize) -> bool {
        self.exchange.is_empty()
    }
}
