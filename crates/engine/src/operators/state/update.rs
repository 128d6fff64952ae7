//! `update_state_by_key`: one call per key and batch, with the key's state and all its new values.

use crate::compute::exec::blame::for_key;
use crate::operators::replacements::GraphReplacements;
use crate::operators::state::updates::InterruptibleValues;
use millpond_connector::codec;
use millpond_connector::remedy::Term;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use millpond_state::KeyBytes;
use millpond_state::{KeyBlock, Partition, Slot, prefetch_key};

use super::updates::{END, Group, Updated, Updates, Values};
use super::{KeyedBatch, KeyedState, StagedState, Times, find};
use crate::compute::exec::Task;
use crate::compute::rdd::{Bucket, Compute, Feed, Key, Keyed, Out, Value};
use crate::graph::stream::DStream;
use crate::operators::calls::json;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::{chunk, chunk_len};
use millpond_connector::time::BatchTime;

/// Checkpoints contain this kind, so it keeps the name that `update_active_by_key` had in version 0.1.
const ACTIVE: &str = "update_touched_by_key";

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Keeps a state per key. For each batch, including empty ones, it calls `f(new values, old state)` once for every
    /// key that has state or new values. Returning `None` removes the key. The output contains every key with its new
    /// state.
    ///
    /// `name` identifies the state in the checkpoint, so do not change it when you edit the code
    /// around it. If a batch touches only a few of many keys,
    /// [`update_active_by_key`](Self::update_active_by_key) is cheaper.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(ones: DStream<'_, (String, u64)>) -> DStream<'_, (String, u64)> {
    /// // Every word so far with its count, after each batch.
    /// ones.update_state_by_key("counts", |ones, count| Some(count.unwrap_or(0) + ones.sum()))
    /// # }
    /// ```
    pub fn update_state_by_key<S: Value>(
        self,
        name: &str,
        f: impl Fn(Values<'_, V>, Option<S>) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)>
    where
        K: Clone,
    {
        self.update_state_by_key_with(name, move |_, _, values, state| f(values, state))
    }

    /// Like [`update_state_by_key`](Self::update_state_by_key), but visits and outputs only keys with new values in the
    /// batch. A removed key has no output, so a compacted topic needs
    /// [`update_active_by_key_with_removals`](Self::update_active_by_key_with_removals).
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(sales: DStream<'_, (String, u64)>) -> DStream<'_, (String, u64)> {
    /// // The total of each shop that sold something in the batch. A shop whose total is 0 is removed.
    /// sales.update_active_by_key("totals", |cents, total| {
    ///     let total = total.unwrap_or(0) + cents.sum();
    ///     (total > 0).then_some(total)
    /// })
    /// # }
    /// ```
    pub fn update_active_by_key<S: Value>(
        self,
        name: &str,
        f: impl Fn(Values<'_, V>, Option<S>) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.update_active_by_key_with(name, move |_, _, values, state| f(values, state))
    }

    /// Folds the values of each key into a state that starts as `initial`. Outputs the keys with new values in the batch, each with its
    /// new state.
    ///
    /// The name identifies the state in checkpoints.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>) -> DStream<'_, (String, u64)> {
    /// words.map(|word| (word, 1)).fold_state("counts", 0, |total, one: u64| total + one)
    /// # }
    /// ```
    pub fn fold_state<S: Value + Sync>(
        self,
        name: &str,
        initial: S,
        f: impl Fn(S, V) -> S + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.graph.accumulates(name);
        self.update_active_by_key(name, move |values, state| {
            Some(values.interruptible().fold(state.unwrap_or_else(|| initial.clone()), &f))
        })
    }

    /// Like [`update_state_by_key`](Self::update_state_by_key), with the batch time and the key:
    /// `f(time, key, new values, old state)`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(visits: DStream<'_, (String, u64)>) -> DStream<'_, (String, BatchTime)> {
    /// // The last visit of each user within a day.
    /// visits.update_state_by_key_with("last", |time, _user, visits, last| {
    ///     let last = if visits.is_empty() { last? } else { time };
    ///     (time.since(last) < minutes(24 * 60)).then_some(last)
    /// })
    /// # }
    /// ```
    pub fn update_state_by_key_with<S: Value>(
        self,
        name: &str,
        f: impl Fn(BatchTime, &K, Values<'_, V>, Option<S>) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.graph.needs_every_batch();
        let f = Arc::new(f);
        let for_others = f.clone();
        let functions = Functions {
            active: Box::new(move |time, updates| {
                updates.apply(|key, values, state| Ok(for_key(key, || f(time, key, values, state))))
            }),
            others: Some(Box::new(move |time, key, state| for_others(time, key, Values::none(), state))),
        };
        self.update(name, "update_state_by_key", functions, |updated| updated.kept)
    }

    /// Like [`update_active_by_key`](Self::update_active_by_key), with the batch time and the key:
    /// `f(time, key, new values, old state)`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(visits: DStream<'_, (String, u64)>) -> DStream<'_, (String, BatchTime)> {
    /// // The first visit of each user.
    /// visits.update_active_by_key_with("first", |time, _user, _visits, first| Some(first.unwrap_or(time)))
    /// # }
    /// ```
    pub fn update_active_by_key_with<S: Value>(
        self,
        name: &str,
        f: impl Fn(BatchTime, &K, Values<'_, V>, Option<S>) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.update_active_by_key_in_chunks(name, move |time, updates| {
            updates.apply(|key, values, state| Ok(for_key(key, || f(time, key, values, state))))
        })
    }

    /// Like [`update_active_by_key`](Self::update_active_by_key), but calls `f` once for about a thousand keys, and lets it fail.
    ///
    /// Use it if updates need something that is expensive to get, such as a lock or an interpreter. The states must not depend on
    /// which keys share a chunk. An error undoes the changes of the task, and fails it.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// use std::sync::{Arc, Mutex};
    ///
    /// # struct Scorer;
    /// # impl Scorer { fn score(&mut self, old: Option<f64>, cents: u64) -> millpond::Result<f64> { Ok(0.0) } }
    /// # fn f(payments: DStream<'_, (String, u64)>, scorer: Arc<Mutex<Scorer>>) -> DStream<'_, (String, f64)> {
    /// payments.update_active_by_key_in_chunks("risks", move |_time, updates| {
    ///     let mut scorer = scorer.lock().expect("no scorer has panicked");
    ///     updates.apply(|_card, cents, risk| scorer.score(risk, cents.sum()).map(Some))
    /// })
    /// # }
    /// ```
    pub fn update_active_by_key_in_chunks<S: Value>(
        self,
        name: &str,
        f: impl Fn(BatchTime, Updates<'_, K, V, S>) -> Result<Updated<K, S>> + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        self.update(name, ACTIVE, Functions { active: Box::new(f), others: None }, |updated| updated.kept)
    }

    /// Like [`update_active_by_key`](Self::update_active_by_key), but also outputs each key whose state it removes, with `None`.
    ///
    /// A Kafka sink writes that as a tombstone. Both operators have the same state, so one can replace the other.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(changes: DStream<'_, (String, i64)>) {
    /// let stock = changes.update_active_by_key_with_removals("stock", |changes, count| {
    ///     Some(count.unwrap_or(0) + changes.sum()).filter(|count| *count > 0)
    /// });
    /// stock.sink("out", KafkaSink::to("kafka:9092", "stock").keyed_json());
    /// # }
    /// ```
    pub fn update_active_by_key_with_removals<S: Value>(
        self,
        name: &str,
        f: impl Fn(Values<'_, V>, Option<S>) -> Option<S> + Send + Sync + 'static,
    ) -> DStream<'g, (K, Option<S>)> {
        self.update_chunks_with_removals(name, move |_, updates| {
            updates.apply(|key, values, state| Ok(for_key(key, || f(values, state))))
        })
    }

    fn update<S: Value, O: Send + 'static>(
        self,
        name: &str,
        kind: &'static str,
        f: Functions<K, V, S>,
        output: Output<K, S, O>,
    ) -> DStream<'g, (K, O)> {
        let (f, scratch) = (Arc::new(f), Arc::new(Scratch::default()));
        let (scope, repeats) = (self.scope.combined(), f.others.is_some());
        let needs_removals = self.graph.with_parts(|parts| parts.removals.omits_removals(name));
        let mut updated = self.keyed_operator(name, kind, KeyedState::add_plain, move |batch, _| {
            Ok(UpdateRdd {
                batch,
                f: f.clone(),
                output,
                scratch: scratch.clone(),
                needs_removals: needs_removals.clone(),
            })
        });
        if repeats {
            updated.lineage.begins_at(&updated.label);
        }
        updated.in_scope(scope).of_results().replacing()
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(ChunkUpdates)]
impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// For the Python package.
    pub fn update_chunks_with_removals<S: Value>(
        self,
        name: &str,
        f: impl Fn(BatchTime, Updates<'_, K, V, S>) -> Result<Updated<K, S>> + Send + Sync + 'static,
    ) -> DStream<'g, (K, Option<S>)> {
        self.update(name, ACTIVE, Functions { active: Box::new(f), others: None }, Updated::with_removals)
    }
}

type UpdateActive<K, V, S> = dyn Fn(BatchTime, Updates<'_, K, V, S>) -> Result<Updated<K, S>> + Send + Sync;
type UpdateOther<K, S> = dyn Fn(BatchTime, &K, Option<S>) -> Option<S> + Send + Sync;
type Output<K, S, O> = fn(Updated<K, S>) -> Vec<(K, O)>;

struct Functions<K, V, S: Value> {
    /// For the keys with new values.
    active: Box<UpdateActive<K, V, S>>,
    /// For all other keys, if the operator visits them.
    others: Option<Box<UpdateOther<K, S>>>,
}

/// Computes the state after a batch from the state before it.
struct UpdateRdd<K, V, S: Value, O> {
    batch: KeyedBatch<K, V, S>,
    f: Arc<Functions<K, V, S>>,
    output: Output<K, S, O>,
    scratch: Arc<Scratch>,
    needs_removals: Arc<AtomicBool>,
}

/// Reusable tables, so that tasks do not grow new ones; at most one per concurrent task.
#[derive(Default)]
struct Scratch {
    free: Mutex<Vec<Groups>>,
}

/// The values of each key of a partition, linked in record order.
#[derive(Default)]
struct Groups {
    /// Indexed by state slot: the number of the key's group plus one, or 0 for a key without new values.
    of_slot: Vec<u32>,
    /// Indexed by group: its slot, its first and its last value.
    groups: Vec<Group>,
    /// The slot of each group.
    slots: Vec<Slot>,
    next: Vec<u32>,
}

impl Scratch {
    fn take(&self) -> Groups {
        self.free.lock().unwrap_or_else(PoisonError::into_inner).pop().unwrap_or_default()
    }

    fn give_back(&self, mut groups: Groups) {
        for slot in groups.slots.drain(..) {
            groups.of_slot[slot.index()] = 0;
        }
        groups.groups.clear();
        groups.next.clear();
        self.free.lock().unwrap_or_else(PoisonError::into_inner).push(groups);
    }
}

impl Groups {
    /// Adds the next value to the key in `slot`. Returns true if it is the key's first value.
    #[inline]
    fn add(&mut self, slot: Slot) -> bool {
        let value = self.next.len() as u32;
        self.next.push(END);
        if slot.index() >= self.of_slot.len() {
            self.of_slot.resize((slot.index() + 1).next_power_of_two(), 0);
        }
        let group = &mut self.of_slot[slot.index()];
        if *group == 0 {
            self.groups.push(Group { first: value, last: value });
            self.slots.push(slot);
            *group = self.groups.len() as u32;
            true
        } else {
            let group = &mut self.groups[*group as usize - 1];
            self.next[group.last as usize] = value;
            group.last = value;
            false
        }
    }
}

impl<K: Key, V: Send + 'static, S: Value, O: Send + 'static> Compute<(K, O)> for UpdateRdd<K, V, S, O> {
    fn feed(&self) -> Feed<'_> {
        Feed::State(&self.batch.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, (K, O)>) -> Result<()> {
        let (once, buckets) = self.batch.begin(partition, task)?;
        let mut groups = self.scratch.take();
        let (state, times) = self.update(partition, task, buckets, &mut groups, out)?;
        self.scratch.give_back(groups);
        task.stage(StagedState { state, times, once });
        Ok(())
    }

    fn is_idle(&self, partition: usize) -> bool {
        self.f.others.is_none() && self.batch.is_idle() && self.batch.opened.has_nothing_due(partition, &self.batch.env)
    }
}

impl<K: Key, V: Send + 'static, S: Value, O> UpdateRdd<K, V, S, O> {
    fn update(
        &self,
        partition: usize,
        task: &Task,
        buckets: Vec<Bucket<Keyed<K, V>>>,
        groups: &mut Groups,
        out: &mut Out<'_, (K, O)>,
    ) -> Result<(Partition<S>, Option<Times>)> {
        let mut state = self.batch.keyed.plain()?.partition(partition);
        let times = self.batch.keyed.begin(&self.batch.opened, &mut state, partition, &self.batch.env)?;
        let count = Bucket::total(&buckets);
        if count >= END as usize {
            return Err(Error::new(
                ErrorKind::Configuration,
                format!("{count} records in one partition of one batch: lower the rate, or raise the partitions"),
            ));
        }
        let mut values = Vec::with_capacity(count);
        // The key of each group, taken from its first record.
        let mut keys = Vec::new();
        let (mut block, mut slots) = (KeyBlock::default(), Vec::with_capacity(KeyBlock::KEYS));
        for piece in Bucket::all_pieces(buckets) {
            let mut records = piece.into_iter();
            while !records.as_slice().is_empty() {
                let rest = records.as_slice();
                find(&mut state, &rest[..rest.len().min(KeyBlock::KEYS)], &mut block, &mut slots)?;
                for (slot, Keyed { key, value, .. }) in slots.drain(..).zip(records.by_ref()) {
                    if groups.add(slot) {
                        keys.push(key);
                    }
                    values.push(Some(value));
                }
            }
        }
        state.load_misses()?;

        let room = chunk_len::<(K, S)>();
        let mut omitted = 0;
        let mut keys = keys.into_iter();
        // When every key is visited, collect them during the visit: changed states may not be readable afterwards.
        let mut gathered = (self.f.others.is_some() && self.batch.snapshots.is_some()).then(|| self.batch.gathered());
        for (number, chunk) in groups.groups.chunks(room).enumerate() {
            // The next operator reads them.
            keys.as_slice().iter().take(chunk.len()).for_each(prefetch_key);
            let updates = Updates {
                groups: chunk,
                slots: &groups.slots[number * room..],
                keys: &mut keys,
                values: &mut values,
                next: &groups.next,
                state: &mut state,
                label: &self.batch.label,
                watch: task.watch(),
            };
            let updated = (self.f.active)(task.batch, updates)?;
            if let Some(gathered) = &mut gathered {
                updated.kept.iter().try_for_each(|(key, updated)| {
                    gathered.add(KeyBytes::encode_with(state.key_codec(), key)?.as_bytes(), updated.clone())
                })?;
            }
            let changed = updated.kept.len() + updated.removed.len();
            let made = (self.output)(updated);
            omitted += changed - made.len();
            if !made.is_empty() {
                out(made)?;
                task.enter(&self.batch.label);
            }
        }
        let mut made = Vec::new();
        if let Some(update) = &self.f.others {
            let touched = |slot: Slot| groups.of_slot.get(slot.index()).is_some_and(|&group| group != 0);
            let mut due = self.batch.due.begin_recurring(&self.batch.env, partition)?;
            state.visit_all(|visited| {
                if visited.slot().is_some_and(touched) {
                    return Ok(());
                }
                if !due.admits("an update without values", visited.key(), task.batch.as_ms(), &|| json(&visited.get()))
                {
                    return Ok(());
                }
                let key: K = codec::decode(visited.key())?;
                let updated = for_key(&key, || update(task.batch, &key, visited.take()));
                visited.put_encoded(updated.as_ref())?;
                omitted += usize::from(updated.is_none());
                if let Some(updated) = updated {
                    if let Some(gathered) = &mut gathered {
                        gathered.add(visited.key(), updated.clone())?;
                    }
                    made.push((key, updated));
                    if made.len() == room {
                        out((self.output)(Updated::of(std::mem::replace(&mut made, chunk()))))?;
                        task.enter(&self.batch.label);
                    }
                }
                Ok::<_, Error>(())
            })?;
        }
        if !made.is_empty() {
            out((self.output)(Updated::of(made)))?;
        }
        if let Some(snapshots) = &self.batch.snapshots {
            let gathered = match gathered {
                Some(gathered) => gathered,
                None => self.batch.gathered().all(&mut state, |state| state)?,
            };
            snapshots.set(partition, gathered);
        }
        if omitted > 0 && self.needs_removals.load(Ordering::Relaxed) && !task.legacy.is_committed {
            const REMEDY: Term =
                Term("Use update_active_by_key_with_removals", "Use update_active_by_key with with_removals=True");
            return Err(Error::configuration(format!(
                "`{}` has removed a state, but its topic or table gets no tombstone, and would keep the last value. {REMEDY}",
                self.batch.label
            )));
        }
        Ok((state, times))
    }
}
