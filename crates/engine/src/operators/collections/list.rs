//! [`List`]: values by position.

use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use millpond_connector::error::Result;
use millpond_state::StateStore;

use super::{Collection, Entry, FOR_EVER, Lock, Stored, detached_tree, register_tree, until};
use crate::compute::rdd::Value;
use crate::graph::Graph;
use crate::operators::state::{AnyOperator, KeyType, Pages};

/// The values of a key in order. They are stored in pages of up to 32, so a change is cheap at any position.
pub struct List<V: Value> {
    pages: Pages<Entry<(), V>>,
}

impl<V: Value> List<V> {
    /// Appends a value.
    pub fn push(&mut self, value: V) {
        self.insert(usize::MAX, value);
    }

    /// Like [`push`](Self::push). The entry is gone in the first later batch at or after `at_ms`, a batch time or ms since 1970.
    pub fn push_until(&mut self, value: V, at_ms: impl Into<u64>) {
        let end = self.len();
        self.pages.insert(end, Entry { key: (), value, until_ms: until(at_ms) });
    }

    /// Inserts a value before a position, or at the end if the list is shorter.
    pub fn insert(&mut self, index: usize, value: V) {
        let index = index.min(self.len());
        self.pages.insert(index, Entry { key: (), value, until_ms: FOR_EVER });
    }

    /// Returns the value at a position.
    pub fn get(&mut self, index: usize) -> Option<&V> {
        self.pages.get(index).map(|entry| &entry.value)
    }

    /// Returns the value at a position for a change. It keeps its expiry.
    pub fn get_mut(&mut self, index: usize) -> Option<&mut V> {
        self.pages.get_mut(index).map(|entry| &mut entry.value)
    }

    /// Removes the value at a position, and returns it.
    pub fn remove(&mut self, index: usize) -> Option<V> {
        self.pages.remove(index).map(|entry| entry.value)
    }

    /// Removes the last value, and returns it.
    pub fn pop(&mut self) -> Option<V> {
        let last = self.len().checked_sub(1)?;
        self.remove(last)
    }

    /// Returns copies of the values at those of the positions that exist.
    pub fn range(&mut self, positions: impl RangeBounds<usize>) -> impl DoubleEndedIterator<Item = V> {
        let start = match positions.start_bound() {
            Bound::Included(at) => *at,
            Bound::Excluded(at) => at.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match positions.end_bound() {
            Bound::Included(at) => at.saturating_add(1),
            Bound::Excluded(at) => *at,
            Bound::Unbounded => usize::MAX,
        };
        (start..end.min(self.len())).filter_map(|at| self.get(at).cloned())
    }

    /// Returns copies of all values.
    pub fn iter(&mut self) -> impl DoubleEndedIterator<Item = V> {
        self.range(..)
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
}

impl<V: Value> Collection for List<V> {}

impl<V: Value> Stored for List<V> {
    const KIND: &'static str = "list";
    type Item = Entry<(), V>;
    type Sent = V;

    fn register(graph: &Graph<'_>, name: &str, keys: Arc<KeyType>) -> (Lock<Self>, Arc<dyn AnyOperator>) {
        register_tree(graph, name, keys, |pages| List { pages })
    }

    fn pages(&mut self) -> &mut Pages<Self::Item> {
        &mut self.pages
    }

    fn detached(store: &StateStore) -> Result<Self> {
        detached_tree(store).map(|pages| List { pages })
    }

    fn sent(&mut self, at: usize) -> Option<V> {
        self.get(at).cloned()
    }

    fn append(&mut self, value: V) {
        self.push(value);
    }
}
