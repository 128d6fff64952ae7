//! [`SortedMap`]: values in the order of their keys.

use std::borrow::Borrow;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_state::StateStore;

use super::{Collection, Entry, FOR_EVER, Lock, Stored, detached_tree, register_tree, until};
use crate::compute::rdd::Value;
use crate::graph::Graph;
use crate::operators::state::{AnyOperator, KeyType, Pages};

/// A map in the order of its keys, like a `BTreeMap`. It is stored in pages of up to 32 entries, so the `Ord` of `E` must not change.
pub struct SortedMap<E: Value, V: Value> {
    pages: Pages<Entry<E, V>>,
}

impl<E: Value + Ord, V: Value> SortedMap<E, V> {
    /// Returns the value of a key.
    pub fn get<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&V>
    where
        E: Borrow<Q>,
    {
        let at = self.search(key).ok()?;
        self.pages.get(at).map(|entry| &entry.value)
    }

    /// Returns the value of a key for a change. It keeps its expiry.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        E: Borrow<Q>,
    {
        let at = self.search(key).ok()?;
        self.pages.get_mut(at).map(|entry| &mut entry.value)
    }

    /// Returns whether a key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&mut self, key: &Q) -> bool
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
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        E: Borrow<Q>,
    {
        let at = self.search(key).ok()?;
        self.pages.remove(at).map(|entry| entry.value)
    }

    /// Removes the entry with the lowest key, and returns it.
    pub fn pop_first(&mut self) -> Option<(E, V)> {
        self.pages.remove(0).map(|entry| (entry.key, entry.value))
    }

    /// Removes the entry with the highest key, and returns it.
    pub fn pop_last(&mut self) -> Option<(E, V)> {
        let last = self.len().checked_sub(1)?;
        self.pages.remove(last).map(|entry| (entry.key, entry.value))
    }

    /// Returns the number of keys below this one, without reading them.
    pub fn rank<Q: Ord + ?Sized>(&mut self, key: &Q) -> usize
    where
        E: Borrow<Q>,
    {
        self.pages.partition_point(|other| other.borrow() < key)
    }

    /// Returns a copy of the entry with this [rank](Self::rank).
    pub fn nth(&mut self, rank: usize) -> Option<(E, V)> {
        self.pages.get(rank).map(|entry| (entry.key.clone(), entry.value.clone()))
    }

    /// Returns copies of the entries in a range of keys, in ascending order.
    ///
    /// ```
    /// # use millpond::collections::*;
    /// # fn f(bids: &mut SortedMap<u64, u32>) {
    /// let demand: u32 = bids.range(200..=250).map(|(_, amount)| amount).sum();
    /// # }
    /// ```
    pub fn range(&mut self, keys: impl RangeBounds<E>) -> impl DoubleEndedIterator<Item = (E, V)> {
        let start = self.pages.partition_point(|key| !(keys.start_bound(), Bound::Unbounded).contains(key));
        let end = self.pages.partition_point(|key| (Bound::Unbounded, keys.end_bound()).contains(key));
        (start..end).filter_map(|rank| self.nth(rank))
    }

    /// Returns copies of all entries, in ascending order.
    pub fn iter(&mut self) -> impl DoubleEndedIterator<Item = (E, V)> {
        (0..self.len()).filter_map(|rank| self.nth(rank))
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

    fn search<Q: Ord + ?Sized>(&mut self, key: &Q) -> Result<usize, usize>
    where
        E: Borrow<Q>,
    {
        let at = self.rank(key);
        if self.pages.get(at).is_some_and(|entry| key.cmp(entry.key.borrow()).is_eq()) { Ok(at) } else { Err(at) }
    }

    fn put(&mut self, key: E, value: V, until_ms: u64) -> Option<V> {
        match self.search(&key) {
            Ok(at) => self.pages.edit(at, |entries, at| {
                entries[at].until_ms = until_ms;
                Some(std::mem::replace(&mut entries[at].value, value))
            }),
            Err(at) => {
                self.pages.insert(at, Entry { key, value, until_ms });
                None
            }
        }
    }
}

impl<E: Value + Ord, V: Value> Collection for SortedMap<E, V> {}

impl<E: Value + Ord, V: Value> Stored for SortedMap<E, V> {
    const KIND: &'static str = "sorted map";
    type Item = Entry<E, V>;
    type Sent = (E, V);

    fn register(graph: &Graph<'_>, name: &str, keys: Arc<KeyType>) -> (Lock<Self>, Arc<dyn AnyOperator>) {
        register_tree(graph, name, keys, |pages| SortedMap { pages })
    }

    fn pages(&mut self) -> &mut Pages<Self::Item> {
        &mut self.pages
    }

    fn detached(store: &StateStore) -> Result<Self> {
        detached_tree(store).map(|pages| SortedMap { pages })
    }

    fn sent(&mut self, at: usize) -> Option<(E, V)> {
        self.nth(at)
    }

    fn append(&mut self, (key, value): (E, V)) {
        self.insert(key, value);
    }
}
