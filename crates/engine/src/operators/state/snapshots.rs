//! `state_snapshots`: a second stream with all keys and states of an operator after each batch.

use millpond_connector::codec;
use std::any::Any;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_state::Partition;

use super::keyed::AnyKeyed;
use crate::compute::exec::{Stage, Task};
use crate::compute::rdd::{AnyRdd, BoxChunk, Compute, Feed, Key, Out, Rdd, Value, as_type};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use millpond_connector::error::{Error, Result};
use millpond_connector::source::{chunk, chunk_len};

/// Maximum number of encoded bytes that a batch copies for `state_snapshots`, divided evenly between the partitions.
const LIMIT_BYTES: u64 = 256 << 20;

/// The states of one batch, by partition, in chunks. A retry replaces the states of the earlier attempt.
pub(crate) struct Snapshots(Vec<Mutex<Option<Box<dyn Any + Send>>>>);

type Chunks<K, S> = Vec<Vec<(K, S)>>;

impl Snapshots {
    pub(crate) fn new(partitions: usize) -> Arc<Self> {
        Arc::new(Snapshots((0..partitions).map(|_| Mutex::default()).collect()))
    }

    pub(crate) fn set<K: Key, S: Value>(&self, partition: usize, states: Gathered<K, S>) {
        *self.lock(partition) = Some(Box::new(states.chunks));
    }

    fn lock(&self, partition: usize) -> MutexGuard<'_, Option<Box<dyn Any + Send>>> {
        self.0[partition].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Collects the states of one partition.
pub(crate) struct Gathered<K, S> {
    chunks: Chunks<K, S>,
    bytes: u64,
    limit_bytes: u64,
    codec: codec::Codec<S>,
    encoded: Vec<u8>,
    label: Arc<str>,
}

impl<K: Key, S: Value> Gathered<K, S> {
    /// Creates the collection for one of `partitions` partitions of the operator `label`.
    pub(crate) fn new(label: &Arc<str>, partitions: usize) -> Self {
        let limit_bytes = LIMIT_BYTES / partitions.max(1) as u64;
        Gathered {
            chunks: Vec::new(),
            bytes: 0,
            limit_bytes,
            codec: codec::Codec::new(),
            encoded: Vec::new(),
            label: label.clone(),
        }
    }

    /// Adds an encoded key and a copy of its state.
    pub(crate) fn add(&mut self, key: &[u8], state: S) -> Result<()> {
        self.encoded.clear();
        self.codec.encode(&state, &mut self.encoded)?;
        self.bytes += (key.len() + self.encoded.len().max(size_of::<S>())) as u64;
        if self.bytes > self.limit_bytes {
            return Err(Error::configuration(format!(
                "state_snapshots of `{}` copies all states in each batch, and they take more than {} MiB in all, {} MiB in one partition: it is for small \
                 state. Put out of the function what is to be seen",
                self.label,
                LIMIT_BYTES >> 20,
                self.limit_bytes >> 20
            )));
        }
        let key = codec::decode(key)?;
        match self.chunks.last_mut() {
            Some(chunk) if chunk.len() < chunk_len::<(K, S)>() => chunk.push((key, state)),
            _ => {
                let mut new = chunk();
                new.push((key, state));
                self.chunks.push(new);
            }
        }
        Ok(())
    }

    /// Adds all current states of a partition. `of` extracts the state from the stored value.
    pub(crate) fn all<V: Value>(mut self, state: &mut Partition<V>, of: impl Fn(&V) -> &S) -> Result<Self> {
        state.visit_all(|visited| match visited.get() {
            Some(held) => {
                let held = of(held).clone();
                self.add(visited.key(), held)
            }
            None => Ok(()),
        })?;
        Ok(self)
    }
}

impl AnyKeyed {
    /// Returns the operator's `Rdd` of a batch, created by `make`. With snapshots, it is computed once for both
    /// streams.
    pub(crate) fn rdd(
        &self,
        run: &Arc<BatchRun>,
        box_chunk: BoxChunk,
        make: impl FnOnce(Option<Arc<Snapshots>>) -> Result<AnyRdd>,
    ) -> Result<AnyRdd> {
        let Some(&(kept, snapshots)) = self.snapshots.get() else { return make(None) };
        let snapshots = run.once(snapshots, || Ok(Snapshots::new(run.env.partitions)))?;
        let kept = run.once(kept, || Ok(make(Some(snapshots))?.keep_any(box_chunk)))?;
        Ok(Rdd::kept(run.env.clone(), kept))
    }
}

struct SnapshotRdd {
    /// The stages that compute the snapshots.
    stages: Vec<Arc<dyn Stage>>,
    snapshots: Arc<Snapshots>,
}

impl<K: Key + Clone, S: Value> Compute<(K, S)> for SnapshotRdd {
    fn feed(&self) -> Feed<'_> {
        Feed::Own(self.snapshots.0.len())
    }

    fn dependencies(&self) -> Vec<Arc<dyn Stage>> {
        self.stages.clone()
    }

    fn compute(&self, partition: usize, _: &Task, out: &mut Out<'_, (K, S)>) -> Result<()> {
        for index in 0.. {
            let chunk = match self
                .snapshots
                .lock(partition)
                .as_mut()
                .and_then(|kept| as_type::<Chunks<K, S>>(&mut **kept).get(index))
            {
                Some(chunk) => chunk.clone(),
                None => return Ok(()),
            };
            out(chunk)?;
        }
        Ok(())
    }
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Returns a second stream with all keys and their states after each batch, including empty batches. The order is
    /// unspecified. The states of the operator's partition n are in partition n.
    ///
    /// This is for tests and small state: each batch visits every key, and holds a copy of all states in memory until
    /// it is read. A batch fails if its states exceed 256 MiB, encoded. Must be called directly on the result of
    /// `map_with_state` or `update_..._by_key`, with its key and state types; otherwise opening the context fails.
    ///
    /// ```
    /// # use millpond::stream::DStream;
    /// # fn f<'g>(words: DStream<'g, (String, u64)>) -> (DStream<'g, u64>, DStream<'g, (String, u64)>) {
    /// let sums = words.map_with_state("sums", |_time, _word, n, sum| {
    ///     let total = sum.get().copied().unwrap_or(0) + n.unwrap_or(0);
    ///     sum.update(total);
    ///     Some(total)
    /// });
    /// let all = sums.state_snapshots::<String, u64>();
    /// # (sums, all)
    /// # }
    /// ```
    pub fn state_snapshots<K: Key + Clone, S: Value>(&self) -> DStream<'g, (K, S)> {
        self.graph.needs_every_batch();
        let memos = self
            .keyed_state::<K, S>()
            .map(|keyed| *keyed.snapshots.get_or_init(|| (self.graph.next_memo(), self.graph.next_memo())));
        let (_, memo) = memos.unwrap_or_else(|error| {
            self.graph.fail(format!("state_snapshots() of `{}`: {error}", self.label));
            (0, 0)
        });
        let label: Arc<str> = format!("{}.state_snapshots", self.label).into();
        let node = self.node();
        DStream::new(self.graph.clone(), label, self.as_upstream(), move |run| {
            let stages = node.rdd(run)?.op.dependencies();
            let snapshots = run.once(memo, || Ok(Snapshots::new(run.env.partitions)))?;
            Ok(Rdd::new(run.env.clone(), SnapshotRdd { stages, snapshots }))
        })
    }
}
