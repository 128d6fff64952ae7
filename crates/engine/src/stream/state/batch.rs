//! One batch of a keyed stateful operator: the parts that all kinds of operators share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use millpond_state::KeyBytes;
use millpond_state::Measure;

use super::{AnyOperator, ComputeOnce, Held, KeyedState, Opened, Readable, Snapshots};
use crate::exec::Task;
use crate::rdd::{Bucket, Compute, Key, Keyed, KeyedExchange, Rdd, RddEnv, Value, shuffle};
use crate::stream::outside::DueCalls;
use crate::stream::{BatchRun, DStream};
use millpond_connector::error::Result;

/// Maximum number of records of a batch whose states are read ahead. In a larger one, each partition keeps the disk busy.
const READ_AHEAD_RECORDS: usize = 1024;

/// Number of records of a partition among which its busiest key is looked for.
const SAMPLES: usize = 32;

/// The records of a partition, by the task that produced them.
type Records<K, V> = Vec<Bucket<Keyed<K, V>>>;

/// Data shared by the tasks of one batch.
pub(crate) struct KeyedBatch<K, V, S: Value> {
    pub(crate) exchange: Arc<KeyedExchange<K, V>>,
    pub(crate) opened: Opened<S>,
    pub(crate) keyed: Arc<KeyedState<K, S>>,
    /// Receives copies of all states, if `state_snapshots` is used.
    pub(crate) snapshots: Option<Arc<Snapshots<K, S>>>,
    pub(crate) env: Arc<RddEnv>,
    pub(crate) label: Arc<str>,
    pub(in crate::stream) due: DueCalls,
    computed: Vec<Arc<AtomicBool>>,
    read_ahead: OnceLock<()>,
}

impl<K: Key, V: Send + 'static, S: Value> KeyedBatch<K, V, S> {
    /// Starts a partition's task: takes its records and ensures that no other task computes the same state.
    pub(crate) fn begin(&self, partition: usize, task: &Task) -> Result<(ComputeOnce, Records<K, V>)> {
        let once = ComputeOnce::begin(&self.computed[partition], &self.label)?;
        // The other tasks wait here, so all records are still in the exchange.
        self.read_ahead.get_or_init(|| match &self.opened.held {
            Held::Plain(operator) => operator.read_ahead(|| self.few_keys()),
            Held::Timed(operator, _) => operator.read_ahead(|| self.few_keys()),
        });
        let buckets = self.exchange.take(partition, task)?;
        task.enter(&self.label);
        match (&self.opened.held, self.busiest(&buckets)) {
            (_, None) => {}
            (Held::Plain(operator), Some((key, records))) => {
                operator.partition(partition).note(Measure::Records, &key, records)
            }
            (Held::Timed(operator, _), Some((key, records))) => {
                operator.partition(partition).note(Measure::Records, &key, records)
            }
        }
        Ok((once, buckets))
    }

    /// Returns whether the batch was missed, and has no records for the operator and no reader of all states.
    pub(crate) fn is_idle(&self) -> bool {
        self.env.executor.is_catching_up() && self.snapshots.is_none() && self.exchange.is_empty()
    }

    /// Estimates which key has the most records, and how many, if it has about an eighth of them or more.
    fn busiest(&self, buckets: &Records<K, V>) -> Option<(KeyBytes, u64)> {
        let step = Some(buckets.iter().map(Bucket::len).sum::<usize>() / SAMPLES).filter(|step| *step > 0)?;
        // An odd step sees more than one of the keys that take turns.
        let samples = || buckets.iter().flat_map(Bucket::pieces).flatten().step_by(step | 1);
        let (hash, count) = most_frequent(samples().map(|record| record.hash).collect())?;
        let key = &samples().find(|record| record.hash == hash)?.key;
        Some((KeyBytes::encode_with(&self.keyed.types.keys.codec(), key).ok()?, (count * (step | 1)) as u64))
    }

    /// Returns the keys of all partitions; none if there are more than [`READ_AHEAD_RECORDS`].
    fn few_keys(&self) -> Vec<KeyBytes> {
        let (mut records, mut keys) = (0, Vec::new());
        self.exchange.peek(|bucket| records += bucket.len());
        if records <= READ_AHEAD_RECORDS {
            // A key that cannot be encoded fails in its own task.
            let encoded =
                |record: &Keyed<K, V>| KeyBytes::encode_with(&self.keyed.types.keys.codec(), &record.key).ok();
            self.exchange.peek(|bucket| keys.extend(bucket.pieces().flatten().filter_map(encoded)));
        }
        keys
    }
}

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Creates the stream of a named keyed operator. `compute` creates the computation of each batch.
    pub(crate) fn keyed_operator<S: Value, U: Send + 'static, C: Compute<U> + 'static>(
        mut self,
        name: &str,
        kind: &'static str,
        timeouts: super::keyed::Timeouts<K, S>,
        compute: impl Fn(KeyedBatch<K, V, S>, &Arc<BatchRun>) -> Result<C> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.combines_whole_keys(name);
        let name = self.graph.name(name, kind, "", &self.upstream);
        let keyed = KeyedState::<K, S>::new(name.clone(), kind, self.graph.key_type::<K>(&name), timeouts);
        self.graph.add_operator(keyed.clone());
        self.graph.add_readable(Readable::new::<K, S>(&name, keyed.clone(), &keyed.access));
        // Other operators have rows beside the state of a key.
        if kind == "map_with_state" || kind.starts_with("update_") {
            super::forget::obey_orders(&self.graph, &name, keyed.clone());
        }
        let due = DueCalls::new::<K>(&self.graph, &name);
        let (node, graph) = (self.node(), self.graph.clone());
        let operator: Arc<dyn AnyOperator> = keyed.clone();
        let upstream = self.as_upstream().operator(name.clone());
        let mut stream = DStream::new(graph, name.clone(), upstream, move |run| {
            keyed.rdd(run, |snapshots| {
                let env = run.env.clone();
                let batch = KeyedBatch {
                    exchange: shuffle(node.rdd(run)?, &name, Some(keyed.types.keys.codec())),
                    opened: keyed.opened()?,
                    keyed: keyed.clone(),
                    snapshots,
                    env: env.clone(),
                    label: name.clone(),
                    due: due.clone(),
                    computed: (0..env.partitions).map(|_| Arc::default()).collect(),
                    read_ahead: OnceLock::new(),
                };
                Ok(Rdd::new(env, compute(batch, run)?))
            })
        });
        stream.operator = Some(operator);
        stream
    }
}

fn most_frequent(mut hashes: Vec<u64>) -> Option<(u64, usize)> {
    hashes.sort_unstable();
    let runs = hashes.chunk_by(u64::eq).map(|run| (run[0], run.len()));
    runs.max_by_key(|(_, count)| *count).filter(|(_, count)| *count >= SAMPLES / 8)
}
