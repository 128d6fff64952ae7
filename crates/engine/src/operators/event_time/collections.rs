//! `map_with_collection` over event time: entries expire by the times of the records, and by the watermark.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use millpond_connector::codec;
use millpond_connector::error::Result;

use super::EventStream;
use super::logic::{CallOf, Holds, Locked, Rules};
use super::watermarks::END_MS;
use crate::compute::exec::Task;
use crate::compute::exec::blame::for_key;
use crate::compute::rdd::{Key, Value};
use crate::operators::calls::json;
use crate::operators::collections::{Collection, Lock, Staged, sweep};
use crate::operators::state::{Part, Timeline, forgets};

impl<'g, K: Key, V: Value> EventStream<'g, (K, V)> {
    /// Like [`DStream::map_with_collection`](crate::DStream::map_with_collection), with `f(time, key, value, collection)` called in
    /// the order of the times, as in [`map_with_state`](Self::map_with_state). An entry is gone for the records at or after its expiry.
    /// [`schema`](Self::schema) migrates the values of the entries.
    ///
    /// ```
    /// # use millpond::{MaterializedTable, prelude::*};
    /// # use millpond::event::EventStream;
    /// # use millpond::collections::Map;
    /// # fn f<'g>(payments: EventStream<'g, (u64, String)>) {
    /// // Cards that are used in three countries within a minute.
    /// let flagged = payments.map_with_collection("countries", |time_ms, card, country, seen: &mut Map<String>| {
    ///     seen.insert_until(country, (), time_ms + 60_000);
    ///     (seen.len() >= 3).then_some(*card)
    /// });
    /// # }
    /// ```
    pub fn map_with_collection<C: Collection, I: IntoIterator<Item: Send + 'static> + 'static>(
        self,
        name: &str,
        f: impl Fn(u64, &K, V, &mut C) -> I + Send + Sync + 'static,
    ) -> EventStream<'g, I::Item> {
        let lock = Arc::new(OnceLock::new());
        let results = self.keyed(name, WithCollection { f, lock: lock.clone(), types: PhantomData }, 0);
        let types = results.records.operator().and_then(|operator| operator.stored_types());
        let keys = types.expect("a keyed operator has keys").keys.clone();
        let (tables, values) = C::register(&results.records.graph, &format!("{name}/collection"), keys);
        lock.get_or_init(|| tables);
        forgets::<K>(
            &results.records.graph,
            name,
            Box::new(move |env, partition, is_dropped| {
                sweep(lock.get().expect("it is set")(partition, env.batch)?, is_dropped)
            }),
        );
        results.lates.iter().for_each(|lates| _ = lates.values.set(values.clone()));
        results.convert(|results| results.map(|(_, result)| result))
    }
}

struct WithCollection<K, C, I, F> {
    f: F,
    /// Set after the operator is added, because it needs its keys.
    lock: Arc<OnceLock<Lock<C>>>,
    types: PhantomData<fn(K) -> I>,
}

impl<C: Collection> Locked for Staged<C> {
    fn stage(self: Box<Self>, task: &Task) {
        task.stage(*self);
    }
}

impl<K: Key, V: Value, C: Collection, I, F> Rules<V> for WithCollection<K, C, I, F>
where
    I: IntoIterator<Item: Send + 'static> + 'static,
    F: Fn(u64, &K, V, &mut C) -> I + Send + Sync + 'static,
{
    const KIND: &'static str = "event_time_collection";
    const SCREENS: bool = true;
    const FORGETS_ROWS: bool = false;
    /// The records that wait for the watermark, and when the first entry expires.
    type State = (Vec<(u64, V)>, Option<u64>);
    type Output = I::Item;
    type First = (u64, V);
    type Second = u64;

    fn parts() -> Vec<Part> {
        vec![Part::at::<V>(&["state", "0", "*", "1"])]
    }

    fn pages() -> Vec<Vec<Part>> {
        vec![vec![Part::at::<V>(&["Leaf", "*", "1"])]]
    }

    fn settings(&self) -> String {
        format!("a {} by key", C::KIND)
    }

    fn holds(&self) -> Holds {
        Holds::Records
    }

    fn lock(&self, partition: usize, task: &Task) -> Result<Option<Box<dyn Locked>>> {
        Ok(Some(Box::new(Staged(self.lock.get().expect("the graph is complete")(partition, task.batch)?))))
    }

    fn add(&self, (records, _): &mut Self::State, time_ms: u64, value: V, call: &mut CallOf<Self, V>) {
        Timeline::new(records, &mut call.first).add((time_ms, value));
    }

    fn due_ms(&self, (records, expiry_ms): &Self::State) -> Option<u64> {
        records.first().map(|(time_ms, _)| time_ms + 1).into_iter().chain(*expiry_ms).min()
    }

    fn complete(
        &self,
        (records, expiry_ms): &mut Self::State,
        key: &[u8],
        watermark_ms: u64,
        call: &mut CallOf<Self, V>,
    ) -> Result<()> {
        let locked = call.locked.as_deref_mut().and_then(|locked| (locked as &mut dyn Any).downcast_mut());
        let Staged::<C>(collection) = locked.expect("the task has locked the collections");
        collection.pages().select(key);
        let (encoded, key) = (key, codec::decode::<K>(key)?);
        Timeline::new(records, &mut call.first).drain(
            |(time_ms, _)| *time_ms < watermark_ms,
            |(time_ms, value)| {
                if !call.due.admits("a record", encoded, time_ms, &|| json(&value)) {
                    return;
                }
                collection.expire(time_ms);
                let made = for_key(&key, || (self.f)(time_ms, &key, value, collection));
                call.out.extend(made.into_iter().map(|one| (time_ms, one)));
            },
        );
        collection.expire(watermark_ms);
        *expiry_ms =
            Some(collection.pages().deadline_ms()).filter(|last_ms| *last_ms < END_MS).map(|last_ms| last_ms + 1);
        Ok(())
    }
}
