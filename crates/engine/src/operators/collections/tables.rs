//! The stored tables of one collection for each key, whatever its type, and their upkeep in a task: sizes and expiry.

use std::any::{Any, TypeId, type_name};
use std::sync::Arc;

use millpond_connector::cluster::SHARDS;
use millpond_connector::codec::{Codec, Shaped};
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;
use millpond_state::{KeyBytes, Measure, Partition, Slot, StateStore, hash};

use super::reads::Layout;
use super::{Collection, CollectionSize, Lock, Stored};
use crate::compute::exec::Task;
use crate::compute::rdd::RddEnv;
use crate::graph::Graph;
use crate::operators::stale_keys::{Schedule, never_spent};
use crate::operators::state::map_with_state::FOREVER_MS;
use crate::operators::state::{
    AnyKeyed, AnyOperator, ComputeOnce, Entries, IsDropped, KeyType, NEVER, Resumed, Row, RunHeader, Salts,
    StagedState, Stateful, Times, Trees, for_each_due,
};

/// A collection of any type. It stands for a whole partition, and shows the key that is selected.
pub(crate) trait Selected: Any {
    fn select(&mut self, key: &[u8]);
    /// Returns whether entries were added, removed or given another expiry since the key was selected.
    fn has_changed(&mut self) -> bool;
    /// Returns the number of entries, and the last time at which all of them exist.
    fn extent(&mut self) -> (u64, u64);
    fn remove_expired(&mut self, now_ms: u64);
    fn remove_all(&mut self);
    fn can_be_read(&mut self) -> bool;
    fn end_task(&mut self) -> Result<()>;
    /// Appends the entry at a position for another process. Returns false if there is none.
    fn send(&mut self, at: usize, out: &mut Vec<u8>) -> Result<bool>;
    fn receive(&mut self, entry: Shaped<'_>) -> Result<()>;
}

impl<C: Stored> Selected for C {
    fn select(&mut self, key: &[u8]) {
        self.pages().select(key);
    }

    fn has_changed(&mut self) -> bool {
        self.pages().has_changed()
    }

    fn extent(&mut self) -> (u64, u64) {
        (self.pages().len() as u64, self.pages().deadline_ms())
    }

    fn remove_expired(&mut self, now_ms: u64) {
        self.expire(now_ms);
    }

    fn remove_all(&mut self) {
        super::clear(self);
    }

    fn can_be_read(&mut self) -> bool {
        self.is_readable()
    }

    fn end_task(&mut self) -> Result<()> {
        self.commit()
    }

    fn send(&mut self, at: usize, out: &mut Vec<u8>) -> Result<bool> {
        self.sent(at).map_or(Ok(false), |entry| Codec::new().encode(&entry, out).map(|()| true))
    }

    fn receive(&mut self, entry: Shaped<'_>) -> Result<()> {
        entry.read(&Codec::new()).map(|entry| self.append(entry))
    }
}

type Register = fn(&Graph<'_>, &str, Arc<KeyType>) -> (Lock<Box<dyn Selected>>, Arc<dyn AnyOperator>);

/// A type of collections.
#[derive(Clone, Copy)]
pub(crate) struct Kind {
    /// The kind of its operator, in checkpoints.
    pub(crate) stored: &'static str,
    of: (TypeId, &'static str),
    register: Register,
    pub(super) detached: fn(&StateStore) -> Result<Box<dyn Selected>>,
    /// Returns the text of the shape of an entry.
    pub(super) shape: fn() -> &'static str,
}

impl Kind {
    pub(crate) fn of<C: Collection>() -> Self {
        Kind {
            stored: C::KIND,
            of: (TypeId::of::<C>(), type_name::<C>()),
            register: |graph, name, keys| {
                let (lock, values) = C::register(graph, name, keys);
                (Box::new(move |partition, batch| Ok(Box::new(lock(partition, batch)?) as _)), values)
            },
            detached: |store| Ok(Box::new(C::detached(store)?)),
            shape: || Codec::<C::Sent>::new().shape().text(),
        }
    }
}

pub(crate) struct Tables {
    /// It has the name of the collection.
    pub(crate) sizes: Arc<AnyKeyed>,
    /// The table with the values of the program, which migrations are for.
    pub(crate) values: Arc<dyn AnyOperator>,
    pub(super) kind: Kind,
    lock: Lock<Box<dyn Selected>>,
    expiry: Arc<Stateful<Row>>,
    salts: Arc<Salts>,
    bucket_ms: u64,
}

impl Tables {
    /// Adds the tables that belong to some sizes.
    pub(crate) fn declare(graph: &Graph<'_>, sizes: Arc<AnyKeyed>, kind: Kind, bucket_ms: u64) -> Arc<Self> {
        let expiry = Stateful::schedule(format!("{}/expiry", sizes.name), "times");
        graph.add_operator(expiry.clone());
        let (lock, values) = (kind.register)(graph, &sizes.name, sizes.types.keys.clone());
        let tables = Arc::new(Tables { sizes, values, kind, lock, expiry, salts: Arc::default(), bucket_ms });
        let own = tables.clone();
        graph.schedule_by_arrival(Box::new(move |env| Times::due_ms(&own.expiry.operator()?, &own.salts, env)));
        let own = tables.clone();
        graph.sweep_schedule(Box::new(move || {
            let owners = vec![(own.sizes.opened()?.states, never_spent())];
            Ok(Some(Schedule { entries: own.expiry.operator()?, owners }))
        }));
        Layout::of_collection(kind.of, &tables).offer(graph, &tables.sizes.name);
        tables
    }

    /// Returns whether it is known that no entry of a partition expires in this batch.
    pub(crate) fn has_nothing_due(&self, partition: usize, env: &RddEnv) -> bool {
        let earliest_ms = self.expiry.operator().map(|times| Times::earliest_ms(&times, partition, Some(FOREVER_MS)));
        earliest_ms.is_ok_and(|ms| ms >= env.batch.as_ms())
    }

    /// Locks a partition for a task, and removes the entries that have expired.
    pub(crate) fn begin(&self, partition: usize, env: &RddEnv) -> Result<(Upkeep, Box<dyn Selected>)> {
        let (sizes, now_ms) = (self.sizes.opened()?.states.typed().partition(partition), env.batch.as_ms());
        let (mut times, header) = Times::of(&self.expiry.operator()?, &self.salts, partition, env)?;
        let (header, _) = header.map_or(Resumed::Now, Resumed::Before).header(FOREVER_MS, self.bucket_ms, now_ms);
        let (due, mut collection) = (times.take_due(&header, now_ms)?, (self.lock)(partition, env.batch)?);
        let mut upkeep = Upkeep { sizes, times, expiry: Expiry { header, later: Entries::default(), now_ms } };
        for (bucket, keys) in due {
            let until_ms = (bucket + 1).saturating_mul(upkeep.expiry.header.bucket_ms) - 1;
            for_each_due(&mut upkeep.sizes, &keys, |sizes, key, slot| {
                if sizes.get_mut(slot).as_mut().is_some_and(|size| size.entered.take_until(until_ms)) {
                    collection.select(key);
                    collection.remove_expired(now_ms);
                    upkeep.expiry.note(sizes, slot, &mut *collection);
                }
                Ok(())
            })?;
        }
        Ok((upkeep, collection))
    }

    /// Empties the collections of a partition that an order names.
    pub(super) fn sweep(&self, env: &RddEnv, partition: usize, is_dropped: IsDropped<'_>) -> Result<()> {
        self.sizes.opened()?.states.remove_where(partition, &mut |key, _| {
            let is_dropped = is_dropped(key, &|| None)?;
            if is_dropped { self.remove_entries(partition, env.batch, key).map(|()| true) } else { Ok(false) }
        })
    }

    fn remove_entries(&self, partition: usize, batch: BatchTime, key: &[u8]) -> Result<()> {
        let mut collection = self.lock(partition, batch)?;
        collection.select(key);
        collection.remove_all();
        collection.end_task()
    }

    pub(super) fn lock(&self, partition: usize, batch: BatchTime) -> Result<Box<dyn Selected>> {
        (self.lock)(partition, batch)
    }

    pub(super) fn partition_of(&self, key: &KeyBytes) -> Result<usize> {
        Ok(hash::partition_of(hash::key_hash(key.as_bytes()), SHARDS, self.expiry.operator()?.partitions()))
    }
}

impl Trees for Tables {
    fn clear(&self, partition: usize, batch: BatchTime, owner: &[u8]) -> Result<()> {
        let mut sizes = self.sizes.opened()?.states.typed::<CollectionSize>().partition(partition);
        let slot = sizes.recall(|sizes| sizes.slot(hash::key_hash(owner), owner));
        sizes.load_misses()?;
        sizes.put(slot, None);
        self.remove_entries(partition, batch, owner)?;
        Ok(sizes.commit_task()?)
    }
}

/// The sizes and the schedule of a partition during a task.
pub(crate) struct Upkeep {
    pub(super) sizes: Partition<CollectionSize>,
    times: Times,
    expiry: Expiry,
}

struct Expiry {
    header: RunHeader,
    /// Keys with a new earliest deadline.
    later: Entries,
    now_ms: u64,
}

impl Expiry {
    fn note(&mut self, sizes: &mut Partition<CollectionSize>, slot: Slot, collection: &mut dyn Selected) {
        let (entries, deadline_ms) = collection.extent();
        sizes.note(Measure::Entries, &KeyBytes::new(sizes.key(slot)), entries);
        if entries == 0 {
            return sizes.put(slot, None);
        }
        let (size, deadline_ms) = (sizes.get_mut(slot).get_or_insert_default(), deadline_ms.max(self.now_ms));
        size.entries = entries;
        if deadline_ms != NEVER && size.entered.add(deadline_ms) {
            self.later.add(deadline_ms / self.header.bucket_ms, deadline_ms, sizes.key(slot));
        }
    }
}

impl Upkeep {
    /// Stores the size of the selected collection, and schedules its expiry.
    pub(super) fn note(&mut self, slot: Slot, collection: &mut dyn Selected) {
        self.expiry.note(&mut self.sizes, slot, collection);
    }

    /// Like [`note`](Self::note), for an encoded key that was not looked up.
    pub(crate) fn note_key(&mut self, key: &[u8], collection: &mut dyn Selected) -> Result<()> {
        let slot = self.sizes.recall(|sizes| sizes.slot(hash::key_hash(key), key));
        self.sizes.load_misses()?;
        self.note(slot, collection);
        Ok(())
    }

    pub(crate) fn stage(mut self, task: &Task, once: ComputeOnce) -> Result<()> {
        let Expiry { header, later, now_ms } = self.expiry;
        self.times.enter(header.generation, later)?;
        self.times.note(RunHeader { checked_ms: now_ms, ..header });
        task.stage(StagedState { state: self.sizes, times: Some(self.times), once });
        Ok(())
    }
}
