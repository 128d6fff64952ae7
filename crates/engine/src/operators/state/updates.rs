//! The new values and states of keys, as the `update_..._by_key` family hands them to a function.

use std::iter::Sum;
use std::sync::Arc;

use millpond_state::{Partition, Slot, prefetch_heap};

use crate::compute::exec::Watch;
use crate::compute::rdd::Value;
use millpond_connector::error::Result;

/// The end of the values of a key.
pub(crate) const END: u32 = u32::MAX;
/// How many keys ahead the first value is prefetched.
const GROUPS_AHEAD: usize = 4;

/// A key with new values: its first and its last value.
pub(crate) struct Group {
    pub(crate) first: u32,
    pub(crate) last: u32,
}

/// The new values of one key in one batch, in record order.
#[derive(Debug)]
pub struct Values<'a, V> {
    all: &'a mut [Option<V>],
    /// For each value, the index of the next value of the same key; `END` after the last.
    next: &'a [u32],
    at: u32,
    watch: Option<&'a Watch>,
    is_interruptible: bool,
}

impl<V> Values<'_, V> {
    pub(crate) fn none() -> Self {
        Values { all: &mut [], next: &[], at: END, watch: None, is_interruptible: false }
    }

    /// Returns the sum of the remaining values. Unlike `Iterator::sum`, it needs no type annotation.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(ones: DStream<'_, (String, u64)>) -> DStream<'_, (String, u64)> {
    /// ones.update_active_by_key("counts", |ones, count| Some(count.unwrap_or(0) + ones.sum()))
    /// # }
    /// ```
    pub fn sum(self) -> V
    where
        V: Sum,
    {
        Iterator::sum(self)
    }

    /// Returns whether no values remain. `update_state_by_key` also visits keys without new values.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(visits: DStream<'_, (String, u64)>) -> DStream<'_, (String, u32)> {
    /// // For each user: the number of batches since the last visit, up to 100.
    /// visits.update_state_by_key("absent", |visits, absent: Option<u32>| match visits.is_empty() {
    ///     true => absent.map(|batches| batches + 1).filter(|batches| *batches <= 100),
    ///     false => Some(0),
    /// })
    /// # }
    /// ```
    pub fn is_empty(&self) -> bool {
        self.at == END
    }
}

/// Methods of `Values` for extensions.
#[easy_ext::ext(InterruptibleValues)]
impl<V> Values<'_, V> {
    /// Lets a stop unwind the loop over the values, which must hold no lock of the user.
    pub fn interruptible(self) -> Self {
        Values { is_interruptible: true, ..self }
    }
}

impl<V> Iterator for Values<'_, V> {
    type Item = V;

    #[inline]
    fn next(&mut self) -> Option<V> {
        if self.at == END {
            return None;
        }
        if self.watch?.go_on().is_err() && self.is_interruptible {
            self.watch?.pulse();
        }
        let at = self.at as usize;
        self.at = self.next[at];
        self.all.get(self.at as usize).into_iter().for_each(prefetch_heap);
        self.all[at].take()
    }
}

/// Some keys of a batch with their new values and their states: see
/// [`update_active_by_key_in_chunks`](crate::DStream::update_active_by_key_in_chunks).
pub struct Updates<'a, K, V, S: Value> {
    pub(crate) groups: &'a [Group],
    /// The slot of each group, followed by those of later chunks.
    pub(crate) slots: &'a [Slot],
    /// Has the keys of `groups` next.
    pub(crate) keys: &'a mut std::vec::IntoIter<K>,
    pub(crate) values: &'a mut [Option<V>],
    pub(crate) next: &'a [u32],
    pub(crate) label: &'a Arc<str>,
    pub(crate) watch: &'a Watch,
    pub(crate) state: &'a mut Partition<S>,
}

/// The result of [`Updates::apply`].
pub struct Updated<K, S> {
    pub(crate) kept: Vec<(K, S)>,
    /// The keys that had a state, and have none now.
    pub(crate) removed: Vec<K>,
}

impl<K, S> Updated<K, S> {
    pub(crate) fn with_removals(self) -> Vec<(K, Option<S>)> {
        let kept = self.kept.into_iter().map(|(key, state)| (key, Some(state)));
        kept.chain(self.removed.into_iter().map(|key| (key, None))).collect()
    }

    pub(crate) fn of(kept: Vec<(K, S)>) -> Self {
        Updated { kept, removed: Vec::new() }
    }
}

impl<K: serde::Serialize, V, S: Value> Updates<'_, K, V, S> {
    /// Calls `f(key, new values, old state)` for each key, and stores the state that it returns. `None` removes the key.
    ///
    /// ```
    /// # use millpond::stream::{Updated, Updates};
    /// fn count(updates: Updates<'_, String, u64, u64>) -> millpond::Result<Updated<String, u64>> {
    ///     updates.apply(|_word, ones, count| Ok(Some(count.unwrap_or(0) + ones.sum())))
    /// }
    /// ```
    ///
    /// # Errors
    /// The first error of `f`, or a state that cannot be encoded.
    #[inline]
    pub fn apply(self, mut f: impl FnMut(&K, Values<'_, V>, Option<S>) -> Result<Option<S>>) -> Result<Updated<K, S>> {
        let mut made = Updated::of(Vec::with_capacity(self.groups.len()));
        for (position, (group, key)) in self.groups.iter().zip(self.keys).enumerate() {
            self.watch.go_on()?;
            self.state.prefetch_after(self.slots, position);
            self.groups
                .get(position + GROUPS_AHEAD)
                .into_iter()
                .for_each(|later| prefetch_heap(&self.values[later.first as usize]));
            let new = Values {
                all: self.values,
                next: self.next,
                at: group.first,
                watch: Some(self.watch),
                is_interruptible: false,
            };
            let stored = self.state.lend(self.slots[position]);
            let had_state = stored.is_some();
            let updated = f(&key, new, stored).inspect_err(|_| crate::compute::exec::blame::blame(&key))?;
            self.state.put_encoded(self.slots[position], updated.as_ref())?;
            if let Some(updated) = updated {
                made.kept.push((key, updated));
            } else if had_state {
                made.removed.push(key);
            }
        }
        Ok(made)
    }
}

impl<K, V, S: Value> std::fmt::Debug for Updates<'_, K, V, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Updates({} keys of `{}`)", self.groups.len(), self.label)
    }
}

impl<K, S> std::fmt::Debug for Updated<K, S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Updated({} keys)", self.kept.len())
    }
}
