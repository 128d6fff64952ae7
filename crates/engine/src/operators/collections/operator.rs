//! `map_with_collection`: each batch removes the entries that have expired, and then calls the function for its records.

use std::sync::{Arc, OnceLock};

use millpond_connector::cluster::SHARDS;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;
use millpond_state::{KeyBlock, KeyBytes, Measure, Operator, Partition, Slot, hash};

use super::{Collection, CollectionSize, Lock};
use crate::compute::exec::blame::for_key;
use crate::compute::exec::{Effect, Task};
use crate::compute::rdd::{Bucket, Compute, Feed, Key, Keyed, Out};
use crate::graph::stream::DStream;
use crate::operators::state::map_with_state::{FOREVER_MS, Output};
use crate::operators::state::{
    Entries, KeyedBatch, KeyedState, NEVER, Resumed, Row, RunHeader, Salts, StagedState, Stateful, Times, for_each_due,
    forgets, look_up,
};

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Calls `f(batch time, key, value, collection)` for each record, in record order per key, and puts out all that it returns.
    ///
    /// The type of the last argument chooses a [`Map`](super::Map), a
    /// [`SortedMap`](super::SortedMap) or a [`List`](super::List). It can be larger than memory.
    /// `name` identifies it in checkpoints, and [`schema`](Self::schema) migrates its values.
    ///
    /// ```
    /// # use millpond::{collections::Map, prelude::*};
    /// # fn f(visits: DStream<'_, (String, u64)>) {
    /// // The first visit of each user to each page.
    /// visits.map_with_collection("seen", |_, page, user, seen: &mut Map<u64>| {
    ///     seen.insert(user, ()).is_none().then(|| (page.clone(), user))
    /// }).print();
    /// # }
    /// ```
    pub fn map_with_collection<C: Collection, I: IntoIterator<Item: Send + 'static>>(
        self,
        name: &str,
        f: impl Fn(BatchTime, &K, V, &mut C) -> I + Send + Sync + 'static,
    ) -> DStream<'g, I::Item> {
        let expiry = Stateful::schedule(format!("{name}/expiry"), "times");
        let (graph, tables) = (self.graph(), Arc::new(Tables::<C> { lock: OnceLock::new(), expiry: expiry.clone() }));
        let shared = Arc::new(Shared { f, tables: tables.clone(), salts: Arc::default(), bucket_ms: self.slide_ms });
        graph.add_operator(expiry.clone());
        let (times, salts) = (expiry.clone(), shared.salts.clone());
        graph.schedule_by_arrival(Box::new(move |env| Times::due_ms(&times.operator()?, &salts, env)));
        let mut stream = self.keyed_operator(name, C::KIND, KeyedState::add_rows, move |batch, _| {
            Ok(CollectionRdd { batch, expiry: expiry.operator()?, shared: shared.clone() })
        });
        let sizes = stream.operator().cloned().expect("a keyed operator has state");
        let (lock, values) = C::register(&graph, name, sizes.stored_types().expect("it has keys").keys.clone());
        tables.lock.get_or_init(|| lock);
        graph.readable(name).into_iter().for_each(|readable| readable.set_collection(tables.clone()));
        forgets::<K>(
            &graph,
            name,
            Box::new(move |env, partition, is_dropped| {
                let keys = super::sweep(tables.lock(partition, env.batch)?, is_dropped)?;
                let sizes = KeyedState::<K, CollectionSize>::of(&*sizes).opened()?.states;
                sizes.remove_where(partition, &mut |key, _| Ok(keys.iter().any(|dropped| dropped == key)))
            }),
        );
        stream.set_operator(values);
        stream
    }
}

/// The tables of an operator's collections.
pub(super) struct Tables<C> {
    /// Set after the operator is added, because it needs its keys.
    lock: OnceLock<Lock<C>>,
    expiry: Arc<Stateful<Row>>,
}

impl<C> Tables<C> {
    pub(super) fn partition_of(&self, key: &KeyBytes) -> Result<usize> {
        Ok(hash::partition_of(hash::key_hash(key.as_bytes()), SHARDS, self.expiry.operator()?.partitions()))
    }

    pub(super) fn lock(&self, partition: usize, batch: BatchTime) -> Result<C> {
        self.lock.get().expect("the graph is complete")(partition, batch)
    }
}

struct Shared<C, F> {
    f: F,
    tables: Arc<Tables<C>>,
    salts: Arc<Salts>,
    bucket_ms: u64,
}

struct CollectionRdd<K, V, C, F> {
    batch: KeyedBatch<K, V, CollectionSize>,
    expiry: Operator<Row>,
    shared: Arc<Shared<C, F>>,
}

impl<K, V, C, F, I> Compute<I::Item> for CollectionRdd<K, V, C, F>
where
    K: Key,
    V: Send + 'static,
    C: Collection,
    F: Fn(BatchTime, &K, V, &mut C) -> I + Send + Sync,
    I: IntoIterator,
{
    fn feed(&self) -> Feed<'_> {
        Feed::State(&self.batch.exchange)
    }

    fn compute(&self, partition: usize, task: &Task, out: &mut Out<'_, I::Item>) -> Result<()> {
        let (Shared { f, tables, salts, bucket_ms }, label, now_ms) =
            (&*self.shared, &self.batch.label, task.batch.as_ms());
        let (once, buckets) = self.batch.begin(partition, task)?;
        let mut state = self.batch.keyed.plain()?.partition(partition);
        let (mut times, header) = Times::of(&self.expiry, salts, partition, &self.batch.env)?;
        let (header, _) = header.map_or(Resumed::Now, Resumed::Before).header(FOREVER_MS, *bucket_ms, now_ms);
        let mut work = Work {
            collection: tables.lock(partition, task.batch)?,
            later: Entries::default(),
            now_ms,
            bucket_ms: header.bucket_ms,
        };
        times
            .take_due(&header, now_ms)?
            .iter()
            .try_for_each(|(bucket, keys)| work.expire(&mut state, *bucket, keys))?;
        let mut output = Output::new(out, task, label);
        let (slots, mut block) = (look_up(&mut state, &buckets)?, KeyBlock::default());
        let (mut records, mut newest) = (Bucket::all_pieces(buckets).into_iter().flatten(), None);
        for (start, together) in (0..).step_by(KeyBlock::KEYS).zip(slots.chunks(KeyBlock::KEYS)) {
            // Slots are numbered in the order of their first use.
            let new = together.iter().filter(|slot| newest < Some(**slot));
            work.collection.pages().expect(new.map(|slot| state.key(*slot)), &mut block);
            newest = newest.max(together.iter().max().copied());
            for ((position, &slot), Keyed { key, value, .. }) in (start..).zip(together).zip(records.by_ref()) {
                state.prefetch_after(&slots, position);
                work.collection.pages().select(state.key(slot));
                task.watch().go_on()?;
                let made = for_key(&key, || f(task.batch, &key, value, &mut work.collection));
                if work.collection.pages().has_changed() {
                    work.note(&mut state, slot);
                }
                made.into_iter().try_for_each(|one| output.add(Some(one)))?;
            }
        }
        times.enter(header.generation, std::mem::take(&mut work.later))?;
        times.note(RunHeader { checked_ms: now_ms, ..header });
        task.stage(work);
        task.stage(StagedState { state, times: Some(times), timers: None, once });
        output.finish()
    }

    /// Expiry has no output, so it can wait for the next batch with records.
    fn is_idle(&self, _: usize) -> bool {
        self.batch.is_idle()
    }
}

/// The collections of a partition during a task.
struct Work<C> {
    collection: C,
    /// Keys with a new earliest deadline.
    later: Entries,
    now_ms: u64,
    bucket_ms: u64,
}

impl<C: Collection> Work<C> {
    fn expire(&mut self, state: &mut Partition<CollectionSize>, bucket: u64, keys: &[u8]) -> Result<()> {
        let until_ms = (bucket + 1).saturating_mul(self.bucket_ms) - 1;
        for_each_due(state, keys, |state, key, slot| {
            if state.get_mut(slot).as_mut().is_some_and(|size| size.entered.take_until(until_ms)) {
                self.collection.pages().select(key);
                self.collection.expire(self.now_ms);
                self.note(state, slot);
            }
            Ok(())
        })
    }

    /// Stores the size of the selected collection, and schedules its expiry.
    fn note(&mut self, state: &mut Partition<CollectionSize>, slot: Slot) {
        let pages = self.collection.pages();
        let (entries, deadline_ms) = (pages.len() as u64, pages.deadline_ms().max(self.now_ms));
        state.note(Measure::Entries, &KeyBytes::new(pages.owner()), entries);
        if entries == 0 {
            return state.put(slot, None);
        }
        let size = state.get_mut(slot).get_or_insert_default();
        size.entries = entries;
        if deadline_ms != NEVER && size.entered.add(deadline_ms) {
            self.later.add(deadline_ms / self.bucket_ms, deadline_ms, pages.owner());
        }
    }
}

impl<C: Collection> Effect for Work<C> {
    fn keep(self: Box<Self>) -> Result<()> {
        self.collection.commit()
    }

    /// Dropping the rows rolls them back.
    fn undo(self: Box<Self>) {}
}
