//! `map_with_collection`: each batch removes the entries that have expired, and then calls the function for its records.

use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;
use millpond_state::KeyBlock;

use super::{Collection, CollectionSize, Collections, Kind, Staged, Tables};
use crate::compute::exec::Task;
use crate::compute::exec::blame::for_key;
use crate::compute::rdd::{Bucket, Compute, Feed, Key, Keyed, Out};
use crate::graph::stream::DStream;
use crate::operators::state::map_with_state::Output;
use crate::operators::state::{KeyedBatch, KeyedState, forgets, look_up};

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
        // The tables need the keys of the operator, which needs them in its batches.
        let (f, added) = (Arc::new(f), Arc::new(OnceLock::<Arc<Tables>>::new()));
        let of_batches = added.clone();
        let mut stream = self.keyed_operator(name, C::KIND, KeyedState::add_rows, move |batch, _| {
            let tables = of_batches.get().expect("the graph is complete").clone();
            Ok(CollectionRdd { batch, tables, f: f.clone(), collection: PhantomData })
        });
        let sizes = KeyedState::<K, CollectionSize>::of(&**stream.operator().expect("it has state")).any.clone();
        let tables =
            added.get_or_init(|| Tables::declare(&stream.graph, sizes, Kind::of::<C>(), stream.slide_ms)).clone();
        stream.set_operator(tables.values.clone());
        forgets::<K>(
            &stream.graph,
            name,
            Box::new(move |env, partition, is_dropped| tables.sweep(env, partition, is_dropped)),
        );
        stream
    }
}

struct CollectionRdd<K, V, C, F> {
    batch: KeyedBatch<K, V, CollectionSize>,
    tables: Arc<Tables>,
    f: Arc<F>,
    collection: PhantomData<fn() -> C>,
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
        let (once, buckets) = self.batch.begin(partition, task)?;
        let (mut upkeep, collection) = self.tables.begin(partition, &self.batch.env)?;
        let mut collection: C = Collections::new(vec![collection]).take();
        let mut output = Output::new(out, task, &self.batch.label);
        let (slots, mut block) = (look_up(&mut upkeep.sizes, &buckets)?, KeyBlock::default());
        let (mut records, mut newest) = (Bucket::all_pieces(buckets).into_iter().flatten(), None);
        for (start, together) in (0..).step_by(KeyBlock::KEYS).zip(slots.chunks(KeyBlock::KEYS)) {
            // Slots are numbered in the order of their first use.
            let new = together.iter().filter(|slot| newest < Some(**slot));
            collection.pages().expect(new.map(|slot| upkeep.sizes.key(*slot)), &mut block);
            newest = newest.max(together.iter().max().copied());
            for ((position, &slot), Keyed { key, value, .. }) in (start..).zip(together).zip(records.by_ref()) {
                upkeep.sizes.prefetch_after(&slots, position);
                collection.pages().select(upkeep.sizes.key(slot));
                task.watch().go_on()?;
                let made = for_key(&key, || (self.f)(task.batch, &key, value, &mut collection));
                if collection.pages().has_changed() {
                    upkeep.note(slot, &mut collection);
                }
                made.into_iter().try_for_each(|one| output.add(Some(one)))?;
            }
        }
        task.stage(Staged(collection));
        upkeep.stage(task, once)?;
        output.finish()
    }

    fn is_idle(&self, partition: usize) -> bool {
        self.batch.is_idle() && self.tables.has_nothing_due(partition, &self.batch.env)
    }
}
