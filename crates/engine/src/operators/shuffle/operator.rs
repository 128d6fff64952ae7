//! `shuffle` and `gather`: move records between the tasks of a cluster.

use std::cell::RefCell;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::inbox::Route;
use crate::compute::rdd::{Key, Untyped};
use crate::graph::output::{BatchOutputs, Output};
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::graph::stream::{DStream, Node};
use crate::operators::output::{EncodeChunk, sink_output};
use millpond_connector::cluster::{SHARDS, Shuffle, Shuffled, TaskStorage};
use millpond_connector::codec::{self, Codec, KeyCodec, Shaped};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::sink::{IntoSink, Records, Sink};
use millpond_connector::time::BatchTime;
use millpond_state::hash;

const _: () = assert!(SHARDS == 256, "a shard fits into a byte");

/// A sink that is boxed already.
pub(crate) struct Boxed(pub(crate) Box<dyn Sink>);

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
    /// the transaction of their batch, and arrive together in one of the next batches, also with those of other shuffles. To send fewer,
    /// combine them directly before, with [`reduce_by_key`](Self::reduce_by_key). The shuffle merges the results of the tasks with the same
    /// function. They can arrive in different batches, so state, a window or another reduction must follow. Otherwise `open` fails.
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
        let name = &graph.first_name(name);
        let Shuffle { sink, source } = storage.log.shuffle(name);
        let (outgoing, merge, retracts) = (self.outgoing(storage.task.count), self.merge.clone(), self.retracts);
        let (scope, upstream) = (self.scope_of_shuffled(), self.in_scope(Scope::Own));
        let (wire, keys) = (Wire::new(), graph.key_type::<K>(name));
        let (of_reader, sent_by) = (keys.codec(), keys.clone());
        upstream.sink_encoded(
            &format!("{name}.out"),
            Boxed(sink),
            |pair| serde_json::to_value(pair),
            move |(key, value), _, out| wire.by_key(&keys.codec(), key, &(), value, out),
        );
        let mut received = graph.add_shuffle(name, source, |_| Route::ByShard, outgoing).divisible(true);
        received.lineage.keys = Some(sent_by);
        let pairs = received.try_map(move |record| wire.pair(&of_reader, &record.key, &record.value));
        let pairs = if retracts { pairs } else { pairs.screened(name) };
        let Some(merge) = merge.filter(|_| scope != Scope::WholeKeys) else { return pairs.in_scope(scope) };
        graph.needs_batches(&pairs.lineage);
        let merged =
            pairs.cast().apply_boxed("merge", Box::new(move |pairs, label, run| merge(pairs, label, run))).cast();
        merged.in_scope(scope)
    }
}

impl<'g, T: Serialize + DeserializeOwned + Send + 'static> DStream<'g, T> {
    /// Brings all records to the first task of a cluster. Without a cluster, or with a single task, this does nothing.
    ///
    /// Every operator may follow, and runs only in that task. The records travel as in a [`shuffle`](Self::shuffle). If they are
    /// results, such as those of a window, a `transform` or a reduction gets those of all tasks for one batch time together.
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
        let name = &graph.first_name(name);
        let (wire, retracts) = (Wire::new(), self.retracts);
        let encode = self
            .encoder(|record| serde_json::to_value(record), move |record, _, out| wire.to_shard(0, &(), record, out));
        let received = self.cast().send(storage, name, 1, encode, |_| Route::ByShard).divisible(true);
        let records = received.try_map(move |record| wire.value(&record.value));
        if retracts { records } else { records.screened(name) }.in_scope(Scope::Gathered)
    }

    /// Writes each batch to a sink, and then `trailer`, which is computed after all records.
    pub(crate) fn sink_with_trailer<U: Send + 'static>(
        self,
        name: &str,
        sink: Boxed,
        encode: impl Fn(&T, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
        trailer: Node<U>,
        encode_trailer: impl Fn(&U, BatchTime, &mut Records) -> Result<()> + Send + Sync + 'static,
    ) {
        let (name, number, _) = self.graph.add_sink(name, sink.into_sink(), &self.upstream);
        self.graph.note_steps(&name, &mut self.lineage.clone());
        let records = sink_output((name.clone(), number), self.node(), encode);
        let trailer = sink_output((name, number), trailer, encode_trailer);
        self.graph.add_output(Box::new(WithTrailer { records, trailer }));
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(StreamRouting)]
impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Says whether later records can take earlier ones back. If so, none becomes a dead letter in a `shuffle` or a `gather`
    /// that directly follows.
    pub fn retracting(self, retracts: bool) -> Self {
        DStream { retracts, ..self }
    }

    /// Says that an earlier shuffle or gather has brought the records of each key to this task, and that the next operator can take
    /// them in any batches. It then waits for no other task.
    pub fn with_whole_keys(self) -> Self {
        if self.scope == Scope::Gathered { self } else { self.in_scope(Scope::WholeKeys).divisible(false) }
    }
}

impl<'g> DStream<'g, Untyped> {
    /// Sends the records through the shuffle `name` to the first `readers` tasks. Returns those that this task receives.
    pub(crate) fn send(
        self,
        storage: &TaskStorage,
        name: &str,
        readers: u32,
        encode: Box<EncodeChunk>,
        route: fn(&Shuffled) -> Route,
    ) -> DStream<'g, Shuffled> {
        let Shuffle { sink, source } = storage.log.shuffle(name);
        let (graph, outgoing, sink) = (self.graph(), self.outgoing(readers), Boxed(sink));
        self.sink_any(&format!("{name}.out"), sink.takes_tombstones(), sink.into_sink(), encode);
        graph.add_shuffle(name, source, route, outgoing)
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
    /// Buffers for a key, an encoded value, and that value with its shape.
    static SCRATCH: RefCell<[Vec<u8>; 3]> = const { RefCell::new([const { Vec::new() }; 3]) };
}

/// Writes and reads the records of a shuffle. The first byte of a key is its shard. A value has a head of the engine's own, and
/// then the program's value with its shape.
pub(crate) struct Wire<V>(Codec<V>);

impl<V> Clone for Wire<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Wire<V> {}

impl<V: Serialize + DeserializeOwned> Wire<V> {
    pub(crate) fn new() -> Self {
        Wire(Codec::new())
    }

    /// Writes a record for the task that has its key. Equal keys, such as 1.5 and 1.50, have the same shard, and each arrives as it is.
    pub(crate) fn by_key(
        self,
        keys: &KeyCodec,
        key: &impl Serialize,
        head: &impl Serialize,
        value: &V,
        out: &mut Records,
    ) -> Result<()> {
        self.write(Some(keys), head, value, out, |bytes| {
            keys.encode(key, bytes)?;
            keys.check_encoded(&bytes[1..])?;
            let shard = hash::shard_of(hash::key_hash(&bytes[1..]), SHARDS) as u8;
            if !keys.is_bincode() {
                bytes.truncate(1);
                keys.encode_as_written(key, bytes)?;
            }
            Ok(shard)
        })
    }

    /// Writes a record without a key.
    pub(crate) fn to_shard(self, shard: u8, head: &impl Serialize, value: &V, out: &mut Records) -> Result<()> {
        self.write(None, head, value, out, |_| Ok(shard))
    }

    /// Like `to_shard`, with a note in place of a key.
    pub(crate) fn with_note(
        self,
        shard: u8,
        note: Option<&impl Serialize>,
        value: &V,
        out: &mut Records,
    ) -> Result<()> {
        self.write(None, &(), value, out, |bytes| {
            note.map_or(Ok(()), |note| codec::encode(note, bytes)).map(|()| shard)
        })
    }

    fn write(
        self,
        keys: Option<&KeyCodec>,
        head: &impl Serialize,
        value: &V,
        out: &mut Records,
        append_key: impl FnOnce(&mut Vec<u8>) -> Result<u8>,
    ) -> Result<()> {
        SCRATCH.with_borrow_mut(|buffers| {
            buffers.iter_mut().for_each(Vec::clear);
            let [key, encoded, whole] = buffers;
            key.push(0);
            key[0] = append_key(key)?;
            codec::encode(head, whole)?;
            self.0.encode_stable(value, encoded)?;
            Shaped::write(keys.map(KeyCodec::shape), self.0.shape(), encoded, whole)?;
            out.push(Some(key), Some(whole));
            Ok(())
        })
    }

    /// Reads what follows the head of a record without a key.
    pub(crate) fn value(self, value: &[u8]) -> Result<V> {
        Shaped::open(value)?.read(&self.0).map_err(with_way_out)
    }

    /// Like `value`, for a record with a key.
    pub(crate) fn pair<K: DeserializeOwned>(self, keys: &KeyCodec, key: &[u8], value: &[u8]) -> Result<(K, V)> {
        let key = key.get(1..).ok_or_else(|| Error::new(ErrorKind::Program, "a record without a key"))?;
        let shaped = Shaped::open(value)?;
        shaped.check_key(keys.shape()).and_then(|()| keys.check_whole(key)).map_err(with_way_out)?;
        Ok((codec::decode(key)?, shaped.read(&self.0).map_err(with_way_out)?))
    }
}

#[cold]
fn with_way_out(error: Error) -> Error {
    let message = format!(
        "{error:#}. Go back to the former type for the shuffle, and convert the records with `map` before and after it"
    );
    Error::new(error.kind(), message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_comes_back_as_it_was_and_its_shard_is_that_of_its_state() {
        let (wire, keys, mut records) = (Wire::new(), KeyCodec::of::<String>(), Records::new());
        for number in 0..100_u64 {
            wire.by_key(&keys, &format!("key {number}"), &(), &number, &mut records).expect("encoded");
        }
        for (number, record) in (0..).zip(records.iter()) {
            let (key, value) = record.key().zip(record.value()).expect("there");
            let pair: (String, u64) = wire.pair(&keys, key, value).expect("decoded");
            assert_eq!(pair, (format!("key {number}"), number));
            let hash = hash::hash_of(&pair.0).expect("encoded");
            assert_eq!(u16::from(key[0]), hash::shard_of(hash, SHARDS));
        }
    }

    #[test]
    fn a_record_has_its_shape_and_another_type_is_refused() {
        let (keys, mut records) = (KeyCodec::of::<u32>(), Records::new());
        Wire::new().by_key(&keys, &4_u32, &(), &10_u64, &mut records).expect("encoded");
        let record = records.iter().next().expect("there");
        let (key, value) = record.key().zip(record.value()).expect("there");
        assert_eq!(value, b"\xFF\xC1mshap\x01\x03u32\x03u64\x0A");
        let error = Wire::<i64>::new().pair::<u32>(&keys, key, value).expect_err("it would be 5").to_string();
        assert!(error.contains("a record was written as u64, the code now wants i64"), "{error}");
        let error = Wire::<u64>::new().pair::<i32>(&KeyCodec::of::<i32>(), key, value).expect_err("it would be 2");
        assert!(error.to_string().contains("a key was written as u32"), "{error}");
        assert_eq!(Wire::<u64>::new().pair(&keys, key, &[10]).ok(), Some((4_u32, 10)), "a record without a shape");
    }
}
