//! `group_by_key`. If keyed state follows, the records cross only the exchange of that, and are grouped after it.

use std::any::Any;
use std::sync::Arc;

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;

use super::combine::CombineTable;
use super::{AnyExchange, Bucket, Compute, Feed, Key, Keyed, KeyedExchange, Out, Rdd, shuffle, unboxed};
use crate::compute::exec::Task;

/// The records on their way to the partitions of a state.
pub(crate) trait Shuffled<K, V>: Send + Sync {
    fn exchange(&self) -> &Arc<AnyExchange>;

    /// Takes the records of a partition, in order.
    fn records(&self, partition: usize, task: &Task) -> Result<Vec<Bucket<Keyed<K, V>>>>;

    /// Shows the keys of the records that no task has taken, unless there are more than `limit`.
    fn few_keys(&self, limit: usize, each: &mut dyn FnMut(&K));
}

/// Like [`shuffle`], for a state with this codec.
pub(crate) fn shuffle_to_state<K: Key, V: Send + 'static>(
    parent: Rdd<'_, (K, V)>,
    label: &Arc<str>,
    codec: KeyCodec,
) -> Box<dyn Shuffled<K, V>> {
    parent.op.shuffled(label, codec).map_or_else(|| Box::new(shuffle(parent, label, Some(codec))) as _, unboxed)
}

impl<K: Key, V: Send + 'static> Shuffled<K, V> for KeyedExchange<K, V> {
    fn exchange(&self) -> &Arc<AnyExchange> {
        self
    }

    fn records(&self, partition: usize, task: &Task) -> Result<Vec<Bucket<Keyed<K, V>>>> {
        self.take(partition, task)
    }

    fn few_keys(&self, limit: usize, each: &mut dyn FnMut(&K)) {
        let mut records = 0;
        self.peek(&mut |bucket| records += bucket.len());
        if records <= limit {
            self.peek(&mut |bucket| bucket.pieces().flatten().for_each(|record| each(&record.key)));
        }
    }
}

/// Gives its reader one record for each key, in the order in which the keys first occurred.
struct Grouping<K, V>(KeyedExchange<K, V>);

impl<K: Key, V: Send + 'static> Shuffled<K, Vec<V>> for Grouping<K, V> {
    fn exchange(&self) -> &Arc<AnyExchange> {
        &self.0
    }

    fn records(&self, partition: usize, task: &Task) -> Result<Vec<Bucket<Keyed<K, Vec<V>>>>> {
        let records = Bucket::all_pieces(self.0.take(partition, task)?).into_iter().flatten();
        let (mut table, mut groups) = (CombineTable::new(), Bucket::new());
        table.fold_all(
            task,
            records.map(|Keyed { hash, key, value }| (key, (hash, value))),
            &|(hash, value)| (hash, vec![value]),
            &|(hash, values), (_, value)| (hash, pushed(values, value)),
        )?;
        table.into_records().for_each(|(key, (hash, value))| groups.push(Keyed { hash, key, value }));
        Ok(vec![groups])
    }

    fn few_keys(&self, limit: usize, each: &mut dyn FnMut(&K)) {
        self.0.few_keys(limit, each);
    }
}

fn pushed<V>(mut values: Vec<V>, value: V) -> Vec<V> {
    values.push(value);
    values
}

struct Groups<K, V> {
    records: Rdd<'static, (K, V)>,
    groups: Rdd<'static, (K, Vec<V>)>,
}

impl<K: Key, V: Send + 'static> Compute<(K, Vec<V>)> for Groups<K, V> {
    fn feed(&self) -> Feed<'_> {
        Feed::Parent(&*self.groups.op)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, Vec<V>)>) -> Result<()> {
        self.groups.op.compute(partition, task, out)
    }

    fn is_idle(&self, partition: usize) -> bool {
        self.groups.op.is_idle(partition)
    }

    fn shuffled(&self, label: &Arc<str>, codec: KeyCodec) -> Option<Box<dyn Any>> {
        let groups: Box<dyn Shuffled<K, Vec<V>>> =
            Box::new(Grouping(shuffle(self.records.clone(), label, Some(codec))));
        Some(Box::new(groups))
    }
}

impl<'b, K: Key, V: Send + 'static> Rdd<'b, (K, V)> {
    /// Collects all values of each key, in record order.
    ///
    /// ```
    /// # use millpond::BatchContext;
    /// let numbers = BatchContext::new().parallelize([(1, "x"), (2, "y"), (1, "z")], 2);
    /// assert_eq!(numbers.group_by_key().sort_by_key().collect()?, [(1, vec!["x", "z"]), (2, vec!["y"])]);
    /// # Ok::<(), millpond::Error>(())
    /// ```
    pub fn group_by_key(self) -> Rdd<'b, (K, Vec<V>)> {
        let label = self.label("group_by_key");
        self.group_by_key_labelled(&label, None)
    }

    pub(crate) fn group_by_key_labelled(self, label: &Arc<str>, of_state: Option<KeyCodec>) -> Rdd<'b, (K, Vec<V>)> {
        let append = |mut values: Vec<V>, more| {
            values.extend(more);
            values
        };
        self.combine(label, of_state, |value| vec![value], pushed, append)
    }

    /// Like [`group_by_key`](Self::group_by_key), for a batch that has a single reader.
    pub(crate) fn groups(self, label: &Arc<str>) -> Rdd<'b, (K, Vec<V>)> {
        let (env, records) = (self.env.clone(), self.unbound());
        Rdd::new(env, Groups { groups: records.clone().group_by_key_labelled(label, None), records })
    }
}
