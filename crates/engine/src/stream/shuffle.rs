//! `shuffle` and `gather`: move records between the tasks of a cluster.

use std::cell::RefCell;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::output::sink_output;
use super::scope::Scope;
use super::{BatchOutputs, BatchRun, DStream, Node, Output, Route};
use crate::rdd::Key;
use millpond_connector::cluster::{SHARDS, Shuffle, Shuffled};
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::{IntoSink, Records, Sink};
use millpond_connector::time::BatchTime;
use millpond_state::hash;

const _: () = assert!(SHARDS == 256, "a shard fits into a byte");

/// A sink that is boxed already.
pub(super) struct Boxed(pub(super) Box<dyn Sink>);

impl IntoSink for Boxed {
    fn into_sink(self) -> (Box<dyn Sink>, bool) {
        (self.0, false)
    }
}

impl<'g, K: Key, V: Serialize + DeserializeOwned + Send + 'static> DStream<'g, (K, V)> {
    /// Brings all records of a key to the same task of a cluster. Without a cluster, or with a single task, this does nothing.
    ///
    /// In a cluster, each task reads only its share of the input, so the records of a key can be in several tasks. Operators that need
    /// all of them, such as [`fold_state`](Self::fold_state), are refused without a shuffle. Records of a key from the same task keep
    /// their order.
    ///
    /// The records go through the Kafka topic `APPLICATION.NAME`, which is created with a partition for each task. They are written in
    /// the transaction of their batch, and arrive in one of the next batches. To send fewer, combine them first, with
    /// [`reduce_by_key`](Self::reduce_by_key). Each task then sends its own result for a key, so an operator after the shuffle must combine
    /// these again. Otherwise `open` fails.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) {
    /// let counts = lines
    ///     .flat_map(|line| line.split_whitespace().map(String::from).collect::<Vec<_>>())
    ///     .map(|word| (word, 1_u64))
    ///     .reduce_by_key(|a, b| a + b)
    ///     .shuffle("by-word")
    ///     .fold_state("counts", 0, |total, count| total + count);
    /// # counts.print();
    /// # }
    /// ```
    pub fn shuffle(self, name: &str) -> DStream<'g, (K, V)> {
        let graph = self.graph.clone();
        let Some(storage) = graph.cluster() else { return self.in_scope(Scope::WholeKeys) };
        let Shuffle { sink, source } = storage.log.shuffle(name);
        let (scope, upstream) = (self.scope_of_shuffled(), self.in_scope(Scope::Own));
        upstream.sink_encoded(
            &format!("{name}.out"),
            Boxed(sink),
            |pair| serde_json::to_value(pair),
            |(key, value), _, out| encode_by_key(key, value, out),
        );
        graph.add_shuffle(name, source, |_| Route::ByShard).try_map(|record| decode::<K, V>(&record)).in_scope(scope)
    }
}

impl<'g, T: Serialize + DeserializeOwned + Send + 'static> DStream<'g, T> {
    /// Brings all records to the first task of a cluster. Without a cluster, or with a single task, this does nothing.
    ///
    /// Every operator may follow, and runs only in that task. The records travel as in a [`shuffle`](Self::shuffle), so those of one batch
    /// can arrive in several.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(lines: DStream<'_, String>) {
    /// // Each task sends one number instead of its lines.
    /// lines.per_task().count().gather("counts").reduce(|a, b| a + b).print();
    /// # }
    /// ```
    pub fn gather(self, name: &str) -> DStream<'g, T> {
        let graph = self.graph.clone();
        let Some(storage) = graph.cluster() else { return self };
        let Shuffle { sink, source } = storage.log.shuffle(name);
        self.sink_encoded(
            &format!("{name}.out"),
            Boxed(sink),
            |record| serde_json::to_value(record),
            |record, _, out| encode_to_shard(0, record, out),
        );
        graph
            .add_shuffle(name, source, |_| Route::ByShard)
            .try_map(|record| codec::decode::<T>(&record.value))
            .in_scope(Scope::Gathered)
    }

    /// Writes each batch to a sink, and then `trailer`, which is computed after all records.
    pub(super) fn sink_with_trailer<U: Send + 'static>(
        self,
        name: &str,
        sink: Boxed,
        encode: impl Fn(&T, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
        trailer: Arc<dyn Node<U>>,
        encode_trailer: impl Fn(&U, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
    ) {
        let (name, number, _) = self.graph.add_sink(name, sink, &self.upstream);
        let records = sink_output((name.clone(), number), self.node(), encode);
        let trailer = sink_output((name, number), trailer, encode_trailer);
        self.graph.add_output(Box::new(WithTrailer { records, trailer }));
    }
}

struct WithTrailer {
    records: Box<dyn Output>,
    trailer: Box<dyn Output>,
}

impl Output for WithTrailer {
    fn name(&self) -> &str {
        self.records.name()
    }

    fn run(&self, run: &Arc<BatchRun>, outputs: &BatchOutputs) -> Result<()> {
        self.records.run(run, outputs)?;
        self.trailer.run(run, outputs)
    }
}

thread_local! {
    /// Buffers for a key and a value.
    static SCRATCH: RefCell<(Vec<u8>, Vec<u8>)> = const { RefCell::new((Vec::new(), Vec::new())) };
}

/// Appends a pair. The first byte of its key is the shard.
pub(super) fn encode_by_key(key: &impl Serialize, value: &impl Serialize, out: &mut Records) -> Result<()> {
    SCRATCH.with_borrow_mut(|(key_bytes, value_bytes)| {
        key_bytes.clear();
        value_bytes.clear();
        key_bytes.push(0);
        codec::encode(key, key_bytes)?;
        codec::encode(value, value_bytes)?;
        key_bytes[0] = hash::shard_of(hash::key_hash(&key_bytes[1..]), SHARDS) as u8;
        out.push(Some(key_bytes), Some(value_bytes));
        Ok(())
    })
}

/// Appends a value for the task that has a shard.
pub(super) fn encode_to_shard(shard: u8, value: &impl Serialize, out: &mut Records) -> Result<()> {
    SCRATCH.with_borrow_mut(|(_, bytes)| {
        bytes.clear();
        codec::encode(value, bytes)?;
        out.push(Some(&[shard]), Some(bytes));
        Ok(())
    })
}

fn decode<K: DeserializeOwned, V: DeserializeOwned>(record: &Shuffled) -> Result<(K, V)> {
    Ok((decode_key(record)?, codec::decode(&record.value)?))
}

pub(super) fn decode_key<K: DeserializeOwned>(record: &Shuffled) -> Result<K> {
    let key = record.key.get(1..).ok_or_else(|| Error::new(ErrorKind::Program, "a record without a key"))?;
    codec::decode(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_comes_back_as_it_was_and_its_shard_is_that_of_its_state() {
        let mut records = Records::new();
        for number in 0..100_u64 {
            encode_by_key(&format!("key {number}"), &number, &mut records).expect("encoded");
        }
        for (number, record) in (0..).zip(records.iter()) {
            let bytes = |bytes: Option<&[u8]>| bytes.expect("there").to_vec();
            let record = Shuffled { key: bytes(record.key()), value: bytes(record.value()) };
            let pair: (String, u64) = decode(&record).expect("decoded");
            assert_eq!(pair, (format!("key {number}"), number));
            let hash = hash::hash_of(&pair.0).expect("encoded");
            assert_eq!(u16::from(record.key[0]), hash::shard_of(hash, SHARDS));
        }
    }
}
