//! One batch of a keyed stateful operator: the parts that all kinds of operators share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use millpond_state::KeyBytes;
use millpond_state::Measure;

use super::initial::Initial;
use super::keyed::AnyKeyed;
use super::{AnyOperator, ComputeOnce, Gathered, KeyType, KeyedState, Opened, Readable, Snapshots, Timeouts};
use crate::compute::exec::Task;
use crate::compute::rdd::{
    AnyExchange, AnyRdd, BoxChunk, Bucket, Compute, Key, Keyed, Rdd, RddEnv, Shuffled, Untyped, Value, box_chunk,
    shuffle_to_state,
};
use crate::graph::Graph;
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::operators::calls::DueCalls;
use millpond_connector::error::Result;

/// Maximum number of records of a batch whose states are read ahead. In a larger one, each partition keeps the disk busy.
const READ_AHEAD_RECORDS: usize = 1024;

/// Number of records of a partition among which its busiest key is looked for.
const SAMPLES: usize = 32;

/// The records of a partition, by the task that produced them.
type Records<K, V> = Vec<Bucket<Keyed<K, V>>>;

/// Data shared by the tasks of one batch.
pub(crate) struct KeyedBatch<K, V, S: Value> {
    pub(crate) exchange: Arc<AnyExchange>,
    input: Box<dyn Shuffled<K, V>>,
    pub(crate) keyed: Arc<KeyedState<K, S>>,
    any: AnyBatch,
}

impl<K, V, S: Value> std::ops::Deref for KeyedBatch<K, V, S> {
    type Target = AnyBatch;

    fn deref(&self) -> &AnyBatch {
        &self.any
    }
}

/// The part of a [`KeyedBatch`] that does not depend on its types.
pub(crate) struct AnyBatch {
    pub(crate) opened: Opened,
    /// Receives copies of all states, if `state_snapshots` is used.
    pub(crate) snapshots: Option<Arc<Snapshots>>,
    pub(crate) env: Arc<RddEnv>,
    pub(crate) label: Arc<str>,
    pub(crate) due: DueCalls,
    computed: Vec<Arc<AtomicBool>>,
    read_ahead: OnceLock<()>,
}

impl AnyBatch {
    /// Claims a partition. The first task also reads the states of `keys` ahead.
    fn claim(&self, partition: usize, keys: &dyn Fn() -> Vec<KeyBytes>) -> Result<ComputeOnce> {
        let once = ComputeOnce::begin(&self.computed[partition], &self.label)?;
        // The other tasks wait here, so all records are still in the exchange.
        self.read_ahead.get_or_init(|| self.opened.states.read_ahead(Box::new(keys)));
        Ok(once)
    }
}

impl<K: Key, V: Send + 'static, S: Value> KeyedBatch<K, V, S> {
    /// Starts a partition's task: takes its records and ensures that no other task computes the same state.
    pub(crate) fn begin(&self, partition: usize, task: &Task) -> Result<(ComputeOnce, Records<K, V>)> {
        let once = self.claim(partition, &|| self.few_keys())?;
        let buckets = self.input.records(partition, task)?;
        task.enter(&self.label);
        if let Some((key, records)) = self.busiest(&buckets) {
            self.opened.states.note(partition, Measure::Records, &key, records);
        }
        Ok((once, buckets))
    }

    /// Returns whether the batch was missed, and has no records for the operator and no reader of all states.
    pub(crate) fn is_idle(&self) -> bool {
        self.env.executor.is_catching_up() && self.snapshots.is_none() && self.exchange.is_empty()
    }

    /// Returns an empty collection for the snapshots of a partition.
    pub(crate) fn gathered(&self) -> Gathered<K, S> {
        Gathered::new(&self.label, self.env.partitions)
    }

    /// Estimates which key has the most records, and how many, if it has about an eighth of them or more.
    fn busiest(&self, buckets: &Records<K, V>) -> Option<(KeyBytes, u64)> {
        let (record, count) = most_frequent(Bucket::total(buckets), &|position| nth(buckets, position).hash)?;
        Some((self.encoded(&nth(buckets, record).key)?, count))
    }

    /// A key that cannot be encoded fails in its own task.
    fn encoded(&self, key: &K) -> Option<KeyBytes> {
        KeyBytes::encode_with(&self.keyed.types.keys.codec(), key).ok()
    }

    /// Returns the keys of all partitions; none if there are more than [`READ_AHEAD_RECORDS`].
    fn few_keys(&self) -> Vec<KeyBytes> {
        let mut keys = Vec::new();
        self.input.few_keys(READ_AHEAD_RECORDS, &mut |key| keys.extend(self.encoded(key)));
        keys
    }
}

/// Adds the state of an operator to a graph, given its name and its kind.
type AddState<K, S> = fn(&Graph<'_>, &Arc<str>, &'static str) -> Arc<KeyedState<K, S>>;

impl<K: Key, S: Value> KeyedState<K, S> {
    /// Adds states of the program, which can have initial values and obey orders to drop them.
    pub(crate) fn add_plain(graph: &Graph<'_>, name: &Arc<str>, kind: &'static str) -> Arc<Self> {
        Self::new(name.clone(), kind, graph.key_type::<K>(name), None).add_to(graph, name).obeying_orders(graph, name)
    }

    /// Like [`add_plain`](Self::add_plain), for states that can have a timeout or timers.
    pub(crate) fn add_timed(graph: &Graph<'_>, name: &Arc<str>, kind: &'static str) -> Arc<Self> {
        let keyed = Self::new(name.clone(), kind, graph.key_type::<K>(name), Some(Timeouts::of::<S>()));
        keyed.add_to(graph, name).obeying_orders(graph, name)
    }

    /// Adds rows of the engine's own. Their operator has further tables, so it must obey orders itself.
    pub(crate) fn add_rows(graph: &Graph<'_>, name: &Arc<str>, kind: &'static str) -> Arc<Self> {
        Self::add_rows_of(graph, name, kind, graph.key_type::<K>(name))
    }

    /// Like [`add_rows`](Self::add_rows), with the keys of another operator.
    pub(crate) fn add_rows_of(graph: &Graph<'_>, name: &Arc<str>, kind: &'static str, keys: Arc<KeyType>) -> Arc<Self> {
        Self::with_initial(name.clone(), kind, keys, None, Initial::refused()).add_to(graph, name)
    }

    fn add_to(self: Arc<Self>, graph: &Graph<'_>, name: &Arc<str>) -> Arc<Self> {
        graph.add_operator(self.clone());
        graph.add_readable(Readable::new::<K, S>(name, self.clone(), &self.access));
        self
    }

    fn obeying_orders(self: Arc<Self>, graph: &Graph<'_>, name: &str) -> Arc<Self> {
        super::forget::obey_orders::<K, S>(graph, name, self.any.clone());
        self
    }
}

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Creates the stream of a named keyed operator. `compute` creates the computation of each batch.
    pub(crate) fn keyed_operator<S: Value, U: Send + 'static, C: Compute<U> + 'static>(
        self,
        name: &str,
        kind: &'static str,
        add_state: AddState<K, S>,
        compute: impl Fn(KeyedBatch<K, V, S>, &Arc<BatchRun>) -> Result<C> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let mut input = self.cast::<Untyped>();
        input.combines_whole_keys(name);
        let name = input.graph.name(name, kind, "", &input.upstream);
        let keyed = add_state(&input.graph, &name, kind);
        let (operator, any, due) = (keyed.clone(), keyed.any.clone(), DueCalls::new::<K>(&input.graph, &name));
        let make: MakeRdd = Box::new(move |records, any, run| {
            let input = shuffle_to_state(records.cast(), &any.label, keyed.types.keys.codec());
            let op = compute(KeyedBatch { exchange: input.exchange().clone(), input, keyed: keyed.clone(), any }, run)?;
            Ok(Rdd::new(run.env.clone(), op).cast())
        });
        input.any_keyed_operator(name, operator, any, due, box_chunk::<U>, make).cast()
    }
}

/// Creates the `Rdd` of an operator from that of its input.
type MakeRdd = Box<dyn Fn(AnyRdd, AnyBatch, &Arc<BatchRun>) -> Result<AnyRdd> + Send + Sync>;

impl DStream<'_, Untyped> {
    fn any_keyed_operator(
        self,
        name: Arc<str>,
        operator: Arc<dyn AnyOperator>,
        keyed: Arc<AnyKeyed>,
        due: DueCalls,
        box_chunk: BoxChunk,
        make: MakeRdd,
    ) -> Self {
        let (node, upstream) = (self.node(), self.as_upstream().operator(name.clone()));
        let mut stream = DStream::new(self.graph, name.clone(), upstream, move |run| {
            keyed.rdd(run, box_chunk, |snapshots| {
                let records = node.rdd(run)?;
                let batch = AnyBatch {
                    opened: keyed.opened()?,
                    snapshots,
                    env: run.env.clone(),
                    label: name.clone(),
                    due: due.clone(),
                    computed: ComputeOnce::flags(run.env.partitions),
                    read_ahead: OnceLock::new(),
                };
                make(records, batch, run)
            })
        });
        stream.set_operator(operator);
        stream
    }
}

fn nth<T>(buckets: &[Bucket<T>], mut position: usize) -> &T {
    for bucket in buckets {
        if position < bucket.len() {
            return bucket.get(position);
        }
        position -= bucket.len();
    }
    unreachable!()
}

/// Returns the position of a record whose hash is the most frequent one in a sample, and its estimated number of records.
fn most_frequent(records: usize, hash_at: &dyn Fn(usize) -> u64) -> Option<(usize, u64)> {
    // An odd step sees more than one of the keys that take turns.
    let step = Some(records / SAMPLES).filter(|step| *step > 0)? | 1;
    let mut samples = Vec::from_iter((0..records).step_by(step).map(|position| (hash_at(position), position)));
    samples.sort_unstable();
    let run = samples.chunk_by(|one, other| one.0 == other.0).max_by_key(|run| run.len())?;
    (run.len() >= SAMPLES / 8).then_some((run[0].1, (run.len() * step) as u64))
}
