//! [`Map`]: a row for each entry. Entries are numbered, and a tree lists their keys by number, for scans and expiry.

use std::borrow::Borrow;
use std::sync::Arc;

use millpond_connector::codec::KeyCodec;
use millpond_connector::error::Result;
use millpond_state::{Partition, Slot, StateStore, hash};
use serde::Serialize;

use super::{Collection, Entry, FOR_EVER, Lock, Stored, detached_tree, until};
use crate::compute::rdd::Value;
use crate::graph::Graph;
use crate::operators::state::{
    AnyOperator, ENTRIES, KeyType, PageTable, Pages, Part, Stateful, Types, damaged, or_fail,
};

/// A map in the order in which its keys were inserted. `Map<E>` is a set. Keys are equal if their [encodings](crate::compute::rdd::Key) are.
/// A borrowed key must be encoded like an owned one: `str` is for `String`, but a slice is not for an array.
pub struct Map<E: Value, V: Value = ()> {
    pages: Pages<Entry<u64, E>>,
    /// By the encoded key of the owner and the key of the entry: its number and its value.
    rows: Partition<Entry<u64, V>>,
    encoded: Vec<u8>,
}

impl<E: Value, V: Value> Map<E, V> {
    /// Returns the value of a key.
    pub fn get<Q: Serialize + ?Sized>(&mut self, key: &Q) -> Option<&V>
    where
        E: Borrow<Q>,
    {
        let slot = self.slot(key);
        self.rows.get(slot).map(|row| &row.value)
    }

    /// Returns the value of a key for a change. It keeps its expiry.
    pub fn get_mut<Q: Serialize + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        E: Borrow<Q>,
    {
        let slot = self.slot(key);
        self.rows.get(slot)?;
        self.rows.get_mut(slot).as_mut().map(|row| &mut row.value)
    }

    /// Returns whether a key has a value.
    pub fn contains_key<Q: Serialize + ?Sized>(&mut self, key: &Q) -> bool
    where
        E: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Sets a value that does not expire, and returns the previous one.
    pub fn insert(&mut self, key: E, value: V) -> Option<V> {
        self.put(key, value, FOR_EVER)
    }

    /// Like [`insert`](Self::insert). The entry is gone in the first later batch at or after `at_ms`, a batch time or ms since 1970.
    pub fn insert_until(&mut self, key: E, value: V, at_ms: impl Into<u64>) -> Option<V> {
        self.put(key, value, until(at_ms))
    }

    /// Like [`get_mut`](Self::get_mut), and inserts the default if the key has no value.
    pub fn get_or_default(&mut self, key: E) -> &mut V
    where
        V: Default,
    {
        if !self.contains_key(&key) {
            self.insert(key.clone(), V::default());
        }
        self.get_mut(&key).expect("a key equals its copy")
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Serialize + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        E: Borrow<Q>,
    {
        let slot = self.slot(key);
        let at = self.position(self.rows.get(slot)?.key);
        self.pages.remove(at);
        self.rows.take(slot).map(|row| row.value)
    }

    /// Returns a copy of the entry at a position in the order of insertion.
    pub fn nth(&mut self, index: usize) -> Option<(E, V)> {
        let key = self.pages.get(index)?.value.clone();
        let value = self.get(&key).unwrap_or_else(|| damaged()).clone();
        Some((key, value))
    }

    /// Returns copies of all entries.
    ///
    /// ```
    /// # use millpond::collections::*;
    /// # fn f(cart: &mut Map<String, u32>) {
    /// let articles: u32 = cart.iter().map(|(_, amount)| amount).sum();
    /// # }
    /// ```
    pub fn iter(&mut self) -> impl DoubleEndedIterator<Item = (E, V)> {
        (0..self.len()).filter_map(|at| self.nth(at))
    }

    /// Returns the number of entries.
    pub fn len(&mut self) -> usize {
        self.pages.len()
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&mut self) -> bool {
        self.len() == 0
    }

    /// Removes all entries, which costs as much as reading them.
    pub fn clear(&mut self) {
        super::clear(self);
    }

    fn put(&mut self, key: E, value: V, until_ms: u64) -> Option<V> {
        let slot = self.slot(&key);
        let Some(old) = self.rows.take(slot) else {
            let end = self.len();
            let number = self.pages.edit(end, |keys, _| {
                let number = keys.last().map_or(0, |last| last.key + 1);
                keys.push(Entry { key: number, value: key, until_ms });
                number
            });
            self.rows.put(slot, Some(Entry { key: number, value, until_ms }));
            return None;
        };
        self.rows.put(slot, Some(Entry { key: old.key, value, until_ms }));
        if old.until_ms != until_ms {
            let at = self.position(old.key);
            self.pages.edit(at, |keys, at| keys[at].until_ms = until_ms);
        }
        Some(old.value)
    }

    fn position(&mut self, number: u64) -> usize {
        self.pages.partition_point(|other| *other < number)
    }

    fn slot<Q: Serialize + ?Sized>(&mut self, key: &Q) -> Slot {
        or_fail(self.rows.release_loaded());
        self.encoded.clear();
        or_fail(self.rows.key_codec().encode(&(self.pages.owner(), key), &mut self.encoded));
        let slot = self.rows.slot(hash::beside(hash::key_hash(self.pages.owner()), &self.encoded), &self.encoded);
        or_fail(self.rows.load_misses());
        slot
    }

    fn table_of_rows(name: &str, types: Option<Types>) -> Arc<Stateful<Entry<u64, V>>> {
        // Messages could not show these keys as the program knows them.
        Stateful::with_spec(format!("{name}{ENTRIES}").into(), "entries", types, |spec| {
            spec.set_keys::<(Vec<u8>, E)>();
            (spec.key_codec, spec.is_hidden) = (Some(KeyCodec::of::<(Vec<u8>, E)>()), true);
        })
    }
}

impl<E: Value, V: Value> Collection for Map<E, V> {}

impl<E: Value, V: Value> Stored for Map<E, V> {
    const KIND: &'static str = "map";
    type Item = Entry<u64, E>;
    type Sent = (E, V);

    fn register(graph: &Graph<'_>, name: &str, keys: Arc<KeyType>) -> (Lock<Self>, Arc<dyn AnyOperator>) {
        let types = Types::new(keys, Part::at::<V>(&["value"]));
        let pages = PageTable::whole(name, types.followed_at(Vec::new()));
        let rows = Self::table_of_rows(name, Some(types));
        let operator: Arc<dyn AnyOperator> = rows.clone();
        graph.add_operator(pages.clone());
        graph.add_operator(operator.clone());
        let lock = move |partition, batch| {
            Ok(Map {
                pages: pages.lock(partition, batch)?,
                rows: rows.operator()?.partition(partition),
                encoded: Vec::new(),
            })
        };
        (Box::new(lock), operator)
    }

    fn pages(&mut self) -> &mut Pages<Self::Item> {
        &mut self.pages
    }

    fn detached(store: &StateStore) -> Result<Self> {
        let rows = Self::table_of_rows("copy", None);
        rows.open(store)?;
        Ok(Map { pages: detached_tree(store)?, rows: rows.operator()?.partition(0), encoded: Vec::new() })
    }

    fn sent(&mut self, at: usize) -> Option<(E, V)> {
        self.nth(at)
    }

    fn append(&mut self, (key, value): (E, V)) {
        self.insert(key, value);
    }

    fn forget(&mut self, keys: Vec<Self::Item>) {
        for key in keys {
            let slot = self.slot(&key.value);
            self.rows.put(slot, None);
        }
    }

    fn is_readable(&mut self) -> bool {
        self.pages.rows.is_readable() && self.rows.is_readable()
    }

    fn commit(&mut self) -> Result<()> {
        self.pages.rows.commit_task()?;
        Ok(self.rows.commit_task()?)
    }
}
