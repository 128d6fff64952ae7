//! Global state: one value for a whole stream, which the records of any stream can read. Models are built on it.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use millpond_state::{Partition, Slot, hash};

use super::{KeyedState, Readable};
use crate::compute::rdd::{Rdd, RddEnv, Value};
use crate::graph::ANY_SLIDE;
use crate::graph::output::{BatchOutputs, Output};
use crate::graph::run::BatchRun;
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::time::BatchTime;

pub(crate) const KIND: &str = "global_state";

/// Returns a value that is computed once per batch.
type OfBatch<V> = Arc<dyn Fn(&Arc<BatchRun>) -> Result<V> + Send + Sync>;

/// The value of [`DStream::global_state`].
pub struct GlobalState<'g, S> {
    /// The value that readers see.
    visible: OfBatch<Arc<S>>,
    /// The new value, if the batch changes it.
    changed: OfBatch<Option<Arc<S>>>,
    /// The operator's own stream, which carries its settings.
    stream: DStream<'g, S>,
}

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Keeps one value for the whole stream. For each batch, `update` receives the value and the
    /// records, and returns the new value, or `None` to keep it. An error fails the batch.
    ///
    /// The value is updated even if nothing reads it. It is stored under the key `()`, and cloned for each batch, so put large
    /// parts that rarely change into an `Arc`. `description` is as for [`named`](Self::named). In a cluster, the operator must
    /// follow [`gather`](Self::gather) or [`per_task`](Self::per_task).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(bids: DStream<'_, u64>) {
    /// let highest = bids.clone().global_state("highest", "maximum", 0, |highest, bids, _time| {
    ///     let by_partition = bids.fold(|_| 0, |max, bids| *max = bids.iter().copied().fold(*max, u64::max))?;
    ///     Ok(by_partition.into_iter().max().filter(|max| *max > **highest))
    /// });
    /// highest.changes().print();
    /// # }
    /// ```
    pub fn global_state<S: Value + Sync>(
        self,
        name: &str,
        description: &str,
        initial: S,
        update: impl Fn(&Arc<S>, &mut BatchRecords<T>, BatchTime) -> Result<Option<S>> + Send + Sync + 'static,
    ) -> GlobalState<'g, S> {
        let input = self.needs_all_records(name);
        let graph = input.graph.clone();
        if input.scope == Scope::Gathered {
            input.needs_whole_keys(name);
        }
        graph.check_description(name, description);
        let name = graph.name(name, KIND, description, &input.upstream);
        graph.set_slide_ms(&name, ANY_SLIDE);
        let keyed = KeyedState::<(), S>::new(name.clone(), KIND, graph.key_type::<()>(&name), None);
        graph.add_operator(keyed.clone());
        graph.add_readable(Readable::new::<(), S>(&name, keyed.clone(), &keyed.access));

        // The update reads this first, so readers get the old value in whatever order the outputs run.
        let (memo, state) = (graph.next_memo(), keyed.clone());
        let before: OfBatch<Arc<S>> = Arc::new(move |run| {
            run.once(memo, || {
                let (partition, slot) = lock(&state, &run.env)?;
                match partition.get(slot) {
                    Some(value) => Ok(Arc::new(value.clone())),
                    None => store((partition, slot), initial.clone()),
                }
            })
        });
        let (memo, state, label) = (graph.next_memo(), keyed.clone(), name.clone());
        let (node, slide_ms, visible) = (input.node(), input.slide_ms, before.clone());
        let outside = graph.outside();
        let is_elsewhere = graph.is_elsewhere(&input.scope);
        let changed: OfBatch<Option<Arc<S>>> = Arc::new(move |run| {
            if is_elsewhere || !run.env.is_slide(slide_ms) {
                return Ok(None);
            }
            run.once(memo, || {
                let (old, unread) = (before(run)?, Some(node.rdd(run)?));
                let mut records = BatchRecords {
                    unread,
                    kept: None,
                    env: run.env.clone(),
                    label: label.clone(),
                    outside: outside.clone(),
                };
                let new = update(&old, &mut records, run.env.batch)?;
                // Keyed state upstream must advance even if the function has not read the records.
                records.keep()?;
                new.map(|new| store(lock(&state, &run.env)?, new)).transpose()
            })
        });
        graph.sees_batches();
        graph.add_output(Box::new(Update { name: name.clone(), changed: changed.clone() }));

        let (upstream, of_batch) = (input.as_upstream().operator(name.clone()), changed.clone());
        let mut stream = DStream::new(graph, name, upstream, move |run| {
            let new = of_batch(run)?.map(|new| vec![S::clone(&new)]);
            Ok(Rdd::of_partitions(run.env.clone(), new.into_iter().collect()))
        });
        stream.set_operator(keyed);
        GlobalState { visible, changed, stream }
    }

    /// Maps chunks of records together with a global state, as it was after the previous batch. An error fails the task.
    ///
    /// The result for a record must not depend on the other records of its chunk, because another
    /// attempt may cut other chunks.
    ///
    /// ```
    /// # use millpond::{prelude::*, stream::GlobalState};
    /// # fn f<'g>(bids: DStream<'g, u64>, highest: GlobalState<'g, u64>) {
    /// bids.with_global_state(&highest, |highest, bids| Ok(bids.into_iter().filter(|bid| *bid > **highest).collect())).print();
    /// # }
    /// ```
    pub fn with_global_state<S: Value + Sync, U: Send + 'static>(
        mut self,
        state: &GlobalState<'g, S>,
        f: impl Fn(&Arc<S>, Vec<T>) -> Result<Vec<U>> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let name = &state.stream.label;
        if state.stream.scope == Scope::Gathered && self.scope != Scope::Gathered {
            self.graph.fail(format!(
                "`{name}` is only in the first task of this cluster, but `{}` reads it in every task. Add a line before that: \
                 .gather(\"all\")",
                self.label
            ));
        }
        self.upstream.push(name.clone());
        let (visible, f) = (state.visible.clone(), Arc::new(f));
        self.divisible(false).apply(&format!("with({name})"), move |rdd, label, run| {
            let (value, f) = (visible(run)?, f.clone());
            Ok(rdd.narrow(label, move |chunk, out| {
                let made = f(&value, chunk)?;
                if made.is_empty() { Ok(()) } else { out(made) }
            }))
        })
    }
}

impl<'g, S: Value + Sync> GlobalState<'g, S> {
    /// Returns a stream with the new value in each batch that changes it. [`served`](DStream::served),
    /// [`hidden`](DStream::hidden) and [`schema`](DStream::schema) can follow, and apply to the state.
    pub fn changes(&self) -> DStream<'g, S> {
        let mut changes = self.stream.clone();
        changes.operator.clone_from(&self.stream.operator);
        changes
    }

    /// Also updates the value for each batch that was missed during downtime. By default, those may be skipped.
    ///
    /// ```
    /// # fn f(lines: millpond::DStream<'_, String>) {
    /// lines.global_state("batches", "count", 0_u64, |batches, _, _| Ok(Some(**batches + 1))).every_batch();
    /// # }
    /// ```
    pub fn every_batch(self) -> Self {
        self.stream.graph.needs_every_batch();
        self
    }

    /// Lets readers that you add from now on see the value after the update of their own batch.
    ///
    /// ```
    /// # use millpond::{prelude::*, stream::GlobalState};
    /// # fn f<'g>(bids: DStream<'g, u64>, highest: GlobalState<'g, u64>) {
    /// let highest = highest.updated();
    /// bids.with_global_state(&highest, |highest, bids| Ok(bids.iter().map(|bid| **highest - bid).collect())).print();
    /// # }
    /// ```
    pub fn updated(mut self) -> Self {
        let (before, changed) = (self.visible, self.changed.clone());
        self.visible = Arc::new(move |run| changed(run)?.map_or_else(|| before(run), Ok));
        self
    }
}

/// Methods of `GlobalState` for extensions.
#[easy_ext::ext(ReplicatedState)]
impl<'g, S: Value + Sync> GlobalState<'g, S> {
    /// Declares that all tasks compute the same value, from a source for every task that nothing else reads. A rescale then gives each
    /// task the value and the position of the first, and copies the files with this prefix. `retired` is its source outside of a
    /// cluster. It is public for deployed models.
    pub fn replicated(self, source: &str, retired: &str, file_prefix: &str) -> Self {
        self.stream.graph.with_program(|parts| {
            parts.state.replicated.extend([self.stream.label.clone(), source.into()]);
            parts.state.retired.push(retired.into());
            parts.state.shared_files.push(file_prefix.into());
        });
        self
    }
}

impl<S> fmt::Debug for GlobalState<'_, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GlobalState({})", self.stream.label)
    }
}

/// Locks the partition of the key `()`, whose encoding is empty, and loads the value.
fn lock<S: Value>(state: &KeyedState<(), S>, env: &RddEnv) -> Result<(Partition<S>, Slot)> {
    let hash = hash::key_hash(&[]);
    let mut partition = state.plain()?.partition(hash::partition_of(hash, env.shards, env.partitions));
    let slot = partition.slot(hash, &[]);
    partition.load_misses()?;
    Ok((partition, slot))
}

/// Stores a value. This is no task, so nothing undoes it: a batch that fails later recovers from the checkpoint.
fn store<S: Value>((mut partition, slot): (Partition<S>, Slot), value: S) -> Result<Arc<S>> {
    partition.put(slot, Some(value.clone()));
    partition.commit_task()?;
    Ok(Arc::new(value))
}

/// Runs the update in every batch.
struct Update<S> {
    name: Arc<str>,
    changed: OfBatch<Option<Arc<S>>>,
}

impl<S> Output for Update<S> {
    fn name(&self) -> &str {
        &self.name
    }

    fn run(&self, run: &Arc<BatchRun>, _: &BatchOutputs) -> Result<()> {
        (self.changed)(run).map(drop)
    }
}

/// The chunks of a partition. The lock spares records from being `Sync`.
type Chunks<T> = Mutex<Vec<Vec<T>>>;

/// The records of one batch, for the function of [`DStream::global_state`].
pub struct BatchRecords<T> {
    unread: Option<Rdd<'static, T>>,
    kept: Option<Arc<Vec<Chunks<T>>>>,
    env: Arc<RddEnv>,
    label: Arc<str>,
    outside: Arc<crate::operators::calls::CallBook>,
}

impl<T: Send + 'static> BatchRecords<T> {
    /// Computes the records and keeps them in memory, so that you can fold them more than once. Does nothing after a fold.
    ///
    /// ```
    /// # fn f(records: &mut millpond::stream::BatchRecords<f64>) -> millpond::Result<()> {
    /// records.keep()?;
    /// let counts = records.fold(|_| 0, |count, chunk| *count += chunk.len())?;
    /// let sums = records.fold(|_| 0.0, |sum, chunk| chunk.iter().for_each(|x| *sum += x))?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If a task fails.
    pub fn keep(&mut self) -> Result<()> {
        if let Some(rdd) = self.unread.take() {
            self.kept = Some(Arc::new(rdd.run(|rdd, partition, task| rdd.chunks(partition, task).map(Mutex::new))?));
        }
        Ok(())
    }

    /// Folds each partition in a task, and returns the results in the order of the partitions. `begin` receives the number of the
    /// partition. `add` receives its records in order, in chunks whose boundaries must not affect the result.
    ///
    /// ```
    /// # fn f(records: &mut millpond::stream::BatchRecords<f64>) -> millpond::Result<()> {
    /// let count: usize = records.fold(|_| 0, |count, chunk| *count += chunk.len())?.into_iter().sum();
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If a task fails, or at a second call without [`keep`](Self::keep).
    pub fn fold<P: Send + 'static>(
        &mut self,
        begin: impl Fn(usize) -> P + Send + Sync + 'static,
        add: impl Fn(&mut P, &[T]) + Send + Sync + 'static,
    ) -> Result<Vec<P>> {
        let label = self.label.clone();
        if let Some(rdd) = self.unread.take() {
            return rdd.run(move |rdd, partition, task| {
                task.enter(&label);
                let mut folded = begin(partition);
                rdd.op.compute(partition, task, &mut |chunk| {
                    task.enter_with(&label, chunk.len());
                    add(&mut folded, &chunk);
                    Ok(())
                })?;
                Ok(folded)
            });
        }
        let Some(kept) = self.kept.clone() else {
            return Err(Error::new(ErrorKind::Program, format!("`{label}` folds a batch twice: call keep() first")));
        };
        Rdd::<T>::nothing(self.env.clone()).run_some(kept.len(), move |_, partition, task| {
            task.enter(&label);
            let mut folded = begin(partition);
            let chunks = kept[partition].lock().unwrap_or_else(PoisonError::into_inner);
            chunks.iter().for_each(|chunk| add(&mut folded, chunk));
            Ok(folded)
        })
    }
}

/// Methods of `BatchRecords` for extensions.
#[easy_ext::ext(BatchChoice)]
impl<T: Send + 'static> BatchRecords<T> {
    /// Returns what the program has chosen for this batch, which its next attempt gets again.
    /// `choose` gets the choice of an earlier attempt, and false if a reader of state may have seen
    /// the batch.
    pub fn choice(&self, choose: impl FnOnce(Option<&[u8]>, bool) -> Option<Vec<u8>>) -> Result<Option<Vec<u8>>> {
        Ok(self.outside.choice(&self.label, self.env.batch, choose)?.map(Vec::from))
    }
}

impl<T> fmt::Debug for BatchRecords<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BatchRecords({}, batch {})", self.label, self.env.batch)
    }
}
