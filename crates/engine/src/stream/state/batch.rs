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
    pub(crate) exchange: KeyedExchange<K, V>,
    pub(crate) opened: Opened,
    pub(crate) held: Held<S>,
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
        self.read_ahead.get_or_init(|| self.opened.states.read_ahead(Box::new(|| self.few_keys())));
        let buckets = self.exchange.take(partition, task)?;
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

    /// Estimates which key has the most records, and how many, if it has about an eighth of them or more.
    fn busiest(&self, buckets: &Records<K, V>) -> Option<(KeyBytes, u64)> {
        let (record, count) = most_frequent(Bucket::total(buckets), &|position| nth(buckets, position).hash)?;
        Some((self.encoded(nth(buckets, record))?, count))
    }

    /// A key that cannot be encoded fails in its own task.
    fn encoded(&self, record: &Keyed<K, V>) -> Option<KeyBytes> {
        KeyBytes::encode_with(&self.keyed.types.keys.codec(), &record.key).ok()
    }

    /// Returns the keys of all partitions; none if there are more than [`READ_AHEAD_RECORDS`].
    fn few_keys(&self) -> Vec<KeyBytes> {
        let (mut records, mut keys) = (0, Vec::new());
        self.exchange.peek(&mut |bucket| records += bucket.len());
        if records <= READ_AHEAD_RECORDS {
            self.exchange.peek(&mut |bucket| {
                for position in 0..bucket.len() {
                    keys.extend(self.encoded(bucket.get(position)));
                }
            });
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
        timeouts: Option<super::Timeouts>,
        compute: impl Fn(KeyedBatch<K, V, S>, &Arc<BatchRun>) -> Result<C> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.combines_whole_keys(name);
        let name = self.graph.name(name, kind, "", &self.upstream);
        let keyed = KeyedState::<K, S>::new(name.clone(), kind, self.graph.key_type::<K>(&name), timeouts);
        self.graph.add_operator(keyed.clone());
        self.graph.add_readable(Readable::new::<K, S>(&name, keyed.clone(), &keyed.access));
        // Other operators have rows beside the state of a key.
        if kind == "map_with_state" || kind.starts_with("update_") {
            super::forget::obey_orders::<K, S>(&self.graph, &name, keyed.any.clone());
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
                    held: keyed.opened()?.held(),
                    keyed: keyed.clone(),
                    snapshots,
                    env: env.clone(),
                    label: name.clone(),
                    due: due.clone(),
                    computed: std::iter::repeat_with(Arc::default).take(env.partitions).collect(),
                    read_ahead: OnceLock::new(),
                };
                Ok(Rdd::new(env, compute(batch, run)?))
            })
        });
        stream.operator = Some(operator);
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
